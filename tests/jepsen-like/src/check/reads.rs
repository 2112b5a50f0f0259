//! Checks that reads show exactly the state that the events up to their revision describe.
//!
//! - A linearizable read contains everything that was acknowledged before it began.
//! - A read that requests a revision contains that revision.
//! - A local read contains at least what the same node showed before.
//! - No read contains an operation that began after the read was answered.

use std::collections::{BTreeMap, HashMap};

use brama_proto::v1::{Cause, Event, EventType, State};

use super::Evidence;
use super::effects::named_item;
use super::outcomes::totals_of;
use super::underneath::Underneath;
use crate::circuits::{CircuitIndex, Circuits};
use crate::controls::Mode;
use crate::findings::Findings;
use crate::history::{Action, Answer, Item, Level, Op, OpResult, ShownCircuit, ShownMode, Totals};
use crate::ledger::SeenEvent;
use crate::time::Micros;

pub(super) fn check(evidence: &Evidence, underneath: &Underneath) -> Findings {
    let mut findings = Findings::default();
    let circuits = evidence.by_circuit();
    let expected = ExpectedStates {
        totals: circuits.iter().map(|(_, events)| totals(events)).collect(),
        circuits,
        batches: batches(&evidence.ops),
        all: &evidence.circuits,
        underneath,
    };
    let causes = causes(evidence);
    let mut nodes = Nodes::default();
    let (mut linearizable, mut others, mut writes) = (0, 0, 0);
    for op in evidence.ops.iter() {
        let OpResult::Ok(answer) = &op.outcome else {
            continue;
        };
        match (&op.action, answer) {
            (Action::Status { level, .. } | Action::Available { level, .. } | Action::List { level }, _) => {
                let (node, at) = match answer {
                    Answer::Status(shown) => (shown.node, shown.at),
                    Answer::Available { node, at, .. } | Answer::Listed { node, at, .. } => (*node, *at),
                    _ => continue,
                };
                let least = match level {
                    Level::Linearizable => op.floor,
                    Level::Local => 0,
                    Level::AtLeast(revision) => *revision,
                };
                if *level == Level::Linearizable {
                    linearizable += 1;
                } else {
                    others += 1;
                }
                findings.require(at >= least, "G2", || {
                    format!(
                        "read {} ({level:?}) shows revision {at}, but must contain revision {least}",
                        op.id
                    )
                });
                check_not_from_the_future(op, at, &causes, &mut findings);
                nodes.add(node, op, at);
                expected.check(op, answer, &mut findings);
            }
            (Action::Register { .. }, Answer::Registered { .. }) | (_, Answer::ModeSet(_)) => {
                expected.check(op, answer, &mut findings);
            }
            (_, Answer::Bulk { at, .. }) => {
                writes += 1;
                findings.require(*at >= op.floor, "G2", || {
                    format!(
                        "bulk command {} was done at revision {at}, before {}",
                        op.id, op.floor
                    )
                });
            }
            // A write is applied after everything that was acknowledged before it began.
            (_, Answer::Changed { revision, .. } | Answer::Reported { revision, .. }) => {
                writes += 1;
                expected.check(op, answer, &mut findings);
                let changes = match answer {
                    Answer::Reported { items, .. } => !items.iter().all(|item| item.is_not_found()),
                    _ => true,
                };
                findings.require(*revision > op.floor || (!changes && *revision == op.floor), "G2", || {
                    format!(
                        "operation {} took effect at revision {revision}, but {} was acknowledged before it began",
                        op.id, op.floor
                    )
                });
            }
            _ => {}
        }
    }
    nodes.check(&mut findings);
    findings.checked(
        "G2",
        format!("{linearizable} linearizable reads and {writes} writes contain all that was acknowledged before; {others} other reads are as fresh as requested"),
    );
    findings
}

/// When the operation that caused each event was sent, by revision.
fn causes(evidence: &Evidence) -> BTreeMap<u64, Micros> {
    let mut by_name: HashMap<&str, Micros> = HashMap::new();
    for op in evidence.ops.iter() {
        let name = match &op.action {
            Action::Open { reason, .. }
            | Action::Close { reason, .. }
            | Action::Reset { reason, .. }
            | Action::SetMode { reason, .. }
            | Action::Bulk { reason, .. }
            | Action::Unregister { reason, .. } => reason,
            action => match action.batch() {
                Some((batch, _)) => batch,
                None => continue,
            },
        };
        by_name.insert(name, op.started);
    }
    let of = |seen: &SeenEvent| {
        let event = &*seen.event;
        let reason = event.reason.as_deref();
        let name = named_item(event).map(|(batch, _)| batch).or(reason)?;
        Some((event.revision, *by_name.get(name)?))
    };
    evidence.events.values().filter_map(of).collect()
}

