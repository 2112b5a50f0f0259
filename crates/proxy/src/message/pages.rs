//! Refuses the requests of web pages in a browser on the proxy's host.
//!
//! A page of any site can send a request to a loopback address, and the upstream would take it for
//! one of this host. The site can also let its own name point there (DNS rebinding), and then read
//! the response. A browser shows the first by `Origin` or `Sec-Fetch-Site`, the second by `Host`.

use std::net::IpAddr;

use http::{HeaderName, HeaderValue};

use crate::message::head::Head;
use crate::message::origin::Origin;
use crate::problem::{Kind, Problem};

/// Where requests go, and which ones may.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Door<'a> {
    pub(crate) origin: &'a Origin,
    /// They replace the caller's headers of the same names.
    pub(crate) own_headers: &'a [(HeaderName, HeaderValue)],
    pub(crate) has_fallback: bool,
    /// The names of the proxy besides loopback and the upstream's name. `None`: it has any.
    pub(crate) aliases: Option<&'a [String]>,
    pub(crate) allows_pages: bool,
}

impl Door<'_> {
    /// `is_absolute`: the target is a URL of the upstream, so `Host` means nothing.
    pub(crate) fn check(&self, head: &Head<'_>, is_absolute: bool) -> Result<(), Problem> {
        if self.allows_pages {
            return Ok(());
        }
        let value = |name| head.values(name).next();
        let host = value("host").unwrap_or_default();
        let is_known = |aliases: &[String]| {
            let name = name_of(host);
            let is = |known: &str| known.as_bytes().eq_ignore_ascii_case(name);
            is_local(name) || is(self.origin.host()) || aliases.iter().any(|alias| is(alias))
        };
        if !is_absolute && !host.is_empty() && !self.aliases.is_none_or(is_known) {
            return Err(Kind::WebPage.because(
                "this proxy answers only for localhost and its upstream; --allow-host adds another name",
            ));
        }
        // Only some addresses get `Sec-Fetch-Site`, and only some methods have `Origin`.
        let is_own = |origin: &[u8]| {
            let site = memchr::memmem::find(origin, b"://").map_or(origin, |at| &origin[at + 3..]);
            [host, self.origin.host_header.as_bytes()]
                .iter()
                .any(|own| own.eq_ignore_ascii_case(site))
        };
        if value("sec-fetch-site") == Some(b"cross-site") || !value("origin").is_none_or(is_own) {
            return Err(Kind::WebPage.because(
                "this proxy refuses requests of web pages of other sites; --allow-web-pages allows them",
            ));
        }
        Ok(())
    }
}

/// The name or the address in a `Host`, without its port and the brackets of IPv6.
fn name_of(host: &[u8]) -> &[u8] {
    let (host, end) = host.strip_prefix(b"[").map_or((host, b':'), |rest| (rest, b']'));
    host.split(|byte| *byte == end).next().unwrap_or_default()
}

/// Browsers resolve the names below `localhost` themselves, so no site can have one.
fn is_local(name: &[u8]) -> bool {
    let address = str::from_utf8(name)
        .ok()
        .and_then(|name| name.parse::<IpAddr>().ok());
    let last_label = name.rsplit(|byte| *byte == b'.').next().unwrap_or_default();
    address.is_some_and(|address| address.to_canonical().is_loopback())
        || last_label.eq_ignore_ascii_case(b"localhost")
}
