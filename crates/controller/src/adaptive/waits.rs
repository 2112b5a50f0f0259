//! Backs off before the next limit, after one has failed the [check](super::check).

use brama_core::ClusterTime;
use brama_core::controller::decision::LimitWait;

use super::check::Trial;
use super::tally::{Cancelled, Tally, Yield};
use super::{after, seconds};
use crate::Rule;

/// The seconds from a limit that did not help to the next try by the same rule. Each try costs
/// successes.
const FIRST_WAIT: f64 = 120.0;
/// The factor by which each further wait is longer than the last.
const WAIT_GROWTH: f64 = 2.0;
/// The longest wait between two tries, in seconds. The dependency can change, so the tries never
/// end.
const LONGEST_WAIT: f64 = 960.0;
/// The seconds after its end for which a wait still makes the next one longer.
const WAIT_MEMORY_TIME: f64 = LONGEST_WAIT;
/// The seconds for which the calls that a limit has cancelled are remembered. A stop within that
/// time begins as a rotation.
const CANCELLED_MEMORY_TIME: f64 = 120.0;
/// The rules that begin a limit. A decision names one by its index, so a new one goes to the end.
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
    /// At most one wait for each sign, with its start.
    applied: Vec<(LimitWait, ClusterTime)>,
    /// The wait for the next decision. It begins when that is applied, so all nodes have the same.
    pub(super) proposed: Option<LimitWait>,
    /// The calls that the last such limit has cancelled, if they were many, and when it ended.
    cancelled: Option<Box<(Cancelled, ClusterTime)>>,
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
        let last = self.find(rule, WAIT_MEMORY_TIME, now);
        let sign = SIGNS.iter().position(|sign| *sign == rule);
        self.proposed = sign.zip(least).map(|(sign, least)| LimitWait {
            sign: sign as u8,
            seconds: last.map_or(FIRST_WAIT, |last| {
                LONGEST_WAIT.min(WAIT_GROWTH * f64::from(last.seconds))
            }) as u16,
            successes: (1e3 * least.rate) as u32,
            share_ppm: (1e6 * least.share) as u32,
        });
    }

    /// The count with which a limit or a stop begins. It continues a recent one, because probe
    /// traffic cancels only one call of each request, and would need many requests to find that out
    /// again.
    pub(super) fn cancelled(&self, counted_share: f64, now: ClusterTime) -> Cancelled {
        let recent = (self.cancelled.as_deref()).filter(|(_, at)| seconds(*at, now) < CANCELLED_MEMORY_TIME);
        recent.map_or(Cancelled::new(counted_share), |(cancelled, _)| *cancelled)
    }

    /// Begins the wait of an applied decision.
    pub(super) fn insert(&mut self, wait: LimitWait, now: ClusterTime) {
        self.applied.retain(|(last, _)| last.sign != wait.sign);
        self.applied.push((wait, now));
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.applied.capacity() * size_of::<(LimitWait, ClusterTime)>()
            + self.cancelled.as_deref().map_or(0, size_of_val)
    }
}