fn check_not_from_the_future(op: &Op, at: u64, causes: &BTreeMap<u64, Micros>, findings: &mut Findings) {
    if let Some((revision, sent)) = causes.range(..=at).next_back() {
        findings.require(*sent <= op.ended, "G9", || {
            format!(
                "read {} was answered at {}, but contains revision {revision}, whose operation was sent at {sent}",
                op.id, op.ended
            )
        });
    }
}

/// The reads of each node: start, end, revision and operation.
#[derive(Default)]
struct Nodes(BTreeMap<u64, Vec<(Micros, Micros, u64, usize)>>);

impl Nodes {
    fn add(&mut self, node: u64, op: &Op, at: u64) {
        self.0
            .entry(node)
            .or_default()
            .push((op.started, op.ended, at, op.id));
    }

    /// Checks that no node shows an older revision than it showed before.
    fn check(mut self, findings: &mut Findings) {
        for (node, reads) in &mut self.0 {
            let mut by_end = reads.clone();
            by_end.sort_by_key(|(_, ended, ..)| *ended);
            reads.sort_unstable();
            let mut ended = by_end.into_iter().peekable();
            let mut most = 0;
            for (started, _, at, id) in reads.iter() {
                while let Some((_, _, shown, _)) = ended.next_if(|(_, ended, ..)| ended < started) {
                    most = most.max(shown);
                }
                findings.require(*at >= most, "G2", || {
                    format!("read {id}: node {node} shows revision {at}, but showed {most} before")
                });
            }
        }
    }
}

/// The states of all circuits, taken from their events.
struct ExpectedStates<'a> {
    circuits: Vec<(CircuitIndex, Vec<&'a SeenEvent>)>,
    /// The totals after each of these events.
    totals: Vec<Vec<Totals>>,
    batches: HashMap<&'a str, &'a [Item]>,
    all: &'a Circuits,
    underneath: &'a Underneath,
}

