//! The types with which this crate uses openraft.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use brama_core::command::reply::Answer;

openraft::declare_raft_types!(
    /// Brama's configuration of openraft. As in standard Raft, a term has one leader.
    pub TypeConfig:
        D = Payload,
        R = Answers,
        NodeId = u64,
        Node = Member,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
);

pub(crate) type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub(crate) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>;
pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub(crate) type RpcError = openraft::errors::RPCError<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;

/// Creates a log id. In standard Raft a term has one leader, so a log id contains no node.
pub(crate) fn log_id_from_pair(term: u64, index: u64) -> LogId {
    LogId::new(term.into(), index)
}

/// The term and index of a log id.
pub(crate) fn pair_of_log_id(log_id: &LogId) -> (u64, u64) {
    (log_id.leader_id.term, log_id.index)
}

/// The content of a normal log entry: a [`brama_core::Batch`], as the core encodes it. The leader
/// encodes it once, and each node decodes it when it is applied.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payload(pub Bytes);

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Payload({} bytes)", self.0.len())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The result of applying an entry.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Answers {
    /// One answer per command, in the same order.
    pub answers: Vec<Answer>,
    /// The newest revision after the entry.
    pub revision: u64,
}

/// A member of the cluster. Its JSON is a part of the stored format: see `storage::formats`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// Address for other nodes, `host:port`.
    pub peer_address: String,
    /// Address for clients, `host:port`.
    pub client_address: String,
    /// Identifies its data directory, so that a node that lost its data is detected.
    pub incarnation: Incarnation,
}

/// A random id of a data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incarnation(pub u128);

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.peer_address)
    }
}
