//! Searches for the recovery of a dependency that is down. Only an answer ends the search.
//!
//! | the search is | if | what passes |
//! | --- | --- | --- |
//! | a trickle | usually | a share of all calls, with a pause after each refusal |
//! | overdue | no call was seen for the time to retry | also one call in each of a few clients |
//! | by turns | rejections cancel the admitted calls | all calls of a few clients, until one ends |
//!
//! While calls are rejected and no admitted one ends, the share or the turn doubles in steps.
//! Beside a trickle or a turn, the quietest clients call until their first failure.

use std::cmp::Reverse;

use brama_core::ClusterTime;
use brama_core::controller::decision::{Action, MAX_CLIENTS, ProbeOrder};
use brama_core::controller::observation::{AdaptiveCalls, ReportedCalls};

use super::numbers::{FEW, PAUSE, SETTLING};
use super::tally::{Cancelled, Tally};
use super::{Admitted, Fleet, IDLE_MS, after, limit, seconds};
use crate::Rule;
use crate::evaluation::Evaluation;
use crate::table::client::Client;
use crate::tuning::{OUTLIER, REPORT_TIME};

/// The trickle has at most `FIRST_TRICKLE / sqrt(age)` calls a second. `age` begins at 1 s.
const FIRST_TRICKLE: f64 = 22.0;
/// To stay near what breakers in the processes send, the trickle also has at most
/// `max(clients * (CALLS_BY_AGE / age + CALLS_BY_EXPIRY / expiry), CONFIRMING / age^2)`.
const CALLS_BY_AGE: f64 = 0.15;
const CALLS_BY_EXPIRY: f64 = 0.8;
/// The number of early calls that can refute a wrong stop, as when nine calls in ten fail. Calls
/// that hang get none, because they could fill a queue.
const CONFIRMING: f64 = 12.0;
/// The longest pause, in seconds. So the fleet returns sooner than breakers of 3 s.
const LONGEST_PAUSE: f64 = 2.5;
/// A pause of the trickle ends when the fleet has wanted so many calls, but only after so many
/// seconds. The second pair is for turns, and counts requests.
const TRICKLE_PAUSE: (f64, f64) = (20.0, 2.0);
const TURN_PAUSE: (f64, f64) = (10.0, 1.5);
/// A trickle below this many calls a second pauses after each refusal, and then has
/// `max(SEARCH, FEW * mean)`. A low share would leave long gaps by chance.
const SEARCH: f64 = 4.0;
/// The most views a second that pauses may cause. Each pause sends two to each client. A larger
/// fleet gets a steady trickle of at least one call a second.
const VIEWS_PER_SECOND: f64 = 500.0;
/// A large and busy fleet loses much by a late return. So the trickle has at least
/// `min(1, STEADY_TIME / age, clients / STEADY_CLIENTS, demand / STEADY_DEMAND)` calls a second.
const STEADY_TIME: f64 = 70.0;
const STEADY_CLIENTS: f64 = 8.0;
const STEADY_DEMAND: f64 = 30.0;
/// A trickle of calls that hang is at most this part of the capacity, or else of the demand, so
/// that a queue drains.
const OF_CAPACITY: f64 = 0.25;
/// No client makes more than this multiple of its part of the trickle. It can be the only sick one.
const UNEVEN: f64 = 2.0;
/// The seconds after which a turn doubles, if calls fail at once.
const TURN_STEP: f64 = 0.5;
/// A failure says little if calls often fail anyway. So the search ages at the pace
/// `1 - DOUBT * usual_failure_rate`, and a doubtful stop gets more calls that can refute it.
const DOUBT: f64 = 0.9;
/// The most clients that may call when the trickle is overdue. All can do so at the same moment.
const OVERDUE_CLIENTS: usize = 8;

/// The state of a stop.
#[derive(Debug, Default)]
pub(super) struct Outage {
    since: ClusterTime,
    /// See [`DOUBT`].
    pace: f64,
    /// Calls count as hanging until this many further reports have only quick failures.
    hangs_for: u8,
    /// The last failure, or the last end of a turn.
    ended_at: ClusterTime,
    /// The last report in which any call has begun or ended.
    seen_at: ClusterTime,
    /// The last report with rejections.
    rejected_at: ClusterTime,
    /// The number of such reports. Each stands for at least one request.
    requests: f64,
    /// Whether a silence came before the last of them.
    is_woken: bool,
    /// The number of such silences since the last failure.
    silences: f64,
    /// The start of the steps, which is later than `ended_at` by the time without rejections.
    steps_from: ClusterTime,
    cancelled: Cancelled,
    pub(super) takes_turns: bool,
    /// The turns since the last failure that have had only ignored calls.
    skipped: usize,
    /// Whether a call has succeeded, or has got the answer to a wrong request.
    pub(super) has_answer: bool,
}

