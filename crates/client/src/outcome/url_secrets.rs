//! Removes what can be a secret from the URLs in a text: `user:password@`, the query, the fragment
//! and parameters such as `;jsessionid=..`.
//!
//! Error texts have URLs in quotes and brackets, several of them without a space, percent-encoded
//! in other URLs, or as a path alone. In doubt, more is removed.

use brama_core::name::cut;

/// Only this much of a text is read, so that a long one costs little. A reason has at most 1 KiB.
const MAX_TEXT_BYTES: usize = 64 * 1024;
/// What can follow a URL in a sentence.
const PUNCTUATION: &[u8] = b")]}>.,;:!?#'\"`\\";

/// The text without secrets.
pub(crate) fn removed(text: &str) -> String {
    let beginning = cut(text, MAX_TEXT_BYTES);
    let is_complete = beginning.len() == text.len();
    let mut cleaned = String::with_capacity(beginning.len());
    for part in beginning.split_inclusive(char::is_whitespace) {
        let word = part.trim_end();
        if !word.contains([':', '%', '?']) {
            cleaned.push_str(word);
        } else if is_complete || word.len() < part.len() {
            Word::new(word).clean_into(&mut cleaned);
        }
        // Else the end is missing. It may show that the beginning is a password.
        cleaned.push_str(&part[word.len()..]);
    }
    cleaned
}

/// A character of a word, decoded.
#[derive(Clone, Copy, Debug)]
struct Token {
    byte: u8,
    /// How often it was percent-encoded.
    depth: u8,
    /// Where it begins in the word.
    start: usize,
}

struct Word<'a> {
    text: &'a str,
    tokens: Vec<Token>,
    /// Where the punctuation at the end begins.
    end: usize,
    last_at_sign: Option<usize>,
    last_equals_sign: Option<usize>,
}

impl<'a> Word<'a> {
    fn new(text: &'a str) -> Self {
        let bytes = text.as_bytes();
        let mut tokens = Vec::with_capacity(bytes.len());
        let mut start = 0;
        while let Some(&byte) = bytes.get(start) {
            let (byte, depth, length) = match byte {
                b'%' => decoded(&bytes[start..]).unwrap_or((byte, 0, 1)),
                // JSON may have `\/`.
                b'\\' if bytes.get(start + 1) == Some(&b'/') => (b'/', 0, 2),
                _ => (byte, 0, 1),
            };
            tokens.push(Token { byte, depth, start });
            start += length;
        }
        let last = |byte| tokens.iter().rposition(|token| token.byte == byte);
        let is_text = |token: &Token| token.depth > 0 || !PUNCTUATION.contains(&token.byte);
        Self {
            text,
            end: tokens.iter().rposition(is_text).map_or(0, |last| last + 1),
            last_at_sign: last(b'@'),
            last_equals_sign: last(b'='),
            tokens,
        }
    }

    fn clean_into(&self, cleaned: &mut String) {
        // What is before was copied or left out.
        let mut next = 0;
        let mut url = None;
        let mut has_slash = false;
        let mut i = 0;
        while i < self.end {
            let token = self.tokens[i];
            if let Some(depth) = self.url_depth(i) {
                url = Some((depth, self.quote_before(i)));
                let host = self.skip_credentials(i + 3, depth);
                cleaned.push_str(&self.text[next..self.start(i + 3)]);
                (next, i) = (self.start(host), host);
                continue;
            }
            let begins_secret = match url {
                Some((depth, _)) => b"?#;".contains(&token.byte) && token.depth <= depth,
                // A URL without scheme and host: `/charge?key=..`
                None => token.byte == b'?' && has_slash && self.last_equals_sign > Some(i),
            };
            if begins_secret {
                let quote = url.take().and_then(|(_, quote)| quote);
                cleaned.push_str(&self.text[next..token.start]);
                i = self.end_of_quotation(i, quote);
                next = self.start(i);
                continue;
            }
            has_slash |= token.byte == b'/';
            i += 1;
        }
        cleaned.push_str(&self.text[next..]);
    }

    /// Where a token begins in the word.
    fn start(&self, index: usize) -> usize {
        self.tokens
            .get(index)
            .map_or(self.text.len(), |token| token.start)
    }

    /// Whether the `://` of a URL begins here, and how often it is encoded.
    fn url_depth(&self, colon: usize) -> Option<u8> {
        let [colon, first, second] = self.tokens.get(colon..colon + 3)? else {
            return None;
        };
        let is_url = (colon.byte, first.byte, second.byte) == (b':', b'/', b'/');
        is_url.then(|| colon.depth.max(first.depth).max(second.depth))
    }

    /// The character that ends the URL whose `:` is here, if it is in quotes.
    fn quote_before(&self, colon: usize) -> Option<u8> {
        let is_scheme = |token: &Token| token.byte.is_ascii_alphanumeric() || b"+-.".contains(&token.byte);
        let before = self.tokens[..colon].iter().rfind(|token| !is_scheme(token))?;
        match before.byte {
            b'<' => Some(b'>'),
            quote @ (b'"' | b'\'' | b'`') => Some(quote),
            _ => None,
        }
    }

    /// Where the host begins: behind `user:password@`, if the URL has that.
    fn skip_credentials(&self, start: usize, depth: u8) -> usize {
        let rest = &self.tokens[start..];
        let is_end = |token: &Token| b"/?#".contains(&token.byte) && token.depth <= depth;
        let end = rest.iter().position(is_end).unwrap_or(rest.len());
        let authority = &rest[..end];
        let is_at_sign = |token: &Token| token.byte == b'@' && token.depth <= depth;
        if let Some(at_sign) = authority.iter().rposition(is_at_sign) {
            return start + at_sign + 1;
        }
        match self.last_at_sign {
            // A password may have a `/`, `?` or `#` that is not encoded. Then the port is no
            // number.
            Some(at_sign) if at_sign >= start + end && !has_valid_port(authority) => at_sign + 1,
            _ => start,
        }
    }

