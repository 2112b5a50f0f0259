//! Logs problems with other nodes once, not with each request.

use std::collections::{HashMap, HashSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::types::Member;

/// A link is slow after this many slow round trips in a row. Fewer can be a pause of a node.
const SLOW_ROUND_TRIPS: u32 = 10;

/// What a log line about a node is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Subject {
    /// The node is at another address than the membership says.
    Moved,
    /// Another node responds at its address.
    OtherNode,
    /// It sends requests, and belongs to another cluster.
    OtherCluster,
    /// It has the data of a cluster that a restore has replaced.
    OldData,
    /// The peer's certificate belongs to somebody else.
    OtherCertificate,
    /// It lost log entries that it had acknowledged.
    LostEntries,
}

/// Remembers what was logged about each node. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct PeerLog {
    /// Nodes that did not accept log entries at the last attempt.
    unreachable: Arc<Mutex<HashSet<u64>>>,
    /// For each node: its slow round trips in a row.
    slow: Arc<Mutex<HashMap<u64, u32>>>,
    logged: Arc<Mutex<HashMap<(u64, Subject), String>>>,
}

impl PeerLog {
    /// Logs when a node becomes unreachable, and when it is reachable again. `error` is the result
    /// of the newest attempt to send it log entries, or to get its vote.
    pub(crate) fn reachability(&self, id: u64, member: &Member, error: Option<&impl Display>) {
        let mut unreachable = self.unreachable.lock();
        match error {
            Some(error) if unreachable.insert(id) => {
                tracing::warn!(
                    node = id,
                    address = member.peer_address,
                    %error,
                    "cannot reach a node; retrying"
                );
            }
            None if unreachable.remove(&id) => {
                tracing::info!(
                    node = id,
                    address = member.peer_address,
                    "the node is reachable again"
                );
            }
            _ => {}
        }
    }

    /// Logs when the round trips to a node have begun to exceed `max`.
    pub(crate) fn round_trip(&self, id: u64, member: &Member, took: Duration, max: Duration) {
        let mut slow = self.slow.lock();
        let in_a_row = slow.entry(id).or_default();
        *in_a_row = if took > max { in_a_row.saturating_add(1) } else { 0 };
        if *in_a_row == SLOW_ROUND_TRIPS {
            tracing::warn!(
                node = id,
                address = member.peer_address,
                ?took,
                ?max,
                "a node responds too slowly, or not at all. If its link is that slow, raise \
                 raft.election_timeout_max on all nodes to at least four times the round trip"
            );
        }
    }

    /// Whether `text` differs from the last one about this subject, and should be logged.
    pub(crate) fn is_new(&self, id: u64, subject: Subject, text: &str) -> bool {
        let before = self.logged.lock().insert((id, subject), text.to_owned());
        before.is_none_or(|before| before != text)
    }

    /// Call when the problem is solved. Returns whether it had been logged.
    pub(crate) fn clear(&self, id: u64, subject: Subject) -> bool {
        self.logged.lock().remove(&(id, subject)).is_some()
    }
}
