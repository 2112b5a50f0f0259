//! Tells the cluster about a recovery that this client saw while it was offline.
//!
//! The probes of the offline breaker have no permit, so their ordinary report cannot close the
//! fleet's circuit. If no further call came, the circuit would stay half-open and its incident
//! would not resolve. So the client sends one extra item when it is online again. See "Offline
//! probes" in docs/internals/mechanisms.md.

use std::time::Instant;

use brama_core::command::ReportItem;
use brama_core::report::OfflineCalls;

use super::failure_rule::Kind;
use super::gate::{Gate, Phase};
use super::outcomes::pending_item::PendingItem;
use super::outcomes::recorded::Outcomes;
use super::schedule::Urgency;
use super::ticket::{HeldPermit, Ticket};

/// What the extra item will say.
#[derive(Debug, Default)]
pub(super) struct LastOfflineCalls {
    /// When the last successful probe of the offline breaker began.
    probe_began: Option<Instant>,
    failure_ended: Option<Instant>,
    /// The successes from the first successful probe on. A failure resets the count.
    successes: u32,
    /// The generation for the item, while the item waits for a report.
    due: Option<u64>,
}

impl Gate {
    /// Remembers a call that ends now, if the circuit is offline without a suspension or a mode.
    pub(super) fn follow_offline_call(&mut self, call: Ticket, kind: Kind, now: Instant) {
        let is_offline = matches!(self.phase, Phase::Unknown | Phase::Offline) || self.probes.is_offline(now);
        let has_mode = self
            .offline
            .breaker(now)
            .map_or(self.view.has_mode, |breaker| breaker.has_mode);
        let counts = is_offline && !self.offline.is_suspended && !has_mode;
        let last = &mut self.offline_calls;
        if kind == Kind::Failure || (kind == Kind::Slow && call.is_probe()) {
            // An item that states a successful probe must state each later failure, also one that
            // ends after the cluster has returned.
            if counts || last.probe_began.is_some() {
                (last.failure_ended, last.successes) = (Some(now), 0);
            }
        } else if counts && kind == Kind::Success {
            if matches!(call.permit, HeldPermit::OfflineBreaker { permit: Some(_), .. }) {
                last.probe_began = last.probe_began.max(call.admitted_at);
            }
            last.successes = last.successes.saturating_add(last.probe_began.is_some().into());
        }
    }

    /// The cluster is back. It needs the item only if its circuit is not closed and has no mode.
    pub(super) fn end_offline_calls(&mut self) {
        let last = &mut self.offline_calls;
        if !matches!(self.phase, Phase::Open | Phase::HalfOpen) || self.view.has_mode {
            *last = LastOfflineCalls::default();
        } else if last.due.is_none() && last.probe_began.or(last.failure_ended).is_some() {
            last.due = Some(self.generation);
            self.announce(Urgency::AtOnce);
        }
    }

    pub(super) fn has_offline_item(&self) -> bool {
        self.offline_calls.due.is_some()
    }

    /// Removes the item if it is due. It has ages instead of times, because clocks differ.
    pub(super) fn take_offline_item(&mut self, now: Instant) -> Option<ReportItem> {
        let generation = self.offline_calls.due?;
        let last = std::mem::take(&mut self.offline_calls);
        let age_ms = |at| u64::try_from(now.saturating_duration_since(at).as_millis()).unwrap_or(u64::MAX);
        let mut item = PendingItem::new(Some(generation), None, Outcomes::default()).into_item(&self.name);
        item.details.get_or_insert_default().offline = Some(Box::new(OfflineCalls {
            probe_age_ms: last.probe_began.map(age_ms),
            failure_age_ms: last.failure_ended.map(age_ms),
            successes: last.successes,
        }));
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use brama_core::circuit::StateName;
    use brama_core::report::Outcome;

    use crate::admission::tests::{Test, closed, status};

    /// An offline circuit whose probe began 300 ms ago, and has succeeded.
    fn probed() -> Test {
        let mut circuit = closed(1, 1);
        circuit.on_status(&status(StateName::Open, 2, 2));
        circuit.gate.go_offline(circuit.now);
        circuit.pass(6000);
        let probe = circuit.admit();
        circuit.pass(300);
        circuit.end(probe, Outcome::Success);
        circuit.call(Outcome::Success);
        circuit
    }

    /// The generation, the probe's age and the failure's age of each extra item in the next report.
    fn reported(circuit: &mut Test) -> Vec<[Option<u64>; 3]> {
        let items = circuit.take_items().into_iter().filter_map(|item| {
            let calls = item.details?.offline?;
            Some([item.generation, calls.probe_age_ms, calls.failure_age_ms])
        });
        items.collect()
    }

    #[test]
    fn the_probe_is_reported_once_when_the_cluster_is_back() {
        let mut circuit = probed();
        assert!(reported(&mut circuit).is_empty() && !circuit.take_urgent());
        circuit.on_status(&status(StateName::HalfOpen, 3, 3));
        assert!(circuit.take_urgent());
        circuit.pass(20);
        assert_eq!(reported(&mut circuit), [[Some(3), Some(320), None]]);
        circuit.on_status(&status(StateName::HalfOpen, 3, 4));
        assert!(reported(&mut circuit).is_empty());
    }

    #[test]
    fn a_later_failure_is_reported_with_it() {
        let mut circuit = probed();
        circuit.call(Outcome::Failure);
        circuit.pass(50);
        circuit.on_status(&status(StateName::Open, 2, 2));
        assert_eq!(reported(&mut circuit), [[Some(2), Some(350), Some(50)]]);
    }

    #[test]
    fn the_successes_since_the_last_failure_are_counted() {
        for (outcomes, successes) in [
            (&[][..], 2),
            (&[Outcome::Failure], 0),
            (&[Outcome::Failure, Outcome::Success], 1),
        ] {
            let mut circuit = probed();
            for outcome in outcomes {
                circuit.call(*outcome);
            }
            circuit.on_status(&status(StateName::HalfOpen, 3, 3));
            let offline = circuit
                .take_items()
                .into_iter()
                .find_map(|item| item.details?.offline);
            assert_eq!(offline.unwrap().successes, successes);
        }
    }

    #[test]
    fn a_closed_circuit_and_another_cluster_get_nothing() {
        let (mut closed, mut replaced) = (probed(), probed());
        closed.on_status(&status(StateName::Closed, 4, 4));
        replaced.gate.accept_any_revision();
        for mut circuit in [closed, replaced] {
            circuit.on_status(&status(StateName::HalfOpen, 6, 6));
            assert!(reported(&mut circuit).is_empty());
        }
    }
}
