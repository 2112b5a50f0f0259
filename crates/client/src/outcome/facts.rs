//! Finds the facts of a failure: "Facts" in docs/internals/protocol.md.
//!
//! The errors of Rust have no common fields, so this reads their texts. `Display` has the facts of
//! most libraries. `Debug` also has their fields, but only an error that implements `Error` is
//! known to have it.
//!
//! Any word of a text can be private. So a word is a code only if it is the whole value of a field,
//! or if the table of meanings has it.

pub(crate) mod databases;

use std::cell::Cell;
use std::fmt::{self, Debug, Write};

use brama_core::limits::MAX_CLASS_BYTES;
use brama_core::report::meaning::{Facts, MAX_CODES};
use brama_core::types::text::cut;

use crate::outcome::reason::{USUAL_TEXT, catch};
use crate::outcome::search::causes;

const MAX_TEXT: usize = 8192;
const MAX_TYPE_BYTES: usize = 128;
/// How the names of types begin that say nothing about an error.
const GENERAL_TYPES: [&str; 7] = [
    "core::",
    "alloc::",
    "std::",
    "dyn ",
    "anyhow::",
    "eyre::",
    "brama_client::",
];
const STATUS_KEYS: [&str; 6] = [
    "status",
    "status_code",
    "StatusCode",
    "http_status",
    "HTTP",
    "code",
];
const CODE_KEYS: [&str; 6] = ["code", "error_code", "reason", "type", "type_", "error_type"];
/// These codes have no meaning of their own, but keep other codes from excusing a failure.
const SERVER_CODES: [&str; 2] = ["UNAVAILABLE", "INTERNAL"];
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

/// The part of an error's `Debug` that is read for facts.
pub(crate) fn fields_of<E: Debug + ?Sized>(error: &E) -> String {
    catch("Debug", || debug_text(error, MAX_TEXT)).unwrap_or_default()
}

/// Reads the [fields](fields_of) of an error, for the failure that gets this reason.
pub(crate) fn remember(error_type: &str, fields: &str, reason: &str) {
    let (mut facts, fields) = (Facts::default(), fields.replace("r#", ""));
    // An error can show its message as its `Debug`.
    let rest = reason.strip_prefix(&fields);
    let is_message = rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(": "));
    read_fields(&fields, !is_message, &mut facts);
    databases::sqlstate_in_fields(&fields)
        .unwrap_or_default()
        .clone_into(&mut facts.sqlstate);
    facts.fatal = databases::is_fatal_in_fields(&fields);
    facts
        .types
        .extend(variant(error_type, &fields).filter(|_| !is_message));
    let found = (facts != Facts::default()).then(|| (reason.to_owned(), facts));
    let _ = OF_LAST_ERROR.try_with(|last| last.set(found));
}

/// The facts of the failure with this reason. `class`: the class that the reason has by itself.
pub(crate) fn of_failure(reason: &str, class: Option<&str>, error_type: Option<&str>) -> Facts {
    let of_error = OF_LAST_ERROR.try_with(Cell::take).ok().flatten();
    let of_fields =
        (of_error.filter(|(own, _)| own == reason)).map_or_else(Facts::default, |(_, facts)| facts);
    let (before_answer, answer) = databases::answer_in_text(reason).unzip();
    let mut facts = joined(of_fields, of_text(before_answer.unwrap_or(reason)));
    let mut is_grpc = false;
    // The facts replace the class, so they need what that says.
    match class.map(|class| (class, class.parse())) {
        Some(("timeout", _)) => facts.timeout = true,
        Some((_, Ok(status))) if facts.status == 0 => facts.status = status,
        Some((code, Err(_))) => {
            is_grpc = true;
            facts.codes = vec![code.to_owned()];
            // A status before the code belongs to an error around it.
            if let Some((_, inner)) = reason.split_once("code: '") {
                facts.status = of_text(inner).status;
            }
        }
        _ => {}
    }
    // A response can quote the database of its server. So a text displaces no error of a server,
    // and other statuses only with a SQLSTATE. A number of SQL Server can look like a status.
    let displaces = |answer: &Facts| {
        !is_grpc
            && ([0, answer.number].contains(&facts.status)
                || (facts.status < 500 && !answer.sqlstate.is_empty()))
    };
    if !facts.sqlstate.is_empty() {
        facts.status = 0;
        facts.codes.clear();
    } else if let Some(answer) = answer.filter(displaces) {
        facts = Facts {
            timeout: facts.timeout,
            network: facts.network,
            fatal: facts.fatal || answer.fatal,
            ..answer
        };
    } else if is_grpc || facts.status > 0 {
        facts.types.clear();
        return facts;
    }
    let name = error_type.and_then(specific_type);
    if facts.members.is_empty() && facts.types.first().map(String::as_str) != name {
        facts.types.extend(name.map(str::to_owned));
    }
    facts
}

