//! Collects the targets that have the same finding, in bounded memory.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;

use super::{MAX_GROUPS, MAX_NAMES};
use crate::feature_level::{FeatureLevel, encode};
use crate::layers::Target;

/// More groups are collected than shown, so that the largest can be chosen.
const MAX_COLLECTED: usize = 10 * MAX_GROUPS;

/// Findings, each with its targets.
#[derive(Clone, Debug)]
pub struct Groups<T> {
    /// By the encoding of the finding: a policy has floats, and thus no order.
    groups: BTreeMap<Vec<u8>, Group<T>>,
}

/// The targets that have the same finding.
#[derive(Clone, Debug)]
pub struct Group<T> {
    /// What they have in common.
    pub finding: T,
    /// The number of circuits among them.
    pub circuits: u64,
    /// The cluster, profiles, and at most [`MAX_NAMES`] circuits, in this order.
    pub targets: Vec<Target>,
}

impl<T> Groups<T> {
    /// At most [`MAX_GROUPS`], those with the most circuits first.
    pub fn largest(&self) -> Vec<&Group<T>> {
        let mut groups: Vec<_> = self.groups.values().collect();
        groups.sort_by_key(|group| (Reverse(group.circuits), group.targets.first()));
        groups.truncate(MAX_GROUPS);
        groups
    }

    /// Whether [`Groups::largest`] leaves some out.
    pub fn is_truncated(&self) -> bool {
        self.groups.len() > MAX_GROUPS
    }

    pub(crate) fn add(&mut self, finding: &T, target: &Target)
    where
        T: Clone + Serialize,
    {
        let key = encode(FeatureLevel::NEWEST, finding, Vec::new());
        if self.groups.len() >= MAX_COLLECTED && !self.groups.contains_key(&key) {
            return;
        }
        let group = self.groups.entry(key).or_insert_with(|| Group {
            finding: finding.clone(),
            circuits: 0,
            targets: Vec::new(),
        });
        let is_circuit = matches!(target, Target::Circuit(_));
        group.circuits += u64::from(is_circuit);
        if !is_circuit || group.circuits <= MAX_NAMES as u64 {
            let at = group.targets.partition_point(|other| other < target);
            group.targets.insert(at, target.clone());
        }
    }
}

impl<T> Default for Groups<T> {
    fn default() -> Self {
        Self {
            groups: BTreeMap::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::CircuitName;

    #[test]
    fn counts_all_circuits_and_keeps_few_groups_and_names() {
        let mut groups = Groups::default();
        for number in 0..3 * MAX_COLLECTED {
            let target = Target::Circuit(CircuitName::new(None, &number.to_string()).expect("a name"));
            groups.add(&Some(number), &target);
            groups.add(&None, &target);
        }
        let largest = groups.largest();
        assert_eq!((groups.groups.len(), largest.len()), (MAX_COLLECTED, MAX_GROUPS));
        assert!(groups.is_truncated());
        assert_eq!(
            (largest[0].circuits, largest[0].targets.len()),
            (3 * MAX_COLLECTED as u64, MAX_NAMES)
        );
    }
}
