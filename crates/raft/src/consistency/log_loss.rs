//! Detects a member that lost log entries which it had acknowledged, because an old copy of its
//! data directory was restored or its disk lost writes.
//!
//! Such a member could vote for a candidate without the newest entries. If the leader fails before
//! the member has caught up, acknowledged reports would be lost. So the leader sends all members,
//! with each heartbeat, how far each of them has acknowledged the log, and a candidate sends it to
//! the voter. **Each node checks only itself**, against its log at that moment. So delayed messages
//! do no harm.
//!
//! Only committed entries count. Entries that were acknowledged but never committed may be
//! replaced, and entries at the end that were never acknowledged may be lost.

use std::collections::BTreeMap;
use std::sync::Arc;

use brama_proto::internal as pb;
use parking_lot::Mutex;

use super::quarantine::Quarantine;
use crate::context::NodeContext;

/// The newest committed entry that each member has acknowledged, including this node. Cheap to
/// clone.
#[derive(Clone, Default)]
pub(crate) struct AcknowledgedIndexes {
    members: Arc<Mutex<BTreeMap<u64, u64>>>,
}

impl AcknowledgedIndexes {
    /// A member has the committed log up to `index` on its disk.
    pub(crate) fn record(&self, member: u64, index: u64) {
        let mut members = self.members.lock();
        let known = members.entry(member).or_default();
        *known = index.max(*known);
    }

    /// 0 if nothing is known of the member.
    pub(crate) fn of(&self, member: u64) -> u64 {
        self.members.lock().get(&member).copied().unwrap_or(0)
    }

    pub(crate) fn to_pb(&self) -> Vec<pb::Acknowledged> {
        let members = self.members.lock();
        let indexes = members.iter().map(|(node_id, log_index)| pb::Acknowledged {
            node_id: *node_id,
            log_index: *log_index,
        });
        indexes.collect()
    }

    /// Records what another node sent.
    pub(crate) fn merge(&self, received: &[pb::Acknowledged]) {
        for member in received {
            self.record(member.node_id, member.log_index);
        }
    }
}

/// Checks this node's own log. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LogLossDetector {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) acknowledged: AcknowledgedIndexes,
    pub(crate) quarantine: Arc<Quarantine>,
}

impl LogLossDetector {
    /// Whether this node still has all entries that it acknowledged. If not, it goes into
    /// quarantine.
    pub(crate) fn has_acknowledged_log(&self) -> bool {
        let me = self.node.id();
        // Read first: the log contains these entries when it is read afterwards.
        let acknowledged = self.acknowledged.of(me);
        let last = self.node.log.last_index();
        let found = last.max(self.node.state.applied().borrow().index);
        if found >= acknowledged {
            return true;
        }
        if self
            .quarantine
            .begin("it does not have all of the log that it had acknowledged")
        {
            let reason = format!(
                "node {me} has acknowledged the log up to entry {acknowledged}, but its data directory ends at entry {found}: \
                 an old copy of the directory was restored, or its disk has lost writes. With this data the node could help to \
                 elect a leader that lacks acknowledged reports, so it took itself out of service for good"
            );
            let quarantine = self.quarantine.clone();
            self.node
                .tasks
                .spawn(async move { quarantine.complete(reason).await });
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledged_index_never_decreases() {
        let (leader, follower) = (AcknowledgedIndexes::default(), AcknowledgedIndexes::default());
        leader.record(2, 7);
        leader.record(3, 9);
        leader.record(2, 5);
        follower.record(3, 11);
        follower.merge(&leader.to_pb());
        let known = [1, 2, 3].map(|member| follower.of(member));
        assert_eq!(known, [0, 7, 11]);
    }
}
