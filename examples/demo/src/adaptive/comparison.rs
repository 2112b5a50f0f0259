//! Measures both fleets by the requests of their replicas, and prints the figures side by side.
//!
//! A request belongs to the phase in which it was due, so each phase has the same requests in both
//! fleets.

use std::ops::Range;

use super::{Act, Acts, BRAMA, BREAKERS, SICK_REPLICA};
use crate::fleet::Fleet;
use crate::messages::{Call, Micros, Outcome};
use crate::replica::CALL_TIMEOUT;
use crate::stage::seconds;
use crate::terminal::{Colour, Terminal};

/// Two figures are about equal if they differ by at most this, or by at most `EQUAL_PERCENT`.
const EQUAL_DIFFERENCE: u64 = 2;
const EQUAL_PERCENT: u64 = 5;

/// The machine has distorted the figures if over 1 % of the requests began later than this.
const LATE: Micros = 100_000;

const NOTES: [&str; 4] = [
    "A lost request has failed or was rejected. The figures vary between runs.",
    "Brama also needs its three nodes. A longer open period gives the breakers",
    "fewer failed calls, and more lost requests afterwards. In a small fleet, they",
    "often spare a dead API more than Brama does: see bench/README.md.",
];

struct Row {
    name: &'static str,
    better: Better,
    measure: fn(&Fleet, &Act) -> u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Better {
    Less,
    More,
}

const LOST_AFTERWARDS: Row = Row {
    name: "lost requests afterwards",
    better: Better::Less,
    measure: |fleet, act| count_lost(due_in(fleet, &act.recovery)),
};

const SICK_REPLICA_ROWS: [Row; 3] = [
    Row {
        name: "failed calls",
        better: Better::Less,
        measure: failed_calls,
    },
    Row {
        name: "lost requests of the other replicas",
        better: Better::Less,
        measure: lost_by_healthy_replicas,
    },
    LOST_AFTERWARDS,
];

const OUTAGE_ROWS: [Row; 2] = [
    Row {
        name: "failed calls to the dead API",
        better: Better::Less,
        measure: failed_calls,
    },
    LOST_AFTERWARDS,
];

const OVERLOAD_ROWS: [Row; 4] = [
    Row {
        name: "answered requests",
        better: Better::More,
        measure: |fleet, act| count(due_in(fleet, &act.fault), Outcome::Answered),
    },
    Row {
        name: "calls that timed out",
        better: Better::Less,
        measure: failed_calls,
    },
    Row {
        name: "median time of an answer, in ms",
        better: Better::Less,
        measure: median_answer_ms,
    },
    LOST_AFTERWARDS,
];

pub(super) fn print(terminal: &Terminal, fleets: &[Fleet], acts: &Acts) {
    let sections = [
        ("a broken replica", &acts.sick_replica, &SICK_REPLICA_ROWS[..]),
        ("an outage", &acts.outage, &OUTAGE_ROWS),
        ("an overload", &acts.overload, &OVERLOAD_ROWS),
    ];
    terminal.print_heading(&format!(
        "{:<42}{:>7}{:>10}   better",
        "Measured", "Brama", "breakers"
    ));
    for (title, act, rows) in sections {
        print_section(terminal, fleets, title, act, rows);
    }
    terminal.print("");
    for line in NOTES {
        terminal.print(&terminal.paint(Colour::Dim, &format!("  {line}")));
    }
    warn_of_delays(terminal, fleets);
}

fn warn_of_delays(terminal: &Terminal, fleets: &[Fleet]) {
    let calls = || fleets.iter().flat_map(Fleet::all_calls);
    let late = calls().filter(|call| call.began_at > call.due_at + LATE).count();
    let all = calls().count();
    if late * 100 > all {
        let text = format!(
            "this machine was too busy for reliable figures: {late} of {all} requests began over {} ms late",
            LATE / 1000
        );
        terminal.print("");
        terminal.print_item(Colour::Yellow, '!', &text);
    }
}

fn print_section(terminal: &Terminal, fleets: &[Fleet], title: &str, act: &Act, rows: &[Row]) {
    let length = seconds(act.fault.start, act.fault.end);
    let requests = due_in(&fleets[BRAMA], &act.fault).count();
    terminal.print(&format!("  {title}: {length:.0} s, {requests} requests"));
    for row in rows {
        let [brama, breakers] = [BRAMA, BREAKERS].map(|fleet| (row.measure)(&fleets[fleet], act));
        let (colour, verdict) = verdict(brama, breakers, row.better);
        let verdict = terminal.paint(colour, verdict);
        terminal.print(&format!(
            "    {:<40}{brama:>7}{breakers:>10}   {verdict}",
            row.name
        ));
    }
}

/// Names the fleet with the better figure.
fn verdict(brama: u64, breakers: u64, better: Better) -> (Colour, &'static str) {
    let margin = EQUAL_DIFFERENCE.max(brama.max(breakers) * EQUAL_PERCENT / 100);
    if brama.abs_diff(breakers) <= margin {
        (Colour::Dim, "about equal")
    } else if (brama > breakers) == (better == Better::More) {
        (Colour::Green, "Brama")
    } else {
        (Colour::Yellow, "breakers")
    }
}

/// The requests of a fleet that were due in this time.
pub(super) fn due_in<'a>(fleet: &'a Fleet, time: &'a Range<Micros>) -> impl Iterator<Item = &'a Call> {
    fleet.all_calls().filter(|call| time.contains(&call.due_at))
}

fn failed_calls(fleet: &Fleet, act: &Act) -> u64 {
    count(due_in(fleet, &act.fault), Outcome::Failed)
}

fn lost_by_healthy_replicas(fleet: &Fleet, act: &Act) -> u64 {
    let replicas = fleet.calls.iter().enumerate();
    let healthy = replicas.filter(|(replica, _)| *replica != SICK_REPLICA);
    let calls = healthy.flat_map(|(_, calls)| calls);
    count_lost(calls.filter(|call| act.fault.contains(&call.due_at)))
}

/// Without an answer, the time is the timeout of a call.
fn median_answer_ms(fleet: &Fleet, act: &Act) -> u64 {
    let answered = due_in(fleet, &act.fault).filter(|call| call.outcome == Outcome::Answered);
    let mut times: Vec<Micros> = answered
        .map(|call| call.ended_at.saturating_sub(call.due_at))
        .collect();
    times.sort_unstable();
    let timeout = CALL_TIMEOUT.as_millis() as u64;
    times.get(times.len() / 2).map_or(timeout, |median| median / 1000)
}

fn count<'a>(calls: impl Iterator<Item = &'a Call>, outcome: Outcome) -> u64 {
    calls.filter(|call| call.outcome == outcome).count() as u64
}

fn count_lost<'a>(calls: impl Iterator<Item = &'a Call>) -> u64 {
    calls.filter(|call| call.outcome != Outcome::Answered).count() as u64
}
