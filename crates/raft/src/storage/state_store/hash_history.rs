//! The newest rolling hashes, by log index. Other nodes may ask for the hash of an earlier entry.

use std::collections::VecDeque;

/// Number of hashes that are kept: some seconds of a cluster at its maximum load, in 256 KiB.
pub(crate) const KEPT: usize = 32 * 1024;

/// The rolling hash after each of the newest entries. All operations are O(1).
#[derive(Debug, Default)]
pub(crate) struct HashHistory {
    /// Index of the newest entry.
    newest: u64,
    hashes: VecDeque<u64>,
}

impl HashHistory {
    /// Records the hash after the entry at `index`. The history starts again if that does not
    /// follow the newest entry, because the state was restored or replaced by a snapshot.
    pub(crate) fn record(&mut self, index: u64, hash: u64) {
        if self.newest.checked_add(1) != Some(index) {
            self.hashes.clear();
        }
        if self.hashes.len() == KEPT {
            self.hashes.pop_front();
        }
        self.hashes.push_back(hash);
        self.newest = index;
    }

    pub(crate) fn clear(&mut self) {
        self.hashes.clear();
    }

    /// The hash after the entry at `index`. `None` if the entry is not applied yet, or too old.
    pub(crate) fn at(&self, index: u64) -> Option<u64> {
        let back = usize::try_from(self.newest.checked_sub(index)?).ok()?;
        let position = self.hashes.len().checked_sub(back + 1)?;
        self.hashes.get(position).copied()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum Step {
        /// Applies this number of entries.
        Apply(usize),
        /// Installs a snapshot at this distance from the newest entry.
        Install(i64),
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let step = prop_oneof![
            6 => (1_usize..40).prop_map(Step::Apply),
            1 => Just(Step::Apply(KEPT + 3)),
            1 => (-50_i64..50_000).prop_map(Step::Install),
        ];
        prop::collection::vec(step, 0..12)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn it_returns_the_newest_hashes_and_no_others(first in 0_u64..3, steps in steps()) {
            let mut history = HashHistory::default();
            let mut model = BTreeMap::new();
            let mut next = first;
            for step in steps {
                match step {
                    Step::Apply(count) => for _ in 0..count {
                        history.record(next, !next);
                        model.insert(next, !next);
                        next += 1;
                    },
                    Step::Install(distance) => {
                        next = next.saturating_add_signed(distance);
                        history.clear();
                        history.record(next, !next);
                        model = BTreeMap::from([(next, !next)]);
                        next += 1;
                    }
                }
                while model.len() > KEPT {
                    model.pop_first();
                }
                let edges = model.keys().next().into_iter().chain(model.keys().next_back()).copied();
                let near = edges.flat_map(|edge| edge.saturating_sub(2)..edge + 3);
                for index in near.chain([0, u64::MAX]) {
                    prop_assert_eq!(history.at(index), model.get(&index).copied(), "at {}", index);
                }
            }
        }
    }

    #[test]
    fn an_entry_after_a_gap_starts_a_new_history() {
        let mut history = HashHistory::default();
        history.record(7, 70);
        history.record(8, 80);
        history.record(10, 100);
        assert_eq!(
            [7, 8, 9, 10].map(|index| history.at(index)),
            [None, None, None, Some(100)]
        );
    }
}
