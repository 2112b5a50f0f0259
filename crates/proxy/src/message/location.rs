//! Rewrites the header `Location`, so that it leads to the resource that the upstream meant.
//!
//! A caller resolves a relative reference against the proxy's URL, which lacks the upstream's
//! scheme and base path.

use http::HeaderValue;
use url::{Position, Url};

use crate::message::origin::{Origin, split_scheme};

/// A `Location`, resolved against the URL that the upstream was asked for.
pub(crate) struct Location<'a> {
    upstream: &'a Origin,
    /// The header up to its query, as it was written.
    reference: &'a str,
    /// The resolved URL, without query and fragment.
    url: Url,
    /// The query and the fragment. They keep their bytes, because they can be signed.
    tail: &'a [u8],
    is_at_upstream: bool,
}

impl<'a> Location<'a> {
    /// `from` is the request's target at the upstream. Returns `None` if the header is no URL, or
    /// is only a fragment.
    pub(crate) fn resolve(upstream: &'a Origin, header: &'a [u8], from: &[u8]) -> Option<Self> {
        let (reference, tail) = split_tail(header);
        if reference.is_empty() && !tail.starts_with(b"?") {
            return None;
        }
        let mut request = Url::parse(&upstream.to_string()).ok()?;
        request.set_path(&String::from_utf8_lossy(split_tail(from).0));
        let reference = str::from_utf8(reference).ok()?;
        let url = request.join(reference).ok()?;
        Some(Self {
            // With another scheme or port, the same request would be redirected again.
            is_at_upstream: url[..Position::BeforePath] == request[..Position::BeforePath],
            upstream,
            reference,
            url,
            tail,
        })
    }

    /// The path and query at the upstream, or `None` if the header leads elsewhere.
    pub(crate) fn upstream_target(&self) -> Option<Vec<u8>> {
        let query = self.tail.split(|byte| *byte == b'#').next()?;
        self.is_at_upstream
            .then(|| [self.url.path().as_bytes(), query].concat())
    }

    /// The header for the caller, or `None` if it needs no change.
    ///
    /// An absolute URL already names the right resource. It changes only in a redirect, to keep the
    /// next request in the proxy.
    pub(crate) fn for_caller(&self, is_redirect: bool) -> Option<HeaderValue> {
        let is_absolute = split_scheme(self.reference.as_bytes()).is_some();
        let is_path = !is_absolute && !self.reference.starts_with("//");
        let start = match self.path_at_proxy() {
            _ if is_path && (self.upstream.base.is_empty() || !self.is_at_upstream) => return None,
            Some(path) if is_redirect || !is_absolute => path,
            _ if is_absolute => return None,
            _ => self.url.as_str(),
        };
        HeaderValue::from_bytes(&[start.as_bytes(), self.tail].concat()).ok()
    }

    /// The header as a path at the proxy, or `None` if no such path leads to the resource.
    pub(crate) fn through_proxy(&self) -> Option<HeaderValue> {
        HeaderValue::from_bytes(&[self.path_at_proxy()?.as_bytes(), self.tail].concat()).ok()
    }

    fn path_at_proxy(&self) -> Option<&str> {
        let path = self.url.path().strip_prefix(&self.upstream.base);
        match path.filter(|_| self.is_at_upstream)? {
            "" => Some("/"),
            // A caller would take what follows two slashes for a host.
            path => (path.starts_with('/') && !path.starts_with("//")).then_some(path),
        }
    }
}

fn split_tail(reference: &[u8]) -> (&[u8], &[u8]) {
    let end = reference.iter().position(|byte| b"?#".contains(byte));
    reference.split_at(end.unwrap_or(reference.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The header that a caller of `/items/7?q` gets.
    fn rewritten(upstream: &str, header: &str, is_redirect: bool) -> String {
        let upstream: Origin = upstream.parse().unwrap();
        let from = format!("{}/items/7?q", upstream.base);
        let location = Location::resolve(&upstream, header.as_bytes(), from.as_bytes());
        let changed = location.and_then(|location| location.for_caller(is_redirect));
        changed.map_or(header.to_owned(), |value| value.to_str().unwrap().to_owned())
    }

    #[test]
    fn a_relative_reference_leads_where_the_upstream_meant() {
        for (upstream, header, expected) in [
            ("https://a/v1", "/v1/v1/b?c='/../'#d", "/v1/b?c='/../'#d"),
            ("https://a/v1", "8", "/items/8"),
            ("https://a/v1", "?page=2", "/items/7?page=2"),
            ("https://a/v1", "../../v1/b", "/b"),
            ("https://a/v1", "//A:443/v1/b", "/b"),
            ("https://a/v1", "/v2/items", "https://a/v2/items"),
            ("https://a/v1", "/v10/b", "https://a/v10/b"),
            ("https://a/v1", "../../v2/items?a", "https://a/v2/items?a"),
            ("https://a/v1", "/v1/%2e%2E/login", "https://a/login"),
            ("https://a/v1", "/v1//b.example", "https://a/v1//b.example"),
            ("http://[::1]:81/v1", "/", "http://[::1]:81/"),
            ("https://a", "//b.example/c", "https://b.example/c"),
        ] {
            for is_redirect in [true, false] {
                assert_eq!(rewritten(upstream, header, is_redirect), expected);
            }
        }
    }

    #[test]
    fn only_a_redirect_turns_an_absolute_url_into_a_path() {
        for (upstream, header, expected) in [
            ("https://a", "https://a/b/?c=/#d", "/b/?c=/#d"),
            ("https://a", "HTTPS://A:443?b", "/?b"),
            ("http://[::1]:81/v1", "http://[::1]:81/v1", "/"),
        ] {
            assert_eq!(rewritten(upstream, header, true), expected);
            assert_eq!(rewritten(upstream, header, false), header);
        }
    }

    #[test]
    fn a_header_that_leads_to_the_right_place_keeps_its_bytes() {
        for (upstream, headers) in [
            (
                "https://a",
                "/b ../{b} ?c https://a/\\b.example https://a.b/ https://a:81/",
            ),
            ("https://a", "https://u@a/ http://a/"),
            (
                "https://a/v1",
                "https://a/b https://a/v1/../b #c app://done urn:job:7 http://",
            ),
            ("http://a", "https://a/"),
        ] {
            for header in headers.split(' ') {
                assert_eq!(rewritten(upstream, header, true), header);
            }
        }
    }
}