    /// The end of a secret: the end of the quotation, or of the word.
    fn end_of_quotation(&self, start: usize, quote: Option<u8>) -> usize {
        let rest = &self.tokens[start..self.end];
        let is_quote = |token: &Token| Some(token.byte) == quote && token.depth == 0;
        start + rest.iter().position(is_quote).unwrap_or(rest.len())
    }
}

/// Decodes the first character, which is percent-encoded, perhaps several times: `%3F`, `%253F`.
/// Returns it with its depth and length.
fn decoded(text: &[u8]) -> Option<(u8, u8, usize)> {
    let digits = |at: usize| {
        let digits = std::str::from_utf8(text.get(at..at + 2)?).ok()?;
        u8::from_str_radix(digits, 16).ok()
    };
    let (mut at, mut depth) = (1, 1_u8);
    // `%25` is a `%`, and encodes a character together with the next two digits.
    while digits(at)? == b'%' && digits(at + 2).is_some() {
        (at, depth) = (at + 2, depth.saturating_add(1));
    }
    Some((digits(at)?, depth, at + 2))
}

/// Whether the port of `host:port` is a number or missing.
fn has_valid_port(authority: &[Token]) -> bool {
    // An IPv6 address has colons in its brackets.
    let bracket = authority.iter().rposition(|token| token.byte == b']');
    let behind_address = &authority[bracket.map_or(0, |bracket| bracket + 1)..];
    let colon = behind_address.iter().rposition(|token| token.byte == b':');
    let port = &behind_address[colon.map_or(behind_address.len(), |colon| colon + 1)..];
    port.iter().all(|token| token.byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn urls_keep_scheme_host_and_path() {
        for (text, expected) in [
            (
                "error sending request for url (https://bank/x?api_key=SECRET): timed out",
                "error sending request for url (https://bank/x): timed out",
            ),
            ("http://me:SECRET@bank:80/x#SECRET", "http://bank:80/x"),
            ("https://SECRET@bank", "https://bank"),
            ("http://[::1]:80/a@b?k=SECRET.", "http://[::1]:80/a@b."),
            ("http://u:SECRET@[fe80::1%25eth0]/x", "http://[fe80::1%25eth0]/x"),
            ("redis://:SE/CR#ET?@cache:6379/0", "redis://cache:6379/0"),
            ("redis://:1%2FSECRET@cache", "redis://cache"),
            ("http://a/x;session=SECRET", "http://a/x"),
            // Several URLs.
            (
                "http://a/?k=SECRET, http://u:SECRET@b/y failed",
                "http://a/, http://b/y failed",
            ),
            ("[http://u:SECRET@a,http://u:SECRET@b/y]", "[http://a,http://b/y]"),
            (
                r#"{"url":"http://a/?k=SECRET","status":503,"next":"http://u:SECRET@b"}"#,
                r#"{"url":"http://a/","status":503,"next":"http://b"}"#,
            ),
            (
                r#"{"url":"http:\/\/u:SECRET@a\/b?k=SECRET"}"#,
                r#"{"url":"http:\/\/a\/b"}"#,
            ),
            ("<http://a/b?k=SECRET>: 500", "<http://a/b>: 500"),
            // Encoded URLs.
            (
                "https%3A%2F%2Fu%3ASECRET%40a%2Fb%3Fk%3DSECRET failed",
                "https%3A%2F%2Fa%2Fb failed",
            ),
            (
                "http://proxy/get/https%253A%252F%252Fa%252Fb%253Fk%253DSECRET",
                "http://proxy/get/https%253A%252F%252Fa%252Fb",
            ),
            ("http://a/?next=https://b/?k=SECRET", "http://a/"),
            // Without a host.
            ("GET /charge?key=SECRET: 500", "GET /charge: 500"),
            ("żółć http://ż:SECRET@ół/ć?ż=SECRET ć", "żółć http://ół/ć ć"),
        ] {
            assert_eq!(removed(text), expected, "{text}");
        }
    }

    #[test]
    fn other_texts_stay() {
        for text in [
            "",
            " boom \n",
            "is it up? no: 50% of 3/4?",
            "mail me@example.com, at 12:30",
            "see http://bank/doc.; then http://bank/x?",
            "C:\\temp 100%, %zz, a::b, x ? y : z",
            "std::io::Error { kind: TimedOut }",
        ] {
            assert_eq!(removed(text), text);
        }
    }

    #[test]
    fn long_texts_cost_little_and_hide_their_secrets() {
        let password = "x".repeat(MAX_TEXT_BYTES);
        let text = format!("refused: http://me:{password}@bank/");
        assert_eq!(removed(&text), "refused: ");
        let began = std::time::Instant::now();
        for part in [
            "http://",
            "/?",
            "%25",
            "://@",
            "\"http://a?",
            "?",
            "a://b:c/",
            "/=?",
            "@",
        ] {
            removed(&part.repeat(MAX_TEXT_BYTES / part.len()));
        }
        // It takes milliseconds. In quadratic time, it would take minutes.
        assert!(began.elapsed() < std::time::Duration::from_secs(10));
    }

    proptest! {
        #[test]
        fn no_text_makes_it_panic(text in "[a/:?#@%25FfCc3 =;\"ż\\\\]{0,40}") {
            let once = removed(&text);
            prop_assert!(once.len() <= text.len());
        }
    }
}
