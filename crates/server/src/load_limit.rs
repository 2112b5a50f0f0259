//! Load shedding: refuses some calls when the node is overloaded, before all of them become slow.
//!
//! If a node gets more reports than it can process, they wait, and soon each one waits so long that
//! its caller has given up. So only as many run at the same time as the node processes in a short
//! time, and further ones are refused at once.
//!
//! A call counts from when its caller is known and its request is complete. Before that, it waits
//! for its client, and not for this node.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use http::HeaderMap;
use parking_lot::Mutex;
use tonic::{Code, Status};

/// The most frequent calls. All others are few.
const LIMITED: [&str; 4] = [
    "/brama.v1.Circuits/Acquire",
    "/brama.v1.Circuits/Failure",
    "/brama.v1.Circuits/Report",
    "/brama.v1.Circuits/Success",
];
/// The shortest time between two changes of a limit.
const INTERVAL: Duration = Duration::from_millis(100);
/// So many calls may always run: few calls are slow for another reason.
const MIN: f64 = 64.0;
/// As many commands may wait for the leader.
const MAX: f64 = 16_384.0;
/// An overloaded node aims at this duration of calls, in microseconds, even if they took much less
/// before. It is far below the callers' timeouts. A lower value would refuse callers that are only
/// numerous: 1,000 calls in flight take 100 ms on a small machine, and get no slower.
const MIN_TARGET: f64 = 120_000.0;
/// An overloaded node lets calls take this many times as long as they took without much load.
const MAX_FACTOR: f64 = 3.0;
/// A node is overloaded if calls take this many times the duration at which it then aims. So a
/// little noise on a busy machine is no reason to refuse calls.
const OVERLOAD_FACTOR: f64 = 1.5;
/// Calls must be too slow in so many intervals. A disk can hang for a moment without load.
const SLOW_INTERVALS: usize = 3;

/// Limits how many calls of a method run at the same time.
#[derive(Debug)]
pub(crate) struct LoadLimit {
    calls: AtomicU64,
    running: AtomicU64,
    /// The fields of [`Processed`].
    processed_calls: AtomicU64,
    processed_micros: AtomicU64,
    created: Instant,
    /// When the limit changes next, in microseconds after `created`.
    next_change: AtomicU64,
    adaptation: Mutex<Adaptation>,
}

/// The calls that a node has processed. Those that had no leader do not count.
#[derive(Clone, Copy, Debug, Default)]
struct Processed {
    calls: u64,
    /// The sum of their durations.
    micros: u64,
}

impl LoadLimit {
    /// `None`: the calls of this method are not limited.
    pub(crate) fn of(path: &str) -> Option<Self> {
        LIMITED.contains(&path).then(|| Self {
            calls: AtomicU64::new(MAX as u64),
            running: AtomicU64::new(0),
            processed_calls: AtomicU64::new(0),
            processed_micros: AtomicU64::new(0),
            created: Instant::now(),
            next_change: AtomicU64::new(0),
            adaptation: Mutex::default(),
        })
    }

    /// Counts a call as running. `None`: there are too many, and it must not be processed.
    pub(crate) fn admit(&self) -> Option<Running<'_>> {
        let running = self.running.fetch_add(1, Relaxed) + 1;
        let call = Running {
            limit: self,
            started: Instant::now(),
        };
        let processed = || Processed {
            calls: self.processed_calls.load(Relaxed),
            micros: self.processed_micros.load(Relaxed),
        };
        self.allows(running, call.started, processed).then_some(call)
    }

    /// Whether a call may run that begins now. `running` includes it.
    fn allows(&self, running: u64, now: Instant, processed: impl FnOnce() -> Processed) -> bool {
        let elapsed = micros(now.saturating_duration_since(self.created));
        let due = self.next_change.load(Relaxed);
        let next = elapsed + micros(INTERVAL);
        // Calls change the limit themselves. A task would wait until the calls before it are done.
        if elapsed >= due
            && self
                .next_change
                .compare_exchange(due, next, Relaxed, Relaxed)
                .is_ok()
        {
            let calls = self.adaptation.lock().next(elapsed, running, processed());
            self.calls.store(calls, Relaxed);
        }
        running <= self.calls.load(Relaxed)
    }
}

/// A call that counts as load until this is dropped.
pub(crate) struct Running<'a> {
    limit: &'a LoadLimit,
    started: Instant,
}

