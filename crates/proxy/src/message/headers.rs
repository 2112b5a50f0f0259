//! Removes the headers that concern only one connection, and writes those that hyper cannot.

use std::time::Duration;

use brama_client::CircuitName;
use http::header::{self, HeaderMap, HeaderName};

/// Only a rejection has this header.
pub(crate) const REJECTED: HeaderName = HeaderName::from_static("brama-rejected");
pub(crate) const CIRCUIT: HeaderName = HeaderName::from_static("brama-circuit");
/// Why a rejection with the cause `shedding` has happened.
pub(crate) const SHEDDING_CAUSE: HeaderName = HeaderName::from_static("brama-shedding-cause");
/// The dependency that has got a request, if there was a choice.
pub(crate) const UPSTREAM: HeaderName = HeaderName::from_static("brama-upstream");
/// Only the proxy's other errors have this header.
pub(crate) const ERROR: HeaderName = HeaderName::from_static("brama-error");

/// Adds a header with the name of a circuit or a dependency.
pub(crate) fn insert_name(headers: &mut HeaderMap, header: HeaderName, name: &CircuitName) {
    if let Ok(name) = name.to_string().escape_default().to_string().try_into() {
        headers.insert(header, name);
    }
}

/// The items of a list with commas.
pub(crate) fn items(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii)
}

pub(crate) fn lists(headers: &HeaderMap, name: HeaderName, item: &str) -> bool {
    let mut all = headers
        .get_all(name)
        .into_iter()
        .flat_map(|value| items(value.as_bytes()));
    all.any(|own| own.eq_ignore_ascii_case(item.as_bytes()))
}

/// How long a server says that it keeps an unused connection.
pub(crate) fn keep_alive(headers: &HeaderMap) -> Option<Duration> {
    const NAME: HeaderName = HeaderName::from_static("keep-alive");
    items(headers.get(NAME)?.as_bytes()).find_map(|item| {
        let (name, seconds) = str::from_utf8(item).ok()?.split_once('=')?;
        let seconds = seconds.trim_matches([' ', '"']).parse().ok()?;
        name.trim_end()
            .eq_ignore_ascii_case("timeout")
            .then(|| Duration::from_secs(seconds))
    })
}

/// Removes the hop-by-hop headers, those that `Connection` names, and the proxy's own.
pub(crate) fn remove_private(headers: &mut HeaderMap) {
    let connection = headers.get_all(header::CONNECTION).into_iter();
    let named = connection.flat_map(|value| items(value.as_bytes()));
    // Most messages name only this one, which is private in any case.
    let named = named.filter(|name| !name.eq_ignore_ascii_case(b"keep-alive"));
    let mut removed: Vec<_> = named.flat_map(HeaderName::from_bytes).collect();
    removed.extend(headers.keys().filter(|name| is_private(name.as_str())).cloned());
    for name in removed {
        headers.remove(name);
    }
}

/// Whether this header never passes the proxy.
pub(crate) fn is_private(name: &str) -> bool {
    const NAMES: [&str; 13] = [
        "connection",
        "keep-alive",
        "proxy-authenticate",
        "proxy-authorization",
        "proxy-connection",
        "te",
        "transfer-encoding",
        "upgrade",
        "brama-rejected",
        "brama-circuit",
        "brama-shedding-cause",
        "brama-upstream",
        "brama-error",
    ];
    NAMES.iter().any(|private| private.eq_ignore_ascii_case(name))
}

/// A first line, the headers, and an empty line.
pub(crate) fn block(first_line: &str, headers: &HeaderMap) -> Vec<u8> {
    let mut bytes = [first_line.as_bytes(), b"\r\n"].concat();
    for (name, value) in headers {
        bytes.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    bytes.extend(b"\r\n");
    bytes
}
