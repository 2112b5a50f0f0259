//! Checks that the answers about each circuit are linearizable (G2).
//!
//! The model of the circuit and the search share no code with the product on purpose: an error of
//! the product cannot repeat itself here and stay hidden. From the event log they take which
//! unanswered operations took effect, and where the search begins. Answers are the responses, and
//! what events say about the effect of a report: whether it opened or closed the circuit, after how
//! many failures, and for how long. The events also tell which circuits a bulk command changed,
//! when a profile changed, and when a mode ended.
//!
//! The model knows only circuits that open by consecutive failures. Those with
//! [other rules](crate::circuits::Circuits::has_rules) are left out.
//!
//! | file | purpose |
//! | --- | --- |
//! | `model` | the sequential circuit: the effect and the answer of each operation |
//! | `entry` | extracts the operations that affect one circuit |
//! | `event_hints` | finds unanswered operations that took effect, from the event log |
//! | `item_effect` | reads what events say about the effect of a report |
//! | `search`, `list` | search for an order that the model explains |
//! | `draw` | draws the history of a circuit without such an order |
//!
//! A history is linearizable if it is linearizable for each circuit (Herlihy and Wing:
//! linearizability is a local property), so each circuit is searched separately. Two kinds of
//! operations affect several circuits: reports with several items, and changes of the global
//! options. Here each circuit sees them on its own; `effects` checks that they happen at one moment
//! for all circuits.

mod draw;
mod entry;
mod event_hints;
#[cfg(test)]
mod invalid_histories;
mod item_effect;
mod list;
mod model;
#[cfg(test)]
mod random_histories;
mod search;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use parking_lot::Mutex;

use self::draw::Drawing;
use self::entry::{Entries, Entry, HintMode};
use self::event_hints::EventHints;
use self::model::State;
use self::search::{SearchResult, search};
use super::Evidence;
use super::levels::Levels;
use crate::circuits::CircuitIndex;
use crate::findings::{self, Findings};

/// The search for one circuit gives up after this number of model steps, which takes some seconds.
/// It is a number and not a time, so that the same history always has the same result.
const BUDGET: usize = 5_000_000;

/// The search result of one circuit.
struct CircuitResult {
    circuit: CircuitIndex,
    result: SearchResult,
    entries: Vec<Entry>,
    hint_mode: HintMode,
}

pub(super) fn check(evidence: &Evidence) -> Findings {
    let levels = Levels::of(evidence);
    let entries = Entries::of(evidence, EventHints::of(evidence), &levels);
    let initial = State {
        level: levels.first(),
        ..State::default()
    };
    let mut circuits: Vec<CircuitIndex> = (0..evidence.circuits.len()).collect();
    circuits.retain(|circuit| !evidence.circuits.has_rules(*circuit));
    let all = search_all(&entries, &initial, &circuits);
    let mut findings = Findings::default();
    let (mut explained, mut operations) = (0, 0);
    for found in all {
        let name = name_of(evidence, found.circuit);
        match found.result {
            SearchResult::Explained(path) => {
                explained += 1;
                operations += path.len();
            }
            SearchResult::Refuted(stuck) => {
                let drawing = Drawing {
                    name: &name,
                    ops: &evidence.ops,
                    entries: &found.entries,
                    hint_mode: found.hint_mode,
                    stuck: &stuck,
                };
                findings.broken("G2", drawing.text());
                findings.draw(findings::Drawing {
                    title: format!("Circuit {name} is not linearizable"),
                    fragment: drawing.html(),
                });
            }
            SearchResult::GaveUp => findings.inconclusive(format!(
                "cannot determine whether circuit {name} is linearizable: the search gave up after {BUDGET} steps"
            )),
        }
    }
    findings.checked(
        "G2",
        format!("{explained} circuits are linearizable: a valid order exists for {operations} operations"),
    );
    if operations == 0 {
        findings.inconclusive("the history has no operations to check for linearizability");
    }
    findings
}

/// Searches these circuits, in parallel on all processors.
fn search_all(entries: &Entries<'_>, initial: &State, circuits: &[CircuitIndex]) -> Vec<CircuitResult> {
    let next = AtomicUsize::new(0);
    let all = Mutex::new(Vec::new());
    let threads = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some(circuit) = circuits.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let found = search_one(entries, initial, *circuit);
                    all.lock().push(found);
                }
            });
        }
    });
    let mut all = all.into_inner();
    all.sort_by_key(|found| found.circuit);
    all
}

/// Searches with the hints of the event log first; a valid order proves linearizability, however it
/// was found. Without one, the search runs again without the hints. If that search gives up, the
/// result with the hints stands: answers and events together have no explanation.
fn search_one(entries: &Entries<'_>, initial: &State, circuit: CircuitIndex) -> CircuitResult {
    let search = |hint_mode| {
        let entries = entries.of_circuit(circuit, hint_mode);
        let result = search(&entries, initial, BUDGET);
        CircuitResult {
            circuit,
            result,
            entries,
            hint_mode,
        }
    };
    let hinted = search(HintMode::Used);
    if matches!(hinted.result, SearchResult::Explained(_)) {
        return hinted;
    }
    let alone = search(HintMode::Ignored);
    match (&hinted.result, &alone.result) {
        (SearchResult::Refuted(_), SearchResult::GaveUp) => hinted,
        _ => alone,
    }
}

fn name_of(evidence: &Evidence, circuit: CircuitIndex) -> String {
    let name = &evidence.circuits.get(circuit).name;
    match &name.scope {
        Some(scope) => format!("{scope}/{}", name.identifier),
        None => name.identifier.clone(),
    }
}
