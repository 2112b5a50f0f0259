//! Finds what an [`Apply`] probably misses: names and bindings that match nothing, and owners
//! without a file. It examines only circuits and entries within the scopes of the request.

use std::collections::{BTreeMap, BTreeSet};

use super::entry_plan::is_within;
use crate::access::include_scope;
use crate::layers::Target;
use crate::layers::effects::{IdleBinding, MAX_GROUPS, MAX_UNREGISTERED};
use crate::layers::entries::Apply;
use crate::machine::Machine;
use crate::selector::Selector;
use crate::tables::profile_table::Profiles;
use crate::types::ids::{CircuitName, Name};

impl Machine {
    /// The number of the request's circuits that are not registered, and the first of them, each
    /// with a circuit that may be meant.
    pub(in crate::machine) fn unregistered_names(
        &self,
        apply: &Apply,
    ) -> (u64, Vec<(CircuitName, Option<CircuitName>)>) {
        let is_visible = |name: &&CircuitName| include_scope(&apply.scopes, name.scope.as_deref());
        let named = apply.entries.iter().filter_map(|entry| match &entry.target {
            Target::Circuit(name) => Some(name),
            Target::Cluster | Target::Profile(_) => None,
        });
        let named: BTreeSet<_> = named.filter(is_visible).collect();
        let missing = named.iter().filter(|name| self.circuits.id(name).is_none());
        let mut found: Vec<_> = missing.map(|name| ((*name).clone(), None)).collect();
        let count = found.len() as u64;
        // A name that looks like a pattern is hardly ever meant as a name.
        found.sort_by_key(|(name, _)| !name.to_string().contains('*'));
        found.truncate(MAX_UNREGISTERED);
        if !found.is_empty() {
            let all = Selector::default();
            let registered = self.circuits.selected_names(&all, None).map(|(name, _)| name);
            for other in registered.filter(is_visible).filter(|name| !named.contains(name)) {
                for (name, similar) in &mut found {
                    if similar.is_none() && is_similar(name, other) {
                        *similar = Some(other.clone());
                    }
                }
            }
        }
        (count, found)
    }

    /// `after`: the profiles as they are afterwards.
    pub(in crate::machine) fn idle_bindings(&self, apply: &Apply, after: &Profiles) -> Vec<IdleBinding> {
        let named = apply
            .entries
            .iter()
            .filter(|entry| is_within(&entry.target, &apply.scopes));
        let named = named.filter_map(|entry| match &entry.target {
            Target::Profile(name) => after.get(name),
            Target::Cluster | Target::Circuit(_) => None,
        });
        let named: Vec<_> = named.collect();
        let bindings = named.iter().flat_map(|status| {
            status.profile.bindings.iter().map(move |binding| {
                let idle = IdleBinding {
                    profile: status.name.clone(),
                    binding: binding.clone(),
                    lost: 0,
                    example: None,
                };
                (idle, status.profile.priority, false)
            })
        });
        let mut bindings: Vec<_> = bindings.collect();
        if bindings.is_empty() {
            return Vec::new();
        }
        // For each profile and each binding: whether it is a surprise that the profile wins. It is
        // none if it inherits from the loser, or if the same files give it a higher priority.
        let surprises = after.iter().enumerate().map(|(at, winner)| {
            let is_named = named.iter().any(|status| status.name == winner.name);
            let surprises = bindings.iter().map(|(idle, priority, _)| {
                let is_meant = is_named && winner.profile.priority > *priority;
                !is_meant && after.with_bases(Some(at)).all(|base| base.name != idle.profile)
            });
            (&winner.name, surprises.collect::<Vec<_>>())
        });
        let surprises: Vec<_> = surprises.collect();
        for (_, circuit) in self.circuits.iter() {
            let Some((winner, surprises)) = after.of(circuit).and_then(|at| surprises.get(at)) else {
                continue;
            };
            for ((idle, _, is_matched), is_surprise) in bindings.iter_mut().zip(surprises) {
                if (*is_surprise || !*is_matched)
                    && idle.binding.matches_name(&circuit.name)
                    && idle.binding.matches_metadata(&circuit.metadata)
                {
                    *is_matched = true;
                    if *is_surprise {
                        idle.lost += 1;
                        idle.example
                            .get_or_insert_with(|| (circuit.name.clone(), (*winner).clone()));
                    }
                }
            }
        }
        bindings.retain(|(idle, _, is_matched)| !is_matched || idle.lost > 0);
        bindings.into_iter().map(|(idle, ..)| idle).collect()
    }

    /// The first owners that a request with `prune` does not prune, with the number of their
    /// entries that it lacks.
    pub(in crate::machine) fn other_owners(&self, apply: &Apply) -> Vec<(Name, u64)> {
        if apply.prune.is_empty() {
            return Vec::new();
        }
        let pruned: BTreeSet<_> = apply.prune.iter().collect();
        let named: BTreeSet<_> = apply.entries.iter().map(|entry| &entry.target).collect();
        let mut owners = BTreeMap::new();
        for (target, stored) in &self.state.entries {
            if !pruned.contains(&stored.owner) && is_within(target, &apply.scopes) && !named.contains(target)
            {
                *owners.entry(stored.owner.clone()).or_default() += 1;
                if owners.len() > MAX_GROUPS {
                    owners.pop_last();
                }
            }
        }
        owners.into_iter().collect()
    }
}

/// Whether only the scopes differ, or the identifiers by a typing error.
fn is_similar(a: &CircuitName, b: &CircuitName) -> bool {
    if a.scope != b.scope {
        return a.identifier == b.identifier;
    }
    let (a, b) = (a.identifier.as_bytes(), b.identifier.as_bytes());
    if a.len().abs_diff(b.len()) > 1 {
        return false;
    }
    let start = a.iter().zip(b).take_while(|(a, b)| a == b).count();
    let (a, b) = (&a[start..], &b[start..]);
    let end = a
        .iter()
        .rev()
        .zip(b.iter().rev())
        .take_while(|(a, b)| a == b)
        .count();
    let (a, b) = (&a[..a.len() - end], &b[..b.len() - end]);
    let is_one_error = a.len().max(b.len()) == 1 || (a.len() == 2 && a.iter().rev().eq(b));
    // Names that differ in a number are usually both meant.
    is_one_error && start + end >= 2 && !a.iter().chain(b).any(u8::is_ascii_digit)
}
