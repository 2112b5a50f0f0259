//! Looks up the circuits that the cleanup has removed, by name or by selector.
//!
//! A name with [kept settings](super::kept_settings) is not registered, but its settings will apply
//! again. So each reader of settings uses [`Machine::find`], which returns such a name as the
//! circuit that it would become. A selector matches a removed circuit as it would after its return:
//! closed, healthy, and without a mode.

use std::borrow::Cow;
use std::sync::Arc;

use crate::circuit::Circuit;
use crate::circuit::policy_source::PolicySource;
use crate::command::reply::Refusal;
use crate::command::{Caller, Register};
use crate::layers::{Layers, Target};
use crate::machine::Machine;
use crate::machine::circuits::not_found;
use crate::selector::Selector;
use crate::status::condition::Condition;
use crate::status::mode::Mode;
use crate::status::state::StateName;
use crate::tables::candidates::Walk;
use crate::tables::kept_table::KeptSettings;
use crate::types::ids::CircuitName;
use crate::types::metadata::Metadata;
use crate::types::time::ClusterTime;

impl Machine {
    /// The registered circuit of a name, or else the one that its kept settings would give.
    pub(in crate::machine) fn find(&self, name: &CircuitName) -> Result<Cow<'_, Circuit>, Refusal> {
        if let Some(circuit) = self.circuit(name) {
            return Ok(Cow::Borrowed(circuit));
        }
        let layers = self.kept(name).map(|kept| self.layers_of_kept(name, kept));
        let returning = layers.and_then(|layers| self.with_layers(name, &layers));
        returning.map(Cow::Owned).ok_or_else(|| not_found(name))
    }

    pub(in crate::machine) fn layers_of_kept(&self, name: &CircuitName, kept: &KeptSettings) -> Layers {
        Layers {
            hand: (*kept.hand).clone().into(),
            file: self.file_of(&Target::Circuit(name.clone())),
            code: (*kept.registered).clone().into(),
        }
    }

    /// The circuit that a kept name would become with these layers.
    pub(in crate::machine) fn with_layers(&self, name: &CircuitName, layers: &Layers) -> Option<Circuit> {
        let metadata = self.state.kept.get(name)?.last_metadata();
        let source = PolicySource {
            overrides: layers.merged().policy,
            ..PolicySource::default()
        };
        let mut circuit = self.new_circuit(name, Some(Arc::new(source)), metadata.clone());
        circuit.remember_layers(layers);
        Some(circuit)
    }

    /// The settings that are kept of a name. `None`: it has none, or is registered.
    pub fn kept(&self, name: &CircuitName) -> Option<&KeptSettings> {
        self.state.kept.get(name)
    }

    /// The names with kept settings, and the bytes that count for
    /// [`MAX_KEPT_BYTES`](crate::limits::MAX_KEPT_BYTES). O(1).
    pub fn kept_use(&self) -> (u64, u64) {
        (self.state.kept.len() as u64, self.state.kept.bytes() as u64)
    }

    /// Whether this machine knows of any circuit that the cleanup has removed. O(1).
    pub fn has_removed_circuits(&self) -> bool {
        self.state.kept.len() > 0 || self.state.events.changes.has_cleanups()
    }

    /// Whether a selector matches the kept settings of a name at `now`.
    pub fn selects_kept(
        &self,
        selector: &Selector,
        name: &CircuitName,
        kept: &KeptSettings,
        now: ClusterTime,
    ) -> bool {
        self.selects_removed(selector, name, kept.last_metadata(), kept.last_use(), now)
    }

    fn selects_removed(
        &self,
        selector: &Selector,
        name: &CircuitName,
        metadata: &Metadata,
        used_at: ClusterTime,
        now: ClusterTime,
    ) -> bool {
        selects_returning(selector)
            && selector.matches_name(name)
            && selector.matches_metadata(metadata)
            && self.is_idle_for(selector, used_at, now)
    }

    /// How many names with kept settings a selector matches at `now`, and the first of them.
    ///
    /// A selector that asks only for scopes costs O(scopes). Another one can examine all names, so
    /// use a [reader](crate::format::snapshot::Frozen::reader).
    pub fn count_kept(&self, selector: &Selector, now: ClusterTime) -> (u64, Option<&CircuitName>) {
        if !selects_returning(selector) {
            return (0, None);
        }
        if selector.identifier.is_none() && selector.metadata.is_empty() && selector.idle_ms == 0 {
            let scopes = self
                .state
                .kept
                .scopes()
                .filter(|(first, _)| selector.matches_name(first));
            return scopes.fold((0, None), |(sum, found), (first, count)| {
                (sum + count as u64, found.or(Some(first)))
            });
        }
        let mut selected = (self.state.kept.selected(selector, None, Walk::Identifiers))
            .filter(|(name, kept)| self.selects_kept(selector, name, kept, now));
        let first = selected.next().map(|(name, _)| name);
        (first.map_or(0, |_| 1 + selected.count() as u64), first)
    }

    /// The registration that brings back a circuit which the cleanup has removed. `None`: there is
    /// no such circuit, or the selector does not match it at `now`.
    pub fn restoration(
        &self,
        name: &CircuitName,
        selector: &Selector,
        caller: &Caller,
        now: ClusterTime,
    ) -> Option<Register> {
        let (metadata, used_at) = match self.state.kept.get(name) {
            Some(kept) => (kept.last_metadata(), kept.last_use()),
            None if self.state.feature_level.keeps_settings() && self.circuit(name).is_none() => {
                let cleanup = self.state.events.changes.cleanup(name)?;
                (&*cleanup.metadata, cleanup.at)
            }
            None => return None,
        };
        self.selects_removed(selector, name, metadata, used_at, now)
            .then(|| Register {
                caller: caller.clone(),
                metadata: metadata.clone(),
                ..Register::placeholder(name.clone())
            })
    }

    /// Whether a selector matches a registered circuit at `now`.
    pub(in crate::machine) fn selects(
        &self,
        selector: &Selector,
        circuit: &Circuit,
        now: ClusterTime,
    ) -> bool {
        circuit.matches_at(selector, now) && self.is_idle_for(selector, circuit.active_at, now)
    }

    fn is_idle_for(&self, selector: &Selector, used_at: ClusterTime, now: ClusterTime) -> bool {
        let idle_ms = || match self.state.feature_level.selects_without_stalls() {
            true => self.state.stalls.ms_between(used_at, now),
            false => used_at.ms_until(now),
        };
        selector.idle_ms == 0 || idle_ms() >= selector.idle_ms
    }
}

/// Whether a selector accepts the state in which a removed circuit returns.
fn selects_returning(selector: &Selector) -> bool {
    selector.matches_state(StateName::Closed, Mode::Normal)
        && (selector.conditions.is_empty() || selector.conditions.contains(&Condition::Healthy))
}
