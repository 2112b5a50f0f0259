//! Probes with whole clients instead of a share of all calls, for programs in which one rejected
//! call cancels the admitted ones.
//!
//! In such a fan-out, a share of the calls would never complete a request. So in each *round*, a
//! few clients send all their calls, until one of those calls ends.

use brama_core::controller::decision::MAX_CLIENTS;

use super::steps::{STEP_FACTOR, Schedule};
use super::{LONGEST_PAUSE, Outage, PauseRule, Plan, exemptions};
use crate::adaptive::numbers::{OWN_PAUSE_TIME, REGULAR_REPORT_TIME};
use crate::adaptive::{Admitted, Fleet};
use crate::evaluation::Evaluation;
use crate::tuning::OUTLIER;

/// A pause between two rounds ends when the fleet has wanted 10 requests, but only after 1.5 s.
const ROUND_PAUSE: PauseRule = PauseRule {
    wanted: 10.0,
    shortest: 1.5,
};
/// A pause lasts at most this part of the search's age, so the first rounds follow quickly.
const PAUSE_OF_AGE: f64 = 0.5;
/// The seconds after which a round doubles, if calls fail at once.
const ROUND_STEP_TIME: f64 = 0.5;
/// The most seconds of a hanging call that count for the size of a round.
const MAX_COUNTED_HANG_TIME: f64 = OWN_PAUSE_TIME;
/// The fewest requests that a step is assumed to have. So a round begins with at most half of the
/// fleet's calls.
const MIN_STEP_REQUESTS: f64 = 2.0;

/// What the rotation admits now.
///
/// It exempts the clients with the oldest failures, until their share of the calls gives about one
/// request in a step. If it needs more clients than it can exempt, it admits the whole fleet.
pub(super) fn plan(outage: &Outage, skipped_rounds: usize, fleet: &Fleet, evaluation: &Evaluation) -> Plan {
    let request_rate = outage.requests / outage.age(outage.steps.rejected_at).max(REGULAR_REPORT_TIME);
    let time_to_fail = outage.time_to_fail(fleet);
    let step_requests = (ROUND_STEP_TIME + time_to_fail.min(MAX_COUNTED_HANG_TIME)) * request_rate;
    let first_share = 1.0 / step_requests.max(MIN_STEP_REQUESTS);
    let longest_pause = outage.longest_pause(ROUND_PAUSE, request_rate, evaluation);
    let schedule = Schedule {
        pause: longest_pause.min(PAUSE_OF_AGE * outage.search_age(fleet.now)),
        step_time: |_| ROUND_STEP_TIME,
        time_to_fail,
        // The last step has a share above 1, which admits the whole fleet.
        max_factor: STEP_FACTOR / first_share,
    };
    let growth = outage.steps.growth(&schedule, fleet);
    let share = first_share * growth.factor;

    let mut exempt = exemptions::quiet_clients(evaluation);
    exempt.extend(clients_of_round(share, first_share, skipped_rounds, evaluation));
    let max_exempt = if evaluation.circuit.level.exempts_from_stops() {
        MAX_CLIENTS
    } else {
        0
    };
    let needs_all = share > 1.0 || (share > 0.0 && exempt.len() > max_exempt);
    let expects_calls = evaluation.present().next().is_some() || evaluation.table.clients.is_empty();
    exempt.truncate(max_exempt);
    let admitted = match needs_all && expects_calls {
        true => Admitted {
            rate: fleet.demand.total,
            limit: fleet.demand.admit_all(),
        },
        false => Admitted {
            rate: 1.0 / LONGEST_PAUSE,
            limit: fleet.demand.admit_none(),
        },
    };
    Plan {
        admitted,
        exempt,
        changes_at: growth.changes_at,
    }
}

/// The sessions of the clients that make `share` of the fleet's calls, those with the oldest
/// failures first. Each skipped round has had `first_share` of the clients.
fn clients_of_round(
    share: f64,
    first_share: f64,
    skipped_rounds: usize,
    evaluation: &Evaluation,
) -> Vec<u128> {
    let mut clients: Vec<_> = evaluation.present().collect();
    if clients.is_empty() {
        return Vec::new();
    }
    clients.sort_by_key(|(_, client)| client.failed_at);
    let per_round = (first_share * clients.len() as f64).ceil() as usize;
    let skipped = skipped_rounds * per_round % clients.len();
    clients.rotate_left(skipped);

    // A client that retries its rejections must not make all others seem to call rarely.
    let mut rates: Vec<_> = clients.iter().map(|(_, client)| client.rate()).collect();
    rates.sort_by(f64::total_cmp);
    let median = rates[rates.len() / 2];
    let weight = |rate: f64| rate.min(OUTLIER * median);

    let mut left = share * rates.iter().copied().map(weight).sum::<f64>();
    let mut chosen = Vec::new();
    for (id, client) in clients {
        if left > 0.0 {
            chosen.push(id);
        }
        left -= weight(client.rate());
    }
    chosen
}
