//! Notices when the process or its runtime does not run. Such time says nothing about a dependency.
//!
//! A stall is a gap between two ticks that is much longer than planned. One thread ticks for the
//! whole process, so a function that blocks is no stall of the process. In each runtime, the task
//! of one client also ticks for that runtime.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, LazyLock, OnceLock, Weak};
use std::time::{Duration, Instant};

use crossbeam_utils::CachePadded;
use parking_lot::Mutex;
use tokio::runtime::{self, Handle};
use tokio::sync::{Notify, watch};

use crate::base::lost_time::{MIN_PAUSE, Stalled, TICK};

/// A tick that is this late shows a stall.
const MIN_STALL: Duration = Duration::from_millis(250);
const MAX_STALLS: usize = 128;

static PROCESS: StallLog = StallLog::new(TICK);
static FIRST_USE: LazyLock<Instant> = LazyLock::new(Instant::now);
static LAST_TICK: CachePadded<AtomicU32> = CachePadded::new(AtomicU32::new(0));

/// The time of a tick of the process. Calls use it, because a clock takes longer to read than a
/// decision. It repeats after 18 hours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tick(pub(crate) u32);

impl Tick {
    pub(crate) const BITS: u32 = 20;
    const MASK: u32 = (1 << Self::BITS) - 1;
    const UNIT: Duration = Duration::from_millis(64);

    #[inline]
    pub(crate) fn last() -> Self {
        Self(LAST_TICK.load(Ordering::Relaxed))
    }

    /// Rounded up, so that a tick is not in the stall that it ends.
    fn units_until(now: Instant) -> u64 {
        let nanos = now.saturating_duration_since(*FIRST_USE).as_nanos() as u64;
        nanos / Self::UNIT.as_nanos() as u64 + 1
    }

    pub(crate) fn instant(self, now: Instant) -> Instant {
        let now = Self::units_until(now);
        let age = (now as u32).wrapping_sub(self.0) & Self::MASK;
        *FIRST_USE + Duration::from_millis(now.saturating_sub(age.into()) * Self::UNIT.as_millis() as u64)
    }
}

/// The last stalls that one series of ticks shows.
#[derive(Debug)]
struct StallLog {
    interval: Duration,
    ticks: Mutex<Ticks>,
}

#[derive(Debug)]
struct Ticks {
    /// When the next one is planned. `None`: nothing ticks.
    due: Option<Instant>,
    /// The beginning and the end of each, oldest first.
    stalls: VecDeque<(Instant, Instant)>,
}

impl Ticks {
    /// The stall that the next tick will show. A call can end before that tick.
    fn current_stall(&self, now: Instant) -> Option<(Instant, Instant)> {
        self.due
            .filter(|due| now >= *due + MIN_STALL)
            .map(|due| (due, now))
    }
}

impl StallLog {
    const fn new(interval: Duration) -> Self {
        let ticks = Mutex::new(Ticks {
            due: None,
            stalls: VecDeque::new(),
        });
        Self { interval, ticks }
    }

    fn tick(&self, now: Instant) {
        let mut ticks = self.ticks.lock();
        if let Some(stall) = ticks.current_stall(now) {
            if ticks.stalls.len() == MAX_STALLS {
                ticks.stalls.pop_front();
            }
            ticks.stalls.push_back(stall);
        }
        ticks.due = Some(now + self.interval);
    }

    fn between(&self, start: Instant, now: Instant) -> Stalled {
        let ticks = self.ticks.lock();
        let newest_first = ticks.stalls.iter().rev().copied();
        let stalls = ticks.current_stall(now).into_iter().chain(newest_first);
        let mut stalled = Stalled::default();
        for (from, to) in stalls.take_while(|(_, to)| *to > start) {
            let time = to.saturating_duration_since(from.max(start));
            stalled.total += time;
            stalled.longest = stalled.longest.max(time);
        }
        stalled
    }
}

/// Keeps the thread that ticks for the process. It ends one tick after the last client.
#[derive(Debug)]
struct Ticker;

impl Ticker {
    fn shared() -> Option<Arc<Self>> {
        static RUNNING: Mutex<Weak<Ticker>> = Mutex::new(Weak::new());
        let mut running = RUNNING.lock();
        if let Some(ticker) = running.upgrade() {
            return Some(ticker);
        }
        let ticker = Arc::new(Self);
        let is_needed = Arc::downgrade(&ticker);
        // The time without a thread is no stall.
        PROCESS.ticks.lock().due = None;
        Self::tick();
        let thread = std::thread::Builder::new().name("brama-ticks".to_owned());
        let spawned = thread.spawn(move || {
            while is_needed.strong_count() > 0 {
                Self::tick();
                std::thread::sleep(PROCESS.interval);
            }
        });
        if let Err(error) = spawned {
            tracing::warn!(%error, "could not start a thread; the client does not notice stalls");
            return None;
        }
        *running = Arc::downgrade(&ticker);
        Some(ticker)
    }

    fn tick() {
        let now = Instant::now();
        PROCESS.tick(now);
        LAST_TICK.store(Tick::units_until(now) as u32 & Tick::MASK, Ordering::Relaxed);
    }
}

/// The ticks of one runtime, which its clients share.
#[derive(Debug)]
struct RuntimeTicks {
    id: runtime::Id,
    log: StallLog,
    /// The client that ticks holds this. When it ends, the next one continues.
    ticker: tokio::sync::Mutex<()>,
    /// Changes after a pause of the process.
    pauses: watch::Sender<()>,
}

