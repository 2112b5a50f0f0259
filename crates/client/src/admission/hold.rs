//! Stops the calls of this client as soon as its own failures would open the circuit.
//!
//! The fake cluster has no holds, because programs' tests count calls.
//!
//! See "Hold" in docs/internals/mechanisms.md.

use std::sync::Arc;
use std::time::Instant;

use brama_core::Name;

#[derive(Debug, Default)]
pub(super) struct Holds {
    /// One for each rule. A run ends with a success, or when it begins a hold.
    runs: Vec<OwnRun>,
    current: Option<Hold>,
}

/// The consecutive failures of this client that one rule counts.
#[derive(Debug)]
pub(super) struct OwnRun {
    /// The name of the rule. `None`: the general rule of the policy.
    class: Option<Name>,
    failures: u32,
    /// The failures that were not sampled. They are reported as sampled if the run is a burst.
    pub(super) unsampled: u64,
    pub(super) began: Instant,
}

#[derive(Debug)]
pub(super) struct Hold {
    /// From this time on, the client decides without the answer.
    pub(super) until: Instant,
    /// The reason of the last failure.
    pub(super) reason: Arc<str>,
    /// Whether the failures are in the batch in flight.
    is_sent: bool,
}

impl Holds {
    /// Adds a failure to the run of the rule `class`. Removes and returns the run when it has
    /// `limit` failures. With a `limit` of 0, nothing is counted.
    pub(super) fn count_failure(
        &mut self,
        class: Option<Name>,
        is_unsampled: bool,
        limit: u32,
        now: Instant,
    ) -> Option<OwnRun> {
        if limit == 0 {
            return None;
        }
        let runs = &mut self.runs;
        let index = runs.iter().position(|run| run.class == class).unwrap_or_else(|| {
            runs.push(OwnRun {
                class,
                failures: 0,
                unsampled: 0,
                began: now,
            });
            runs.len() - 1
        });
        runs[index].failures += 1;
        runs[index].unsampled += u64::from(is_unsampled);
        (runs[index].failures >= limit).then(|| runs.swap_remove(index))
    }

    pub(super) fn end_runs(&mut self) {
        self.runs.clear();
    }

    pub(super) fn current(&self) -> Option<&Hold> {
        self.current.as_ref()
    }

    pub(super) fn begin(&mut self, until: Instant, reason: Arc<str>) {
        self.current.get_or_insert(Hold {
            until,
            reason,
            is_sent: false,
        });
    }

    /// Notes that all outcomes so far are in the batch in flight.
    pub(super) fn on_sent(&mut self) {
        if let Some(hold) = &mut self.current {
            hold.is_sent = true;
        }
    }

    /// Notes that the cluster has answered the batch in flight. Returns whether that ends a hold.
    pub(super) fn on_answered(&mut self) -> bool {
        self.current.take_if(|hold| hold.is_sent).is_some()
    }

    pub(super) fn end(&mut self) {
        self.current = None;
    }
}
