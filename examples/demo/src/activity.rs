//! What a fleet does at the moment, for status lines.

use crate::fleet::Fleet;
use crate::messages::{Call, Micros, Outcome, now};
use crate::terminal::{Colour, Terminal};

/// Explains the symbols of [`symbol`].
pub(crate) const LEGEND: &str = "● answered, ✗ failed, ○ rejected";
const SECOND: Micros = 1_000_000;

/// The symbol of a replica, which shows how its last request has ended.
pub(crate) fn symbol(terminal: &Terminal, calls: &[Call]) -> String {
    match calls.last().map(|call| call.outcome) {
        Some(Outcome::Answered) => terminal.paint(Colour::Green, "●"),
        Some(Outcome::Failed) => terminal.paint(Colour::Red, "✗"),
        Some(Outcome::Rejected) => terminal.paint(Colour::Yellow, "○"),
        None => terminal.paint(Colour::Dim, "·"),
    }
}

/// The requests of a fleet that have had this outcome in the last second.
pub(crate) fn rate(fleet: &Fleet, outcome: Outcome) -> usize {
    let since = now() - SECOND;
    let replicas = fleet.calls.iter();
    replicas
        .flat_map(|calls| calls.iter().rev().take_while(|call| call.ended_at > since))
        .filter(|call| call.outcome == outcome)
        .count()
}
