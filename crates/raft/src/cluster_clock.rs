//! Keeps cluster time on this node: the clock of all timers, which a jump of a wall clock does not
//! move.
//!
//! # While the cluster runs
//!
//! Cluster time uses only monotonic clocks. The node keeps a *base*, which is a cluster time
//! together with the value of this machine's monotonic clock at that moment. Each entry from a
//! leader offers a new base, and the node uses the latest. An entry takes time to arrive, so a base
//! can be behind the leader's clock, but never ahead of it. A timer can therefore be late by a
//! network delay, but never early.
//!
//! A leader moves its clock towards its wall clock by at most [`MAX_CORRECTION_PPM`] millionths of
//! the time that passes. So cluster time follows the calendar in the long run. But a wall clock
//! that is wrong by an hour changes a timer of ten seconds by only 2 ms.
//!
//! # After a restart
//!
//! The entries that a node reads from its own disk do not show the current time. So a node has no
//! base until it receives an entry from a leader, and until then it is not *live*. A new leader
//! without a base asks the other nodes: see `consensus::leader_setup`.
//!
//! If none of them has a base, the whole cluster was down, and only wall clocks show for how long.
//! The node cannot simply take its wall clock: cluster time may have fallen behind the calendar,
//! and a jump would end openings early. So each node stores the difference between cluster time and
//! its wall clock ([`clock_offset`](crate::consensus::clock_offset)).
//!
//! The node then has two estimates: its wall clock, and its wall clock with this difference. One of
//! them is wrong if the wall clock jumped forward while the node was down, or was corrected just
//! before. The node offers the earlier one, so that time continues correctly or late.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use brama_core::ClusterTime;
use brama_core::mutants::{self, Mutant};

/// Largest correction of a leader's clock, in millionths of the time that passes. 200 (0.02 %) is
/// more than the error of a quartz clock, and a fifth of the tolerance in the fault tests.
pub(crate) const MAX_CORRECTION_PPM: i64 = 200;

/// This node's estimate of cluster time. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ClusterClock {
    source: Arc<dyn TimeSource>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    base: Option<Base>,
    /// The latest time that this clock returned. It never returns an earlier one.
    latest: ClusterTime,
    /// Cluster time minus this machine's wall clock, as an earlier process stored it, in
    /// microseconds.
    stored_offset: i64,
}

#[derive(Clone, Copy)]
struct Base {
    time: ClusterTime,
    at: Duration,
}

impl Base {
    fn now(self, monotonic: Duration) -> ClusterTime {
        ClusterTime::from_micros(self.time.as_micros() + micros(monotonic.saturating_sub(self.at)))
    }
}

impl ClusterClock {
    pub(crate) fn new(source: Arc<dyn TimeSource>) -> Self {
        Self {
            source,
            state: Arc::default(),
        }
    }

    /// Sets the difference that an earlier process stored: see [`ClusterClock::ahead_of_wall_us`].
    pub(crate) fn set_stored_offset(&self, ahead_us: i64) {
        self.state.lock().stored_offset = ahead_us;
    }

    /// Cluster time minus this machine's wall clock, in microseconds. `None` if the clock is not
    /// live.
    pub(crate) fn ahead_of_wall_us(&self) -> Option<i64> {
        self.is_live().then(|| {
            let now = self.now().as_micros().cast_signed();
            now.saturating_sub(micros(self.source.wall()).cast_signed())
        })
    }

    /// Whether this node has received cluster time since it started.
    pub(crate) fn is_live(&self) -> bool {
        self.state.lock().base.is_some()
    }

    /// Cluster time now. If the clock is not live, the latest known time.
    pub(crate) fn now(&self) -> ClusterTime {
        let monotonic = self.source.monotonic();
        let mut state = self.state.lock();
        let now = state.base.map_or(state.latest, |base| base.now(monotonic));
        state.latest = state.latest.max(now);
        state.latest
    }

    /// This machine's estimate of cluster time from its wall clock: the wall clock itself, or with
    /// the stored difference if that is earlier. Only used after the whole cluster was down: see
    /// `consensus::leader_setup`.
    pub(crate) fn wall(&self) -> ClusterTime {
        let behind = self.state.lock().stored_offset.min(0);
        ClusterTime::from_micros(micros(self.source.wall()).saturating_add_signed(behind))
    }

    /// Call when an entry with this time has just arrived from a leader.
    pub(crate) fn observe(&self, time: ClusterTime) {
        let at = self.source.monotonic();
        let mut state = self.state.lock();
        if state.base.is_none_or(|base| base.now(at) < time) {
            state.base = Some(Base { time, at });
        }
        state.latest = state.latest.max(time);
    }

    /// Call when an entry with this time was applied. It may be old, but time is not earlier.
    pub(crate) fn advance_to(&self, time: ClusterTime) {
        let mut state = self.state.lock();
        state.latest = state.latest.max(time);
    }

