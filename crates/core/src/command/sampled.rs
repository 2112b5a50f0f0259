//! The sampled calls of a report item. In a large fleet, only these count as consecutive failures.
//!
//! A large fleet cannot report each call at once. If it reported only its failures at once, stray
//! ones would look consecutive. So each client *samples* a random share of its calls, both
//! successes and failures, and reports these at once.

use crate::command::ReportItem;
use crate::report::Summary;

/// From this length on, a run of failures is no accident, and those that were not sampled count
/// too. Otherwise, with one failure in 50 sampled, a `max_attempts` of 100 would need 5,000.
const CERTAIN_RUN: u32 = 20;

impl ReportItem {
    /// The sampled calls. `None`: all calls count.
    pub fn sampled(&self) -> Option<&Summary> {
        self.details.as_ref()?.consecutive.as_ref()
    }

    /// The item with all its last failures sampled, if it continues a run that is no accident.
    /// `run`: the consecutive failures of the circuit. `None`: the item stays as it is.
    pub(crate) fn in_certain_run(&self, run: u32) -> Option<Box<Self>> {
        let sampled = self.sampled().filter(|_| run >= CERTAIN_RUN)?;
        if sampled.successes > 0 || sampled.failures >= self.summary.trailing_failures {
            return None;
        }
        let mut item = Box::new(self.clone());
        item.details.as_mut()?.consecutive = Some(Summary::of_failures(self.summary.trailing_failures));
        Some(item)
    }
}
