//! The class of a failure, from the text of its reason.
//!
//! A policy can have rules for classes such as `timeout` or `503`. The errors of different
//! libraries have no common type, and many calls only have a text. So the client looks for the
//! texts of well known errors. A program can name another class, see
//! [`Failure::class`](crate::Failure::class).

use brama_core::Name;
use tonic::Code;

use crate::outcome::search::{around, causes};

/// Calls without a result in time.
pub(crate) const TIMEOUT: Name = Name::new_static("timeout");

/// How the errors of tokio, tower, reqwest and operating systems end if a time is over. The last
/// one is that of a blocking socket with a timeout.
const TIMEOUT_ENDS: [&str; 3] = [
    "timed out",
    "deadline has elapsed",
    "Resource temporarily unavailable",
];
/// The message of the status `CANCELLED` that tonic makes if the timeout of a request is over.
pub(crate) const TONIC_TIMEOUT: &str = "Timeout expired";
/// How the errors of reqwest begin that can be timeouts. Only their causes say it.
const REQWEST_TRANSPORT: [&str; 3] = [
    "error sending request",
    "error decoding response body",
    "request or response body error",
];
/// How [`Elapsed`](crate::Elapsed) begins.
const ELAPSED: &str = "no result within ";
/// How reqwest describes a response with an error status.
const REQWEST_STATUS: [&str; 2] = ["HTTP status client error (", "HTTP status server error ("];

/// The codes of gRPC: their names in Rust, and in the specification.
const GRPC_CODES: [(Code, &str, &str); 16] = [
    (Code::Cancelled, "Cancelled", "CANCELLED"),
    (Code::Unknown, "Unknown", "UNKNOWN"),
    (Code::InvalidArgument, "InvalidArgument", "INVALID_ARGUMENT"),
    (Code::DeadlineExceeded, "DeadlineExceeded", "DEADLINE_EXCEEDED"),
    (Code::NotFound, "NotFound", "NOT_FOUND"),
    (Code::AlreadyExists, "AlreadyExists", "ALREADY_EXISTS"),
    (Code::PermissionDenied, "PermissionDenied", "PERMISSION_DENIED"),
    (Code::ResourceExhausted, "ResourceExhausted", "RESOURCE_EXHAUSTED"),
    (
        Code::FailedPrecondition,
        "FailedPrecondition",
        "FAILED_PRECONDITION",
    ),
    (Code::Aborted, "Aborted", "ABORTED"),
    (Code::OutOfRange, "OutOfRange", "OUT_OF_RANGE"),
    (Code::Unimplemented, "Unimplemented", "UNIMPLEMENTED"),
    (Code::Internal, "Internal", "INTERNAL"),
    (Code::Unavailable, "Unavailable", "UNAVAILABLE"),
    (Code::DataLoss, "DataLoss", "DATA_LOSS"),
    (Code::Unauthenticated, "Unauthenticated", "UNAUTHENTICATED"),
];

/// The class of a failure with this reason. `None`: it has none.
pub(crate) fn of_reason(reason: &str) -> Option<Name> {
    if is_timeout(reason) {
        return Some(TIMEOUT);
    }
    http_status(reason).or_else(|| grpc_code(reason))
}

/// Whether a failure without a class can be a timeout nevertheless.
pub(crate) fn may_be_timeout(reason: &str) -> bool {
    let last_cause = causes(reason).last().unwrap_or_default();
    REQWEST_TRANSPORT
        .iter()
        .any(|start| last_cause.starts_with(start))
        || around(reason, "ime", b'm').any(|(before, after)| {
            before.ends_with(['t', 'T']) && (after.starts_with("d out") || after.starts_with("out"))
        })
}

fn is_timeout(reason: &str) -> bool {
    // Errors of the operating system end with their number.
    let numbered = around(reason, " (os error ", b'(').next();
    let text = numbered.map_or(reason, |(text, _)| text);
    reason.starts_with(ELAPSED)
        || around(reason, TONIC_TIMEOUT, b'T').next().is_some()
        || TIMEOUT_ENDS.iter().any(|end| text.ends_with(end))
}

/// The number of an HTTP status, such as `503`.
fn http_status(reason: &str) -> Option<Name> {
    let after = |start: &&str| around(reason, start, b'(').next().map(|(_, rest)| rest);
    let number = match REQWEST_STATUS.iter().find_map(after) {
        Some(rest) => rest.get(..3)?,
        None => {
            let number = reason.get(..3)?;
            let status = http::StatusCode::from_bytes(number.as_bytes()).ok()?;
            // The whole text of a status, so that no other text that begins with a number is one.
            let phrase = status.canonical_reason().unwrap_or("<unknown status code>");
            (reason.get(3..4) == Some(" ") && reason.get(4..) == Some(phrase)).then_some(number)?
        }
    };
    number
        .bytes()
        .all(|digit| digit.is_ascii_digit())
        .then(|| Name::new(number))
}

