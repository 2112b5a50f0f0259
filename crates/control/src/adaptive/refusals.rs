//! Keeps the rate just above that which a dependency accepts, if it refuses the other calls.

use super::check::FIRST_WAIT;
use super::limit::{Formula, Limit, Pressure, Start};
use super::numbers::{BELOW_CAPACITY, CAREFUL_SAMPLES, FEW, LAG, QUICK_SAMPLES, SETTLING};
use super::streak::{MEASURED, Streaks};
use super::tally::Tally;
use super::traffic::Calls;
use super::{Fleet, seconds};
use crate::Rule;
use crate::evaluation::Evaluation;
use crate::tuning::REPORT_TIME;

/// The share of 429s that begins a limit. No limit aims at a higher share of refusals.
pub(super) const MANY_THROTTLED: f64 = 0.1;
/// The refusals a second from which a limit begins at once. A wrong limit costs about 50 calls
/// until the check ends it, so fewer refusals must first last for [`FIRST_WAIT`].
const WORTHWHILE: f64 = 4.0;
/// The share of failures other than 429s that begins a limit.
pub(super) const MANY_FAILURES: f64 = 0.6;
/// A collapse is sudden: it needs `failure_rate - usual_failure_rate >= SUDDEN`.
const SUDDEN: f64 = 0.35;
/// A limit aims at `refused_share = REFUSED / sqrt(rate)`. Calls at random times need that excess
/// to use a whole quota.
const REFUSED: f64 = 0.2;
/// The lowest share of 429s at which a limit aims.
const MIN_REFUSED_SHARE: f64 = 0.03;
/// The share of 429s from which the fleet counts as blocked. The limit then drains, and lowers its
/// rate once.
const BLOCKED: f64 = 0.9;
/// Without refusals, the growth of the rate doubles every `max(HASTE, latency)` seconds.
const HASTE: f64 = 2.4;

/// A way in which a dependency refuses calls.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Refusal {
    /// A 429 says that load is the cause.
    Throttled,
    /// Refusing calls can take so much of the capacity that most fail.
    Failures,
}

impl Refusal {
    /// The refusals of this kind among exact counts, which do not tell timeouts from other
    /// failures.
    pub(super) fn count(self, calls: &Tally) -> f64 {
        match self {
            Self::Throttled => calls.throttled,
            Self::Failures => calls.failures - calls.throttled,
        }
    }

    /// The refusals of this kind among sampled calls, without the usual failures.
    fn of(self, calls: &Calls, fleet: &Fleet) -> f64 {
        let usual = fleet.traffic.usual.failure_rate() * calls.ended();
        match self {
            Self::Throttled => calls.throttled,
            Self::Failures => (calls.failures - (calls.timeouts + calls.throttled + usual)).max(0.0),
        }
    }
}

/// The limit for the refusals of several clients.
pub(super) fn begin(
    refusal: Refusal,
    streaks: &Streaks,
    fleet: &Fleet,
    evaluation: &Evaluation,
) -> Option<Start> {
    let streak = streaks.of(refusal)?;
    let (Fleet { traffic, demand, now }, calls) = (*fleet, &streak.calls);
    let (free, last) = (calls.free_yield(), traffic.last(REPORT_TIME, QUICK_SAMPLES, now));
    let is_blocked =
        refusal == Refusal::Throttled && calls.throttled > BLOCKED * (calls.ended() + calls.begun);
    // Without successes to keep, the check could never object.
    let is_measured = is_blocked || (streak.is_measured() && calls.accepted() >= FEW);
    let lasts = match refusal {
        Refusal::Throttled => last.share(last.throttled) >= MANY_THROTTLED,
        Refusal::Failures => evaluation.table.stray_failures.lasting >= MANY_FAILURES && has_collapsed(fleet),
    };
    let refused = refusal.count(calls);
    let is_worthwhile = refused >= MEASURED
        && (refused >= WORTHWHILE * calls.time || seconds(streak.since, now) >= FIRST_WAIT);
    if !is_worthwhile || !is_measured || !lasts || !fleet.several_fail(LAG, QUICK_SAMPLES, evaluation) {
        return None;
    }
    let (rule, rate) = match refusal {
        Refusal::Failures => (Rule::Collapse, demand.total),
        Refusal::Throttled if is_blocked => {
            let before = traffic.last(HASTE, QUICK_SAMPLES, traffic.succeeded_at);
            (Rule::Throttled, before.rate(before.successes))
        }
        Refusal::Throttled => {
            // Clients turn the rate into tokens by the share of ignored calls that is usual so far.
            let accepted = free.rate * traffic.counted_share() / calls.counted_share();
            (Rule::Throttled, accepted.max(free.share * demand.total))
        }
    };
    Some(Start {
        formula: Formula::Refusals(refusal),
        rate,
        reason: rule.with([
            ("refused", refused / calls.time),
            ("successes", free.rate),
            ("demand", demand.total),
        ]),
        baseline: (!is_blocked).then_some(*calls),
    })
}

