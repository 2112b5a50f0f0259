//! The share of failures that a fleet has without an outage.

use brama_core::ClusterTime;

use crate::Tuning;

/// A run is unusual if `failures > LONGER * longest`, for the longest recent run.
const LONGER: f64 = 3.0;

/// Two moving averages: `rate = (rate * memory + failures) / (memory + failures + successes)`.
#[derive(Debug, Default)]
pub(crate) struct FailureRate {
    /// The average with a memory of [`Tuning::usual_calls`] calls.
    pub(crate) lasting: f64,
    /// The average with a memory of [`Tuning::witnesses`] calls. So one long run with a success at
    /// its end makes the next such run no surprise.
    recent: f64,
    /// Since when `recent` is above a quarter, and whether a call from that time has succeeded. At
    /// the start of an outage, it rises only because earlier calls still succeed.
    risen: Option<(ClusterTime, bool)>,
    /// The longest run of failures that a success has ended. It decays with a memory of twice
    /// [`Tuning::usual_calls`] successes.
    longest: f64,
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
            (&mut self.recent, tuning.witnesses as f64),
        ] {
            *rate = (*rate * memory + failures) / (memory + failures + successes);
        }
        let kept = tuning.usual_calls / (tuning.usual_calls + successes);
        self.longest = failures.max(kept.sqrt() * self.longest);
        let (since, is_confirmed) = self.risen.unwrap_or((run.began_at, false));
        self.risen = (self.recent > 0.25).then_some((since, is_confirmed || since < run.called_at));
    }

    /// Whether a run is far longer than the recent ones. Retries, nested calls and fan-outs fail
    /// together, so their runs are longer than the failure rate predicts.
    pub(crate) fn is_unusual(&self, failures: f64) -> bool {
        failures > LONGER * self.longest
    }

    /// The estimate that explains more failures.
    pub(crate) fn highest(&self) -> f64 {
        match self.risen {
            Some((_, true)) => self.lasting.max(self.recent),
            _ => self.lasting,
        }
    }
}