/// The code in the text of a gRPC status, of tonic or of [`GrpcStatus`](crate::GrpcStatus).
fn grpc_code(reason: &str) -> Option<Name> {
    let described = around(reason, "code: '", b'\'').next().map(|(_, rest)| rest);
    let named = around(reason, ": ", b':').next().map(|(name, _)| name);
    let &(code, _, name) = GRPC_CODES.iter().find(|(code, in_rust, _)| {
        named == Some(*in_rust) || described.is_some_and(|text| text.starts_with(code.description()))
    })?;
    Some(if code == Code::DeadlineExceeded {
        TIMEOUT
    } else {
        Name::new_static(name)
    })
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;
    use crate::outcome::classifier;

    /// The class, by the searches of the standard library.
    fn naive_class(reason: &str) -> Option<&str> {
        let after = |word: &str| reason.split_once(word).map(|(_, rest)| rest);
        let text = reason.split(" (os error ").next()?;
        let ends_late = TIMEOUT_ENDS.iter().any(|end| text.ends_with(end));
        if reason.starts_with(ELAPSED) || reason.contains(TONIC_TIMEOUT) || ends_late {
            return Some("timeout");
        }
        let is_status = |number: &&str| {
            let status = number.parse::<http::StatusCode>();
            status.is_ok_and(|status| status.to_string() == reason)
        };
        let number = match REQWEST_STATUS.into_iter().find_map(after) {
            Some(rest) => rest.get(..3),
            None => reason.get(..3).filter(is_status),
        };
        let code = GRPC_CODES.into_iter().find(|(code, in_rust, _)| {
            reason.starts_with(&format!("{in_rust}: "))
                || after("code: '").is_some_and(|text| text.starts_with(code.description()))
        });
        number
            .filter(|number| number.bytes().all(|digit| digit.is_ascii_digit()))
            .or(code.map(|(_, _, name)| name.strip_prefix("DEADLINE").map_or(name, |_| "timeout")))
    }

    /// Texts of known words, parts of them, and characters of several bytes.
    fn texts() -> impl Strategy<Value = String> {
        let others = "|:|: |: |: | |(|'|ż|503|50|503 Service Unavailable| (os error |code: '|Internal|\
            DeadlineExceeded|Internal error|Unknown error|t|T|ime|out|d out|\
            timeout| for url (|task |7| was cancelled";
        let mut words: Vec<_> = others.split('|').chain([ELAPSED, TONIC_TIMEOUT]).collect();
        words.extend(
            [
                &TIMEOUT_ENDS[..],
                &REQWEST_TRANSPORT,
                &REQWEST_STATUS,
                &classifier::MISTAKES,
            ]
            .concat(),
        );
        prop::collection::vec(prop::sample::select(words), 0..7).prop_map(|words| words.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20_000))]
        #[test]
        fn the_searches_find_what_naive_ones_find(text in texts()) {
            let class = of_reason(&text);
            prop_assert_eq!(class.as_deref(), naive_class(&text));
            prop_assert!(causes(&text).eq(text.split(": ")));
            let last = text.rsplit(": ").next().unwrap();
            let is_possible = REQWEST_TRANSPORT.iter().any(|start| last.starts_with(start))
                || ["timed out", "Timed out", "timeout", "Timeout"].iter().any(|word| text.contains(word));
            prop_assert_eq!(may_be_timeout(&text), is_possible);
            let is_by_caller = text.split(": ").any(|part| {
                let id = part.strip_prefix("task ").and_then(|id| id.strip_suffix(" was cancelled"));
                classifier::MISTAKES.contains(&part)
                    || id.is_some_and(|id| id.parse::<u64>().is_ok())
            });
            prop_assert_eq!(classifier::text_if_failure(|| text.clone()).is_none(), is_by_caller && class.is_none());
        }
    }

    #[track_caller]
    fn check(reason: impl ToString, expected: &str) {
        let reason = reason.to_string();
        let class = of_reason(&reason);
        assert_eq!(class.as_deref().unwrap_or_default(), expected, "{reason}");
    }

    #[tokio::test(start_paused = true)]
    async fn timeouts_of_well_known_libraries_have_a_class() {
        let elapsed = tokio::time::timeout(Duration::ZERO, std::future::pending::<()>()).await;
        check(elapsed.unwrap_err(), "timeout");
        check(tower::timeout::error::Elapsed::new(), "timeout");
        let limit = Duration::from_secs(3);
        check(crate::Elapsed { limit }, "timeout");
        check(io::Error::from(io::ErrorKind::TimedOut), "timeout");
        check(io::Error::from_raw_os_error(110), "timeout");
        check("error sending request: operation timed out", "timeout");
        check(tonic::Status::deadline_exceeded("late"), "timeout");
        check(tonic::Status::deadline_exceeded(""), "timeout");
        check(
            tonic::Status::from_error(Box::new(tonic::TimeoutExpired(()))),
            "timeout",
        );
    }

    #[test]
    fn statuses_of_http_and_grpc_are_classes() {
        for (code, class) in [(503, "503"), (429, "429"), (599, "599"), (404, "404")] {
            check(http::StatusCode::from_u16(code).unwrap(), class);
        }
        check(
            "HTTP status server error (503 Service Unavailable) for url (http://bank/)",
            "503",
        );
        for (code, in_rust, name) in GRPC_CODES {
            assert_eq!(format!("{code:?}"), in_rust);
            let expected = if code == Code::DeadlineExceeded {
                "timeout"
            } else {
                name
            };
            check(tonic::Status::new(code, "why"), expected);
            check(format!("{code:?}: why"), expected);
        }
    }

    #[test]
    fn other_texts_have_no_class() {
        for text in [
            "",
            "50",
            "503",
            "503 accounts",
            "500 Internal Server Errors",
            "żółć",
            "boom",
            "the clock timed out of sync",
            "could not pay: Internal",
            "HTTP status server error (",
        ] {
            check(text, "");
        }
    }
}
