//! A state machine in this process, and the processor time of its work.

use std::fmt;
use std::time::Duration;

use anyhow::Context;
use brama_core::command::{Register, ReportBatch, ReportItem, SessionStamp};
use brama_core::policy::Policy;
use brama_core::report::Outcome;
use brama_core::{Batch, CircuitName, ClusterTime, Command, FeatureLevel, Machine, Metadata, Summary};
use nix::time::{ClockId, clock_gettime};

/// The term of all entries.
pub(crate) const TERM: u64 = 1;

pub(crate) struct TimedMachine {
    pub(crate) machine: Machine,
    /// The time of the newest entry. Each entry adds a millisecond.
    pub(crate) now: ClusterTime,
}

impl TimedMachine {
    /// At the first feature level.
    pub(crate) fn new() -> Self {
        Self {
            machine: Machine::new(),
            now: ClusterTime::from_micros(1_700_000_000_000_000),
        }
    }

    /// At the newest feature level.
    pub(crate) fn newest() -> anyhow::Result<Self> {
        let mut timed = Self::new();
        let level = FeatureLevel::NEWEST;
        timed.apply(vec![Command::RaiseFeatureLevel { level }])?;
        Ok(timed)
    }

    /// Applies one entry, and returns its processor time.
    ///
    /// # Errors
    /// If a command is refused.
    pub(crate) fn apply(&mut self, commands: Vec<Command>) -> anyhow::Result<Duration> {
        self.now = self.now.plus_ms(1);
        let batch = Batch {
            time: self.now,
            commands,
            random: 0,
        };
        let (took, answers) = processor_time(|| self.machine.apply(TERM, &batch));
        for answer in answers {
            answer.context("a command was refused")?;
        }
        Ok(took)
    }
}

/// Runs `work`. Returns the processor time of this thread, so that other load does not count.
pub(crate) fn processor_time<T>(work: impl FnOnce() -> T) -> (Duration, T) {
    let now = || clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from);
    let began = now();
    let result = std::hint::black_box(work());
    (now().saturating_sub(began), result)
}

pub(crate) fn register(name: &CircuitName, policy: Policy, metadata: Metadata) -> Command {
    Command::Register(Box::new(Register {
        policy,
        metadata,
        ..Register::new(name.clone())
    }))
}

pub(crate) fn item(name: &CircuitName, outcomes: &[Outcome]) -> ReportItem {
    ReportItem {
        name: name.clone(),
        generation: None,
        permit: None,
        summary: Summary::of_all(outcomes.iter().copied()),
        reason: None,
        metadata: Metadata::new(),
        details: None,
    }
}

pub(crate) fn report(session: Option<SessionStamp>, items: Vec<ReportItem>) -> Command {
    Command::Report(ReportBatch {
        session,
        items,
        ..ReportBatch::default()
    })
}

/// The distribution of some durations. All values are zero if there are none.
#[derive(Clone, Copy)]
pub(crate) struct Quantiles {
    pub(crate) p50: Duration,
    pub(crate) p999: Duration,
    max: Duration,
}

impl Quantiles {
    pub(crate) fn of(mut times: Vec<Duration>) -> Self {
        times.sort_unstable();
        let at = |quantile: f64| {
            let index = (times.len() as f64 * quantile) as usize;
            times.get(index).or(times.last()).copied().unwrap_or_default()
        };
        Self {
            p50: at(0.5),
            p999: at(0.999),
            max: at(1.0),
        }
    }
}

impl fmt::Display for Quantiles {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let Self { p50, p999, max } = self;
        write!(f, "p50 {p50:.2?}, p99.9 {p999:.2?}, max {max:.2?}")
    }
}
