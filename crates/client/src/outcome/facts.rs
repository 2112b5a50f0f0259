//! Finds the facts of a failure: its status, its codes and its time to retry.
//!
//! The errors of Rust have no common fields, so this reads their texts. `Display` has the facts of
//! most libraries. `Debug` also has their fields, but only an error that implements `Error` is
//! known to have it.

use std::cell::Cell;
use std::fmt::{self, Debug, Write};

use brama_core::limits::MAX_CLASS_BYTES;
use brama_core::report::meaning::{Facts, MAX_CODES};
use brama_core::types::text::cut;

use crate::outcome::reason::catch;
use crate::outcome::search::causes;

/// The bytes of a text that are read.
const MAX_TEXT: usize = 8192;
const STATUS_KEYS: [&str; 6] = [
    "status",
    "status_code",
    "StatusCode",
    "http_status",
    "HTTP",
    "code",
];
const CODE_KEYS: [&str; 6] = ["code", "error_code", "reason", "type", "type_", "error_type"];
/// What `Debug` writes between the name of a field and its value.
const WRAPPERS: [&str; 6] = ["Some", "String", "HeaderValue", "_private", "H0", "H1"];
/// How `Debug` names the causes in the standard library, tokio, hyper and the SDK of AWS.
const TIMEOUTS: [&str; 3] = ["TimedOut", "Elapsed", "TimeoutError"];
const NETWORK_ERRORS: [&str; 4] = [
    "ConnectionRefused",
    "ConnectionReset",
    "ConnectError",
    "BrokenPipe",
];
/// How the texts of such causes begin.
const NETWORK_TEXTS: [&str; 4] = [
    "error sending request",
    "Connection refused",
    "Connection reset",
    "dns error",
];

thread_local! {
    /// The reason and the facts of the error that this thread has just classified. A
    /// [`Classified`](crate::Classified) has room only for the reason.
    static OF_LAST_ERROR: Cell<Option<(String, Facts)>> = const { Cell::new(None) };
}

/// Reads the fields of an error, for the failure that gets this reason.
pub(crate) fn remember(error: &(impl Debug + ?Sized), reason: &str) {
    let (mut text, mut facts) = (BoundedText::default(), Facts::default());
    catch("Debug", || write!(text, "{error:?}").ok());
    read_fields(&text.0.replace("r#", ""), &mut facts);
    let found = (facts != Facts::default()).then(|| (reason.to_owned(), facts));
    let _ = OF_LAST_ERROR.try_with(|last| last.set(found));
}

/// The facts of the failure with this reason.
pub(crate) fn of_reason(reason: &str) -> Facts {
    let of_error = OF_LAST_ERROR.try_with(Cell::take).ok().flatten();
    let mut facts =
        (of_error.filter(|(own, _)| own == reason)).map_or_else(Facts::default, |(_, facts)| facts);
    let reason = cut(reason, MAX_TEXT);
    read_fields(reason, &mut facts);
    for cause in causes(reason) {
        facts.timeout |= cause == "timeout" || cause.ends_with("timed out");
        facts.network |= NETWORK_TEXTS.iter().any(|start| cause.starts_with(start));
        // An ordinary word has neither of these.
        if cause
            .bytes()
            .skip(1)
            .any(|byte| byte == b'_' || byte.is_ascii_uppercase())
        {
            add_code(cause, &mut facts);
        }
    }
    facts.network &= facts.status > 0 || !facts.codes.is_empty();
    facts
}

/// Reads pairs such as `status: 404` and `code: Some("rate_limit")`, and statuses with their
/// phrases. The last status is that of the innermost error.
fn read_fields(text: &str, facts: &mut Facts) {
    let (mut key, mut rest) = ("", text);
    while let Some(start) = rest.bytes().position(is_in_word) {
        let length = rest[start..].bytes().take_while(|byte| is_in_word(*byte)).count();
        let (word, after) = rest[start..].split_at(length);
        rest = after;
        let follows = |keys: &[&str]| keys.iter().any(|known| known.eq_ignore_ascii_case(key));
        match word.parse::<u32>() {
            Ok(ms) if follows(&["retry-after-ms"]) => facts.retry_after_ms = Some(ms.into()),
            Ok(seconds) if follows(&["retry-after", "retry_after"]) => {
                facts.retry_after_ms.get_or_insert(1000 * u64::from(seconds));
            }
            Ok(status @ 400..600) if follows(&STATUS_KEYS) || has_phrase(word, after) => {
                facts.status = status
            }
            Ok(_) => {}
            Err(_) if WRAPPERS.contains(&word) => continue,
            Err(_) if TIMEOUTS.contains(&word) => facts.timeout = true,
            Err(_) if NETWORK_ERRORS.contains(&word) => facts.network = true,
            Err(_) if follows(&CODE_KEYS) && word != "None" => add_code(word, facts),
            Err(_) => {}
        }
        key = word;
    }
}

fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-'
}

fn has_phrase(status: &str, after: &str) -> bool {
    let phrase = status
        .parse::<http::StatusCode>()
        .ok()
        .and_then(|status| status.canonical_reason());
    phrase.is_some_and(|phrase| after.trim_start().starts_with(phrase))
}

fn add_code(word: &str, facts: &mut Facts) {
    let is_code = word.len() <= MAX_CLASS_BYTES
        && word.starts_with(|first: char| first.is_ascii_alphabetic())
        && word.bytes().all(is_in_word);
    if is_code && facts.codes.len() < MAX_CODES && !facts.codes.iter().any(|known| known == word) {
        facts.codes.push(word.to_owned());
    }
}

/// Ends the formatting at [`MAX_TEXT`] bytes, because an error can have a whole response.
#[derive(Default)]
struct BoundedText(String);

impl Write for BoundedText {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        let fitting = cut(part, MAX_TEXT - self.0.len());
        self.0.push_str(fitting);
        if fitting.len() == part.len() {
            Ok(())
        } else {
            Err(fmt::Error)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_give_their_status_and_codes() {
        for (text, status, codes) in [
            ("http status: 404", 404, ""),
            ("charge: 402 Payment Required", 402, ""),
            ("502 Bad Gateway: upstream: status code 429", 429, ""),
            (
                "requests: Slow down (code: rate_limit_exceeded)",
                0,
                "rate_limit_exceeded",
            ),
            (
                "service error: ThrottlingException: Rate exceeded",
                0,
                "ThrottlingException",
            ),
            (
                r#"HTTP 402: {"error":{"code":"expired_card","type":"card_error"}}"#,
                402,
                "expired_card card_error",
            ),
            ("order 404 of Zoë has failed: exit status: 127", 0, ""),
        ] {
            let facts = of_reason(text);
            assert_eq!(
                (facts.status, facts.codes.join(" ").as_str()),
                (status, codes),
                "{text}"
            );
        }
    }

    #[test]
    fn the_network_counts_only_against_an_answer() {
        assert!(of_reason("404 Not Found: Connection refused (os error 111)").network);
        assert_eq!(of_reason("Connection refused (os error 111)"), Facts::default());
    }

    #[test]
    fn the_fields_of_an_error_belong_only_to_its_own_reason() {
        let error = format_args!(
            r#"E {{ status: StatusCode(403), "retry-after": H1("2"), {:9000} }}"#,
            ""
        );
        remember(&error, "service error");
        let facts = of_reason("service error");
        assert_eq!((facts.status, facts.retry_after_ms), (403, Some(2000)));
        remember(&error, "service error");
        assert_eq!(of_reason("another error"), Facts::default());
    }
}
