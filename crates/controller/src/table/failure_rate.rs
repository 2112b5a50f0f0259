//! Estimates the share of calls that normally fail in a fleet, so that a run of failures can be
//! compared with chance.

use brama_core::ClusterTime;

use crate::Tuning;

/// A run is unusual if `failures > UNUSUAL_RUN_FACTOR * longest`, for the longest recent run. The
/// margin covers runs that are longer by chance.
const UNUSUAL_RUN_FACTOR: f64 = 3.0;
/// The number of calls in the recent average. It is so small that one long run with a success at
/// its end makes the next such run no surprise.
const RECENT_CALLS: f64 = 5.0;
/// The recent share of failures above which the failure rate has a [`Spike`]. The lasting average
/// would follow such a change too slowly.
const SPIKE_SHARE: f64 = 0.25;

/// Two moving averages: `rate = (rate * memory + failures) / (memory + failures + successes)`.
#[derive(Debug, Default)]
pub(crate) struct FailureRate {
    /// The average with a memory of [`Tuning::usual_calls`] calls.
    pub(crate) lasting: f64,
    /// The average with a memory of [`RECENT_CALLS`] calls.
    recent: f64,
    spike: Spike,
    /// The longest run of failures that a success has ended. It decays with a memory of twice
    /// [`Tuning::usual_calls`] successes.
    longest: f64,
}

/// Whether the recent share of failures is above [`SPIKE_SHARE`].
#[derive(Clone, Copy, Debug, Default)]
enum Spike {
    #[default]
    Absent,
    /// Only calls from before `since` have succeeded, as they also do at the start of an outage.
    Unconfirmed { since: ClusterTime },
    /// A call that began during the spike has succeeded, so the dependency is not down.
    Confirmed,
}

impl Spike {
    /// The state after a run that leaves the recent share above [`SPIKE_SHARE`].
    fn continued_by(self, run: &EndedRun) -> Self {
        let since = match self {
            Self::Absent => run.began_at,
            Self::Unconfirmed { since } => since,
            Self::Confirmed => return Self::Confirmed,
        };
        match since < run.called_at {
            true => Self::Confirmed,
            false => Self::Unconfirmed { since },
        }
    }
}

/// A run of failures, and the successes that end it.
pub(crate) struct EndedRun {
    pub(crate) failures: u64,
    pub(crate) successes: u64,
    /// The time of the first failure.
    pub(crate) began_at: ClusterTime,
    /// The start of the call that has succeeded last.
    pub(crate) called_at: ClusterTime,
}

impl FailureRate {
    pub(crate) fn count(&mut self, run: &EndedRun, tuning: &Tuning) {
        let (failures, successes) = (run.failures as f64, run.successes as f64);
        for (rate, memory) in [
            (&mut self.lasting, tuning.usual_calls),
            (&mut self.recent, RECENT_CALLS),
        ] {
            *rate = (*rate * memory + failures) / (memory + failures + successes);
        }
        let kept = tuning.usual_calls / (tuning.usual_calls + successes);
        self.longest = failures.max(kept.sqrt() * self.longest);
        self.spike = match self.recent > SPIKE_SHARE {
            true => self.spike.continued_by(run),
            false => Spike::Absent,
        };
    }

    /// Whether a run is far longer than the recent ones. Retries, nested calls and fan-outs fail
    /// together, so their runs are longer than the failure rate predicts.
    pub(crate) fn is_unusual(&self, failures: f64) -> bool {
        failures > UNUSUAL_RUN_FACTOR * self.longest
    }

    /// The estimate that explains more failures.
    pub(crate) fn highest(&self) -> f64 {
        match self.spike {
            Spike::Confirmed => self.lasting.max(self.recent),
            Spike::Absent | Spike::Unconfirmed { .. } => self.lasting,
        }
    }
}
