//! Tests the search with random histories that the model itself generates, with overlapping
//! operations. The search must accept them, and must refute them after an answer was changed to an
//! impossible one. Short histories are also compared with an exhaustive search.

use std::collections::BTreeSet;

use brama_harness::size::size;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::draw::Drawing;
use super::entry::{
    APPLIED, CircuitView, Entry, HintMode, Input, Item, Known, LATE, ModeView, Outcome, Output, Position,
};
use super::model::{Phase, State, Window};
use super::search::{SearchResult, search};
use crate::controls::{BulkChange, Mode, Selection};
use crate::history::ItemAnswer;
use crate::rules::{Lasts, OptionName, Options, Rules};
use crate::time::Micros;

const BUDGET: usize = 5_000_000;

#[test]
fn generated_histories_are_accepted() {
    let (mut doubtful, seeds) = (0, size(60, 300));
    for seed in 0..seeds {
        let history = RandomHistory::new(seed).run(120);
        doubtful += history.iter().filter(|entry| !entry.certain).count();
        assert_accepted(&history, seed);
    }
    assert!(
        doubtful as u64 > seeds * 10 / 3,
        "only {doubtful} operations were uncertain"
    );
}

#[test]
fn a_long_history_is_accepted_within_the_budget() {
    assert_accepted(&RandomHistory::new(7).in_doubt(0.03).run(size(4000, 20_000)), 7);
}

#[test]
fn a_wrong_answer_late_in_a_long_history_is_refuted() {
    let (mut refused, length) = (0, size(600, 4000));
    for seed in 0..12 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut history = RandomHistory::new(seed).in_doubt(0.02).hinted().run(length);
        let mut late = history.split_off(length - 100);
        if make_impossible(&mut late, &mut rng).is_none() {
            continue;
        }
        history.append(&mut late);
        let result = search(&history, &State::default(), BUDGET);
        assert!(
            matches!(result, SearchResult::Refuted(_)),
            "seed {seed}: {result:?}"
        );
        refused += 1;
    }
    assert!(refused > 5, "{refused}");
}

#[test]
fn an_impossible_answer_is_refuted() {
    let mut refused = BTreeSet::new();
    for seed in 0..size(100, 300) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut history = RandomHistory::new(seed).run(60);
        let Some(kind) = make_impossible(&mut history, &mut rng) else {
            continue;
        };
        let result = search(&history, &State::default(), BUDGET);
        assert!(
            matches!(result, SearchResult::Refuted(_)),
            "seed {seed}, {kind}: {result:?}"
        );
        refused.insert(kind);
    }
    assert_eq!(refused.len(), 5, "{refused:?}");
}

#[test]
fn it_agrees_with_an_exhaustive_search_on_short_histories() {
    let (mut accepted, mut refused) = (0, 0);
    let seeds = size(1000, 4000);
    for seed in 0..seeds {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut history = RandomHistory::new(seed).in_doubt(0.4).run(6);
        give_alternatives(&mut history, &mut rng);
        if seed % 4 != 0 {
            mutate(&mut history, &mut rng);
        }
        let all: Vec<usize> = (0..history.len()).collect();
        let expected = tries_everything(&history, &all, &State::default(), 0);
        let result = search(&history, &State::default(), BUDGET);
        match &result {
            SearchResult::Explained(_) => assert!(expected, "seed {seed}: {result:?} of {history:#?}"),
            SearchResult::Refuted(_) => assert!(!expected, "seed {seed}: {result:?} of {history:#?}"),
            SearchResult::GaveUp => panic!("seed {seed}"),
        }
        accepted += u64::from(expected);
        refused += u64::from(!expected);
    }
    assert!(
        accepted > seeds / 5 && refused > seeds / 5,
        "{accepted} accepted, {refused} refused"
    );
}

fn assert_accepted(history: &[Entry], seed: u64) {
    match search(history, &State::default(), BUDGET) {
        SearchResult::Explained(_) => {}
        SearchResult::GaveUp => panic!("seed {seed}: the search gave up"),
        SearchResult::Refuted(stuck) => {
            let drawing = Drawing {
                name: &format!("of seed {seed}"),
                ops: &[],
                entries: history,
                stuck: &stuck,
                hint_mode: HintMode::Ignored,
            };
            panic!("{}", drawing.text());
        }
    }
}

