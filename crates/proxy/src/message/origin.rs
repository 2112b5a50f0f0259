//! The URL of the upstream, and the target that a request has there.

use std::fmt;
use std::str::FromStr;

use http::uri::Authority;
use http::{HeaderValue, Uri};

use crate::message::cookies::Owner;
use crate::problem::{Kind, Problem};

/// The URL of an upstream: `http` or `https`, a host, and perhaps a port and a base path.
#[derive(Clone, Debug)]
pub struct Origin {
    pub(crate) url: Uri,
    pub(crate) is_tls: bool,
    pub(crate) port: u16,
    /// The header `Host`. It leaves out the scheme's default port.
    pub(crate) host_header: HeaderValue,
    /// It does not end with a slash.
    pub(super) base: String,
    /// Marks the cookies that this upstream sets.
    pub(crate) cookie_owner: Owner,
}

/// Why a text is not the URL of an upstream.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OriginError {
    /// It is no URL.
    #[error("this is not a URL such as https://api.bank.example: {0}")]
    Syntax(#[from] http::uri::InvalidUri),
    /// It has no scheme, or another one than `http` and `https`.
    #[error("the URL must begin with http:// or https://")]
    Scheme,
    /// Its host is missing, or its port is not a number from 1 to 65535.
    #[error("the URL needs a host, and its port must be from 1 to 65535")]
    Host,
    /// It has credentials, a query or a fragment.
    #[error("the URL cannot have credentials, a query or a fragment; callers send their own")]
    Extra,
}

#[derive(Debug)]
pub(crate) struct Target<'a> {
    /// The path and the query for the upstream, in two parts.
    pub(crate) path: [&'a [u8]; 2],
    /// The `Host` of an absolute URL. The caller may have signed it in this spelling.
    pub(crate) host: Option<HeaderValue>,
}

impl FromStr for Origin {
    type Err = OriginError;

    fn from_str(text: &str) -> Result<Self, OriginError> {
        let (is_tls, _) = split_scheme(text.as_bytes()).ok_or(OriginError::Scheme)?;
        let url: Uri = text.parse()?;
        let authority = url.authority().ok_or(OriginError::Host)?;
        if text.contains(['?', '#']) || authority.as_str().contains('@') {
            return Err(OriginError::Extra);
        }
        let port = port_of(authority, is_tls).ok_or(OriginError::Host)?;
        let host = match port == default_port(is_tls) {
            true => authority.host(),
            false => authority.as_str(),
        };
        Ok(Self {
            is_tls,
            port,
            cookie_owner: Owner::of(is_tls, authority.host(), port),
            host_header: HeaderValue::from_str(host).map_err(|_| OriginError::Host)?,
            base: url.path().trim_end_matches('/').to_owned(),
            url,
        })
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url.fmt(f)
    }
}

impl Origin {
    /// The name or the IP address, without the brackets of IPv6.
    pub(crate) fn host(&self) -> &str {
        self.url.host().unwrap_or_default().trim_matches(['[', ']'])
    }

    /// Whether both have the same scheme, host and port. Another port can be another service.
    pub(crate) fn is_same_host(&self, other: &Self) -> bool {
        (self.is_tls, self.port) == (other.is_tls, other.port)
            && self.host().eq_ignore_ascii_case(other.host())
    }

    /// Finds the target for the upstream. It decodes and normalizes nothing.
    pub(crate) fn resolve<'a>(&'a self, target: &'a [u8]) -> Result<Target<'a>, Problem> {
        let (path, host) = match target {
            [b'/', ..] => ([self.base.as_bytes(), target], None),
            b"*" => ([&[][..], target], None),
            _ => {
                let no_target = Kind::BadRequest.because("the request's target is neither a path nor a URL");
                let (is_tls, rest) = split_scheme(target).ok_or(no_target)?;
                let (authority, path) = split_authority(rest);
                let host = self.host_if_own(authority, is_tls).ok_or_else(|| {
                    let name = String::from_utf8_lossy(self.host_header.as_bytes());
                    Kind::WrongHost.because(format!("this proxy sends requests only to {name}"))
                })?;
                let slash: &[u8] = if path.starts_with(b"/") { b"" } else { b"/" };
                ([slash, path], Some(host))
            }
        };
        Ok(Target { path, host })
    }

