//! An estimate of cluster time, from the times in received messages.

use std::time::Instant;

use brama_core::ClusterTime;

/// Maps cluster time to this process's clock. Each message was sent at its time and arrived a
/// little later, so the message with the shortest delay gives the best estimate.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClusterClock {
    pub(super) time: ClusterTime,
    /// When the message with that time arrived.
    pub(super) at: Instant,
}

impl ClusterClock {
    /// Improves the estimate if this message was faster than those before. Returns the cluster time
    /// at its arrival.
    pub(super) fn observe(&mut self, time: ClusterTime, at: Instant) -> ClusterTime {
        let passed = u64::try_from(at.saturating_duration_since(self.at).as_micros()).unwrap_or(u64::MAX);
        let estimate = ClusterTime::from_micros(self.time.as_micros().saturating_add(passed));
        if time >= estimate {
            *self = Self { time, at };
        }
        estimate.max(time)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_fastest_message_sets_the_clock() {
        let (start, time) = (Instant::now(), |second: u64| {
            ClusterTime::from_micros(second * 1_000_000)
        });
        let mut clock = ClusterClock {
            time: time(5),
            at: start,
        };
        let mut observe = |sent, arrived| clock.observe(time(sent), start + Duration::from_secs(arrived));
        assert_eq!(
            observe(4, 1),
            time(6),
            "a message with a long delay changes nothing"
        );
        assert_eq!(observe(50, 2), time(50));
        assert_eq!(observe(0, 3), time(51));
    }
}
