//! Converts gRPC errors to messages, hints and exit codes.

use std::collections::HashMap;

use brama_proto::reason::{self, ERROR_DOMAIN, Effect, ErrorReason};
use brama_proto::rpc::Idempotency;
use brama_proto::transport::{needs_encryption, was_cut, was_never_sent};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::exit::{CommandError, ExitCode};

/// An endpoint, and why it gave no response.
pub(crate) type EndpointError = (String, String);

/// Whether the request was certainly not applied.
pub(super) fn is_not_applied(status: &Status) -> bool {
    effect(status) == Effect::NotApplied || needs_encryption(status)
}

/// Whether the connection broke or a timeout expired, so that another node may respond.
pub(crate) fn is_connection_error(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Cancelled | Code::DeadlineExceeded | Code::Unavailable | Code::Unknown
    ) || was_cut(status)
}

/// Whether the request may be sent again after this error.
pub(super) fn is_retryable(status: &Status, idempotency: Idempotency) -> bool {
    is_not_applied(status) || (is_connection_error(status) && idempotency != Idempotency::NotIdempotent)
}

/// Whether the user must know that the outcome is unknown, because the command itself cannot be
/// repeated safely. A command with an id would get another one.
fn must_be_known(idempotency: Idempotency) -> bool {
    matches!(
        idempotency,
        Idempotency::IdempotentById | Idempotency::NotIdempotent
    )
}

/// The error of a node that is not in contact with a majority.
pub(super) fn no_leader() -> Status {
    let reason = ErrorReason::NoLeader.as_str_name();
    let details = ErrorDetails::with_error_info(reason, ERROR_DOMAIN, HashMap::new());
    let text = "the cluster has no leader at the moment; nothing was changed, try again";
    Status::with_error_details(Code::Unavailable, text, details)
}

/// The error of a command whose last request got this status.
pub(crate) fn to_command_error(status: &Status, idempotency: Idempotency) -> CommandError {
    let reason = reason_name(status);
    let message = status.message();
    if needs_encryption(status) {
        return CommandError::new(
            ExitCode::Unavailable,
            "the node accepts only encrypted connections",
        )
        .with_hint("--ca or BRAMA_CA names the certificate of the cluster's CA");
    }
    match (ErrorReason::named(&reason), status.code()) {
        (Some(ErrorReason::CircuitNotFound), _) => CommandError::new(ExitCode::NotFound, message).with_hint(
            "`brama list` shows all circuits, and `brama register NAME` creates one. If the circuit has a scope, add --scope",
        ),
        (Some(ErrorReason::AlreadyRegistered), _) => CommandError::new(ExitCode::AlreadyExists, message)
            .with_hint(
                "--if-exists keep leaves the circuit as it is; --if-exists update replaces its policy and metadata",
            ),
        (Some(ErrorReason::CursorForeign), _) => CommandError::new(ExitCode::Usage, message)
            .with_hint("a cursor is valid only in the cluster that issued it"),
        (Some(ErrorReason::EventsCompacted), _) => compacted(status),
        (Some(ErrorReason::PolicyChanged), _) => CommandError::new(ExitCode::PolicyChanged, message)
            .with_hint("`brama policy` and `brama profile show` print the options and their revision"),
        (Some(ErrorReason::Unauthenticated), _) => CommandError::new(ExitCode::Denied, message)
            .with_hint("--token-file or BRAMA_TOKEN gives the token; `brama token create` creates one"),
        (Some(ErrorReason::PermissionDenied), _) => CommandError::new(ExitCode::Denied, message)
            .with_hint("`brama token list` shows the rights of all tokens"),
        (_, Code::InvalidArgument) => CommandError::new(ExitCode::Usage, with_fields(status)),
        // Nodes always send a reason with this code. Without one, it comes from the gRPC library.
        (None, Code::OutOfRange) if reason.is_empty() => {
            CommandError::general(format!("a message is too large: {message}"))
        }
        (reason, code) => match effect(status) {
            Effect::NotApplied => not_applied(reason, message),
            Effect::Unknown if must_be_known(idempotency) => unknown_outcome(reason, message),
            _ if is_connection_error(status) => no_response(idempotency, message),
            _ if matches!(code, Code::FailedPrecondition | Code::ResourceExhausted) => {
                CommandError::general(message)
            }
            _ => CommandError::general(format!("{message} ({code:?})")),
        },
    }
}

/// The error if none of the endpoints was reachable.
pub(super) fn unreachable(problems: &[EndpointError]) -> CommandError {
    let problems: Vec<String> = problems
        .iter()
        .map(|(endpoint, problem)| format!("{endpoint}: {problem}"))
        .collect();
    let message = format!("cannot reach any node ({})", problems.join("; "));
    CommandError::new(ExitCode::Unavailable, message).with_hint(
        "--endpoints or BRAMA_ENDPOINTS sets the addresses of the nodes; `brama dev` starts a cluster for experiments",
    )
}

fn not_applied(reason: Option<ErrorReason>, message: &str) -> CommandError {
    let hint = match reason {
        Some(ErrorReason::NotCaughtUp) => {
            "--timeout waits longer; `brama cluster status` shows how far each node is"
        }
        Some(ErrorReason::NoLeader) => {
            "`brama cluster status` shows which nodes are running; a majority is required"
        }
        _ => "try again; `brama cluster status` shows the state of the nodes",
    };
    CommandError::new(ExitCode::Unavailable, message).with_hint(hint)
}

