//! The status line: the nodes with their replicas, the state of the circuit, and the rate of calls.

use super::{REPLICAS, fleet};
use crate::activity;
use crate::cluster::NODES;
use crate::fleet::node_of;
use crate::messages::{Outcome, now};
use crate::stage::{Stage, seconds};
use crate::terminal::Colour;

pub(super) fn draw(stage: &Stage) -> String {
    let (terminal, cluster, fleet) = (&stage.terminal, &stage.cluster, fleet(stage));
    let mut line = "  ".to_owned();
    for node in 0..NODES {
        let name = format!("node {}", node + 1);
        line += &match (cluster.killed == Some(node), cluster.leader == Some(node)) {
            (true, _) => terminal.paint(Colour::Red, &format!("{name}✝ ")),
            (_, true) => terminal.paint(Colour::Bold, &format!("{name}▲ ")),
            _ => terminal.paint(Colour::Dim, &format!("{name}  ")),
        };
        for replica in (0..REPLICAS).filter(|replica| node_of(*replica, REPLICAS, NODES) == node) {
            line += &activity::symbol(terminal, &fleet.calls[replica]);
        }
        line += "  ";
    }
    let rate = activity::rate(fleet, Outcome::Answered) + activity::rate(fleet, Outcome::Failed);
    line + &format!("circuit {} {rate:>4} calls/s", circuit_state(stage))
}

/// The state of the circuit after the newest event, padded to a fixed width.
fn circuit_state(stage: &Stage) -> String {
    let terminal = &stage.terminal;
    let mut events = stage.cluster.events.values().rev();
    let newest = events.find(|event| event.name.starts_with("circuit_"));
    match newest.map(|event| (event.name.as_str(), event.expires_at)) {
        Some(("circuit_opened", Some(until))) => terminal.paint(
            Colour::Red,
            &format!("open, {:>4.1} s left", seconds(now(), until)),
        ),
        Some(("circuit_half_opened", _)) => terminal.paint(Colour::Yellow, "half-open        "),
        _ => terminal.paint(Colour::Green, "closed           "),
    }
}
