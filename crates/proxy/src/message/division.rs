//! Splits the headers of a request into those that hyper needs, and those that go to the upstream
//! unchanged.
//!
//! hyper gets only what concerns the connection and the body. All other bytes go around it, and so
//! keep their order and their case. That also saves hyper most of its work for a request.

use http::{HeaderName, HeaderValue};
use httparse::Header;

use crate::limits::MAX_HEADERS;
use crate::message::chunks::Body;
use crate::message::cookies;
use crate::message::head::{Head, judge, starts_with};
use crate::message::headers::{is_private, items};
use crate::message::origin::Origin;
use crate::problem::Problem;

/// The start of the head for the upstream: the first line, and most headers. hyper adds the rest.
pub(crate) struct HeadStart {
    pub(crate) bytes: Vec<u8>,
    /// Whether the caller has named the upstream in an absolute URL, as for an HTTP proxy.
    pub(crate) is_absolute: bool,
    /// Whether its credentials log the whole connection in, as those of NTLM do.
    pub(crate) has_login: bool,
    /// The head as the caller has sent it, if the request can go to a fallback.
    pub(super) original: Option<Box<[u8]>>,
}

impl HeadStart {
    /// The head from the start of its target on.
    pub(crate) fn target(&self) -> &[u8] {
        let method = self.bytes.iter().take_while(|byte| **byte != b' ').count();
        self.bytes.get(method + 1..).unwrap_or_default()
    }

    /// The target alone, as the upstream gets it.
    pub(crate) fn path_and_query(&self) -> &[u8] {
        self.target()
            .split(|byte| *byte == b' ')
            .next()
            .unwrap_or_default()
    }

    /// The same request for another upstream, with only the caller's headers that `passes` accepts.
    /// It begins with the original, so it has nothing that was added for the first upstream.
    pub(crate) fn for_fallback(
        &self,
        origin: &Origin,
        own_headers: &[(HeaderName, HeaderValue)],
        passes: impl Fn(&str) -> bool,
    ) -> Option<Self> {
        let (original, mut parsed) = (self.original.as_ref()?, [httparse::EMPTY_HEADER; MAX_HEADERS]);
        let head = judge(original, &mut parsed).ok()?;
        let mut kept = head.headers.to_vec();
        // `divide` reads the private headers, and then removes them.
        kept.retain(|header| is_private(header.name) || passes(header.name));
        let head = Head {
            headers: &kept,
            ..head
        };
        divide(&head, original.len(), origin, own_headers, &mut Vec::new()).ok()
    }
}

/// What follows the method in the first line that hyper reads, and in the one that it writes.
pub(crate) const PLAIN_LINE: &[u8] = b" / HTTP/1.1\r\n";

/// Appends hyper's head to `for_hyper`. `length`: that of the caller's head.
pub(crate) fn divide(
    head: &Head<'_>,
    length: usize,
    origin: &Origin,
    own_headers: &[(HeaderName, HeaderValue)],
    for_hyper: &mut Vec<u8>,
) -> Result<HeadStart, Problem> {
    let target = origin.resolve(head.target)?;
    let ([base, path], host) = (target.path, target.host.as_ref().unwrap_or(&origin.host_header));
    let mut start = Vec::with_capacity(length + base.len() + host.len());
    append(
        &mut start,
        [
            head.method,
            b" ",
            base,
            path,
            b" HTTP/1.1\r\nHost: ",
            host.as_bytes(),
            b"\r\n",
        ],
    );
    let line = if head.is_http_11 {
        PLAIN_LINE
    } else {
        b" / HTTP/1.0\r\n"
    };
    append(for_hyper, [head.method, line]);

    let named: Vec<_> = head.values("connection").flat_map(items).collect();
    let is_named = |name: &str| named.iter().any(|own| own.eq_ignore_ascii_case(name.as_bytes()));
    if is_named("close") {
        for_hyper.extend(b"Connection: close\r\n");
    } else if !head.is_http_11 && is_named("keep-alive") {
        for_hyper.extend(b"Connection: keep-alive\r\n");
    }
    let is_replaced =
        |name: &str| (own_headers.iter()).any(|(own, _)| own.as_str().eq_ignore_ascii_case(name));
    let is_dropped = |name: &str| is_named(name) || is_replaced(name);
    let all_cookies = head.values("cookie");
    let has_receipts = !is_dropped("cookie") && all_cookies.clone().any(cookies::has_receipt);
    let (mut wants_trailers, mut has_login) = (false, false);
    for Header { name, value } in head.headers {
        let is = |known: &str| name.eq_ignore_ascii_case(known);
        wants_trailers |= is("te") && items(value).any(|item| item.eq_ignore_ascii_case(b"trailers"));
        has_login |=
            is("authorization") && (starts_with(value, b"ntlm ") || starts_with(value, b"negotiate "));
        let to = if is("transfer-encoding") || (is("content-length") && head.body != Body::Ended) {
            &mut *for_hyper
        } else if is("host") || is_private(name) || is_dropped(name) || (has_receipts && is("cookie")) {
            continue;
        } else if is("expect") || is("trailer") {
            &mut *for_hyper
        } else {
            &mut start
        };
        append(to, [name.as_bytes(), b": ", value, b"\r\n"]);
    }
    if has_receipts && let allowed @ [_, ..] = &cookies::for_upstream(all_cookies, &origin.cookie_owner)[..] {
        append(&mut start, [b"Cookie: ", allowed, b"\r\n"]);
    }
    for (name, value) in own_headers {
        append(&mut start, [name.as_ref(), b": ", value.as_bytes(), b"\r\n"]);
    }
    if wants_trailers {
        start.extend(b"TE: trailers\r\n");
    }
    for_hyper.extend(b"\r\n");
    Ok(HeadStart {
        bytes: start,
        is_absolute: target.host.is_some(),
        has_login,
        original: None,
    })
}

fn append<const N: usize>(to: &mut Vec<u8>, parts: [&[u8]; N]) {
    parts.into_iter().for_each(|part| to.extend_from_slice(part));
}
