//! Asks the cluster for permits: for a call that waits, with [`send_acquire`], or in the
//! background. See "Probes" in docs/internals/protocol.md.

use std::time::{Duration, Instant};

use brama_core::CircuitName;
use brama_core::command::PermitId;
use brama_core::command::reply::Admission;
use brama_proto::rpc::Rpc as _;
use brama_proto::v1;

use crate::admission::{Gate, NoAnswer};
use crate::base::wire::from_proto;
use crate::session::cache::CachedCircuit;
use crate::session::cache::client_state::ClientState;
use crate::session::cache::registry::Registry;
use crate::transport::fleet;
use crate::transport::pool::Pool;
use crate::transport::retry::{self, RequestError};

/// The cluster's answer to a request for a permit. The duration is the shortest pause before the
/// next request, if the permit was refused.
pub(crate) type Answer = Result<(Admission, Duration), RequestError>;

/// Runs for ever, and sends the requests for which no call waits. Each time that it is woken, it
/// sends one for each circuit that wants a permit. The gate keeps a granted permit for the next
/// call.
pub(in crate::session) async fn ask_in_background(pool: &Pool, registry: &Registry, state: &ClientState) {
    loop {
        state.permit_wanted.notified().await;
        let wanted = registry.all().into_iter().filter_map(|circuit| {
            let (permit, deadline) = circuit.change(Gate::request_in_background)?;
            Some(async move {
                let answer =
                    send_acquire(pool, registry, Some(&circuit), circuit.name(), permit, deadline).await;
                circuit.change(|gate, now| match answer {
                    Ok((admission, pause)) => gate.on_late_permit(&admission, pause, now),
                    Err(failed) => gate.on_no_answer(permit, why_unanswered(&failed), now),
                });
            })
        });
        let requests: Vec<_> = wanted.collect();
        futures::future::join_all(requests).await;
    }
}

/// Says whether the cluster may have granted the permit of a failed request. The gate then gives
/// that permit back.
pub(crate) fn why_unanswered(failed: &RequestError) -> NoAnswer {
    match failed.may_be_applied {
        true => NoAnswer::MayBeApplied,
        false => NoAnswer::NotApplied,
    }
}

/// Asks for one permit, and retries until `deadline`. That is safe, because the same permit id gets
/// the same permit.
///
/// `cached`: the circuit, if this client keeps its state. The request then also names the client,
/// and asks for the circuit's newest state.
pub(crate) async fn send_acquire(
    pool: &Pool,
    registry: &Registry,
    cached: Option<&CachedCircuit>,
    name: &CircuitName,
    permit: PermitId,
    deadline: Instant,
) -> Answer {
    let acquire = v1::AcquireRequest {
        name: Some(name.into()),
        permit_id: permit.0.to_be_bytes().to_vec(),
    };
    let idempotency = acquire.idempotency();
    let request = v1::SyncRequest {
        client: cached.map(|cached| cached.client().info.clone()),
        circuits: cached
            .map(|cached| cached.read(Gate::wanted))
            .into_iter()
            .collect(),
        session: cached.and_then(|cached| cached.client().sessions.current()),
        acquire: vec![acquire],
        with_status: true,
        ..Default::default()
    };
    let (answer, response) = retry::call(pool, idempotency, deadline.into(), request, fleet::acquire).await?;
    let pause_ms = response.permits.first().map_or(0, |permit| permit.pause_ms);
    let pause = Duration::from_millis(pause_ms.into());
    registry.on_response(response);
    from_proto::admission(answer)
        .map(|admission| (admission, pause))
        .map_err(|error| RequestError {
            error,
            may_be_applied: true,
        })
}
