//! Decides whether a limit or a stop may stay. It knows no law, and overrules all of them.
//!
//! A limit begins on a guess, hits all replicas, and hides the evidence against itself. So:
//!
//! 1. **It must not cost successes.** A full dependency serves as many calls under a limit as
//!    without one.
//! 2. **It needs recent evidence.** Ignored and rejected calls are none.
//! 3. **After a limit that did not help, the next try waits**, twice as long each time. The wait
//!    ends early if the fleet does no better without the limit.

use brama_core::ClusterTime;

use super::numbers::{FEW, LAG, PICKS, SETTLING, SILENT_CALLS};
use super::tally::{Tally, Yield};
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
/// Admitted calls give no evidence once the share of them that is not ignored falls to
/// `FEW_COUNTED` times the earlier share.
const FEW_COUNTED: f64 = 0.3;
/// Evidence is recent for `max(RECENT, longest_call)` seconds. It is also the time constant with
/// which the calls of a trial decay.
pub(super) const RECENT: f64 = 20.0;
/// The seconds from a limit that did not help to the next try by the same rule.
pub(super) const FIRST_WAIT: f64 = 120.0;
/// The longest wait between two tries, in seconds.
const LONGEST_WAIT: f64 = 960.0;

/// What the check knows of one circuit.
#[derive(Debug, Default)]
pub(super) struct Check {
    /// `None`: all calls pass.
    trial: Option<Box<Trial>>,
    /// At most one for each rule that begins a limit.
    waits: Vec<Wait>,
}

/// What a limit or a stop states about itself at each judgement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    /// The calls a second that the limit admits.
    pub(super) rate: f64,
    /// The last time at which a sign of too much load, or of an outage, was seen.
    pub(super) evidence_at: ClusterTime,
    /// Whether the limit lowers its rate against a sign of load that has not gone away yet.
    pub(super) is_falling: bool,
}

/// The calls since a limit or a stop began.
#[derive(Debug)]
struct Trial {
    rule: Rule,
    since: ClusterTime,
    /// What the dependency served without a limit, if that was measured and steady.
    baseline: Option<Yield>,
    /// The share of the calls that were not ignored before the trial.
    counted_share: f64,
    /// The calls of the trial after [`SETTLING`]. They decay with the time constant [`RECENT`].
    calls: Tally,
    /// The last success or failure.
    outcome_at: ClusterTime,
    /// The last time at which `ignored` was 0.
    explained_at: ClusterTime,
    /// The ignored calls since the last success, less those that the failures explain:
    /// `ignored - FEW_COUNTED * failures / counted_share`.
    ignored: f64,
    /// The time of the last evidence for the limit or the stop.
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

/// The wait after a limit that did not help.
#[derive(Debug)]
struct Wait {
    rule: Rule,
    since: ClusterTime,
    time: f64,
    /// The yield below which the wait ends early. If the fleet gets less without a limit, the limit
    /// was not the cause of the loss.
    least: Yield,
}

impl Check {
    /// Whether a rule may begin a limit. `free`: what the dependency serves without one.
    pub(super) fn allows(&self, rule: Rule, free: Yield, now: ClusterTime) -> bool {
        self.waits.iter().all(|wait| {
            let is_no_better = free.rate < wait.least.rate && free.share < wait.least.share;
            wait.rule != rule || now >= after(wait.since, wait.time) || is_no_better
        })
    }

    /// A limit or a stop begins, in place of the last one.
    pub(super) fn begin(
        &mut self,
        rule: Rule,
        baseline: Option<Tally>,
        counted_share: f64,
        now: ClusterTime,
    ) {
        let counted_share = self
            .trial
            .as_ref()
            .map_or(counted_share, |last| last.counted_share);
        let counted_share = baseline.map_or(counted_share, |calls| calls.counted_share());
        // A measurement that has ended a wait early can be low by chance.
        let cut_short =
            (self.waits.iter()).find(|wait| wait.rule == rule && now < after(wait.since, wait.time));
        let baseline = baseline.map(Tally::free_yield);
        let baseline = baseline.map(|free| cut_short.map_or(free, |wait| free.midpoint(wait.least)));
        // A change of the rule is no outcome, so the ignored calls of the last trial still count.
        let (explained_at, ignored) =
            (self.trial.as_ref()).map_or((now, 0.0), |last| (last.explained_at, last.ignored));
        self.trial = Some(Box::new(Trial {
            rule,
            since: now,
            baseline,
            counted_share,
            calls: Tally::default(),
            outcome_at: now,
            explained_at: if ignored > 0.0 { explained_at } else { now },
            ignored,
            evidence_at: now,
            rejected: 0.0,
            fall: None,
        }));
    }

    /// All calls pass again.
    pub(super) fn end(&mut self) {
        self.trial = None;
    }

    /// Counts the calls of a report. Returns whether the check needs to judge them.
    pub(super) fn count(&mut self, new: &Tally, at: ClusterTime) -> bool {
        let Some(trial) = &mut self.trial else {
            return false;
        };
        if seconds(trial.since, at) - new.time >= SETTLING {
            trial.calls.add((-new.time / RECENT).exp(), new);
        }
        trial.ignored += new.ignored;
        trial.rejected += new.rejected;
        trial.ignored = (trial.ignored - FEW_COUNTED * new.failures / trial.counted_share).max(0.0);
        if new.successes + new.failures > 0.0 {
            trial.outcome_at = at;
        }
        if new.successes > 0.0 || trial.ignored == 0.0 {
            (trial.explained_at, trial.ignored) = (at, 0.0);
        }
        trial.ignored >= FEW || (new.rejected > 0.0 && seconds(trial.evidence_at, at) > RECENT)
    }

