//! Spare connections beyond the limit, which keep a full node reachable for health checks, metrics
//! and operators.
//!
//! Only its first request shows whose a connection is. So a few connections beyond the limit may
//! stay for a moment. Other callers get the cause as an error, and use another node.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use brama_proto::reason::ErrorReason;
use brama_proto::status;
use http::{Request, Response};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

use crate::backpressure::StreamKind;

/// The paths that a full node serves to everybody. Other nodes ask for the last one.
const PATHS: [&str; 5] = [
    "/livez",
    "/readyz",
    "/metrics",
    "/metrics/circuits",
    "/brama.v1.Monitor/NodeClients",
];
/// The paths of deciding clients, which need a node that keeps their connections.
const FLEET_PREFIXES: [&str; 2] = ["/brama.v1.Fleet/", "/v1/client/"];
/// The time for the handshake of TLS, and again for the head of the request.
const ASK_TIMEOUT: Duration = Duration::from_millis(750);
/// How long a connection of HTTP/2 takes further requests. A command sends several in a row.
const LINGER: Duration = Duration::from_secs(2);
/// The time for the response.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of a connection beyond the limit.
#[derive(Debug)]
pub(crate) struct Spare {
    /// Why the node is full.
    cause: &'static str,
    asked: CancellationToken,
    displaced: CancellationToken,
    lingers: AtomicBool,
    has_served: AtomicBool,
}

impl Spare {
    pub(crate) fn new(cause: &'static str) -> Self {
        Self {
            cause,
            asked: CancellationToken::new(),
            displaced: CancellationToken::new(),
            lingers: AtomicBool::new(false),
            has_served: AtomicBool::new(false),
        }
    }

    /// A request has arrived. With HTTP/1.1, the connection ends after its response.
    pub(crate) fn on_request(&self, is_http1: bool) {
        self.lingers.store(!is_http1, Relaxed);
        self.asked.cancel();
    }

    /// The response to a request that is not served. `may_operate`: its caller is an operator.
    pub(crate) fn refusal<B>(&self, request: &Request<B>, may_operate: bool) -> Option<Response<Body>> {
        let path = request.uri().path();
        let stays =
            StreamKind::of(path).is_some() || FLEET_PREFIXES.iter().any(|each| path.starts_with(each));
        if PATHS.contains(&path) || (!stays && may_operate) {
            self.has_served.store(true, Relaxed);
            return None;
        }
        let cause = self.cause;
        let text = format!(
            "this node has no room for another connection: {cause}. Nothing was changed, try another node"
        );
        let error = status::retryable(tonic::Code::Unavailable, ErrorReason::Overloaded, text);
        Some(crate::error_response(path, error))
    }

    pub(crate) fn has_served(&self) -> bool {
        self.has_served.load(Relaxed)
    }

    /// Runs the handshake of TLS. `None`: the connection must end.
    pub(crate) async fn handshake<T>(&self, handshake: impl Future<Output = Option<T>>) -> Option<T> {
        timeout(ASK_TIMEOUT, self.displaced.run_until_cancelled(handshake))
            .await
            .ok()??
    }

    /// Runs the connection for a short time. `close` asks it to end after its responses.
    pub(crate) async fn serve(&self, connection: impl Future, close: impl Future) {
        let answered = async {
            self.asked.cancelled().await;
            if self.lingers.load(Relaxed) {
                let _ = timeout(LINGER, self.displaced.cancelled()).await;
            }
            let mut close = pin!(close);
            // A refused caller must not keep the place of an operator.
            if timeout(ASK_TIMEOUT, &mut close).await.is_err() && self.has_served() {
                let _ = timeout(ANSWER_TIMEOUT, close).await;
            }
        };
        let silent = async {
            sleep(ASK_TIMEOUT).await;
            self.asked.is_cancelled()
        };
        let displaced = async {
            self.displaced.cancelled().await;
            self.has_served()
        };
        tokio::select! {
            // A busy node first reads the request that has waited for it.
            biased;
            false = displaced => {}
            _ = connection => {}
            () = answered => {}
            false = silent => {}
        }
    }
}

/// The spare connections that are not asked to end yet, the oldest first.
#[derive(Default)]
pub(crate) struct Waiting(VecDeque<Weak<Spare>>);

impl Waiting {
    /// Adds one, and ends the oldest beyond `max`, after its responses if it is served. So other
    /// connections keep no health check out.
    pub(crate) fn add(&mut self, spare: &Arc<Spare>, max: usize) {
        self.0.retain(|each| each.strong_count() > 0);
        if self.0.len() >= max
            && let Some(oldest) = self.0.pop_front().and_then(|oldest| oldest.upgrade())
        {
            oldest.displaced.cancel();
        }
        self.0.push_back(Arc::downgrade(spare));
    }
}
