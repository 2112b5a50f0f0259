//! Decides whether a call is allowed.
//!
//! | state of the circuit in the cache | decision |
//! | --- | --- |
//! | closed | allowed, with the exceptions in `crate::cache::closed_limit` |
//! | open | rejected |
//! | closed, but the failures of this client would open it | waits, see `crate::cache::hold` |
//! | half-open | the cluster grants or refuses a permit |
//! | not closed, inside a probe of the circuit | allowed, see `super::running` |
//! | not registered | not found, unless this program can register the circuit again |
//! | unknown: first use | waits for the state, then one of the others |
//! | offline: the cluster is unreachable | as [`OnUnreachable`] says |
//!
//! A call goes through this file from top to bottom. [`TryAcquire`] reads the state of a closed
//! circuit with one atomic read. [`decide`] uses the rest of the cache. Only if that is not enough,
//! [`ask_cluster`] sends requests and waits.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use brama_core::circuit::StateName;
use brama_core::command::PermitId;
use brama_core::reply::Admission;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::cache::CachedCircuit;
use crate::cache::admitted_call::AdmittedCall;
use crate::cache::packed_state::{PackedState, Tag};
use crate::cache::registry::Key;
use crate::call_error::{CallError, NotMade, Rejection};
use crate::calls::permit::{OwnedPermit, Permit};
use crate::calls::permit_request::send_acquire;
use crate::calls::running::is_inside_probe;
use crate::calls::waiting::ask_cluster;
use crate::circuit::Circuit;
use crate::client::Client;
use crate::connectivity::OnUnreachable;
use crate::error::Error;
use crate::random;

/// The result of [`Circuit::decide`].
#[derive(Debug)]
#[must_use]
pub enum Decision<'a> {
    /// The call is allowed.
    Pass(Permit<'a>),
    /// The call is not allowed.
    Reject(Rejection),
    /// The cache is not enough to decide. [`Circuit::try_acquire`] asks the cluster and waits.
    Ask,
}

/// The future of [`Circuit::try_acquire`]. It decides when it is polled.
///
/// It is small, because nearly every call is decided at the first poll. What a request to the
/// cluster needs is allocated only then.
#[must_use = "a future does nothing until it is awaited"]
pub struct TryAcquire<'a> {
    circuit: &'a Circuit,
    request: Option<BoxFuture<'a, Result<Permit<'a>, NotMade>>>,
}

impl<'a> Future for TryAcquire<'a> {
    type Output = Result<Permit<'a>, NotMade>;

    #[inline]
    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if self.request.is_none()
            && let Some(permit) = self.circuit.permit_if_closed()
        {
            return Poll::Ready(Ok(permit));
        }
        // Its error is boxed, so that the result above stays in registers.
        self.poll_slow(context).map_err(|error| *error)
    }
}

impl<'a> TryAcquire<'a> {
    // Not inlined, so that `poll` is short enough to be inlined into its caller.
    #[cold]
    #[inline(never)]
    fn poll_slow(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Result<Permit<'a>, Box<NotMade>>> {
        if self.request.is_none() {
            match self.circuit.decide() {
                Decision::Pass(permit) => return Poll::Ready(Ok(permit)),
                Decision::Reject(rejection) => return Poll::Ready(Err(Box::new(rejection.into()))),
                Decision::Ask => {}
            }
        }
        let circuit = self.circuit;
        self.request
            .get_or_insert_with(|| circuit.acquire_from_cluster(None).boxed())
            .poll_unpin(context)
            .map_err(Box::new)
    }
}

impl std::fmt::Debug for TryAcquire<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TryAcquire")
            .field("circuit", self.circuit.name())
            .finish_non_exhaustive()
    }
}

