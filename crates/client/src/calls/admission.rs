//! Asks whether a call is allowed.
//!
//! A call tries three ways in turn. It reads the state of a closed circuit with one atomic read.
//! Then [`decide`] asks the [gate](crate::admission) of the circuit. Only if that is not enough,
//! [`ask_cluster`] sends requests and waits.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use brama_core::command::PermitId;
use brama_core::command::reply::Admission;
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::base::{clock, random};
use crate::calls::permit::{OwnedPermit, Permit};
use crate::calls::running::inside;
use crate::calls::waiting::ask_cluster;
use crate::client::Client;
use crate::client::circuit::Circuit;
use crate::session::cache::CachedCircuit;
use crate::session::cache::fast_path::CallKey;
use crate::session::cache::registry::Key;
use crate::session::requester::permits::send_acquire;
use crate::types::call_error::{CallError, NotMade, Rejection};
use crate::types::error::Error;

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
        self.decide_within(None)
    }

    /// As [`Circuit::decide`], for a call with this time limit.
    #[inline(always)]
    fn decide_within(&self, limit: Option<Duration>) -> Decision<'_> {
        if let Some(permit) = self.permit_if_closed() {
            return Decision::Pass(permit);
        }
        match self.decide_slow(limit) {
            Ok(Some(permit)) => Decision::Pass(permit),
            Ok(None) => Decision::Ask,
            Err(rejection) => Decision::Reject(*rejection),
        }
    }

    #[inline(always)]
    pub(super) fn permit_if_closed(&self) -> Option<Permit<'_>> {
        let cached = &self.used()?.0;
        Some(Permit::new(cached, cached.admit_if_closed()?))
    }

    /// `None`: the cache is not enough. The rejection is boxed, so that the permit of a closed
    /// circuit stays in registers.
    #[cold]
    #[inline(never)]
    fn decide_slow(&self, limit: Option<Duration>) -> Result<Option<Permit<'_>>, Box<Rejection>> {
        let Ok(cached) = self.cached() else {
            return Ok(None);
        };
        let key = decide(cached, limit).transpose()?;
        Ok(key.map(|key| Permit::new(cached, key)))
    }

    /// Asks for permission to make a call. Report the call's outcome with the permit.
    ///
    /// While the circuit is closed or open, the result is ready at the first poll, as with
    /// [`Circuit::decide`]. If the circuit is half-open, the client asks the cluster for a permit.
    /// That takes one request, and at most the
    /// [acquire timeout](crate::ClientBuilder::acquire_timeout).
    ///
    /// # Errors
    /// [`CallError::Rejected`], or [`CallError::Cluster`] if the name is invalid or the program
    /// has handles of too many circuits. Never [`CallError::Inner`].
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

    /// As [`Circuit::try_acquire_owned`], for a call that its caller ends after `limit`.
    ///
    /// An adaptive circuit learns the limit, and the call waits for the cluster for only a part of
    /// it, as with [`Circuit::call_within`]. The permit does not end the call: report a timeout
    /// as a failure of the class `timeout`.
    ///
    /// # Errors
    /// As [`Circuit::try_acquire`].
    pub async fn try_acquire_owned_within(&self, limit: Duration) -> Result<OwnedPermit, NotMade> {
        Ok(self.try_acquire_within(Some(limit)).await?.into_owned())
    }

    /// As [`Circuit::try_acquire`], for a call with this time limit.
    #[inline]
    pub(crate) async fn try_acquire_within(&self, limit: Option<Duration>) -> Result<Permit<'_>, NotMade> {
        match self.decide_within(limit) {
            Decision::Pass(permit) => return Ok(permit),
            Decision::Reject(rejection) => return Err(rejection.into()),
            Decision::Ask => {}
        }
        self.acquire_from_cluster(limit).boxed().await
    }

    async fn acquire_from_cluster(&self, limit: Option<Duration>) -> Result<Permit<'_>, NotMade> {
        let cached = self.cached().map_err(CallError::Cluster)?;
        Ok(Permit::new(
            cached,
            ask_cluster(self.client(), cached, limit, inside(cached)).await?,
        ))
    }

    /// Asks the cluster for a call of the current thread, in a future that another one can poll.
    #[cfg(feature = "macros")]
    pub(crate) fn acquire_elsewhere(&self) -> impl Future<Output = Result<OwnedPermit, NotMade>> + use<> {
        let client = self.client().clone();
        let asking = self.cached().map(|cached| (cached.clone(), inside(cached)));
        async move {
            let (cached, inside) = asking.map_err(CallError::Cluster)?;
            let key = ask_cluster(&client, &cached, None, inside).await?;
            Ok(OwnedPermit::new(cached, key))
        }
    }

    /// Decides without the cluster, for callers that cannot wait for it.
    #[cfg(feature = "macros")]
    pub(crate) fn acquire_without_cluster(&self) -> Result<OwnedPermit, NotMade> {
        let cached = self.cached().map_err(CallError::Cluster)?;
        let inside = inside(cached);
        let Ok(verdict) =
            cached.decide(|gate, now| Ok::<_, std::convert::Infallible>(gate.decide_at_once(inside, now)));
        Ok(OwnedPermit::new(cached.clone(), verdict?))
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
        let deadline = clock::now() + self.client().timeout();
        let permit = PermitId(random::random());
        let (pool, registry) = (self.client().pool(), self.client().registry());
        Ok(send_acquire(pool, registry, None, self.name(), permit, deadline)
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
        let cached = self.cached_key(key).map_err(CallError::Cluster)?;
        let key = match cached.admit_if_closed().map(Ok).or_else(|| decide(&cached, None)) {
            Some(verdict) => verdict?,
            // Boxed, so that the future of a closed circuit is small.
            None => ask_cluster(self, &cached, None, inside(&cached)).boxed().await?,
        };
        Ok(OwnedPermit::new(cached, key))
    }
}

/// Decides without waiting. `None`: the cache is not enough.
#[cold]
fn decide(cached: &CachedCircuit, limit: Option<Duration>) -> Option<Result<CallKey, Rejection>> {
    let inside = inside(cached);
    cached
        .decide(|gate, now| {
            gate.on_time_limit(limit);
            gate.try_decide(inside, now).ok_or(())
        })
        .ok()
}
