//! Checks that a bulk command changes exactly the circuits that match at its step, each at most
//! once, also if the command is sent several times.
//!
//! The events of a command name its reason. All circuits of a small cluster change in one step, so
//! the state right before the first event decides which of them match. A command without events
//! took effect at some moment between its request and its response.
//!
//! For some changes, only the rules of a circuit say whether anything changes: a reset forgets the
//! calls in a window. `linear` knows them, and checks these circuits.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::RangeInclusive;

use brama_proto::v1::{Cause, Event, EventType, State};

use super::underneath::{CircuitAt, Underneath};
use super::{Evidence, show};
use crate::circuits::CircuitIndex;
use crate::controls::{BulkChange, Mode, Selection};
use crate::findings::Findings;
use crate::history::{Action, Answer, Op, OpResult};
use crate::speed::Speed as _;

/// One step changes at most this many circuits. With more, the moment of each circuit is unknown.
const MAX_STEP: usize = 500;

/// The events that bulk commands caused.
pub(super) struct BulkEvents<'a> {
    /// By reason of the command, and by circuit: their revisions.
    by_reason: HashMap<&'a str, BTreeMap<CircuitIndex, Vec<u64>>>,
    revisions: HashSet<u64>,
}

impl<'a> BulkEvents<'a> {
    pub(super) fn of(evidence: &'a Evidence) -> Self {
        let mut all = Self {
            by_reason: HashMap::new(),
            revisions: HashSet::new(),
        };
        for op in evidence.ops.iter() {
            if let Action::Bulk { reason, .. } = &op.action {
                all.by_reason.insert(reason, BTreeMap::new());
            }
        }
        if all.by_reason.is_empty() {
            return all;
        }
        for (revision, seen) in &evidence.events {
            // Later events of a circuit can repeat the reason, but no request causes them.
            let is_caused = match seen.event.cause() {
                Cause::Manual => true,
                Cause::Request => {
                    super::checked_type(&seen.event) == EventType::Configured
                        && !super::policies::moves_only_layers(&seen.event)
                }
                _ => false,
            };
            let reason = seen.event.reason.as_deref().filter(|_| is_caused);
            if let Some(circuits) = reason.and_then(|reason| all.by_reason.get_mut(reason))
                && let Some(circuit) = evidence.circuit_of(&seen.event)
            {
                circuits.entry(circuit).or_default().push(*revision);
                all.revisions.insert(*revision);
            }
        }
        all
    }

    /// Whether a bulk command caused the event with this revision.
    pub(super) fn caused(&self, revision: u64) -> bool {
        self.revisions.contains(&revision)
    }

    /// The circuits that a command changed, each with its first event.
    pub(super) fn changed(&self, reason: &str) -> impl Iterator<Item = (CircuitIndex, u64)> {
        let circuits = self.by_reason.get(reason).into_iter().flatten();
        circuits.filter_map(|(circuit, revisions)| Some((*circuit, *revisions.first()?)))
    }

    /// The first event of a command for a circuit.
    pub(super) fn of_circuit(&self, reason: &str, circuit: CircuitIndex) -> Option<u64> {
        self.by_reason.get(reason)?.get(&circuit)?.first().copied()
    }

    /// The first and the last event of a command.
    pub(super) fn span(&self, reason: &str) -> Option<(u64, u64)> {
        let circuits = self.by_reason.get(reason)?;
        let all = || circuits.values().flatten().copied();
        Some((all().min()?, all().max()?))
    }
}

pub(super) fn check(evidence: &Evidence, underneath: &Underneath) -> Findings {
    let mut findings = Findings::default();
    let events = BulkEvents::of(evidence);
    let (mut commands, mut changed, mut repeated) = (0, 0, 0);
    for op in evidence.ops.iter() {
        let Action::Bulk {
            selection,
            change,
            reason,
        } = &op.action
        else {
            continue;
        };
        let command = Command {
            op,
            selection,
            change,
            events: &events.by_reason[reason.as_str()],
            evidence,
            underneath,
        };
        command.check_events(&mut findings);
        command.check_selection(events.span(reason), &mut findings);
        commands += 1;
        changed += command.events.len();
        repeated += command.check_repeated(&mut findings);
    }
    if commands > 0 {
        findings.checked(
            "G14",
            format!("{commands} bulk commands changed exactly the circuits that match, {changed} in all; {repeated} were sent again and changed nothing"),
        );
    }
    if evidence.kinds.contains(&"bulk") && changed == 0 {
        findings.missed("no bulk command changed a circuit");
    }
    findings
}

/// A bulk command with its effects.
struct Command<'a> {
    op: &'a Op,
    selection: &'a Selection,
    change: &'a BulkChange,
    events: &'a BTreeMap<CircuitIndex, Vec<u64>>,
    evidence: &'a Evidence,
    underneath: &'a Underneath,
}

