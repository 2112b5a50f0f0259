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
use brama_core::cursor::CursorError;
use brama_core::limits::MAX_REQUEST_BYTES;
use brama_proto::reason::{ERROR_DOMAIN, ErrorReason};
use brama_proto::v1;
use brama_raft::{AdminError, ProposeError, ReadError};

/// The longest message in bytes. Headers encode a byte as up to three, and have the problem of a
/// field twice.
const MAX_TEXT_BYTES: usize = 768;
/// The largest attached circuit in bytes. Without metadata, a circuit is always smaller.
const MAX_CIRCUIT_BYTES: usize = 3 * 1024;
/// The retry delay that temporary errors recommend to clients.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// An error with a reason.
pub(crate) fn plain(code: Code, reason: ErrorReason, message: impl Into<String>) -> Status {
    with_metadata(code, reason, message, HashMap::new())
}

/// An error with a reason, and metadata for programs.
pub(crate) fn with_metadata(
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
pub(crate) fn invalid(field: &str, problem: &str) -> Status {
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

fn retryable(code: Code, reason: ErrorReason, message: impl Into<String>) -> Status {
    let mut details = info(reason, HashMap::new());
    details.set_retry_info(Some(RETRY_DELAY));
    Status::with_error_details(code, truncated(message), details)
}

/// A request that the state machine, or the validation before it, rejects.
pub(crate) fn refusal(refusal: Refusal) -> Status {
    let message = refusal.to_string();
    match refusal {
        Refusal::InvalidArgument { field, problem } => invalid(&field, &problem),
        Refusal::CircuitNotFound { .. } => plain(Code::NotFound, ErrorReason::CircuitNotFound, message),
        Refusal::AlreadyRegistered { circuit } => already_registered((&*circuit).into(), truncated(message)),
        Refusal::TooManyCircuits { limit } => limit_reached(ErrorReason::TooManyCircuits, limit, message),
        Refusal::TooManySessions { limit } => limit_reached(ErrorReason::TooManySessions, limit, message),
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
pub(crate) fn limit_reached(reason: ErrorReason, limit: u64, message: impl Into<String>) -> Status {
    with_metadata(
        Code::ResourceExhausted,
        reason,
        message,
        [("limit".to_owned(), limit.to_string())].into(),
    )
}

/// A request larger than [`MAX_REQUEST_BYTES`].
pub(crate) fn too_large(message: impl Into<String>) -> Status {
    limit_reached(ErrorReason::RequestTooLarge, MAX_REQUEST_BYTES as u64, message)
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

/// A command without a reply.
pub(crate) fn propose(error: ProposeError) -> Status {
    let message = error.to_string();
    match error {
        ProposeError::NoLeader => retryable(Code::Unavailable, ErrorReason::NoLeader, message),
        ProposeError::NoRoom => retryable(Code::Unavailable, ErrorReason::NoRoom, message),
        ProposeError::Overloaded => retryable(Code::ResourceExhausted, ErrorReason::Overloaded, message),
        ProposeError::Refused(refused) => refusal(refused),
        ProposeError::TokenEnded => unauthenticated(message),
        ProposeError::Stopping => retryable(Code::Unavailable, ErrorReason::Stopping, message),
        _ => plain(Code::DeadlineExceeded, ErrorReason::OutcomeUnknown, message),
    }
}

/// A caller sends too many requests. He can retry after this time.
pub(crate) fn overloaded(message: impl Into<String>, retry_after: Duration) -> Status {
    let mut details = info(ErrorReason::Overloaded, HashMap::new());
    details.set_retry_info(Some(retry_after));
    Status::with_error_details(Code::ResourceExhausted, truncated(message), details)
}

/// The cluster does not know the caller.
pub(crate) fn unauthenticated(message: impl Into<String>) -> Status {
    plain(Code::Unauthenticated, ErrorReason::Unauthenticated, message)
}

/// The token or the session of a running call has ended.
pub(crate) fn rights_ended() -> Status {
    unauthenticated("the rights of this caller have ended")
}

/// This node does not know a caller, but others may.
pub(crate) fn tokens_not_known() -> Status {
    let text = "this node is starting or behind the cluster, and may not know all tokens; try another node";
    retryable(Code::Unavailable, ErrorReason::NotCaughtUp, text)
}

/// This node waits to join a cluster.
pub(super) fn not_a_member() -> Status {
    let text = "this node has not joined the cluster yet; nothing was changed, try another node";
    retryable(Code::Unavailable, ErrorReason::NoLeader, text)
}

/// A read that this node cannot serve.
pub(crate) fn read(error: ReadError) -> Status {
    let message = error.to_string();
    match error {
        ReadError::NoLeader => retryable(Code::Unavailable, ErrorReason::NoLeader, message),
        ReadError::NoRoom => retryable(Code::Unavailable, ErrorReason::NoRoom, message),
        ReadError::Stopping => retryable(Code::Unavailable, ErrorReason::Stopping, message),
        _ => retryable(Code::Unavailable, ErrorReason::NotCaughtUp, message),
    }
}

/// A failed membership change.
pub(crate) fn admin(error: AdminError) -> Status {
    let message = error.to_string();
    match error {
        AdminError::NoLeader => retryable(Code::Unavailable, ErrorReason::NoLeader, message),
        AdminError::TokenEnded => unauthenticated(message),
        AdminError::Refused(_) => plain(Code::FailedPrecondition, ErrorReason::Refused, message),
        _ => plain(Code::DeadlineExceeded, ErrorReason::OutcomeUnknown, message),
    }
}

/// An invalid cursor, or one of another cluster.
pub(crate) fn cursor(field: &str, error: CursorError) -> Status {
    match error {
        CursorError::Foreign => violation(ErrorReason::CursorForeign, field, &error.to_string()),
        _ => invalid(field, &error.to_string()),
    }
}

/// The log no longer has the requested events.
pub(crate) fn compacted(oldest_cursor: String, oldest: u64) -> Status {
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

/// Ends a stream because this node is stopping.
pub(crate) fn resume_elsewhere() -> Status {
    retryable(
        Code::Unavailable,
        ErrorReason::ResumeElsewhere,
        "this node is stopping: resume on another node with the last cursor",
    )
}