impl Running<'_> {
    /// The call has a response with these headers.
    pub(crate) fn end(self, headers: &HeaderMap) {
        let code = headers
            .get(Status::GRPC_STATUS)
            .map(|code| Code::from_bytes(code.as_bytes()));
        if !matches!(code, Some(Code::Unavailable | Code::DeadlineExceeded)) {
            self.limit.processed_calls.fetch_add(1, Relaxed);
            self.limit
                .processed_micros
                .fetch_add(micros(self.started.elapsed()), Relaxed);
        }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.limit.running.fetch_sub(1, Relaxed);
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Computes the limit from the rate at which calls are processed. All times are in microseconds.
#[derive(Debug)]
struct Adaptation {
    calls: f64,
    /// How long a call takes without much load. `None`: there was always much.
    usual: Option<f64>,
    /// How many of the last intervals were too slow.
    slow_intervals: usize,
    /// Calls per microsecond in the last intervals.
    rates: [f64; SLOW_INTERVALS],
    changed: u64,
    processed: Processed,
}

impl Default for Adaptation {
    fn default() -> Self {
        Self {
            calls: MAX,
            usual: None,
            slow_intervals: 0,
            rates: Default::default(),
            changed: 0,
            processed: Processed::default(),
        }
    }
}

impl Adaptation {
    fn next(&mut self, now: u64, running: u64, processed: Processed) -> u64 {
        let before = std::mem::replace(&mut self.processed, processed);
        let interval = now.saturating_sub(std::mem::replace(&mut self.changed, now));
        let calls = processed.calls.saturating_sub(before.calls) as f64;
        let took = processed.micros.saturating_sub(before.micros) as f64;
        // If no call is processed, they wait for a leader, and the limit says nothing about that.
        if calls == 0.0 || interval == 0 {
            return self.calls as u64;
        }
        let rate = calls / interval as f64;
        self.rates.rotate_right(1);
        self.rates[0] = rate;
        let target = MIN_TARGET.max(self.usual.unwrap_or(0.0) * MAX_FACTOR);
        let is_busy = running as f64 > MIN;
        let is_limited = self.calls < MAX;
        let longest = if is_limited {
            target
        } else {
            target * OVERLOAD_FACTOR
        };
        if is_busy && running as f64 / rate > longest {
            self.slow_intervals = (self.slow_intervals + 1).min(SLOW_INTERVALS);
            if self.slow_intervals == SLOW_INTERVALS {
                let rate = self.rates.iter().copied().fold(0.0, f64::max);
                self.calls = (rate * target).clamp(MIN, MAX);
            }
        } else {
            // If no call has begun for a long time, the load is gone.
            let intervals = interval as f64 / INTERVAL.as_micros() as f64;
            self.slow_intervals = self.slow_intervals.saturating_sub(intervals as usize);
            self.calls = (self.calls * 1.25_f64.powf(intervals)).min(MAX);
        }
        let mean = took / calls;
        self.usual = match self.usual {
            None => (!is_busy).then_some(mean),
            Some(usual) if is_busy => Some(usual.min(mean)),
            // A disk can become slower for good.
            Some(usual) => Some((usual * 1.02).min(mean)),
        };
        self.calls as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Processes this many calls in each interval, however many run.
    struct Node {
        limit: Adaptation,
        capacity: u64,
        now: u64,
        processed: Processed,
    }

    impl Node {
        fn new(capacity: u64) -> Self {
            Self {
                limit: Adaptation::default(),
                capacity,
                now: 0,
                processed: Processed::default(),
            }
        }

        /// Gets as many calls as are allowed, but not more than `wanted`, for some intervals.
        fn run(&mut self, wanted: u64, intervals: usize) -> u64 {
            let mut allowed = self.limit.calls as u64;
            for _ in 0..intervals {
                let running = wanted.min(allowed);
                self.now += 100_000;
                self.processed.calls += self.capacity;
                self.processed.micros += running * 100_000;
                allowed = self.limit.next(self.now, running, self.processed);
            }
            allowed
        }
    }

    #[test]
    fn calls_stay_fast_when_there_are_too_many() {
        let mut node = Node::new(2000);
        assert_eq!(node.run(20, 10), MAX as u64, "there is no load");
        assert_eq!(
            node.run(3200, 50),
            MAX as u64,
            "calls take 160 ms, and get no slower"
        );
        for _ in 0..50 {
            let allowed = node.run(10_000, 5);
            assert!(
                (2400..=3000).contains(&allowed),
                "{allowed} calls take 120 to 150 ms"
            );
        }
        assert_eq!(node.run(20, 50), MAX as u64, "the load is gone");

        assert!(node.run(10_000, 5) <= 3000);
        node.now += 60_000_000;
        assert_eq!(node.run(1, 1), MAX as u64, "the first call after a pause");

        let mut started_under_load = Node::new(2000);
        assert!(started_under_load.run(10_000, 5) <= 3000);
    }

    #[test]
    fn slow_calls_are_not_refused_if_they_are_few_or_wait_for_a_leader() {
        let max = MAX as u64;
        assert_eq!(Node::new(10).run(MIN as u64, 100), max);
        assert_eq!(Node::new(0).run(10_000, 100), max, "no call is processed");
        let mut node = Node::new(10);
        assert_eq!(
            node.run(1000, SLOW_INTERVALS - 1),
            max,
            "a disk hangs for a moment"
        );
        node.capacity = 1000;
        assert_eq!(node.run(20, SLOW_INTERVALS), max);
        node.capacity = 10;
        assert!(node.run(1000, SLOW_INTERVALS) < 1000);
    }

    #[test]
    fn only_frequent_calls_are_limited() {
        assert!(LoadLimit::of("/brama.v1.Circuits/Register").is_none());
        let limit = LoadLimit::of("/brama.v1.Circuits/Report").expect("a limit");
        let mut processed = Processed::default();
        let mut now = Instant::now();
        for _ in 0..SLOW_INTERVALS {
            assert!(limit.allows(5000, now, || processed));
            assert!(limit.allows(5000, now, || unreachable!("the interval has not ended")));
            now += INTERVAL;
            processed.calls += 100;
        }
        assert!(!limit.allows(5000, now, || processed));
        assert!(limit.allows(MIN as u64, now, || processed));
    }
}
