//! Compares the views of `Fleet.Watch` with the events.

use brama_proto::v1::{Admit, EventType, State};

use super::Evidence;
use crate::circuits::CircuitIndex;
use crate::findings::Findings;
use crate::ledger::SeenEvent;

/// A view that a stream has sent.
#[derive(Clone, Debug)]
pub struct HeldView {
    /// The circuit.
    pub circuit: CircuitIndex,
    /// The revision of the view, and each later one at which the stream had sent all changes.
    /// Between two of them, a stream may skip a change that is undone, such as a short mode.
    pub revisions: Vec<u64>,
    /// What clients do, the state, and the generation. `None`: the circuit is missing.
    pub shown: Option<(Admit, State, u64)>,
}

/// Checks that each view is right at all its revisions.
pub fn check(evidence: &Evidence, views: &[HeldView]) -> Findings {
    let mut findings = Findings::default();
    let circuits = evidence.by_circuit();
    for view in views {
        let events = &circuits[view.circuit].1;
        for revision in &view.revisions {
            let known = events.partition_point(|seen| seen.event.revision <= *revision);
            let expected = events[..known].last().and_then(|seen| after(seen));
            findings.require(view.shown == expected, "G7", || {
                format!(
                    "a stream had {:?} for circuit {} at revision {revision}, but the events say {expected:?}",
                    view.shown, view.circuit
                )
            });
        }
    }
    if views.iter().all(|view| view.shown.is_none()) {
        findings.inconclusive("no stream sent the view of a circuit");
    }
    findings.checked(
        "G7",
        format!("{} views agree with the events, and miss no change", views.len()),
    );
    findings
}

fn after(SeenEvent { event, .. }: &SeenEvent) -> Option<(Admit, State, u64)> {
    let admit = match (event.r#type(), event.new_state()) {
        (EventType::ConnectionUnregistered | EventType::ConnectionRemoved, _) => return None,
        (_, State::Open) => Admit::None,
        (_, State::HalfOpen) => Admit::Ask,
        _ => Admit::All,
    };
    Some((admit, event.new_state(), event.generation))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::samples::{Sample, mode_changed, opened_by_hand};
    use crate::controls::Mode;

    #[test]
    fn a_wrong_view_and_a_missed_change_are_found() {
        let mut sample = Sample::new(1);
        sample.register(0);
        sample.event(opened_by_hand("a", 0, 1000));
        let found = |revisions: &[u64], shown| {
            let view = HeldView {
                circuit: 0,
                revisions: revisions.to_vec(),
                shown,
            };
            check(&sample.evidence(), &[view]).count("G7")
        };
        let closed = |generation| Some((Admit::All, State::Closed, generation));
        assert_eq!(found(&[0], None) + found(&[1], closed(1)), 0);
        assert_eq!(found(&[1], None), 1);
        assert_eq!(found(&[1], closed(2)), 1);
        assert_eq!(found(&[1, 2], closed(1)), 1);
    }

    #[test]
    fn a_stream_may_skip_a_mode_that_has_ended_before_its_next_message() {
        let mut sample = Sample::new(1);
        sample.register(0);
        sample.event(mode_changed(Mode::Normal, Mode::ForcedOpen, State::Closed));
        sample.event(mode_changed(Mode::ForcedOpen, Mode::Normal, State::Closed));
        let found = |revisions| {
            let view = HeldView {
                circuit: 0,
                revisions,
                shown: Some((Admit::All, State::Closed, 1)),
            };
            check(&sample.evidence(), &[view]).count("G7")
        };
        assert_eq!((found(vec![1, 3]), found(vec![1, 2, 3])), (0, 1));
    }
}
