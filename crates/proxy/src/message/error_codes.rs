//! Finds the provider's codes in the start of an error's body.
//!
//! The start is no complete JSON. So the codes are collected while it is parsed, and the error at
//! its end is expected. The search enters only members that hold errors, because an error can also
//! quote the objects of the request.

use std::fmt;

use miniz_oxide::DataFormat;
use miniz_oxide::inflate::core::{DecompressorOxide, decompress, inflate_flags};
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use crate::limits::MAX_ERROR_BYTES;

/// The members with a code, the most specific first. The last two can also hold further errors.
const KEYS: [&str; 9] = [
    "code",
    "error_code",
    "errorCode",
    "__type",
    "reason",
    "type",
    "status",
    "error",
    "errors",
];
const FIRST_HOLDER: usize = 7;

/// The codes, the most specific first. `start` can be compressed with gzip or zlib.
pub(crate) fn find(start: &[u8]) -> Vec<String> {
    let inflated = inflate(start);
    let mut found = Vec::new();
    let mut json = serde_json::Deserializer::from_slice(inflated.as_deref().unwrap_or(start));
    let search = Search {
        rank: KEYS.len(),
        found: &mut found,
    };
    // What was found before an error stays.
    let _ = search.deserialize(&mut json);
    found.sort_by_key(|(rank, _)| *rank);
    let mut codes: Vec<String> = Vec::new();
    for (_, code) in found {
        if !codes.contains(&code) {
            codes.push(code);
        }
    }
    codes
}

/// The compressed data of gzip or zlib, and its format. No JSON begins like these formats.
pub(super) fn compressed(bytes: &[u8]) -> Option<(&[u8], DataFormat)> {
    match bytes {
        [0x1f, 0x8b, ..] => Some((after_gzip_header(bytes)?, DataFormat::Raw)),
        [0x78, ..] => Some((bytes, DataFormat::Zlib)),
        _ => None,
    }
}

/// `None`: the bytes are not compressed.
fn inflate(bytes: &[u8]) -> Option<Vec<u8>> {
    let (data, format) = match compressed(bytes)? {
        (data, DataFormat::Raw) => (data, 0),
        (data, _) => (data, inflate_flags::TINFL_FLAG_PARSE_ZLIB_HEADER),
    };
    let flags = format
        | inflate_flags::TINFL_FLAG_HAS_MORE_INPUT
        | inflate_flags::TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF;
    let mut text = vec![0; MAX_ERROR_BYTES];
    let (_, _, length) = decompress(&mut DecompressorOxide::new(), data, &mut text, 0, flags);
    text.truncate(length);
    Some(text)
}

/// See section 2.3 of RFC 1952.
fn after_gzip_header(bytes: &[u8]) -> Option<&[u8]> {
    const CHECKSUM: u8 = 2;
    const EXTRA: u8 = 4;
    const NAME: u8 = 8;
    const COMMENT: u8 = 16;
    let (fixed, mut rest) = bytes.split_first_chunk::<10>()?;
    let has = |flag: u8| fixed[3] & flag != 0;
    if has(EXTRA) {
        let (length, after) = rest.split_first_chunk()?;
        rest = after.get(usize::from(u16::from_le_bytes(*length))..)?;
    }
    for text in [NAME, COMMENT] {
        if has(text) {
            rest = &rest[memchr::memchr(0, rest)? + 1..];
        }
    }
    rest.get(if has(CHECKSUM) { 2 } else { 0 }..)
}

/// Reads the value of the member `KEYS[rank]`, or the whole body.
struct Search<'a> {
    rank: usize,
    found: &'a mut Vec<(usize, String)>,
}

impl Search<'_> {
    fn at(&mut self, rank: usize) -> Search<'_> {
        Search {
            rank,
            found: self.found,
        }
    }
}

impl<'de> DeserializeSeed<'de> for Search<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Search<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<(), A::Error> {
        while let Some(key) = members.next_key::<String>()? {
            match KEYS.iter().position(|known| known.eq_ignore_ascii_case(&key)) {
                Some(rank) if self.rank >= FIRST_HOLDER => members.next_value_seed(self.at(rank))?,
                _ => _ = members.next_value::<IgnoredAny>()?,
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        let rank = self.rank;
        while items.next_element_seed(self.at(rank))?.is_some() {}
        Ok(())
    }

    fn visit_str<E>(self, text: &str) -> Result<(), E> {
        // AWS puts a namespace before the code.
        let code = text.rsplit('#').next().unwrap_or(text);
        if self.rank < KEYS.len() {
            self.found.push((self.rank, code.to_owned()));
        }
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_codes_of_providers_are_found_also_in_a_cut_body() {
        for (body, expected) in [
            (
                r#"{"__type":"com.amazonaws.dynamodb.v20120810#ThrottlingException"}"#,
                "ThrottlingException",
            ),
            (
                r#"{"error":{"type":"tokens","param":null,"code":"rate_limit_exceeded","message":"cu"#,
                "rate_limit_exceeded tokens",
            ),
            (
                r#"[{"error":{"code":403,"status":"DENIED","errors":[{"reason":"quota"}]}}]"#,
                "quota DENIED",
            ),
            (r#"{"ok":false,"error":"rate_limited"}"#, "rate_limited"),
            (
                r#"{"error":{"source":{"type":"card"},"code":{"type":"a"},"type":"b","code":"b"}}"#,
                "b",
            ),
            (r#"{"code":"Throttl"#, ""),
            (r#""Throttling""#, ""),
            ("<Code>SlowDown</Code>", ""),
        ] {
            assert_eq!(find(body.as_bytes()).join(" "), expected, "{body}");
        }
        assert!(find(&[b'['; MAX_ERROR_BYTES]).is_empty());
    }

    #[test]
    fn a_compressed_body_is_inflated() {
        // The block is stored, and its end is missing.
        let block = b"\x01\x40\x00\xbf\xff{\"code\":\"SlowDown\",";
        for header in [
            &b"\x78\x01"[..],
            b"\x1f\x8b\x08\x00abcdef",
            b"\x1f\x8b\x08\x1eabcdef\x01\x00xa\x00b\x00cc",
        ] {
            assert_eq!(find(&[header, block].concat()), ["SlowDown"]);
        }
    }
}