impl Command<'_> {
    /// Checks each circuit that changed.
    fn check_events(&self, findings: &mut Findings) {
        let id = self.op.id;
        let is_refused = matches!(self.op.outcome, OpResult::Refused(_));
        findings.require(!is_refused || self.events.is_empty(), "G14", || {
            format!(
                "bulk command {id} was refused, but changed circuits {:?}",
                self.events.keys()
            )
        });
        for (circuit, revisions) in self.events {
            findings.require(revisions.len() == 1, "G14", || {
                format!("bulk command {id} changed circuit {circuit} at {revisions:?}, not once")
            });
            for revision in revisions {
                let event = &*self.evidence.events[revision].event;
                let before = self.underneath.at(*circuit, revision - 1);
                let matches = self.selects(*circuit, before) && self.can_change(before);
                findings.require(matches && self.is_expected(event), "G14", || {
                    format!(
                        "bulk command {id} ({:?}) must not change {before:?}: {}",
                        self.op.action,
                        show(event)
                    )
                });
            }
        }
    }

    /// Checks the circuits that did not change, and the numbers in the response.
    fn check_selection(&self, span: Option<(u64, u64)>, findings: &mut Findings) {
        let answer = match &self.op.outcome {
            OpResult::Ok(Answer::Bulk {
                at,
                matched,
                changed,
                refused,
            }) => Some((*at, [*matched, *changed, *refused])),
            _ => None,
        };
        let is_one_step = self.evidence.circuits.len() <= MAX_STEP;
        // The revisions at which the circuits can have been examined.
        let examined: RangeInclusive<u64> = match (span, answer) {
            (Some((first, _)), _) if is_one_step => first - 1..=first - 1,
            (_, Some((at, _))) => self.op.floor..=at,
            // It is unknown whether the command took effect.
            _ => return,
        };
        let id = self.op.id;
        let (mut always, mut possible) = (0, 0);
        for (circuit, _) in self.evidence.circuits.iter() {
            let moments = || {
                self.underneath
                    .between(circuit, *examined.start(), *examined.end())
            };
            possible += u64::from(moments().any(|circuit_at| self.selects(circuit, circuit_at)));
            always += u64::from(moments().all(|circuit_at| self.selects(circuit, circuit_at)));
            let must_change = moments().all(|at| self.selects(circuit, at) && self.must_change(at));
            findings.require(!must_change || self.events.contains_key(&circuit), "G14", || {
                format!(
                    "bulk command {id} ({:?}) did not change circuit {circuit}, which was {:?} at {examined:?}",
                    self.op.action,
                    moments().next().flatten()
                )
            });
        }
        let Some((_, [matched, changed, refused])) = answer else {
            return;
        };
        let fits = changed == self.events.len() as u64
            && (always..=possible).contains(&matched)
            && changed + refused <= matched;
        findings.require(fits, "G14", || {
            format!(
                "bulk command {id} says that {matched} circuits matched, {changed} changed and {refused} were refused, but {} changed, and {always} to {possible} matched",
                self.events.len()
            )
        });
    }

    /// Checks that the command had the same result when it was sent again. Returns how often.
    fn check_repeated(&self, findings: &mut Findings) -> usize {
        let numbers = |outcome: &OpResult| match outcome {
            OpResult::Ok(Answer::Bulk {
                matched,
                changed,
                refused,
                ..
            }) => Some([*matched, *changed, *refused]),
            _ => None,
        };
        let again: Vec<_> = self.op.again.iter().filter_map(numbers).collect();
        if let Some(first) = numbers(&self.op.outcome) {
            findings.require(again.iter().all(|again| *again == first), "G14", || {
                format!(
                    "bulk command {} had the result {first:?}, and {again:?} when it was sent again",
                    self.op.id
                )
            });
        }
        again.len()
    }

    fn selects(&self, circuit: CircuitIndex, at: Option<CircuitAt>) -> bool {
        let name = &self.evidence.circuits.get(circuit).name;
        at.is_some_and(|at| {
            self.selection.matches_circuit(circuit, name)
                && self.selection.matches_state(at.obeyed(), at.mode)
        })
    }

    /// Whether the command changes a selected circuit in any case.
    fn must_change(&self, at: Option<CircuitAt>) -> bool {
        let Some(at) = at else { return false };
        let is_closed = at.state == i32::from(State::Closed);
        match self.change {
            BulkChange::Open { .. } => true,
            BulkChange::Close | BulkChange::Reset => !is_closed,
            BulkChange::SetMode { mode, .. } => *mode != Mode::Normal || at.mode != Mode::Normal,
            BulkChange::Configure { .. } => false,
        }
    }

    /// Whether the command can change a selected circuit.
    fn can_change(&self, at: Option<CircuitAt>) -> bool {
        match self.change {
            BulkChange::SetMode { .. } => self.must_change(at),
            _ => true,
        }
    }

    fn is_expected(&self, event: &Event) -> bool {
        let expected = match self.change {
            BulkChange::Open { .. } => EventType::CircuitOpened,
            BulkChange::Close => EventType::CircuitClosed,
            BulkChange::Reset => EventType::CircuitReset,
            BulkChange::SetMode { .. } => EventType::ModeChanged,
            BulkChange::Configure { .. } => EventType::Configured,
        };
        event.r#type() == expected
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::samples::{Sample, mode_changed, opened_by_hand};
    use crate::circuits::name;

    /// Two circuits: the first without a scope, the second with one.
    fn sample(selection: Selection, change: BulkChange) -> Sample {
        let mut sample = Sample::new(2);
        sample.register(0);
        sample.event_of(Event {
            name: Some(name(1)),
            r#type: EventType::Registration.into(),
            new_state: State::Closed.into(),
            generation: 1,
            ..Event::default()
        });
        sample.bulk("bulk-1", selection, change);
        sample.last_op().floor = 2;
        sample
    }

    fn opened(circuit: CircuitIndex) -> Event {
        Event {
            name: Some(name(circuit)),
            ..opened_by_hand("bulk-1", 0, 1000)
        }
    }

    fn answer(sample: &mut Sample, [matched, changed]: [u64; 2]) {
        sample.last_op().outcome = OpResult::Ok(Answer::Bulk {
            at: 9,
            matched,
            changed,
            refused: 0,
        });
    }

    fn broken(sample: &Sample) -> usize {
        let evidence = sample.evidence();
        let underneath = Underneath::of(&evidence);
        check(&underneath.evidence, &underneath).count("G14")
    }

    const OPEN: BulkChange = BulkChange::Open { expiry_ms: None };

    #[test]
    fn exactly_the_circuits_that_match_change() {
        let found = |changed: &[CircuitIndex]| {
            let scope = Selection {
                scope: Some("fl*".into()),
                ..Selection::default()
            };
            let mut sample = sample(scope, OPEN);
            changed
                .iter()
                .for_each(|circuit| sample.event_of(opened(*circuit)));
            answer(&mut sample, [1, changed.len() as u64]);
            broken(&sample)
        };
        assert_eq!(found(&[1]), 0);
        assert!(found(&[0]) > 0, "another circuit");
        assert!(found(&[0, 1]) > 0, "one more");
        assert!(found(&[]) > 0, "none");
    }

    #[test]
    fn each_circuit_changes_at_most_once() {
        let mut sample = sample(Selection::default(), OPEN);
        assert_eq!(broken(&sample), 0, "it is unknown whether it took effect");
        sample.event_of(opened(0));
        assert_eq!(broken(&sample), 1, "only one of two");
        sample.event_of(opened(1));
        assert_eq!(broken(&sample), 0);
        sample.event_of(opened(0));
        assert_eq!(broken(&sample), 1, "twice");
    }

    #[test]
    fn a_repeated_command_has_the_same_result() {
        let mut sample = sample(Selection::default(), OPEN);
        sample.event_of(opened(0));
        sample.event_of(opened(1));
        answer(&mut sample, [2, 2]);
        let op = sample.last_op();
        op.again = vec![op.outcome.clone()];
        assert_eq!(broken(&sample), 0);
        sample.last_op().again = vec![OpResult::Ok(Answer::Bulk {
            at: 20,
            matched: 2,
            changed: 0,
            refused: 0,
        })];
        assert_eq!(broken(&sample), 1);
    }

    #[test]
    fn the_state_right_before_the_command_decides() {
        let found = |changed: &[CircuitIndex], numbers| {
            let open = Selection {
                states: vec![State::Open.into()],
                ..Selection::default()
            };
            let mut sample = sample(
                open,
                BulkChange::SetMode {
                    mode: Mode::ForcedClosed,
                    duration_ms: None,
                },
            );
            sample.event(opened_by_hand("open-1", 0, 1000));
            for circuit in changed {
                let state = if *circuit == 0 { State::Open } else { State::Closed };
                sample.event_of(Event {
                    name: Some(name(*circuit)),
                    reason: Some("bulk-1".into()),
                    ..mode_changed(Mode::Normal, Mode::ForcedClosed, state)
                });
            }
            answer(&mut sample, numbers);
            broken(&sample)
        };
        assert_eq!(found(&[0], [1, 1]), 0);
        assert!(found(&[1], [1, 1]) > 0, "it was closed");
        assert!(found(&[0], [2, 1]) > 0, "only one matched");
        // The command can have taken effect before the circuit opened.
        assert_eq!(found(&[], [0, 0]), 0);
    }
}
