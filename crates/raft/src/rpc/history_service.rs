//! Lets other nodes copy the history of this one.
//!
//! History is not part of consensus. This crate only checks who asks, and passes the request to the
//! handler that the node has set. Without one, the node has no history.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use futures::Stream;
use tonic::{Request, Response, Status};

use brama_proto::internal as pb;
use brama_proto::internal::history_server::History;

use super::peer_verification::PeerVerifier;

/// A stream of responses to another node.
pub type HistoryStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Answers the requests of other nodes.
pub type HistoryHandler = Arc<
    dyn History<
            HourStream = HistoryStream<pb::HourResponse>,
            CircuitStream = HistoryStream<pb::CircuitHistoryResponse>,
        >,
>;

/// The gRPC service on the port for nodes.
pub(crate) struct HistoryService {
    pub(crate) verifier: PeerVerifier,
    pub(crate) handler: Arc<OnceLock<HistoryHandler>>,
}

impl HistoryService {
    /// # Errors
    /// If the request is not from a member, or this node has no history.
    async fn handler_for<T>(&self, request: &Request<T>) -> Result<&HistoryHandler, Status> {
        let from = self.verifier.verify_peer(request).await?.from;
        if !self.verifier.node.state.is_member(from) {
            return Err(Status::failed_precondition(format!("node {from} is no member")));
        }
        let missing = || Status::unimplemented("this node has no history");
        self.handler.get().ok_or_else(missing)
    }
}

#[tonic::async_trait]
impl History for HistoryService {
    async fn minutes(
        &self,
        request: Request<pb::MinutesRequest>,
    ) -> Result<Response<pb::MinutesResponse>, Status> {
        self.handler_for(&request).await?.minutes(request).await
    }

    type HourStream = HistoryStream<pb::HourResponse>;

    async fn hour(&self, request: Request<pb::HourRequest>) -> Result<Response<Self::HourStream>, Status> {
        self.handler_for(&request).await?.hour(request).await
    }

    type CircuitStream = HistoryStream<pb::CircuitHistoryResponse>;

    async fn circuit(
        &self,
        request: Request<pb::CircuitHistoryRequest>,
    ) -> Result<Response<Self::CircuitStream>, Status> {
        self.handler_for(&request).await?.circuit(request).await
    }
}
