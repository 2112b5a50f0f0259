//! Measures how often the streams of a fleet break after their first item.
//!
//! When all new streams begin to break, the older ones still end well for many seconds. The usual
//! failure rate follows the last 100 calls, so it would learn that mix and then explain any run of
//! breaks. This average has a memory of a minute instead.

use brama_core::controller::observation::ReportedCalls;

/// The time constant with which the counts decay, in seconds.
const MEMORY_TIME: f64 = 60.0;
/// The counts cover at least this many calls, however rarely the fleet calls.
const MEMORY_CALLS: f64 = 100.0;

/// The calls that have got an answer and have ended. They decay exponentially.
#[derive(Debug, Default)]
pub(super) struct Breaks {
    broken: f64,
    ended: f64,
    /// The seconds since the last report with such calls.
    idle: f64,
}

impl Breaks {
    /// Counts the calls of a report. `time`: the seconds since the last report of any client.
    pub(super) fn count(&mut self, calls: &ReportedCalls, time: f64) {
        let streams = calls.streams;
        let at_their_end = calls.summary.successes.saturating_sub(streams.first_items);
        let ended = at_their_end as f64 + streams.completed as f64 + streams.broken as f64;
        self.idle += time;
        if ended > 0.0 && !calls.is_late && !calls.is_suspended {
            let kept = (-(std::mem::take(&mut self.idle) / MEMORY_TIME).min(ended / MEMORY_CALLS)).exp();
            self.broken = kept * self.broken + streams.broken as f64;
            self.ended = kept * self.ended + ended;
        }
    }

    /// The probability that the last `run` streams have all broken by chance.
    pub(super) fn chance_of(&self, run: u64) -> f64 {
        let run = run as f64;
        ((self.broken - run).max(0.0) / (self.ended - run).max(1.0)).powf(run)
    }
}
