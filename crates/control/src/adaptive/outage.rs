//! Lets a trickle of calls look for the recovery of a dependency that is down.

use brama_core::ClusterTime;
use brama_core::controller::decision::{Action, ProbeOrder};
use brama_core::controller::observation::{AdaptiveCalls, ReportedCalls};
use brama_core::report::Load;
use brama_core::status::shedding::RunningLimit;

use super::check::Claim;
use super::numbers::{FEW, PAUSE};
use super::{Fleet, after, seconds};
use crate::Rule;
use crate::judge::Judge;
use crate::table::client::Client;
use crate::tuning::OUTLIER;

/// The trickle has at most `FIRST_TRICKLE / sqrt(age)` calls a second. `age` begins at 1 s.
const FIRST_TRICKLE: f64 = 22.0;
/// To stay near what breakers in the processes send, the trickle also has at most
/// `max(clients * (CALLS_BY_AGE / age + CALLS_BY_EXPIRY / expiry), CONFIRMING / age^2)`.
const CALLS_BY_AGE: f64 = 0.15;
/// The calls of the trickle for each client and expiry: see [`CALLS_BY_AGE`].
const CALLS_BY_EXPIRY: f64 = 0.8;
/// The number of early calls that can refute a wrong stop, as when nine calls in ten fail. Calls
/// that hang get none, because they could fill a queue.
const CONFIRMING: f64 = 14.0;
/// The longest time between two calls of the trickle, in seconds. So all calls pass within ten
/// seconds after the outage.
const LONGEST_PAUSE: f64 = 4.5;
/// A trickle below this many calls a second pauses after each failure, because a low share would
/// leave long gaps by chance.
const SEARCH: f64 = 4.0;
/// After a pause, the trickle has `max(SEARCH, AFTER_PAUSE * mean)` calls a second until the next
/// failure.
const AFTER_PAUSE: f64 = 3.0;
/// The most views a second that pauses may cause. Each pause sends two to each client. A larger
/// fleet gets a steady trickle of at least one call a second.
const VIEWS_PER_SECOND: f64 = 500.0;
/// Calls that hang fail too late for pauses. Their trickle has at least `min(1, STEADY_TIME / age)`
/// calls a second.
const STEADY_TIME: f64 = 70.0;
/// Each report of only ignored calls adds that least rate again until the next outcome, at most
/// this many times. So the trickle finds a recovery while nine calls in ten are ignored.
const MOST_IGNORED: f64 = 9.0;
/// A trickle of calls that hang is at most this part of the capacity, or else of the demand, so
/// that a queue drains.
const DRAINING: f64 = 0.25;
/// No client makes more than this multiple of its part of the trickle. It can be the only sick one.
const UNEVEN: f64 = 2.0;
/// The seconds within which a refused call is reported.
const REFUSAL_TIME: f64 = 0.15;

/// The state of a stop.
#[derive(Debug)]
pub(super) struct Outage {
    since: ClusterTime,
    /// Whether calls fail late.
    hangs: bool,
    /// The time of the last outcome of the trickle.
    ended_at: ClusterTime,
    /// The reports of only ignored calls since `ended_at`, up to [`MOST_IGNORED`].
    ignored: f64,
    /// Whether the last outcome of the trickle was a success.
    pub(super) has_success: bool,
}

impl Outage {
    pub(super) fn new(hangs: bool, since: ClusterTime) -> Self {
        Self {
            since,
            hangs,
            ended_at: since,
            ignored: 0.0,
            has_success: false,
        }
    }

    /// Returns whether the report can change the trickle.
    pub(super) fn count(&mut self, calls: &ReportedCalls, more: &AdaptiveCalls, at: ClusterTime) -> bool {
        if calls.is_late || calls.summary.successes + calls.summary.failures == 0 {
            // A report counts once, because the count of one client can be wrong.
            let counts = calls.summary.ignored > 0 && self.ignored < MOST_IGNORED;
            self.ignored += f64::from(counts);
            return self.hangs && counts;
        }
        self.ignored = 0.0;
        // Not every program gives a timeout its class. But a quick refusal leaves no call running.
        let waits =
            |load: Load| load.running > 0 && self.age(at) > PAUSE + OUTLIER * load.success_us as f64 / 1e6;
        self.hangs |= more.timeouts > 0 || more.load.is_some_and(waits);
        // The answer to a wrong request also shows that the dependency is back.
        (self.ended_at, self.has_success) = (at, calls.summary.trailing_failures <= more.invalid);
        true
    }

    /// What the [check](super::check) judges.
    pub(super) fn claim(&self) -> Claim {
        Claim {
            rate: 0.0,
            evidence_at: self.ended_at,
            is_falling: false,
        }
    }

