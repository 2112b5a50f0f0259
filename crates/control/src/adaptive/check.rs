//! Decides whether a limit may stay. It knows no formula, and overrules all of them.
//!
//! A limit begins on a guess, hits all replicas, and hides the evidence against itself. So:
//!
//! 1. **It must not cost successes.** A full dependency serves as many calls under a limit as
//!    without one.
//! 2. **It needs recent evidence.** Ignored and rejected calls are none.
//! 3. **After a limit that did not help, the next try waits**, twice as long each time. The wait
//!    ends early if the fleet does no better without the limit.

use brama_core::controller::decision::LimitWait;
use brama_core::{ClusterTime, Summary};

use super::numbers::{FEW, LAG, QUICK_SAMPLES, SETTLING};
use super::tally::{Cancelled, Tally, Yield};
use super::{Fleet, after, seconds};
use crate::{Reason, Rule};

/// The part of the successes that a limit may lose, against a measurement without it.
const LOST: f64 = 0.04;
/// A limit without a baseline fails the check if `successes < KEPT_OF_BEST * best` and
/// `rate < KEPT_OF_BEST * first_rate` while the sign of load stays. Elsewhere, a figure within this
/// factor of another counts as unchanged.
const KEPT_OF_BEST: f64 = 0.6;
/// The number of calls for which a rejected call can stand: itself, and a call inside it.
const WITH_INNER: f64 = 2.0;
/// The factor by which the baseline of a limit for 429s can be too low, because its measurement is
/// short. After a collapse, calls fail for a while under any limit, so that baseline stays.
const LOW_BASELINE: f64 = 1.25;
/// Evidence is recent for `max(RECENT, longest_call)` seconds. It is also the time constant with
/// which the calls of a trial decay.
pub(super) const RECENT: f64 = 20.0;
/// The seconds from a limit that did not help to the next try by the same rule.
pub(super) const FIRST_WAIT: f64 = 120.0;
/// The longest wait between two tries, in seconds.
const LONGEST_WAIT: f64 = 960.0;
/// The rules that begin a limit. A decision names one by its place, so a new one goes to the end.
const SIGNS: [Rule; 5] = [
    Rule::Queue,
    Rule::Throttled,
    Rule::Collapse,
    Rule::SlowCalls,
    Rule::Recovery,
];

/// The waits after the limits that did not help.
#[derive(Debug, Default)]
pub(super) struct Waits {
    /// At most one for each sign, with its start.
    applied: Vec<(LimitWait, ClusterTime)>,
    /// The wait for the next decision. It begins when that is applied, so all nodes have the same.
    pub(super) proposed: Option<LimitWait>,
    /// The calls that the last such limit has cancelled, if they were many, and when it ended.
    cancelled: Option<Box<(Cancelled, ClusterTime)>>,
}

/// What a limit states about itself at each evaluation.
#[derive(Clone, Copy, Debug)]
pub(super) struct LimitStatus {
    /// The calls a second that the limit admits.
    pub(super) rate: f64,
    /// The last time at which a sign of too much load was seen.
    pub(super) evidence_at: ClusterTime,
    /// Whether the limit lowers its rate against a sign of load that has not gone away yet.
    pub(super) is_falling: bool,
}

/// The calls since a limit began.
#[derive(Debug)]
pub(super) struct Trial {
    rule: Rule,
    since: ClusterTime,
    /// What the dependency served without a limit, if that was measured and steady.
    baseline: Option<Yield>,
    pub(super) cancelled: Cancelled,
    /// The calls of the trial after [`SETTLING`]. They decay with the time constant [`RECENT`].
    calls: Tally,
    /// The last success or failure.
    outcome_at: ClusterTime,
    /// The last time at which `cancelled` had no excess.
    explained_at: ClusterTime,
    /// The time of the last evidence for the limit.
    evidence_at: ClusterTime,
    /// The rejected calls since `evidence_at`.
    rejected: f64,
    fall: Option<Fall>,
}

/// A time in which the rate falls, and the sign of load stays.
#[derive(Clone, Copy, Debug)]
struct Fall {
    first_rate: f64,
    best_successes: f64,
    /// The start of the next measurement.
    measures_from: ClusterTime,
}

impl Waits {
    /// The wait of a rule, if it has ended less than `within` seconds ago.
    fn find(&self, rule: Rule, within: f64, now: ClusterTime) -> Option<LimitWait> {
        let is_own = |wait: &LimitWait| SIGNS.get(usize::from(wait.sign)) == Some(&rule);
        let (wait, since) = self.applied.iter().find(|(wait, _)| is_own(wait))?;
        (now < after(*since, f64::from(wait.seconds) + within)).then_some(*wait)
    }