impl RuntimeTicks {
    fn shared(id: runtime::Id) -> Arc<Self> {
        static ALL: Mutex<Vec<Weak<RuntimeTicks>>> = Mutex::new(Vec::new());
        let mut all = ALL.lock();
        all.retain(|ticks| ticks.strong_count() > 0);
        let mut running = all.iter().filter_map(Weak::upgrade);
        // A closed client keeps its ticks, but the time since is no stall.
        if let Some(ticks) = running.find(|ticks| ticks.id == id && ticks.ticker.try_lock().is_err()) {
            return ticks;
        }
        let ticks = Arc::new(Self {
            id,
            log: StallLog::new(Duration::from_millis(200)),
            ticker: tokio::sync::Mutex::new(()),
            pauses: watch::Sender::new(()),
        });
        ticks.log.tick(Instant::now());
        all.push(Arc::downgrade(&ticks));
        ticks
    }
}

/// The stalls that concern one client. There are none before [`Stalls::start`].
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    started: OnceLock<(Option<Arc<Ticker>>, Arc<RuntimeTicks>)>,
    /// Notified after a pause of the process.
    pub(crate) resumed: Notify,
}

impl Stalls {
    /// `runtime` must run [`Stalls::run`].
    pub(crate) fn start(&self, runtime: &Handle) {
        self.started
            .get_or_init(|| (Ticker::shared(), RuntimeTicks::shared(runtime.id())));
    }

    /// Ticks for the runtime while no other client does, and notices pauses. Never ends.
    pub(crate) async fn run(&self) {
        let Some((_, ticks)) = self.started.get() else {
            return std::future::pending().await;
        };
        let mut pauses = ticks.pauses.subscribe();
        let notify = async {
            while pauses.changed().await.is_ok() {
                self.resumed.notify_one();
            }
        };
        futures::future::join(self.tick(ticks), notify).await;
    }

    async fn tick(&self, ticks: &RuntimeTicks) {
        let _ticker = ticks.ticker.lock().await;
        loop {
            let before = Instant::now();
            ticks.log.tick(before);
            tokio::time::sleep(ticks.log.interval).await;
            if self.of_process(before, Instant::now()).longest >= MIN_PAUSE {
                ticks.pauses.send_replace(());
            }
        }
    }

    /// How long the process has stalled between `start` and `now`.
    pub(crate) fn of_process(&self, start: Instant, now: Instant) -> Stalled {
        match self.started.get() {
            Some((Some(_), _)) => Stalled {
                span: now.saturating_duration_since(start),
                ..PROCESS.between(start, now)
            },
            // Without ticks, `start` means nothing.
            _ => Stalled::default(),
        }
    }

    /// How long the current runtime has stalled since `start`. Zero unless it is that of the
    /// client.
    pub(crate) fn of_runtime(&self, start: Instant) -> Duration {
        let Some((_, ticks)) = self.started.get() else {
            return Duration::ZERO;
        };
        let stalled = ticks.log.between(start, Instant::now()).total;
        if !stalled.is_zero() && Handle::try_current().is_ok_and(|current| current.id() == ticks.id) {
            stalled
        } else {
            Duration::ZERO
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn clients_share_the_ticks_of_their_runtime_while_any_of_them_runs() {
        let [first, second, third] = [(); 3].map(|()| Stalls::default());
        let ticks = |stalls: &Stalls| stalls.started.get().unwrap().1.clone();
        let mut tasks = Vec::new();
        for stalls in [&first, &second] {
            stalls.start(&Handle::current());
            let mut task = Box::pin(stalls.run());
            assert!(futures::poll!(&mut task).is_pending());
            tasks.push(task);
        }
        assert!(Arc::ptr_eq(&ticks(&first), &ticks(&second)));
        ticks(&first).pauses.send_replace(());
        ticks(&first).log.ticks.lock().due = None;
        drop(tasks.remove(0));
        assert!(futures::poll!(&mut tasks[0]).is_pending());
        assert!(ticks(&second).log.ticks.lock().due.is_some());
        assert!(futures::poll!(Box::pin(second.resumed.notified())).is_ready());
        tasks.clear();
        third.start(&Handle::current());
        assert!(!Arc::ptr_eq(&ticks(&first), &ticks(&third)));
    }

    #[test]
    fn a_late_tick_is_a_stall_also_before_it_comes() {
        let (log, start) = (StallLog::new(Duration::from_millis(100)), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        let stalled = |from, to| log.between(at(from), at(to)).total.as_millis();
        assert_eq!(stalled(0, 5000), 0, "nothing ticks");
        log.tick(at(0));
        log.tick(at(349));
        assert_eq!(stalled(0, 400), 0);
        assert_eq!(stalled(0, 1449), 1000);
        log.tick(at(1449));
        log.tick(at(2049));
        assert_eq!(
            [stalled(0, 2100), stalled(1249, 2100), stalled(2049, 2100)],
            [1500, 700, 0]
        );
        assert_eq!(log.between(at(0), at(2100)).longest, Duration::from_secs(1));
    }

    impl Stalls {
        /// Adds a stall of the current runtime. Without [`Stalls::start`], no other stall is found.
        pub(crate) fn supply(&self, from: Instant, to: Instant) {
            let (_, ticks) = self.started.get_or_init(|| {
                let ticks = RuntimeTicks {
                    id: Handle::current().id(),
                    log: StallLog::new(Duration::from_secs(3600)),
                    ticker: tokio::sync::Mutex::new(()),
                    pauses: watch::Sender::new(()),
                };
                (None, Arc::new(ticks))
            });
            ticks.log.ticks.lock().stalls.push_back((from, to));
        }
    }
}
