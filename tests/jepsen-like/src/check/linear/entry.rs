//! Extracts the part of the history that affects one circuit.

use std::collections::HashMap;

use super::event_hints::{EffectHint, EventHints};
use super::item_effect::ItemEffect;
use crate::check::Evidence;
use crate::check::levels::{FeatureLevel, Levels};
use crate::check::profiles::Profiles;
use crate::circuits::{CircuitIndex, Circuits};
use crate::controls::{BulkChange, Mode, Selection};
use crate::history::{Action, Answer, ItemAnswer, Level, NOT_FOUND, Op, OpResult, ShownCircuit, Totals};
use crate::rules::{OptionName, Options, Rules};
use crate::time::Micros;

/// As in `brama.v1.ItemResult`.
pub(super) const APPLIED: i32 = 1;
/// As in `brama.v1.ItemResult`.
pub(super) const LATE: i32 = 2;

/// Identifies the reason of a manual operation by the operation's position in the history.
pub(super) type ReasonId = usize;

/// One operation, as far as it affects one circuit.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// The position in the history of the run.
    pub(super) op: usize,
    /// The operation took effect after this time.
    pub(super) call: Micros,
    /// The operation took effect before this time.
    pub(super) until: Micros,
    /// Whether the operation certainly took effect.
    pub(super) certain: bool,
    /// Whether this is one of several alternatives for the operation, of which at most one took
    /// effect.
    pub(super) exclusive: bool,
    pub(super) input: Input,
    /// `None` if the answer is unknown.
    pub(super) output: Option<Output>,
    pub(super) position: Position,
    /// The cluster time of the operation, or an earlier one. It decides whether a replaced mode
    /// returns.
    pub(super) time: Micros,
    /// What events say about each item of a report. Empty if there are none.
    pub(super) observed: Vec<ItemEffect>,
}

/// Everything that is known about the effect of an operation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Known<'a> {
    /// `None` if the answer is unknown.
    pub(super) output: Option<&'a Output>,
    pub(super) position: Position,
    /// See [`Entry::time`].
    pub(super) time: Micros,
    /// See [`Entry::observed`].
    pub(super) observed: &'a [ItemEffect],
}

/// The range of the log's revision right after the operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) least: u64,
    pub(super) most: u64,
}

/// A request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Input {
    Register {
        policy: Options,
        update: bool,
    },
    Unregister,
    Configure {
        set: Options,
        clear: Vec<OptionName>,
    },
    /// A change of the global options, which affects every circuit. This check does not compare its
    /// moment between circuits.
    ConfigureAll {
        set: Options,
        clear: Vec<OptionName>,
    },
    /// All items of a batch for this circuit.
    Report(Vec<Item>),
    Acquire {
        permit: u128,
    },
    Open {
        /// Replaces the expiry of the policy. The inner `None` means: until a manual operation.
        lasts_ms: Option<Option<u64>>,
        reason: ReasonId,
    },
    Close {
        reason: ReasonId,
    },
    Reset {
        reason: ReasonId,
    },
    SetMode {
        mode: Mode,
        /// `None` until another command.
        lasts_ms: Option<u64>,
        reason: ReasonId,
    },
    /// A bulk command that selects the circuit, if its state and its mode match.
    Bulk {
        selection: Selection,
        change: BulkChange,
        reason: ReasonId,
    },
    Read,
    /// The cluster gets this feature level, which affects every circuit.
    RaiseLevel(FeatureLevel),
    /// The circuit inherits these options from profiles.
    Inherit(Options),
    /// The mode ends, because its time is over.
    EndMode,
}

/// One item of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Item {
    /// In order.
    pub(super) outcomes: Vec<Outcome>,
    pub(super) generation: Option<u64>,
    pub(super) permit: Option<u128>,
    /// See [`Details::picked`](crate::history::Details::picked).
    pub(super) sampled: Option<(u8, u8)>,
}

/// The outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Success,
    Failure,
}

/// An answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Output {
    /// The circuit is not registered.
    Absent,
    Registered {
        created: bool,
        view: CircuitView,
    },
    Unregistered {
        existed: bool,
    },
    Configured {
        changed: bool,
        rules: Rules,
    },
    Reported(Vec<ItemAnswer>),
    Admission {
        admitted: bool,
        state: i32,
        generation: u64,
        permit: bool,
    },
    Changed(CircuitView),
    /// The mode may have been the same before.
    ModeSet(CircuitView),
    /// Whether a bulk command changed the circuit, by its events.
    Bulk {
        changed: bool,
    },
    Read(CircuitView),
    Available {
        available: bool,
        state: i32,
        generation: u64,
    },
}

