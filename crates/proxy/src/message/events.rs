//! Watches a stream of server-sent events for an error event.
//!
//! The bytes go to the caller at once. This reads a copy, and keeps only the start of the current
//! line and event. The format is section 9.2.6 of the HTML standard.

use http::HeaderMap;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use miniz_oxide::inflate::stream::{InflateState, inflate};
use miniz_oxide::{MZError, MZFlush, MZStatus};
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::limits::MAX_ERROR_BYTES;
use crate::message::error_codes;
use crate::message::head::starts_with;

/// What a piece of the stream has completed. A later variant wins over an earlier one.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum Seen {
    #[default]
    Nothing,
    /// An event or a comment.
    Item,
    /// An error event, with the provider's codes.
    Error(Vec<String>),
}

pub(crate) struct Events {
    encoding: Encoding,
    parser: Parser,
}

enum Encoding {
    Plain,
    /// The first bytes of an encoded stream, until they show its format.
    Starting(Vec<u8>),
    Deflate(Box<InflateState>),
    /// Such as Brotli. Each piece counts as an item.
    Unreadable,
}

#[derive(Default)]
struct Parser {
    line: Vec<u8>,
    data: Vec<u8>,
    is_named_error: bool,
    /// Whether the last line has ended with CR, so that an LF would belong to it.
    is_after_cr: bool,
    seen: Seen,
}

impl Events {
    /// `None`: the response is no stream of events.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Box<Self>> {
        starts_with(headers.get(CONTENT_TYPE)?.as_bytes(), b"text/event-stream").then(|| {
            let encoding = match headers.get(CONTENT_ENCODING) {
                Some(name) if !starts_with(name.as_bytes(), b"identity") => Encoding::Starting(Vec::new()),
                _ => Encoding::Plain,
            };
            let parser = Parser::default();
            Box::new(Self { encoding, parser })
        })
    }

    pub(crate) fn read(&mut self, piece: &[u8]) -> Seen {
        match &mut self.encoding {
            Encoding::Plain => self.parser.read(piece),
            Encoding::Starting(start) => {
                start.extend_from_slice(piece);
                if let Some((data, format)) = error_codes::compressed(start) {
                    let data = data.to_vec();
                    self.encoding = Encoding::Deflate(Box::new(InflateState::new(format)));
                    return self.read(&data);
                }
                // Only the header of gzip can be incomplete.
                if start.first().is_some_and(|first| *first != 0x1f) || start.len() > MAX_ERROR_BYTES {
                    self.encoding = Encoding::Unreadable;
                }
            }
            Encoding::Deflate(state) => {
                if !self.parser.read_compressed(state, piece) {
                    self.encoding = Encoding::Unreadable;
                }
            }
            Encoding::Unreadable => {}
        }
        match std::mem::take(&mut self.parser.seen) {
            Seen::Nothing if matches!(self.encoding, Encoding::Unreadable) => Seen::Item,
            seen => seen,
        }
    }

    /// A server that fails may end the stream without the empty line after its error.
    pub(crate) fn end(mut self) -> Seen {
        self.parser.read(b"\r\r");
        self.parser.seen
    }
}

impl Parser {
    /// Returns whether the compressed data goes on.
    fn read_compressed(&mut self, state: &mut InflateState, mut piece: &[u8]) -> bool {
        let mut text = [0; MAX_ERROR_BYTES];
        loop {
            let step = inflate(state, piece, &mut text, MZFlush::None);
            self.read(&text[..step.bytes_written]);
            piece = &piece[step.bytes_consumed..];
            if step.bytes_consumed + step.bytes_written == 0 {
                return matches!(step.status, Ok(MZStatus::Ok) | Err(MZError::Buf));
            }
        }
    }