/// Whether the facts say more than that the call has failed.
pub(crate) fn are_worth_sending(facts: &Facts) -> bool {
    *facts
        != Facts {
            network: facts.network,
            ..Facts::default()
        }
}

/// The name of a type without its parameters. `None`: it is a general one.
fn specific_type(name: &str) -> Option<&str> {
    let name = name.trim_start_matches('&').split('<').next()?;
    let is_general = !name.contains(':') || GENERAL_TYPES.iter().any(|start| name.starts_with(start));
    (!is_general && name.len() <= MAX_TYPE_BYTES).then_some(name)
}

/// The qualified name of an enum's variant, with which its derived `Debug` begins.
fn variant(error_type: &str, fields: &str) -> Option<String> {
    let error_type = specific_type(error_type)?;
    let name = fields.split(['(', '{']).next()?.trim_end();
    let is_variant = name.starts_with(|first: char| first.is_ascii_uppercase())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric())
        && !error_type.ends_with(name);
    is_variant
        .then(|| format!("{error_type}::{name}"))
        .filter(|name| name.len() <= MAX_TYPE_BYTES)
}

/// Adds the facts of an error's text to those of its fields. If they name different statuses, the
/// higher one counts, so that a client error hides no error of the server.
fn joined(mut facts: Facts, of_text: Facts) -> Facts {
    if (1..of_text.status).contains(&facts.status) {
        facts.codes.clear();
    }
    if !(1..facts.status).contains(&of_text.status) {
        of_text.codes.iter().for_each(|code| add_code(code, &mut facts));
    }
    Facts {
        status: facts.status.max(of_text.status),
        timeout: facts.timeout || of_text.timeout,
        network: facts.network || of_text.network,
        retry_after_ms: facts.retry_after_ms.or(of_text.retry_after_ms),
        ..facts
    }
}

fn of_text(reason: &str) -> Facts {
    let (reason, mut facts) = (cut(reason, MAX_TEXT), Facts::default());
    read_fields(reason, false, &mut facts);
    for cause in causes(reason) {
        facts.timeout |= cause == "timeout" || cause.ends_with("timed out");
        facts.network |= NETWORK_TEXTS.iter().any(|start| cause.starts_with(start));
        // An ordinary word has neither of these.
        if cause
            .bytes()
            .skip(1)
            .any(|byte| byte == b'_' || byte.is_ascii_uppercase())
            && is_known_code(cause)
        {
            add_code(cause, &mut facts);
        }
    }
    facts
}

