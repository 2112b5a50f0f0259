//! How far the other members are behind the leader.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long each member has lacked an entry that the leader has.
///
/// A number of entries would not show this: in a quiet cluster a member that stopped replicating
/// misses one entry a second. So a member has a target, which is the leader's newest entry at some
/// moment, and is behind since then until it has that entry.
#[derive(Debug, Default)]
pub(crate) struct ReplicationLag {
    /// Index of the target entry, and when it was set.
    targets: Mutex<BTreeMap<u64, (u64, Instant)>>,
}

impl ReplicationLag {
    /// `newest` is the leader's newest entry, `matched` the newest entry of each other member.
    pub(crate) fn update(&self, newest: u64, matched: impl Iterator<Item = (u64, u64)>) {
        let now = Instant::now();
        let mut targets = self.targets.lock();
        let before = std::mem::take(&mut *targets);
        targets.extend(matched.map(|(member, index)| {
            let current = before.get(&member).copied();
            let missed = current.filter(|(target, _)| index < *target);
            (member, missed.unwrap_or((newest, now)))
        }));
    }

    /// Call when this node does not lead.
    pub(crate) fn clear(&self) {
        self.targets.lock().clear();
    }

    /// For each member. Near zero for members that keep up.
    pub(crate) fn durations(&self) -> Vec<(u64, Duration)> {
        let targets = self.targets.lock();
        targets
            .iter()
            .map(|(member, (_, since))| (*member, since.elapsed()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_behind_until_it_has_the_target_entry() {
        let lag = ReplicationLag::default();
        let since = |member: u64| lag.targets.lock()[&member].1;
        lag.update(10, [(2, 10), (3, 9)].into_iter());
        let first = since(3);
        std::thread::sleep(Duration::from_millis(2));
        lag.update(11, [(2, 11), (3, 9)].into_iter());
        assert_eq!(since(3), first, "node 3 still lacks entry 10");
        assert!(since(2) > first);
        lag.update(12, [(3, 10)].into_iter());
        assert!(since(3) > first, "node 3 has entry 10");
        assert_eq!(lag.durations().len(), 1, "node 2 is no longer a member");
        lag.clear();
        assert!(lag.durations().is_empty());
    }
}
