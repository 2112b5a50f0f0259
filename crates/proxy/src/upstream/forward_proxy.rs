//! Decides from the environment whether connections to an upstream go through a forward proxy.

use std::fmt;
use std::net::IpAddr;

use brama_tunnel::{Exception, ForwardProxy};

use crate::settings::{Settings, StartError};

/// The variables that name a forward proxy. An empty text is like no variable.
#[derive(Clone, Default)]
pub struct ProxyVariables {
    /// The value of `HTTPS_PROXY`. It can have a password.
    pub https_proxy: String,
    /// The value of `NO_PROXY`.
    pub no_proxy: String,
}

/// How the connections to an upstream go.
pub(crate) enum Way {
    /// With the reason.
    Direct(&'static str),
    Through(ForwardProxy),
}

impl ProxyVariables {
    /// Reads them in lower case, or else in upper case, as curl does.
    pub fn from_env() -> Self {
        let read = |names: [&str; 2]| {
            let mut values = names.into_iter().filter_map(|name| std::env::var(name).ok());
            values.find(|value| !value.is_empty()).unwrap_or_default()
        };
        Self {
            https_proxy: read(["https_proxy", "HTTPS_PROXY"]),
            no_proxy: read(["no_proxy", "NO_PROXY"]),
        }
    }

    /// A wrong `HTTPS_PROXY` is an error only for an upstream that needs it.
    pub(crate) fn way_to(&self, settings: &Settings) -> Result<Way, StartError> {
        let upstream = &settings.upstream;
        // Other programs share this variable, so it can have entries in forms of their own.
        let mut exceptions = self
            .no_proxy
            .split([',', ' ', '\t', '\n'])
            .flat_map(str::parse::<Exception>);
        Ok(Way::Direct(if self.https_proxy.trim().is_empty() {
            "HTTPS_PROXY is not set"
        } else if settings.is_direct {
            "its settings ignore HTTPS_PROXY"
        } else if !upstream.is_tls {
            "HTTPS_PROXY is only for https"
        } else if is_this_host(upstream.host()) {
            "HTTPS_PROXY is not for this host's own addresses"
        } else if exceptions.any(|entry| entry.covers(upstream.host(), upstream.port)) {
            "NO_PROXY names it"
        } else {
            return self
                .https_proxy
                .parse()
                .map(Way::Through)
                .map_err(StartError::ForwardProxy);
        }))
    }
}

fn is_this_host(host: &str) -> bool {
    match host.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        Ok(ip) => ip.is_loopback() || ip.is_unspecified(),
        Err(_) => {
            let last_label = host.trim_end_matches('.').rsplit('.').next();
            last_label.is_some_and(|label| label.eq_ignore_ascii_case("localhost"))
        }
    }
}

impl fmt::Display for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Direct(reason) => write!(f, "directly, because {reason}"),
            Self::Through(proxy) => write!(
                f,
                "through the forward proxy {}:{}, because HTTPS_PROXY names it",
                proxy.host(),
                proxy.port()
            ),
        }
    }
}

impl fmt::Debug for ProxyVariables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProxyVariables").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use brama_client::CircuitName;

    use super::*;

    fn way(https_proxy: &str, no_proxy: &str, upstream: &str) -> String {
        let (circuit, listen) = (CircuitName::new(None, "a").unwrap(), ([127, 0, 0, 1], 0).into());
        let settings = Settings::new(circuit, listen, upstream.parse().unwrap(), Duration::from_secs(1));
        let variables = ProxyVariables {
            https_proxy: https_proxy.to_owned(),
            no_proxy: no_proxy.to_owned(),
        };
        variables
            .way_to(&settings)
            .map_or_else(|error| error.to_string(), |way| way.to_string())
    }

    #[test]
    fn only_other_hosts_with_https_go_through_the_proxy() {
        let through = "through the forward proxy p.example:3128,";
        for (no_proxy, upstream, expected) in [
            ("", "https://bank.example", through),
            ("ank.example", "https://bank.example", through),
            ("", "https://localhost.example", through),
            ("", "http://bank.example", "only for https"),
            ("", "https://LOCALHOST.:8443", "own addresses"),
            ("", "https://bank.localhost", "own addresses"),
            ("", "https://127.0.0.9", "own addresses"),
            ("", "https://[::1]", "own addresses"),
            ("", "https://[::ffff:127.0.0.1]", "own addresses"),
            ("a, .bank.example", "https://api.bank.example", "NO_PROXY"),
            ("192.0.2.0/24", "https://192.0.2.1", "NO_PROXY"),
            (
                "<local> *.bank.example:8443",
                "https://api.bank.example:8443",
                "NO_PROXY",
            ),
            ("bank.example:8443", "https://bank.example", through),
            ("*", "https://192.0.2.1", "NO_PROXY"),
        ] {
            for proxy in ["http://ann:secret@p.example:3128/", "p.example:3128"] {
                let way = way(proxy, no_proxy, upstream);
                assert!(
                    way.contains(expected) && !way.contains("secret"),
                    "{upstream}: {way}"
                );
            }
        }
    }

    #[test]
    fn a_proxy_that_cannot_be_used_is_an_error_only_where_it_is_needed() {
        for proxy in ["socks5://p:1080", "https://p", "http://a b"] {
            assert!(way(proxy, "", "https://bank.example").starts_with("HTTPS_PROXY must"));
            assert!(way(proxy, "bank.example", "https://bank.example").starts_with("directly"));
        }
    }
}
