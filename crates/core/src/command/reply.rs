//! The answers of the state machine.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::bulk::BulkStatus;
use super::query::{Availability, CircuitStatus};
use crate::layers::entries::EntryChange;
use crate::policy::{EffectivePolicy, Policy};
use crate::status::state::StateName;
use crate::types::ids::PermitId;
use crate::types::time::ClusterTime;

/// The result of applying a command. A refused command changes only the cluster time and the state
/// hash.
pub type Answer = Result<Reply, Refusal>;

/// The reply to a command that succeeded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Reply {
    /// To `Bootstrap`, `Fire`, `RaiseFeatureLevel`, `CreateToken`, `RecordAction` and `SetLimits`.
    Done,
    /// To `Register` and `Declare`.
    Registered {
        /// False: the circuit was registered already.
        created: bool,
        /// The current status of the circuit.
        circuit: Box<CircuitStatus>,
        /// What an update has not changed, because the caller lacks the role `operate`.
        #[serde(with = "crate::feature_level::since_7")]
        kept: Option<Box<Kept>>,
    },
    /// To `Unregister`.
    Unregistered {
        /// False: no such circuit was registered.
        existed: bool,
    },
    /// To `Configure`.
    Configured {
        /// False: all options had these values already.
        changed: bool,
        /// The new effective policy of the circuit, or of circuits without overrides.
        policy: Box<EffectivePolicy>,
    },
    /// To `Report`.
    Reported(BatchReply),
    /// To `Acquire`.
    Admission(Admission),
    /// To `Open`, `Close`, `Reset` and `SetMode`.
    Changed {
        /// The current status of the circuit.
        circuit: Box<CircuitStatus>,
    },
    /// To `Bulk`, after its first step.
    Bulk(BulkStatus),
    /// To `PutProfile`.
    ProfilePut {
        /// False: the profile was the same already.
        changed: bool,
        /// The revision of the profile.
        revision: u64,
    },
    /// To `RemoveProfile`.
    ProfileRemoved {
        /// False: there was no such profile.
        existed: bool,
    },
    /// To `RevokeToken`.
    TokenRevoked {
        /// False: there was no such token.
        existed: bool,
    },
    /// To the removal of a webhook.
    WebhookRemoved {
        /// False: there was no such webhook.
        existed: bool,
    },
    /// To `Apply`: the entries that have changed, or have values that are hidden by hand.
    Applied(Vec<EntryChange>),
}

/// What an operator has set, and a registration has left as it was.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Kept {
    /// The options that the registration would have changed, with the values that they keep.
    pub options: Policy,
    /// The circuit was opened manually, and stays open for longer than its policy now says.
    pub opening: bool,
}

/// The reply to a batch of reports. The session stores it for retries.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BatchReply {
    /// The newest revision after the batch was applied.
    pub revision: u64,
    /// One reply for each item, in order.
    pub items: Vec<ItemReply>,
}

/// The result of a report item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemReply {
    /// The circuit is not registered.
    NotFound,
    /// The outcomes were counted.
    Counted {
        /// The outcomes were added to the totals only: they were from another generation, or from a
        /// probe that failed after its permit had expired.
        late: bool,
        /// The state after the item.
        state: StateName,
        /// The generation after the item.
        generation: u64,
        /// The failure count after the item.
        failure_count: u32,
    },
}

/// Whether a call is allowed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Admission {
    /// Whether the call is allowed.
    pub admitted: bool,
    /// The state of the circuit.
    pub state: StateName,
    /// The generation of the circuit. The report of the call must contain it.
    pub generation: u64,
    /// Half-open: the permit of the call, and when it expires.
    pub permit: Option<(PermitId, ClusterTime)>,
    /// Milliseconds after which the answer can change. `None`: the call is allowed, or only a
    /// manual command ends the open period.
    pub retry_after_ms: Option<u64>,
    /// Why the circuit is not closed.
    pub reason: Option<Arc<str>>,
    /// When the circuit opened.
    pub opened_at: Option<ClusterTime>,
}