/// Gives some uncertain operations an alternative at another time.
fn give_alternatives(history: &mut Vec<Entry>, rng: &mut StdRng) {
    for n in 0..history.len() {
        if history[n].certain || rng.random_bool(0.5) {
            continue;
        }
        history[n].op = n + 1;
        history[n].exclusive = true;
        let mut other = history[n].clone();
        other.call += rng.random_range(0..200_000);
        other.until = other
            .until
            .saturating_add(rng.random_range(0..200_000))
            .max(other.call);
        history.push(other);
    }
}

/// Tries every order of every selection of uncertain operations.
fn tries_everything(entries: &[Entry], left: &[usize], state: &State, low: Micros) -> bool {
    let certain = || left.iter().filter(|n| entries[**n].certain);
    let Some(high) = certain().map(|n| entries[*n].until).min() else {
        return true;
    };
    left.iter().any(|n| {
        let entry = &entries[*n];
        let high = high.min(entry.until);
        let low = low.max(entry.call);
        if low > high {
            return false;
        }
        let instead = |other: &usize| entry.exclusive && entries[*other].op == entry.op;
        let others = left.iter().copied().filter(|other| other != n);
        let rest: Vec<_> = others.filter(|other| !instead(other)).collect();
        state
            .step(&entry.input, entry.known(), Window { low, high })
            .iter()
            .filter(|state| state.now <= high)
            .any(|state| tries_everything(entries, &rest, state, low))
    })
}

/// Generates a history by running the model.
struct RandomHistory {
    rng: StdRng,
    state: State,
    now: Micros,
    reasons: usize,
    permits: Vec<u128>,
    /// The share of reports with an unknown result. Other operations have a tenth of it.
    doubt: f64,
    /// Whether all uncertain operations end soon, as with the hints of an event log.
    is_hinted: bool,
    /// Increases with each change.
    revision: u64,
}