impl Circuit {
    /// Decides by the cache whether a call is allowed. Never waits and sends nothing. While the
    /// circuit is closed, this is wait-free and allocates nothing, from the second call on.
    // Not inlined, it would return the whole `Decision` in memory.
    #[inline(always)]
    pub fn decide(&self) -> Decision<'_> {
        if let Some(permit) = self.permit_if_closed() {
            return Decision::Pass(permit);
        }
        match self.decide_slow() {
            Ok(Some(permit)) => Decision::Pass(permit),
            Ok(None) => Decision::Ask,
            Err(rejection) => Decision::Reject(*rejection),
        }
    }

    #[inline(always)]
    fn permit_if_closed(&self) -> Option<Permit<'_>> {
        let cached = self.used()?;
        state_if_closed(cached).map(|state| Permit::of_closed(cached, state))
    }

    /// `None`: the cache is not enough. The rejection is boxed, so that the permit of a closed
    /// circuit stays in registers.
    #[cold]
    #[inline(never)]
    fn decide_slow(&self) -> Result<Option<Permit<'_>>, Box<Rejection>> {
        let Ok(cached) = self.cached() else {
            return Ok(None);
        };
        match decide(cached) {
            CachedDecision::Allowed(call) => Ok(Some(Permit::new(cached, call))),
            CachedDecision::Rejected(rejection) => Err(Box::new(rejection)),
            CachedDecision::NeedsPermit
            | CachedDecision::Held
            | CachedDecision::Unknown
            | CachedDecision::NotRegistered => Ok(None),
        }
    }

    /// Asks for permission to make a call. Report the call's outcome with the permit.
    ///
    /// While the circuit is closed or open, the result is ready at the first poll, as with
    /// [`Circuit::decide`]. If the circuit is half-open, the client asks the cluster for a permit.
    /// That takes one request, and at most the
    /// [acquire timeout](crate::ClientBuilder::acquire_timeout).
    ///
    /// # Errors
    /// [`CallError::Rejected`], or [`CallError::Cluster`] with [`Error::NotFound`] if the circuit
    /// is not registered and [`Error::InvalidArgument`] if its name is invalid. Never
    /// [`CallError::Inner`].
    #[inline]
    pub fn try_acquire(&self) -> TryAcquire<'_> {
        TryAcquire {
            circuit: self,
            request: None,
        }
    }

    /// As [`Circuit::try_acquire`], with a permit that can move to another task.
    ///
    /// # Errors
    /// As [`Circuit::try_acquire`].
    pub async fn try_acquire_owned(&self) -> Result<OwnedPermit, NotMade> {
        Ok(self.try_acquire().await?.into_owned())
    }

    /// As [`Circuit::try_acquire`], for a call with this time limit.
    #[inline]
    pub(crate) async fn try_acquire_within(&self, limit: Option<Duration>) -> Result<Permit<'_>, NotMade> {
        match self.decide() {
            Decision::Pass(permit) => return Ok(permit),
            Decision::Reject(rejection) => return Err(rejection.into()),
            Decision::Ask => {}
        }
        self.acquire_from_cluster(limit).boxed().await
    }

    async fn acquire_from_cluster(&self, limit: Option<Duration>) -> Result<Permit<'_>, NotMade> {
        let cached = self.cached().map_err(CallError::Cluster)?;
        let call = ask_cluster(self.client(), cached, limit).await?;
        Ok(Permit::new(cached, call))
    }

    /// Decides without the cluster, for callers that cannot wait for it.
    #[cfg(feature = "macros")]
    pub(crate) fn acquire_without_cluster(&self) -> Result<OwnedPermit, NotMade> {
        let cached = self.cached().map_err(CallError::Cluster)?;
        let mut decision = decide(cached);
        let is_undecided = match decision {
            CachedDecision::Unknown => true,
            // The report of the outcome registers the circuit.
            CachedDecision::NotRegistered => cached.registration().is_some() || cached.has_invalid_policy(),
            _ => false,
        };
        if is_undecided {
            decision = decide_degraded(cached);
        }
        match decision {
            CachedDecision::Allowed(call) => Ok(OwnedPermit::new(cached.clone(), call)),
            CachedDecision::Rejected(rejection) => Err(rejection.into()),
            CachedDecision::NotRegistered => {
                Err(CallError::Cluster(crate::circuit::not_registered(cached.name())))
            }
            CachedDecision::Held => Err(reject(cached, StateName::Open).into()),
            CachedDecision::NeedsPermit | CachedDecision::Unknown => {
                Err(reject(cached, StateName::HalfOpen).into())
            }
        }
    }

    /// The longest time of a [`Circuit::try_acquire`].
    #[cfg(feature = "macros")]
    pub(crate) fn acquire_timeout(&self) -> Duration {
        self.client().acquire_timeout()
    }

    /// Sends an `Acquire` request: the cluster decides, and grants a permit if the circuit is
    /// half-open.
    ///
    /// The caller must report the outcome with the generation and the permit of the response.
    /// [`Circuit::try_acquire`] and [`Circuit::call`] do that themselves, and decide by the cache.
    ///
    /// # Errors
    /// As [`Circuit::status`].
    pub async fn acquire(&self) -> Result<Admission, Error> {
        let deadline = Instant::now() + self.client().timeout();
        let permit = PermitId(random::random());
        Ok(send_acquire(self.client(), None, self.name(), permit, deadline)
            .await?
            .0)
    }
}

impl Client {
    /// As [`Circuit::try_acquire`], for the circuit with this identifier and no scope. The circuit
    /// is looked up without a lock, so the caller need not keep a [`Circuit`].
    ///
    /// # Errors
    /// As [`Circuit::try_acquire`].
    pub async fn try_acquire_named(&self, identifier: &str) -> Result<OwnedPermit, NotMade> {
        let scope = None;
        self.try_acquire_key(Key { scope, identifier }).await
    }

    /// As [`Client::try_acquire_named`], for a circuit with a scope.
    ///
    /// # Errors
    /// As [`Circuit::try_acquire`].
    pub async fn try_acquire_scoped(&self, scope: &str, identifier: &str) -> Result<OwnedPermit, NotMade> {
        let scope = Some(scope);
        self.try_acquire_key(Key { scope, identifier }).await
    }

