//! Finds the timers that are due, and applies them.
//!
//! Open circuits and probes have exact deadlines. Idle circuits and sessions have none: a sweep
//! over all of them finds those that are too old.
//!
//! Each sweep remembers the oldest activity that it has found, and the next sweep is due only when
//! that activity can be too old. For example, if the threshold is a day and every circuit was used
//! in the last hour, no sweep is needed for 23 hours.

use super::Machine;
use super::report_events::record_decisions;
use crate::circuit::State;
use crate::command::Due;
use crate::event::{Cause, Event, EventDetails, EventKind};
use crate::limits::SESSION_IDLE_MS;
use crate::status::state::StateName;
use crate::types::ids::{CircuitId, PermitId};
use crate::types::time::ClusterTime;

/// The shortest time between two sweeps over sessions, in milliseconds. It has no influence on when
/// a session ends: see [`crate::tables::session`].
const SESSION_SWEEP_MS: u64 = 10_000;

impl Machine {
    /// The deadline of the next timer. O(log n).
    pub fn next_due(&self) -> Option<ClusterTime> {
        let deadlines = [
            self.circuits.timers().next(),
            self.cleanup_due(),
            self.session_sweep_due(),
            self.expiry_updates_due(),
            self.bulk_due(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// At most `max` timers that are due at `now`, sorted by deadline. They stay due until a
    /// [`Command::Fire`](crate::Command::Fire) with them is applied.
    pub fn due(&self, now: ClusterTime, max: usize) -> Vec<Due> {
        let is_due = |at: Option<ClusterTime>| at.is_some_and(|at| at <= now);
        let sweeps = [
            (is_due(self.session_sweep_due()), Due::Sessions),
            (is_due(self.cleanup_due()), Due::Cleanup),
        ];
        let sweeps = sweeps.into_iter().filter_map(|(due, sweep)| due.then_some(sweep));
        // First, because it changes deadlines.
        let expiry_updates = is_due(self.expiry_updates_due()).then_some(Due::Openings);
        let bulk = is_due(self.bulk_due()).then_some(Due::Bulk);
        // Each changes many circuits, so an entry has only one of them.
        let step = expiry_updates.or(bulk);
        let deadlines = self.circuits.timers().due(now);
        step.into_iter()
            .chain(deadlines)
            .chain(sweeps)
            .take(max)
            .collect()
    }

    fn session_sweep_due(&self) -> Option<ClusterTime> {
        if self.state.sessions.is_empty() {
            return None;
        }
        let sweeps = &self.state.sweeps;
        let idle = sweeps.oldest_session_activity.plus_ms(SESSION_IDLE_MS);
        Some(idle.max(sweeps.sessions_at.plus_ms(SESSION_SWEEP_MS)))
    }

    pub(super) fn expire_timers(&mut self, due: &[Due]) {
        for due in due {
            match *due {
                Due::Expiry { circuit, generation } => self.end_wait(circuit, generation),
                Due::Probe {
                    circuit,
                    generation,
                    permit,
                } => self.expire_probe(circuit, generation, permit),
                Due::Sessions => self.remove_ended_sessions(),
                Due::Cleanup => self.remove_idle_circuits(),
                Due::Openings => self.update_expiries(),
                Due::HalfOpen { circuit, generation } => self.end_half_open(circuit, generation),
                Due::ModeEnd { circuit } => self.end_mode(circuit),
                Due::Bulk => self.continue_bulk(),
                Due::RampEnd { circuit } => self.end_ramp(circuit),
            }
        }
    }

    /// Ends a wait of a closed circuit, or an open period.
    fn end_wait(&mut self, id: CircuitId, generation: u64) {
        let circuit = self.circuits.get(id);
        let Some(circuit) = circuit.filter(|circuit| circuit.generation == generation) else {
            return;
        };
        match circuit.rules_due_at() {
            Some(at) if at <= self.state.time => self.check_rules(id),
            Some(_) => {}
            None => self.half_open(id),
        }
    }

    fn check_rules(&mut self, id: CircuitId) {
        self.change_by_rules(id, |circuit, rules, events| {
            let mut found = None;
            let opened = circuit.check_rules(rules, &mut found);
            let metadata = circuit.metadata.clone();
            record_decisions(
                &[opened],
                found.as_deref(),
                (&None, &metadata),
                0,
                circuit,
                rules,
                events,
            );
        });
    }

    /// Half-opens a circuit whose open period has ended.
    pub(super) fn half_open(&mut self, id: CircuitId) {
        // The cluster's policy may have changed without a step for this circuit so far.
        self.update_expiry(id);
        let deadline = self.transition(id, None, EventDetails::default(), |circuit, rules| {
            let deadline = circuit.expires_at();
            Some((circuit.half_open(rules)?, deadline))
        });
        self.expired_deadlines.extend(deadline.flatten());
    }

    /// Opens or closes a circuit that was half-open for too long.
    fn end_half_open(&mut self, id: CircuitId, generation: u64) {
        let circuit = self.circuits.get(id);
        if circuit.is_none_or(|circuit| circuit.generation != generation) {
            return;
        }
        self.update_expiry(id);
        // The reason for which the circuit had opened is not one to close it.
        let opens = self
            .policy_of(id)
            .is_ok_and(|policy| policy.half_open_timeout_to == StateName::Open);
        let circuit = self.circuits.get(id).filter(|_| opens);
        let reason = circuit.and_then(|circuit| circuit.half_open_reason());
        let deadline = self.transition(id, reason, EventDetails::default(), |circuit, rules| {
            let deadline = circuit.half_open_end();
            Some((circuit.end_half_open(rules)?, deadline))
        });
        self.expired_deadlines.extend(deadline.flatten());
    }

    /// Ends a permit whose probe was not reported in time.
    fn expire_probe(&mut self, id: CircuitId, generation: u64, permit: PermitId) {
        let circuit = self.circuits.get(id).filter(|own| own.generation == generation);
        let Some(State::HalfOpen { probes, .. }) = circuit.map(|circuit| &circuit.state) else {
            return;
        };
        let Some(&deadline) = probes.permits.get(&permit).filter(|at| **at <= self.state.time) else {
            return;
        };
        self.expired_deadlines.push(deadline);
        let level = self.state.feature_level;
        self.change(id, |circuit, events| {
            if let State::HalfOpen { probes, .. } = &mut circuit.state {
                probes.expire(permit, level);
            }
            let event = Event {
                permit: Some(permit),
                ..circuit.event(EventKind::ProbeExpired, Cause::Expiry)
            };
            events.record(event, Some(circuit));
        });
    }

    fn remove_ended_sessions(&mut self) {
        let now = self.state.time;
        if self.session_sweep_due().is_none_or(|due| due > now) {
            return;
        }
        let sessions = &mut self.state.sessions;
        let (mut ended, mut oldest) = (Vec::new(), None);
        for (id, session) in sessions.iter() {
            if session.has_ended(now) {
                ended.push(*id);
            } else if oldest.is_none_or(|oldest| session.used_at < oldest) {
                oldest = Some(session.used_at);
            }
        }
        for id in ended {
            sessions.remove(id);
        }
        self.state.sweeps.sessions_at = now;
        self.state.sweeps.oldest_session_activity = oldest.unwrap_or(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::Limits;

    #[test]
    fn the_default_limit_has_room_for_500_new_sessions_a_second() {
        let kept_seconds = (SESSION_IDLE_MS + SESSION_SWEEP_MS) / 1000;
        assert!(Limits::default().max_sessions > 500 * kept_seconds);
    }
}
