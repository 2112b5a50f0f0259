//! The status line: the replicas of both fleets, and the answers that each fleet gets in a second.

use super::{BRAMA, BREAKERS};
use crate::activity;
use crate::messages::Outcome;
use crate::stage::Stage;

pub(super) fn draw(stage: &Stage) -> String {
    let part = |name: &str, fleet: usize| {
        let fleet = &stage.fleets[fleet];
        let symbols = fleet
            .calls
            .iter()
            .map(|calls| activity::symbol(&stage.terminal, calls));
        let answers = activity::rate(fleet, Outcome::Answered);
        format!("{name} {} {answers:>3} ●/s", symbols.collect::<String>())
    };
    format!("  {}   {}", part("Brama", BRAMA), part("breakers", BREAKERS))
}