    async fn try_acquire_key(&self, key: Key<'_>) -> Result<OwnedPermit, NotMade> {
        if let Some(cached) = self.find_key(&key)
            && let Some(state) = state_if_closed(&cached)
        {
            return Ok(OwnedPermit::of_closed(cached, state));
        }
        let cached = self.cached_key(key).map_err(CallError::Cluster)?;
        let call = match decide(&cached) {
            CachedDecision::Allowed(call) => call,
            CachedDecision::Rejected(rejection) => return Err(rejection.into()),
            CachedDecision::NeedsPermit
            | CachedDecision::Held
            | CachedDecision::Unknown
            | CachedDecision::NotRegistered => {
                // Boxed, so that the future of a closed circuit is small.
                ask_cluster(self, &cached, None).boxed().await?
            }
        };
        Ok(OwnedPermit::new(cached, call))
    }
}

/// A permit for the call if the circuit is closed.
#[cfg(feature = "macros")]
pub(crate) fn owned_permit_if_closed(cached: &Arc<CachedCircuit>) -> Option<OwnedPermit> {
    if let Some(state) = state_if_closed(cached) {
        return Some(OwnedPermit::of_closed(cached.clone(), state));
    }
    let state = cached.packed_state();
    let call = (state.is_closed() && cached.allows_all()).then(|| cached.admit(state))?;
    Some(OwnedPermit::new(cached.clone(), call))
}

#[inline]
fn state_if_closed(cached: &CachedCircuit) -> Option<PackedState> {
    let state = cached.packed_state();
    state
        .is_closed_and_unchecked()
        .then(|| state.with_success_matters(false))
}

/// What the cache says about a call.
#[derive(Debug)]
pub(super) enum CachedDecision {
    Allowed(AdmittedCall),
    Rejected(Rejection),
    /// The circuit is half-open: a call needs a permit of the cluster.
    NeedsPermit,
    /// The cluster has not answered failures that would open the circuit.
    Held,
    /// The cluster has not sent the state yet.
    Unknown,
    NotRegistered,
}

/// Decides by the cache. Wait-free and without allocation while the circuit is closed.
#[inline]
pub(super) fn decide(cached: &CachedCircuit) -> CachedDecision {
    let state = cached.packed_state();
    if state.is_closed_and_unchecked() {
        return CachedDecision::Allowed(AdmittedCall::without_permit(state));
    }
    decide_unless_closed(cached, state)
}

#[cold]
fn decide_unless_closed(cached: &CachedCircuit, state: PackedState) -> CachedDecision {
    if !(state.is_closed() && cached.allows_all()) && is_inside_probe(cached) {
        return CachedDecision::Allowed(AdmittedCall::nested());
    }
    match state.tag() {
        Tag::Closed => match cached.held_until() {
            // The hold may just have ended, because the circuit has opened.
            None if !cached.packed_state().is_closed() => decide(cached),
            None => by_admission(cached, cached.admit_checked(state)),
            Some(until) if Instant::now() < until => CachedDecision::Held,
            Some(_) => decide_degraded(cached),
        },
        Tag::Open => CachedDecision::Rejected(reject(cached, StateName::Open)),
        Tag::HalfOpen => cached
            .take_spare_permit(state.generation())
            .map_or(CachedDecision::NeedsPermit, CachedDecision::Allowed),
        Tag::Unknown => CachedDecision::Unknown,
        Tag::NotRegistered => CachedDecision::NotRegistered,
        Tag::Degraded => decide_degraded(cached),
    }
}

/// Decides while the cluster is unreachable.
pub(super) fn decide_degraded(cached: &CachedCircuit) -> CachedDecision {
    cached.log_if_stopped();
    cached.log_decision_alone();
    match cached.on_unreachable() {
        OnUnreachable::Allow => CachedDecision::Allowed(cached.admit(cached.packed_state())),
        OnUnreachable::Reject => {
            cached.count_rejection();
            let details = cached.details();
            CachedDecision::Rejected(Rejection {
                state: details.state.unwrap_or(StateName::Open),
                reason: Some(Arc::from("the cluster is unreachable")),
                retry_after: Some(Duration::from_secs(1)),
                opened_at: details.opened_at(),
                generation: details.generation,
            })
        }
        OnUnreachable::LocalBreaker => by_admission(cached, cached.ask_local_breaker()),
    }
}

fn by_admission(cached: &CachedCircuit, admission: Result<AdmittedCall, Admission>) -> CachedDecision {
    match admission {
        Ok(call) => CachedDecision::Allowed(call),
        Err(refused) => {
            cached.count_rejection();
            CachedDecision::Rejected(refused.into())
        }
    }
}

/// Counts a rejection by the cache, and describes it.
pub(super) fn reject(cached: &CachedCircuit, state: StateName) -> Rejection {
    cached.count_rejection();
    let details = cached.details();
    Rejection {
        state,
        reason: details.reason.clone(),
        retry_after: details.retry_after(std::time::Instant::now()),
        opened_at: details.opened_at(),
        generation: details.generation,
    }
}

#[cfg(test)]
mod tests;