impl Outage {
    pub(super) fn new(hangs: bool, cancelled: Cancelled, usual_failure_rate: f64, now: ClusterTime) -> Self {
        Self {
            since: now,
            pace: 1.0 - DOUBT * usual_failure_rate,
            hangs_for: FEW as u8 * u8::from(hangs),
            ended_at: now,
            seen_at: now,
            rejected_at: now,
            steps_from: now,
            cancelled,
            takes_turns: cancelled.are_many(),
            ..Self::default()
        }
    }

    /// Counts a report with the calls of one client between `from` and `at`. Returns whether it can
    /// change the search.
    pub(super) fn count(
        &mut self,
        calls: &ReportedCalls,
        details: &AdaptiveCalls,
        new: &Tally,
        from: ClusterTime,
        at: ClusterTime,
    ) -> bool {
        let all = &calls.summary;
        let silence = (seconds(self.rejected_at.max(self.steps_from), at) - SETTLING).max(0.0);
        if all.rejected > 0 {
            (self.rejected_at, self.steps_from) = (at, after(self.steps_from, silence));
            (self.requests, self.is_woken) = (self.requests + 1.0, silence > 0.0);
            self.silences += f64::from(self.is_woken);
        }
        let is_seen = all.successes + all.failures + all.ignored > 0 || new.begun > 0.0;
        self.seen_at = if is_seen { at } else { self.seen_at };
        // Clients report ignored calls late, and under any generation.
        if from >= self.since {
            self.cancelled.count(all);
        }
        if !calls.is_late && all.successes + all.failures > 0 {
            self.hangs_for = match self.has_hung(details, new, at) {
                Some(true) => FEW as u8,
                Some(false) => self.hangs_for.saturating_sub(1),
                None => self.hangs_for,
            };
            (self.ended_at, self.steps_from, self.skipped, self.silences) = (at, at, 0, 0.0);
            self.has_answer |= all.successes + details.invalid > 0;
        } else if all.ignored > 0 && self.takes_turns && seconds(self.ended_at, at) > LONGEST_PAUSE + SETTLING
        {
            (self.ended_at, self.steps_from, self.skipped) = (at, at, self.skipped + 1);
        } else if self.cancelled.are_many() && !self.takes_turns {
            (self.takes_turns, self.ended_at, self.steps_from) = (true, at, at);
        }
        is_seen || silence > 0.0
    }

    /// Whether the failures of a report have hung. `None`: the report does not show that.
    fn has_hung(&self, details: &AdaptiveCalls, new: &Tally, at: ClusterTime) -> Option<bool> {
        if details.timeouts > 0 {
            return Some(true);
        }
        // Not every program gives a timeout its class. But a refusal leaves no call running, except
        // older ones and its siblings, and it can share its report with the rejections before it.
        let load = details.load?;
        let is_alone = !self.takes_turns && self.age(at) > PAUSE + OUTLIER * load.success_us as f64 / 1e6;
        match load.running > 0 && is_alone {
            true => Some(true),
            false if self.takes_turns && load.timeout_ms > 0 => Some(false),
            false => (new.rejected > 0.0 && new.begun >= 0.0).then_some(false),
        }
    }

    /// The seconds after which an admitted call has failed, if the dependency is still down.
    fn time_to_fail(&self, fleet: &Fleet) -> f64 {
        // The gaps between the requests of a fan-out can look like calls that hang.
        let unknown = if self.takes_turns { SETTLING } else { PAUSE };
        fleet.demand.timeout.unwrap_or(unknown) * f64::from(self.hangs_for > 0)
    }

    /// Whether calls hang again in an incident that began before, perhaps by the returning load.
    pub(super) fn is_relapse(&self, incident_since: ClusterTime) -> bool {
        self.hangs_for > 0 && after(incident_since, PAUSE) < self.since
    }

    pub(super) fn age(&self, now: ClusterTime) -> f64 {
        seconds(self.since, now)
    }

