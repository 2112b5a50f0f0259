//! Decides about a call that needs an answer of the cluster, and limits how long it waits.
//!
//! A call with a time limit spends only a part of that limit on the wait:
//!
//! | a call waits for | part of its limit | at most | then it is |
//! | --- | --- | --- | --- |
//! | the first view, a registration | a tenth | the view timeout | decided offline |
//! | the end of a hold | a tenth | the acquire timeout | rejected |
//! | a permit | a quarter | the acquire timeout | rejected |
//!
//! No call waits while the latest attempt on every node has failed.

use std::sync::Arc;
use std::time::Duration;

use brama_core::circuit::StateName;
use tokio::time::Instant;

use crate::cache::CachedCircuit;
use crate::cache::admitted_call::AdmittedCall;
use crate::cache::lost_time::Timing;
use crate::call_error::{CallError, NotMade};
use crate::calls::admission::{CachedDecision, decide, decide_degraded, reject};
use crate::calls::permit_request::request_permit;
use crate::circuit::not_registered;
use crate::client::Client;
use crate::registration::register_again;
use crate::requests::Register;
use crate::time::sleep_until;

/// The wait of one call.
pub(super) struct Wait<'a> {
    pub(super) client: &'a Client,
    pub(super) cached: &'a Arc<CachedCircuit>,
    began: Instant,
    /// The time limit of the call, if the client knows it.
    limit: Option<Duration>,
}

/// Decides with the help of the cluster. `limit`: the time limit of the call.
pub(super) async fn ask_cluster(
    client: &Client,
    cached: &Arc<CachedCircuit>,
    limit: Option<Duration>,
) -> Result<AdmittedCall, NotMade> {
    // The circuit may have been looked up outside of a runtime.
    client.start_tasks();
    let is_patient = cached.client().is_patient;
    let wait = Wait {
        client,
        cached,
        began: Instant::now(),
        limit: limit.filter(|_| !is_patient),
    };
    let call = wait.decide().await?;
    let waited = if is_patient {
        Duration::ZERO
    } else {
        wait.began.elapsed()
    };
    Ok(AdmittedCall {
        timing: Timing::after(waited),
        ..call
    })
}

impl Wait<'_> {
    /// The end of the acquire timeout.
    pub(super) fn deadline(&self) -> Instant {
        self.began + self.client.acquire_timeout()
    }

    /// When the call has waited for this part of its limit. `None`: not before the deadline.
    pub(super) fn shortened(&self, divisor: u32) -> Option<Instant> {
        let time = self.limit? / divisor;
        (time < self.client.acquire_timeout()).then(|| self.began + time)
    }

    /// Waits for `answer`. `None`: it is `until`, or no node can be reached.
    pub(super) async fn until<T>(
        &self,
        until: Option<Instant>,
        answer: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            answer = answer => Some(answer),
            () = self.client.pool().down() => None,
            () = sleep_until(until) => None,
        }
    }

    /// The end of a wait that is not for a permit, at `latest` or before.
    fn end(&self, latest: Instant) -> Instant {
        self.shortened(10).map_or(latest, |end| end.min(latest))
    }

    async fn decide(&self) -> Result<AdmittedCall, NotMade> {
        let (cached, pool) = (self.cached, self.client.pool());
        let hold_end = self.end(self.deadline());
        let mut may_register = true;
        let mut decision = decide(cached);
        // The state can change during each wait. E.g. an empty cluster answers a call that waits in
        // a hold.
        loop {
            decision = match decision {
                CachedDecision::Allowed(call) => return Ok(call),
                CachedDecision::Rejected(rejection) => return Err(rejection.into()),
                CachedDecision::NeedsPermit => return request_permit(self).await,
                CachedDecision::Unknown => self.wait_for_view().await,
                CachedDecision::Held if pool.is_down() => decide_degraded(cached),
                CachedDecision::Held if Instant::now() < hold_end => {
                    self.until(Some(hold_end), cached.wait_for_answer()).await;
                    decide(cached)
                }
                CachedDecision::Held => return Err(reject(cached, StateName::Open).into()),
                CachedDecision::NotRegistered => match cached.registration() {
                    Some(register)
                        if std::mem::take(&mut may_register)
                            && !cached.was_refused()
                            && self.register(&register).await =>
                    {
                        decide(cached)
                    }
                    None if !cached.has_invalid_policy() => {
                        return Err(CallError::Cluster(not_registered(cached.name())));
                    }
                    // A call must not fail because of an election, a policy or a full cluster.
                    _ => decide_degraded(cached),
                },
            };
        }
    }

    async fn wait_for_view(&self) -> CachedDecision {
        let cached = self.cached;
        // All calls share this time: a timeout outside may drop each of them before its own end.
        let give_up_at = cached.first_wait_for_view() + cached.client().view_timeout;
        self.until(Some(self.end(give_up_at)), cached.wait_until_known())
            .await;
        if Instant::now() >= give_up_at || self.client.pool().is_down() {
            // Until the cluster sends the state, further calls do not wait for it.
            cached.stop_waiting();
        }
        match decide(cached) {
            CachedDecision::Unknown => decide_degraded(cached),
            decision => decision,
        }
    }

    /// Registers the circuit. Returns whether the cluster has it. If the wait ends before, the
    /// report of the outcome registers the circuit.
    async fn register(&self, register: &Register) -> bool {
        let (pool, cached) = (self.client.pool(), self.cached);
        let end = self.end(self.began + cached.client().view_timeout);
        let registered = self.until(Some(end), register_again(pool, cached, register, self.deadline()));
        match registered.await {
            Some(Ok(())) => true,
            Some(Err(error)) if !error.is_temporary() => {
                cached.on_refused(&error);
                false
            }
            _ => false,
        }
    }
}