impl RandomHistory {
    fn new(seed: u64) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed ^ 0xc1bc),
            state: State::default(),
            now: 1_000_000,
            reasons: 0,
            permits: Vec::new(),
            doubt: 0.2,
            is_hinted: false,
            revision: 0,
        }
    }

    fn in_doubt(self, doubt: f64) -> Self {
        Self { doubt, ..self }
    }

    fn hinted(self) -> Self {
        Self {
            is_hinted: true,
            ..self
        }
    }

    fn run(mut self, operations: usize) -> Vec<Entry> {
        (0..operations).map(|_| self.next()).collect()
    }

    fn next(&mut self) -> Entry {
        self.now += self.rng.random_range(1..60_000);
        let at = self.now;
        let input = self.input();
        let call = at - self.rng.random_range(0..100_000);
        let until = at + self.rng.random_range(0..100_000);
        // As in a run, a later batch of the session ends the uncertainty of a report. Other
        // operations stay uncertain, but they are few.
        let (share, settled) = match input {
            Input::Read => (0.0, 0),
            Input::Report(_) => (self.doubt, until + self.rng.random_range(0..200_000)),
            _ if self.is_hinted => (self.doubt, until + self.rng.random_range(0..200_000)),
            // A mode changes what all later operations see. In a run, events tell whether it was
            // set.
            Input::SetMode { .. } | Input::Bulk { .. } => {
                (self.doubt / 10.0, until + self.rng.random_range(0..200_000))
            }
            _ => (self.doubt / 10.0, Micros::MAX),
        };
        let in_doubt = self.rng.random_bool(share);
        if in_doubt && self.rng.random_bool(0.5) {
            return unanswered(call, settled, input);
        }
        let before = self.state.clone();
        let window = Window { low: at, high: at };
        let mut all = before.step(&input, known(None), window);
        // `step` returns states after timers last. A random choice makes them happen sooner or
        // later.
        let which = self.rng.random_range(0..all.len());
        let mut after = all.swap_remove(which);
        if let Some(circuit) = &mut after.circuit {
            // The model knows the exact generation here.
            *circuit = shape(circuit);
        }
        let output = answer(&before, &input, &after, window);
        self.revision += u64::from(shape_of(&before) != shape_of(&after));
        after.revision = 0;
        // A timer that has not ended yet ends after this operation.
        after.now = at;
        self.state = after;
        if in_doubt {
            return unanswered(call, settled, input);
        }
        let position = if self.rng.random_bool(0.5) {
            Position::ANY
        } else {
            Position {
                least: self.revision,
                most: self.revision,
            }
        };
        Entry {
            op: 0,
            call,
            until,
            certain: true,
            exclusive: false,
            input,
            output: Some(output),
            position,
            time: 0,
            observed: Vec::new(),
        }
    }

    fn input(&mut self) -> Input {
        self.reasons += 1;
        let reason = self.reasons;
        let options = |rng: &mut StdRng| Options {
            max_attempts: rng.random_bool(0.7).then(|| rng.random_range(1..4)),
            expiry: Some(Lasts::Ms(rng.random_range(20..400))),
            probes: rng.random_bool(0.7).then(|| rng.random_range(1..3)),
            successes: rng.random_bool(0.7).then(|| rng.random_range(1..3)),
            probe_timeout_ms: Some(rng.random_range(20..300)),
            ..Options::default()
        };
        if self.state.circuit.is_none() && self.rng.random_bool(0.6) {
            return Input::Register {
                policy: options(&mut self.rng),
                update: self.rng.random_bool(0.5),
            };
        }
        // Most modes are short, because answers say less while a circuit has one.
        let has_mode = self
            .state
            .circuit
            .as_ref()
            .is_some_and(|circuit| circuit.mode.is_some());
        if has_mode && self.rng.random_bool(0.2) {
            return Input::SetMode {
                mode: Mode::Normal,
                lasts_ms: None,
                reason,
            };
        }
        let clear = vec![OptionName::ALL[self.rng.random_range(0..3)]];
        match self.rng.random_range(0..100) {
            0..40 => Input::Report((0..self.rng.random_range(1..3)).map(|_| self.item()).collect()),
            40..60 => {
                let permit = self.rng.random_range(1..20);
                self.permits.push(permit);
                Input::Acquire { permit }
            }
            60..64 => Input::Open {
                lasts_ms: self
                    .rng
                    .random_bool(0.5)
                    .then(|| Some(self.rng.random_range(10..200))),
                reason,
            },
            64..67 => Input::Close { reason },
            67..70 => Input::Reset { reason },
            70..73 => Input::Register {
                policy: options(&mut self.rng),
                update: self.rng.random_bool(0.5),
            },
            73..75 => Input::Unregister,
            75..78 => Input::Configure {
                set: options(&mut self.rng),
                clear: Vec::new(),
            },
            78..79 => Input::Configure {
                set: Options::default(),
                clear,
            },
            79..81 => Input::ConfigureAll {
                set: Options {
                    max_attempts: Some(self.rng.random_range(1..4)),
                    ..Options::default()
                },
                clear: Vec::new(),
            },
            81..84 => Input::SetMode {
                mode: Mode::ALL[self.rng.random_range(0..4)],
                lasts_ms: None,
                reason,
            },
            84..86 => Input::Bulk {
                selection: Selection {
                    states: vec![self.rng.random_range(1..=3)],
                    ..Selection::default()
                },
                change: [
                    BulkChange::Open { expiry_ms: None },
                    BulkChange::Close,
                    BulkChange::Reset,
                    BulkChange::SetMode {
                        mode: Mode::Normal,
                        duration_ms: None,
                    },
                ][self.rng.random_range(0..4)]
                .clone(),
                reason,
            },
            _ => Input::Read,
        }
    }

    fn item(&mut self) -> Item {
        let permit = self.permits.last().copied().filter(|_| self.rng.random_bool(0.3));
        let generation = self
            .state
            .circuit
            .as_ref()
            .map_or(1, |circuit| circuit.generation);
        let outcomes = if permit.is_some() {
            1
        } else {
            self.rng.random_range(1..=MAX_OUTCOMES)
        };
        let outcomes = (0..outcomes).map(|_| {
            if self.rng.random_bool(0.4) {
                Outcome::Success
            } else {
                Outcome::Failure
            }
        });
        Item {
            outcomes: outcomes.collect(),
            sampled: None,
            generation: self
                .rng
                .random_bool(0.5)
                .then(|| generation.saturating_sub(self.rng.random_range(0..2))),
            permit,
        }
    }
}

