//! Converts errors to gRPC statuses with a `google.rpc.ErrorInfo`, whose reason programs can match.
//!
//! Errors are sent in HTTP/2 headers. Many clients accept at most 8 KiB of headers, and see a
//! broken stream if there is more. So long texts are truncated, and an attached circuit is sent
//! without its metadata if these are large.

use std::collections::HashMap;
use std::time::Duration;

use prost::Message as _;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use brama_core::Refusal;
use brama_core::event::cursor::CursorError;

use crate::reason::{ERROR_DOMAIN, ErrorReason};
use crate::v1;

/// The longest message in bytes. Headers encode a byte as up to three, and have the problem of a
/// field twice.
const MAX_TEXT_BYTES: usize = 768;
/// The largest attached circuit in bytes. Without metadata, a circuit is always smaller.
const MAX_CIRCUIT_BYTES: usize = 3 * 1024;
/// The retry delay that temporary errors recommend to clients.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// An error with a reason.
pub fn plain(code: Code, reason: ErrorReason, message: impl Into<String>) -> Status {
    with_metadata(code, reason, message, HashMap::new())
}

/// An error with a reason, and metadata for programs.
pub fn with_metadata(
    code: Code,
    reason: ErrorReason,
    message: impl Into<String>,
    metadata: HashMap<String, String>,
) -> Status {
    Status::with_error_details(code, truncated(message), info(reason, metadata))
}

fn info(reason: ErrorReason, metadata: impl Into<HashMap<String, String>>) -> ErrorDetails {
    ErrorDetails::with_error_info(reason.as_str_name(), ERROR_DOMAIN, metadata)
}

/// The error for an invalid field. `problem` continues a sentence that begins with the field's
/// name.
pub fn invalid(field: &str, problem: &str) -> Status {
    violation(ErrorReason::InvalidArgument, field, problem)
}

fn violation(reason: ErrorReason, field: &str, problem: &str) -> Status {
    let problem = truncated(problem);
    let metadata = [("field".to_owned(), field.to_owned())];
    let mut details = info(reason, metadata);
    details.add_bad_request_violation(field, &problem);
    Status::with_error_details(Code::InvalidArgument, format!("{field} {problem}"), details)
}

/// Truncates a text to [`MAX_TEXT_BYTES`]. The text may repeat what the client has sent.
fn truncated(text: impl Into<String>) -> String {
    let mut text = text.into();
    if text.len() > MAX_TEXT_BYTES {
        text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
        text.push_str(" ..");
    }
    text
}

/// A temporary error, with a recommended delay.
pub fn retryable(code: Code, reason: ErrorReason, message: impl Into<String>) -> Status {
    let mut details = info(reason, HashMap::new());
    details.set_retry_info(Some(RETRY_DELAY));
    Status::with_error_details(code, truncated(message), details)
}

/// A request that the state machine, or the validation before it, rejects.
pub fn refusal(refusal: Refusal) -> Status {
    let message = refusal.to_string();
    match refusal {
        Refusal::InvalidArgument { field, problem } => invalid(&field, &problem),
        Refusal::CircuitNotFound { .. } => plain(Code::NotFound, ErrorReason::CircuitNotFound, message),
        Refusal::AlreadyRegistered { circuit } => already_registered((&*circuit).into(), truncated(message)),
        Refusal::TooManyCircuits { limit } => limit_reached(ErrorReason::TooManyCircuits, limit, message),
        Refusal::TooManySessions { limit } => limit_reached(ErrorReason::TooManySessions, limit, message),
        Refusal::TooManyCircuitsForToken { token, limit } => {
            token_limit_reached(ErrorReason::TooManyCircuits, &token, limit, message)
        }
        Refusal::TooManyBulkCommands { limit } => {
            limit_reached(ErrorReason::TooManyBulkCommands, limit, message)
        }
        Refusal::TooManyProfiles { limit } => limit_reached(ErrorReason::TooManyProfiles, limit, message),
        Refusal::TooManyTokens { limit } => limit_reached(ErrorReason::TooManyTokens, limit, message),
        Refusal::PolicyChanged { found, .. } => {
            let metadata = [("revision".to_owned(), found.to_string())].into();
            with_metadata(
                Code::FailedPrecondition,
                ErrorReason::PolicyChanged,
                message,
                metadata,
            )
        }
        Refusal::SessionExpired { .. } => {
            plain(Code::FailedPrecondition, ErrorReason::SessionExpired, message)
        }
        Refusal::StaleSequence { newest, .. } => {
            let metadata = [("newest_sequence".to_owned(), newest.to_string())].into();
            with_metadata(
                Code::FailedPrecondition,
                ErrorReason::StaleSequence,
                message,
                metadata,
            )
        }
        _ => plain(Code::FailedPrecondition, ErrorReason::Refused, message),
    }
}

/// A limit of the cluster or of this node is reached.
pub fn limit_reached(reason: ErrorReason, limit: u64, message: impl Into<String>) -> Status {
    with_metadata(
        Code::ResourceExhausted,
        reason,
        message,
        [("limit".to_owned(), limit.to_string())].into(),
    )
}

/// A limit of the caller's token is reached.
pub fn token_limit_reached(
    reason: ErrorReason,
    token: &str,
    limit: u64,
    message: impl Into<String>,
) -> Status {
    let metadata = [
        ("limit".to_owned(), limit.to_string()),
        ("token".to_owned(), token.to_owned()),
    ];
    with_metadata(Code::ResourceExhausted, reason, message, metadata.into())
}

/// The existing circuit is attached as a detail of its own, beside the reason.
fn already_registered(mut circuit: v1::Circuit, message: String) -> Status {
    if circuit.encoded_len() > MAX_CIRCUIT_BYTES {
        circuit.metadata.clear();
    }
    let info = tonic_types::pb::ErrorInfo {
        reason: ErrorReason::AlreadyRegistered.as_str_name().into(),
        domain: ERROR_DOMAIN.into(),
        metadata: HashMap::new(),
    };
    let detail = |name: &str, value: Vec<u8>| prost_types::Any {
        type_url: format!("type.googleapis.com/{name}"),
        value,
    };
    let status = tonic_types::pb::Status {
        code: Code::AlreadyExists.into(),
        message: message.clone(),
        details: vec![
            detail("google.rpc.ErrorInfo", info.encode_to_vec()),
            detail("brama.v1.Circuit", circuit.encode_to_vec()),
        ],
    };
    Status::with_details(Code::AlreadyExists, message, status.encode_to_vec().into())
}

/// A caller sends too many requests. It can retry after this time.
pub fn overloaded(message: impl Into<String>, retry_after: Duration) -> Status {
    let mut details = info(ErrorReason::Overloaded, HashMap::new());
    details.set_retry_info(Some(retry_after));
    Status::with_error_details(Code::ResourceExhausted, truncated(message), details)
}

/// An invalid cursor, or one of another cluster.
pub fn cursor(field: &str, error: CursorError) -> Status {
    match error {
        CursorError::Foreign => violation(ErrorReason::CursorForeign, field, &error.to_string()),
        _ => invalid(field, &error.to_string()),
    }
}

/// The log no longer has the requested events.
pub fn compacted(oldest_cursor: String, oldest: u64) -> Status {
    let message = format!(
        "events before revision {oldest} are no longer kept: resume from the oldest cursor, or start a new Watch"
    );
    let metadata = [
        ("oldest_cursor".to_owned(), oldest_cursor),
        ("oldest_revision".to_owned(), oldest.to_string()),
    ]
    .into();
    with_metadata(Code::OutOfRange, ErrorReason::EventsCompacted, message, metadata)
}