    fn read(&mut self, mut text: &[u8]) {
        while let Some(first) = text.first() {
            if std::mem::take(&mut self.is_after_cr) && *first == b'\n' {
                text = &text[1..];
            }
            let Some(end) = memchr::memchr2(b'\r', b'\n', text) else {
                return append_bounded(&mut self.line, text);
            };
            append_bounded(&mut self.line, &text[..end]);
            self.end_line();
            (self.is_after_cr, text) = (text[end] == b'\r', &text[end + 1..]);
        }
    }

    fn end_line(&mut self) {
        let line = (self.line.strip_prefix("\u{feff}".as_bytes())).unwrap_or(&self.line);
        if let Some(name) = line.strip_prefix(b"event:") {
            self.is_named_error = name.trim_ascii() == b"error";
        } else if let Some(data) = line.strip_prefix(b"data:") {
            append_bounded(&mut self.data, data);
            append_bounded(&mut self.data, b"\n");
        } else if line.is_empty() && (self.is_named_error || has_error(&self.data) == Some(true)) {
            self.seen = Seen::Error(error_codes::find(&self.data));
        } else if matches!(line, [] | [b':', ..]) && self.seen == Seen::Nothing {
            self.seen = Seen::Item;
        }
        if line.is_empty() {
            self.data.clear();
            self.is_named_error = false;
        }
        self.line.clear();
    }
}

fn append_bounded(to: &mut Vec<u8>, bytes: &[u8]) {
    to.extend_from_slice(&bytes[..bytes.len().min(MAX_ERROR_BYTES - to.len())]);
}

/// Whether the member `error` of a JSON object states an error. `None`: there is no such member.
///
/// It reads one member at a time, because the end of a long object is missing.
fn has_error(json: &[u8]) -> Option<bool> {
    // Most events are done with this search.
    memchr::memmem::find(json, b"\"error\"")?;
    let mut rest = json.trim_ascii_start().strip_prefix(b"{")?;
    while take::<String>(&mut rest, b":")? != "error" {
        take::<IgnoredAny>(&mut rest, b",")?;
    }
    // Healthy events have `null`, `false` or an empty value here. A number can be a measurement.
    let mut value = rest.iter().filter(|byte| !byte.is_ascii_whitespace());
    Some(match (value.next()?, value.next()?) {
        (b'{', b'}') | (b'[', b']') | (b'"', b'"') => false,
        (first, _) => b"{[\"t".contains(first),
    })
}