/// Why a command was refused. It has changed nothing.
#[derive(Clone, Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// A value is invalid, by itself or together with the policy of the cluster.
    #[error("{field} {problem}")]
    InvalidArgument {
        /// The name of the field in the API.
        field: String,
        /// What is wrong with the field. The text continues a sentence that starts with its name.
        problem: String,
    },
    /// No circuit with this name is registered.
    #[error("no circuit is registered as {name}")]
    CircuitNotFound {
        /// The name, as [`CircuitName`](crate::CircuitName) displays it.
        name: String,
    },
    /// A circuit with this name is registered already.
    #[error("{} is already registered", circuit.name)]
    AlreadyRegistered {
        /// The registered circuit.
        circuit: Box<CircuitStatus>,
    },
    /// The cluster has the maximum number of circuits.
    #[error(
        "the cluster's limit of {limit} circuits is reached: unregister some, or raise it with `brama cluster limits --max-circuits N`"
    )]
    TooManyCircuits {
        /// [`Limits::max_circuits`](crate::limits::Limits::max_circuits).
        limit: u64,
    },
    /// The cluster has the maximum number of sessions.
    #[error("the cluster's limit of {limit} sessions is reached: sessions end after 10 idle minutes")]
    TooManySessions {
        /// [`Limits::max_sessions`](crate::limits::Limits::max_sessions).
        limit: u64,
    },
    /// The session does not exist: it did not start with sequence number 1, or it ended after 10
    /// idle minutes.
    #[error(
        "session {session:032x} does not exist (sequence {sequence}): sessions start with sequence 1, and end \
         after 10 idle minutes; start a new session, and treat the result of unanswered batches as unknown"
    )]
    SessionExpired {
        /// The id of the session.
        session: u128,
        /// The sequence number of the batch.
        sequence: u64,
    },
    /// The sequence number is lower than the newest one of the session. The cluster applied this
    /// batch before or never received it, and no longer has its reply.
    #[error(
        "sequence {sequence} of session {session:032x} is lower than the newest, {newest}: this request changed nothing"
    )]
    StaleSequence {
        /// The id of the session.
        session: u128,
        /// The sequence number of the batch.
        sequence: u64,
        /// The newest applied sequence number.
        newest: u64,
    },
    /// The policy was changed after the caller has read it.
    #[error(
        "the policy has revision {found}, not {expected}: somebody has changed it; read it again, and repeat the \
         change"
    )]
    PolicyChanged {
        /// The revision that the command named.
        expected: u64,
        /// The current revision.
        found: u64,
    },
    /// The cluster has the maximum number of bulk commands that are not done.
    #[error("{limit} bulk commands are not done, and no more are allowed: try again later")]
    TooManyBulkCommands {
        /// [`MAX_BULK_COMMANDS`](crate::limits::MAX_BULK_COMMANDS).
        limit: u64,
    },
    /// The cluster has the maximum number of profiles.
    #[error("the limit of {limit} profiles is reached: remove some, or bind one of them to more circuits")]
    TooManyProfiles {
        /// [`MAX_PROFILES`](crate::limits::MAX_PROFILES).
        limit: u64,
    },
    /// The cluster has the maximum number of tokens.
    #[error("the limit of {limit} tokens is reached: revoke those that nobody uses")]
    TooManyTokens {
        /// [`MAX_TOKENS`](crate::limits::MAX_TOKENS).
        limit: u64,
    },
    /// The scopes of the caller's token have as many circuits as the token allows.
    #[error(
        "the token {token:?} has reached its limit of {limit} circuits in its scopes: unregister some, or ask an \
         administrator for a token with a higher --max-circuits"
    )]
    TooManyCircuitsForToken {
        /// The name of the token.
        token: String,
        /// [`Rights::max_circuits`](crate::access::Rights::max_circuits).
        limit: u64,
    },
}

impl Refusal {
    /// Creates a [`Refusal::InvalidArgument`].
    pub fn invalid(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::InvalidArgument {
            field: field.into(),
            problem: problem.into(),
        }
    }

    /// Puts the path of the message that contains the field before its name.
    #[must_use]
    pub fn within(self, path: &str) -> Self {
        match self {
            Self::InvalidArgument { field, problem } => Self::invalid(format!("{path}.{field}"), problem),
            other => other,
        }
    }
}

/// The answer to a caller that gets no permit.
impl From<Availability> for Admission {
    fn from(availability: Availability) -> Self {
        Self {
            admitted: availability.state == StateName::Closed,
            state: availability.state,
            generation: availability.generation,
            permit: None,
            retry_after_ms: availability.retry_after_ms,
            reason: availability.reason,
            opened_at: availability.opened_at,
        }
    }
}