/// The state of a circuit in an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CircuitView {
    pub(super) revision: u64,
    pub(super) state: i32,
    pub(super) generation: u64,
    pub(super) failures: u32,
    pub(super) openings: u32,
    pub(super) totals: Totals,
    pub(super) reason: Option<ReasonId>,
    pub(super) permits: u32,
    pub(super) successes: u32,
    pub(super) lasts_us: Option<u64>,
    pub(super) rules: Option<Rules>,
    /// `None` if it is normal.
    pub(super) mode: Option<ModeView>,
}

/// The mode of a circuit in an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ModeView {
    pub(super) mode: Mode,
    pub(super) lasts_us: Option<u64>,
    pub(super) reason: Option<ReasonId>,
    /// The state underneath, as in `brama.v1.State`.
    pub(super) state: i32,
}

impl Entry {
    pub(super) fn known(&self) -> Known<'_> {
        Known {
            output: self.output.as_ref(),
            position: self.position,
            time: self.time,
            observed: &self.observed,
        }
    }
}

impl Position {
    /// No answer limits the position.
    pub(super) const ANY: Self = Self {
        least: 0,
        most: u64::MAX,
    };

    fn exactly(revision: u64) -> Self {
        Self {
            least: revision,
            most: revision,
        }
    }
}

impl Input {
    /// Whether the answer or the effect depends on the valid permits.
    pub(super) fn looks_at_permits(&self) -> bool {
        match self {
            Self::Acquire { .. } | Self::Read | Self::Register { .. } | Self::SetMode { .. } => true,
            // The level at which a permit expires decides whether its success still counts.
            Self::RaiseLevel(_) => true,
            Self::Report(items) => items.iter().any(|item| item.permit.is_some()),
            _ => false,
        }
    }
}

/// Whether the search uses the revisions from the event log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HintMode {
    /// Used: the search is short, but wrong hints can be the reason if it finds no order.
    Used,
    /// Ignored: only answers limit the order.
    Ignored,
}

impl HintMode {
    fn of(self, effects: Vec<EffectHint>) -> Vec<EffectHint> {
        match (self, effects.as_slice()) {
            (Self::Used, _) => effects,
            // The alternatives exclude each other, so one entry without a revision replaces them.
            (Self::Ignored, [EffectHint::Alternative(_), ..]) => vec![EffectHint::Unknown],
            (Self::Ignored, _) => vec![EffectHint::Unknown; effects.len()],
        }
    }
}

/// Converts operations to entries.
pub(super) struct Entries<'a> {
    ops: &'a [Op],
    reasons: HashMap<&'a str, ReasonId>,
    event_hints: EventHints<'a>,
    /// By operation: when the next batch of its session was acknowledged. A batch that was not
    /// applied by then is stale and never takes effect.
    stale_after: HashMap<usize, Micros>,
    levels: &'a Levels,
    circuits: &'a Circuits,
    profiles: Profiles<'a>,
}

impl<'a> Entries<'a> {
    pub(super) fn of(evidence: &'a Evidence, event_hints: EventHints<'a>, levels: &'a Levels) -> Self {
        let ops = &evidence.ops;
        let mut reasons = HashMap::new();
        let mut sessions: HashMap<&str, Vec<&Op>> = HashMap::new();
        for op in ops.iter() {
            match &op.action {
                Action::Open { reason, .. }
                | Action::Close { reason, .. }
                | Action::Reset { reason, .. }
                | Action::SetMode { reason, .. }
                | Action::Bulk { reason, .. } => {
                    reasons.insert(reason.as_str(), op.id);
                }
                Action::Report { session, .. } => sessions.entry(session).or_default().push(op),
                _ => {}
            }
        }
        let mut stale_after = HashMap::new();
        for batches in sessions.values() {
            let mut acknowledged = Micros::MAX;
            for op in batches.iter().rev() {
                stale_after.insert(op.id, acknowledged);
                if op.is_ok() {
                    acknowledged = acknowledged.min(op.ended);
                }
            }
        }
        Self {
            ops,
            reasons,
            event_hints,
            stale_after,
            levels,
            circuits: &evidence.circuits,
            profiles: Profiles::of(evidence),
        }
    }

