//! Stops the calls of this client as soon as its own failures would open the circuit.
//!
//! Only the cluster opens a circuit, and the report of the failures takes a round trip. If calls
//! fail at once, thousands of them could reach the dependency in that time. So new calls wait for
//! the cluster's answer. This wait is a *hold*.
//!
//! For example, the policy opens the circuit after five failures in a row. The fifth failure of
//! this client begins a hold, and is reported at once. The answer comes 3 ms later and ends the
//! hold, and the waiting calls obey the new state. If the answer takes longer than the acquire
//! timeout (1 s by default), the client decides as it does without a cluster.
//!
//! The cluster says after how many failures a hold begins. Older clusters and the fake one ask for
//! no holds, because tests that were written for them count calls.
//!
//! Terms:
//!
//! - A *run* is a sequence of consecutive failures of this client that one rule of the policy
//!   counts.
//! - The *class* of a failure is a name such as `timeout` or `503`. A policy can have a *rule* for
//!   a class, which ignores its failures or counts them separately.
//!
//! A *batch* is one request with reports. A client has one batch in flight at a time, so a hold
//! ends only with the answer to the batch that has its failures.

use std::sync::Arc;
use std::time::Instant;

use brama_core::Name;

/// The runs of one circuit, and its hold if there is one.
#[derive(Debug, Default)]
pub(super) struct Holds {
    /// The failures of this client since its last success that have begun no hold, by rule.
    runs: Vec<OwnRun>,
    current: Option<Hold>,
}

/// The consecutive failures of this client that one rule counts.
#[derive(Debug)]
pub(super) struct OwnRun {
    /// The name of the rule. `None`: the general rule of the policy.
    class: Option<Name>,
    failures: u32,
    /// The failures of the run that were not [sampled](super::recorder::sampler). In a large fleet,
    /// the cluster counts only a random sample of calls for consecutive failures. It counts these
    /// too if the whole run came in one burst.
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
    /// Counts a failure. Removes and returns its run when that has `limit` failures, unless the
    /// limit is 0. `class`: the name of its rule, unless that is the general one.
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

    /// Forgets all runs, as after a success.
    pub(super) fn end_runs(&mut self) {
        self.runs.clear();
    }

    pub(super) fn current(&self) -> Option<&Hold> {
        self.current.as_ref()
    }

    /// Begins a hold, unless there is one.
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

    /// The batch in flight is done. Returns whether that ends a hold.
    pub(super) fn on_answered(&mut self) -> bool {
        self.current.take_if(|hold| hold.is_sent).is_some()
    }

    pub(super) fn end(&mut self) {
        self.current = None;
    }
}