    /// Returns what the search admits, and exempts clients from its share.
    pub(super) fn admit(
        &self,
        capacity: Option<f64>,
        fleet: &Fleet,
        evaluation: &mut Evaluation,
    ) -> Admitted {
        let mut chosen = quiet_clients(evaluation);
        let (rate, mut limit) = match self.takes_turns {
            true => self.turn(&mut chosen, fleet, evaluation),
            false => self.trickle(capacity, fleet, evaluation),
        };
        // A client that has the turn reports nothing while its calls run, but the others do.
        let others_at = self.takes_turns.then_some(self.rejected_at);
        let quiet_from = self.seen_at.max(others_at.unwrap_or_default());
        let retry_ms =
            (evaluation.circuit.shed).map(|(shed, _)| shed.shedding.stop_retry_after_ms(quiet_from));
        if retry_ms.is_some_and(|ms| evaluation.is_near(quiet_from.plus_ms(ms))) {
            let is_recent = |client: &Client| evaluation.now < client.reported_at.plus_ms(2 * IDLE_MS);
            let mut clients: Vec<_> = evaluation
                .clients()
                .filter(|(_, client)| is_recent(client))
                .collect();
            // A rare caller displaces another client. A busy fleet would pass client by client.
            let stays = |id| !self.is_woken && is_exempt(id, evaluation);
            clients.sort_by_key(|(id, client)| Reverse((stays(*id), client.reported_at)));
            chosen = first_ids(&clients, OVERDUE_CLIENTS);
            // A share also reaches a new process.
            if clients.len() as f64 * evaluation.table.clients_per_row() <= OVERDUE_CLIENTS as f64 {
                (limit.share, chosen) = (1.0, Vec::new());
            }
            if !self.takes_turns && limit.total <= OVERDUE_CLIENTS as f64 {
                (limit.running, limit.rate) = (1.0, 0.0);
            }
        }
        exempt(&chosen, evaluation);
        (rate, limit)
    }

    /// The age by which the search slows down, and its longest pause at a demand of `rate`. That is
    /// no longer than the short open period of a plain breaker at that age.
    fn age_and_pause(&self, (wanted, least): (f64, f64), rate: f64, evaluation: &Evaluation) -> (f64, f64) {
        let hangs = self.hangs_for > 0;
        let age = self.pace * self.age(if hangs { evaluation.now } else { self.ended_at });
        let period = 1.0 + age * (evaluation.tuning.period_growth - 1.0);
        (age, period.min((wanted / rate).clamp(least, LONGEST_PAUSE)))
    }

    fn trickle(&self, capacity: Option<f64>, fleet: &Fleet, evaluation: &mut Evaluation) -> Admitted {
        let Fleet { traffic, demand, .. } = *fleet;
        let (age, pause) = self.age_and_pause(TRICKLE_PAUSE, demand.total, evaluation);
        let (age, hangs) = (1.0 + age, self.hangs_for > 0);
        let expiry_ms = evaluation.circuit.policy.opening_ms(1);
        let by_expiry = expiry_ms.map_or(0.0, |ms| 1000.0 * CALLS_BY_EXPIRY / ms as f64);
        let mean = (demand.clients * (CALLS_BY_AGE / age + by_expiry))
            .max(CONFIRMING * f64::from(!hangs) / age.powi(2));
        let size = (demand.clients / STEADY_CLIENTS).min(demand.total / STEADY_DEMAND);
        let least = size.min(STEADY_TIME / age).min(1.0).max(1.0 / pause);
        let mean = mean.min(FIRST_TRICKLE / age.sqrt()).max(least);
        let (mean, rate) = if hangs {
            let rate = mean.min(OF_CAPACITY * capacity.unwrap_or(demand.total));
            (rate, rate)
        } else if mean < SEARCH && 2.0 * mean * demand.clients < VIEWS_PER_SECOND {
            (mean, SEARCH.max(FEW * mean))
        } else {
            (mean.max(1.0), mean.max(1.0))
        };
        let step = |factor: f64| FEW / (factor * rate).min(demand.total);
        // A quiet fleet needs one step too, because that raises the tokens of its clients.
        let largest = (demand.total / rate).max(2.0);
        let factor = self.growth(1.0 / mean - 1.0 / rate, step, largest, fleet, evaluation);
        let most = UNEVEN * if factor > 1.0 { factor * rate } else { mean };
        let rate = factor * rate;
        (rate, demand.trickle(rate, most, traffic.latency))
    }

