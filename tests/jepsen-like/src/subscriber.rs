//! A subscriber to all events that resumes with its cursor.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use brama_proto::v1::subscribe_request::From as Start;
use brama_proto::v1::subscribe_response::Message;
use brama_proto::{VOCABULARY, v1};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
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
                let is_same = shown.is_some_and(|shown| *shown == event);
                findings.require(is_same, "G8", || {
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
        _ => is_http2_error(status),
    }
}

/// Whether the connection broke or its node stops, so that the status is no answer of a node.
///
/// tonic gives the code `Internal` to some of these errors. The answer of a node has no source.
fn is_of_connection(status: &tonic::Status) -> bool {
    status.source().is_some() && !is_http2_error(status)
}

/// Whether a stream was reset, or the connection has ended with a `GOAWAY` other than that of a
/// node that stops, which has the reason `NO_ERROR`.
fn is_http2_error(status: &tonic::Status) -> bool {
    // These are the texts of h2.
    std::iter::successors(status.source(), |error| (*error).source()).any(|error| {
        let text = error.to_string();
        let is_go_away = text.starts_with("connection error ");
        text.starts_with("stream error ") || (is_go_away && !text.contains(": not a result of an error"))
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    // Frames and reasons of HTTP/2.
    const HEADERS: u8 = 1;
    const RST_STREAM: u8 = 3;
    const SETTINGS: u8 = 4;
    const GOAWAY: u8 = 7;
    const END_HEADERS: u8 = 4;
    const STATUS_200: u8 = 0x88;
    const NO_ERROR: u8 = 0;
    const PROTOCOL_ERROR: u8 = 1;
    const INTERNAL_ERROR: u8 = 2;
    const ENHANCE_YOUR_CALM: u8 = 11;

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        [
            &[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream],
            payload,
        ]
        .concat()
    }

    fn go_away(reason: u8) -> Vec<u8> {
        frame(GOAWAY, 0, 0, &[0, 0, 0, 0, 0, 0, 0, reason])
    }

    /// The error of a subscription at a server that responds with `frames`, and closes.
    async fn error_after(frames: Vec<u8>) -> tonic::Status {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let nodes = Nodes::new(vec![listener.local_addr().unwrap()]).unwrap();
        let server = tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.write_all(&frame(SETTINGS, 0, 0, &[])).await.unwrap();
            let (mut preface, mut head) = ([0; 24], [0; 9]);
            socket.read_exact(&mut preface).await.unwrap();
            while head[3] != HEADERS {
                socket.read_exact(&mut head).await.unwrap();
                let mut payload = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
                socket.read_exact(&mut payload).await.unwrap();
            }
            socket.write_all(&frames).await.unwrap();
            socket.shutdown().await.unwrap();
            // With unread data, the socket would reset the connection.
            let _ = socket.read_to_end(&mut Vec::new()).await;
        });
        let status = match nodes.events(0).subscribe(v1::SubscribeRequest::default()).await {
            Ok(response) => response.into_inner().message().await.unwrap_err(),
            Err(status) => status,
        };
        server.abort();
        status
    }

    /// The errors if a server sends `frames` before the head of its response, and after it.
    async fn errors_after(frames: Vec<u8>) -> [tonic::Status; 2] {
        let later = [frame(HEADERS, END_HEADERS, 1, &[STATUS_200]), frames.clone()].concat();
        [error_after(frames).await, error_after(later).await]
    }

    #[tokio::test]
    async fn a_closed_connection_is_no_refusal() {
        assert!(is_wrong_refusal(&tonic::Status::internal("an answer of a node")));
        let [broken, broken_later] = errors_after(Vec::new()).await;
        let [stopped, stopped_later] = errors_after(go_away(NO_ERROR)).await;
        for status in [broken, broken_later, stopped] {
            assert!(is_of_connection(&status), "{status:?}");
            assert!(!is_wrong_refusal(&status), "{status:?}");
        }
        // hyper takes this for the end of the response.
        assert!(!is_wrong_refusal(&stopped_later), "{stopped_later:?}");
    }

    #[tokio::test]
    async fn errors_of_http2_are_reported() {
        for reason in [PROTOCOL_ERROR, INTERNAL_ERROR, ENHANCE_YOUR_CALM] {
            for frames in [go_away(reason), frame(RST_STREAM, 0, 1, &[0, 0, 0, reason])] {
                for status in errors_after(frames).await {
                    assert!(!is_of_connection(&status), "{status:?}");
                    assert!(is_wrong_refusal(&status), "{status:?}");
                }
            }
        }
    }
}