fn known(output: Option<&Output>) -> Known<'_> {
    Known {
        output,
        position: Position::ANY,
        time: 0,
        observed: &[],
    }
}

fn unanswered(call: Micros, until: Micros, input: Input) -> Entry {
    Entry {
        op: 0,
        call,
        until,
        certain: false,
        exclusive: false,
        input,
        output: None,
        position: Position::ANY,
        time: 0,
        observed: Vec::new(),
    }
}

/// The answer with which the model goes from `before` to `after`.
fn answer(before: &State, input: &Input, after: &State, window: Window) -> Output {
    let leads_there = |output: &Output| {
        before
            .step(input, known(Some(output)), window)
            .iter()
            .any(|to| shape_of(to) == shape_of(after))
    };
    let most = before.circuit.as_ref().map_or(0, |circuit| circuit.failures) + MAX_OUTCOMES;
    possible(input, after, most)
        .into_iter()
        .find(leads_there)
        .unwrap_or_else(|| panic!("{input:?} gives no answer between {before:?} and {after:?}"))
}

fn shape_of(state: &State) -> Option<super::model::Circuit> {
    state.circuit.as_ref().map(shape)
}

/// The circuit without the difference between known and unknown generations.
fn shape(circuit: &super::model::Circuit) -> super::model::Circuit {
    let mut circuit = circuit.clone();
    circuit.generation_is_minimum = false;
    circuit
}

/// `most` is the maximum number of failures that the circuit can have had in between.
fn possible(input: &Input, after: &State, most: u32) -> Vec<Output> {
    let Some(view) = view(after) else {
        return match input {
            Input::Unregister => [true, false]
                .map(|existed| Output::Unregistered { existed })
                .into(),
            Input::Bulk { .. } => vec![Output::Bulk { changed: false }],
            Input::ConfigureAll { .. } => configured(&Options::default(), after),
            Input::Report(items) => vec![Output::Reported(vec![NOT_FOUND; items.len()])],
            _ => vec![Output::Absent],
        };
    };
    let (state, generation) = (view.state, view.generation);
    match input {
        Input::Register { .. } => [true, false]
            .map(|created| Output::Registered {
                created,
                view: view.clone(),
            })
            .into(),
        Input::Unregister | Input::RaiseLevel(_) | Input::Inherit(_) | Input::EndMode => Vec::new(),
        Input::SetMode { .. } => vec![Output::ModeSet(view)],
        Input::Bulk { .. } => [true, false].map(|changed| Output::Bulk { changed }).into(),
        Input::Configure { .. } => configured(
            &after
                .circuit
                .as_ref()
                .map_or(Options::default(), |circuit| circuit.own),
            after,
        ),
        Input::ConfigureAll { .. } => configured(&Options::default(), after),
        Input::Report(items) => reported(items.len(), &view, most),
        Input::Acquire { .. } => [(true, true), (true, false), (false, false)]
            .map(|(admitted, permit)| Output::Admission {
                admitted,
                state,
                generation,
                permit,
            })
            .into(),
        Input::Open { .. } | Input::Close { .. } | Input::Reset { .. } => vec![Output::Changed(view)],
        Input::Read => vec![Output::Read(view)],
    }
}

/// The maximum number of outcomes in an item.
const MAX_OUTCOMES: u32 = 3;

const NOT_FOUND: ItemAnswer = ItemAnswer {
    result: 3,
    state: 0,
    generation: 0,
    failure_count: 0,
};

/// A report has at most two items. The first one left a state from a small range, or the same one
/// as the second.
fn reported(items: usize, view: &CircuitView, most: u32) -> Vec<Output> {
    let last = |(result, failure_count)| ItemAnswer {
        result,
        state: view.state,
        generation: view.generation,
        failure_count,
    };
    let mut all = Vec::new();
    // The answer has no failures while a mode lets all calls pass through an open circuit.
    let results = [APPLIED, LATE].into_iter();
    for result in results.flat_map(|result| [(result, view.failures), (result, 0)]) {
        if items == 1 {
            all.push(Output::Reported(vec![last(result)]));
            continue;
        }
        for state in 1..=3 {
            for back in 0..=4 {
                for failure_count in 0..=most {
                    let first = |result| ItemAnswer {
                        result,
                        state,
                        generation: view.generation.saturating_sub(back),
                        failure_count,
                    };
                    all.push(Output::Reported(vec![first(APPLIED), last(result)]));
                    all.push(Output::Reported(vec![first(LATE), last(result)]));
                }
            }
        }
    }
    all
}

