//! Chooses the nodes that get a vote in a restored cluster.
//!
//! Two lists can name these nodes, and each can be out of date. `cluster.members` lacks all changes
//! since the first start, and the members in the restored state lack those since the backup. So the
//! choice depends on which of the nodes respond.

use std::collections::BTreeSet;

use crate::options::Origin;
use crate::storage::data_dir::OldMember;

/// A node without data that has responded.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) id: u64,
    /// The ids in its `cluster.members`. Empty: it has `cluster.join`.
    pub(super) listed: BTreeSet<u64>,
}

/// Whether enough voters have responded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Attendance {
    /// All of one list.
    Complete,
    /// More than half of one list.
    Majority,
    Minority,
}

/// The nodes that a restored node expects.
#[derive(Clone, Debug)]
pub(super) struct Roster {
    me: u64,
    /// The ids in `cluster.members`: of this node, or else of the first other one that has it.
    listed: BTreeSet<u64>,
    /// The members of the restored state. Empty if they are unknown, or if the cluster has moved.
    old: Vec<OldMember>,
    addresses: Vec<String>,
}

impl Roster {
    /// The old members count only if the configuration names one of their addresses. Otherwise the
    /// new cluster is somewhere else, and must leave those nodes alone.
    pub(super) fn new(me: u64, peer_address: &str, origin: &Origin, mut old: Vec<OldMember>) -> Self {
        let mut addresses = origin.addresses();
        let listed = match origin {
            Origin::Bootstrap { members, .. } => members.iter().map(|(id, _)| *id).collect(),
            Origin::Join { .. } => {
                addresses.push(peer_address.to_owned());
                BTreeSet::new()
            }
        };
        if !old.iter().any(|member| addresses.contains(&member.peer_address)) {
            old.clear();
        }
        addresses.extend(old.iter().map(|member| member.peer_address.clone()));
        Self {
            me,
            listed,
            old,
            addresses,
        }
    }

    /// Where to look for nodes. Those of the configuration are first.
    pub(super) fn addresses(&self) -> Vec<String> {
        self.addresses.clone()
    }

    /// Looks at these addresses, too. Nodes name those of their configuration only until they have
    /// a cluster.
    pub(super) fn add_addresses<'a>(&mut self, addresses: impl Iterator<Item = &'a String>) {
        self.addresses.extend(addresses.cloned());
    }

    /// Takes the list of another node, if this one has none.
    pub(super) fn learn(&mut self, candidates: &[Candidate]) {
        if self.listed.is_empty()
            && let Some(founder) = candidates.iter().find(|candidate| !candidate.listed.is_empty())
        {
            self.listed.clone_from(&founder.listed);
        }
    }

    fn old_voters(&self) -> BTreeSet<u64> {
        let voters = self.old.iter().filter(|member| member.is_voter);
        voters.map(|member| member.id).collect()
    }

    /// The number of voters that the cluster should have.
    fn size(&self) -> usize {
        match self.old_voters().len() {
            0 => self.listed.len(),
            size => size,
        }
    }

    /// The voters: this node, those that have a vote already, and those with `cluster.members`.
    /// Nodes with `cluster.join` fill the places that are left: first the old voters, and with
    /// `stand_ins` then the nodes that were added later. Old learners stay learners.
    pub(super) fn voters(
        &self,
        mut voters: BTreeSet<u64>,
        candidates: &[Candidate],
        stand_ins: bool,
    ) -> BTreeSet<u64> {
        voters.insert(self.me);
        let founders = candidates.iter().filter(|candidate| !candidate.listed.is_empty());
        voters.extend(founders.map(|candidate| candidate.id));
        let ids: BTreeSet<u64> = candidates.iter().map(|candidate| candidate.id).collect();
        let old_voters = self.old_voters();
        let known = ids
            .iter()
            .filter(|id| old_voters.contains(id) || self.listed.contains(id));
        let added = (ids.iter()).filter(|id| stand_ins && self.old.iter().all(|member| member.id != **id));
        // A learner that has restored the state takes nobody's place.
        let was_learner = self
            .old
            .iter()
            .any(|member| member.id == self.me && !member.is_voter);
        let places = self.size() + usize::from(was_learner);
        for id in known.chain(added) {
            if voters.len() < places || self.listed.contains(id) {
                voters.insert(*id);
            }
        }
        voters
    }

    pub(super) fn attendance(&self, voters: &BTreeSet<u64>) -> Attendance {
        let lists = [self.listed.clone(), self.old_voters()];
        let mut lists = lists.iter().filter(|list| !list.is_empty());
        if lists.clone().any(|list| list.is_subset(voters)) {
            Attendance::Complete
        } else if lists.any(|list| 2 * voters.len() > list.len()) {
            Attendance::Majority
        } else {
            Attendance::Minority
        }
    }

    /// The ids in any list that are neither among the `voters` nor, for learners, the `members`.
    pub(super) fn missing(&self, voters: &BTreeSet<u64>, members: &BTreeSet<u64>) -> BTreeSet<u64> {
        let mut missing = &(&self.listed | &self.old_voters()) - voters;
        missing.extend(
            self.old
                .iter()
                .map(|member| member.id)
                .filter(|id| !members.contains(id)),
        );
        missing
    }
}

