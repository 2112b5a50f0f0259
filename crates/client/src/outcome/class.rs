//! The class of a failure, from the text of its reason.
//!
//! A policy can have rules for classes such as `timeout` or `503`. The errors of different
//! libraries have no common type, and many calls only have a text. So the client looks for the
//! texts of well known errors. A program can name another class, see
//! [`Failure::class`](crate::Failure::class).

use brama_core::Name;
use tonic::Code;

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
    let last_cause = reason.rsplit(": ").next().unwrap_or_default();
    REQWEST_TRANSPORT
        .iter()
        .any(|start| last_cause.starts_with(start))
        || ["timed out", "Timed out", "timeout", "Timeout"]
            .iter()
            .any(|word| reason.contains(word))
}

fn is_timeout(reason: &str) -> bool {
    // Errors of the operating system end with their number.
    let text = reason.split_once(" (os error ").map_or(reason, |(text, _)| text);
    reason.starts_with(ELAPSED)
        || reason.contains(TONIC_TIMEOUT)
        || TIMEOUT_ENDS.iter().any(|end| text.ends_with(end))
}

/// The number of an HTTP status, such as `503`.
fn http_status(reason: &str) -> Option<Name> {
    let after = |start: &&str| reason.split_once(*start).map(|(_, rest)| rest);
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
    let described = reason.split_once("code: '").map(|(_, rest)| rest);
    let named = reason.split_once(": ").map(|(name, _)| name);
    let (code, _, name) = GRPC_CODES.into_iter().find(|(code, in_rust, _)| {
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

    use super::*;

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