    /// A caller says `http://` for an upstream with TLS, because it would otherwise send `CONNECT`.
    /// So the default ports of both schemes are the same here.
    fn host_if_own(&self, authority: &[u8], is_tls: bool) -> Option<HeaderValue> {
        let parsed = Authority::try_from(authority).ok()?;
        let port = port_of(&parsed, is_tls).filter(|_| !authority.contains(&b'@'))?;
        if !parsed.host().eq_ignore_ascii_case(self.url.host()?) {
            return None;
        }
        let is_default = port == default_port(is_tls);
        match port == self.port {
            true if is_default => HeaderValue::from_str(parsed.host()).ok(),
            true => HeaderValue::from_bytes(authority).ok(),
            false => (is_default && self.is_tls && self.port == 443).then(|| self.host_header.clone()),
        }
    }
}

/// Whether the scheme is `https`, and the text after it.
pub(super) fn split_scheme(url: &[u8]) -> Option<(bool, &[u8])> {
    let after = |scheme: &[u8]| {
        let (start, rest) = url.split_at_checked(scheme.len())?;
        start.eq_ignore_ascii_case(scheme).then_some(rest)
    };
    (after(b"http://").map(|rest| (false, rest))).or_else(|| Some((true, after(b"https://")?)))
}

/// The host with its port, and the text after it.
fn split_authority(rest: &[u8]) -> (&[u8], &[u8]) {
    let end = rest.iter().position(|byte| b"/?#".contains(byte));
    rest.split_at(end.unwrap_or(rest.len()))
}

fn default_port(is_tls: bool) -> u16 {
    if is_tls { 443 } else { 80 }
}

/// `None`: the host or the port is invalid.
fn port_of(authority: &Authority, is_tls: bool) -> Option<u16> {
    match authority.host() {
        "" => None,
        // The parser accepts the brackets of IPv6 in any place.
        host if !host.starts_with('[') && authority.as_str().contains('[') => None,
        host if host == authority.as_str() => Some(default_port(is_tls)),
        _ => authority.port_u16().filter(|port| *port > 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(upstream: &str, target: &str) -> Result<String, Kind> {
        let origin: Origin = upstream.parse().unwrap();
        let target = origin
            .resolve(target.as_bytes())
            .map_err(|problem| problem.kind)?;
        let host = target.host.unwrap_or_else(|| origin.host_header.clone());
        Ok(String::from_utf8([host.as_bytes(), b" ", &target.path.concat()].concat()).unwrap())
    }

    #[test]
    fn a_target_keeps_its_bytes() {
        for (upstream, target, expected) in [
            ("https://a.example:443/", "//b/../%2F?", "a.example //b/../%2F?"),
            ("http://[::1]:81/v%2F1/", "/b?c", "[::1]:81 /v%2F1/b?c"),
            ("http://a/v1", "*", "a *"),
            ("https://a/v1", "http://a/v1/b?c=/", "a /v1/b?c=/"),
            ("https://a", "HTTP://A:443?b", "A:443 /?b"),
            ("https://a", "https://a:443", "a /"),
            ("http://[::1]:81", "http://[::1]:81//b", "[::1]:81 //b"),
        ] {
            assert_eq!(resolved(upstream, target).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn only_the_upstream_has_absolute_urls() {
        for (upstream, target) in [
            ("https://a", "http://b/"),
            ("https://a", "http://a.b/"),
            ("https://a", "http://a:81/"),
            ("https://a", "http://a:99999/"),
            ("https://a", "http://a@b/"),
            ("https://a", "http://b@a/"),
            ("https://a", "http://b#@a/"),
            ("https://a", "http:///a"),
            ("https://a:8443", "http://a/"),
            ("http://a", "https://a/"),
        ] {
            assert_eq!(resolved(upstream, target), Err(Kind::WrongHost), "{target}");
        }
        assert_eq!(resolved("http://a", "ftp://a/"), Err(Kind::BadRequest));
    }

    #[test]
    fn an_upstream_has_only_a_scheme_a_host_a_port_and_a_path() {
        for text in
            "a:80 ftp://a http:// http://:1 http://a[::1]b:1 http://a:0 http://a:65536 http://u@a http://a?q http://a#f"
                .split(' ')
        {
            assert!(text.parse::<Origin>().is_err(), "{text}");
        }
    }
}