    /// All entries of a circuit.
    pub(super) fn of_circuit(&self, circuit: CircuitIndex, hint_mode: HintMode) -> Vec<Entry> {
        let mut entries = Vec::new();
        for op in self.ops {
            match self.input(&op.action, circuit) {
                Some(input @ Input::Bulk { .. }) => entries.extend(self.bulk(op, circuit, input)),
                Some(input) => self.add(op, circuit, input, hint_mode, &mut entries),
                None => {}
            }
        }
        let raised = self.levels.raised().iter();
        let raised = raised.map(|(revision, level)| (*revision, Input::RaiseLevel(*level)));
        let inherited = self.profiles.inherited(circuit).into_iter();
        let inherited = inherited.map(|(revision, options)| (revision, Input::Inherit(options)));
        let ended = self.event_hints.ended_modes(circuit).iter();
        let ended = ended.map(|revision| (*revision, Input::EndMode));
        let others = raised.chain(inherited).chain(ended);
        entries.extend(others.map(|(revision, input)| self.at_event(revision, input)));
        entries
    }

    /// Something that no operation of a client on this circuit causes. Only its event limits its
    /// position.
    fn at_event(&self, revision: u64, input: Input) -> Entry {
        Entry {
            op: self.ops.len(),
            call: self.event_hints.begun_after(revision),
            until: self.event_hints.seen_by(revision),
            certain: true,
            exclusive: false,
            input,
            output: None,
            position: Position::exactly(revision),
            time: self.event_hints.time_of(revision),
            observed: Vec::new(),
        }
    }

    /// A bulk command, as far as it affects this circuit. Its events tell whether the circuit
    /// changed. All circuits of a run change in one step, so the events of other circuits limit
    /// when this one was examined.
    fn bulk(&self, op: &Op, circuit: CircuitIndex, input: Input) -> Option<Entry> {
        let Action::Bulk { reason, .. } = &op.action else {
            return None;
        };
        let own = self.event_hints.bulk().of_circuit(reason, circuit);
        let position = match (own, self.event_hints.bulk().span(reason), op.answer()) {
            (Some(own), ..) => Position::exactly(own),
            (None, Some((first, last)), _) => Position {
                least: first - 1,
                most: last,
            },
            (None, None, Some(Answer::Bulk { at, .. })) => Position { least: 0, most: *at },
            // The command changed nothing, or never took effect.
            _ => return None,
        };
        let until = if op.is_ok() {
            op.ended
        } else {
            self.event_hints.seen_by(position.most)
        };
        Some(Entry {
            op: op.id,
            call: op
                .started
                .max(self.event_hints.begun_after(position.least))
                .min(until),
            until,
            certain: true,
            exclusive: false,
            input,
            output: Some(Output::Bulk {
                changed: own.is_some(),
            }),
            position,
            time: self.event_hints.time_of(position.least),
            observed: Vec::new(),
        })
    }

    fn add(
        &self,
        op: &Op,
        circuit: CircuitIndex,
        input: Input,
        hint_mode: HintMode,
        entries: &mut Vec<Entry>,
    ) {
        let observed = self.observed(&op.action, circuit);
        let certain = |input: Input, output: Output, position: Position| Entry {
            op: op.id,
            call: op.started,
            until: op.ended,
            certain: true,
            exclusive: false,
            time: self.event_hints.time_of(position.least),
            input,
            output: Some(output),
            position,
            observed: observed.clone(),
        };
        let is_read = matches!(input, Input::Read);
        // Each attempt at an acquire can take effect. All other operations take effect at most
        // once, however often they are sent.
        let is_acquire = matches!(input, Input::Acquire { .. });
        let is_refused = matches!(&op.outcome, OpResult::Refused(reason) if reason != NOT_FOUND);
        if is_acquire && !is_refused {
            self.add_unanswered(op, &input, hint_mode, &observed, entries);
        }
        match &op.outcome {
            OpResult::Ok(answer) => {
                let (output, position) = self.output(answer, &op.action, circuit);
                entries.push(certain(input, output, position));
            }
            OpResult::Refused(reason) if reason == NOT_FOUND => {
                entries.push(certain(input, Output::Absent, Position::ANY));
            }
            OpResult::Refused(_) => {}
            OpResult::Unknown(_) if is_read || is_acquire => {}
            OpResult::Unknown(_) => {
                self.add_unanswered(op, &input, hint_mode, &observed, entries);
            }
        }
    }

