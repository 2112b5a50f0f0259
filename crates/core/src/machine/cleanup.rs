//! Removes the circuits that nobody uses.
//!
//! | circuit | is removed when it was idle for | from level |
//! | --- | --- | --- |
//! | closed, without failures, and from level 13 without an incident | its own threshold | 1 |
//! | closed, without an incident | its own threshold, if a new one needs its place | 11 |
//! | closed, without settings | any time, if it is an [eviction candidate](super::eviction) | 14 |
//! | failing, without settings | any time, if it is an eviction candidate | 15 |
//! | any other | the longer threshold, counted at most from the upgrade | 11 |
//! | with a mode, a manual opening, or an opening without an end | never | |
//!
//! The own threshold is the longer one if an operator has configured the circuit, and otherwise
//! `inactive_threshold`. A [stall](crate::types::stalls) of the cluster is no idle time. What an
//! operator has set [is kept](super::layers::kept_settings).

use super::{Machine, PolicyResolver};
use crate::circuit::{Circuit, State};
use crate::command::Caller;
use crate::command::reply::Refusal;
use crate::event::{Cause, Event, EventKind};
use crate::limits::MAX_FIRE;
use crate::policy::GlobalOptions;
use crate::types::ids::{CircuitId, CircuitName};
use crate::types::time::ClusterTime;

/// How often in the longer threshold a rejected request for a permit is written to the log.
const USES_PER_THRESHOLD: u64 = 1000;
/// In a nearly full table, such a request is written after this many milliseconds. The leader then
/// never takes an outage that still gets calls for an idle one.
const CROWDED_USE_INTERVAL_MS: u64 = 5000;

/// The place for a new circuit.
pub(super) enum Slot {
    /// No circuit must leave.
    Free,
    /// That of a circuit which is idle beyond its threshold.
    Idle(CircuitId),
    /// That of a circuit which the leader has chosen for eviction.
    Candidate(CircuitId),
}

impl Machine {
    pub(super) fn cleanup_due(&self) -> Option<ClusterTime> {
        if self.circuits.is_empty() {
            return None;
        }
        let interval_ms = self.state.effective_global_options().cleanup_interval();
        Some(
            self.first_idle_at()
                .max(self.state.sweeps.circuits_at.plus_ms(interval_ms)),
        )
    }

    /// No circuit is idle beyond its threshold before this time.
    fn first_idle_at(&self) -> ClusterTime {
        let threshold_ms = self.state.effective_global_options().inactive_threshold();
        (self.state.stalls).deadline(self.state.sweeps.oldest_circuit_activity, threshold_ms)
    }

    /// Removes at most [`MAX_FIRE`] circuits. If more are idle, the next sweep is due at once.
    pub(super) fn remove_idle_circuits(&mut self) {
        let now = self.state.time;
        if self.cleanup_due().is_none_or(|due| due > now) {
            return;
        }
        let options = self.state.effective_global_options();
        let stalls = &self.state.stalls;
        let is_unused = |circuit: &Circuit| {
            let since = circuit.active_at.max(self.state.sweeps.unused_from);
            self.state.feature_level.removes_unused_circuits()
                && stalls.deadline(since, threshold_ms(options, true)) <= now
        };
        let resolver = PolicyResolver::of(&mut self.resolver, &self.state);
        let policies = &mut self.policies;
        let keeps_incidents = self.state.feature_level.keeps_idle_incidents();
        let mut is_healthy = |circuit: &Circuit| {
            if keeps_incidents && circuit.ongoing_incident().is_some() {
                return false;
            }
            let mut has_failures =
                || circuit.has_failures(&resolver.resolve_circuit(circuit, policies).policy, now);
            circuit.state == State::Closed && !(circuit.may_have_failures(now) && has_failures())
        };
        let is_idle = |circuit: &Circuit| {
            stalls.deadline(
                circuit.active_at,
                threshold_ms(options, circuit.configured().is_some()),
            ) <= now
        };
        let idle: Vec<CircuitId> = (self.circuits.iter())
            .filter(|(_, circuit)| is_idle(circuit) && circuit.is_removable())
            .filter(|(_, circuit)| is_unused(circuit) || is_healthy(circuit))
            .map(|(id, _)| id)
            .take(MAX_FIRE + 1)
            .collect();
        let is_complete = idle.len() <= MAX_FIRE;
        for id in idle.into_iter().take(MAX_FIRE) {
            self.remove_unused(id);
        }
        if is_complete {
            let oldest = self.circuits.iter().map(|(_, circuit)| circuit.active_at).min();
            self.state.sweeps.circuits_at = now;
            self.state.sweeps.oldest_circuit_activity = oldest.unwrap_or(now);
            if !self.is_full() {
                self.circuits.drop_idle_index();
            }
        }
    }

