//! Keeps the cookies of different upstreams apart.
//!
//! A cookie jar ignores ports, so it sends the cookies of every upstream to every listener on
//! 127.0.0.1. The proxy therefore follows each cookie with a *receipt*: a copy with the same
//! attributes, whose name says which upstream has set it.
//!
//! ```text
//! Set-Cookie: session=7; Path=/
//! Set-Cookie: brama.5d41402abc4b2a76.session=7; Path=/
//! ```
//!
//! The jar returns both. An upstream gets the cookies of its own receipts, and the cookies without
//! a receipt, which are the program's. The proxy stores nothing, so this also works after a restart
//! and between processes. A receipt keeps its value when another upstream sets the same name.

use std::collections::HashSet;

use http::header::{self, Entry, HeaderMap, HeaderName, HeaderValue};
use ring::digest::{SHA256, digest};

const PREFIX: &str = "brama.";
/// The prefix, 16 hex digits and a dot.
const OWNER_BYTES: usize = PREFIX.len() + 17;
/// Jars can drop a larger cookie (RFC 6265, 6.1). Such a receipt has a hash in place of its value.
const MAX_COOKIE_BYTES: usize = 4096;
const HASH_PREFIX: &str = "brama-sha256.";
/// Java's jar also reads the obsolete header.
const SETTERS: [HeaderName; 2] = [header::SET_COOKIE, HeaderName::from_static("set-cookie2")];

/// The start of the names of one upstream's receipts.
#[derive(Clone, Debug)]
pub(crate) struct Owner(String);

impl Owner {
    pub(super) fn of(is_tls: bool, host: &str, port: u16) -> Self {
        let origin = format!("{is_tls} {} {port}", host.to_ascii_lowercase());
        let hash = digest(&SHA256, origin.as_bytes());
        Self(format!("{PREFIX}{}.", hex::encode(&hash.as_ref()[..8])))
    }
}

/// Adds a receipt after each cookie of a response.
pub(crate) fn add_receipts(headers: &mut HeaderMap, owner: &Owner) {
    for name in SETTERS {
        let Entry::Occupied(entry) = headers.entry(name) else {
            continue;
        };
        let (name, cookies) = entry.remove_entry_mult();
        for cookie in cookies.collect::<Vec<_>>() {
            // An upstream must not replace or delete the receipts of another.
            if split_owner(cookie.as_bytes()).is_none()
                && let Some(receipt) = receipt(cookie.as_bytes(), owner)
            {
                headers.append(&name, cookie);
                headers.append(&name, receipt);
            }
        }
    }
}

/// Removes the cookies of a response that gets no receipts.
pub(crate) fn remove(headers: &mut HeaderMap) {
    for name in SETTERS {
        headers.remove(name);
    }
}

fn receipt(cookie: &[u8], owner: &Owner) -> Option<HeaderValue> {
    let owner = owner.0.as_bytes();
    let text = if owner.len() + cookie.len() <= MAX_COOKIE_BYTES {
        [owner, cookie].concat()
    } else {
        let (pair, attributes) = split_at(cookie, b';');
        [owner, &hashed(pair), attributes].concat()
    };
    HeaderValue::from_bytes(&text).ok()
}

/// Whether the value of a `Cookie` header may have a receipt.
pub(super) fn has_receipt(value: &[u8]) -> bool {
    memchr::memmem::find(value, PREFIX.as_bytes()).is_some()
}

/// Merges the `Cookie` headers of a request into the one that this upstream may see.
pub(super) fn for_upstream<'a>(values: impl Iterator<Item = &'a [u8]>, owner: &Owner) -> Vec<u8> {
    let pairs = values.flat_map(|value| value.split(|byte| *byte == b';'));
    let pairs: Vec<_> = (pairs.map(<[u8]>::trim_ascii).filter(|pair| !pair.is_empty()))
        .map(|pair| split_owner(pair).map_or((None, pair), |(owner, pair)| (Some(owner), pair)))
        .collect();
    let own = Some(owner.0.as_bytes());
    let all_receipts = pairs.iter().filter(|(owner, _)| owner.is_some());
    let receipts: HashSet<_> = all_receipts.map(|(_, pair)| canonical(pair)).collect();
    let own_receipts = pairs.iter().filter(|(owner, _)| *owner == own);
    let own_receipts: HashSet<_> = own_receipts.map(|(_, pair)| canonical(pair)).collect();
    let has_hashes = receipts.iter().any(|(_, value)| is_hash(value));
    // A cookie with a receipt gives way to it, unless that has only a hash of its value.
    let passes = |pair: &[u8]| {
        let hashed = has_hashes.then(|| hashed(pair));
        match hashed
            .as_deref()
            .map(canonical)
            .filter(|hash| receipts.contains(hash))
        {
            Some(hash) => own_receipts.contains(&hash),
            None => !receipts.contains(&canonical(pair)),
        }
    };
    let plain = pairs
        .iter()
        .filter(|(owner, pair)| owner.is_none() && passes(pair));
    let taken: HashSet<_> = plain.map(|(_, pair)| canonical(pair).0).collect();
    let kept = pairs
        .iter()
        .filter(|(owner, pair)| match (owner, canonical(pair)) {
            (None, _) => passes(pair),
            (_, (name, value)) => *owner == own && !taken.contains(name) && !is_hash(value),
        });
    kept.map(|(_, pair)| *pair).collect::<Vec<_>>().join(&b"; "[..])
}