    /// The yield that ends the wait of a rule early: with no more, the limit has caused no loss.
    fn least(&self, rule: Rule, now: ClusterTime) -> Option<Yield> {
        self.find(rule, 0.0, now).map(|wait| Yield {
            rate: f64::from(wait.successes) / 1e3,
            share: f64::from(wait.share_ppm) / 1e6,
        })
    }

    /// Whether a rule may begin a limit. `free`: what the dependency serves without one.
    pub(super) fn allows(&self, rule: Rule, free: Yield, now: ClusterTime) -> bool {
        (self.least(rule, now)).is_none_or(|least| free.rate <= least.rate && free.share <= least.share)
    }

    /// What a new limit must keep. A measurement that has ended a wait early can be low by chance.
    pub(super) fn baseline(&self, rule: Rule, calls: Tally, now: ClusterTime) -> Yield {
        let free = calls.free_yield();
        self.least(rule, now).map_or(free, |least| free.midpoint(least))
    }

    /// Follows an objection. `least`: see [`Waits::least`]. `None`: the next limit need not wait.
    pub(super) fn propose(&mut self, trial: &Trial, least: Option<Yield>, now: ClusterTime) {
        let Trial { rule, cancelled, .. } = *trial;
        self.cancelled = cancelled.are_many().then(|| Box::new((cancelled, now)));
        let last = self.find(rule, LONGEST_WAIT, now);
        let sign = SIGNS.iter().position(|sign| *sign == rule);
        self.proposed = sign.zip(least).map(|(sign, least)| LimitWait {
            sign: sign as u8,
            seconds: last.map_or(FIRST_WAIT, |last| LONGEST_WAIT.min(2.0 * f64::from(last.seconds))) as u16,
            successes: (1e3 * least.rate) as u32,
            share_ppm: (1e6 * least.share) as u32,
        });
    }

    /// The count with which a limit or a stop begins. It continues a recent one, because a trickle
    /// cancels only one call of each request, and would need many requests to find that out again.
    pub(super) fn cancelled(&self, counted_share: f64, now: ClusterTime) -> Cancelled {
        let recent = (self.cancelled.as_deref()).filter(|(_, at)| seconds(*at, now) < FIRST_WAIT);
        recent.map_or(Cancelled::new(counted_share), |(cancelled, _)| *cancelled)
    }

    pub(super) fn insert(&mut self, wait: LimitWait, now: ClusterTime) {
        self.applied.retain(|(last, _)| last.sign != wait.sign);
        self.applied.push((wait, now));
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.applied.capacity() * size_of::<(LimitWait, ClusterTime)>()
            + self.cancelled.as_deref().map_or(0, size_of_val)
    }
}

impl Trial {
    pub(super) fn new(rule: Rule, baseline: Option<Yield>, cancelled: Cancelled, now: ClusterTime) -> Self {
        Self {
            rule,
            since: now,
            baseline,
            cancelled,
            calls: Tally::default(),
            outcome_at: now,
            explained_at: now,
            evidence_at: now,
            rejected: 0.0,
            fall: None,
        }
    }

    /// Counts the calls of a report.
    pub(super) fn count(&mut self, new: &Tally, all: &Summary, at: ClusterTime) {
        if seconds(self.since, at) - new.time >= SETTLING {
            self.calls.add((-new.time / RECENT).exp(), new);
        }
        self.rejected += new.rejected;
        self.cancelled.count(all);
        if new.successes + new.failures > 0.0 {
            self.outcome_at = at;
        }
        if self.cancelled.excess == 0.0 {
            self.explained_at = at;
        }
    }

    /// Why the limit must end, and the yield for [`Waits::propose`]. `None`: it may stay.
    pub(super) fn objection(
        &mut self,
        status: LimitStatus,
        fleet: &Fleet,
    ) -> Option<(Reason, Option<Yield>)> {
        let loss = self.lacks_outcomes(fleet).or_else(|| match self.baseline {
            Some(baseline) => self.loses_against(baseline, fleet),
            None => self.falls_in_vain(status, fleet),
        });
        let (reason, least) = loss.unzip();
        Some((reason.or_else(|| self.lacks_evidence(status, fleet))?, least))
    }

