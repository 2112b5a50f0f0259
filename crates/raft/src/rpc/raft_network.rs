//! How openraft sends requests to other nodes. Each follower has a long-lived stream for log
//! entries. Heartbeats with votes, and snapshots, have their own connections.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryFutureExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

use brama_proto::internal as pb;

use super::append_timeout::{self, AppendTimeout, PendingRequests};
use super::heartbeat_stream::HeartbeatStream;
use super::revocable::revocable;
use crate::consensus::quorum::Quorum;
use crate::consistency::log_loss::AcknowledgedIndexes;
use crate::network::convert::{
    append_result_from_pb, append_to_pb, log_id_from_pb, log_id_to_pb, vote_from_pb, vote_to_pb,
};
use crate::network::peer_log::Subject;
use crate::network::peers::{ChannelKind, Client, Peers, RECONNECT_PAUSE};
use crate::storage::formats;
use crate::storage::log_store::LogHandle;
use crate::storage::state_store::{Snapshot, SnapshotFile};
use crate::storage::threads::Threads;
use crate::types::{AppendRequest, Member, RpcError, TypeConfig, Vote};

/// Bytes of a snapshot in one message.
const SNAPSHOT_CHUNK_BYTES: usize = 256 * 1024;

/// Creates openraft's clients.
pub(crate) struct Network {
    pub(crate) peers: Peers,
    pub(crate) acknowledged: AcknowledgedIndexes,
    pub(crate) quorum: Quorum,
    pub(crate) log: LogHandle,
    pub(crate) threads: Arc<dyn Threads>,
    /// See [`Timing::lease`](crate::Timing::lease).
    pub(crate) lease: Duration,
}