impl ExpectedStates<'_> {
    fn check(&self, op: &Op, answer: &Answer, findings: &mut Findings) {
        match (&op.action, answer) {
            (Action::Status { circuit, .. }, Answer::Status(shown)) => {
                self.check_shown(op, *circuit, shown, shown.at, findings);
            }
            // The answer to a write shows the circuit after this write. The log can be longer by
            // then.
            (
                Action::Open { circuit, .. } | Action::Close { circuit, .. } | Action::Reset { circuit, .. },
                Answer::Changed { circuit: shown, .. },
            )
            | (Action::SetMode { circuit, .. }, Answer::ModeSet(shown))
            | (Action::Register { circuit, .. }, Answer::Registered { circuit: shown, .. }) => {
                self.check_shown(op, *circuit, shown, shown.revision, findings);
            }
            (Action::List { .. }, Answer::Listed { at, circuits, .. }) => {
                for (circuit, shown) in circuits {
                    self.check_shown(op, *circuit, shown, shown.at, findings);
                }
                for (circuit, _) in &self.circuits {
                    let is_listed = circuits.iter().any(|(listed, _)| listed == circuit);
                    findings.require(is_listed == self.last(*circuit, *at).is_some(), "G2", || {
                        format!(
                            "list {} at revision {at} {} circuit {circuit}, against the events",
                            op.id,
                            if is_listed { "has" } else { "lacks" }
                        )
                    });
                }
            }
            (
                Action::Available { circuit, .. },
                Answer::Available {
                    at,
                    available,
                    state,
                    generation,
                    ..
                },
            ) => {
                let expected = self
                    .last(*circuit, *at)
                    .map(|seen| (seen.event.new_state, seen.event.generation));
                // `linear` checks the number of valid permits.
                let fits = match State::try_from(*state) {
                    Ok(State::Closed) => *available,
                    Ok(State::Open) => !*available,
                    _ => true,
                };
                findings.require(fits && expected == Some((*state, *generation)), "G2", || {
                    format!("read {} shows {answer:?}, but the events say {expected:?}", op.id)
                });
            }
            _ => {}
        }
    }

    fn check_shown(
        &self,
        op: &Op,
        circuit: CircuitIndex,
        shown: &ShownCircuit,
        at: u64,
        findings: &mut Findings,
    ) {
        let (kind, id) = (op.action.kind(), op.id);
        let (Some(seen), Some(totals)) = (self.last(circuit, at), self.totals(circuit, at)) else {
            findings.broken(
                "G2",
                format!("{kind} {id} shows a circuit that was not registered: {shown:?}"),
            );
            return;
        };
        // If an item closed the circuit, the rules of the circuit decide which of its failures came
        // after that.
        let is_closing = closes(&seen.event);
        let failure_count = if is_closing && shown.failure_count == 0 && self.all.has_rules(circuit) {
            0
        } else {
            failure_count(seen, &self.batches)
        };
        let known = self.underneath.at(circuit, seen.event.revision);
        let known = known.filter(|known| known.mode != Mode::Normal);
        let mode = known.map(|known| ShownMode {
            mode: known.mode,
            state: known.state,
            // `linear` checks the others.
            ..shown.mode.clone().unwrap_or_else(|| ShownMode::new(known.mode))
        });
        let expected = ShownCircuit {
            mode,
            revision: seen.event.revision,
            state: seen.event.new_state,
            generation: seen.event.generation,
            failure_count,
            openings_in_a_row: seen.event.openings_in_a_row,
            totals,
            ..shown.clone()
        };
        findings.require(expected == *shown, "G2", || {
            format!("{kind} {id} shows {shown:?}, but the events say {expected:?}")
        });
    }

    fn totals(&self, circuit: CircuitIndex, at: u64) -> Option<Totals> {
        let (_, events) = self.circuits.get(circuit)?;
        let before = events.partition_point(|seen| seen.event.revision <= at);
        self.totals.get(circuit)?.get(before.checked_sub(1)?).copied()
    }

    /// The last event of the circuit up to a revision; `None` if it is not registered at that
    /// revision.
    fn last(&self, circuit: CircuitIndex, at: u64) -> Option<&SeenEvent> {
        let (_, events) = self.circuits.get(circuit)?;
        let before = events.partition_point(|seen| seen.event.revision <= at);
        let seen = events.get(before.checked_sub(1)?)?;
        let is_gone = matches!(
            seen.event.r#type(),
            EventType::ConnectionUnregistered | EventType::ConnectionRemoved
        );
        (!is_gone).then_some(*seen)
    }
}

/// The totals of a circuit since its registration, after each of its events.
fn totals(events: &[&SeenEvent]) -> Vec<Totals> {
    let mut totals = Totals::default();
    let after = events.iter().enumerate().map(|(n, seen)| {
        if seen.event.r#type() == EventType::Registration {
            totals = Totals::default();
        }
        let next = events.get(n + 1).map(|seen| &*seen.event);
        totals = totals.plus(&totals_of(&seen.event, next));
        totals
    });
    after.collect()
}

/// Consecutive failures after an event, once the whole batch is applied.
///
/// The event contains them, with one exception: an item without a generation can close a half-open
/// circuit with its successes and continue in the closed one. The closing event then says 0, and no
/// event counts the remaining failures of the item.
fn failure_count(seen: &SeenEvent, batches: &HashMap<&str, &[Item]>) -> u32 {
    let event = &*seen.event;
    let closing = closes(event) && event.cause() == Cause::Probe;
    let item = named_item(event)
        .and_then(|(batch, item)| batches.get(batch)?.get(item.parse::<usize>().ok()?))
        .filter(|item| closing && item.generation.is_none());
    match item {
        Some(item) => {
            let last = item.outcomes.chars().rev().take_while(|outcome| *outcome != 'S');
            let trailing = last.filter(|outcome| *outcome == 'F');
            u32::try_from(trailing.count()).unwrap_or(u32::MAX)
        }
        None => event.failure_count,
    }
}

