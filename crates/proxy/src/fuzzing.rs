//! The parsers of the proxy, for the fuzz targets. Each function panics if a check fails.

use crate::limits::{MAX_ERROR_BYTES, MAX_HEAD_BYTES, MAX_HEADERS};
use crate::message::origin::Origin;
use crate::message::screen::Screen;
use crate::message::{error_codes, headers};
use crate::problem::Problem;

/// The target of a request with the bytes that hyper gets of it, or its refusal.
type Screened = Result<(Vec<u8>, Vec<u8>), Problem>;

/// Screens the bytes of a caller. The result must not depend on the size of the reads, and hyper's
/// parser must accept each head that passes.
pub fn requests(bytes: &[u8], read_size: usize) {
    let whole = screened(bytes, MAX_HEAD_BYTES);
    assert_eq!(whole, screened(bytes, read_size.max(1)));
    for (target, request) in whole.iter().flatten() {
        assert!(target.starts_with(b"/") || target == b"*");
        assert!(target.iter().all(|byte| *byte > b' '));
        let mut all = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut head = httparse::Request::new(&mut all);
        assert!(head.parse(request).is_ok_and(|status| status.is_complete()));
        assert_eq!(head.path, Some("/"));
        let pairs = head
            .headers
            .iter()
            .map(|header| Some((header.name.parse().ok()?, header.value.try_into().ok()?)));
        let mut map: http::HeaderMap = pairs
            .collect::<Option<Vec<(http::HeaderName, http::HeaderValue)>>>()
            .expect("valid headers")
            .into_iter()
            .collect();
        let framings = ["content-length", "transfer-encoding"].map(|name| map.get_all(name).iter().count());
        assert!(framings.iter().sum::<usize>() <= 1);
        headers::remove_private(&mut map);
        assert!(!map.contains_key("connection") && !map.contains_key("transfer-encoding"));
    }
}

fn screened(bytes: &[u8], read_size: usize) -> Vec<Screened> {
    let origin = "https://a.example/v1".parse().expect("a valid URL");
    let (mut screen, mut requests) = (Screen::default(), Vec::<Screened>::new());
    for read in bytes.chunks(read_size) {
        screen.push(read);
        loop {
            if !screen.is_in_request() {
                let Some(verdict) = screen.next_request(&origin) else {
                    break;
                };
                requests.push(verdict.map(|target| (target.path.into(), Vec::new())));
            }
            let Some(Ok((_, request))) = requests.last_mut() else {
                return requests;
            };
            if screen.take(read_size, |bytes| request.extend(bytes)) == 0 {
                break;
            }
        }
    }
    requests
}

/// Parses the URL of an upstream, and resolves a target with it. Returns the error of the URL.
pub fn target(upstream: &str, target: &[u8]) -> Option<String> {
    let origin = match upstream.parse::<Origin>() {
        Ok(origin) => origin,
        Err(error) => return Some(error.to_string()),
    };
    if let Some(host) = origin.resolve(target).ok().and_then(|target| target.host) {
        let authority = http::uri::Authority::try_from(host.as_bytes()).expect("a valid host");
        assert!(
            origin
                .url
                .host()
                .is_some_and(|own| own.eq_ignore_ascii_case(authority.host()))
        );
    }
    None
}

/// Searches the start of an error's body for codes.
pub fn error_body(bytes: &[u8]) {
    let codes = error_codes::find(&bytes[..bytes.len().min(MAX_ERROR_BYTES)]);
    assert!(codes.iter().map(String::len).sum::<usize>() <= MAX_ERROR_BYTES);
}