/// The owner of a receipt and the cookie in it, or `None` for any other cookie.
fn split_owner(pair: &[u8]) -> Option<(&[u8], &[u8])> {
    let (owner, rest) = pair.split_at_checked(OWNER_BYTES)?;
    let digits = owner.strip_prefix(PREFIX.as_bytes())?.strip_suffix(b".")?;
    digits.iter().all(u8::is_ascii_hexdigit).then_some((owner, rest))
}

/// The name and the value, without the spaces and quotes that jars add or remove.
fn canonical(pair: &[u8]) -> (&[u8], &[u8]) {
    let (name, value) = split_at(pair, b'=');
    let value = value.get(1..).unwrap_or_default().trim_ascii();
    let unquoted = value
        .strip_prefix(b"\"")
        .and_then(|rest| rest.strip_suffix(b"\""));
    (name.trim_ascii(), unquoted.unwrap_or(value))
}

fn hashed(pair: &[u8]) -> Vec<u8> {
    let (name, value) = canonical(pair);
    let hash = hex::encode(digest(&SHA256, value));
    [name, b"=", HASH_PREFIX.as_bytes(), hash.as_bytes()].concat()
}

fn is_hash(value: &[u8]) -> bool {
    value.starts_with(HASH_PREFIX.as_bytes())
}

/// The second part begins with the separator, and is empty if there is none.
fn split_at(text: &[u8], separator: u8) -> (&[u8], &[u8]) {
    text.split_at(memchr::memchr(separator, text).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// A jar for one host. It drops large cookies, and deletes those without a value.
    #[derive(Default)]
    struct Jar(BTreeMap<String, String>);

    impl Jar {
        fn receive(&mut self, port: u16, cookie: &str) {
            let mut headers = HeaderMap::from_iter([(header::SET_COOKIE, cookie.parse().unwrap())]);
            add_receipts(&mut headers, &Owner::of(true, "a", port));
            for cookie in headers.values().filter(|it| it.len() <= MAX_COOKIE_BYTES) {
                let pair = cookie.to_str().unwrap().split(';').next().unwrap();
                let (name, value) = pair.split_once('=').unwrap();
                self.0.insert(name.trim().into(), value.trim().into());
            }
            self.0.retain(|_, value| !value.is_empty());
        }

        fn send(&self, port: u16) -> String {
            let pairs: Vec<_> = self
                .0
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            let owner = Owner::of(true, "A", port);
            String::from_utf8(for_upstream(pairs.iter().map(String::as_bytes), &owner)).unwrap()
        }
    }

    #[test]
    fn each_upstream_gets_its_own_value_of_a_name() {
        let mut jar = Jar::default();
        jar.receive(1, "session = one; Path=/");
        assert_eq!([1, 2].map(|port| jar.send(port)), ["session=one", ""]);
        assert_eq!(jar.0["session"], "one", "the program can read it");
        jar.receive(2, "session=two");
        assert_eq!(
            [1, 2, 3].map(|port| jar.send(port)),
            ["session=one", "session=two", ""]
        );
        jar.receive(2, "session=; Max-Age=0");
        assert_eq!([1, 2].map(|port| jar.send(port)), ["session=one", ""]);
    }

    #[test]
    fn the_cookies_of_the_program_pass_and_win() {
        let mut jar = Jar::default();
        jar.receive(1, "lang=en");
        jar.0.extend([
            ("lang".into(), "pl".into()),
            ("brama.theme".into(), "dark".into()),
        ]);
        assert_eq!(
            [1, 2].map(|port| jar.send(port)),
            ["brama.theme=dark; lang=pl"; 2]
        );
    }

    #[test]
    fn a_cookie_of_the_largest_size_reaches_only_its_upstream() {
        let (mut jar, large) = (Jar::default(), format!("a={}", "x".repeat(MAX_COOKIE_BYTES - 2)));
        jar.receive(1, "a=small");
        jar.receive(1, &large);
        assert_eq!([1, 2].map(|port| jar.send(port)), [&large, ""]);
    }

    #[test]
    fn an_upstream_cannot_touch_the_receipts_of_another() {
        let mut jar = Jar::default();
        jar.receive(1, "session=one");
        jar.receive(2, &format!("{}session=", Owner::of(true, "a", 1).0));
        assert_eq!([1, 2].map(|port| jar.send(port)), ["session=one", ""]);
    }
}
