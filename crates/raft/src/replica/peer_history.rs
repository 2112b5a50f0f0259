//! Reads the history of other nodes.

use tonic::{Status, Streaming};

use brama_proto::internal as pb;

use super::Replica;
use crate::network::peers::PeerHistoryClient;
use crate::rpc::history_service::HistoryHandler;
use crate::storage::state_store::MembershipStatus;

impl Replica {
    /// Lets other nodes read the history of this one. Has an effect only once.
    pub fn serve_history(&self, handler: HistoryHandler) {
        // A second handler would be the same history.
        let _ = self.parts.history.set(handler);
    }

    /// Which minutes another member has.
    ///
    /// # Errors
    /// `UNIMPLEMENTED` if it has no history. Others if it does not answer.
    pub async fn minutes_of(&self, member: u64) -> Result<pb::MinutesResponse, Status> {
        let response = self.history_of(member)?.minutes(pb::MinutesRequest {}).await?;
        Ok(response.into_inner())
    }

    /// The records of an hour on another member.
    ///
    /// # Errors
    /// See [`Replica::minutes_of`].
    pub async fn hour_of(
        &self,
        member: u64,
        request: pb::HourRequest,
    ) -> Result<Streaming<pb::HourResponse>, Status> {
        Ok(self.history_of(member)?.hour(request).await?.into_inner())
    }

    /// What another member has of a circuit.
    ///
    /// # Errors
    /// See [`Replica::minutes_of`].
    pub async fn circuit_history_of(
        &self,
        member: u64,
        request: pb::CircuitHistoryRequest,
    ) -> Result<Streaming<pb::CircuitHistoryResponse>, Status> {
        Ok(self.history_of(member)?.circuit(request).await?.into_inner())
    }

    fn history_of(&self, member: u64) -> Result<PeerHistoryClient, Status> {
        let MembershipStatus::Member(found) = self.parts.node.state.membership_status(member) else {
            return Err(Status::not_found(format!("node {member} is no member")));
        };
        let client = self.parts.node.peers.history(member, &found);
        client.map_err(|error| Status::unavailable(error.to_string()))
    }
}
