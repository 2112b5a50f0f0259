//! `[webhooks]`: how this node sends the messages of webhooks.

use brama_tunnel::{Exception, ForwardProxy};
use http::Uri;
use serde::Deserialize;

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
    pub https_proxy: Option<ForwardProxy>,
    /// The hosts that are reached without it.
    pub no_proxy: Vec<Exception>,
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
    pub(crate) fn proxy_for(&self, host: &str, port: u16) -> Option<&ForwardProxy> {
        let is_exception = self.no_proxy.iter().any(|entry| entry.covers(host, port));
        self.https_proxy.as_ref().filter(|_| !is_exception)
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
            url.parse::<ForwardProxy>()
                .map_err(|error| self.invalid("webhooks.https_proxy", error.to_string()))
        });
        let no_proxy = raw.no_proxy.iter().map(|entry| {
            entry
                .parse()
                .map_err(|error| self.invalid("webhooks.no_proxy", format!("has {entry:?}, {error}")))
        });
        Ok(WebhooksConfig {
            dashboard_url: dashboard_url.map(|url| url.trim_end_matches('/').to_owned()),
            https_proxy: https_proxy.transpose()?,
            no_proxy: no_proxy.collect::<Result<_, _>>()?,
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
    fn a_quoted_line_shows_no_credentials() {
        assert_eq!(
            without_credentials("a = \"b@c\"\nproxi = \"http://a:b@c\"\nhttps_proxy = 'a:b@c\n"),
            "a = \"b@c\"\nproxi = \"http://***@c\"\nhttps_proxy = '***@c\n"
        );
    }
}
