//! Reads the state.

use super::{CircuitHealth, Machine};
use crate::circuit::circuit_counts::CircuitCounts;
use crate::circuit::{Circuit, State};
use crate::command::query::{Availability, CircuitStatus, Compacted, ListQuery};
use crate::command::reply::Refusal;
use crate::event::event_log::KeptEvent;
use crate::limits::Limits;
use crate::policy::{EffectivePolicy, GlobalOptions, Policy};
use crate::selector::{Pattern, Selector};
use crate::status::mode::Mode;
use crate::status::state::StateName;
use crate::types::ids::{CircuitId, CircuitName, PermitId};
use crate::types::time::ClusterTime;

impl Machine {
    /// The current status of a circuit.
    pub fn status(&self, name: &CircuitName) -> Option<CircuitStatus> {
        self.circuit(name).map(|circuit| self.status_from(circuit))
    }

    pub(super) fn status_of(&self, id: CircuitId) -> Result<CircuitStatus, Refusal> {
        let circuit = self.circuits.get(id);
        let circuit = circuit.ok_or_else(|| Refusal::CircuitNotFound { name: String::new() })?;
        Ok(self.status_from(circuit))
    }

    fn status_from(&self, circuit: &Circuit) -> CircuitStatus {
        let shown = circuit.shown_state();
        let probes = match &circuit.state {
            State::HalfOpen {
                successes, probes, ..
            } => Some((*successes, probes)),
            _ => None,
        };
        let policy = self.state.shown_policy(Some(circuit));
        let rule_state = circuit.rule_state.as_deref();
        let now = self.state.time;
        let mut ramp_ends_at = circuit.ramp_ends_at(now);
        // Clients read the status right after a change of the cluster's policy. The step that
        // updates this circuit can come later.
        if self.state.feature_level.ramps_follow_policy()
            && self.state.sweeps.update_expiries_from.is_some()
            && let Some(changed) = circuit.changed_ramp_end(&policy, now)
        {
            ramp_ends_at = ramp_ends_at.and(Some(changed)).filter(|end| *end > now);
        }
        CircuitStatus {
            name: circuit.name.clone(),
            state: shown.state,
            generation: circuit.generation,
            failure_count: circuit.longest_run(),
            opened_at: shown.opened_at,
            expires_at: shown.expires_at,
            openings_in_a_row: circuit.openings_in_a_row,
            last_success_at: circuit.last_success_at.get(),
            last_failure_at: circuit.last_failure_at.get(),
            last_reason: match circuit.mode() {
                // Clients say it to the callers that they reject.
                Mode::ForcedOpen => shown.reason,
                _ => circuit.last_reason.clone(),
            },
            totals: circuit.totals,
            registered_at: circuit.registered_at,
            changed_at: circuit
                .mode_setting()
                .map_or(circuit.changed_at, |setting| setting.set_at),
            metadata: circuit.metadata.clone(),
            revision: circuit.revision,
            probes_in_flight: probes.map_or(0, |(_, probes)| probes.permits.len() as u32),
            probe_successes: probes.map_or(0, |(successes, _)| successes),
            probe_failures: probes.map_or(0, |(_, probes)| probes.failures),
            half_open_until: circuit.half_open_end(),
            ramp_ends_at,
            window: rule_state.and_then(|state| state.figures_of(&policy, now)),
            reporters: rule_state.map_or(0, |state| state.reporter_count(&policy, now)),
            last_finding: circuit.last_finding().cloned(),
            last_classes: rule_state.map_or_else(Vec::new, |state| state.last_classes().to_vec()),
            slow_calls: rule_state.map_or(0, |state| state.slow_calls),
            slow_failures: rule_state.map_or(0, |state| state.slow_failures),
            wrong_requests: CircuitHealth(circuit).wrong_requests(),
            client_errors: (circuit.client_errors())
                .map_or_else(Default::default, |totals| totals.counts.clone()),
            unanswered: (circuit.controlled()).and_then(|fleet| fleet.no_answers.as_deref().copied()),
            failing_services: self.failing_services(circuit),
            mode: circuit.mode_status().map(Box::new),
            incident: circuit.incident().map(Box::new),
            shedding: circuit.shedding().filter(|_| policy.adaptive),
            limit: circuit.running_limit().filter(|_| policy.adaptive),
            policy,
            condition: None,
        }
    }

    /// The circuits that match a query, ordered by name.
    pub fn list(&self, query: &ListQuery) -> Vec<CircuitStatus> {
        self.list_where(query, |_| true)
    }