/// Whether a circuit closes, also underneath a mode.
fn closes(event: &Event) -> bool {
    matches!(event.r#type(), EventType::CircuitClosed | EventType::ShadowClosed)
}

fn batches(ops: &[Op]) -> HashMap<&str, &[Item]> {
    ops.iter().filter_map(|op| op.action.batch()).collect()
}

#[cfg(test)]
mod tests {
    use brama_proto::v1::State;

    use super::*;
    use crate::check::samples::{Sample, mode_changed, opened_by_hand, outcome, shown};

    fn check(evidence: &Evidence) -> Findings {
        super::check(evidence, &Underneath::of(evidence))
    }

    fn read(floor: u64, shown: ShownCircuit) -> Findings {
        let mut sample = Sample::new(1);
        sample.register(0);
        sample.event(opened_by_hand("open-1", 0, 1000));
        sample.op(status(Level::Linearizable), OpResult::Ok(Answer::Status(shown)));
        sample.last_op().floor = floor;
        check(&sample.evidence())
    }

    fn status(level: Level) -> Action {
        Action::Status { circuit: 0, level }
    }

    fn open_at(at: u64) -> ShownCircuit {
        ShownCircuit {
            at,
            revision: 2,
            openings_in_a_row: 1,
            ..shown(State::Open.into(), 2)
        }
    }

    #[test]
    fn a_fresh_and_correct_read_is_accepted() {
        assert_eq!(read(2, open_at(2)).count("G2"), 0);
        assert_eq!(
            read(2, open_at(7)).count("G2"),
            0,
            "later events belong to other circuits"
        );
    }

    #[test]
    fn a_stale_read_is_found() {
        assert_eq!(read(3, open_at(2)).count("G2"), 1);
    }

    #[test]
    fn a_read_that_differs_from_the_events_is_found() {
        assert_eq!(read(0, open_at(1)).count("G2"), 1, "not open yet");
        let wrong = ShownCircuit {
            failure_count: 3,
            ..open_at(2)
        };
        assert_eq!(read(0, wrong).count("G2"), 1);
    }

    #[test]
    fn totals_are_the_sum_of_the_events_since_the_registration() {
        let sample = |successes, failures| {
            let mut sample = Sample::new(1);
            let batch = sample.report("SSF", None);
            sample.register(0);
            let mut counted = |kind, count, failure_count| {
                sample.event(Event {
                    count,
                    failure_count,
                    generation: 1,
                    new_state: State::Closed.into(),
                    ..outcome(kind, 0, &batch)
                });
            };
            counted(EventType::Success, 2, 0);
            counted(EventType::Failure, 1, 1);
            let shown = ShownCircuit {
                at: 3,
                revision: 3,
                failure_count: 1,
                totals: Totals {
                    successes,
                    failures,
                    ..Totals::default()
                },
                ..shown(State::Closed.into(), 1)
            };
            sample.op(status(Level::Linearizable), OpResult::Ok(Answer::Status(shown)));
            check(&sample.evidence()).count("G2")
        };
        assert_eq!(sample(2, 1), 0);
        assert_eq!(sample(3, 1), 1, "counted twice");
        assert_eq!(sample(2, 0), 1, "lost");
    }

    #[test]
    fn failures_after_a_closing_in_the_same_item_are_expected() {
        let closed_by = |outcomes: &str, generation, failure_count| {
            let mut sample = Sample::new(1);
            let batch = sample.report(outcomes, Some(1));
            if let Action::Report { items, .. } = &mut sample.last_op().action {
                items[0].generation = generation;
            }
            let closing = Event {
                r#type: EventType::CircuitClosed.into(),
                cause: Cause::Probe.into(),
                ..outcome(EventType::Success, 0, &batch)
            };
            sample.event(closing);
            let shown = ShownCircuit {
                at: 1,
                revision: 1,
                failure_count,
                ..shown(State::Closed.into(), 1)
            };
            sample.op(status(Level::Local), OpResult::Ok(Answer::Status(shown)));
            check(&sample.evidence()).count("G2")
        };
        assert_eq!(closed_by("SFF", None, 2), 0);
        assert_eq!(closed_by("SFF", None, 0), 1);
        assert_eq!(
            closed_by("SFF", Some(3), 0),
            0,
            "the failures after the closing are late"
        );
        assert_eq!(closed_by("SFF", Some(3), 2), 1);
    }

    #[test]
    fn a_read_from_the_future_is_found() {
        let sample = |sent| {
            let mut sample = Sample::new(1);
            sample.register(0);
            sample.open("open-1", Some(2));
            sample.last_op().started = sent;
            sample.event(opened_by_hand("open-1", 0, 1000));
            sample.op(status(Level::Local), OpResult::Ok(Answer::Status(open_at(2))));
            sample.last_op().ended = 50;
            check(&sample.evidence())
        };
        assert_eq!(sample(50).count("G9"), 0);
        assert_eq!(sample(51).count("G9"), 1);
    }

    #[test]
    fn a_node_that_shows_less_than_before_is_found() {
        let sample = |node, started| {
            let mut sample = Sample::new(1);
            sample.register(0);
            sample.event(opened_by_hand("open-1", 0, 1000));
            sample.op(status(Level::Local), OpResult::Ok(Answer::Status(open_at(2))));
            sample.last_op().ended = 50;
            let old = ShownCircuit {
                node,
                at: 1,
                ..shown(State::Closed.into(), 1)
            };
            sample.op(status(Level::Local), OpResult::Ok(Answer::Status(old)));
            sample.last_op().started = started;
            sample.last_op().ended = 60;
            check(&sample.evidence()).count("G2")
        };
        assert_eq!(sample(1, 50), 0, "at the same time");
        assert_eq!(sample(2, 51), 0, "another node");
        assert_eq!(sample(1, 51), 1);
    }

    #[test]
    fn a_read_older_than_its_requested_revision_is_found() {
        let sample = |revision| {
            let mut sample = Sample::new(1);
            sample.register(0);
            sample.event(opened_by_hand("open-1", 0, 1000));
            let answer = Answer::Status(open_at(2));
            sample.op(status(Level::AtLeast(revision)), OpResult::Ok(answer));
            check(&sample.evidence()).count("G2")
        };
        assert_eq!(sample(2), 0);
        assert_eq!(sample(3), 1);
    }

    #[test]
    fn a_list_contains_exactly_the_registered_circuits() {
        let sample = |circuits: Vec<(usize, ShownCircuit)>| {
            let mut sample = Sample::new(2);
            sample.register(0);
            let answer = Answer::Listed {
                node: 1,
                at: 1,
                circuits,
            };
            let level = Level::Linearizable;
            sample.op(Action::List { level }, OpResult::Ok(answer));
            check(&sample.evidence()).count("G2")
        };
        let closed = ShownCircuit {
            at: 1,
            ..shown(State::Closed.into(), 1)
        };
        assert_eq!(sample(vec![(0, closed.clone())]), 0);
        assert_eq!(sample(Vec::new()), 1);
        assert_eq!(sample(vec![(0, closed.clone()), (1, closed)]), 2);
    }

    #[test]
    fn a_write_before_an_earlier_acknowledged_one_is_found() {
        let sample = |floor| {
            let mut sample = Sample::new(1);
            sample.register(0);
            sample.event(opened_by_hand("open-1", 0, 1000));
            sample.open("open-1", Some(2));
            sample.last_op().floor = floor;
            check(&sample.evidence()).count("G2")
        };
        assert_eq!(sample(1), 0);
        assert_eq!(sample(2), 1);
    }

    #[test]
    fn a_read_shows_the_mode_and_the_state_underneath() {
        let found = |state: State, mode: Option<ShownMode>| {
            let mut sample = Sample::new(1);
            sample.register(0);
            sample.event(mode_changed(Mode::Normal, Mode::ForcedOpen, State::Closed));
            let read = ShownCircuit {
                at: 2,
                revision: 2,
                mode,
                ..shown(state.into(), 1)
            };
            sample.op(status(Level::Local), OpResult::Ok(Answer::Status(read)));
            check(&sample.evidence()).count("G2")
        };
        let mode = |state: State| ShownMode {
            state: state.into(),
            ..ShownMode::new(Mode::ForcedOpen)
        };
        assert_eq!(found(State::Open, Some(mode(State::Closed))), 0);
        assert_eq!(
            found(State::Closed, Some(mode(State::Closed))),
            1,
            "clients do not obey it"
        );
        assert_eq!(
            found(State::Open, Some(mode(State::Open))),
            1,
            "it is closed underneath"
        );
        assert_eq!(found(State::Open, None), 1, "the mode is forgotten");
    }
}
