//! Validates the request line and the headers: their syntax, the framing of the body, and whether
//! the proxy supports the request.

use httparse::Header;

use crate::limits::MAX_HEADERS;
use crate::message::chunks::Body;
use crate::message::headers::items;
use crate::problem::{Kind, Problem};

/// A head that the proxy can forward.
#[derive(Debug)]
pub(crate) struct Head<'a> {
    pub(crate) method: &'a [u8],
    pub(crate) target: &'a [u8],
    pub(crate) is_http_11: bool,
    pub(crate) headers: &'a [Header<'a>],
    pub(crate) body: Body,
}

impl<'a> Head<'a> {
    /// The values of all headers with this name.
    pub(crate) fn values(&self, name: &'static str) -> impl Iterator<Item = &'a [u8]> + Clone + use<'a> {
        let all = self.headers.iter();
        all.filter_map(move |header| header.name.eq_ignore_ascii_case(name).then_some(header.value))
    }
}

/// Whether a method can have this byte.
pub(crate) fn is_token(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

pub(crate) fn not_http() -> Problem {
    Kind::BadRequest.because("this is not a request of HTTP/1.1; callers use http://, and the proxy adds TLS")
}

/// `head`: from the method to the end of the empty line. `room`: for its headers.
pub(crate) fn judge<'a>(
    head: &'a [u8],
    room: &'a mut [Header<'a>; MAX_HEADERS],
) -> Result<Head<'a>, Problem> {
    let line_end = memchr::memchr(b'\n', head).ok_or_else(not_http)?;
    let line = head[..line_end].strip_suffix(b"\r").unwrap_or(&head[..line_end]);
    let mut words = line.splitn(3, |byte| *byte == b' ');
    let [method, target, version] = [(); 3].map(|()| words.next().unwrap_or_default());
    let is_http_11 = match version {
        b"HTTP/1.1" => true,
        b"HTTP/1.0" => false,
        b"HTTP/2.0" => return Err(unsupported("HTTP/2 or gRPC; use HTTP/1.1, or a client library")),
        _ => return Err(not_http()),
    };
    let is_valid = !method.is_empty()
        && method.iter().all(|byte| is_token(*byte))
        && !target.iter().any(u8::is_ascii_control)
        && (target != b"*" || method == b"OPTIONS");
    if !is_valid {
        return Err(not_http());
    }
    if method == b"CONNECT" {
        return Err(unsupported(
            "CONNECT; use http:// in the URL, and the proxy adds TLS",
        ));
    }
    let headers = match httparse::parse_headers(&head[line_end + 1..], room) {
        Ok(httparse::Status::Complete((_, headers))) => headers,
        Err(httparse::Error::TooManyHeaders) => {
            return Err(Kind::HeadTooLarge.because(format!("the request has over {MAX_HEADERS} headers")));
        }
        _ => return Err(Kind::BadRequest.because("a header of the request is invalid")),
    };
    Ok(Head {
        method,
        target,
        is_http_11,
        headers,
        body: judge_headers(headers, is_http_11)?,
    })
}

fn judge_headers(headers: &[Header<'_>], is_http_11: bool) -> Result<Body, Problem> {
    let ambiguous = || {
        let rule = "it needs one valid Content-Length, or Transfer-Encoding: chunked with HTTP/1.1";
        Kind::BadRequest.because(format!("the length of the request is ambiguous: {rule}"))
    };
    let (mut body, mut hosts) = (None, 0);
    for Header { name, value } in headers {
        let is = |known: &str| name.eq_ignore_ascii_case(known);
        let framing = if is("content-length") {
            Body::of_length(length(value).ok_or_else(ambiguous)?)
        } else if is("transfer-encoding") {
            let is_chunked = |coding: &[u8]| coding.eq_ignore_ascii_case(b"chunked");
            match items(value).position(is_chunked) {
                Some(0) if is_http_11 && is_chunked(value) => Body::Chunk,
                Some(at) if at > 0 && at + 1 == items(value).count() => {
                    return Err(unsupported("other transfer codings than chunked"));
                }
                _ => return Err(ambiguous()),
            }
        } else {
            hosts += usize::from(is("host"));
            if is("upgrade") && items(value).any(|protocol| starts_with(protocol, b"websocket")) {
                return Err(unsupported("WebSocket; connect to the upstream directly"));
            }
            if is("content-type") && starts_with(value, b"application/grpc") {
                return Err(unsupported(
                    "gRPC, which fails with the status 200; use a client library",
                ));
            }
            continue;
        };
        if body.replace(framing).is_some() {
            return Err(ambiguous());
        }
    }
    if hosts > 1 || (hosts == 0 && is_http_11) {
        return Err(Kind::BadRequest.because("the request needs exactly one header Host"));
    }
    Ok(body.unwrap_or_default())
}

fn length(value: &[u8]) -> Option<u64> {
    let digits = str::from_utf8(value).ok().filter(|text| !text.starts_with('+'))?;
    digits.parse().ok().filter(|length| *length < u64::MAX / 2)
}

pub(crate) fn starts_with(value: &[u8], start: &[u8]) -> bool {
    value
        .get(..start.len())
        .is_some_and(|own| own.eq_ignore_ascii_case(start))
}

fn unsupported(what: &str) -> Problem {
    Kind::NotSupported.because(format!("the proxy does not support {what}"))
}
