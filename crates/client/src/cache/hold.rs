//! Stops the calls of this client as soon as its own failures would open the circuit.
//!
//! The report of these failures takes a round trip. If calls fail at once, thousands of them could
//! reach the dependency in that time. So new calls wait for the cluster's answer, which is called a
//! hold. If the answer takes longer than the acquire timeout, the client decides as it does
//! offline.
//!
//! The view says after how many failures a hold begins. Older clusters and the fake one ask for no
//! holds, because tests that were written for them count calls.

use brama_core::circuit::StateName;
use brama_core::report::Summary;
use tokio::time::Instant;

use super::outcomes::Outcomes;
use super::{CachedCircuit, LockedState};
use crate::connectivity::OnUnreachable;
use crate::outcome::secrets::Reason;

impl CachedCircuit {
    /// Counts a failure of the current generation, after it was added to the pending outcomes.
    pub(super) fn count_own_failure(&self, locked: &mut LockedState, failure: &Outcomes) {
        let details = self.details.load();
        let (class, limit) = match details.rules.class(failure.class.as_ref()) {
            Some(rule) => (failure.class.clone(), rule.hold_after),
            None => (None, details.rules.hold_after),
        };
        if limit == 0 {
            return;
        }
        let Some(run) = locked.admission.count_failure(class, failure.is_unpicked, limit) else {
            return;
        };
        let burst_ms = u128::from(locked.outcomes.reporting().burst_ms) * u128::from(limit);
        let pending = &mut locked.outcomes.pending;
        if run.unpicked > 0 && run.began.elapsed().as_millis() <= burst_ms {
            pending.pick(Some(details.generation), &Summary::of_failures(run.unpicked));
        }
        self.announce(pending);
        if self.on_unreachable() != OnUnreachable::Allow {
            let reason = failure.reason.clone().and_then(Reason::into_public);
            locked.admission.begin_hold(
                Instant::now() + self.client.acquire_timeout,
                reason.unwrap_or_else(|| "the last calls of this client have failed".into()),
            );
            self.update_allowed_part(locked);
        }
    }

    /// Until when calls wait for the cluster. `None`: there is no hold.
    pub(crate) fn held_until(&self) -> Option<Instant> {
        if self.allows_all() {
            return None;
        }
        Some(self.locked.lock().admission.hold()?.until)
    }

    /// Waits until the current hold ends or is overdue.
    pub(crate) async fn wait_for_answer(&self) {
        let ended = self.became_known.notified();
        if let Some(until) = self.held_until() {
            let _ = tokio::time::timeout_at(until, ended).await;
        }
    }

    /// The batch in flight is done, and the cache has the views in its response.
    pub(crate) fn on_batch_done(&self) {
        if self.allows_all() {
            return;
        }
        let mut locked = self.lock_to_change();
        if !locked.admission.on_answered() {
            return;
        }
        if !locked.offline.is_suspended() && self.packed_state().is_closed() {
            locked.offline.drop_breaker();
            self.set_shown_state(Some(StateName::Closed));
        }
        self.update_allowed_part(&locked);
        self.became_known.notify_waiters();
    }
}
