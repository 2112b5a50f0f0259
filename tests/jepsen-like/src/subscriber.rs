//! A subscriber to all events that resumes with its cursor.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use brama_proto::v1::subscribe_request::From as Start;
use brama_proto::v1::subscribe_response::Message;
use brama_proto::{VOCABULARY, v1};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::Code;

use crate::cluster::status;
use crate::findings::Findings;
use crate::ledger::{Ledger, SeenEvent};
use crate::rpc::{self, Nodes};

/// The nodes of a run send progress at least every half second, so a stream that is silent for
/// longer belongs to a paused node.
const SILENCE: Duration = Duration::from_secs(2);
/// A healthy node sends an event that it has within this time, also on a busy machine.
const REREAD_TIMEOUT: Duration = Duration::from_secs(20);
/// A stall of the test can break a connection, because its pings then get no answer in time.
const REREAD_CONNECTIONS: usize = 5;
/// How long a lazy subscriber stays disconnected.
const AWAY: Duration = Duration::from_secs(6);
const PAUSE: Duration = Duration::from_millis(50);
/// How often a subscriber that lost its connection continues at another node.
const ELSEWHERE: f64 = 0.3;

/// A subscriber to all events, from the oldest one.
#[derive(Debug)]
pub struct Subscriber {
    id: u32,
    /// The position of the preferred node.
    home: usize,
    nodes: Nodes,
    /// The current addresses of the nodes, if they can change.
    addresses: Option<watch::Receiver<Vec<SocketAddr>>>,
    ledger: Arc<Ledger>,
    rng: StdRng,
    cursor: Option<String>,
    /// Whether it disconnects regularly and stays away, so that it falls behind.
    lazy: bool,
}

impl Subscriber {
    /// Creates a subscriber that prefers the node at position `home`. It must not share its
    /// connections, because a stream that is not read would block others.
    pub fn new(id: u32, home: usize, nodes: Nodes, ledger: Arc<Ledger>, seed: u64) -> Self {
        Self {
            id,
            home,
            nodes,
            addresses: None,
            ledger,
            rng: StdRng::seed_from_u64(seed ^ 0x5ab5_c71b ^ u64::from(id)),
            cursor: None,
            lazy: false,
        }
    }

    /// Makes the subscriber disconnect regularly and stay away for some seconds.
    #[must_use]
    pub fn lazy(mut self) -> Self {
        self.lazy = true;
        self
    }

    /// Makes the subscriber follow changes of the addresses.
    #[must_use]
    pub fn that_learns_of(mut self, addresses: watch::Receiver<Vec<SocketAddr>>) -> Self {
        self.addresses = Some(addresses);
        self
    }

    /// Subscribes until `stop`.
    pub async fn run(mut self, stop: CancellationToken) {
        stop.run_until_cancelled(async {
            let mut node = self.home;
            loop {
                self.follow(node).await;
                self.ledger.reconnected(self.id);
                let pause = if self.lazy { AWAY } else { PAUSE };
                tokio::time::sleep(pause).await;
                self.learn();
                node = if self.rng.random_bool(ELSEWHERE) {
                    self.rng.random_range(0..self.nodes.len())
                } else {
                    self.home
                };
            }
        })
        .await;
    }

    fn learn(&mut self) {
        let Some(addresses) = &mut self.addresses else {
            return;
        };
        if addresses.has_changed().unwrap_or(false) {
            let addresses = addresses.borrow_and_update().clone();
            match Nodes::new(addresses) {
                Ok(nodes) => self.nodes = nodes,
                Err(error) => self.ledger.broken("G7", format!("invalid address: {error:#}")),
            }
        }
    }

    /// Reads the events of one node until the stream ends.
    async fn follow(&mut self, node: usize) {
        let from = match &self.cursor {
            Some(cursor) => Start::After(cursor.clone()),
            None => Start::Oldest(true),
        };
        let request = v1::SubscribeRequest {
            from: Some(from),
            vocabulary: VOCABULARY,
            ..Default::default()
        };
        let mut client = self.nodes.events(node);
        let mut stream = match tokio::time::timeout(SILENCE, client.subscribe(request)).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => return self.refused(&status),
            Err(_) => return,
        };
        let hang_up = tokio::time::Instant::now() + Duration::from_secs(1);
        while !self.lazy || tokio::time::Instant::now() < hang_up {
            match tokio::time::timeout(SILENCE, stream.message()).await {
                Ok(Ok(Some(response))) => self.take(response),
                Ok(Err(status)) => return self.refused(&status),
                Ok(Ok(None)) | Err(_) => return,
            }
        }
    }

    fn take(&mut self, response: v1::SubscribeResponse) {
        self.cursor = Some(response.cursor);
        match response.message {
            Some(Message::Event(event)) => self.ledger.deliver(self.id, event),
            Some(Message::Progress(progress)) => self.ledger.progress(self.id, progress.revision),
            None => self
                .ledger
                .broken("G7", format!("subscriber {} received an empty message", self.id)),
        }
    }

    fn refused(&mut self, status: &tonic::Status) {
        let reason = rpc::reason(status);
        match (status.code(), reason.as_deref()) {
            (Code::OutOfRange, Some("EVENTS_COMPACTED")) => self.fall_behind(status),
            _ if is_wrong_refusal(status) => {
                let what = format!("subscriber {} was refused: {status:?}", self.id);
                self.ledger.broken("G7", what);
            }
            _ => {}
        }
    }

    fn fall_behind(&mut self, status: &tonic::Status) {
        let oldest = rpc::detail(status, "oldest_cursor");
        let Some(revision) = oldest.as_deref().and_then(revision_of) else {
            let what = format!(
                "subscriber {} was refused because of compaction, but without a cursor: {status:?}",
                self.id
            );
            return self.ledger.broken("G7", what);
        };
        self.ledger.compacted(self.id, revision + 1);
        self.cursor = oldest;
    }
}

