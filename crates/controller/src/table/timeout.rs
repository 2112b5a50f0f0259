//! Finds the timeout at which the calls of one client really fail.
//!
//! A client states the limit of its circuit, but a library or a server can have a shorter one. Not
//! every timeout limits the whole call: one for connections does not, and a stream outlasts that of
//! a read. So a timeout counts only if successes come near it, and until one outlasts it.

/// A success is near a timeout if `took >= NEAR_TIMEOUT_SHARE * timeout`. If all successes are much
/// quicker, the timeout can be one for connections.
const NEAR_TIMEOUT_SHARE: f32 = 0.6;
/// A call outlasts a timeout if `took > OUTLAST_FACTOR * timeout`. Timers and busy hosts explain
/// less.
const OUTLAST_FACTOR: f32 = 1.1;
/// The seconds for which the longest success is remembered. After that, the next success replaces
/// it, so that the figure can fall.
const LONGEST_SUCCESS_TIME: f32 = 60.0;

/// What the durations of one client's calls say about its timeout. Each row has one, so it is
/// small.
#[derive(Debug, Default)]
pub(super) struct ObservedTimeout {
    /// The timeout in milliseconds. 0: none is known but the stated one. It does not expire,
    /// because a good limit leaves no further timeouts to observe.
    timeout_ms: u32,
    /// The longest recent success, in milliseconds.
    longest_ms: f32,
    /// The seconds since that success.
    age: f32,
}

impl ObservedTimeout {
    /// Lets `time` seconds pass.
    pub(super) fn pass(&mut self, time: f64) {
        self.age += time as f32;
    }

    /// Follows a success of `took` seconds.
    pub(super) fn on_success(&mut self, took: f64) {
        let took_ms = 1000.0 * took as f32;
        self.refute(took_ms);
        if took_ms > self.longest_ms || self.age > LONGEST_SUCCESS_TIME {
            self.longest_ms = took_ms;
            self.age = 0.0;
        }
    }

    /// Follows a timeout. `fleet_latency`, in seconds, stands in for the successes of a quiet
    /// client.
    pub(super) fn on_timeout(&mut self, after_ms: u32, stated_ms: u64, fleet_latency: f64) {
        let took_ms = after_ms as f32;
        self.refute(took_ms);
        let is_stated = stated_ms > 0 && stated_ms as f32 <= OUTLAST_FACTOR * took_ms;
        let is_reached = self.longest_ms.max(1000.0 * fleet_latency as f32) >= NEAR_TIMEOUT_SHARE * took_ms;
        if self.longest_ms > OUTLAST_FACTOR * took_ms {
            // One success of a stalled process must not outweigh a series of timeouts.
            self.longest_ms /= OUTLAST_FACTOR;
        } else if is_reached && !is_stated {
            self.timeout_ms = after_ms;
        }
    }

    /// The shorter of the observed and the stated timeout, in milliseconds. 0: neither is known.
    pub(super) fn or_stated(&self, stated_ms: u64) -> u64 {
        let known = [self.timeout_ms.into(), stated_ms]
            .into_iter()
            .filter(|ms| *ms > 0);
        known.min().unwrap_or(0)
    }

    /// Forgets the timeout if a call of this length has outlasted it.
    fn refute(&mut self, took_ms: f32) {
        if took_ms > OUTLAST_FACTOR * self.timeout_ms as f32 {
            self.timeout_ms = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `calls`: the milliseconds of each call, negative for a timeout.
    fn timeout_after(stated_ms: u64, calls: &[i32]) -> u64 {
        let mut observed = ObservedTimeout::default();
        for ms in calls {
            match *ms > 0 {
                true => observed.on_success(f64::from(*ms) / 1000.0),
                false => observed.on_timeout(ms.unsigned_abs(), stated_ms, 0.0),
            }
        }
        observed.or_stated(stated_ms)
    }

    #[test]
    fn a_timeout_counts_only_if_it_limits_the_whole_call() {
        for (what, calls, expected) in [
            ("a queue", &[100, 500, 900, -1000, 500][..], 1000),
            ("connections, with quick calls", &[20, -300, 20], 10_000),
            ("connections, with slow calls", &[900, -300], 10_000),
            ("streams", &[3000, 900, -1000, 2500, -1000], 10_000),
            ("a raised timeout", &[900, -1000, 1500], 10_000),
            ("one stalled success", &[900, 1300, -1000, -1000, -1000], 1000),
            ("both kinds of timeouts", &[900, -1000, 500, -200], 1000),
        ] {
            assert_eq!(timeout_after(10_000, calls), expected, "{what}");
        }
        assert_eq!(timeout_after(0, &[900, -1000]), 1000);
    }
}
