//! What operators have set on the circuits that the cleanup has removed.
//!
//! A name is in this table only while it is not registered. The table has limits of its own, so it
//! takes no place of a circuit or of a file's entry.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::limits::{MAX_KEPT_BYTES, MAX_KEPT_SCOPE_BYTES};
use crate::policy::Policy;
use crate::types::ids::{CircuitName, Name};
use crate::types::metadata::Metadata;
use crate::types::time::ClusterTime;

/// The bytes that the settings of a circuit cost beside their texts, and those of a class's rule.
const SETTINGS_BYTES: usize = 768;
const CLASS_BYTES: usize = 32;

/// The settings of a removed circuit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct KeptSettings {
    /// The values of `Configure`.
    pub hand: Policy,
    /// The options that an operator has registered.
    pub registered: Policy,
    /// The metadata that an operator has registered.
    pub metadata: Metadata,
    /// When the circuit was removed.
    pub removed_at: ClusterTime,
}

/// The order in which a full scope forgets settings: those without values of `Configure` first, and
/// then by age. Without access control, each program of the plain API registers as an operator.
type Rank = (bool, ClusterTime, Name);

#[derive(Clone, Debug, Default)]
struct Scope {
    bytes: usize,
    ranks: OrdSet<Rank>,
}

/// Its clone is O(1).
#[derive(Clone, Debug, Default)]
pub(crate) struct KeptTable {
    settings: OrdMap<CircuitName, Arc<KeptSettings>>,
    scopes: OrdMap<Option<Name>, Scope>,
    bytes: usize,
}

impl KeptSettings {
    pub(crate) fn is_empty(&self) -> bool {
        self.hand.is_empty() && self.registered.is_empty() && self.metadata.is_empty()
    }

    fn rank(&self, name: &CircuitName) -> Rank {
        (!self.hand.is_empty(), self.removed_at, name.identifier.clone())
    }

    fn cost_bytes(&self, name: &CircuitName) -> usize {
        let classes = self.hand.classes.iter().chain(&self.registered.classes).flatten();
        SETTINGS_BYTES
            + name.scope.as_deref().map_or(0, str::len)
            + name.identifier.len()
            + self.metadata.bytes()
            + classes.map(|(class, _)| class.len() + CLASS_BYTES).sum::<usize>()
    }
}

impl KeptTable {
    pub(crate) fn len(&self) -> usize {
        self.settings.len()
    }

    pub(crate) fn get(&self, name: &CircuitName) -> Option<&KeptSettings> {
        self.settings.get(name).map(|settings| &**settings)
    }

    /// The settings after this name, ordered by name.
    pub(crate) fn after<'a>(
        &'a self,
        name: Option<&CircuitName>,
    ) -> impl Iterator<Item = (&'a CircuitName, &'a KeptSettings)> + use<'a> {
        let start = name.cloned().map_or(Bound::Unbounded, Bound::Excluded);
        (self.settings.range((start, Bound::Unbounded))).map(|(name, settings)| (name, &**settings))
    }

    /// Adds or replaces settings, whatever the limits say. Empty ones are not stored.
    pub(crate) fn insert(&mut self, name: &CircuitName, settings: KeptSettings) {
        self.remove(name);
        if settings.is_empty() {
            return;
        }
        let (scope, bytes) = (
            self.scopes.entry(name.scope.clone()).or_default(),
            settings.cost_bytes(name),
        );
        scope.bytes += bytes;
        scope.ranks.insert(settings.rank(name));
        self.bytes += bytes;
        self.settings.insert(name.clone(), Arc::new(settings));
    }

    /// Adds settings. Returns the names that are forgotten for lack of room, which can include this
    /// one. They all have its scope.
    pub(crate) fn keep(&mut self, name: &CircuitName, settings: KeptSettings) -> Vec<CircuitName> {
        self.insert(name, settings);
        let mut forgotten = Vec::new();
        while let Some(scope) = self.scopes.get(&name.scope)
            && (scope.bytes > MAX_KEPT_SCOPE_BYTES || self.bytes > MAX_KEPT_BYTES)
            && let Some((.., identifier)) = scope.ranks.get_min()
        {
            let first = CircuitName {
                scope: name.scope.clone(),
                identifier: identifier.clone(),
            };
            self.remove(&first);
            forgotten.push(first);
        }
        forgotten
    }

    pub(crate) fn remove(&mut self, name: &CircuitName) -> Option<KeptSettings> {
        let settings = self.settings.remove(name)?;
        let (scope, bytes) = (self.scopes.get_mut(&name.scope)?, settings.cost_bytes(name));
        scope.bytes -= bytes;
        scope.ranks.remove(&settings.rank(name));
        if scope.ranks.is_empty() {
            self.scopes.remove(&name.scope);
        }
        self.bytes -= bytes;
        Some(Arc::unwrap_or_clone(settings))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(scope: &str, number: u64) -> CircuitName {
        CircuitName::new(Some(scope), &number.to_string()).unwrap()
    }

    /// Keeps settings of about 32 KiB.
    fn keep(table: &mut KeptTable, scope: &str, number: u64, hand: Policy) -> Vec<CircuitName> {
        let settings = KeptSettings {
            hand,
            metadata: (0..32).map(|key| (key.to_string(), "x".repeat(1000))).collect(),
            removed_at: ClusterTime::from_micros(number),
            ..KeptSettings::default()
        };
        table.keep(&name(scope, number), settings)
    }

    #[test]
    fn a_full_scope_forgets_its_oldest_registrations_first() {
        let mut table = KeptTable::default();
        keep(&mut table, "crawler", 0, Policy::new().adaptive(true));
        let forgotten: Vec<_> = (1..1000)
            .flat_map(|number| keep(&mut table, "crawler", number, Policy::new()))
            .collect();
        assert!(table.bytes <= MAX_KEPT_SCOPE_BYTES && forgotten.len() + table.len() == 1000);
        assert_eq!(forgotten[..2], [name("crawler", 1), name("crawler", 2)]);
        assert!(
            [0, 999]
                .iter()
                .all(|number| table.get(&name("crawler", *number)).is_some())
        );
        assert_eq!(keep(&mut table, "shop", 1000, Policy::new()), []);
    }

    #[test]
    fn in_a_full_table_no_scope_displaces_another() {
        let mut table = KeptTable::default();
        for number in 0..3000 {
            let scope = format!("scope{number}");
            let forgotten = keep(&mut table, &scope, number, Policy::new());
            assert!(forgotten.iter().all(|other| *other == name(&scope, number)));
        }
        assert!(table.bytes <= MAX_KEPT_BYTES && table.len() < 3000);
        assert_eq!(
            keep(&mut table, "scope0", 3000, Policy::new()),
            [name("scope0", 0)]
        );
    }
}
