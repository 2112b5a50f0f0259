//! Asks the cluster for a permit of a half-open circuit.

use std::sync::Arc;
use std::time::Duration;

use brama_core::CircuitName;
use brama_core::circuit::StateName;
use brama_core::command::PermitId;
use brama_core::reply::Admission;
use brama_proto::rpc::Rpc as _;
use brama_proto::v1;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::cache::CachedCircuit;
use crate::cache::admitted_call::{AdmittedCall, HeldPermit};
use crate::cache::packed_state::{PackedState, Tag};
use crate::call_error::{CallError, NotMade, Rejection};
use crate::calls::admission::{CachedDecision, decide_degraded, reject};
use crate::calls::waiting::Wait;
use crate::client::Client;
use crate::error::Error;
use crate::random;
use crate::transport::retry::RequestError;
use crate::transport::{fleet, from_proto, retry, to_proto};

pub(super) async fn request_permit(wait: &Wait<'_>) -> Result<AdmittedCall, NotMade> {
    let cached = wait.cached;
    let rejected = || Err(reject(cached, StateName::HalfOpen).into());
    if wait.client.pool().is_down() {
        return rejected();
    }
    let Some(request) = PermitRequest::begin(cached) else {
        return rejected();
    };
    let mut answer = request.send(wait.client.clone(), wait.deadline()).boxed();
    match wait.until(wait.shortened(4), &mut answer).await {
        Some(Ok(admission)) if admission.admitted => Ok(cached.timed(admitted_by_cluster(&admission))),
        Some(Ok(admission)) => {
            cached.count_rejection();
            Err(Rejection::from(admission).into())
        }
        // The cluster was replaced, or somebody has unregistered the circuit. The client will know
        // soon.
        Some(Err(Error::NotFound { .. })) if cached.registration().is_some() => match decide_degraded(cached)
        {
            CachedDecision::Allowed(call) => Ok(call),
            CachedDecision::Rejected(rejection) => Err(rejection.into()),
            _ => rejected(),
        },
        Some(Err(error @ Error::NotFound { .. })) => Err(CallError::Cluster(error)),
        Some(Err(_)) => rejected(),
        None => {
            tokio::spawn(keep_for_next_call(cached.clone(), answer));
            rejected()
        }
    }
}

/// Keeps the permit that `answer` brings for one acquire timeout. A circuit has at most as many
/// requests in progress as it has permits.
async fn keep_for_next_call(
    cached: Arc<CachedCircuit>,
    answer: BoxFuture<'static, Result<Admission, Error>>,
) {
    if let Ok(admission) = answer.await
        && let Some((permit, _)) = admission.permit.filter(|_| admission.admitted)
    {
        cached.keep_spare_permit(admitted_by_cluster(&admission));
        tokio::time::sleep(cached.client().acquire_timeout).await;
        cached.return_spare_permit(|kept| kept == permit);
    }
}

fn admitted_by_cluster(admission: &Admission) -> AdmittedCall {
    let tag = match admission.state {
        StateName::Closed => Tag::Closed,
        StateName::Open => Tag::Open,
        StateName::HalfOpen => Tag::HalfOpen,
    };
    let permit = admission
        .permit
        .map_or(HeldPermit::None, |(permit, _)| HeldPermit::Cluster(permit));
    AdmittedCall::new(PackedState::new(tag, admission.generation, false), permit)
}

/// A request for a permit in progress.
///
/// It is created before the request is sent. If the caller drops it without a response, it returns
/// the permit that the cluster may have granted, so that another caller can get it.
struct PermitRequest {
    cached: Arc<CachedCircuit>,
    permit: PermitId,
    may_be_granted: bool,
}

impl PermitRequest {
    /// `None`: no request may be sent now, see [`CachedCircuit::begin_permit_request`].
    fn begin(cached: &Arc<CachedCircuit>) -> Option<Self> {
        cached.begin_permit_request().then(|| Self {
            cached: cached.clone(),
            permit: PermitId(random::random()),
            may_be_granted: true,
        })
    }

    async fn send(mut self, client: Client, deadline: Instant) -> Result<Admission, Error> {
        let cached = &*self.cached;
        match send_acquire(&client, Some(cached), cached.name(), self.permit, deadline).await {
            Ok((admission, pause)) => {
                self.may_be_granted = false;
                if !admission.admitted {
                    cached.permit_refused(admission.retry_after_ms.map(Duration::from_millis), pause);
                }
                Ok(admission)
            }
            Err(failed) => {
                self.may_be_granted = failed.may_be_applied;
                tracing::debug!(error = %failed.error, name = %cached.name(), "the request for a permit failed");
                Err(failed.error)
            }
        }
    }
}

impl Drop for PermitRequest {
    fn drop(&mut self) {
        if self.may_be_granted {
            // The generation is not known. Without one, the permit is returned in any case.
            let permit = HeldPermit::Cluster(self.permit);
            self.cached
                .ignored(AdmittedCall::new(PackedState::UNKNOWN, permit));
        }
        self.cached.end_permit_request();
    }
}

/// Sends an `Acquire` request. It is idempotent: the same permit id gets the same permit.
/// `cached`: set if the client decides about the call. Also returns the shortest pause after a
/// refusal.
pub(super) async fn send_acquire(
    client: &Client,
    cached: Option<&CachedCircuit>,
    name: &CircuitName,
    permit: PermitId,
    deadline: Instant,
) -> Result<(Admission, Duration), RequestError> {
    let acquire = v1::AcquireRequest {
        name: Some(name.into()),
        permit_id: to_proto::permit(permit),
    };
    let idempotency = acquire.idempotency();
    let request = v1::SyncRequest {
        client: cached.map(|cached| cached.client().info.clone()),
        circuits: cached.map(CachedCircuit::wanted).into_iter().collect(),
        session: cached.and_then(|cached| cached.client().sessions.current()),
        acquire: vec![acquire],
        with_status: true,
        ..Default::default()
    };
    let send = |channel, request| fleet::acquire(client.pool(), channel, request);
    let (answer, response) = retry::call(client.pool(), idempotency, deadline, request, send).await?;
    let pause_ms = response.permits.first().map_or(0, |permit| permit.pause_ms);
    let pause = Duration::from_millis(pause_ms.into());
    client.registry().on_response(response);
    from_proto::admission(answer)
        .map(|admission| (admission, pause))
        .map_err(|error| RequestError {
            error,
            may_be_applied: true,
        })
}