    /// As [`Machine::list`], with only the circuits for which `is_wanted` holds.
    pub fn list_where(
        &self,
        query: &ListQuery,
        is_wanted: impl Fn(CircuitHealth<'_>) -> bool,
    ) -> Vec<CircuitStatus> {
        let in_scope = |name: &CircuitName| {
            let scope = query.scope.as_deref();
            scope.is_none_or(|scope| name.scope.as_deref().unwrap_or_default() == scope)
        };
        let (selector, prefix) = (&query.selector, &query.identifier_prefix);
        let names = Selector {
            scope: (query.scope.as_deref().map(Pattern::exact)).or_else(|| selector.scope.clone()),
            identifier: match prefix.is_empty() {
                true => selector.identifier.clone(),
                false => Some(Pattern::starting_with(prefix)),
            },
            ..Selector::default()
        };
        self.circuits
            .selected_names(&names, query.after.as_ref())
            .filter(|(name, _)| in_scope(name))
            .filter(|(name, _)| {
                let rights = query.rights.as_ref();
                rights.is_none_or(|rights| rights.include_scope(name.scope.as_deref()))
            })
            .filter(|(name, _)| name.identifier.starts_with(&query.identifier_prefix))
            .filter_map(|(_, id)| self.circuits.get(id))
            .filter(|circuit| query.states.is_empty() || query.states.contains(&circuit.shown_name()))
            .filter(|circuit| {
                self.selects(&query.selector, circuit, self.state.time) && is_wanted(CircuitHealth(circuit))
            })
            .take(query.limit)
            .map(|circuit| self.status_from(circuit))
            .collect()
    }

    /// Whether a call would be allowed at `now`. Changes nothing.
    pub fn available(&self, name: &CircuitName, now: ClusterTime) -> Option<Availability> {
        let circuit = self.circuit(name)?;
        let ms_until = |deadline: ClusterTime| now.ms_until(deadline).max(1);
        let shown = circuit.shown_state();
        let state = shown.state;
        let (available, retry_after_ms) = match &circuit.state {
            _ if state == StateName::Closed => (true, None),
            State::HalfOpen { probes, .. } if state == StateName::HalfOpen => {
                let permits = &probes.permits;
                let policy = self.state.policy_values(circuit);
                let available = (permits.len() as u64) < u64::from(policy.half_open_max_probes);
                let next_permit = permits.values().min().copied().map(ms_until);
                (available, next_permit.filter(|_| !available))
            }
            _ => (false, shown.expires_at.map(ms_until)),
        };
        Some(Availability {
            available,
            state,
            generation: circuit.generation,
            retry_after_ms,
            reason: shown.reason,
            opened_at: shown.opened_at,
        })
    }

    /// Whether a half-open circuit has granted this permit, and it is still in use.
    pub fn has_permit(&self, name: &CircuitName, permit: PermitId) -> bool {
        let state = self.circuit(name).map(|circuit| &circuit.state);
        matches!(state, Some(State::HalfOpen { probes, .. }) if probes.permits.contains_key(&permit))
    }

    /// The revision at which somebody last unregistered a circuit of this name. A machine
    /// remembers about 100,000 names; after a snapshot, those in the events that it keeps.
    pub fn unregistered_at(&self, name: &CircuitName) -> Option<u64> {
        self.state.events.changes.unregistered_at(name)
    }

    /// The policy overrides of a circuit, and its effective policy. A name with kept settings has
    /// those with which it would return.
    pub fn circuit_config(&self, name: &CircuitName) -> Option<(Policy, EffectivePolicy)> {
        let circuit = self.find(name).ok()?;
        let effective = self.state.shown_policy(Some(&circuit));
        Some((circuit.overrides().cloned().unwrap_or_default(), effective))
    }

    /// The runtime global policy, the effective policy of a circuit without overrides, and the
    /// effective global options.
    pub fn global_config(&self) -> (Policy, EffectivePolicy, GlobalOptions) {
        (
            (*self.state.global_policy).clone(),
            self.state.shown_policy(None),
            self.state.effective_global_options(),
        )
    }

    /// The bootstrap defaults. `None` before the first command of the cluster.
    pub fn defaults(&self) -> Option<(Policy, GlobalOptions)> {
        let bootstrap = self.state.bootstrap.as_ref()?;
        Some((bootstrap.defaults.clone(), bootstrap.global_defaults))
    }

    /// The limits of the cluster.
    pub fn limits(&self) -> Limits {
        self.state.limits()
    }

    /// The number of registered circuits.
    pub fn circuit_count(&self) -> u64 {
        self.circuits.len() as u64
    }

    /// The number of registered circuits in each state. O(1).
    pub fn circuit_counts(&self) -> CircuitCounts {
        self.circuits.counts()
    }

    /// The number of sessions of clients, without those of idempotency keys.
    pub fn session_count(&self) -> u64 {
        self.state.sessions.clients()
    }

    /// The revision of the newest event. 0 before the first event.
    pub fn revision(&self) -> u64 {
        self.state.events.revision()
    }

    /// The revision of the oldest event in the log. `revision() + 1` if the log is empty.
    pub fn oldest_revision(&self) -> u64 {
        self.state.events.oldest()
    }

    /// The size of the event log, as [`Limits::max_event_bytes`] limits it.
    pub fn event_bytes(&self) -> u64 {
        self.state.events.bytes()
    }

    /// At most `max` events after revision `after`. Empty if this node has none yet, even if
    /// `after` is ahead of this node.
    ///
    /// # Errors
    /// [`Compacted`] if the log no longer has all events after `after`.
    pub fn events_after(&self, after: u64, max: usize) -> Result<Vec<KeptEvent>, Compacted> {
        self.state.events.after(after, max)
    }

    /// As [`Machine::events_after`], for a reader that needs no
    /// [reports](crate::event::Event::is_report). Before [`Machine::oldest_revision`], only the
    /// other events are left.
    ///
    /// # Errors
    /// [`Compacted`] if one of these is gone, too.
    pub fn changes_after(&self, after: u64, max: usize) -> Result<Vec<KeptEvent>, Compacted> {
        self.state.events.changes_after(after, max)
    }

    /// The revision from which [`Machine::changes_after`] is complete.
    pub fn oldest_change_revision(&self) -> u64 {
        self.state.events.older.complete_after + 1
    }
}