    /// The time for a new entry. Never earlier than that of the entry before. Leader only.
    pub(crate) fn stamp(&self) -> ClusterTime {
        let at = self.source.monotonic();
        let wall = micros(self.source.wall());
        let mut state = self.state.lock();
        if let Some(base) = state.base {
            let uncorrected = base.now(at);
            let passed = i64::try_from(micros(at.saturating_sub(base.at))).unwrap_or(i64::MAX);
            let bound = if mutants::active(Mutant::WallClockTimers) {
                i64::MAX
            } else {
                passed.saturating_mul(MAX_CORRECTION_PPM) / 1_000_000
            };
            // Small corrections are rounded to 0. So the base moves only for larger ones, and they
            // add up.
            if bound > 0 {
                let wanted = wall
                    .cast_signed()
                    .saturating_sub(uncorrected.as_micros().cast_signed());
                let corrected = uncorrected
                    .as_micros()
                    .saturating_add_signed(wanted.clamp(-bound, bound));
                state.base = Some(Base {
                    time: ClusterTime::from_micros(corrected),
                    at,
                });
            }
        }
        let now = state.base.map_or(state.latest, |base| base.now(at));
        state.latest = state.latest.max(now);
        state.latest
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// The clocks of a machine. Tests replace them.
pub trait TimeSource: Send + Sync + 'static {
    /// Time since a fixed moment of this process. Never goes back, and never jumps.
    fn monotonic(&self) -> Duration;
    /// Time since the Unix epoch. May jump.
    fn wall(&self) -> Duration;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine whose clocks are set by the test.
    #[derive(Default)]
    struct TestClocks {
        monotonic: Mutex<Duration>,
        wall: Mutex<Duration>,
    }

    impl TestClocks {
        fn pass(&self, time: Duration) {
            *self.monotonic.lock() += time;
            *self.wall.lock() += time;
        }
    }

    impl TimeSource for TestClocks {
        fn monotonic(&self) -> Duration {
            *self.monotonic.lock()
        }
        fn wall(&self) -> Duration {
            *self.wall.lock()
        }
    }

    const START: ClusterTime = ClusterTime::from_micros(1_700_000_000_000_000);

    fn clock() -> (Arc<TestClocks>, ClusterClock) {
        let clocks = Arc::new(TestClocks::default());
        *clocks.wall.lock() = Duration::from_micros(START.as_micros());
        let clock = ClusterClock::new(clocks.clone());
        (clocks, clock)
    }

    #[test]
    fn a_jump_of_the_wall_clock_changes_ten_seconds_by_at_most_two_milliseconds() {
        for jump_s in [3600_i64, -3600, 86_400 * 365, -86_400 * 365] {
            let (clocks, clock) = clock();
            clock.observe(START);
            let jumped = clocks.wall.lock().as_secs().saturating_add_signed(jump_s);
            *clocks.wall.lock() = Duration::from_secs(jumped);
            for _ in 0..10_000 {
                clocks.pass(Duration::from_millis(1));
                clock.stamp();
            }
            let passed = clock.now().since(START);
            assert!(
                passed.abs_diff(Duration::from_secs(10)) <= Duration::from_millis(2),
                "{jump_s} s: {passed:?}"
            );
            assert_ne!(passed, Duration::from_secs(10), "it is corrected");
        }
    }

    #[test]
    fn time_never_goes_back() {
        let (clocks, clock) = clock();
        clock.observe(START);
        let mut before = ClusterTime::ZERO;
        for i in 0..1000_u64 {
            clocks.pass(Duration::from_micros(i % 7));
            *clocks.wall.lock() = Duration::from_secs(i * 7919 % 4_000_000_000);
            match i % 3 {
                0 => clock.observe(ClusterTime::from_micros(START.as_micros() + i * 31 % 500)),
                1 => clock.advance_to(ClusterTime::from_micros(START.as_micros() + i)),
                _ => {}
            }
            let now = if i % 2 == 0 { clock.stamp() } else { clock.now() };
            assert!(now >= before);
            before = now;
        }
    }

    #[test]
    fn a_late_entry_does_not_set_the_clock_back() {
        let (clocks, clock) = clock();
        clock.observe(START);
        clocks.pass(Duration::from_secs(5));
        clock.observe(START.plus_ms(100));
        assert_eq!(clock.now(), START.plus_ms(5000));
        clock.observe(START.plus_ms(6000));
        assert_eq!(clock.now(), START.plus_ms(6000));
    }

    #[test]
    fn entries_from_disk_do_not_set_the_clock() {
        let (clocks, clock) = clock();
        clock.advance_to(START);
        clocks.pass(Duration::from_secs(60));
        assert!(!clock.is_live());
        assert_eq!(
            clock.now(),
            START,
            "time does not advance until a leader sends an entry"
        );
    }

    #[test]
    fn a_restarted_process_continues_at_the_same_time_or_earlier() {
        for (wrong_by_s, late_s) in [(0_i64, 0), (3, 0), (86_400, 0), (-86_400, 86_400)] {
            let (clocks, before) = clock();
            let wrong = clocks.wall.lock().as_secs().saturating_add_signed(wrong_by_s);
            *clocks.wall.lock() = Duration::from_secs(wrong);
            assert_eq!(before.ahead_of_wall_us(), None, "it has received no entry");
            before.observe(START);
            let ahead = before.ahead_of_wall_us().unwrap();
            assert_eq!(ahead, -wrong_by_s * 1_000_000);

            clocks.pass(Duration::from_secs(60));
            let after = ClusterClock::new(clocks.clone());
            assert_eq!(
                after.wall().as_micros(),
                micros(*clocks.wall.lock()),
                "a new node"
            );
            after.set_stored_offset(ahead);
            let late = START.plus_ms(60_000).since(after.wall());
            assert_eq!(late, Duration::from_secs(late_s), "{wrong_by_s} s");
        }
    }

    #[test]
    fn a_leader_follows_the_calendar_in_the_long_run() {
        let (clocks, clock) = clock();
        clock.observe(START);
        *clocks.wall.lock() += Duration::from_millis(500);
        for _ in 0..5000 {
            clocks.pass(Duration::from_secs(1));
            clock.stamp();
        }
        assert!(clock.now().as_micros().abs_diff(micros(clocks.wall())) < 2000);
    }
}
