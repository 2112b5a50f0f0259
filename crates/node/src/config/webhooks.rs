//! `[webhooks]`: how this node sends the messages of webhooks.

use std::fmt;
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Uri;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use url::Url;

use super::ConfigError;
use super::validate::Validator;

/// Each change has a link, and messages must stay small.
const MAX_DASHBOARD_URL_BYTES: usize = 512;

/// `[webhooks]`: how this node sends the messages of webhooks.
#[derive(Clone, Debug, Default)]
pub struct WebhooksConfig {
    /// Where people reach the dashboard, without a slash at the end. `None`: at the client address
    /// of the first voter.
    pub dashboard_url: Option<String>,
    /// The proxy for receivers with `https`.
    pub https_proxy: Option<Proxy>,
    /// The hosts that are reached without it: domains, addresses and ranges.
    pub no_proxy: Vec<String>,
}

/// A proxy that takes `CONNECT`. Neither `Debug` nor `Display` shows its credentials.
#[derive(Clone)]
pub struct Proxy {
    /// Without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The value of the header `Proxy-Authorization`.
    pub(crate) authorization: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawWebhooks {
    dashboard_url: Option<String>,
    https_proxy: Option<String>,
    no_proxy: Vec<String>,
}

impl WebhooksConfig {
    /// The proxy for the host of a URL with `https`. `host` has no brackets.
    pub(crate) fn proxy_for(&self, host: &str) -> Option<&Proxy> {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let covers = |entry: &String| match (range(entry), host.parse::<IpAddr>()) {
            (Some(range), Ok(address)) => range.contains(&address),
            (None, Err(_)) => host
                .strip_suffix(&entry.trim_matches('.').to_ascii_lowercase())
                .is_some_and(|rest| rest.is_empty() || rest.ends_with('.')),
            _ => false,
        };
        self.https_proxy
            .as_ref()
            .filter(|_| !self.no_proxy.iter().any(covers))
    }
}

fn range(entry: &str) -> Option<IpNet> {
    entry
        .parse()
        .ok()
        .or_else(|| Some(entry.parse::<IpAddr>().ok()?.into()))
}

impl Proxy {
    /// The error has no part of the URL.
    fn parse(url: &str) -> Option<Self> {
        let rest = url.strip_prefix("http://")?;
        // A password can have `/`, `?` and `#` without escapes, which `Url` would take for its end.
        let (credentials, address) = match rest.rsplit_once('@') {
            Some((credentials, address)) => (Some(credentials), address),
            None => (None, rest),
        };
        let url = Url::parse(&format!("http://{address}")).ok()?;
        let port = url.port_or_known_default().filter(|port| *port > 0)?;
        let basic = |credentials: &str| {
            let mut bytes: Vec<u8> = percent_decode_str(credentials).collect();
            bytes.extend((!credentials.contains(':')).then_some(b':'));
            format!("Basic {}", STANDARD.encode(bytes))
        };
        (url.path() == "/" && url.query().is_none()).then_some(Self {
            host: url.host_str()?.trim_matches(['[', ']']).to_owned(),
            port,
            authorization: credentials.map(basic),
        })
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            host,
            port,
            authorization,
        } = self;
        let credentials = if authorization.is_some() { "***@" } else { "" };
        match host.contains(':') {
            true => write!(f, "http://{credentials}[{host}]:{port}"),
            false => write!(f, "http://{credentials}{host}:{port}"),
        }
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Validator<'_> {
    pub(super) fn webhooks(&self, raw: RawWebhooks) -> Result<WebhooksConfig, ConfigError> {
        let dashboard_url = raw.dashboard_url.filter(|url| !url.is_empty());
        if dashboard_url.as_deref().is_some_and(|url| !is_dashboard_url(url)) {
            let problem = format!(
                "must be a URL such as https://brama.example.com, of at most {MAX_DASHBOARD_URL_BYTES} bytes, \
                 without a user, a query or a fragment"
            );
            return Err(self.invalid("webhooks.dashboard_url", problem));
        }
        let https_proxy = raw.https_proxy.filter(|url| !url.is_empty()).map(|url| {
            let problem = "must be http://HOST:PORT or http://USER:PASSWORD@HOST:PORT";
            Proxy::parse(&url).ok_or_else(|| self.invalid("webhooks.https_proxy", problem))
        });
        let is_domain = |entry: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
            !entry.trim_matches('.').is_empty() && entry.chars().all(is_allowed)
        };
        if let Some(entry) = raw
            .no_proxy
            .iter()
            .find(|entry| range(entry).is_none() && !is_domain(entry))
        {
            let problem = format!(
                "has {entry:?}, not a domain such as example.com, an address, or a range such as 10.0.0.0/8"
            );
            return Err(self.invalid("webhooks.no_proxy", problem));
        }
        Ok(WebhooksConfig {
            dashboard_url: dashboard_url.map(|url| url.trim_end_matches('/').to_owned()),
            https_proxy: https_proxy.transpose()?,
            no_proxy: raw.no_proxy,
        })
    }
}

