//! Decides when a client sends its next batch.
//!
//! A view can ask for a `short` interval for its circuit. `pace` is the longer interval that the
//! node of a large fleet asks for, or 0.
//!
//! See "When to report" in docs/internals/protocol.md.

use std::time::{Duration, Instant};

use brama_core::command::ReportItem;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// The shortest average time between early reports. A batch with one outcome costs the cluster
/// about as much as one with many.
const EARLY_INTERVAL: Duration = Duration::from_millis(15);
/// This many early reports may begin without a pause, so that rare outcomes are reported at once.
const BURST: u32 = 8;

/// How soon the cluster needs an outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// The client sends it at once, but a busy node may delay it, to share a write.
    Early,
    /// Neither the client nor the node may delay the outcome.
    AtOnce,
}

/// What the next batch has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// A regular report of all circuits.
    All,
    /// A regular report of the circuits whose views have a shorter interval.
    Short,
    /// An early report of the circuits that have asked for one.
    Early,
}

/// The times of the reports of one client.
#[derive(Debug)]
pub struct ReportSchedule {
    own_interval: Duration,
    random: SmallRng,
    /// When the next regular report of all circuits is due. `None`: the time is not chosen yet.
    all_at: Option<Instant>,
    has_reported: bool,
    short_at: Option<Instant>,
    /// When the next early report would begin if all were [`EARLY_INTERVAL`] apart.
    early_at: Option<Instant>,
}

impl Urgency {
    /// Whether the node may delay the batch. Only a node that has set a `pace` does so.
    pub fn can_wait(self, pace: Duration) -> bool {
        self == Self::Early && !pace.is_zero()
    }
}

/// Whether a batch asks for views, which cost the node time. One that can wait and has no failure
/// changes no view.
pub fn needs_views<'a>(can_wait: bool, mut items: impl Iterator<Item = &'a ReportItem>) -> bool {
    !can_wait || items.any(|item| item.summary.failures > 0)
}

impl ReportSchedule {
    /// `interval`: the longest time between regular reports that the program wants.
    pub fn new(interval: Duration, seed: u64) -> Self {
        Self {
            own_interval: interval,
            random: SmallRng::seed_from_u64(seed),
            all_at: None,
            has_reported: false,
            short_at: None,
            early_at: None,
        }
    }

    /// The interval of regular reports.
    pub fn interval(&self, pace: Duration) -> Duration {
        self.own_interval.max(pace)
    }

    /// The next batch and its time. Ask again after each batch, and when an argument changes.
    /// `has_early`: a circuit has asked for an early report.
    pub fn next(
        &mut self,
        pace: Duration,
        short: Option<Duration>,
        has_early: bool,
        now: Instant,
    ) -> (Due, Instant) {
        let interval = self.interval(pace);
        let all_at = self
            .all_at
            .unwrap_or_else(|| now + self.delay(interval, self.has_reported));
        self.all_at = Some(all_at);
        self.short_at = short.filter(|short| *short < interval).map(|short| {
            // The interval can have become shorter since the time was set.
            let at = self.short_at.filter(|at| *at <= now + short);
            at.unwrap_or_else(|| now + self.delay(short, false))
        });
        let early_at = self
            .early_at
            .and_then(|at| at.checked_sub(EARLY_INTERVAL * (BURST - 1)));
        let others = [
            self.short_at.map(|at| (Due::Short, at)),
            has_early.then(|| (Due::Early, early_at.unwrap_or(now))),
        ];
        // Regular reports come first, because a busy client always has an early one due.
        let earlier = |first: (Due, Instant), next: (Due, Instant)| {
            if next.1.max(now) < first.1 { next } else { first }
        };
        others.into_iter().flatten().fold((Due::All, all_at), earlier)
    }

    /// Notes that a batch begins. `short` is the shortest interval that a view asks for.
    pub fn begin(&mut self, due: Due, short: Option<Duration>, now: Instant) {
        match due {
            Due::All => (self.all_at, self.has_reported) = (None, true),
            Due::Short => self.short_at = short.map(|short| now + self.delay(short, true)),
            Due::Early => self.early_at = Some(self.early_at.map_or(now, |at| at.max(now)) + EARLY_INTERVAL),
        }
    }

    /// Random, so that clients that started or reconnected together do not report together.
    fn delay(&mut self, interval: Duration, has_reported: bool) -> Duration {
        let min = if has_reported { 0.75 } else { 0.0 };
        interval.mul_f64(self.random.random_range(min..1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::tests::start;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_burst_begins_at_once_and_the_rate_stays_below_a_hundred_a_second() {
        let (mut schedule, began) = (ReportSchedule::new(SECOND, 1), start());
        let (mut now, mut early) = (began, Vec::new());
        while now < began + SECOND {
            let (due, at) = schedule.next(Duration::ZERO, None, true, now);
            now = now.max(at);
            schedule.begin(due, None, now);
            early.extend((due == Due::Early).then_some(now));
        }
        assert_eq!(early.iter().filter(|at| **at == began).count(), BURST as usize);
        assert!((60..90).contains(&early.len()), "{}", early.len());
        // After a pause, a regular report comes first, and then another burst may begin.
        now += 2 * SECOND;
        for expected in [Due::All, Due::Early, Due::Early] {
            let (due, at) = schedule.next(Duration::ZERO, None, true, now);
            assert!(due == expected && at <= now, "{due:?}");
            schedule.begin(due, None, now);
        }
    }

    #[test]
    fn clients_report_at_different_times_within_the_interval() {
        let mut schedule = ReportSchedule::new(SECOND, 1);
        let mut range = |has_reported| {
            let delays: Vec<_> = (0..1000).map(|_| schedule.delay(SECOND, has_reported)).collect();
            (*delays.iter().min().unwrap(), *delays.iter().max().unwrap())
        };
        let (min, max) = range(false);
        assert!(min < SECOND / 4 && max > SECOND * 3 / 4 && max <= SECOND);
        let (min, max) = range(true);
        assert!(min >= SECOND * 3 / 4 && max > SECOND * 9 / 10 && max <= SECOND);
    }
}
