//! Limits how many requests a second a caller can send. After a pause, it allows a short burst.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// After a pause, a caller can send the calls of this time at once.
const BURST: Duration = Duration::from_secs(1);

/// Allows a number of calls a second.
#[derive(Debug)]
pub(super) struct RateLimit {
    /// Between two calls, in nanoseconds.
    interval: u64,
    created: Instant,
    /// When all calls so far are paid for, in nanoseconds since `created`.
    paid_until: AtomicU64,
}

impl RateLimit {
    /// `None`: `per_second` is 0, which means that there is no limit.
    pub(super) fn new(per_second: u32) -> Option<Self> {
        Some(Self {
            interval: 1_000_000_000_u64.checked_div(per_second.into())?,
            created: Instant::now(),
            paid_until: AtomicU64::new(0),
        })
    }

    /// Counts a call.
    ///
    /// # Errors
    /// The time after which the call is allowed. It is not counted.
    pub(super) fn count(&self) -> Result<(), Duration> {
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let now = nanos(self.created.elapsed());
        let burst = nanos(BURST).max(self.interval);
        let counted = self.paid_until.try_update(Relaxed, Relaxed, |paid_until| {
            let next = paid_until.max(now) + self.interval;
            (next <= now + burst).then_some(next)
        });
        match counted {
            Ok(_) => Ok(()),
            Err(paid_until) => Err(Duration::from_nanos(paid_until + self.interval - now - burst)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_gets_its_rate_and_a_short_burst() {
        let limit = RateLimit::new(100).unwrap();
        let (allowed, wait) = (0..)
            .find_map(|calls| Some((calls, limit.count().err()?)))
            .unwrap();
        let earned = limit.created.elapsed().as_millis() / 10;
        assert!((100..=101 + earned).contains(&allowed), "{allowed}");
        assert!(wait <= Duration::from_millis(10), "{wait:?}");
        std::thread::sleep(wait);
        limit.count().unwrap();
        assert!(RateLimit::new(0).is_none());
        RateLimit::new(u32::MAX).unwrap().count().unwrap();
    }
}