    /// Why the limit or the stop must end. `None`: it may stay.
    pub(super) fn objection(&mut self, claim: Claim, fleet: &Fleet) -> Option<Reason> {
        let trial = self.trial.as_mut()?;
        let objection = trial.lacks_outcomes(fleet).or_else(|| match trial.baseline {
            Some(baseline) => trial.loses_against(baseline, fleet),
            None => trial.falls_in_vain(claim, fleet),
        });
        let Some((reason, least)) = objection else {
            return trial.lacks_evidence(claim, fleet);
        };
        let rule = trial.rule;
        self.wait(rule, least, fleet.now);
        Some(reason)
    }

    /// The check of another controller has ended the limit. A new leader then knows the wait.
    pub(super) fn follow_objection(&mut self, now: ClusterTime) {
        if let Some(trial) = self.trial.take()
            && let Some(baseline) = trial.baseline
        {
            let limited = trial.calls.to_yield(trial.counted_share);
            self.wait(trial.rule, limited.midpoint(baseline), now);
        }
    }

    fn wait(&mut self, rule: Rule, least: Yield, now: ClusterTime) {
        let last = self.waits.extract_if(.., |wait| wait.rule == rule).last();
        let last = last.filter(|wait| now < after(wait.since, wait.time + LONGEST_WAIT));
        let time = last.map_or(FIRST_WAIT, |wait| (2.0 * wait.time).min(LONGEST_WAIT));
        self.waits.push(Wait {
            rule,
            since: now,
            time,
            least,
        });
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.trial.as_deref().map_or(0, size_of_val) + self.waits.capacity() * size_of::<Wait>()
    }
}

impl Trial {
    /// Finds that the admitted calls are ignored far more often than before, and that none
    /// succeeds. A rejection can cancel them, as in a fan-out.
    fn lacks_outcomes(&self, fleet: &Fleet) -> Option<(Reason, Yield)> {
        let silence = seconds(self.explained_at, fleet.now);
        let is_chance = self.ignored * self.counted_share < SILENT_CALLS;
        let inputs = [("ignored", self.ignored), ("silence", silence)];
        // Each admitted call has an outcome within its timeout.
        let longest = fleet.demand.timeout.map_or(f64::MAX, |timeout| 2.0 * timeout);
        let is_overdue = silence > (FEW * fleet.traffic.latency).min(longest).max(1.0);
        (is_overdue && !is_chance).then(|| (Rule::NoEvidence.with(inputs), Yield::default()))
    }

    /// Finds that calls are rejected although no recent call speaks for the limit or the stop.
    fn lacks_evidence(&mut self, claim: Claim, fleet: &Fleet) -> Option<Reason> {
        // A law can repeat an old verdict while no call ends.
        let evidence_at = claim.evidence_at.min(self.outcome_at);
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
        let (calls, wanted) = (&self.calls, self.calls.wanted(self.counted_share));
        // A full dependency keeps the rate of its successes. Any other one keeps their share, and
        // so fails as large a part of the admitted calls as before.
        let fails_as_before = 1.0 - calls.free_yield().share > KEPT_OF_BEST * (1.0 - baseline.share);
        let most = baseline.rate * calls.time / if fails_as_before { KEPT_OF_BEST } else { 1.0 };
        let mut expected = (baseline.share * wanted).min(most);
        if fails_as_before {
            // Nobody counts the calls inside a rejected one, but the earlier rate has them.
            let with_inner = baseline.share * calls.wanted(WITH_INNER * self.counted_share);
            let error = if self.rule == Rule::Throttled {
                LOW_BASELINE
            } else {
                1.0
            };
            expected = expected.max(with_inner.min(error * baseline.rate * calls.time));
        }
        let avoided = (expected / baseline.share.max(LOST) - expected - calls.failures).clamp(0.0, expected);
        let running = (baseline.rate * fleet.traffic.latency).min(FEW * fleet.demand.clients);
        let chance = FEW * self.counted_share + (baseline.rate + running).sqrt();
        if expected - calls.accepted() < LOST * (expected + 2.0 * avoided) + chance {
            return None;
        }
        let limited = calls.to_yield(self.counted_share);
        let inputs = [("successes", limited.rate), ("without_limit", baseline.rate)];
        Some((Rule::CostsSuccesses.with(inputs), limited.midpoint(baseline)))
    }

    /// Finds that the successes fall with the rate, while the sign of load stays.
    fn falls_in_vain(&mut self, claim: Claim, fleet: &Fleet) -> Option<(Reason, Yield)> {
        let Fleet { traffic, demand, now } = *fleet;
        self.fall.take_if(|_| !claim.is_falling);
        if !claim.is_falling {
            return None;
        }
        let fall = self.fall.get_or_insert_with(|| {
            let last = traffic.last(0.0, PICKS, now);
            Fall {
                first_rate: claim.rate,
                best_successes: claim.rate * last.share(last.successes),
                measures_from: now,
            }
        });
        let calls = traffic.last_since(fall.measures_from, f64::MAX, 0.0, now);
        let needed = match calls.picks_of(calls.successes) >= PICKS {
            true => traffic.latency.max(LAG),
            false => FEW * traffic.latency.max(1.0),
        };
        if calls.time < needed {
            return None;
        }
        let rate = calls.rate(calls.successes);
        (fall.best_successes, fall.measures_from) = (fall.best_successes.max(rate), now);
        let has_fallen =
            rate < KEPT_OF_BEST * fall.best_successes && claim.rate < KEPT_OF_BEST * fall.first_rate;
        let inputs = [
            ("successes", rate),
            ("best", fall.best_successes),
            ("rate", claim.rate),
        ];
        let share = rate / demand.total;
        (has_fallen && rate > 0.0).then(|| (Rule::CostsSuccesses.with(inputs), Yield { rate, share }))
    }
}
