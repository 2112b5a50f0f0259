//! The errors of the client.

use std::time::Duration;

use brama_core::CircuitName;
use brama_core::command::query::CircuitStatus;
use tonic::Status;

use crate::types::cursor::Cursor;

/// Why a request to the cluster failed.
///
/// Unless a variant says otherwise, the request changed nothing.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A function behind `#[circuit_breaker]` was called before [`install`](crate::install).
    /// Nothing was sent.
    #[error("no client is installed: call `brama_client::install` before a `#[circuit_breaker]` function")]
    NoClient,
    /// No circuit has this name: it was never registered, or it was unregistered or cleaned up.
    #[error("{message}")]
    NotFound {
        /// The node's message. It contains the name.
        message: String,
    },
    /// A circuit of this name exists. To accept that, set `if_exists` of
    /// [`Register`](crate::Register).
    #[error("{message}")]
    AlreadyRegistered {
        /// The existing circuit. `None` if the node did not send it.
        circuit: Option<Box<CircuitStatus>>,
        /// The node's message.
        message: String,
    },
    /// A value is invalid. A retry of the same request fails again.
    #[error("{message}")]
    InvalidArgument {
        /// The name of the field in the API. Empty if the node sent none.
        field: String,
        /// What is wrong with the value.
        message: String,
    },
    /// A limit of the cluster, of the node or of this client is reached.
    #[error("{message}")]
    LimitReached {
        /// `TOO_MANY_CIRCUITS`, `TOO_MANY_SESSIONS`, `TOO_MANY_SUBSCRIBERS`,
        /// `TOO_MANY_BULK_COMMANDS`, `TOO_MANY_PROFILES`, `REQUEST_TOO_LARGE`, or
        /// `TOO_MANY_LOCAL_CIRCUITS` if it is a limit of this client.
        limit: String,
        /// The message. It contains the limit.
        message: String,
    },
    /// The policy does not have the expected revision: somebody has changed it. Read it again, and
    /// repeat the change.
    #[error("{message}")]
    PolicyChanged {
        /// The current revision. `None` if the node did not send it.
        revision: Option<u64>,
        /// The node's message.
        message: String,
    },
    /// The cluster had no leader until the deadline: an election is in progress, or a majority of
    /// nodes is down. The request was not applied.
    #[error("the cluster has no leader (retried for {waited:?}): {message}")]
    NoLeader {
        /// How long the client retried.
        waited: Duration,
        /// The message of the last node.
        message: String,
    },
    /// Every node rejected the request because of overload until the deadline. The request was not
    /// applied.
    #[error("the cluster is overloaded (retried for {waited:?}): {message}")]
    Overloaded {
        /// How long the client retried.
        waited: Duration,
        /// The message of the last node.
        message: String,
    },
    /// The request was sent and no response arrived: it may have been applied, or may still be. A
    /// retry could apply it twice. Only a [`Reporter`](crate::Reporter) can always retry.
    #[error("the outcome is unknown (waited {waited:?}): {message}")]
    OutcomeUnknown {
        /// How long the client waited.
        waited: Duration,
        /// The error of the last attempt.
        message: String,
    },
    /// The client could not connect to any node until the deadline, or no node responded to a
    /// request that only reads. The request was not applied.
    #[error("none of {endpoints} nodes responded (retried for {waited:?}): {message}")]
    Unreachable {
        /// How many nodes the client tried.
        endpoints: usize,
        /// How long the client retried.
        waited: Duration,
        /// The error of the last attempt.
        message: String,
    },
    /// The cluster no longer keeps the events after this cursor, so some are missed. Start again
    /// with [`watch`](crate::Client::watch), or from the oldest event.
    #[error("{message}")]
    EventsCompacted {
        /// A subscription after this cursor begins with the oldest event that is kept. `None` if
        /// the node did not send it.
        oldest: Option<Cursor>,
        /// The node's message.
        message: String,
    },
    /// The cursor is of another cluster.
    #[error("{message}")]
    CursorForeign {
        /// The node's message.
        message: String,
    },
    /// The cluster no longer knows the session. Callers get this error as the source of a
    /// [`ReportError`](crate::ReportError).
    #[error("{message}")]
    SessionExpired {
        /// The node's message.
        message: String,
    },
    /// The caller is not authenticated (`UNAUTHENTICATED`) or not authorized (`PERMISSION_DENIED`).
    #[error("not allowed: {message}")]
    Denied {
        /// The node's message.
        message: String,
    },
    /// An endpoint given to the builder is not a node's address.
    #[error(
        "`{endpoint}` is not the address of a node, such as `127.0.0.1:7401`{}",
        hint(endpoint)
    )]
    InvalidEndpoint {
        /// The endpoint as given.
        endpoint: String,
    },
    /// The client does not understand the response. The node may be newer, or the server may not be
    /// a Brama node.
    #[error("invalid response: {what}")]
    Protocol {
        /// What is wrong with it.
        what: String,
    },
    /// Any other error of a node.
    #[error("{}: {}", status.code(), status.message())]
    Other {
        /// The error as received.
        #[source]
        status: Box<Status>,
    },
}

impl Error {
    pub(crate) fn invalid(field: &str, message: impl Into<String>) -> Self {
        let (field, message) = (field.to_owned(), message.into());
        Self::InvalidArgument { field, message }
    }

    pub(crate) fn protocol(what: impl Into<String>) -> Self {
        Self::Protocol { what: what.into() }
    }

    /// Whether the cluster did not decide about the request, so that the same request can succeed
    /// later.
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(
            self,
            Self::NoLeader { .. }
                | Self::Overloaded { .. }
                | Self::OutcomeUnknown { .. }
                | Self::Unreachable { .. }
        )
    }
}

pub(crate) fn not_registered(name: &CircuitName) -> Error {
    Error::NotFound {
        message: format!("no circuit is registered as {name}"),
    }
}

fn hint(endpoint: &str) -> &'static str {
    if endpoint.is_empty() {
        ": call `ClientBuilder::endpoints`, or set BRAMA_ENDPOINTS"
    } else if endpoint.starts_with("https://") {
        ": this client has no TLS, which needs the feature `tls` and `ClientBuilder::ca_file`"
    } else {
        ""
    }
}

impl From<brama_core::Refusal> for Error {
    /// The error of a check before anything is sent.
    fn from(refusal: brama_core::Refusal) -> Self {
        let message = refusal.to_string();
        match refusal {
            brama_core::Refusal::InvalidArgument { field, .. } => Self::InvalidArgument { field, message },
            brama_core::Refusal::CircuitNotFound { .. } => Self::NotFound { message },
            brama_core::Refusal::PolicyChanged { found, .. } => Self::PolicyChanged {
                revision: Some(found),
                message,
            },
            _ => Self::invalid("", message),
        }
    }
}
