//! Stops the calls of this client as soon as its own failures would open the circuit.
//!
//! The report of these failures takes a round trip. Calls that fail at once would reach the
//! dependency thousands of times meanwhile. So calls wait for the answer. If it takes longer than
//! the acquire timeout, the client decides as it does without a cluster.
//!
//! Older clusters and the fake one have no holds: tests that were written for them count calls.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use brama_core::Name;
use brama_core::circuit::StateName;
use brama_core::policy::ClassRule;
use brama_core::report::Summary;
use tokio::time::Instant;

use super::outcomes::Outcomes;
use super::{CachedCircuit, LockedState};
use crate::connectivity::OnUnreachable;

/// The consecutive failures of this client that one rule counts.
#[derive(Debug)]
pub(super) struct OwnRun {
    class: Option<Name>,
    failures: u32,
    /// See [`super::picker`].
    unpicked: u64,
    began: Instant,
}

/// Calls wait for the answer to a report.
#[derive(Debug)]
pub(super) struct Hold {
    until: Instant,
    /// Whether the failures are in the batch in flight.
    pub(super) is_sent: bool,
    pub(super) reason: Arc<str>,
}

impl CachedCircuit {
    /// Counts a failure of the current generation, after it was added to the pending outcomes.
    pub(super) fn count_own_failure(&self, locked: &mut LockedState, failure: &Outcomes) {
        let details = self.details.load();
        let (class, max) = match failure
            .class
            .as_ref()
            .and_then(|class| details.policy.classes.get(class))
        {
            Some(ClassRule::MaxAttempts(max)) => (failure.class.clone(), *max),
            _ => (None, details.policy.max_attempts),
        };
        if max == u32::MAX || !self.client.has_fleet_protocol.load(Relaxed) {
            return;
        }
        let runs = &mut locked.own_runs;
        let index = runs.iter().position(|run| run.class == class).unwrap_or_else(|| {
            runs.push(OwnRun {
                class,
                failures: 0,
                unpicked: 0,
                began: Instant::now(),
            });
            runs.len() - 1
        });
        runs[index].failures += 1;
        runs[index].unpicked += u64::from(failure.is_unpicked);
        if runs[index].failures < max {
            return;
        }
        let run = runs.swap_remove(index);
        let burst_ms = locked.reporting.map_or(0, |reporting| reporting.burst_ms);
        if run.unpicked > 0 && run.began.elapsed().as_millis() <= u128::from(burst_ms) * u128::from(max) {
            locked
                .pending
                .pick(Some(details.generation), &Summary::of_failures(run.unpicked));
        }
        self.announce(&mut locked.pending);
        if locked.hold.is_none() && details.mode.is_none() && self.on_unreachable() != OnUnreachable::Allow {
            locked.hold = Some(Hold {
                until: Instant::now() + self.client.acquire_timeout,
                is_sent: false,
                reason: failure
                    .reason
                    .clone()
                    .unwrap_or_else(|| "the last calls of this client have failed".into()),
            });
            self.update_allowed_part(locked);
        }
    }

    /// Until when calls wait for the cluster. `None`: there is no hold.
    pub(crate) fn held_until(&self) -> Option<Instant> {
        if self.allows_all() {
            return None;
        }
        Some(self.locked.lock().hold.as_ref()?.until)
    }

    /// Waits until the current hold ends or is overdue.
    pub(crate) async fn wait_for_answer(&self) {
        let ended = self.became_known.notified();
        if let Some(until) = self.held_until() {
            let _ = tokio::time::timeout_at(until, ended).await;
        }
    }

    /// The batch in flight is done, and the cache has the states in its reply.
    pub(crate) fn on_batch_done(&self) {
        if self.allows_all() {
            return;
        }
        let mut locked = self.lock_to_change();
        if locked.hold.take_if(|hold| hold.is_sent).is_none() {
            return;
        }
        if !locked.is_suspended && self.packed_state().is_closed() {
            locked.local_breaker = None;
            self.set_shown_state(Some(StateName::Closed));
        }
        self.update_allowed_part(&locked);
        self.became_known.notify_waiters();
    }
}
