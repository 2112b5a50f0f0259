//! Limits how often subscribers are notified.
//!
//! The more subscribers a notification wakes, the longer the next one waits. Events in between are
//! delivered together, which costs hardly more than to deliver one. Without this limit, thousands
//! of subscribers of a busy circuit would fall behind.

use tokio::time::{Duration, Instant};

use brama_core::ClusterTime;

/// The approximate cost of one notification: CPU time of the node and of the subscriber.
const COST_PER_SUBSCRIBER: Duration = Duration::from_micros(65);
/// A cluster is busy if its events are closer together than this, on average. Notifications then
/// count twice, which leaves half of the time to the reports.
const BUSY_EVENT_GAP: Duration = Duration::from_millis(1);
/// The longest interval between two notifications.
const MAX_INTERVAL: Duration = Duration::from_millis(56);
/// Intervals are [`MAX_INTERVAL`] divided by powers of two. Intervals shorter than the resolution
/// of the timer are zero.
const TIMER_RESOLUTION: Duration = Duration::from_millis(1);
/// State changes ignore the interval until notifications are this far ahead of their budget.
const BURST: Duration = Duration::from_millis(100);

/// Decides when subscribers may be notified next.
///
/// Intervals end when cluster time is a multiple of their length. So all nodes notify their
/// subscribers at the same time, and on average the last subscriber waits for half an interval. If
/// each of three nodes chose its own times, it would be three quarters. To compensate, intervals
/// would have to be a third shorter, and the nodes would need 50 % more CPU time.
#[derive(Debug)]
pub(super) struct NotificationThrottle {
    /// When the cost of all notifications so far is covered.
    budget_until: Instant,
    /// The earliest next notification without a state change.
    next_regular: Instant,
    /// The time of the last notification, and the newest revision at that time.
    last: (Instant, u64),
}

impl NotificationThrottle {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            budget_until: now,
            next_regular: now,
            last: (now, 0),
        }
    }

    /// The earliest next notification. `urgent`: a circuit has changed its state.
    pub(super) fn next_allowed(&self, urgent: bool) -> Instant {
        if urgent {
            self.budget_until.checked_sub(BURST).unwrap_or(self.budget_until)
        } else {
            self.next_regular
        }
    }

    /// Records a notification of this many subscribers at cluster time `time`. `revision`: that of
    /// the newest event of any circuit.
    pub(super) fn record(&mut self, now: Instant, time: ClusterTime, subscribers: u32, revision: u64) {
        let (last_at, last_revision) = std::mem::replace(&mut self.last, (now, revision));
        let events = u32::try_from(revision.saturating_sub(last_revision)).unwrap_or(u32::MAX);
        let is_busy = BUSY_EVENT_GAP * events > now - last_at;
        let interval = interval(subscribers.saturating_mul(if is_busy { 2 } else { 1 }));
        self.budget_until = self.budget_until.max(now) + interval;
        // The multiple nearest to the end of the budget. Timers fire a little late, and the delays
        // must not add up.
        let micros = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let earliest = self.budget_until - interval / 2;
        let at = time.as_micros().saturating_add(micros(earliest - now));
        let wait = match micros(interval) {
            0 => 0,
            interval => at.next_multiple_of(interval) - at,
        };
        self.next_regular = earliest + Duration::from_micros(wait);
    }
}

/// The interval after a notification of this many subscribers.
fn interval(subscribers: u32) -> Duration {
    let cost = COST_PER_SUBSCRIBER * subscribers;
    let mut interval = MAX_INTERVAL;
    while interval / 2 >= cost && interval >= TIMER_RESOLUTION {
        interval /= 2;
    }
    if interval < TIMER_RESOLUTION {
        Duration::ZERO
    } else {
        interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: ClusterTime = ClusterTime::from_micros(1_700_000_000_000_000);

    fn after(micros: u64) -> ClusterTime {
        ClusterTime::from_micros(TIME.as_micros() + micros)
    }

    #[test]
    fn few_subscribers_are_notified_at_once_and_many_after_an_interval() {
        let now = Instant::now();
        let mut throttle = NotificationThrottle::new(now);
        throttle.record(now, TIME, 5, 0);
        assert!(throttle.next_allowed(false) <= now);
        for subscribers in [500, 10_000, u32::MAX] {
            let mut throttle = NotificationThrottle::new(now);
            throttle.record(now, TIME, subscribers, 0);
            assert!(
                throttle.next_allowed(false) >= now + MAX_INTERVAL / 2,
                "{subscribers}"
            );
            assert!(
                throttle.next_allowed(false) <= now + 3 * MAX_INTERVAL / 2,
                "{subscribers}"
            );
        }
        for subscribers in 0..2000 {
            let (shorter, longer) = (interval(subscribers), interval(subscribers + 1));
            assert!(shorter <= longer && longer <= MAX_INTERVAL);
            let cost = (COST_PER_SUBSCRIBER * subscribers).min(MAX_INTERVAL);
            assert!(
                shorter >= cost || cost < TIMER_RESOLUTION,
                "{subscribers}: {shorter:?}"
            );
        }
    }

    #[test]
    fn all_nodes_notify_at_the_same_times_even_if_their_timers_are_late() {
        let begin = Instant::now();
        let throttles = [(0, 400), (13_000, 10_000), (21_001, 500)].map(|(first, lateness)| {
            let mut throttle = NotificationThrottle::new(begin);
            let mut times = Vec::new();
            let mut at = first;
            for _ in 0..50 {
                let now = begin + Duration::from_micros(at);
                throttle.record(now, after(at), 668, 0);
                let next = throttle.next_allowed(false) - begin;
                at = u64::try_from(next.as_micros()).unwrap() + lateness;
                times.push(next);
            }
            times
        });
        for times in &throttles {
            assert!(times.windows(2).all(|two| two[1] - two[0] == MAX_INTERVAL));
            assert!(times[5..40].iter().all(|time| throttles[0].contains(time)));
        }
    }

    #[test]
    fn subscribers_wait_twice_as_long_while_the_cluster_is_busy() {
        let begin = Instant::now();
        let (mut throttle, mut now, mut revision) = (NotificationThrottle::new(begin), begin, 0);
        let mut interval_with = |events_in_between: u64| {
            let mut interval = Duration::ZERO;
            for _ in 0..5 {
                revision += events_in_between;
                let time = after(u64::try_from((now - begin).as_micros()).unwrap());
                throttle.record(now, time, 334, revision);
                interval = throttle.next_allowed(false) - now;
                now += interval;
            }
            interval
        };
        assert_eq!(interval_with(5), MAX_INTERVAL / 2);
        assert_eq!(interval_with(500), MAX_INTERVAL);
        assert_eq!(interval_with(5), MAX_INTERVAL / 2);
    }

    #[test]
    fn state_changes_are_not_delayed_within_the_burst() {
        let now = Instant::now();
        let mut throttle = NotificationThrottle::new(now);
        let undelayed = (0..100)
            .take_while(|_| {
                let is_allowed = throttle.next_allowed(true) <= now;
                throttle.record(now, TIME, 10_000, 0);
                is_allowed
            })
            .count();
        assert_eq!(
            undelayed, 2,
            "the first notification, and one more within the burst"
        );
        assert!(
            throttle.next_allowed(false) > now + MAX_INTERVAL,
            "other events wait until the budget covers the notifications"
        );
    }
}