    /// Finds that the admitted calls are [`Cancelled`], and that no success is on its way.
    fn lacks_outcomes(&self, fleet: &Fleet) -> Option<(Reason, Yield)> {
        let silence = seconds(self.explained_at, fleet.now);
        let inputs = [("ignored", self.cancelled.excess), ("silence", silence)];
        // Each admitted call has an outcome within its timeout.
        let longest = fleet.demand.timeout.map_or(f64::MAX, |timeout| 2.0 * timeout);
        let is_overdue = silence > (FEW * fleet.traffic.latency).min(longest).max(1.0);
        let limited = self.calls.to_yield(self.cancelled.counted_share);
        (is_overdue && self.cancelled.are_many()).then(|| (Rule::NoEvidence.with(inputs), limited))
    }

    /// Finds that calls are rejected although no recent call speaks for the limit.
    fn lacks_evidence(&mut self, status: LimitStatus, fleet: &Fleet) -> Option<Reason> {
        // A formula can repeat an old verdict while no call ends.
        let evidence_at = status.evidence_at.min(self.outcome_at);
        if evidence_at > self.evidence_at {
            (self.evidence_at, self.rejected) = (evidence_at, 0.0);
        }
        let age = seconds(self.evidence_at, fleet.now);
        let is_stale = age > RECENT.max(fleet.demand.longest_call) && self.rejected >= FEW;
        is_stale.then(|| Rule::NoEvidence.with([("age", age), ("rejected", self.rejected)]))
    }

    /// Compares the successes with those without a limit. The limit may lose
    /// `LOST * (expected successes + 2 * avoided failures) + FEW + sqrt(unreported calls)`.
    fn loses_against(&self, baseline: Yield, fleet: &Fleet) -> Option<(Reason, Yield)> {
        let (calls, counted_share) = (&self.calls, self.cancelled.counted_share);
        let wanted = calls.wanted(counted_share);
        // A full dependency keeps the rate of its successes. Any other one keeps their share, and
        // so fails as large a part of the admitted calls as before.
        let fails_as_before = 1.0 - calls.free_yield().share > KEPT_OF_BEST * (1.0 - baseline.share);
        let most = baseline.rate * calls.time / if fails_as_before { KEPT_OF_BEST } else { 1.0 };
        let mut expected = (baseline.share * wanted).min(most);
        if fails_as_before {
            // Nobody counts the calls inside a rejected one, but the earlier rate has them.
            let with_inner = baseline.share * calls.wanted(WITH_INNER * counted_share);
            let is_short = self.rule == Rule::Throttled;
            let error = if is_short { LOW_BASELINE } else { 1.0 };
            expected = expected.max(with_inner.min(error * baseline.rate * calls.time));
        }
        let avoided = (expected / baseline.share.max(LOST) - expected - calls.failures).clamp(0.0, expected);
        let running = (baseline.rate * fleet.traffic.latency).min(FEW * fleet.demand.clients);
        let chance = FEW * counted_share + (baseline.rate + running).sqrt();
        if expected - calls.accepted() < LOST * (expected + 2.0 * avoided) + chance {
            return None;
        }
        let limited = calls.to_yield(counted_share);
        let inputs = [("successes", limited.rate), ("without_limit", baseline.rate)];
        Some((Rule::CostsSuccesses.with(inputs), limited.midpoint(baseline)))
    }

    /// Finds that the successes fall with the rate, while the sign of load stays.
    fn falls_in_vain(&mut self, status: LimitStatus, fleet: &Fleet) -> Option<(Reason, Yield)> {
        let Fleet { traffic, demand, now } = *fleet;
        if !status.is_falling {
            self.fall = None;
            return None;
        }
        let fall = self.fall.get_or_insert_with(|| {
            let last = traffic.last(0.0, QUICK_SAMPLES, now);
            Fall {
                first_rate: status.rate,
                best_successes: status.rate * last.share(last.successes),
                measures_from: now,
            }
        });
        let calls = traffic.last_since(fall.measures_from, f64::MAX, 0.0, now);
        let needed = match calls.samples_of(calls.successes) >= QUICK_SAMPLES {
            true => traffic.latency.max(LAG),
            false => FEW * traffic.latency.max(1.0),
        };
        if calls.time < needed {
            return None;
        }
        let rate = calls.rate(calls.successes);
        (fall.best_successes, fall.measures_from) = (fall.best_successes.max(rate), now);
        let best = fall.best_successes;
        let has_fallen = rate < KEPT_OF_BEST * best && status.rate < KEPT_OF_BEST * fall.first_rate;
        let inputs = [("successes", rate), ("best", best), ("rate", status.rate)];
        let share = rate / demand.total;
        (has_fallen && rate > 0.0).then(|| (Rule::CostsSuccesses.with(inputs), Yield { rate, share }))
    }
}
