//! The errors of a node as gRPC statuses. Those that the fake cluster of the client sends too are
//! in [`brama_proto::status`], and [`brama_server::problem`] turns a status into an HTTP response.

use tonic::{Code, Status};

use brama_proto::reason::ErrorReason;
pub(crate) use brama_proto::status::*;
use brama_raft::{AdminError, ProposeError, ReadError};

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
pub(crate) fn not_a_member() -> Status {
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

/// Ends a stream because this node is stopping.
pub(crate) fn resume_elsewhere() -> Status {
    retryable(
        Code::Unavailable,
        ErrorReason::ResumeElsewhere,
        "this node is stopping: resume on another node with the last cursor",
    )
}
