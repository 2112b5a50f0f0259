//! Stops the calls of this client as soon as its own failures would open the circuit.
//!
//! Only the cluster opens a circuit, and the report of the failures takes a round trip. If calls
//! fail at once, thousands of them could reach the dependency in that time. So new calls wait for
//! the cluster's answer. This wait is a *hold*.
//!
//! For example, the policy opens the circuit after five failures in a row. The fifth failure of
//! this client begins a hold, and is reported at once. The answer comes 3 ms later and ends the
//! hold, and the waiting calls obey the new state. If the answer takes longer than the setting
//! `acquire_timeout` (1 s by default), the client decides as it does without a cluster.
//!
//! The cluster tells the client after how many failures a hold begins. There are no holds with an
//! older cluster, or with the fake cluster for programs' tests. The tests that were written for
//! those count calls, and a hold would change their counts.
//!
//! Terms:
//!
//! - A *run* is a sequence of consecutive failures of this client that one rule of the policy
//!   counts.
//! - The *class* of a failure is a name such as `timeout` or `503`. A policy can have a *rule* for
//!   a class, which ignores its failures or counts them separately.
//!
//! A *batch* is one request that reports outcomes. It is *in flight* until the cluster answers it,
//! and only then does the client send the next one. So an earlier batch can be in flight when a
//! hold begins. Its answer does not end the hold. Only the answer to the batch with the hold's
//! failures does.

use std::sync::Arc;
use std::time::Instant;

use brama_core::Name;

/// The runs of one circuit, and its hold if there is one.
#[derive(Debug, Default)]
pub(super) struct Holds {
    /// One run for each rule. A run is removed when a call succeeds, or when it is long enough to
    /// begin a hold.
    runs: Vec<OwnRun>,
    current: Option<Hold>,
}

/// The consecutive failures of this client that one rule counts.
#[derive(Debug)]
pub(super) struct OwnRun {
    /// The name of the rule. `None`: the general rule of the policy.
    class: Option<Name>,
    failures: u32,
    /// How many failures of the run were not *sampled*. In a large fleet, a client chooses some
    /// calls at random, and only those sampled calls count for consecutive failures in the cluster.
    /// If the whole run comes within a few milliseconds, the client reports the other failures as
    /// sampled too.
    pub(super) unsampled: u64,
    /// When the first failure of the run was counted.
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
    /// Adds a failure to the run of its rule. If the run then has `limit` failures, this method
    /// removes and returns it, and the caller can begin a hold. With a `limit` of 0, nothing is
    /// counted. `class` is the name of the rule, or `None` for the general rule.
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

    /// Notes that the cluster has answered the batch in flight. Returns whether that ends a hold.
    pub(super) fn on_answered(&mut self) -> bool {
        self.current.take_if(|hold| hold.is_sent).is_some()
    }

    pub(super) fn end(&mut self) {
        self.current = None;
    }
}