fn unknown_outcome(reason: Option<ErrorReason>, message: &str) -> CommandError {
    let message = match reason {
        // The node's message says so already.
        Some(ErrorReason::OutcomeUnknown) => message.to_owned(),
        _ => format!("the outcome is unknown: {}", or_connection_lost(message)),
    };
    CommandError::new(ExitCode::Unknown, message).with_hint(
        "the change may have been applied, or may still be; check the current state before you repeat the command",
    )
}

/// The error of a read or an idempotent change that got no response until the timeout.
fn no_response(idempotency: Idempotency, message: &str) -> CommandError {
    let message = or_connection_lost(message);
    if idempotency == Idempotency::ReadOnly {
        CommandError::new(
            ExitCode::Unavailable,
            format!("no node responded in time: {message}"),
        )
        .with_hint("--timeout waits longer; `brama cluster status` shows which nodes are running")
    } else {
        let message = format!("no node confirmed the change in time: {message}");
        CommandError::new(ExitCode::Unavailable, message)
            .with_hint("the change may have been applied; it is safe to repeat the command")
    }
}

fn or_connection_lost(message: &str) -> &str {
    if message.is_empty() {
        "the connection was lost"
    } else {
        message
    }
}

fn compacted(status: &Status) -> CommandError {
    let details = status.get_error_details();
    let oldest = details
        .error_info()
        .and_then(|info| info.metadata.get("oldest_cursor").cloned());
    let hint = match oldest {
        Some(cursor) => {
            format!("--from oldest, or --from {cursor}, starts with the oldest event that is kept")
        }
        None => "--from oldest starts with the oldest event that is kept".to_owned(),
    };
    CommandError::new(ExitCode::Compacted, status.message()).with_hint(hint)
}

/// The message, and the invalid fields that it does not name.
fn with_fields(status: &Status) -> String {
    let mut text = status.message().to_owned();
    if let Some(request) = status.get_error_details().bad_request() {
        for violation in &request.field_violations {
            if !text.contains(&violation.field) {
                text.push_str(&format!("; {}: {}", violation.field, violation.description));
            }
        }
    }
    text
}

fn effect(status: &Status) -> Effect {
    if was_never_sent(status) {
        Effect::NotApplied
    } else if was_cut(status) {
        Effect::Unknown
    } else {
        reason::effect(status.code(), &reason_name(status))
    }
}

/// The reason that a node gave; empty if the error does not come from a node.
fn reason_name(status: &Status) -> String {
    let details = status.get_error_details();
    let info = details.error_info().filter(|info| info.domain == ERROR_DOMAIN);
    info.map(|info| info.reason.clone()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(code: Code, reason: &str) -> Status {
        let details = ErrorDetails::with_error_info(reason, ERROR_DOMAIN, HashMap::new());
        Status::with_error_details(code, "the node's message", details)
    }

    #[test]
    fn the_exit_code_depends_on_the_reason_and_on_the_grpc_code() {
        let exit_code = |status: &Status| to_command_error(status, Idempotency::NotIdempotent).code;
        for (code, reason, expected) in [
            (Code::OutOfRange, "EVENTS_COMPACTED", ExitCode::Compacted),
            (Code::ResourceExhausted, "REQUEST_TOO_LARGE", ExitCode::General),
            (Code::FailedPrecondition, "REFUSED", ExitCode::General),
            (Code::NotFound, "CIRCUIT_NOT_FOUND", ExitCode::NotFound),
            (Code::InvalidArgument, "CURSOR_FOREIGN", ExitCode::Usage),
            (Code::DeadlineExceeded, "OUTCOME_UNKNOWN", ExitCode::Unknown),
            (Code::Unavailable, "REASON_OF_A_NEWER_NODE", ExitCode::Unavailable),
        ] {
            assert_eq!(exit_code(&status(code, reason)), expected, "{reason}");
        }
        assert_eq!(
            exit_code(&Status::out_of_range("message length too large")),
            ExitCode::General
        );
        assert_eq!(exit_code(&Status::not_found("no such page")), ExitCode::General);
        assert_eq!(exit_code(&Status::unavailable("")), ExitCode::Unknown);
        assert_eq!(exit_code(&no_leader()), ExitCode::Unavailable);
    }

    #[test]
    fn an_error_that_applied_nothing_shows_the_message_of_the_node() {
        for reason in ErrorReason::ALL {
            if reason.effect() != Effect::NotApplied {
                continue;
            }
            let status = status(Code::Unavailable, reason.as_str_name());
            for idempotency in [
                Idempotency::ReadOnly,
                Idempotency::Idempotent,
                Idempotency::NotIdempotent,
            ] {
                assert!(is_retryable(&status, idempotency), "{reason:?}");
                let error = to_command_error(&status, idempotency);
                assert_eq!(error.code, ExitCode::Unavailable, "{reason:?}");
                assert_eq!(error.message.as_deref(), Some("the node's message"), "{reason:?}");
            }
        }
    }
}