impl Network {
    fn connection(&self, id: u64, member: &Member, kind: ChannelKind) -> Connection {
        Connection {
            id,
            member: member.clone(),
            kind,
            timeout: AppendTimeout::new(append_timeout::SHORTEST),
            heartbeats: Mutex::default(),
            peers: self.peers.clone(),
            acknowledged: self.acknowledged.clone(),
            quorum: self.quorum.clone(),
            log: self.log.clone(),
            threads: self.threads.clone(),
            lease: self.lease,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &Member) -> Connection {
        self.connection(target, node, ChannelKind::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> Connection {
        self.connection(target, node, ChannelKind::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Member) -> Connection {
        self.connection(target, node, ChannelKind::Snapshot)
    }
}

/// openraft's client of one node.
pub(crate) struct Connection {
    id: u64,
    member: Member,
    kind: ChannelKind,
    timeout: AppendTimeout,
    heartbeats: Mutex<Option<HeartbeatStream>>,
    peers: Peers,
    acknowledged: AcknowledgedIndexes,
    quorum: Quorum,
    log: LogHandle,
    threads: Arc<dyn Threads>,
    lease: Duration,
}

impl Connection {
    /// The time for a response. openraft suggests as little as one heartbeat interval, which a slow
    /// link never meets, but it accepts a later response. One helps for as long as the lease lasts.
    fn patience(&self, suggested: Duration) -> Duration {
        suggested.max(self.lease.min(append_timeout::SHORTEST))
    }

    /// As [`Connection::request`], for a response that needs one round trip. Warns of a link that
    /// is too slow for the lease: a heartbeat begins only after the last one, so two must fit.
    async fn round_trip<T>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T, RpcError> {
        let began = Instant::now();
        let response = self.request(timeout, call).await;
        if response.is_ok() || began.elapsed() >= timeout {
            (self.peers.log).round_trip(self.id, &self.member, began.elapsed(), self.lease / 2);
        }
        response
    }

    fn client(&self, kind: ChannelKind) -> Result<Client, RpcError> {
        self.peers
            .client(self.id, &self.member, kind)
            .map_err(|error| Unreachable::new(&error).into())
    }

    /// Sends one heartbeat. openraft sends no other one to that node until this has ended.
    async fn heartbeat(
        &self,
        request: AppendRequest,
        timeout: Duration,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        self.record_acknowledged(&request);
        let request = append_to_pb(request, self.quorum.leader_has_it(), self.acknowledged.to_pb());
        let idle = self.heartbeats.lock().take();
        let sent = HeartbeatStream::send(idle, self.client(self.kind)?, request);
        let answered = self.round_trip(timeout, sent.map_ok(tonic::Response::new)).await;
        (self.peers.log).reachability(self.id, &self.member, answered.as_ref().err());
        let (response, stream) = answered?;
        let result = append_result_from_pb(response).map_err(|error| malformed(&error))?;
        self.log_lost_entries(&result);
        *self.heartbeats.lock() = result.is_ok().then_some(stream);
        Ok(result)
    }

    /// Records what the member has acknowledged. A heartbeat of the leader contains that entry, and
    /// the committed one.
    fn record_acknowledged(&self, heartbeat: &AppendRequest) {
        let Some(committed) = heartbeat.leader_commit else {
            return;
        };
        if let Some(matched) = heartbeat.prev_log_id {
            self.acknowledged
                .record(self.id, matched.index.min(committed.index));
        }
        let own = self.log.durable_index();
        self.acknowledged
            .record(self.peers.me(), own.min(committed.index));
    }

    /// Logs, once, that a member lost entries that it had acknowledged.
    fn log_lost_entries(&self, response: &AppendResult<TypeConfig>) {
        if let Err(AppendError::Conflict { log_id: lost, .. }) = response
            // A new member lacks entry 0, and 0 also means that it has acknowledged nothing.
            && (1..=self.acknowledged.of(self.id)).contains(&lost.index)
            && self.peers.log.is_new(self.id, Subject::LostEntries, "")
        {
            tracing::error!(
                node = self.id,
                entry = lost.index,
                "a member lost a log entry that it had acknowledged, probably because an old copy of its data directory was restored. \
                 Until it has caught up, acknowledged reports can be lost: stop it, remove it (`brama cluster remove {}`), and let it \
                 join again under a new node id with an empty data directory",
                self.id
            );
        }
    }

    /// Call when a stream had no response for `waited`. Requests that nobody reads use up the
    /// flow-control window of their connection, so the next stream gets a new one.
    fn on_stalled(&self, waited: Duration) {
        tracing::warn!(
            node = self.id,
            address = self.member.peer_address,
            ?waited,
            "a node does not acknowledge log entries; sending them again on a new connection. Check its disk and its network"
        );
        self.peers.forget_channel(self.id, &self.member, self.kind);
    }

    /// The response, or an error after `timeout`.
    async fn request<T>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T, RpcError> {
        match tokio::time::timeout(timeout, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(rpc_error(&status)),
            Err(_) => Err(NetworkError::from_string(format!("no response within {timeout:?}")).into()),
        }
    }
}

fn rpc_error(status: &tonic::Status) -> RpcError {
    match status.code() {
        // Not connected, or rejected by another node at that address. openraft pauses before it
        // retries.
        tonic::Code::Unavailable | tonic::Code::FailedPrecondition | tonic::Code::Unauthenticated => {
            Unreachable::new(status).into()
        }
        _ => NetworkError::new(status).into(),
    }
}

fn malformed(error: &(impl std::error::Error + 'static)) -> RpcError {
    NetworkError::new(error).into()
}

impl NetStreamAppend<TypeConfig> for Connection {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendRequest> + openraft::OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            // A leader that has lost its majority delays its requests. The timeouts begin with the
            // first one.
            let mut input = input;
            let Some(first) = input.next().await else {
                return Ok(Box::pin(futures::stream::empty()) as BoxStream<'s, _>);
            };
            let patience = self.patience(option.hard_ttl());
            if self.kind == ChannelKind::Heartbeat {
                let result = self.heartbeat(first, patience).await?;
                return Ok(Box::pin(futures::stream::iter([Ok(result)])) as BoxStream<'s, _>);
            }
            // When the next entries were purged, openraft repeats a request without entries, and
            // does not notice that the follower has received a snapshot meanwhile. It does when the
            // stream ends. (The first request is always sent: it may ask for the follower's
            // position.)
            let log = self.log.clone();
            let input = input.take_while(move |request| {
                let is_left_behind = request.entries.is_empty() && request.prev_log_id < log.purged();
                futures::future::ready(!is_left_behind)
            });
            let input = futures::stream::once(futures::future::ready(first)).chain(input);
            let pending = PendingRequests::default();
            let sent = pending.clone();
            let input = input.inspect(move |request| sent.on_request(request));
            // The connection can keep `input` after the last response, and stop polling it during a
            // read of the log. It would then hold a lock of openraft that the next stream needs.
            let (input, end_on_drop) = revocable(input);
            let mut client = self.client(self.kind)?;
            let quorum = self.quorum.clone();
            // Sent once per stream, and with each heartbeat.
            let mut acknowledged = self.acknowledged.to_pb();
            let requests = input.map(move |request| {
                append_to_pb(request, quorum.leader_has_it(), std::mem::take(&mut acknowledged))
            });
            // On a slow link, the new stream waits behind the data of the one that has timed out.
            let timeout = self.timeout.raised().unwrap_or(patience);
            let opened = self.round_trip(timeout, client.append(requests)).await;
            self.peers
                .log
                .reachability(self.id, &self.member, opened.as_ref().err());
            let this: &Self = self;
            let results = opened?.map(move |response| match response {
                Ok(response) => append_result_from_pb(response)
                    .inspect(|response| this.log_lost_entries(response))
                    .map_err(|error| malformed(&error)),
                Err(status) => {
                    let error = rpc_error(&status);
                    this.peers.log.reachability(this.id, &this.member, Some(&error));
                    Err(error)
                }
            });
            let results = this
                .timeout
                .limit(results, pending, |waited| this.on_stalled(waited));
            let results = results.inspect(move |_| {
                let _owned_by_results = &end_on_drop;
            });
            Ok(Box::pin(results) as BoxStream<'s, _>)
        })
    }
}

impl NetVote<TypeConfig> for Connection {
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let mut client = self.client(ChannelKind::Heartbeat)?;
        let call = client.vote(self.vote_request_to_pb(&request));
        self.vote_result(self.request(self.patience(option.soft_ttl()), call).await)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let mut client = self.client(ChannelKind::Heartbeat)?;
        let call = client.pre_vote(self.vote_request_to_pb(&request));
        self.vote_result(self.round_trip(self.patience(option.soft_ttl()), call).await)
    }
}

impl Connection {
    /// Logs the first of several failures. openraft would log each one.
    fn vote_result(
        &self,
        response: Result<pb::VoteResponse, RpcError>,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.peers
            .log
            .reachability(self.id, &self.member, response.as_ref().err());
        let response = response?;
        let vote = vote_from_pb(response.vote).map_err(|error| malformed(&error))?;
        let last_log_id = response.last_log_id.map(log_id_from_pb);
        Ok(VoteResponse::new(vote, last_log_id, response.granted))
    }

    fn vote_request_to_pb(&self, request: &VoteRequest<TypeConfig>) -> pb::VoteRequest {
        pb::VoteRequest {
            vote: Some(vote_to_pb(&request.vote)),
            last_log_id: request.last_log_id.as_ref().map(log_id_to_pb),
            leadership_transfer: request.leadership_transfer_from.is_some(),
            callee_acknowledged: self.acknowledged.of(self.id),
        }
    }
}

impl NetSnapshot<TypeConfig> for Connection {
    type SnapshotData = SnapshotFile;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + openraft::OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut client = self.client(ChannelKind::Snapshot)?;
        let (sender, receiver) = mpsc::channel(4);
        let file = snapshot.snapshot;
        let head = pb::SnapshotHead {
            vote: Some(vote_to_pb(&vote)),
            meta: formats::encode_snapshot_meta(&snapshot.meta).into(),
            total_bytes: file.bytes(),
            xxh3: file.checksum(),
        };
        // The file is read as fast as the messages are sent. If reading fails, the receiver notices
        // that the snapshot is shorter than announced.
        let threads = self.threads.clone();
        let read = async move {
            let first = pb::SnapshotChunk {
                head: Some(head),
                data: Bytes::new(),
            };
            let mut next = sender.send(first).await.is_ok().then_some(0);
            while let Some(offset) = next {
                let file = file.clone();
                let chunk = threads.blocking(move || file.read_chunk(offset, SNAPSHOT_CHUNK_BYTES));
                let data = chunk.await.map_err(io::Error::other)??;
                next = (!data.is_empty()).then_some(offset + data.len() as u64);
                let chunk = pb::SnapshotChunk { head: None, data };
                if next.is_none() || sender.send(chunk).await.is_err() {
                    break;
                }
            }
            Ok::<_, io::Error>(())
        };
        let call = self.request(
            option.hard_ttl(),
            client.install_snapshot(ReceiverStream::new(receiver)),
        );
        let both = futures::future::join(read, call);
        tokio::select! {
            closed = cancel => Err(closed.into()),
            (read, response) = both => {
                let response = response?;
                read.map_err(|error| NetworkError::new(&error))?;
                let vote = vote_from_pb(response.vote).map_err(|error| NetworkError::new(&error))?;
                Ok(SnapshotResponse::new(vote))
            }
        }
    }
}

impl NetTransferLeader<TypeConfig> for Connection {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let mut client = self.client(ChannelKind::Heartbeat)?;
        let message = pb::TransferRequest {
            from_leader: Some(vote_to_pb(request.from_leader())),
            to_node_id: *request.to_node_id(),
            last_log_id: request.last_log_id().map(log_id_to_pb),
        };
        let response = self
            .request(self.patience(option.soft_ttl()), client.transfer_leader(message))
            .await?;
        formats::decode_transfer_response(&response.result).map_err(|error| malformed(&error))
    }
}

impl NetBackoff<TypeConfig> for Connection {
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RECONNECT_PAUSE)))
    }
}

#[cfg(test)]
mod tests;
