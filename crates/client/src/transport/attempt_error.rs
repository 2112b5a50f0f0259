//! What a failed attempt means for the next one.
//!
//! A node names the reason of an error in a `google.rpc.ErrorInfo`, see [`brama_proto::reason`].

use std::time::Duration;

use brama_core::command::query::CircuitStatus;
use brama_proto::reason::{self, ERROR_DOMAIN, Effect, ErrorReason};
use brama_proto::transport::{was_cut, was_never_sent};
use brama_proto::v1;
use prost::Message;
use tonic::{Code, Status};
use tonic_types::{ErrorInfo, StatusExt};

use super::identify::is_from_node;
use crate::base::wire::from_proto;
use crate::types::cursor::Cursor;
use crate::types::error::Error;

/// The type of the circuit that is attached to `ALREADY_REGISTERED`.
const CIRCUIT_TYPE_URL: &str = "type.googleapis.com/brama.v1.Circuit";

#[derive(Debug)]
pub(crate) enum AttemptError {
    /// The request was not applied. Any request can be retried.
    NotApplied(Unavailable),
    /// The request may have been applied. Only idempotent requests can be retried.
    Unknown(String),
    /// A retry does not help.
    Final(Error),
}

/// Why a request was not applied.
#[derive(Debug)]
pub(crate) enum Unavailable {
    NotConnected(String),
    NoLeader(String),
    Overloaded(String),
    /// The node is stopping, behind the others, or out of disk space. Another node may serve the
    /// request.
    NotServing(String),
    /// The server does not know the request. It is a node of an older version, or no node: that is
    /// checked when a connection is made, but the server may have been replaced since.
    NotANode(String),
}

impl Unavailable {
    /// The error for the caller, after retries.
    pub(crate) fn into_error(self, endpoints: usize, waited: Duration) -> Error {
        match self {
            Self::NotConnected(message) | Self::NotServing(message) | Self::NotANode(message) => {
                Error::Unreachable {
                    endpoints,
                    waited,
                    message,
                }
            }
            Self::NoLeader(message) => Error::NoLeader { waited, message },
            Self::Overloaded(message) => Error::Overloaded { waited, message },
        }
    }
}

impl Error {
    /// The error that `status` stands for, if the request is not retried.
    pub fn from_status(status: Status) -> Self {
        let waited = Duration::ZERO;
        match AttemptError::from(status) {
            AttemptError::Final(error) => error,
            AttemptError::Unknown(message) => Self::OutcomeUnknown { waited, message },
            AttemptError::NotApplied(unavailable) => unavailable.into_error(1, waited),
        }
    }
}

impl From<Status> for AttemptError {
    fn from(status: Status) -> Self {
        let message = status.message().to_owned();
        if was_never_sent(&status) {
            return Self::NotApplied(Unavailable::NotConnected(message));
        }
        if status.code() == Code::Unimplemented && !is_from_node(&status) {
            let message = format!(
                "it does not know the request: it is a node of an older version, or not the client port of a \
                 node: {message}"
            );
            return Self::NotApplied(Unavailable::NotANode(message));
        }
        let info = status
            .get_details_error_info()
            .filter(|info| info.domain == ERROR_DOMAIN && !info.reason.is_empty());
        let name = info.as_ref().map_or("", |info| info.reason.as_str());
        let reason = ErrorReason::named(name);
        match reason::effect(status.code(), name) {
            Effect::NotApplied => Self::NotApplied(match reason {
                Some(ErrorReason::NoLeader) => Unavailable::NoLeader(message),
                Some(ErrorReason::Overloaded) => Unavailable::Overloaded(message),
                _ => Unavailable::NotServing(message),
            }),
            Effect::Unknown if reason.is_some() => Self::Unknown(message),
            Effect::Unknown => Self::Unknown(format!("{}: {message}", status.code())),
            _ if was_cut(&status) => Self::Unknown(message),
            _ => Self::Final(final_error(status, reason, info)),
        }
    }
}

fn final_error(status: Status, reason: Option<ErrorReason>, info: Option<ErrorInfo>) -> Error {
    let message = status.message().to_owned();
    match reason {
        Some(ErrorReason::CircuitNotFound) => return Error::NotFound { message },
        Some(ErrorReason::AlreadyRegistered) => {
            let circuit = attached_circuit(&status);
            return Error::AlreadyRegistered { circuit, message };
        }
        Some(ErrorReason::SessionExpired | ErrorReason::StaleSequence) => {
            return Error::SessionExpired { message };
        }
        Some(ErrorReason::CursorForeign) => return Error::CursorForeign { message },
        Some(ErrorReason::EventsCompacted) => {
            let oldest = info.and_then(|mut info| info.metadata.remove("oldest_cursor"));
            let oldest = oldest.map(Cursor::from);
            return Error::EventsCompacted { oldest, message };
        }
        Some(ErrorReason::PolicyChanged) => {
            let revision = info.and_then(|info| info.metadata.get("revision")?.parse().ok());
            return Error::PolicyChanged { revision, message };
        }
        _ => {}
    }
    match (status.code(), info) {
        // The name of the reason is the name of the limit, also if a newer node has new ones.
        (Code::ResourceExhausted, Some(info)) => Error::LimitReached {
            limit: info.reason,
            message,
        },
        // The node's HTTP library refused to read the request.
        (Code::OutOfRange, None) => Error::LimitReached {
            limit: ErrorReason::RequestTooLarge.as_str_name().to_owned(),
            message,
        },
        (Code::InvalidArgument, _) => invalid_argument(&status, message),
        (Code::Unauthenticated | Code::PermissionDenied, _) => Error::Denied { message },
        _ => Error::Other {
            status: Box::new(status),
        },
    }
}

