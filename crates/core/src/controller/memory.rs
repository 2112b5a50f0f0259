//! The few measurements of the controller that are replicated, so that paging does not depend on
//! the memory of one node.
//!
//! The controller forgets a circuit ten minutes after its last report, and a restart empties it.
//! Yet a nightly job must page if its model was retired since yesterday, and a restart must not
//! resolve a page. So the leader stores the few facts that begin and end pages, with
//! [`Action::Remember`](super::decision::Action::Remember). A controller that has no table for a
//! circuit begins from them. The state machine only stores them.

use serde::{Deserialize, Serialize};

use crate::types::ids::Name;
use crate::types::time::ClusterTime;

/// The most clients in [`Loss::victims`].
pub const MAX_VICTIMS: usize = 32;

/// What the controller has stored of one circuit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    /// With `adaptive`: how the dependency usually answers. It outlasts the cleanup.
    pub answers: UsualAnswers,
    /// `None`: no page is near, and none lasts.
    pub trouble: Option<Box<Trouble>>,
}

/// The answers of a dependency while it works.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsualAnswers {
    /// The last successes.
    pub successes: u16,
    /// The client errors between them.
    pub wrong_requests: u32,
    /// Whether the successes were too many, and too far apart, to be those of a test.
    pub are_regular: bool,
}

/// The measurements that lead to a page, or that will end one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// Set while only client errors arrive.
    pub wrong_run: Option<WrongRun>,
    /// Set while suspensions reject most calls.
    pub loss: Option<Loss>,
    /// Set while a rate limit is the cause of the incident.
    pub throttling: Option<Throttling>,
}

/// The client errors since the last success.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrongRun {
    /// Their number.
    pub count: u64,
    /// The time in which they came, in milliseconds.
    pub active_ms: u64,
    /// The longest time between two of them, in milliseconds.
    pub longest_pause_ms: u64,
    /// The time of the last one.
    pub last_at: ClusterTime,
}

/// The calls that suspensions cost a service, or the whole fleet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// `None`: the whole fleet.
    pub service: Option<Name>,
    /// Since when most calls are lost. `None`: they no longer are.
    pub since: Option<ClusterTime>,
    /// The calls since then, in which the earlier ones weigh less.
    pub calls: LostCalls,
    /// When two clients last lost calls at the same time.
    pub paired_at: ClusterTime,
    /// The longest time between two such moments, in milliseconds.
    pub longest_pause_ms: u64,
    /// The clients that have lost calls, and have neither succeeded nor left since.
    pub victims: Vec<ClientId>,
    /// The service of the last of them.
    pub victims_service: Option<Name>,
}

/// Numbers of calls, of which each is a part of the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostCalls {
    /// All calls.
    pub all: u32,
    /// Those that suspended clients have rejected or failed.
    pub lost: u32,
    /// Those that they have rejected.
    pub rejected: u32,
}

/// Identifies a client across sessions and nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClientId {
    /// One of its sessions. A client begins a new one after a pause of ten minutes.
    pub session: u128,
    /// See [`ClientName::instance`](crate::command::ClientName::instance).
    pub instance: Option<u64>,
}

impl ClientId {
    /// Whether both are the same process.
    pub fn is(self, other: Self) -> bool {
        self.session == other.session || (self.instance.is_some() && self.instance == other.instance)
    }
}

/// What a rate limit has said about its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Throttling {
    /// The end of the time that the last refusal has stated.
    pub until: ClusterTime,
    /// The longest time from the end of a `Retry-After` to the next refusal, in milliseconds.
    pub longest_pause_ms: u64,
}