/// Reads all events again from each of these nodes, beginning with the oldest one. Every event that
/// a subscriber received must still exist, unchanged.
///
/// Each node must have at least its newest `kept` events. Subscribers that resume would not notice
/// if a restarted node had other events before their cursor.
pub async fn reread(
    nodes: &Nodes,
    positions: impl Iterator<Item = usize>,
    ledger: &Ledger,
    kept: u64,
) -> Findings {
    let mut findings = Findings::default();
    let events = ledger.events();
    for position in positions {
        let mut result = Ok(());
        for _ in 0..REREAD_CONNECTIONS {
            result = reread_one(nodes, position, &events, kept, &mut findings).await;
            if !result.as_ref().is_err_and(is_of_connection) {
                break;
            }
        }
        if let Err(problem) = result {
            findings.broken(
                "G8",
                format!("cannot read the events of node {} again: {problem}", position + 1),
            );
        }
    }
    findings
}

async fn reread_one(
    nodes: &Nodes,
    position: usize,
    events: &BTreeMap<u64, SeenEvent>,
    kept: u64,
    findings: &mut Findings,
) -> Result<(), tonic::Status> {
    let request = v1::SubscribeRequest {
        from: Some(Start::Oldest(true)),
        vocabulary: VOCABULARY,
        ..Default::default()
    };
    let mut stream = nodes.events(position).subscribe(request).await?.into_inner();
    let newest = events.keys().next_back().copied().unwrap_or(0);
    let mut next = 1;
    // Progress messages do not reset this deadline.
    let mut silent = tokio::time::Instant::now() + REREAD_TIMEOUT;
    while next <= newest {
        let response = match tokio::time::timeout_at(silent, stream.message()).await {
            Ok(response) => response?,
            Err(_) => {
                return Err(tonic::Status::deadline_exceeded(format!(
                    "no event after revision {next}"
                )));
            }
        };
        match response.and_then(|response| response.message) {
            Some(Message::Event(event)) => {
                if next == 1 && event.revision > 1 {
                    // The node may have newer events than the subscribers.
                    let of_node = tokio::time::timeout(REREAD_TIMEOUT, newest_of(nodes, position)).await;
                    let has_enough = |newest: u64| event.revision.saturating_add(kept) <= newest + 1;
                    if of_node.is_ok_and(has_enough) {
                        next = event.revision;
                    }
                }
                let shown = events.get(&next).map(|seen| &*seen.event);
                findings.require(shown == Some(&event), "G8", || {
                    format!("revision {next} was {shown:?} when it was first received, but is {event:?} now")
                });
                next += 1;
                silent = tokio::time::Instant::now() + REREAD_TIMEOUT;
            }
            Some(Message::Progress(_)) => {}
            None => {
                return Err(tonic::Status::unavailable(format!(
                    "the stream ended at revision {next}"
                )));
            }
        }
    }
    Ok(())
}

/// The newest revision of a node. Retries, because a node that sends its events may be too busy to
/// answer.
async fn newest_of(nodes: &Nodes, position: usize) -> u64 {
    loop {
        let header = status(nodes, position).await.and_then(|status| status.header);
        if let Some(header) = header {
            return header.revision;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The revision after which a cursor resumes. Cursors are opaque to users. The harness decodes them
/// to check that a refusal skips only events that were compacted.
pub(crate) fn revision_of(cursor: &str) -> Option<u64> {
    u64::from_str_radix(cursor.get(34..50)?, 16).ok()
}

/// Whether a node has refused a subscription in a way that a valid request must not get.
pub(crate) fn is_wrong_refusal(status: &tonic::Status) -> bool {
    match status.code() {
        Code::InvalidArgument | Code::OutOfRange | Code::NotFound => true,
        Code::Internal => !is_of_connection(status),
        _ => false,
    }
}

/// Whether the connection failed, so that the status is no answer of a node.
///
/// tonic gives the code `Internal` to some of these errors, such as the `GOAWAY` of a node that
/// stops. Only such a status has a source.
fn is_of_connection(status: &tonic::Status) -> bool {
    std::error::Error::source(status).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_connection_is_no_refusal() {
        let mut status = tonic::Status::internal("h2 protocol error");
        assert!(is_wrong_refusal(&status));
        status.set_source(Arc::new(std::io::Error::other("GOAWAY")));
        assert!(!is_wrong_refusal(&status));
    }
}
