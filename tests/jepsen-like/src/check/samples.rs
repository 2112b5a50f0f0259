//! Builds small artificial histories, so that tests can show what each check finds.

use std::collections::BTreeMap;
use std::sync::Arc;

use brama_proto::v1::{self, Cause, EventType, State};

use super::Evidence;
use crate::circuits::{Circuits, Opening, Spec, name, policy_of};
use crate::controls::{BulkChange, Mode, Selection};
use crate::history::{Action, Answer, Item, ItemAnswer, Op, OpResult, ShownCircuit, Totals};
use crate::ledger::SeenEvent;
use crate::rules::{Lasts, Options, Rules};
use crate::time::Micros;
use crate::workload::{BATCH_KEY, ITEM_KEY};

/// How long the circuits of a sample open.
pub(crate) const OPENING_MS: u64 = 1000;
/// How long their permits are valid.
pub(crate) const PROBE_MS: u64 = 500;
/// Cluster time at the beginning of a sample. The times of events are relative to it.
const EPOCH_S: i64 = 1_700_000_000;

/// Builds the evidence of one client with one session.
#[derive(Clone)]
pub(crate) struct Sample {
    evidence: Evidence,
    batches: usize,
}

impl Sample {
    pub(crate) fn new(circuits: usize) -> Self {
        let spec = |index| Spec {
            name: name(index),
            policy: v1::Policy {
                probe_timeout_ms: Some(PROBE_MS),
                ..policy_of(Opening::Fixed(OPENING_MS))
            },
            opening: Opening::Fixed(OPENING_MS),
            max_probes: 1,
        };
        Self {
            evidence: Evidence {
                circuits: Arc::new(Circuits::new((0..circuits).map(spec).collect())),
                ops: Arc::default(),
                events: BTreeMap::new(),
                faults: Vec::new(),
                kinds: vec!["report"],
                spans: Vec::new(),
            },
            batches: 0,
        }
    }

    pub(crate) fn evidence(&self) -> Evidence {
        self.evidence.clone()
    }

    pub(crate) fn last_op(&mut self) -> &mut Op {
        Arc::make_mut(&mut self.evidence.ops).last_mut().unwrap()
    }

    pub(crate) fn op(&mut self, action: Action, outcome: OpResult) {
        let id = self.evidence.ops.len();
        Arc::make_mut(&mut self.evidence.ops).push(Op {
            id,
            client: 1,
            started: 0,
            ended: 1,
            floor: 0,
            attempts: 1,
            doubtful: 0,
            action,
            outcome,
            again: Vec::new(),
        });
    }

    /// Appends an event of circuit 0 with the next revision.
    pub(crate) fn event(&mut self, event: v1::Event) {
        let revision = self.evidence.events.len() as u64 + 1;
        let event = v1::Event {
            revision,
            name: Some(name(0)),
            ..event
        };
        self.evidence.events.insert(revision, SeenEvent::new(event, 0));
    }

    /// Like `event`, of the circuit that the event names.
    pub(crate) fn event_of(&mut self, event: v1::Event) {
        let name = event.name.clone();
        self.event(event);
        if let Some(mut last) = self.evidence.events.last_entry() {
            Arc::make_mut(&mut last.get_mut().event).name = name;
        }
    }

    /// Like `event`, with the time of its arrival.
    pub(crate) fn event_at(&mut self, arrived: Micros, event: v1::Event) {
        self.event(event);
        self.evidence.events.last_entry().unwrap().get_mut().arrived = arrived;
    }

    pub(crate) fn register(&mut self, circuit: usize) {
        let answer = Answer::Registered {
            created: true,
            revision: 1,
            circuit: shown(State::Closed.into(), 1),
        };
        let action = Action::Register {
            circuit,
            label: String::new(),
            policy: Options::of(&self.evidence.circuits.get(circuit).policy),
            update: false,
        };
        self.op(action, OpResult::Ok(answer));
        self.event(v1::Event {
            r#type: EventType::Registration.into(),
            new_state: State::Closed.into(),
            cause: Cause::Request.into(),
            generation: 1,
            ..at(0)
        });
    }

    /// Adds a report of one item, acknowledged at a revision or unknown. Returns the batch.
    pub(crate) fn report(&mut self, outcomes: &str, acknowledged: Option<u64>) -> String {
        self.batches += 1;
        let batch = format!("1-1-{}", self.batches);
        let item = Item {
            outcomes: outcomes.into(),
            ..Item::default()
        };
        let action = Action::Report {
            batch: batch.clone(),
            session: "1-1".into(),
            items: vec![item],
        };
        let outcome = match acknowledged {
            Some(revision) => OpResult::Ok(Answer::Reported {
                revision,
                items: vec![APPLIED],
            }),
            None => OpResult::Unknown("lost".into()),
        };
        self.op(action, outcome);
        batch
    }

    /// Adds a new expiry for circuit 0, acknowledged at revision `at`.
    pub(crate) fn configure(&mut self, expiry_ms: u64, at: u64) {
        let set = Options {
            expiry: Some(Lasts::Ms(expiry_ms)),
            ..Options::default()
        };
        let action = Action::Configure {
            circuit: Some(0),
            set,
            clear: Vec::new(),
        };
        let answer = Answer::Configured {
            changed: true,
            rules: Rules::of(&set, &Options::default()),
            at,
        };
        self.op(action, OpResult::Ok(answer));
    }

