//! Applies `Configure`, `Unregister` and their bulk commands to the [retained
//! settings](super::kept_settings) of circuits that the cleanup has removed.
//!
//! They change the settings where they are, and register no circuit. So an undo for a whole scope
//! reaches its idle circuits, and does not refill the table of circuits.

use std::sync::Arc;

use super::kept_settings::settings_forgotten;
use super::profiles::check_revision;
use crate::command::bulk::{Bulk, BulkAction, KeptCounts};
use crate::command::reply::{Answer, Refusal, Reply};
use crate::command::{Caller, Configure};
use crate::event::{Cause, Event, EventDetails, EventKind};
use crate::layers::Layers;
use crate::machine::Machine;
use crate::policy::PolicyChange;
use crate::tables::kept_table::KeptSettings;
use crate::types::ids::CircuitName;

impl Machine {
    pub(in crate::machine) fn configure_kept(&mut self, name: &CircuitName, configure: &Configure) -> Answer {
        check_revision(configure.if_revision, 0)?;
        let Configure { set, clear, .. } = configure;
        let layers = self.configured_layers(&*self.find(name)?, set, clear, configure.manual_only)?;
        let changed = self.layers_of_circuit(&*self.find(name)?).merged() != layers.merged();
        let after = self.with_layers(name, &layers);
        self.set_kept_layers(name, &layers, &configure.reason, &configure.caller);
        Ok(Reply::Configured {
            changed,
            policy: Box::new(self.state.shown_policy(after.as_ref())),
        })
    }

    /// Forgets the kept settings of a name on request. Returns whether there were any.
    pub(in crate::machine) fn forget_kept(
        &mut self,
        name: &CircuitName,
        reason: Option<Arc<str>>,
        caller: &Caller,
    ) -> bool {
        self.state.answers.remove(name);
        self.state.events.changes.forget_cleanup(name);
        let existed = self.state.kept.remove(name).is_some();
        if existed {
            let event = Event {
                reason,
                details: self.details_of(caller).boxed(),
                ..settings_forgotten(name.clone(), Cause::Manual)
            };
            self.events().record(event, None);
        }
        existed
    }

    /// Whether the bulk command changes kept settings too.
    pub(in crate::machine) fn reaches_kept(&self, bulk: &Bulk) -> bool {
        self.state.feature_level.changes_kept_settings() && bulk.action.changes_settings()
    }

    /// Counts what a bulk command does with the kept settings of a name. Returns whether it
    /// changes them.
    pub(in crate::machine) fn examine_kept(
        &self,
        bulk: &Bulk,
        name: &CircuitName,
        counts: &mut KeptCounts,
    ) -> bool {
        let kept = self.state.kept.get(name);
        if !kept.is_some_and(|kept| self.selects_kept(&bulk.selector, name, kept, self.state.time)) {
            return false;
        }
        counts.matched += 1;
        let changes = match self.kept_layers_after(bulk, name) {
            Ok(Some(after)) => {
                (self.find(name)).is_ok_and(|circuit| self.layers_of_circuit(&circuit) != after)
            }
            Ok(None) => true,
            Err(_) => {
                counts.refused += 1;
                false
            }
        };
        counts.changed += u64::from(changes);
        changes
    }

    /// Applies a bulk command to kept settings that [`Machine::examine_kept`] has selected.
    pub(in crate::machine) fn change_kept(&mut self, bulk: &Bulk, name: &CircuitName) {
        match self.kept_layers_after(bulk, name) {
            Ok(Some(layers)) => self.set_kept_layers(name, &layers, &bulk.reason, &bulk.caller),
            Ok(None) => _ = self.forget_kept(name, bulk.reason.clone(), &bulk.caller),
            Err(_) => {}
        }
    }

    /// Applies the bulk commands that have not reached a name yet to its kept settings. Call it
    /// before the name is registered, because the commands leave new circuits out.
    pub(in crate::machine) fn finish_bulks_for(&mut self, name: &CircuitName) {
        if self.state.bulk.pending.is_empty() || self.state.kept.get(name).is_none() {
            return;
        }
        for (index, pending) in self.state.bulk.clone().pending.iter().enumerate() {
            if pending.position.as_ref() >= Some(name) || !self.reaches_kept(&pending.command) {
                continue;
            }
            let mut counts = pending.status.kept;
            if self.examine_kept(&pending.command, name, &mut counts) {
                self.change_kept(&pending.command, name);
            }
            Arc::make_mut(&mut self.state.bulk).pending[index].status.kept = counts;
        }
    }

    /// The layers of a kept name after a bulk command. `None`: the command forgets them.
    fn kept_layers_after(&self, bulk: &Bulk, name: &CircuitName) -> Result<Option<Layers>, Refusal> {
        let BulkAction::Configure { set, clear } = &bulk.action else {
            return Ok(None);
        };
        self.configured_layers(&*self.find(name)?, set, clear, bulk.manual_only)
            .map(Some)
    }

    /// Stores changed layers, and records the event.
    fn set_kept_layers(
        &mut self,
        name: &CircuitName,
        layers: &Layers,
        reason: &Option<Arc<str>>,
        caller: &Caller,
    ) {
        let (Some(kept), Ok(circuit)) = (self.state.kept.get(name), self.find(name)) else {
            return;
        };
        let before = self.layers_of_circuit(&circuit);
        if before == *layers {
            return;
        }
        let change = PolicyChange::of(&before.merged().policy, &layers.merged().policy);
        let details = EventDetails {
            layer_change: self.hidden_change_by_hand(&before, layers),
            ..self.details_of_change(caller, change)
        };
        let event = Event {
            name: Some(name.clone()),
            kind: EventKind::SettingsChanged,
            reason: reason.clone(),
            details: details.boxed(),
            ..Event::default()
        };
        let settings = KeptSettings {
            hand: layers.hand.policy.clone().into(),
            registered: layers.code.policy.clone().into(),
            ..kept.clone()
        };
        self.events().record(event, None);
        self.keep_settings(name, settings);
    }
}
