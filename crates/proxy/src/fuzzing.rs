//! The parsers of the proxy, for the fuzz targets. Each function panics if a check fails.

mod framing;

pub use self::framing::framing;
use crate::limits::{MAX_ERROR_BYTES, MAX_HEAD_BYTES, MAX_HEADERS};
use crate::message::division::PLAIN_LINE;
use crate::message::location::Location;
use crate::message::origin::Origin;
use crate::message::pages::Door;
use crate::message::screen::Screen;
use crate::message::{error_codes, headers};
use crate::problem::Problem;

/// The start of a request for the upstream with the bytes that hyper gets of it, or its refusal.
type Screened = Result<(Vec<u8>, Vec<u8>), Problem>;

/// Screens the bytes of a caller. The result must not depend on the size of the reads, and hyper's
/// parser must accept each head that passes.
pub fn requests(bytes: &[u8], read_size: usize) {
    let whole = screened(bytes, MAX_HEAD_BYTES);
    assert_eq!(whole, screened(bytes, read_size.max(1)));
    for (start, for_hyper) in whole.iter().flatten() {
        let is_framing = |name: &&String| ["content-length", "transfer-encoding"].contains(&name.as_str());
        let (line, rest) = start.split_at(memchr::memchr(b'\n', start).expect("a first line") + 1);
        let words: Vec<_> = line.split(|byte| *byte == b' ').collect();
        assert!(matches!(words[..], [_, [b'/', ..] | b"*", b"HTTP/1.1\r\n"]));
        let names = header_names(&[rest, b"\r\n"].concat());
        assert_eq!(names.iter().filter(|name| *name == "host").count(), 1);
        assert!(
            names
                .iter()
                .all(|name| name == "te" || !headers::is_private(name))
        );
        let rest = for_hyper.strip_prefix(words[0]).expect("the same method");
        let own = header_names(&rest[PLAIN_LINE.len()..]);
        assert!(names.iter().chain(&own).filter(is_framing).count() <= 1);
    }
}

fn header_names(block: &[u8]) -> Vec<String> {
    let mut room = [httparse::EMPTY_HEADER; 2 * MAX_HEADERS];
    let Ok(httparse::Status::Complete((_, all))) = httparse::parse_headers(block, &mut room) else {
        panic!("invalid headers: {}", block.escape_ascii());
    };
    all.iter()
        .map(|header| header.name.to_ascii_lowercase())
        .collect()
}

fn origin() -> Origin {
    "https://a.example/v1".parse().expect("a valid URL")
}

fn door(origin: &Origin) -> Door<'_> {
    Door {
        origin,
        own_headers: &[],
        has_fallback: false,
        aliases: Some(&[]),
        allows_pages: false,
    }
}

fn screened(bytes: &[u8], read_size: usize) -> Vec<Screened> {
    let origin = origin();
    let (mut screen, mut requests) = (Screen::default(), Vec::<Screened>::new());
    for read in bytes.chunks(read_size) {
        screen.push(read);
        loop {
            if !screen.is_in_request() {
                let Some(verdict) = screen.next_request(door(&origin)) else {
                    break;
                };
                requests.push(verdict.map(|start| (start.bytes, Vec::new())));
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

/// Parses an upstream's URL, and reads a target or a redirect with it. Returns the URL's error.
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
    let location = Location::resolve(&origin, target, b"/v1/a?b");
    if let Some(header) = location.and_then(|location| location.for_caller(true)) {
        assert!(!header.as_bytes().starts_with(b"//"));
    }
    None
}

/// Searches the start of an error's body for codes.
pub fn error_body(bytes: &[u8]) {
    let codes = error_codes::find(&bytes[..bytes.len().min(MAX_ERROR_BYTES)]);
    assert!(codes.iter().map(String::len).sum::<usize>() <= MAX_ERROR_BYTES);
}
