//! Remembers the newest mode, such as `forced_open`, that any node has reported for a circuit.
//!
//! The client ignores the views of a node without a quorum, because they can be far out of date. A
//! mode is an operator's order and rarely changes, so the offline breaker still obeys the last
//! known one. See "Last known mode" in docs/internals/protocol.md.

use std::time::Instant;

use super::gate::{Gate, Phase};
use super::view::{CachedView, KnownStatus, View};

#[derive(Debug, Default)]
pub(super) struct LastKnownMode {
    revision: u64,
    /// The status that has the mode. `None`: the circuit has no mode.
    status: Option<KnownStatus>,
}

impl Gate {
    /// Takes only the mode of a view, from a node that need not have a quorum.
    pub(crate) fn on_mode(&mut self, view: &View, now: Instant) {
        let CachedView { revision, status, .. } = CachedView::of(view, now);
        if revision <= self.last_known_mode.revision.max(self.view.revision) {
            return;
        }
        let status = status.filter(|status| status.mode_id().is_some()).map(|status| {
            // A known mode keeps its end, because the clock of a node without a quorum can be
            // behind.
            let known = self
                .newest_status()
                .filter(|known| known.mode_id() == status.mode_id());
            known.cloned().unwrap_or(status)
        });
        self.last_known_mode = LastKnownMode { revision, status };
        self.follow_mode(now);
    }

    /// Each node has failed or has no quorum. Calls stop waiting for a view only if the circuit has
    /// a mode, because an election can still bring one.
    pub(crate) fn on_no_quorum(&mut self, now: Instant) {
        if self.phase == Phase::Unknown && self.newest_status().and_then(KnownStatus::mode_id).is_some() {
            self.go_offline(now);
        }
    }

    /// Gives the offline breaker the mode of the current view or, without one, the last known mode.
    pub(super) fn follow_mode(&mut self, now: Instant) {
        let status = match self.phase {
            Phase::Unknown | Phase::Offline => self.newest_status().cloned(),
            _ => self.view.status.clone(),
        };
        if let Some(breaker) = self.offline.breaker(now) {
            self.effects.wakes |= breaker.follow_mode(status.as_ref());
        }
    }

    /// The status of the last known mode or of the cached view, whichever has the higher revision.
    fn newest_status(&self) -> Option<&KnownStatus> {
        match self.last_known_mode.revision > self.view.revision {
            true => self.last_known_mode.status.as_ref(),
            false => self.view.status.as_ref(),
        }
    }
}

#[cfg(test)]
mod tests {
    use brama_core::circuit::StateName;
    use brama_core::command::query::CircuitStatus;
    use brama_core::report::Outcome;
    use brama_core::status::mode::{Mode, ModeStatus, UnderlyingState};

    use crate::admission::tests::{TIME, Test, closed, status, view};
    use crate::admission::{Next, OnUnreachable};
    use crate::types::call_error::RejectionCause;

    /// The status of a circuit that is forced open for a minute.
    fn forced_open(revision: u64) -> CircuitStatus {
        let mode = ModeStatus {
            mode: Mode::ForcedOpen,
            set_at: TIME,
            ends_at: Some(TIME.plus_ms(60_000)),
            reason: None,
            caller: Default::default(),
            underlying: UnderlyingState {
                state: StateName::Closed,
                opened_at: None,
                expires_at: None,
                changed_at: TIME,
            },
            replaced: Vec::new(),
        };
        CircuitStatus {
            mode: Some(Box::new(mode)),
            ..status(StateName::Open, 1, revision)
        }
    }

    fn receive(circuit: &mut Test, status: &CircuitStatus) {
        circuit.gate.on_mode(&view(status), circuit.now);
    }

    #[test]
    fn a_waiting_call_gets_the_mode_only_when_no_quorum_is_found() {
        // The wait for a view ends in two ways: it runs out after 1 s, or no node has a quorum.
        let ends: [fn(&mut Test); 2] = [|it| it.pass(1000), |it| it.gate.on_no_quorum(it.now)];
        for end in ends {
            let mut circuit = Test::new(OnUnreachable::default());
            let mut wait = circuit.wait();
            circuit.gate.on_no_quorum(circuit.now);
            receive(&mut circuit, &forced_open(5));
            assert!(matches!(circuit.poll(&mut wait), Next::Wait(_)));
            end(&mut circuit);
            let next = circuit.poll(&mut wait);
            assert!(matches!(next, Next::Decided(Err(it)) if it.cause == RejectionCause::Forced));
        }
    }

    #[test]
    fn the_highest_revision_sets_and_lifts_the_mode_and_nothing_else() {
        let mut circuit = closed(1, 5);
        circuit.gate.go_offline(circuit.now);
        receive(&mut circuit, &forced_open(4));
        circuit.call(Outcome::Success);
        receive(&mut circuit, &forced_open(7));
        receive(&mut circuit, &status(StateName::Closed, 1, 6));
        assert_eq!(circuit.reject().cause, RejectionCause::Forced);
        receive(&mut circuit, &status(StateName::Open, 2, 8));
        assert!(!circuit.admit().is_probe());
    }

    #[test]
    fn a_mode_keeps_its_end_when_it_is_received_again() {
        let mut circuit = closed(1, 1);
        circuit.on_status(&forced_open(2));
        circuit.gate.go_offline(circuit.now);
        circuit.pass(59_000);
        receive(&mut circuit, &forced_open(3));
        circuit.reject();
        circuit.pass(1001);
        receive(&mut circuit, &forced_open(4));
        circuit.admit();
    }

    #[test]
    fn a_newer_view_and_another_cluster_replace_the_mode() {
        for (revision, is_replaced, passes) in [(4, false, false), (6, false, true), (4, true, true)] {
            let mut circuit = closed(1, 1);
            receive(&mut circuit, &forced_open(5));
            if is_replaced {
                circuit.gate.accept_any_revision();
            }
            circuit.on_status(&status(StateName::Closed, 1, revision));
            circuit.call(Outcome::Success);
            circuit.gate.go_offline(circuit.now);
            assert_eq!(circuit.decide().unwrap().is_ok(), passes);
        }
    }
}
