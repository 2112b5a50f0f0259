//! Sends the heartbeats for one follower on a lasting stream. Each linearizable read waits for a
//! heartbeat, and opening a stream costs both nodes more than the heartbeat itself.
//!
//! A response must never be taken for that of a later heartbeat, or a deposed leader could serve a
//! read. So a stream has one request in flight, and is used again only after the response to it.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use brama_proto::internal as pb;

use crate::network::peers::Client;

/// A follower verifies the leader, and that it is in service itself, only when a stream opens.
const MAX_AGE: Duration = Duration::from_secs(1);

/// An `Append` stream on which every request has its response.
pub(super) struct HeartbeatStream {
    requests: mpsc::Sender<pb::AppendRequest>,
    responses: Streaming<pb::AppendResponse>,
    opened_at: Instant,
}

impl HeartbeatStream {
    /// Sends a heartbeat on the `idle` stream, or else on a new one. Returns the response, and the
    /// stream for the next heartbeat. Dropping the future closes the stream.
    ///
    /// # Errors
    /// If a new stream fails, or ends without a response.
    pub(super) async fn send(
        idle: Option<Self>,
        mut client: Client,
        request: pb::AppendRequest,
    ) -> Result<(pb::AppendResponse, Self), Status> {
        // The follower ends a stream when it stops, and after each response but a success.
        if let Some(mut stream) = idle.filter(|stream| stream.opened_at.elapsed() < MAX_AGE)
            && stream.requests.try_send(request.clone()).is_ok()
            && let Ok(Some(response)) = stream.responses.message().await
        {
            return Ok((response, stream));
        }
        let (opened_at, (requests, waiting)) = (Instant::now(), mpsc::channel(1));
        // The channel is empty and open.
        let _ = requests.try_send(request);
        let mut responses = client.append(ReceiverStream::new(waiting)).await?.into_inner();
        let response = responses.message().await?;
        let response = response.ok_or_else(|| Status::aborted("the node has not answered a heartbeat"))?;
        let stream = Self {
            requests,
            responses,
            opened_at,
        };
        Ok((response, stream))
    }
}