/// Takes a JSON value and the separator after it from the start of `json`.
fn take<T: DeserializeOwned>(json: &mut &[u8], separator: &[u8]) -> Option<T> {
    let mut values = serde_json::Deserializer::from_slice(json).into_iter();
    let value = values.next()?.ok()?;
    *json = json[values.byte_offset()..]
        .trim_ascii_start()
        .strip_prefix(separator)?;
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GZIP_HEADER: &[u8] = b"\x1f\x8b\x08\x08abcdefname\x00";

    fn events(encoding: &str) -> Box<Events> {
        let headers = [
            (CONTENT_TYPE, "Text/Event-Stream; charset=utf-8".parse().unwrap()),
            (CONTENT_ENCODING, encoding.parse().unwrap()),
        ];
        Events::of(&HeaderMap::from_iter(headers)).unwrap()
    }

    /// The codes of the stream's error, if it is read in pieces of this size.
    fn error(encoding: &str, stream: &[u8], size: usize) -> Option<String> {
        let mut events = events(encoding);
        let mut all: Vec<_> = stream.chunks(size).map(|piece| events.read(piece)).collect();
        all.push(events.end());
        all.into_iter().find_map(|seen| match seen {
            Seen::Error(codes) => Some(codes.join(" ")),
            _ => None,
        })
    }

    /// Checks the stream with each kind of line end, encoding and size of pieces.
    fn check(stream: &str, expected: Option<&str>) {
        for line_end in ["\n", "\r\n", "\r"] {
            let text = stream.replace('\n', line_end).into_bytes();
            let length = u16::try_from(text.len()).unwrap();
            // A stored block that is not the last one, as after a flush.
            let block = [&[0][..], &length.to_le_bytes(), &(!length).to_le_bytes(), &text].concat();
            for (encoding, bytes) in [
                ("identity", text),
                ("gzip", [GZIP_HEADER, &block].concat()),
                ("deflate", [&b"\x78\x01"[..], &block].concat()),
            ] {
                for size in [1, 2, 3, 7, 50, usize::MAX] {
                    let found = error(encoding, &bytes, size);
                    assert_eq!(
                        found.as_deref(),
                        expected,
                        "{encoding} {size} {line_end:?} {stream}"
                    );
                }
            }
        }
    }

    #[test]
    fn an_error_event_is_found_with_its_codes() {
        let long = "x".repeat(3 * MAX_ERROR_BYTES);
        for (stream, codes) in [
            ("event: error\ndata: {\"error\":{\"type\":\"busy\"}}\n\n", "busy"),
            ("data: {\"code\":\"busy\"}\nevent:error\n\ndata: more\n\n", "busy"),
            ("\u{feff}event: error\ndata: it is no JSON\n\n", ""),
            (
                "data: a\n\ndata:{\"id\":1,\"a\":[{}], \"error\" : {\"code\":\"busy\"}}\n\n",
                "busy",
            ),
            (
                "data: {\n: a comment\ndata: \"error\":\ndata: \"busy\"}\n\n",
                "busy",
            ),
            ("data: {\"error\":true}\n\n", ""),
            ("data: {\"error\":[{\"code\":\"busy\"}]}", "busy"),
            (
                &format!("data: {long}\n\ndata: {{\"error\":{{\"code\":\"busy\",\"a\":\"{long}\"}}}}\n\n"),
                "busy",
            ),
            (&format!("data: {{\"error\":\"{long}\"}}\n\n"), ""),
        ] {
            check(stream, Some(codes));
        }
    }

    #[test]
    fn an_event_that_only_mentions_an_error_is_none() {
        for data in [
            r#"{"error":null,"text":"a"}"#,
            r#"{"error":false}"#,
            r#"{"error":""}"#,
            r#"{"error":{ }}"#,
            r#"{"error":[]}"#,
            r#"{"error":0.03}"#,
            r#"{"text":"error"}"#,
            r#"{"text":"{\"error\":{\"code\":\"busy\"}}"}"#,
            r#"{"result":{"error":{"code":"busy"}}}"#,
            r#"[{"error":"busy"}]"#,
            r#"see {"error":"busy"}"#,
            "event: error",
        ] {
            check(&format!("data: {data}\n\n"), None);
        }
        for stream in [
            "event: error_rate\ndata: 1\n\n",
            "event: error\nevent: text\ndata: 1\n\n",
            ": event: error\n\n",
            "data: {\"a\":1,\n\ndata: \"error\":\"busy\"}\n\n",
            &format!("data: {}event: error\n\n", "x".repeat(MAX_ERROR_BYTES - 6)),
        ] {
            check(stream, None);
        }
    }

    #[test]
    fn only_a_whole_event_or_comment_is_an_item() {
        let mut events = events("identity");
        let seen = ["data: a\r", "\n", "\r\n", ": wait\n", "event: err"].map(|it| events.read(it.as_bytes()));
        assert_eq!(
            seen,
            [
                Seen::Nothing,
                Seen::Nothing,
                Seen::Item,
                Seen::Item,
                Seen::Nothing
            ]
        );
    }

    #[test]
    fn each_piece_of_an_unreadable_stream_is_an_item() {
        for (encoding, start) in [("br", &b"\x0b\x02"[..]), ("deflate", b"\x78\x01\x07")] {
            let mut events = events(encoding);
            assert_eq!(events.read(start), Seen::Item);
            assert_eq!(events.read(b"\n\nevent: error\n\n"), Seen::Item);
        }
    }
}