fn is_dashboard_url(url: &str) -> bool {
    let has_host = |uri: Uri| {
        matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some_and(|host| !host.is_empty())
    };
    url.len() <= MAX_DASHBOARD_URL_BYTES && !url.contains(['@', '?', '#']) && url.parse().is_ok_and(has_host)
}

/// A configuration file with stars in place of the credentials of proxies, also under a misspelt
/// key. Errors quote its lines.
pub(super) fn without_credentials(text: &str) -> String {
    let hide = |line: &str| {
        let (before, after) = line.rsplit_once('@')?;
        let start = match before.find("://") {
            Some(scheme) => scheme + 3,
            None if before.to_ascii_lowercase().contains("proxy") => {
                before.find(['"', '\'']).or(before.find('='))? + 1
            }
            None => return None,
        };
        let (kept, secret) = before.split_at(start);
        Some(format!("{kept}{}@{after}", "*".repeat(secret.chars().count())))
    };
    let lines = text.split_inclusive('\n');
    lines
        .map(|line| hide(line).unwrap_or_else(|| line.to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_shows_no_credentials() {
        let proxy = Proxy::parse("http://ann:p%40ss/w@rd@[::1]:3128/").unwrap();
        assert_eq!(
            format!("{proxy} {proxy:?}"),
            "http://***@[::1]:3128 http://***@[::1]:3128"
        );
        let expected = format!("Basic {}", STANDARD.encode("ann:p@ss/w@rd"));
        assert_eq!(proxy.authorization, Some(expected));
        for url in [
            "proxy:3128",
            "https://proxy",
            "http://",
            "http://proxy:0",
            "http://proxy/a",
            "http://a:b",
        ] {
            assert!(Proxy::parse(url).is_none(), "{url}");
        }
        assert_eq!(
            without_credentials("a = \"b@c\"\nproxi = \"http://a:b@c\"\nhttps_proxy = 'a:b@c\n"),
            "a = \"b@c\"\nproxi = \"http://***@c\"\nhttps_proxy = '***@c\n"
        );
    }

    #[test]
    fn domains_and_ranges_are_reached_without_the_proxy() {
        let config = WebhooksConfig {
            dashboard_url: None,
            https_proxy: Proxy::parse("http://proxy"),
            no_proxy: [".Corp.example", "10.0.0.0/8", "::1"].map(Into::into).into(),
        };
        for host in ["corp.example", "a.CORP.example.", "10.1.2.3", "::1"] {
            assert!(config.proxy_for(host).is_none(), "{host}");
        }
        for host in ["xcorp.example", "corp.example.com", "11.0.0.1", "127.0.0.1"] {
            assert!(config.proxy_for(host).is_some(), "{host}");
        }
    }
}
