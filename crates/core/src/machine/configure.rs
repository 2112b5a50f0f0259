//! Applies changes of policies.

use std::sync::Arc;

use super::Machine;
use super::profiles::check_revision;
use crate::command::{Caller, Configure};
use crate::event::{Cause, Event, EventDetails, EventKind};
use crate::ids::{CircuitId, CircuitName};
use crate::policy::{AddedOption, EffectivePolicy, OptionSet, Policy, PolicyChange, PolicyOption};
use crate::reply::{Answer, Refusal, Reply};

impl Machine {
    pub(super) fn configure(&mut self, configure: &Configure) -> Answer {
        match &configure.name {
            Some(name) => self.configure_circuit(name, configure),
            None => self.configure_cluster(configure),
        }
    }

    fn configure_circuit(&mut self, name: &CircuitName, configure: &Configure) -> Answer {
        let id = self.require(name)?;
        let revision = self
            .circuits
            .get(id)
            .map_or(0, |circuit| circuit.policy_revision());
        check_revision(configure.if_revision, revision)?;
        let before = self.overrides(id);
        let after = apply_to(&before, &configure.set, &configure.clear, &configure.clear_added);
        self.check_overrides(self.profile_of(id), &before, &after)?;
        let changed = before != after;
        if changed {
            self.set_overrides(id, &after, &None, &configure.caller);
        } else {
            let now = self.state.time;
            self.change(id, |circuit, _| circuit.active_at = now);
        }
        self.mark_configured(id, &configure.set);
        let policy = self
            .state
            .shown_policy(self.circuits.get(id).map(|circuit| &**circuit));
        Ok(Reply::Configured {
            changed,
            policy: Box::new(policy),
        })
    }

    /// Remembers that an operator has set these options, also if they had these values already.
    pub(super) fn mark_configured(&mut self, id: CircuitId, set: &Policy) {
        if !self.state.feature_level.remembers_controls() || set.is_empty() {
            return;
        }
        self.change(id, |circuit, _| {
            let before = circuit.configured().unwrap_or_default();
            circuit.set_configured(Some(before.union(OptionSet::of(set))));
        });
    }

    /// The details of the event of a changed policy.
    pub(super) fn details_of_change(&self, caller: &Caller, change: PolicyChange) -> EventDetails {
        let has_values =
            self.state.feature_level.records_policy_changes() && change != PolicyChange::default();
        EventDetails {
            policy_change: has_values.then(|| Box::new(change)),
            ..self.details_of(caller)
        }
    }

    /// Replaces the options that are set on a circuit, and records the event.
    pub(super) fn set_overrides(
        &mut self,
        id: CircuitId,
        overrides: &Policy,
        reason: &Option<Arc<str>>,
        caller: &Caller,
    ) {
        let (now, level) = (self.state.time, self.state.feature_level);
        let source = self.policies.intern(overrides);
        let before = self.overrides(id);
        let details = self
            .details_of_change(caller, PolicyChange::of(&before, overrides))
            .boxed();
        self.change(id, |circuit, events| {
            circuit.active_at = now;
            circuit.policy_source = source;
            if level.remembers_controls() {
                let cleared = OptionSet::of(&before).without(OptionSet::of(overrides));
                circuit.set_configured(Some(circuit.configured().unwrap_or_default().without(cleared)));
            }
            if before.expiry_differs(overrides) {
                circuit.follow_policy_again();
            }
            let event = Event {
                reason: reason.clone(),
                details,
                ..circuit.event(EventKind::Configured, Cause::Request)
            };
            events.record(event, Some(circuit));
            if level.has_policy_revisions() {
                circuit.set_policy_revision(circuit.revision);
            }
        });
        self.update_expiry(id);
    }

    fn configure_cluster(&mut self, configure: &Configure) -> Answer {
        check_revision(configure.if_revision, self.state.policy_revision)?;
        let before = self.state.global_policy.clone();
        let after = apply_to(&before, &configure.set, &configure.clear, &configure.clear_added);
        let mut options = self.state.global_options.overlaid(&configure.global);
        for option in &configure.clear {
            options.clear(*option);
        }
        if configure.clear_configured_inactive_threshold {
            options.configured_inactive_threshold_ms = None;
        }
        let inherited = self.state.inherited_policy(&after);
        let level = self.state.feature_level;
        if !level.adapts_expiry_range() {
            EffectivePolicy::resolve_values(level, &[&inherited]).validate()?;
        } else {
            after.check_change(&before, &inherited)?;
        }
        let changed = *before != after || self.state.global_options != options;
        if changed {
            let change = PolicyChange::of(&before, &after).with_global(&self.state.global_options, &options);
            let moves_ramps =
                level.ramps_follow_policy() && after.ramp_duration_ms != before.ramp_duration_ms;
            if moves_ramps || (level.openings_follow_policy() && after.expiry_differs(&before)) {
                self.state.sweeps.update_expiries_from = Some(CircuitId(0));
            }
            self.state.global_policy = Arc::new(after);
            self.state.global_options = options;
            self.resolver = None;
            let event = Event {
                kind: EventKind::Configured,
                cause: Cause::Request,
                details: self.details_of_change(&configure.caller, change).boxed(),
                ..Event::default()
            };
            self.events().record(event, None);
            if level.has_policy_revisions() {
                self.state.policy_revision = self.state.events.revision();
            }
        }
        let policy = self.state.shown_policy(None);
        Ok(Reply::Configured {
            changed,
            policy: Box::new(policy),
        })
    }

    /// The policy overrides of a circuit.
    pub(super) fn overrides(&self, id: CircuitId) -> Policy {
        let circuit = self.circuits.get(id);
        let overrides = circuit.and_then(|circuit| circuit.overrides());
        overrides.cloned().unwrap_or_default()
    }

    /// The profile of a circuit.
    pub(super) fn profile_of(&self, id: CircuitId) -> Option<usize> {
        self.state.profiles.of(self.circuits.get(id)?)
    }

    /// Checks a change of a circuit's policy overrides together with what the circuit inherits.
    pub(super) fn check_overrides(
        &self,
        profile: Option<usize>,
        before: &Policy,
        after: &Policy,
    ) -> Result<(), Refusal> {
        if !self.state.feature_level.adapts_expiry_range() {
            return self.state.resolve_policy(profile, after).validate();
        }
        let inherited = self.state.inherited_policy(&self.state.global_policy);
        let inherited = inherited.overlaid(&self.state.profiles.options(profile));
        after.check_change(before, &inherited.overlaid(after))
    }
}

/// The policy after a change.
pub(super) fn apply_to(
    policy: &Policy,
    set: &Policy,
    clear: &[PolicyOption],
    clear_added: &[AddedOption],
) -> Policy {
    let mut changed = policy.overlaid(set);
    for option in clear {
        changed.clear(*option);
    }
    for option in clear_added {
        changed.clear_added(*option);
    }
    changed
}