    fn add_unanswered(
        &self,
        op: &Op,
        input: &Input,
        hint_mode: HintMode,
        observed: &[ItemEffect],
        entries: &mut Vec<Entry>,
    ) {
        let effects = self.event_hints.effects(op);
        // The time in the operation's own event is no hint: nothing else says when its mode ends.
        let time = self.event_hints.time_of(match effects.as_slice() {
            [EffectHint::At(revision)] => *revision,
            _ => op.floor,
        });
        let effects = hint_mode.of(effects).into_iter();
        entries.extend(effects.map(|effect| Entry {
            time,
            observed: observed.to_vec(),
            ..self.unanswered(op, input.clone(), effect)
        }));
    }

    /// What events say about the items of a report for this circuit. Empty unless each of them has
    /// events.
    fn observed(&self, action: &Action, of: CircuitIndex) -> Vec<ItemEffect> {
        let Some((batch, items)) = action.batch() else {
            return Vec::new();
        };
        let own = items.iter().enumerate().filter(|(_, item)| item.circuit == of);
        let observed = own.map(|(position, _)| self.event_hints.observed(batch, position).cloned());
        observed.collect::<Option<_>>().unwrap_or_default()
    }

    /// An entry for an effect without an answer.
    fn unanswered(&self, op: &Op, input: Input, effect: EffectHint) -> Entry {
        let stale_after = self.stale_after.get(&op.id).copied().unwrap_or(Micros::MAX);
        let (certain, position) = match effect {
            EffectHint::Unknown => (false, Position::ANY),
            EffectHint::At(revision) => (true, Position::exactly(revision)),
            EffectHint::Alternative(revision) => (false, Position::exactly(revision)),
            EffectHint::Between(least, most) => (false, Position { least, most }),
        };
        let (from, until) = match effect {
            EffectHint::Unknown => (0, Micros::MAX),
            EffectHint::At(_) | EffectHint::Alternative(_) | EffectHint::Between(..) => (
                self.event_hints.begun_after(position.least),
                self.event_hints.seen_by(position.most),
            ),
        };
        Entry {
            op: op.id,
            call: op.started.max(from),
            until: stale_after.min(until),
            certain,
            exclusive: matches!(effect, EffectHint::Alternative(_)),
            input,
            output: None,
            position,
            time: 0,
            observed: Vec::new(),
        }
    }

    fn input(&self, action: &Action, of: CircuitIndex) -> Option<Input> {
        let reason = |reason: &String| self.reasons.get(reason.as_str()).copied().unwrap_or(usize::MAX);
        match action {
            Action::Register {
                circuit,
                policy,
                update,
                ..
            } if *circuit == of => Some(Input::Register {
                policy: *policy,
                update: *update,
            }),
            Action::Unregister { circuit, .. } if *circuit == of => Some(Input::Unregister),
            Action::Configure {
                circuit: Some(circuit),
                set,
                clear,
            } if *circuit == of => Some(Input::Configure {
                set: *set,
                clear: clear.clone(),
            }),
            Action::Configure {
                circuit: None,
                set,
                clear,
            } => Some(Input::ConfigureAll {
                set: *set,
                clear: clear.clone(),
            }),
            Action::Report { .. } | Action::Single { .. } => {
                let (_, items) = action.batch()?;
                let own: Vec<_> = items
                    .iter()
                    .filter(|item| item.circuit == of)
                    .map(Item::of)
                    .collect();
                (!own.is_empty()).then_some(Input::Report(own))
            }
            Action::Acquire { circuit, permit } if *circuit == of => Some(Input::Acquire {
                permit: number(permit),
            }),
            Action::Open {
                circuit,
                expiry_ms,
                reason: why,
            } if *circuit == of => Some(Input::Open {
                lasts_ms: expiry_ms.map(Some),
                reason: reason(why),
            }),
            Action::Close { circuit, reason: why } if *circuit == of => {
                Some(Input::Close { reason: reason(why) })
            }
            Action::Reset { circuit, reason: why } if *circuit == of => {
                Some(Input::Reset { reason: reason(why) })
            }
            Action::SetMode {
                circuit,
                mode,
                duration_ms,
                reason: why,
            } if *circuit == of => Some(Input::SetMode {
                mode: *mode,
                lasts_ms: *duration_ms,
                reason: reason(why),
            }),
            Action::Bulk {
                selection,
                change,
                reason: why,
            } if selection.matches_circuit(of, &self.circuits.get(of).name) => Some(Input::Bulk {
                selection: selection.clone(),
                change: change.clone(),
                reason: reason(why),
            }),
            Action::Status {
                circuit,
                level: Level::Linearizable,
            }
            | Action::Available {
                circuit,
                level: Level::Linearizable,
            } if *circuit == of => Some(Input::Read),
            Action::List {
                level: Level::Linearizable,
            } => Some(Input::Read),
            _ => None,
        }
    }

