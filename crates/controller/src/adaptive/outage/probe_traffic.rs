//! Computes the probe traffic: the small share of calls that passes during an outage, so that the
//! fleet notices the recovery. The share shrinks as the outage grows older.

use super::steps::{STEP_FACTOR, Schedule};
use super::{Outage, PauseRule, Plan, exemptions};
use crate::adaptive::{Admitted, Fleet};
use crate::evaluation::Evaluation;

/// The age with which probe traffic begins, in seconds. Its formulas divide by the age.
const FIRST_AGE: f64 = 1.0;
/// The probe traffic has at most `FIRST_RATE / sqrt(age)` calls per second. That bounds the calls
/// of a large fleet.
const FIRST_RATE: f64 = 22.0;
/// The calls of each client in a time as long as the outage has lasted. With [`CALLS_PER_EXPIRY`],
/// it keeps the probe traffic near what breakers in the processes send.
const CALLS_PER_AGE: f64 = 0.15;
/// The further calls of each client in each `expiry`.
const CALLS_PER_EXPIRY: f64 = 0.8;
/// The number of early calls that can refute a wrong stop, as when nine calls in ten fail. They
/// come at the rate `CONFIRMING_CALLS / age^2`. Calls that hang get none, because they could fill a
/// queue.
const CONFIRMING_CALLS: f64 = 12.0;
/// Those calls are at most this part of the demand. Otherwise the stop of a quiet fleet would
/// reject nothing in its first seconds.
const CONFIRMING_OF_DEMAND: f64 = 0.25;
/// A pause of the probe traffic ends when the fleet has wanted 20 calls, but only after 2 s.
const PROBE_TRAFFIC_PAUSE: PauseRule = PauseRule {
    wanted: 20.0,
    shortest: 2.0,
};
/// The fewest calls per second between two pauses. Slower probe traffic pauses after each refusal,
/// because a low share would leave long gaps by chance.
const BURST_RATE: f64 = 4.0;
/// Between two pauses, the probe traffic has at least this multiple of its mean rate. So the next
/// call follows soon after a pause.
const BURST_FACTOR: f64 = 3.0;
/// The same multiple while streams break. It is lower, because further streams begin before the
/// first one breaks and causes the next pause.
const BREAKING_BURST_FACTOR: f64 = 1.75;
/// The views that each pause sends to each client: one at its start, and one at its end.
const VIEWS_PER_PAUSE: f64 = 2.0;
/// The most views per second that pauses may cause. A larger fleet gets probe traffic without
/// pauses.
const PAUSE_VIEWS_PER_SECOND: f64 = 500.0;
/// The fewest calls per second of probe traffic without pauses. A lower rate would leave long gaps
/// by chance.
const MIN_EVEN_RATE: f64 = 1.0;
/// The calls per second that a large and busy fleet keeps, because it loses much by a late return.
const LARGE_FLEET_RATE: f64 = 1.0;
/// The seconds for which a fleet keeps [`LARGE_FLEET_RATE`].
const LARGE_FLEET_TIME: f64 = 70.0;
/// The clients that a fleet needs for the whole [`LARGE_FLEET_RATE`].
const LARGE_FLEET_CLIENTS: f64 = 8.0;
/// The demand that a fleet needs for the whole [`LARGE_FLEET_RATE`], in calls per second.
const LARGE_FLEET_DEMAND: f64 = 30.0;
/// Probe traffic that hangs is at most this part of the capacity, or else of the demand, so
/// that a queue drains.
const HANGING_OF_CAPACITY: f64 = 0.25;
/// No client makes more than this multiple of its part of the probe traffic. It can be the only
/// sick one.
const UNEVEN_FACTOR: f64 = 2.0;
/// The number of calls that should begin in one step. If none of them fails, the probe traffic
/// doubles.
const CALLS_PER_STEP: f64 = 3.0;

/// The calls per second of probe traffic, before any step.
struct Rates {
    /// The rate with the pauses.
    mean: f64,
    /// The rate between two pauses. It equals `mean` if there are none.
    active: f64,
}

/// What the probe traffic admits now. `capacity`: the successes per second at the last overload.
pub(super) fn plan(outage: &Outage, capacity: Option<f64>, fleet: &Fleet, evaluation: &Evaluation) -> Plan {
    let Fleet { traffic, demand, .. } = *fleet;
    let Rates { mean, active } = rates(outage, capacity, fleet, evaluation);
    let schedule = Schedule {
        pause: 1.0 / mean - 1.0 / active,
        step_time: |factor: f64| CALLS_PER_STEP / (factor * active).min(demand.total),
        time_to_fail: outage.time_to_fail(fleet),
        // A quiet fleet needs one step too, because that raises the tokens of its clients.
        max_factor: (demand.total / active).max(STEP_FACTOR),
    };
    let growth = outage.steps.growth(&schedule, fleet);
    let rate = growth.factor * active;
    let most = UNEVEN_FACTOR * if growth.factor > 1.0 { rate } else { mean };
    Plan {
        admitted: Admitted {
            rate,
            limit: demand.probe_traffic(rate, most, traffic.latency),
        },
        exempt: exemptions::quiet_clients(evaluation),
        changes_at: growth.changes_at,
    }
}

fn rates(outage: &Outage, capacity: Option<f64>, fleet: &Fleet, evaluation: &Evaluation) -> Rates {
    let demand = fleet.demand;
    let mean = mean_rate(outage, fleet, evaluation);
    let can_pause = mean < BURST_RATE && VIEWS_PER_PAUSE * mean * demand.clients < PAUSE_VIEWS_PER_SECOND;
    let (mean, active) = if outage.hangs() {
        let mean = mean.min(HANGING_OF_CAPACITY * capacity.unwrap_or(demand.total));
        let factor = if outage.breaks() && can_pause {
            BREAKING_BURST_FACTOR
        } else {
            1.0
        };
        (mean, factor * mean)
    } else if can_pause {
        (mean, BURST_RATE.max(BURST_FACTOR * mean))
    } else {
        (mean.max(MIN_EVEN_RATE), mean.max(MIN_EVEN_RATE))
    };
    Rates { mean, active }
}

/// The calls per second that suit the age of the outage and the size of the fleet.
fn mean_rate(outage: &Outage, fleet: &Fleet, evaluation: &Evaluation) -> f64 {
    let demand = fleet.demand;
    let age = FIRST_AGE + outage.search_age(fleet.now);

    let expiry_ms = evaluation.circuit.policy.opening_ms(1);
    let by_expiry = expiry_ms.map_or(0.0, |ms| 1000.0 * CALLS_PER_EXPIRY / ms as f64);
    let of_breakers = demand.clients * (CALLS_PER_AGE / age + by_expiry);
    let confirming = if outage.hangs() {
        0.0
    } else {
        (CONFIRMING_CALLS / age.powi(2)).min(CONFIRMING_OF_DEMAND * demand.total)
    };
    let wanted = of_breakers.max(confirming).min(FIRST_RATE / age.sqrt());

    let size = (demand.clients / LARGE_FLEET_CLIENTS).min(demand.total / LARGE_FLEET_DEMAND);
    let of_large_fleet = LARGE_FLEET_RATE * size.min(LARGE_FLEET_TIME / age).min(1.0);
    let longest_pause = outage.longest_pause(PROBE_TRAFFIC_PAUSE, demand.total, evaluation);
    wanted.max(of_large_fleet.max(1.0 / longest_pause))
}