    /// Adds a request for a mode of circuit 0, without an answer.
    pub(crate) fn set_mode(&mut self, reason: &str, mode: Mode, duration_ms: Option<u64>) {
        let action = Action::SetMode {
            circuit: 0,
            mode,
            duration_ms,
            reason: reason.into(),
        };
        self.op(action, OpResult::Unknown("lost".into()));
    }

    /// Adds a bulk command for these circuits, without an answer.
    pub(crate) fn bulk(&mut self, reason: &str, selection: Selection, change: BulkChange) {
        let action = Action::Bulk {
            selection,
            change,
            reason: reason.into(),
        };
        self.op(action, OpResult::Unknown("lost".into()));
    }

    /// Adds a manual opening, acknowledged with the revision of its event or unknown.
    pub(crate) fn open(&mut self, reason: &str, acknowledged: Option<u64>) {
        let action = Action::Open {
            circuit: 0,
            expiry_ms: None,
            reason: reason.into(),
        };
        let outcome = match acknowledged {
            Some(revision) => OpResult::Ok(Answer::Changed {
                revision,
                generation: 2,
                circuit: ShownCircuit {
                    revision,
                    openings_in_a_row: 1,
                    ..shown(State::Open.into(), 2)
                },
            }),
            None => OpResult::Unknown("lost".into()),
        };
        self.op(action, outcome);
    }
}

/// The answer to an item that counted.
pub(super) const APPLIED: ItemAnswer = ItemAnswer {
    result: 1,
    state: 1,
    generation: 1,
    failure_count: 0,
};

/// A circuit without any reports.
pub(super) fn shown(state: i32, generation: u64) -> ShownCircuit {
    ShownCircuit {
        node: 1,
        at: 0,
        revision: 1,
        state,
        generation,
        failure_count: 0,
        openings_in_a_row: 0,
        totals: Totals::default(),
        last_reason: None,
        probes_in_flight: 0,
        probe_successes: 0,
        opening_us: None,
        rules: None,
        mode: None,
        profile: None,
    }
}

/// An event at this time, in milliseconds of cluster time.
pub(crate) fn at(ms: i64) -> v1::Event {
    v1::Event {
        time: Some(timestamp(ms)),
        ..Default::default()
    }
}

pub(crate) fn timestamp(ms: i64) -> prost_types::Timestamp {
    prost_types::Timestamp {
        seconds: EPOCH_S + ms / 1000,
        nanos: i32::try_from(ms % 1000).unwrap() * 1_000_000,
    }
}

pub(crate) fn outcome(kind: EventType, count: u64, batch: &str) -> v1::Event {
    v1::Event {
        r#type: kind.into(),
        cause: Cause::Request.into(),
        count,
        previous_state: State::Closed.into(),
        new_state: State::Closed.into(),
        generation: 1,
        metadata: [(BATCH_KEY, batch), (ITEM_KEY, "0")]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
        ..at(0)
    }
}

/// A manual opening from generation 1 (closed) to generation 2 (open).
pub(crate) fn opened_by_hand(reason: &str, ms: i64, lasts_ms: i64) -> v1::Event {
    v1::Event {
        r#type: EventType::CircuitOpened.into(),
        cause: Cause::Manual.into(),
        reason: Some(reason.into()),
        previous_state: State::Closed.into(),
        new_state: State::Open.into(),
        generation: 2,
        openings_in_a_row: 1,
        expires_at: Some(timestamp(ms + lasts_ms)),
        ..at(ms)
    }
}

/// A transition from generation 2 (open) to generation 3 (half-open).
pub(crate) fn half_opened(ms: i64) -> v1::Event {
    v1::Event {
        r#type: EventType::CircuitHalfOpened.into(),
        cause: Cause::Expiry.into(),
        previous_state: State::Open.into(),
        new_state: State::HalfOpen.into(),
        generation: 3,
        openings_in_a_row: 1,
        ..at(ms)
    }
}

/// A change of the mode by hand, at 0 ms. Underneath, the circuit has this state.
pub(crate) fn mode_changed(previous: Mode, mode: Mode, state: State) -> v1::Event {
    v1::Event {
        r#type: EventType::ModeChanged.into(),
        cause: Cause::Manual.into(),
        previous_state: previous.obeyed(state.into()),
        new_state: mode.obeyed(state.into()),
        generation: 1,
        mode: Some(v1::ModeChange {
            previous: previous.wire(),
            mode: mode.wire(),
            ends_at: None,
        }),
        ..at(0)
    }
}

/// An event of a circuit, as it is if the circuit has this mode.
pub(crate) fn shadow(kind: EventType, event: v1::Event, mode: Mode) -> v1::Event {
    v1::Event {
        r#type: kind.into(),
        previous_state: mode.obeyed(event.previous_state),
        new_state: mode.obeyed(event.new_state),
        shadow: Some(v1::ShadowStates {
            previous_state: event.previous_state,
            new_state: event.new_state,
        }),
        ..event
    }
}
