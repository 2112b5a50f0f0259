//! Subscriptions that resume on a chosen node.

use std::ops::RangeInclusive;

use brama_proto::v1::subscribe_request::From as Start;
use brama_proto::v1::subscribe_response::Message;
use tonic::{Code, Status, Streaming};

use super::*;
use crate::rpc::Nodes;

/// What a subscriber has received after its cursor.
#[derive(Debug, Default)]
pub(crate) struct Received {
    revisions: Vec<u64>,
    pub(crate) first_arrival: Option<Instant>,
    /// How often the node was not available.
    pub(crate) unavailable: u32,
    error: Option<Status>,
}

/// Subscribes to all events after a cursor.
pub(crate) async fn subscribe(
    nodes: &Nodes,
    node: usize,
    after: &str,
) -> Result<Streaming<v1::SubscribeResponse>, Status> {
    let request = v1::SubscribeRequest {
        from: Some(Start::After(after.to_owned())),
        ..Default::default()
    };
    let answered = tokio::time::timeout(CALL_TIMEOUT, nodes.events(node).subscribe(request)).await;
    let late = |_| Err(Status::deadline_exceeded("no answer in time"));
    answered.unwrap_or_else(late).map(tonic::Response::into_inner)
}

/// The cursor of the newest event that a node knows, and its revision.
pub(crate) async fn newest_cursor(nodes: &Nodes, node: usize) -> Result<(String, u64)> {
    let request = v1::SubscribeRequest::default();
    let mut stream = nodes.events(node).subscribe(request).await?.into_inner();
    let first = tokio::time::timeout(CALL_TIMEOUT, stream.message()).await??;
    let first = first.ok_or_else(|| anyhow::anyhow!("the stream ended before its first message"))?;
    let revision = match &first.message {
        Some(Message::Event(event)) => event.revision,
        Some(Message::Progress(progress)) => progress.revision,
        None => bail!("an empty message"),
    };
    Ok((first.cursor, revision))
}

/// Whether this is the error of a node that is down, starts, or has no leader.
pub(crate) fn is_unavailable(status: &Status) -> bool {
    let is_of_connection = std::error::Error::source(status).is_some();
    is_of_connection || matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
}

/// The revision and the cursor of the next event.
pub(crate) async fn next_event(
    stream: &mut Streaming<v1::SubscribeResponse>,
) -> Result<(u64, String), Status> {
    let read = async {
        while let Some(response) = stream.message().await? {
            if let Some(Message::Event(event)) = response.message {
                return Ok((event.revision, response.cursor));
            }
        }
        Err(Status::unavailable("the stream ended"))
    };
    let late = |_| Status::deadline_exceeded("no event in time");
    tokio::time::timeout(CALL_TIMEOUT, read).await.map_err(late)?
}

/// Reads this number of events. Subscribes again while the node is not available.
pub(crate) async fn read_after(nodes: &Nodes, node: usize, mut cursor: String, count: u64) -> Received {
    let (mut received, deadline) = (Received::default(), Instant::now() + TIMEOUT);
    loop {
        let read = async {
            let mut stream = subscribe(nodes, node, &cursor).await?;
            while (received.revisions.len() as u64) < count {
                let (revision, next) = next_event(&mut stream).await?;
                cursor = next;
                received.revisions.push(revision);
                received.first_arrival.get_or_insert_with(Instant::now);
            }
            Ok(())
        };
        received.error = read.await.err();
        if !received.error.as_ref().is_some_and(is_unavailable) || Instant::now() > deadline {
            return received;
        }
        received.unavailable += 1;
        sleep(POLL_INTERVAL).await;
    }
}

impl Received {
    /// Checks that exactly these revisions arrived, in order (G7).
    pub(crate) fn check(&self, expected: RangeInclusive<u64>) -> Findings {
        let mut findings = Findings::default();
        findings.require(self.revisions.iter().copied().eq(expected.clone()), "G7", || {
            format!("a subscriber that resumed must get {expected:?}, but: {self:?}")
        });
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_a_duplicate_and_a_missing_end_are_found() {
        let found = |revisions: &[u64]| {
            let mut received = Received::default();
            received.revisions.extend(revisions);
            received.check(4..=6).count("G7")
        };
        assert_eq!(found(&[4, 5, 6]), 0);
        for wrong in [&[4, 6, 7][..], &[3, 4, 5], &[4, 4, 5], &[4, 5], &[]] {
            assert_eq!(found(wrong), 1, "{wrong:?}");
        }
    }
}