    /// Chooses the clients with the oldest failures, until their share of the calls gives about one
    /// request in a step. If it needs more clients than it can exempt, it admits the whole fleet.
    fn turn(&self, chosen: &mut Vec<u128>, fleet: &Fleet, evaluation: &mut Evaluation) -> Admitted {
        let mut clients: Vec<_> = evaluation.present().collect();
        clients.sort_by_key(|(_, client)| client.failed_at);
        let requests = self.requests / self.age(self.rejected_at).max(SETTLING);
        let (age, pause) = self.age_and_pause(TURN_PAUSE, requests, evaluation);
        let in_step = (TURN_STEP + self.time_to_fail(fleet).min(PAUSE)) * requests;
        let first = 1.0 / in_step.max(2.0);
        let share = first
            * self.growth(
                pause.min(age / 2.0),
                |_| TURN_STEP,
                2.0 / first,
                fleet,
                evaluation,
            );
        let skipped = self.skipped * (first * clients.len() as f64).ceil() as usize % clients.len().max(1);
        clients.rotate_left(skipped);
        // A client that retries its rejections must not make all others seem to call rarely.
        let mut rates: Vec<_> = clients.iter().map(|(_, client)| client.rate()).collect();
        rates.sort_by(f64::total_cmp);
        let weight = |rate: f64| rate.min(OUTLIER * rates[rates.len() / 2]);
        let mut left = share * rates.iter().copied().map(weight).sum::<f64>();
        for (id, client) in &clients {
            chosen.extend((left > 0.0).then_some(*id));
            left -= weight(client.rate());
        }
        let most = MAX_CLIENTS * usize::from(evaluation.circuit.exempts_from_stops);
        let is_awaited = !clients.is_empty() || evaluation.table.clients.is_empty();
        let is_for_all = is_awaited && (share > 1.0 || (share > 0.0 && chosen.len() > most));
        chosen.truncate(most);
        match is_for_all {
            true => (fleet.demand.total, fleet.demand.all_or_none(true)),
            false => (1.0 / LONGEST_PAUSE, fleet.demand.all_or_none(false)),
        }
    }

    /// The factor of the search: 0 during its pause, then 1, and twice as much after each step,
    /// until it reaches `most`. `step`: the seconds in which a few calls begin at a factor.
    fn growth(
        &self,
        pause: f64,
        step: impl Fn(f64) -> f64,
        most: f64,
        fleet: &Fleet,
        evaluation: &mut Evaluation,
    ) -> f64 {
        let mut factor = f64::from(evaluation.has_come(after(self.ended_at, pause)));
        let mut at = after(self.steps_from, pause);
        // A step shows nothing before its view has reached the fleet.
        let shortest = (fleet.demand.clients / limit::VIEWS_PER_SECOND).max(REPORT_TIME / 2.0);
        while factor > 0.0 && factor < most {
            at = after(at, step(factor).max(shortest) + self.time_to_fail(fleet));
            if !evaluation.has_come(at) || at > after(self.rejected_at, SETTLING) {
                break;
            }
            factor *= 2.0;
        }
        // A silent fleet can return all at once. So it keeps only one step for each rare caller.
        let is_silent =
            self.seen_at <= self.ended_at && evaluation.has_come(after(self.rejected_at, 1.5 * SETTLING));
        factor.min(if is_silent { self.silences.exp2() } else { factor })
    }
}

/// Adds the decision that exempts these clients from an applied stop, unless they are exempt.
fn exempt(clients: &[u128], evaluation: &mut Evaluation) {
    let order = ProbeOrder {
        delays_ms: clients.iter().map(|id| (*id, 0)).collect(),
        ..ProbeOrder::default()
    };
    let is_new = (evaluation.circuit.probe_order).map_or(!clients.is_empty(), |last| *last != order);
    let is_stopped = evaluation.circuit.shed.is_some_and(|(shed, _)| shed.is_stopped);
    if is_new && is_stopped && evaluation.circuit.exempts_from_stops {
        let reason = Rule::ProbeOrder.with([("exempt", clients.len() as f64)]);
        evaluation.act(Action::OrderProbes(order), reason);
    }
}

/// The quietest clients that have not failed are exempt, each until its first failure. If only the
/// busy clients are sick, the search would hardly ever reach another.
fn quiet_clients(evaluation: &Evaluation) -> Vec<u128> {
    let mut exempt: Vec<_> = match evaluation.circuit.probe_order {
        Some(_) => evaluation
            .clients()
            .filter(|(id, _)| is_exempt(*id, evaluation))
            .collect(),
        None => evaluation.healthy().collect(),
    };
    exempt.retain(|(_, client)| client.succeeded_at() > Some(client.failed_at));
    exempt.sort_by(|(_, a), (_, b)| a.rate().total_cmp(&b.rate()));
    first_ids(&exempt, evaluation.tuning.witnesses)
}

fn is_exempt(id: u128, evaluation: &Evaluation) -> bool {
    (evaluation.circuit.probe_order).is_some_and(|order| order.delays_ms.contains_key(&id))
}

fn first_ids(clients: &[(u128, &Client)], most: usize) -> Vec<u128> {
    clients.iter().take(most).map(|(id, _)| *id).collect()
}