fn invalid_argument(status: &Status, message: String) -> Error {
    let violation = status
        .get_details_bad_request()
        .and_then(|bad| bad.field_violations.into_iter().next());
    let field = violation.map(|violation| violation.field).unwrap_or_default();
    Error::InvalidArgument { field, message }
}

fn attached_circuit(status: &Status) -> Option<Box<CircuitStatus>> {
    let details = tonic_types::pb::Status::decode(status.details()).ok()?;
    let any = details
        .details
        .into_iter()
        .find(|any| any.type_url == CIRCUIT_TYPE_URL)?;
    let circuit = v1::Circuit::decode(any.value.as_slice()).ok()?;
    from_proto::circuit(circuit).ok().map(Box::new)
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use tonic_types::ErrorDetails;

    use super::*;

    fn status(code: Code, reason: &str) -> Status {
        let details = ErrorDetails::with_error_info(reason, ERROR_DOMAIN, HashMap::new());
        Status::with_error_details(code, "said so", details)
    }

    #[test]
    fn only_a_reason_of_a_node_shows_that_a_request_was_not_applied() {
        for reason in [
            "NO_LEADER",
            "NO_ROOM",
            "OVERLOADED",
            "STOPPING",
            "RESUME_ELSEWHERE",
            "NOT_CAUGHT_UP",
        ] {
            let error = AttemptError::from(status(Code::Unavailable, reason));
            assert!(
                matches!(error, AttemptError::NotApplied(_)),
                "{reason}: {error:?}"
            );
        }
        for code in [
            Code::Unavailable,
            Code::Unknown,
            Code::Internal,
            Code::Cancelled,
            Code::DeadlineExceeded,
        ] {
            let error = AttemptError::from(Status::new(code, "connection reset"));
            assert!(matches!(error, AttemptError::Unknown(_)), "{code:?}: {error:?}");
        }
        let error = AttemptError::from(status(Code::DeadlineExceeded, "OUTCOME_UNKNOWN"));
        assert!(matches!(error, AttemptError::Unknown(_)), "{error:?}");
    }

    #[test]
    fn a_reason_of_another_domain_is_ignored() {
        let details = ErrorDetails::with_error_info("NO_LEADER", "example.com", HashMap::new());
        let error = AttemptError::from(Status::with_error_details(Code::Unavailable, "no", details));
        assert!(matches!(error, AttemptError::Unknown(_)), "{error:?}");
    }

    #[test]
    fn errors_keep_the_details_of_the_node() {
        let final_of = |status| match AttemptError::from(status) {
            AttemptError::Final(error) => error,
            other => panic!("{other:?}"),
        };
        assert!(matches!(
            final_of(status(Code::NotFound, "CIRCUIT_NOT_FOUND")),
            Error::NotFound { .. }
        ));
        let error = final_of(status(Code::ResourceExhausted, "TOO_MANY_CIRCUITS"));
        assert!(matches!(error, Error::LimitReached { limit, .. } if limit == "TOO_MANY_CIRCUITS"));

        let error = final_of(Status::out_of_range("message length too large"));
        assert!(matches!(error, Error::LimitReached { limit, .. } if limit == "REQUEST_TOO_LARGE"));

        let mut details =
            ErrorDetails::with_bad_request_violation("policy.max_attempts", "must be at least 1");
        details.set_error_info("INVALID_ARGUMENT", ERROR_DOMAIN, HashMap::new());
        let error = final_of(Status::with_error_details(Code::InvalidArgument, "bad", details));
        assert!(matches!(error, Error::InvalidArgument { field, .. } if field == "policy.max_attempts"));

        let metadata = HashMap::from([("oldest_cursor".to_owned(), "c1ff".to_owned())]);
        let details = ErrorDetails::with_error_info("EVENTS_COMPACTED", ERROR_DOMAIN, metadata);
        let error = final_of(Status::with_error_details(Code::OutOfRange, "gone", details));
        assert!(
            matches!(error, Error::EventsCompacted { oldest: Some(oldest), .. } if oldest.as_str() == "c1ff")
        );
    }
}
