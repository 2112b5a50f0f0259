//! Keeps the rate just above that which a dependency accepts, if it refuses the other calls.

use brama_core::ClusterTime;

use super::limit::{Change, Law, Limit};
use super::traffic::Calls;
use super::{Fleet, seconds};
use crate::judge::Judge;

/// A share of refused calls is that of at least this time and these picks.
const TIME: f64 = 0.3;
const PICKS: f64 = 12.0;
/// Fewer picks of a kind are chance.
const LEAST_PICKS: f64 = 3.0;
/// The share of 429s that begins a limit.
const MANY_THROTTLED: f64 = 0.1;
/// Other failures must be this share, and this far above the usual one: a collapse is sudden.
const MANY_FAILURES: f64 = 0.6;
const SUDDEN: f64 = 0.35;
/// They are judged by these picks, because most such failures have another cause than load.
const FAILURE_PICKS: f64 = 48.0;
/// The rate stays so far above the accepted one that this many times its root are refused. Random
/// calls need that to use a whole quota.
const REFUSED: f64 = 0.3;
const MIN_REFUSED_SHARE: f64 = 0.03;
const MAX_REFUSED_SHARE: f64 = 0.15;
/// The least share for other failures. With less, one stray error among [`PICKS`] stops the growth.
const MIN_FAILED_SHARE: f64 = 0.1;
/// The rate corrects an error in this time, or in that of [`PICKS`] calls.
const REACTION: f64 = 0.6;
/// With this share of 429s, the fleet is blocked. It then lowers the rate once, to this part.
const BLOCKED: f64 = 0.9;
const AFTER_BLOCK: f64 = 0.85;
/// Without refusals, the growth doubles in this time, or in that of a call.
const HASTE: f64 = 2.4;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Refusal {
    /// A 429 says that load is the cause.
    Throttled,
    /// Refusing calls can take so much of the capacity that most fail.
    Failures,
}

impl Refusal {
    /// The refused calls among these.
    fn of(self, calls: &Calls, fleet: &Fleet) -> f64 {
        let (refused, usual) = match self {
            Self::Throttled => {
                let share = |calls: &Calls| calls.share(calls.throttled);
                (calls.throttled, fleet.traffic.tolerated(share, fleet.now))
            }
            Self::Failures => {
                let usual = &fleet.traffic.usual;
                (calls.failures - calls.timeouts, usual.share(usual.failures))
            }
        };
        (refused - usual * calls.ended()).max(0.0)
    }
}

/// The limit for the refusals of several clients.
pub(super) fn begin(current: Option<&Limit>, fleet: &Fleet, judge: &Judge) -> Option<(Law, f64)> {
    let Fleet { traffic, demand, now } = *fleet;
    let since = current.map_or(ClusterTime::ZERO, |limit| limit.since);
    let calls = traffic.last_since(since, TIME, PICKS, now);
    let throttled = Refusal::Throttled.of(&calls, fleet);
    // The tolerated ones vary by chance.
    let excess = throttled - (calls.throttled - throttled) / 2.0;
    let (refusal, rate) = if calls.share(excess) >= MANY_THROTTLED && calls.picks_of(throttled) >= LEAST_PICKS
    {
        let accepted = demand.total - calls.rate(throttled);
        (Refusal::Throttled, accepted.max(calls.rate(calls.successes)))
    } else if current.is_none() && judge.table.stray_failure_rate >= MANY_FAILURES && has_collapsed(fleet) {
        (Refusal::Failures, demand.total)
    } else {
        return None;
    };
    let is_recent = |at| at > since && seconds(at, now) <= calls.time.max(REACTION);
    let refused = judge.clients().filter(|(_, client)| is_recent(client.failed_at));
    fleet
        .are_several(refused.count(), judge)
        .then_some((Law::Refusals(refusal), rate))
}

/// Whether most calls have begun to fail, and some still succeed.
fn has_collapsed(fleet: &Fleet) -> bool {
    let Fleet { traffic, now, .. } = *fleet;
    // At the start of an outage, the successes of earlier calls still arrive.
    let all = traffic.last(TIME + 3.0 * traffic.latency, FAILURE_PICKS, now);
    all.picks >= FAILURE_PICKS
        && [all, traffic.last(0.0, FAILURE_PICKS / 2.0, now)]
            .iter()
            .all(|calls| {
                calls.share(calls.failures) >= MANY_FAILURES
                    && calls.share(Refusal::Failures.of(calls, fleet)) >= SUDDEN
                    && calls.picks_of(calls.successes) >= LEAST_PICKS
            })
}

/// `time`: that since the last step.
pub(super) fn step(limit: &Limit, refusal: Refusal, fleet: &Fleet, time: f64) -> Change {
    let calls = fleet
        .traffic
        .last_since(limit.since.max(limit.drained_at), TIME.max(time), 0.0, fleet.now);
    // The successes of long calls come too late for a share of the ended calls.
    let refused = (calls.rate(refusal.of(&calls, fleet)) / limit.rate).min(1.0);
    // A quota that counts refused calls blocks all of them for a while.
    let last = fleet.traffic.last(fleet.traffic.latency, PICKS / 2.0, fleet.now);
    if refusal == Refusal::Throttled && last.share(last.throttled) > BLOCKED {
        let is_new = seconds(limit.drained_at, fleet.now) > REACTION;
        return Change {
            rate: limit.rate * if is_new { AFTER_BLOCK } else { 1.0 },
            is_pressed: true,
            drains: true,
        };
    }
    let reaction = (PICKS / limit.rate).clamp(REACTION, HASTE);
    let (reaction, least_share, haste) = match refusal {
        Refusal::Throttled => (reaction, MIN_REFUSED_SHARE, HASTE),
        // The trial must end before the rate has cost many successes, so the rate reacts slowly.
        // Unlike a quota, a collapse ends, so the growth doubles sooner.
        Refusal::Failures => (2.0 * reaction, MIN_FAILED_SHARE, HASTE / 2.0),
    };
    let wanted = (REFUSED / limit.rate.sqrt()).clamp(least_share, MAX_REFUSED_SHARE);
    let growth = wanted * (limit.calm(fleet.now) / haste.max(fleet.traffic.latency)).exp2();
    // Reports and the tokens of the clients lag, so the rate would fall too far.
    let accepted = fleet
        .traffic
        .last(REACTION + fleet.traffic.latency, PICKS, fleet.now);
    let least = accepted.rate(accepted.successes).min(limit.rate);
    Change {
        rate: (limit.rate * ((growth - refused) * time / reaction).exp()).max(least),
        is_pressed: refused > wanted,
        drains: false,
    }
}
