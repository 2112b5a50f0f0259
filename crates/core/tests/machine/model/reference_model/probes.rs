//! How the reference model treats long probes, and those of doubtful clients.

use brama_core::ClusterTime;
use brama_core::circuit::StateName;
use brama_core::report::Outcome;
use brama_core::types::ids::PermitId;

use super::counting::open_period;
use super::{Circuit, ReferenceModel};

impl Circuit {
    /// Until when a client gets no permit. `Some(None)`: while the circuit is half-open.
    pub(crate) fn barred_until(&self, client: u128, now: ClusterTime) -> Option<Option<ClusterTime>> {
        let (fleet, status) = (&self.fleet, &self.status);
        if let (StateName::HalfOpen, Some(order)) = (status.state, &fleet.order) {
            let until = status
                .changed_at
                .plus_ms(*order.delays_ms.get(&client).unwrap_or(&order.default_delay_ms));
            return (now < until).then_some(Some(until));
        }
        if status.state != StateName::HalfOpen || !fleet.doubtful.contains(&client) {
            return None;
        }
        let others_want_to_call = fleet.make_many_calls(|other, last_report| {
            !fleet.doubtful.contains(&other) && Some(last_report) > status.opened_at
        });
        let until = match fleet.excused.get(&client) {
            Some(until) => *until,
            None if others_want_to_call => Some(status.changed_at.plus_ms(500)),
            None => return None,
        };
        until.is_none_or(|until| now < until).then_some(until)
    }
}

impl ReferenceModel {
    /// Follows the failed probe of a deciding client. Returns whether it does not count.
    pub(super) fn excuses(&mut self, at: usize, client: u128) -> bool {
        if self.has_level_9 {
            return self.is_spare_probe(at, client);
        }
        let policy = self.policy_at(at);
        let Circuit { fleet, status, .. } = &mut self.circuits[at];
        let was_doubtful = !fleet.doubtful.insert(client);
        let another_can_probe = fleet.reports.iter().any(|(other, time, _)| {
            *other != client && Some(*time) > status.opened_at && !fleet.excused.contains_key(other)
        });
        if !was_doubtful || !another_can_probe || fleet.excused.contains_key(&client) {
            return false;
        }
        if fleet.excused.len() == 2 {
            self.reached.push("the third doubtful probe counts");
            return false;
        }
        let period = open_period(&policy, status.openings_in_a_row);
        fleet
            .excused
            .insert(client, period.map(|ms| self.now.plus_ms(ms)));
        self.reached.push("a doubtful probe does not count");
        true
    }

    /// Ends the probe with this permit. Returns whether its outcome counts.
    pub(super) fn ends_probe(&mut self, at: usize, permit: PermitId, outcomes: &[Outcome]) -> bool {
        let circuit = &mut self.circuits[at];
        let has_place = circuit.permits.iter().any(|(id, _)| *id == permit);
        circuit.permits.retain(|(id, _)| *id != permit);
        if circuit.running.remove(&permit).is_none() || has_place {
            return has_place;
        }
        let counts = self.has_level_9 && outcomes == [Outcome::Success];
        self.reached.push(if counts {
            "the success of an overdue probe counts"
        } else {
            "an overdue probe does not count"
        });
        counts
    }

    /// How long a probe has taken, by its deadline and the current `probe_timeout`. Without a
    /// place, it counts as at most two minutes.
    pub(super) fn probe_ms(&self, at: usize, permit: PermitId) -> Option<u64> {
        let circuit = &self.circuits[at];
        let until = *circuit.running.get(&permit)?;
        let timeout = self.policy_at(at).probe_timeout_ms;
        let used = if circuit.permits.contains(&(permit, until)) {
            timeout.saturating_sub(self.now.ms_until(until))
        } else {
            (timeout + until.ms_until(self.now)).min(timeout.max(120_000))
        };
        Some(used.min(circuit.status.changed_at.ms_until(self.now)))
    }
}
