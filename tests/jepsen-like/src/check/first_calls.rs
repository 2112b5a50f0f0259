//! Checks that the first call of a new client obeys the mode (G13).
//!
//! A client that reaches a node must not know less than that node, unless another node with a
//! quorum has answered, which can be behind by as much as G16 allows. So the call must obey a mode
//! that the circuit had at that revision or later. A client that reaches no node is not judged.

use std::collections::BTreeMap;

use brama_proto::v1;

use crate::findings::Findings;
use crate::ledger::SeenEvent;
use crate::speed::Speed as _;
use crate::time::Micros;

/// The first call of a new client, through a circuit that only a mode can open.
#[derive(Clone, Debug)]
pub(crate) struct FirstCall {
    pub(crate) circuit: v1::CircuitName,
    pub(crate) began: Micros,
    pub(crate) ended: Micros,
    pub(crate) is_rejected: bool,
    /// For each node, its revision before the call. `None`: it has not answered all the time.
    pub(crate) revisions: Vec<Option<u64>>,
    /// Whether one of those nodes had a quorum.
    pub(crate) had_quorum: bool,
}

/// The reason of each change of a mode is the time of its request. `max_age`: the limit of G16.
pub(crate) fn check(events: &BTreeMap<u64, SeenEvent>, calls: &[FirstCall], max_age: Micros) -> Findings {
    let mut findings = Findings::default();
    let changes: Vec<_> = events
        .values()
        .filter(|seen| seen.event.r#type() == v1::EventType::ModeChanged)
        .collect();
    let (mut judged, mut without_node, mut without_quorum) = (0, 0, 0);
    for call in calls
        .iter()
        .filter(|call| call.revisions.iter().any(Option::is_some))
    {
        let possible = possible_verdicts(&changes, call, max_age);
        findings.require(possible.contains(&call.is_rejected), "G13", || {
            format!("a new client has not obeyed the mode: {call:?}")
        });
        judged += 1;
        without_node += u32::from(call.revisions.contains(&None));
        without_quorum += u32::from(!call.had_quorum);
    }
    findings.checked(
        "G13",
        format!("{judged} first calls of new clients obeyed the mode: {without_node} while a node did not answer, {without_quorum} without a quorum"),
    );
    if judged == 0 {
        findings.missed("no new client reached a node");
    }
    findings
}

/// For each mode that the call may have obeyed, whether it rejects.
fn possible_verdicts(changes: &[&SeenEvent], call: &FirstCall, max_age: Micros) -> Vec<bool> {
    let mut possible = vec![false];
    for SeenEvent { event, arrived } in changes {
        let requested = event
            .reason
            .as_deref()
            .and_then(|time| time.parse::<Micros>().ok());
        if event.name.as_ref() != Some(&call.circuit) || requested > Some(call.ended) {
            continue;
        }
        let has_it = |revision: &Option<u64>| *revision >= Some(event.revision);
        let is_old = arrived + max_age <= call.began;
        // All nodes have the first mode before a client starts.
        let is_known = requested.is_none()
            || call.revisions.iter().all(has_it)
            || (is_old && call.revisions.iter().any(has_it));
        if is_known {
            possible.clear();
        }
        possible.push(event.new_state() == v1::State::Open);
    }
    possible
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::samples::mode_changed;
    use crate::circuits::name;
    use crate::controls::Mode;

    /// The verdicts that the check accepts. The mode is lifted at revision 2 and the time 100.
    fn accepted(began: Micros, revisions: [Option<u64>; 2]) -> Vec<bool> {
        let change = |revision, from, to, reason: Option<&str>| {
            let event = v1::Event {
                revision,
                name: Some(name(0)),
                reason: reason.map(str::to_owned),
                ..mode_changed(from, to, v1::State::Closed)
            };
            (revision, SeenEvent::new(event, 100))
        };
        let events = BTreeMap::from([
            change(1, Mode::Normal, Mode::ForcedOpen, None),
            change(2, Mode::ForcedOpen, Mode::Normal, Some("90")),
        ]);
        let call = |is_rejected| FirstCall {
            circuit: name(0),
            began,
            ended: began + 5,
            is_rejected,
            revisions: revisions.into(),
            had_quorum: false,
        };
        let holds = |is_rejected: &bool| check(&events, &[call(*is_rejected)], 50).count("G13") == 0;
        [false, true].into_iter().filter(holds).collect()
    }

    #[test]
    fn a_call_obeys_the_newest_mode_that_it_can_know() {
        assert_eq!(accepted(10, [None, Some(1)]), [true], "a silent node");
        assert_eq!(accepted(10, [None, None]), [false, true], "no node");
        assert_eq!(accepted(110, [Some(1), Some(2)]), [false, true], "as G16 allows");
        assert_eq!(accepted(110, [Some(2), Some(2)]), [false]);
        assert_eq!(
            accepted(150, [Some(1), Some(2)]),
            [false],
            "a node that is cut off"
        );
        assert_eq!(accepted(150, [Some(1), None]), [false, true], "only that node");
    }
}
