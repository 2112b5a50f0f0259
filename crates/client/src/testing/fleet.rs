//! The service `Fleet` of the fake cluster. Its fleet is always small, and its views have no holds.

use std::time::Duration;

use brama_proto::v1::circuits_server::Circuits;
use brama_proto::v1::fleet_server::Fleet;
use brama_proto::{VOCABULARY, v1};
use futures::StreamExt;
use tonic::{Request, Response};

use super::services::{Messages, RpcResult, Services};
use crate::transport::fleet::results_of;

const PACE: v1::Pace = v1::Pace {
    report_ms: 0,
    max_share: 1.0,
    // Heartbeats come more often. But a test can block the runtime, and with it this node.
    heartbeat_ms: 60_000,
    spread_ms: 0,
    keep_ms: 0,
};

#[tonic::async_trait]
impl Fleet for Services {
    async fn sync(&self, request: Request<v1::SyncRequest>) -> RpcResult<v1::SyncResponse> {
        let mut request = self.open(request)?;
        for wanted in &request.circuits {
            let Some(v1::CircuitRegistration { policy, metadata, .. }) = wanted.register.clone() else {
                continue;
            };
            let mut untagged = [wanted.clone()];
            untagged[0].tag.clear();
            let views = self.state.views(&mut untagged, false).views;
            if views
                .iter()
                .any(|view| view.admit() == v1::Admit::Missing && !view.unregistered)
            {
                let register = v1::RegisterRequest {
                    name: wanted.name.clone(),
                    policy,
                    metadata,
                    if_exists: v1::IfExists::Keep.into(),
                    vocabulary: VOCABULARY,
                    ..Default::default()
                };
                self.register(Request::new(register)).await?;
            }
        }
        let (mut results, mut permits) = (Vec::new(), Vec::new());
        if !request.items.is_empty() {
            let (session, items) = (request.session, request.items);
            let response = self
                .report(Request::new(v1::ReportRequest { session, items }))
                .await?;
            results = results_of(response.into_inner().items);
        }
        for acquire in request.acquire {
            permits.push(v1::SyncPermit {
                answer: Some(self.acquire(Request::new(acquire)).await?.into_inner()),
                ..Default::default()
            });
        }
        Ok(Response::new(v1::SyncResponse {
            pace: Some(PACE),
            results,
            permits,
            ..self.state.views(&mut request.circuits, request.with_status)
        }))
    }

    type WatchStream = Messages<v1::SyncResponse>;

    /// Sends a message after each change of the state or the clock. The stream ends when the
    /// cluster becomes unreachable or is replaced.
    async fn watch(&self, request: Request<v1::SyncRequest>) -> RpcResult<Self::WatchStream> {
        let cluster = self.state.id().to_string();
        let mut request = self.open(request)?;
        let heartbeat = Duration::from_millis(match request.heartbeat_ms {
            0 => 1000,
            ms => ms.clamp(50, 10_000).into(),
        });
        let (mut revision, reachable) = (self.state.revision(), self.state.reachable());
        for wanted in request.circuits.iter_mut().filter(|wanted| wanted.seen == 0) {
            wanted.seen = *revision.borrow();
        }
        request.cluster_id = cluster;
        revision.mark_changed();
        let begin = (self.state.clone(), request, revision, reachable);
        let messages = futures::stream::unfold(
            begin,
            move |(state, mut request, mut revision, mut reachable)| async move {
                tokio::select! {
                    biased;
                    _ = reachable.wait_for(|is_reachable| !is_reachable) => return None,
                    changed = revision.changed() => changed.ok()?,
                    () = tokio::time::sleep(heartbeat) => {}
                }
                let mut message = state.views(&mut request.circuits, request.with_status);
                message
                    .header
                    .as_ref()
                    .filter(|header| header.cluster_id == request.cluster_id)?;
                message.pace = Some(PACE);
                // New defaults change all views.
                if request.with_status && !message.views.is_empty() {
                    let defaults = state.read(|machine| machine.global_config().1);
                    message.defaults = Some(Box::new((&defaults).into()));
                }
                Some((Ok(message), (state, request, revision, reachable)))
            },
        );
        Ok(Response::new(messages.boxed()))
    }
}

impl Services {
    /// Checks a request. The revisions and generations of another cluster mean nothing here.
    fn open(&self, request: Request<v1::SyncRequest>) -> Result<v1::SyncRequest, tonic::Status> {
        self.check_reachable()?;
        let mut request = request.into_inner();
        if !request.cluster_id.is_empty() && request.cluster_id != self.state.id().to_string() {
            request.circuits.iter_mut().for_each(|circuit| circuit.seen = 0);
            request
                .items
                .iter_mut()
                .for_each(|item| item.generation = Some(0));
        }
        Ok(request)
    }
}