/// Whether most calls have begun to fail, and some still succeed.
fn has_collapsed(fleet: &Fleet) -> bool {
    let Fleet { traffic, now, .. } = *fleet;
    // At the start of an outage, the successes of earlier calls still arrive.
    let all = traffic.last(REPORT_TIME + 3.0 * traffic.latency, CAREFUL_SAMPLES, now);
    all.samples >= CAREFUL_SAMPLES
        && [all, traffic.last(0.0, CAREFUL_SAMPLES, now)]
            .iter()
            .all(|calls| {
                calls.failure_rate() >= MANY_FAILURES
                    && calls.share(Refusal::Failures.of(calls, fleet)) >= SUDDEN
                    && calls.samples_of(calls.successes) >= FEW
            })
}

/// Moves the rate towards the share of refusals at which the limit aims. `time`: the seconds since
/// the last step.
pub(super) fn step(limit: &Limit, refusal: Refusal, fleet: &Fleet, time: f64) -> (f64, Pressure) {
    let since = limit.since.max(limit.drained_at);
    let calls = (fleet.traffic).last_since(since, REPORT_TIME.max(time), 0.0, fleet.now);
    // The successes of long calls come too late for a share of the ended calls.
    let refused = (calls.rate(refusal.of(&calls, fleet)) / limit.rate).min(1.0);
    // A quota that counts refused calls blocks all of them for a while.
    let last = fleet
        .traffic
        .last(fleet.traffic.latency, QUICK_SAMPLES / 2.0, fleet.now);
    if refusal == Refusal::Throttled && last.share(last.throttled) > BLOCKED {
        let is_new = seconds(limit.drained_at, fleet.now) > LAG;
        let cut = if is_new { BELOW_CAPACITY } else { 1.0 };
        return (cut * limit.rate, Pressure::Draining);
    }
    // The limit begins at the accepted rate, and its first refusals come from the earlier load.
    if refusal == Refusal::Throttled && seconds(limit.since, fleet.now) < SETTLING {
        return (limit.rate, Pressure::Overloaded);
    }
    let reaction = (QUICK_SAMPLES / limit.rate).clamp(LAG, HASTE);
    let (reaction, least_share, haste) = match refusal {
        Refusal::Throttled => (reaction, MIN_REFUSED_SHARE, HASTE),
        // The check must object before the rate has cost many successes, so the rate reacts slowly.
        // Unlike a quota, a collapse ends, so the growth doubles sooner.
        Refusal::Failures => (2.0 * reaction, MANY_THROTTLED, HASTE / 2.0),
    };
    let wanted = (REFUSED / limit.rate.sqrt()).clamp(least_share, MANY_THROTTLED);
    // growth = wanted * 2^(relieved_for / haste)
    // rate   = rate * exp((growth - refused) * time / reaction)
    // So the rate is steady when `refused = wanted`, and rises ever faster without refusals.
    let growth = wanted * (limit.relieved_for(fleet.now) / haste.max(fleet.traffic.latency)).exp2();
    // Reports and the tokens of the clients lag, so the rate would fall too far.
    let accepted = fleet
        .traffic
        .last(LAG + fleet.traffic.latency, QUICK_SAMPLES, fleet.now);
    let least = accepted.rate(accepted.successes).min(limit.rate);
    let rate = (limit.rate * ((growth - refused) * time / reaction).exp()).max(least);
    match refused > wanted {
        true => (rate, Pressure::Overloaded),
        false => (rate, Pressure::Relieved),
    }
}