    pub(super) fn remove_unused(&mut self, id: CircuitId) {
        let event = Event {
            kind: EventKind::ConnectionRemoved,
            cause: Cause::Cleanup,
            ..Event::default()
        };
        let circuit = self.circuits.get(id);
        let kept = (circuit.filter(|_| self.state.feature_level.keeps_settings()))
            .map(|circuit| (circuit.name.clone(), self.settings_to_keep(id, circuit)));
        self.keep_answers(id);
        self.remove(id, event);
        if let Some((name, settings)) = kept {
            self.keep_settings(&name, settings);
        }
    }

    fn is_full(&self) -> bool {
        self.circuits.len() as u64 >= self.state.limits().max_circuits
    }

    /// Checks whether another circuit can be registered at `now`, and returns the one that must
    /// give its place for that. A full table that has not built its index refuses only if it is
    /// certain, and names no circuit.
    fn check_circuit_limit(&self, now: ClusterTime) -> Result<Option<CircuitId>, Refusal> {
        if !self.is_full() {
            return Ok(None);
        }
        let full = Refusal::TooManyCircuits {
            limit: self.state.limits().max_circuits,
        };
        if !self.state.feature_level.removes_unused_circuits() || now < self.first_idle_at() {
            return Err(full);
        }
        let options = self.state.effective_global_options();
        let is_idle = |is_configured, used_at| {
            self.state
                .stalls
                .deadline(used_at, threshold_ms(options, is_configured))
                <= now
        };
        (self.circuits.idle_index())
            .map(|index| index.longest_idle(is_idle).ok_or(full))
            .transpose()
    }

    /// As [`Machine::check_circuit_limit`], and an eviction candidate can give its place too.
    pub(super) fn check_room(&self, caller: &Caller, now: ClusterTime) -> Result<Slot, Refusal> {
        match self.check_circuit_limit(now) {
            Ok(idle) => Ok(idle.map_or(Slot::Free, Slot::Idle)),
            Err(full) => self.candidate_for(caller).map(Slot::Candidate).ok_or(full),
        }
    }

    /// As [`Machine::check_room`], with the same result on all nodes.
    pub(super) fn find_slot(&mut self, caller: &Caller) -> Result<Slot, Refusal> {
        if matches!(self.check_circuit_limit(self.state.time), Ok(None)) && self.is_full() {
            self.circuits.build_idle_index();
        }
        self.check_room(caller, self.state.time)
    }

    /// Whether a request for a permit must go through the log even if it will be rejected. It then
    /// counts as a use, without which the cleanup would remove the circuit.
    pub fn needs_use(&self, name: &CircuitName, now: ClusterTime) -> bool {
        let is_outdated = |circuit: &Circuit| {
            let longer_ms = threshold_ms(self.state.effective_global_options(), true);
            let mut interval_ms = longer_ms / USES_PER_THRESHOLD;
            if self.is_nearly_full() {
                interval_ms = interval_ms.min(CROWDED_USE_INTERVAL_MS);
            }
            circuit.is_removable() && circuit.active_at.plus_ms(interval_ms) <= now
        };
        self.state.feature_level.removes_unused_circuits()
            && self.circuit(name).is_some_and(|circuit| is_outdated(circuit))
    }
}

/// The longer of the two thresholds, or else `inactive_threshold`.
fn threshold_ms(options: GlobalOptions, is_longer: bool) -> u64 {
    let of_configured = if is_longer {
        options.configured_inactive_threshold()
    } else {
        0
    };
    options.inactive_threshold().max(of_configured)
}