fn configured(own: &Options, after: &State) -> Vec<Output> {
    let rules = Rules::of(own, &after.global);
    [true, false]
        .map(|changed| Output::Configured { changed, rules })
        .into()
}

fn view(state: &State) -> Option<CircuitView> {
    let circuit = state.circuit.as_ref()?;
    let setting = circuit.mode.as_deref();
    let (number, permits, successes, lasts_ms) = match &circuit.phase {
        Phase::Closed => (1, 0, 0, None),
        Phase::Open { lasts, .. } => (2, 0, 0, *lasts),
        Phase::HalfOpen {
            successes, permits, ..
        } => (3, permits.len() as u32, *successes, None),
    };
    Some(CircuitView {
        revision: 0,
        state: setting.map_or(number, |setting| setting.mode.obeyed(number)),
        generation: circuit.generation,
        failures: circuit.failures,
        openings: circuit.openings,
        totals: circuit.totals,
        reason: match setting {
            Some(setting) if setting.mode == Mode::ForcedOpen => Some(setting.reason),
            _ => circuit.reason,
        },
        permits,
        successes,
        lasts_us: lasts_ms.map(|ms| ms * 1000),
        rules: Some(Rules::of(&circuit.own, &state.global)),
        mode: setting.map(|setting| ModeView {
            mode: setting.mode,
            lasts_us: None,
            reason: Some(setting.reason),
            state: number,
        }),
    })
}

/// Changes one answer slightly. The history may still be valid.
fn mutate(history: &mut [Entry], rng: &mut StdRng) {
    let which = rng.random_range(0..history.len());
    let up = rng.random_bool(0.5);
    let bump = |n: &mut u64| *n = if up { *n + 1 } else { n.saturating_sub(1) };
    match &mut history[which].output {
        Some(
            Output::Registered { view, .. }
            | Output::Changed(view)
            | Output::ModeSet(view)
            | Output::Read(view),
        ) => match rng.random_range(0..6) {
            0 => bump(&mut view.generation),
            1 => bump(&mut view.totals.failures),
            2 => bump(&mut view.totals.successes),
            3 => view.failures = view.failures.wrapping_add(1),
            4 => view.state = view.state % 3 + 1,
            _ => view.permits = u32::from(view.permits == 0),
        },
        Some(Output::Reported(items)) => {
            if let Some(item) = items.last_mut() {
                match rng.random_range(0..3) {
                    0 => bump(&mut item.generation),
                    1 => item.failure_count += 1,
                    _ => item.result = if item.result == LATE { APPLIED } else { LATE },
                }
            }
        }
        Some(Output::Admission {
            admitted, generation, ..
        }) => {
            if up {
                *admitted = !*admitted;
            } else {
                *generation += 1;
            }
        }
        Some(Output::Unregistered { existed }) => *existed = !*existed,
        Some(Output::Configured { changed, .. }) => *changed = !*changed,
        Some(output @ Output::Absent) => {
            *output = Output::Available {
                available: true,
                state: 1,
                generation: 1,
            };
        }
        _ => {}
    }
}

/// Changes one answer to an impossible one. Returns a description of the change.
fn make_impossible(history: &mut [Entry], rng: &mut StdRng) -> Option<&'static str> {
    let last_generation = 1_000_000;
    let which = rng.random_range(history.len() / 2..history.len());
    match history[which].output.as_mut()? {
        Output::Changed(view) | Output::ModeSet(view) | Output::Read(view) => match rng.random_range(0..3) {
            0 => {
                view.totals.failures += 1000;
                Some("totals that no report explains")
            }
            1 => {
                view.generation = last_generation;
                Some("a generation that never existed")
            }
            _ => {
                view.reason = Some(usize::MAX);
                Some("a reason that no operation has")
            }
        },
        Output::Reported(items) => {
            let item = items.last_mut().filter(|item| !item.is_not_found())?;
            item.failure_count += 1000;
            Some("failures that no report explains")
        }
        Output::Admission { admitted, permit, .. } => {
            *admitted = false;
            *permit = true;
            Some("a permit without admission")
        }
        _ => None,
    }
}
