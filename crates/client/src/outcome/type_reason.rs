//! Makes the reason of an error without its text: "Reasons" in docs/internals/protocol.md.
//!
//! Most calls know only the text of their error. So constants of this file stand for the texts of
//! the system and of common libraries.

use std::fmt::{Display, Write as _};
use std::io;

use brama_core::Name;
use brama_core::report::meaning::Facts;

use crate::outcome::origin::Origin;
use crate::outcome::search::{around, causes};

/// How the texts of causes begin, in any case, and their codes.
const CODES: [(&str, &str); 16] = [
    ("connection refused", "ConnectionRefused"),
    ("connection reset", "ConnectionReset"),
    ("broken pipe", "BrokenPipe"),
    ("connection closed", "ConnectionClosed"),
    ("error sending request", "RequestError"),
    ("tcp connect error", "ConnectError"),
    ("dns error", "DnsError"),
    ("failed to lookup address", "DnsError"),
    ("invalid peer certificate", "InvalidCertificate"),
    ("received fatal alert", "TlsError"),
    ("received corrupt message", "TlsError"),
    ("tls handshake", "TlsError"),
    // sqlx, deadpool, bb8 and r2d2.
    ("pool timed out", "PoolTimedOut"),
    ("timeout occurred while waiting for a slot", "PoolTimedOut"),
    ("timed out in bb8", "PoolTimedOut"),
    ("timed out waiting for connection", "PoolTimedOut"),
];

/// For example, `reqwest::error::Error: ConnectionRefused`. It has no word of `text`.
pub(crate) fn of(origin: &Origin, text: &str, facts: &Facts) -> String {
    let error_type = origin.error_type.map(short_type).unwrap_or_default();
    let is_variant = |name: &&str| {
        name.strip_prefix(error_type)
            .is_some_and(|rest| rest.starts_with("::"))
    };
    let innermost_type = facts.types.first().map(String::as_str);
    let name = innermost_type.filter(is_variant).unwrap_or(error_type);
    let mut reason = Parts {
        text: name.to_owned(),
        is_empty: true,
    };

    let answer = deciding_member(facts).unwrap_or(facts);
    if answer.status != 0 {
        reason.add(format_args!("HTTP status {}", answer.status));
    }
    if !answer.sqlstate.is_empty() {
        reason.add(format_args!("SQLSTATE {}", answer.sqlstate));
    }
    if answer.number != 0 {
        reason.add(format_args!("error {}", answer.number));
    }
    if let Some(code) = answer.codes.iter().find(|code| !name.ends_with(code.as_str())) {
        reason.add(code);
    }
    let system_code = origin
        .system_code
        .clone()
        .or_else(|| system_code(text, facts.timeout));
    if let Some(code) = system_code.filter(|code| !name.ends_with(code.as_str())) {
        reason.add(code);
    }
    let mut causes = origin.cause.as_deref().into_iter().chain(innermost_type);
    if reason.is_empty
        && let Some(cause) = causes.find(|cause| !name.ends_with(cause))
    {
        reason.add(format_args!("caused by {cause}"));
    }
    if reason.text.is_empty() {
        reason.add("failure");
    }
    reason.text
}

/// The errno by its name in Rust, or else the code of the innermost known cause.
pub(crate) fn system_code(text: &str, is_timeout: bool) -> Option<Name> {
    let numbers = around(text, " (os error ", b'(');
    let errno = numbers.filter_map(|(_, rest)| rest.split_once(')')?.0.parse::<u16>().ok());
    if let Some(errno) = errno.last() {
        let kind = format!("{:?}", io::Error::from_raw_os_error(errno.into()).kind());
        return Some(match kind.as_str() {
            "Uncategorized" => format!("os error {errno}").into(),
            _ => kind.into(),
        });
    }
    let known = causes(text).filter_map(|cause| {
        // tonic shows the `Debug` of its cause.
        let cause = cause.trim_start_matches('"');
        let begins = |start: &str| {
            cause
                .get(..start.len())
                .is_some_and(|own| own.eq_ignore_ascii_case(start))
        };
        CODES
            .iter()
            .find(|(start, _)| begins(start))
            .map(|(_, code)| *code)
    });
    match known.last() {
        None | Some("RequestError") if is_timeout => Some("TimedOut"),
        code => code,
    }
    .map(Name::new_static)
}

/// The name of a type without references and parameters.
fn short_type(name: &str) -> &str {
    let name = name.trim_start_matches('&');
    let name = name.strip_prefix("alloc::boxed::Box<").unwrap_or(name);
    let name = name.strip_prefix("dyn ").unwrap_or(name);
    name.split(['<', '>', ' ']).next().unwrap_or(name)
}

/// The member that gives a group its meaning.
fn deciding_member(facts: &Facts) -> Option<&Facts> {
    facts
        .members
        .iter()
        .find(|member| member.judge() == facts.judge())
}

/// Writes `TYPE: PART, PART`.
struct Parts {
    text: String,
    is_empty: bool,
}

impl Parts {
    fn add(&mut self, part: impl Display) {
        let separator = match std::mem::take(&mut self.is_empty) {
            true if self.text.is_empty() => "",
            true => ": ",
            false => ", ",
        };
        let _ = write!(self.text, "{separator}{part}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::{class, facts};

    #[test]
    fn the_parts_come_from_facts_and_known_texts() {
        let origin = Origin {
            error_type: Some("&shop::Error<u8>"),
            ..Origin::default()
        };
        for (text, parts) in [
            ("no order of ann", ""),
            (
                "pool timed out while waiting for an open connection",
                ": PoolTimedOut",
            ),
            ("Timed out in bb8", ": PoolTimedOut"),
            (
                "timed out waiting for connection: Connection refused",
                ": ConnectionRefused",
            ),
            ("error sending request for url (http://ann/)", ": RequestError"),
            ("error sending request: operation timed out", ": TimedOut"),
            ("error sending request: dns error: no ann", ": DnsError"),
            ("ann (os error 60000)", ": os error 60000"),
            ("ann (os error 4111111111111111)", ""),
            (
                r#"HTTP 402: {"code":"expired_card","user":"ann"}"#,
                ": HTTP status 402, expired_card",
            ),
            (
                "database: 1040 (08004): Too many connections",
                ": SQLSTATE 08004, error 1040",
            ),
            ("Unavailable: ann", ": UNAVAILABLE"),
            (
                "Kind: [E { code: 11000, code_name: None }, E { code: 91, code_name: None }]",
                ": error 91",
            ),
            ("Record not found", ": caused by diesel::result::Error::NotFound"),
        ] {
            let facts = facts::of_failure(text, class::of_reason(text).as_deref(), origin.error_type);
            assert_eq!(of(&origin, text, &facts), format!("shop::Error{parts}"), "{text}");
        }
        assert_eq!(of(&Origin::default(), "ann", &Facts::default()), "failure");
    }
}
