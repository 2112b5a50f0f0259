//! Parses the URL of a forward proxy.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use url::Url;

/// A proxy that accepts `CONNECT`, parsed from `[http://][USER[:PASSWORD]@]HOST[:PORT]`.
#[derive(Clone)]
pub struct ForwardProxy {
    host: String,
    port: u16,
    /// The value of the header `Proxy-Authorization`.
    pub(crate) authorization: Option<String>,
}

/// Why a URL names no usable proxy. The message continues a sentence that names the setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// Its scheme is not `http`.
    #[error("must be a URL such as http://proxy.example:3128, and not https or SOCKS")]
    Scheme,
    /// Its host or its port is invalid.
    #[error("must be http://HOST:PORT or http://USER:PASSWORD@HOST:PORT")]
    Address,
    /// Other programs would take a part of the credentials for the host.
    #[error(
        "is ambiguous: percent-encode the user name and the password (%2F for /, %3F for ?, and %23 for #)"
    )]
    Ambiguous,
}

impl ForwardProxy {
    /// The proxy's name or IP address, without the brackets of IPv6.
    pub fn host(&self) -> &str {
        self.host.trim_matches(['[', ']'])
    }

    /// The proxy's port, which is 80 if the URL has none.
    pub fn port(&self) -> u16 {
        self.port
    }
}

impl FromStr for ForwardProxy {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let rest = match text.trim().split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => rest,
            Some(_) => return Err(UrlError::Scheme),
            None => text.trim(),
        };
        let (credentials, address) = match rest.rsplit_once('@') {
            Some((credentials, _)) if credentials.contains(['/', '?', '#']) => {
                return Err(UrlError::Ambiguous);
            }
            Some((credentials, address)) => (Some(credentials), address),
            None => (None, rest),
        };
        // Like curl and Go, this ignores a path.
        let url = Url::parse(&format!("http://{address}")).map_err(|_| UrlError::Address)?;
        let port = url.port_or_known_default().filter(|port| *port > 0);
        let (host, port) = url.host_str().zip(port).ok_or(UrlError::Address)?;
        let basic = |credentials: &str| {
            let mut bytes: Vec<u8> = percent_decode_str(credentials).collect();
            bytes.extend((!credentials.contains(':')).then_some(b':'));
            format!("Basic {}", STANDARD.encode(bytes))
        };
        Ok(Self {
            host: host.to_owned(),
            port,
            authorization: credentials.filter(|it| !it.is_empty()).map(basic),
        })
    }
}

/// The URL, with stars in place of the credentials.
impl fmt::Display for ForwardProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let credentials = if self.authorization.is_some() { "***@" } else { "" };
        write!(f, "http://{credentials}{}:{}", self.host, self.port)
    }
}

impl fmt::Debug for ForwardProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_credentials_end_at_the_last_at_sign_and_are_never_shown() {
        for (url, shown, credentials) in [
            ("p.example:3128", "http://p.example:3128", None),
            (" HTTP://P.example/path?a ", "http://p.example:80", None),
            ("http://@p:1", "http://p:1", None),
            ("ann@p:1", "http://***@p:1", Some("ann:")),
            ("http://ann:p@ss@[::1]:1/", "http://***@[::1]:1", Some("ann:p@ss")),
            ("http://ann@corp:a:b@p:1", "http://***@p:1", Some("ann@corp:a:b")),
            ("http://ann:p%40ss%231@p:1", "http://***@p:1", Some("ann:p@ss#1")),
            (
                "http://CORP\\ann:1 %@p:1",
                "http://***@p:1",
                Some("CORP\\ann:1 %"),
            ),
        ] {
            let proxy: ForwardProxy = url.parse().unwrap();
            assert_eq!([proxy.to_string(), format!("{proxy:?}")], [shown; 2]);
            let expected = credentials.map(|text| format!("Basic {}", STANDARD.encode(text)));
            assert_eq!(proxy.authorization, expected, "{url}");
        }
    }

    #[test]
    fn a_url_that_programs_read_differently_is_refused() {
        for (urls, expected) in [
            ("https://p socks5://p:1080 ann:a://b@p", UrlError::Scheme),
            ("http:// http://p:0 http://a:b http://ann:1@", UrlError::Address),
            (
                "http://ann:12/34@p http://ann:P@ssw0rd#1@p:1 ann:4711?T@p",
                UrlError::Ambiguous,
            ),
        ] {
            for url in urls.split(' ') {
                assert_eq!(url.parse::<ForwardProxy>().unwrap_err(), expected, "{url}");
            }
        }
    }
}
