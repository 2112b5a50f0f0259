//! The token of a caller, which clients send with each request.

use std::fmt;
use std::io;
use std::net::IpAddr;
use std::path::Path;

use tonic::codegen::http::header::{AUTHORIZATION, HeaderValue};
use tonic::codegen::http::{Request, Uri};
use tonic::codegen::{Context, Poll, Service};

/// What comes before the token in the header `Authorization`.
pub const BEARER: &str = "Bearer ";

/// A token, as `brama token create` prints it. Its text appears neither in errors nor in
/// [`Debug`].
#[derive(Clone, PartialEq, Eq)]
pub struct BearerToken(HeaderValue);

impl BearerToken {
    /// `None`: the text, without a byte order mark and spaces around it, is empty or has
    /// characters that no token has.
    pub fn new(text: &str) -> Option<Self> {
        // A shell keeps the mark in `BRAMA_TOKEN=$(cat FILE)`.
        let text = text.trim_start_matches('\u{feff}').trim();
        let is_token = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        let mut header = HeaderValue::from_str(&format!("{BEARER}{text}")).ok()?;
        header.set_sensitive(true);
        is_token.then_some(Self(header))
    }

    /// Reads a file that contains only a token.
    pub fn read(path: &Path) -> io::Result<Self> {
        Self::new(&brama_text::read(path)?)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "it does not contain a token"))
    }
}

impl fmt::Debug for BearerToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BearerToken(..)")
    }
}

/// Sends the requests of a gRPC client with a token, if it has one.
#[derive(Clone, Debug)]
pub struct Authorized<S> {
    service: S,
    token: Option<BearerToken>,
}

impl<S> Authorized<S> {
    /// Wraps a channel.
    pub fn new(service: S, token: Option<BearerToken>) -> Self {
        Self { service, token }
    }

    /// The token that it sends.
    pub fn token(&self) -> Option<&BearerToken> {
        self.token.as_ref()
    }
}

impl<S, B> Service<Request<B>> for Authorized<S>
where
    S: Service<Request<B>>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> S::Future {
        if let Some(BearerToken(header)) = &self.token {
            request.headers_mut().insert(AUTHORIZATION, header.clone());
        }
        self.service.call(request)
    }
}

/// Whether a token may be sent to this address.
pub fn may_send_token(address: &Uri, is_encrypted: bool) -> bool {
    is_encrypted || is_loopback(address)
}

/// Whether an address leads to this machine. Only there, tokens may be sent without encryption.
pub fn is_loopback(address: &Uri) -> bool {
    is_loopback_host(address.host().unwrap_or_default())
}

/// Whether a host without a port is this machine. An IPv6 address may be in brackets.
pub fn is_loopback_host(host: &str) -> bool {
    let plain = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    match plain.unwrap_or(host).parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback(),
        Err(_) => host.eq_ignore_ascii_case("localhost"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_one_word_and_never_shown() {
        let token = BearerToken::new(" brama_7_secret\n").unwrap();
        assert_eq!(token.0, "Bearer brama_7_secret");
        assert!(!format!("{token:?} {:?}", token.0).contains("secret"));
        for other in ["", "  ", "two words", "a\nb", "ü"] {
            assert_eq!(BearerToken::new(other), None, "{other:?}");
        }
    }

    #[test]
    fn only_addresses_of_this_machine_are_loopback() {
        let is_local = |text: &'static str| is_loopback(&Uri::from_static(text));
        for local in ["http://127.0.0.1:7401", "http://localhost:1", "http://[::1]:1"] {
            assert!(is_local(local), "{local}");
        }
        for other in [
            "http://10.0.0.1:7401",
            "http://localhost.example:1",
            "http://[fd00::1]:1",
        ] {
            assert!(!is_local(other), "{other}");
        }
    }
}
