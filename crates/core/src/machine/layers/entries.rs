//! Stores the [entries](crate::layers::entries) of files. [`super::entry_plan`] has checked them
//! before.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::command::Caller;
use crate::command::reply::Refusal;
use crate::event::{Event, EventDetails, EventKind};
use crate::layers::entries::{Action, Apply, EntryChange};
use crate::layers::{Hiding, LayerChange, LayerKind, Target};
use crate::machine::Machine;
use crate::tables::entry_table::StoredEntry;

impl Machine {
    pub(in crate::machine) fn apply_entries(&mut self, apply: &Apply) -> Result<Vec<EntryChange>, Refusal> {
        let changes = self.plan_entries(apply)?;
        self.store_entries(&changes, &apply.caller);
        Ok(changes)
    }

    fn store_entries(&mut self, changes: &[EntryChange], caller: &Caller) {
        for change in changes.iter().filter(|change| change.action != Action::Keep) {
            self.store_entry(change, caller);
        }
    }

    fn store_entry(&mut self, change: &EntryChange, caller: &Caller) {
        let (target, removed) = (&change.target, change.action == Action::Remove);
        if removed {
            self.state.entries.remove(target);
        } else {
            let stored = StoredEntry {
                owner: change.owner.clone(),
                file: change.file.clone(),
                hand: None,
            };
            self.state.entries.insert(target.clone(), Arc::new(stored));
        }
        let layer_change = LayerChange {
            kind: LayerKind::File,
            owner: change.owner.clone(),
            previous_owner: change.previous_owner.clone(),
            change: change.before.file.change_to(&change.file),
            removed,
        };
        match target {
            Target::Cluster => {
                self.remember_hand(target, change.hand.clone());
                self.set_cluster_settings(
                    change.after().merged(),
                    None,
                    caller,
                    Some(Box::new(layer_change)),
                );
            }
            Target::Profile(name) => {
                self.remember_hand(target, change.hand.clone());
                let mut profiles = (*self.state.profiles).clone();
                self.change_profile(&mut profiles, change);
                self.replace_profiles(profiles, name, caller, Some(Box::new(layer_change)));
            }
            Target::Circuit(name) => match self.circuits.id(name) {
                Some(id) => self.set_layers(id, &change.after(), layer_change, caller),
                None => {
                    self.set_kept_hand(name, change.hand.policy.clone());
                    let details = EventDetails {
                        layer_change: Some(Box::new(layer_change)),
                        ..self.details_of(caller)
                    };
                    let event = Event {
                        name: Some(name.clone()),
                        kind: EventKind::EntryChanged,
                        details: details.boxed(),
                        ..Event::default()
                    };
                    self.events().record(event, None);
                }
            },
        }
    }

    /// What a command that has passed [`Machine::precheck`] would reply, and which values of its
    /// profiles and defaults circuits would hide afterwards.
    ///
    /// It can examine all circuits, so use a [reader](crate::format::snapshot::Frozen::reader).
    pub fn try_entries(&self, apply: &Apply) -> Result<(Vec<EntryChange>, Vec<Hiding>), Refusal> {
        let changes = self.plan_entries(apply)?;
        let inherited = apply
            .entries
            .iter()
            .filter(|entry| !matches!(entry.target, Target::Circuit(_)));
        let inherited: BTreeMap<_, _> = inherited
            .map(|entry| (entry.target.clone(), entry.settings.policy.clone()))
            .collect();
        if inherited.is_empty() || changes.iter().all(|change| change.action == Action::Keep) {
            return Ok((changes, self.hidings(&inherited)));
        }
        let mut after = Self::thaw(self.freeze());
        after.store_entries(&changes, &apply.caller);
        Ok((changes, after.hidings(&inherited)))
    }
}
