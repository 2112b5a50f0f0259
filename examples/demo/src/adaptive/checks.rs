//! What must hold on any machine, however busy it is. No check depends on which fleet did better.

use super::comparison::due_in;
use super::{Acts, BRAMA, BREAKERS};
use crate::check::Check;
use crate::fleet::Fleet;
use crate::messages::{Micros, Outcome};
use crate::stage::Records;

/// `killed` is the node that was killed.
pub(super) fn check(fleets: &[Fleet], acts: &Acts, records: &Records, killed: usize) -> Vec<Check> {
    let mut checks = vec![
        same_requests(fleets, acts),
        each_call_is_counted(&fleets[BRAMA], records),
    ];
    let subscribers = 0..records.logs.len();
    checks.extend(subscribers.map(|node| no_event_is_lost(records, node, node == killed)));
    checks
}

fn same_requests(fleets: &[Fleet], acts: &Acts) -> Check {
    let time = acts.sick_replica.fault.start..acts.overload.fault.end;
    let [brama, breakers] = [BRAMA, BREAKERS].map(|fleet| {
        let mut times: Vec<Micros> = due_in(&fleets[fleet], &time).map(|call| call.due_at).collect();
        times.sort_unstable();
        times
    });
    Check {
        passed: !brama.is_empty() && brama == breakers,
        text: format!(
            "both fleets had the same requests at the same times: {} and {}",
            brama.len(),
            breakers.len()
        ),
    }
}

fn each_call_is_counted(fleet: &Fleet, records: &Records) -> Check {
    let made = fleet.all_calls().filter(|call| call.outcome != Outcome::Rejected);
    let made = made.count() as u64;
    // A client reports a timeout as ignored if its own process has stalled.
    let counted = records.totals.successes + records.totals.failures + records.totals.ignored;
    Check {
        passed: fleet.lost_reports == 0 && counted == made,
        text: format!("Brama counted each call once: {made} made, {counted} counted"),
    }
}

/// Revisions have no gaps, so a subscriber must have each one from 1 to the last, in this order.
fn no_event_is_lost(records: &Records, node: usize, was_killed: bool) -> Check {
    let log = &records.logs[node];
    let revisions = log
        .lines()
        .map(|line| line.split_once(' ')?.0.parse::<u64>().ok());
    let is_complete = revisions.eq((1..=records.last_revision).map(Some));
    Check {
        passed: is_complete && *log == records.logs[0],
        text: format!(
            "the subscriber on node {}{} lost no event: {} of {}, in order",
            node + 1,
            if was_killed { " (killed)" } else { "" },
            log.lines().count(),
            records.last_revision
        ),
    }
}
