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
use crate::selector::Selector;
use crate::tables::candidates::{Walk, candidates};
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
    pub hand: Arc<Policy>,
    /// The options that an operator has registered.
    pub registered: Arc<Policy>,
    /// The metadata that an operator has registered.
    pub metadata: Metadata,
    /// When the circuit was removed.
    pub removed_at: ClusterTime,
    /// When the circuit was last used. `None`: it was removed below feature level 13.
    #[serde(with = "crate::feature_level::since_13")]
    pub used_at: Option<ClusterTime>,
    /// The metadata that a program has registered. It does not return, but selectors match it.
    #[serde(with = "crate::feature_level::since_13")]
    pub program_metadata: Metadata,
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
    /// Each scope, by its bytes.
    sizes: OrdSet<(usize, Option<Name>)>,
    /// The policies that were stored last. Many circuits have the same, and share its memory.
    last_policies: [Arc<Policy>; 2],
    bytes: usize,
}

impl KeptSettings {
    pub(crate) fn is_empty(&self) -> bool {
        self.hand.is_empty() && self.registered.is_empty() && self.metadata.is_empty()
    }

    /// The metadata that the circuit had when it was removed, as far as it is known.
    pub fn last_metadata(&self) -> &Metadata {
        match self.metadata.is_empty() {
            true => &self.program_metadata,
            false => &self.metadata,
        }
    }

    /// When the circuit was last used, or a later time if that is not known.
    pub(crate) fn last_use(&self) -> ClusterTime {
        self.used_at.unwrap_or(self.removed_at)
    }

    fn rank(&self, name: &CircuitName) -> Rank {
        (!self.hand.is_empty(), self.removed_at, name.identifier.clone())
    }

    fn cost_bytes(&self, name: &CircuitName) -> usize {
        let rules = self.hand.classes.iter().chain(&self.registered.classes);
        let classes = rules.flat_map(|rules| rules.keys().chain(rules.removed()));
        SETTINGS_BYTES
            + name.scope.as_deref().map_or(0, str::len)
            + name.identifier.len()
            + self.metadata.bytes()
            + self.program_metadata.bytes()
            + classes.map(|class| class.len() + CLASS_BYTES).sum::<usize>()
    }
}

impl KeptTable {
    pub(crate) fn len(&self) -> usize {
        self.settings.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The first name of each scope, and the number of its names.
    pub(crate) fn scopes(&self) -> impl Iterator<Item = (&CircuitName, usize)> {
        self.scopes.iter().filter_map(|(scope, content)| {
            let start = CircuitName {
                scope: scope.clone(),
                identifier: Name::default(),
            };
            Some((self.settings.get_next(&start)?.0, content.ranks.len()))
        })
    }

    /// The settings after this name, without most of those that the selector cannot match.
    pub(crate) fn selected<'a>(
        &'a self,
        selector: &Selector,
        after: Option<&CircuitName>,
        walk: Walk,
    ) -> impl Iterator<Item = (&'a CircuitName, &'a KeptSettings)> {
        candidates(&self.settings, selector, after, walk).map(|(name, settings)| (name, &**settings))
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
    pub(crate) fn insert(&mut self, name: &CircuitName, mut settings: KeptSettings) {
        self.remove(name);
        if settings.is_empty() {
            return;
        }
        let policies = [&mut settings.hand, &mut settings.registered];
        for (policy, last) in policies.into_iter().zip(&mut self.last_policies) {
            match policy == last {
                true => *policy = last.clone(),
                false => *last = policy.clone(),
            }
        }
        let bytes = settings.cost_bytes(name);
        self.change_scope(&name.scope, |scope| {
            scope.bytes += bytes;
            scope.ranks.insert(settings.rank(name));
        });
        self.bytes += bytes;
        self.settings.insert(name.clone(), Arc::new(settings));
    }

    /// Adds settings. Returns the names that are forgotten for lack of room, which can include this
    /// one. A full scope forgets its own names. A full table forgets those of its largest scope,
    /// or without `shares_room` those of the new name's scope.
    pub(crate) fn keep(
        &mut self,
        name: &CircuitName,
        settings: KeptSettings,
        shares_room: bool,
    ) -> Vec<CircuitName> {
        self.insert(name, settings);
        let mut forgotten = Vec::new();
        while let Some(first) = self.next_to_forget(&name.scope, shares_room) {
            self.remove(&first);
            forgotten.push(first);
        }
        forgotten
    }

    /// `None`: the table and the scope that has grown are within their limits.
    fn next_to_forget(&self, grown: &Option<Name>, shares_room: bool) -> Option<CircuitName> {
        let is_scope_full = (self.scopes.get(grown)).is_some_and(|scope| scope.bytes > MAX_KEPT_SCOPE_BYTES);
        let scope = match (is_scope_full, self.bytes > MAX_KEPT_BYTES) {
            (false, false) => return None,
            (false, true) if shares_room => &self.sizes.get_max()?.1,
            _ => grown,
        };
        let (.., identifier) = self.scopes.get(scope)?.ranks.get_min()?;
        Some(CircuitName {
            scope: scope.clone(),
            identifier: identifier.clone(),
        })
    }

    pub(crate) fn remove(&mut self, name: &CircuitName) -> Option<KeptSettings> {
        let settings = self.settings.remove(name)?;
        let bytes = settings.cost_bytes(name);
        self.change_scope(&name.scope, |scope| {
            scope.bytes -= bytes;
            scope.ranks.remove(&settings.rank(name));
        });
        self.bytes -= bytes;
        Some(Arc::unwrap_or_clone(settings))
    }

    fn change_scope(&mut self, name: &Option<Name>, change: impl FnOnce(&mut Scope)) {
        let scope = self.scopes.entry(name.clone()).or_default();
        self.sizes.remove(&(scope.bytes, name.clone()));
        change(scope);
        if scope.ranks.is_empty() {
            self.scopes.remove(name);
        } else {
            self.sizes.insert((scope.bytes, name.clone()));
        }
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
        table.keep(&name(scope, number), settings(number, hand), true)
    }

    fn settings(number: u64, hand: Policy) -> KeptSettings {
        KeptSettings {
            hand: hand.into(),
            metadata: (0..32).map(|key| (key.to_string(), "x".repeat(1000))).collect(),
            removed_at: ClusterTime::from_micros(number),
            ..KeptSettings::default()
        }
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
    fn a_full_table_takes_room_from_its_largest_scope() {
        let mut table = KeptTable::default();
        for number in 0..3000 {
            keep(
                &mut table,
                &format!("crawler{}", number % 9),
                number,
                Policy::new(),
            );
        }
        for number in 0..200 {
            let forgotten = keep(&mut table, "shop", number, Policy::new());
            assert!(
                forgotten
                    .iter()
                    .all(|other| other.scope.as_deref() != Some("shop"))
            );
        }
        assert!(table.bytes <= MAX_KEPT_BYTES);
        assert!(
            table
                .scopes()
                .all(|(_, names)| names == 200 || (190..=210).contains(&names))
        );

        let below_level_13 = table.keep(&name("new", 0), settings(0, Policy::new()), false);
        assert_eq!(below_level_13, [name("new", 0)]);
    }
}