/// Reads pairs such as `status: 404` and `code: Some("rate_limit")`, and statuses with their
/// phrases. The last status is that of the innermost error.
fn read_fields(text: &str, is_debug: bool, facts: &mut Facts) {
    let (mut key, mut before_key, mut rest) = ("", "", text);
    // This counts the codes that belong to the errors around the current one.
    let mut outer_codes = 0;
    while let Some(start) = rest.bytes().position(is_in_word) {
        let length = rest[start..].bytes().take_while(|byte| is_in_word(*byte)).count();
        let (word, after) = rest[start..].split_at(length);
        let (before, before_word) = (&rest[..start], &text[..text.len() - rest.len() + start]);
        rest = after;
        // The words of a URL are neither names nor values.
        if before.ends_with(['/', '?', '&']) {
            key = "";
            continue;
        }
        let is_message = before.ends_with('"') && after.starts_with(' ');
        let follows = |keys: &[&str]| keys.iter().any(|known| known.eq_ignore_ascii_case(key));
        match word.parse::<u32>() {
            Ok(ms) if follows(&["retry-after-ms"]) => facts.retry_after_ms = Some(ms.into()),
            Ok(0) if follows(&["retry_after"]) => {}
            Ok(seconds) if follows(&["retry-after", "retry_after"]) => {
                facts.retry_after_ms.get_or_insert(1000 * u64::from(seconds));
            }
            Ok(status @ (304 | 400..600)) if follows(&STATUS_KEYS) || has_phrase(word, after) => {
                if facts.status != 0 && facts.status != status {
                    facts.codes.drain(..std::mem::take(&mut outer_codes));
                }
                facts.status = status;
            }
            Ok(_) => {}
            Err(_) if WRAPPERS.contains(&word) => continue,
            Err(_) if word == "source" || word == "cause" => outer_codes = facts.codes.len(),
            Err(_) if TIMEOUTS.contains(&word) => facts.timeout = true,
            Err(_) if NETWORK_ERRORS.contains(&word) => facts.network = true,
            Err(_) if follows(&CODE_KEYS) && word != "None" && !is_message => {
                if (is_debug && is_whole_field(before_key, before_word, after)) || is_known_code(word) {
                    add_code(word, facts);
                }
            }
            Err(_) => {}
        }
        (key, before_key) = (word, before_word);
    }
}

/// Whether a word in a text of `Debug` is the whole value of a field, and no part of a message.
fn is_whole_field(before_key: &str, before_word: &str, after_word: &str) -> bool {
    let is_field = (before_key.ends_with("{ ") || before_key.ends_with(", "))
        && before_key.contains('{')
        && !ends_in_string(before_key);
    is_field
        && match before_word.strip_suffix('"') {
            Some(before) if !ends_in_string(before) => after_word.starts_with('"'),
            _ => !ends_in_string(before_word),
        }
}

/// Whether the table of meanings has this code.
pub(crate) fn is_known_code(word: &str) -> bool {
    let facts = || Facts {
        codes: vec![word.to_owned()],
        ..Facts::default()
    };
    has_form_of_code(word)
        && (SERVER_CODES.iter().any(|code| code.eq_ignore_ascii_case(word)) || facts().judge().code.is_some())
}

fn has_form_of_code(word: &str) -> bool {
    word.len() <= MAX_CLASS_BYTES
        && word.starts_with(|first: char| first.is_ascii_alphabetic())
        && word.bytes().all(|byte| is_in_word(byte) || byte == b'.')
}

/// Whether a text of `Debug` ends inside a string, such as the body of a response.
fn ends_in_string(text: &str) -> bool {
    let (mut bytes, mut is_inside) = (text.bytes(), false);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_inside = !is_inside,
            _ => {}
        }
    }
    is_inside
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
    if has_form_of_code(word)
        && facts.codes.len() < MAX_CODES
        && !facts.codes.iter().any(|known| known == word)
    {
        facts.codes.push(word.to_owned());
    }
}

/// The start of an error's `Debug`. The formatting ends there, because an error can have a whole
/// response.
pub(crate) fn debug_text<E: Debug + ?Sized>(error: &E, max_bytes: usize) -> String {
    let mut bounded = BoundedText {
        text: String::with_capacity(max_bytes.min(USUAL_TEXT)),
        max_bytes,
    };
    let _ = write!(bounded, "{error:?}");
    bounded.text
}

struct BoundedText {
    text: String,
    max_bytes: usize,
}

impl Write for BoundedText {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        let fitting = cut(part, self.max_bytes - self.text.len());
        self.text.push_str(fitting);
        (fitting.len() == part.len()).then_some(()).ok_or(fmt::Error)
    }
}

#[cfg(test)]
mod tests;