    /// Whether calls hang again in an incident that began before, perhaps by the returning load.
    pub(super) fn is_relapse(&self, incident_since: ClusterTime) -> bool {
        self.hangs && after(incident_since, PAUSE) < self.since
    }

    pub(super) fn age(&self, now: ClusterTime) -> f64 {
        seconds(self.since, now)
    }

    /// Returns the trickle as a rate, for the clients that obey only a share, and as a limit for
    /// all others.
    pub(super) fn admit(
        &self,
        capacity: Option<f64>,
        fleet: &Fleet,
        judge: &mut Judge,
    ) -> (f64, RunningLimit) {
        let Fleet { traffic, demand, now } = *fleet;
        let age = 1.0 + seconds(self.since, if self.hangs { now } else { self.ended_at });
        let expiry = judge
            .circuit
            .policy
            .opening_ms(1)
            .map_or(f64::MAX, |ms| ms as f64 / 1000.0);
        // No pause is longer than a short open period of a plain breaker at that age.
        let pause = (1.0 + (age - 1.0) * (judge.tuning.period_growth - 1.0)).min(LONGEST_PAUSE);
        let of_breakers = demand.clients * (CALLS_BY_AGE / age + CALLS_BY_EXPIRY / expiry);
        let of_breakers = of_breakers.max(CONFIRMING * f64::from(!self.hangs) / age.powi(2));
        let mean = (of_breakers.min(FIRST_TRICKLE / age.sqrt())).max(1.0 / pause);
        let (rate, mean) = if self.hangs {
            judge.has_come(after(now, age / 2.0));
            let most = DRAINING * capacity.unwrap_or(demand.total);
            // An ignored call shows nothing, so further calls take its place.
            let rate = (1.0 + self.ignored) * (STEADY_TIME / age).min(1.0);
            let rate = rate.max(mean).min(most);
            (rate, rate)
        } else {
            self.search(mean, fleet, judge)
        };
        (rate, demand.trickle(rate, UNEVEN * mean, traffic.latency))
    }

    /// Returns the current rate and the mean rate of the trickle, for a dependency that refuses
    /// calls at once.
    fn search(&self, mut mean: f64, fleet: &Fleet, judge: &mut Judge) -> (f64, f64) {
        let (mut rate, mut at) = (mean.max(1.0), self.ended_at);
        if mean < SEARCH && 2.0 * mean * fleet.demand.clients < VIEWS_PER_SECOND {
            rate = SEARCH.max(AFTER_PAUSE * mean);
            at = after(at, 1.0 / mean - 1.0 / rate);
        } else {
            mean = rate;
        }
        if !judge.has_come(at) {
            return (0.0, mean);
        }
        let (latency, demand) = (fleet.traffic.latency, fleet.demand.total);
        let is_quick = latency > 0.0 && latency < 2.0 * REFUSAL_TIME;
        // If a few calls of the trickle are not refused, it doubles. Their successes can take long.
        while !is_quick && mean < demand {
            at = after(at, (FEW / rate.min(demand)).max(REFUSAL_TIME));
            if !judge.has_come(at) {
                break;
            }
            (rate, mean) = (2.0 * rate, 2.0 * rate);
        }
        (rate, mean)
    }
}

/// Exempts the quietest clients that have not failed from the share of the trickle, each until its
/// first failure. If only the busy clients are sick, the trickle would hardly ever reach another.
pub(super) fn exempt_quiet_clients(judge: &mut Judge) {
    let has_not_failed = |client: &Client| client.succeeded.is_some_and(|(_, last)| last > client.failed_at);
    let current = judge.circuit.probe_order;
    let mut exempt: Vec<_> = match current {
        Some(order) => (order.delays_ms.keys())
            .filter_map(|id| Some((*id, &**judge.table.clients.get(id)?)))
            .collect(),
        None => judge.healthy().collect(),
    };
    exempt.retain(|(_, client)| has_not_failed(client));
    exempt.sort_by(|(_, a), (_, b)| a.rate().total_cmp(&b.rate()));
    exempt.truncate(judge.tuning.witnesses);
    if judge.circuit.exempts_from_stops && exempt.len() != current.map_or(0, |order| order.delays_ms.len()) {
        let order = ProbeOrder {
            delays_ms: exempt.iter().map(|(id, _)| (*id, 0)).collect(),
            ..ProbeOrder::default()
        };
        let reason = Rule::ProbeOrder.with([("exempt", exempt.len() as f64)]);
        judge.act(Action::OrderProbes(order), reason);
    }
}