    fn output(&self, answer: &Answer, action: &Action, of: CircuitIndex) -> (Output, Position) {
        let after_write = |shown: &ShownCircuit| Position {
            least: shown.revision,
            most: shown.at.max(shown.revision),
        };
        match answer {
            Answer::Registered { created, circuit, .. } => {
                let output = Output::Registered {
                    created: *created,
                    view: self.view(circuit),
                };
                (output, after_write(circuit))
            }
            Answer::Unregistered { existed, at } => {
                let position = Position { least: 0, most: *at };
                (Output::Unregistered { existed: *existed }, position)
            }
            Answer::Configured { changed, rules, at } => {
                let output = Output::Configured {
                    changed: *changed,
                    rules: *rules,
                };
                (output, Position { least: 0, most: *at })
            }
            Answer::Reported { revision, items } => {
                let about = action.batch().map(|(_, asked)| asked).unwrap_or_default();
                let own = items.iter().zip(about).filter(|(_, asked)| asked.circuit == of);
                let own = own.map(|(said, _)| *said).collect();
                (Output::Reported(own), Position::exactly(*revision))
            }
            Answer::Admission {
                admitted,
                state,
                generation,
                permit,
            } => {
                let output = Output::Admission {
                    admitted: *admitted,
                    state: *state,
                    generation: *generation,
                    permit: permit.is_some(),
                };
                (output, Position::ANY)
            }
            Answer::Changed { circuit, .. } => (Output::Changed(self.view(circuit)), after_write(circuit)),
            Answer::ModeSet(circuit) => (Output::ModeSet(self.view(circuit)), after_write(circuit)),
            // These answers are not about single circuits.
            Answer::Bulk { .. }
            | Answer::ProfilePut { .. }
            | Answer::ProfileRemoved { .. }
            | Answer::Profiles { .. } => (Output::Absent, Position::ANY),
            Answer::Status(shown) => (Output::Read(self.view(shown)), Position::exactly(shown.at)),
            Answer::Available {
                at,
                available,
                state,
                generation,
                ..
            } => {
                let output = Output::Available {
                    available: *available,
                    state: *state,
                    generation: *generation,
                };
                (output, Position::exactly(*at))
            }
            Answer::Listed { at, circuits, .. } => {
                let shown = circuits.iter().find(|(circuit, _)| *circuit == of);
                let output = shown.map_or(Output::Absent, |(_, shown)| Output::Read(self.view(shown)));
                (output, Position::exactly(*at))
            }
        }
    }

    fn view(&self, shown: &ShownCircuit) -> CircuitView {
        // A reason that no operation used matches no state.
        let reason_id = |reason: &Option<String>| {
            let reason = reason.as_deref();
            reason.map(|reason| self.reasons.get(reason).copied().unwrap_or(usize::MAX))
        };
        let opening_us = match &shown.mode {
            Some(mode) => mode.opening_us,
            None => shown.opening_us,
        };
        CircuitView {
            revision: shown.revision,
            state: shown.state,
            generation: shown.generation,
            failures: shown.failure_count,
            openings: shown.openings_in_a_row,
            totals: shown.totals,
            reason: reason_id(&shown.last_reason),
            permits: shown.probes_in_flight,
            successes: shown.probe_successes,
            lasts_us: (shown.state_underneath() == 2).then_some(opening_us).flatten(),
            rules: shown.rules,
            mode: shown.mode.as_ref().map(|mode| ModeView {
                mode: mode.mode,
                lasts_us: mode.lasts_us,
                reason: reason_id(&mode.reason),
                state: mode.state,
            }),
        }
    }
}

impl Item {
    fn of(item: &crate::history::Item) -> Self {
        Self {
            outcomes: item.outcomes.chars().map(Outcome::of).collect(),
            generation: item.generation,
            permit: item.permit.as_deref().map(number),
            sampled: item.details.picked,
        }
    }
}

impl Outcome {
    fn of(letter: char) -> Self {
        match letter {
            'S' => Self::Success,
            _ => Self::Failure,
        }
    }
}

fn number(permit: &str) -> u128 {
    u128::from_str_radix(permit, 16).unwrap_or_default()
}
