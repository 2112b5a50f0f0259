//! The [usual answers](UsualAnswers) of the circuits that the cleanup has removed.
//!
//! A job that runs once a day finds its circuit removed. With this table, it still pages if all its
//! requests have become wrong.

use imbl::{OrdMap, OrdSet};

use crate::controller::memory::UsualAnswers;
use crate::types::ids::CircuitName;
use crate::types::time::ClusterTime;

/// The table forgets its oldest names beyond this size. It holds about 50,000 names of 30 bytes.
const MAX_BYTES: usize = 8 * 1024 * 1024;
/// The memory for a name, beside its text.
const NAME_OVERHEAD_BYTES: usize = 128;

/// The answers of a circuit, and the time of its removal.
pub(crate) type Remembered = (UsualAnswers, ClusterTime);

/// Its clone is O(1).
#[derive(Clone, Debug, Default)]
pub(crate) struct AnswersTable {
    by_name: OrdMap<CircuitName, Remembered>,
    by_age: OrdSet<(ClusterTime, CircuitName)>,
    bytes: usize,
}

fn cost_bytes(name: &CircuitName) -> usize {
    NAME_OVERHEAD_BYTES + name.identifier.len() + name.scope.as_deref().map_or(0, str::len)
}

impl AnswersTable {
    /// All entries, ordered by name.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&CircuitName, &Remembered)> {
        self.by_name.iter()
    }

    pub(crate) fn get(&self, name: &CircuitName) -> Option<UsualAnswers> {
        self.by_name.get(name).map(|(answers, _)| *answers)
    }

    /// Adds or replaces an entry.
    pub(crate) fn insert(&mut self, name: &CircuitName, (answers, removed_at): Remembered) {
        self.remove(name);
        self.by_name.insert(name.clone(), (answers, removed_at));
        self.by_age.insert((removed_at, name.clone()));
        self.bytes += cost_bytes(name);
        while self.bytes > MAX_BYTES
            && let Some((_, oldest)) = self.by_age.get_min().cloned()
        {
            self.remove(&oldest);
        }
    }

    pub(crate) fn remove(&mut self, name: &CircuitName) {
        if let Some((_, removed_at)) = self.by_name.remove(name) {
            self.by_age.remove(&(removed_at, name.clone()));
            self.bytes -= cost_bytes(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_forgets_its_oldest_names() {
        let name = |number: u64| CircuitName::new(None, &format!("{number:x>255}")).unwrap();
        let mut table = AnswersTable::default();
        for number in (1..30_000).chain([1]).enumerate() {
            let removed_at = ClusterTime::from_micros(number.0 as u64);
            table.insert(&name(number.1), (UsualAnswers::default(), removed_at));
        }
        assert!(table.bytes <= MAX_BYTES && table.by_age.len() == table.by_name.len());
        let is_known = |number| table.get(&name(number)).is_some();
        assert_eq!([1, 2, 29_999].map(is_known), [true, false, true]);
    }
}