#[cfg(test)]
mod tests {
    use super::Attendance::{Complete, Majority, Minority};
    use super::*;

    /// `listed`: empty for `cluster.join`. Ids above 100 are learners.
    fn roster(me: u64, listed: &[u64], old: &[u64]) -> Roster {
        let origin = match listed {
            [] => Origin::Join {
                seeds: vec!["host1".into()],
            },
            _ => Origin::Bootstrap {
                members: listed.iter().map(|id| (*id, format!("host{id}"))).collect(),
                first: Box::default(),
            },
        };
        let old = old.iter().map(|id| OldMember {
            id: *id,
            peer_address: format!("host{id}"),
            is_voter: *id <= 100,
        });
        Roster::new(me, &format!("host{me}"), &origin, old.collect())
    }

    /// The nodes 1 to 3 have `cluster.members`.
    fn outcome(mut roster: Roster, responding: &[u64], stand_ins: bool) -> (Vec<u64>, Attendance) {
        let candidates = responding.iter().map(|id| Candidate {
            id: *id,
            listed: (1..=3).filter(|_| *id <= 3).collect(),
        });
        let candidates: Vec<_> = candidates.collect();
        roster.learn(&candidates);
        let voters = roster.voters(BTreeSet::new(), &candidates, stand_ins);
        (voters.iter().copied().collect(), roster.attendance(&voters))
    }

    #[test]
    fn the_members_of_the_backup_replace_an_old_list() {
        let replaced = || roster(1, &[1, 2, 3], &[1, 2, 4, 101]);
        assert_eq!(outcome(replaced(), &[2, 4, 101], true), (vec![1, 2, 4], Complete));
        assert_eq!(outcome(replaced(), &[2, 101], true), (vec![1, 2], Majority));
        assert_eq!(outcome(replaced(), &[101], true), (vec![1], Minority));
        assert_eq!(outcome(replaced(), &[2, 3], false), (vec![1, 2, 3], Complete));
        assert_eq!(
            outcome(roster(4, &[], &[1, 2, 4]), &[1, 2], false),
            (vec![1, 2, 4], Complete)
        );
        let grown = roster(1, &[1, 2, 3], &[1, 2, 3, 4, 5]);
        assert_eq!(
            outcome(grown, &[2, 3, 4, 5], false),
            (vec![1, 2, 3, 4, 5], Complete)
        );
    }

    #[test]
    fn nodes_that_were_added_later_only_fill_empty_places() {
        for old in [&[][..], &[1, 2, 3]] {
            let first = || roster(1, &[1, 2, 3], old);
            assert_eq!(outcome(first(), &[2, 4, 5], false), (vec![1, 2], Majority));
            assert_eq!(outcome(first(), &[2, 4, 5], true), (vec![1, 2, 4], Majority));
            assert_eq!(outcome(first(), &[2, 3, 4], true), (vec![1, 2, 3], Complete));
            assert_eq!(
                outcome(roster(4, &[], old), &[1, 2], true),
                (vec![1, 2, 4], Majority)
            );
        }
    }

    #[test]
    fn a_cluster_at_other_addresses_leaves_the_old_members_alone() {
        let moved = roster(7, &[7], &[1, 2, 3]);
        assert_eq!(moved.addresses(), ["host7"]);
        assert_eq!(outcome(moved, &[], false), (vec![7], Complete));
    }
}
