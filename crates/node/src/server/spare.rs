//! Keeps metrics and health checks reachable while clients fill the node.
//!
//! Only its first request shows whose a connection is. So a few connections beyond the limit may
//! send one. Any other request closes the connection without an answer, as if it had never been
//! accepted, and the client uses another node.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The paths that a full node serves. Other nodes ask for the last one.
const PATHS: [&str; 5] = [
    "/livez",
    "/readyz",
    "/metrics",
    "/metrics/circuits",
    "/brama.v1.Monitor/NodeClients",
];
/// The time for the handshake of TLS, and again for the head of the request.
const ASK_TIMEOUT: Duration = Duration::from_millis(750);
/// The time for the response.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of a connection beyond the limit.
#[derive(Debug, Default)]
pub(super) struct Spare {
    admitted: CancellationToken,
    refused: CancellationToken,
}

impl Spare {
    /// Whether a request is served. If not, the connection ends.
    pub(super) fn admits(&self, path: &str) -> bool {
        let admits = PATHS.contains(&path);
        if admits {
            self.admitted.cancel();
        } else {
            self.refused.cancel();
        }
        admits
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.admitted.is_cancelled()
    }

    /// Runs the handshake of TLS. `None`: the connection must end.
    pub(super) async fn handshake<T>(&self, handshake: impl Future<Output = Option<T>>) -> Option<T> {
        timeout(ASK_TIMEOUT, self.refused.run_until_cancelled(handshake))
            .await
            .ok()??
    }

    /// Runs the connection for one request. `close` asks it to end after the response.
    pub(super) async fn serve(&self, connection: impl Future, close: impl Future) {
        let answered = async {
            self.admitted.cancelled().await;
            timeout(ANSWER_TIMEOUT, close).await
        };
        let silent = async {
            sleep(ASK_TIMEOUT).await;
            self.is_admitted()
        };
        tokio::select! {
            // A busy node first reads the request that has waited for it.
            biased;
            () = self.refused.cancelled() => {}
            _ = connection => {}
            _ = answered => {}
            false = silent => {}
        }
    }
}

/// The spare connections that have sent no request yet, the oldest first.
#[derive(Default)]
pub(super) struct Waiting(VecDeque<Weak<Spare>>);

impl Waiting {
    /// Adds one, and ends the oldest beyond `max`. So silent connections keep no health check out.
    pub(super) fn add(&mut self, spare: &Arc<Spare>, max: usize) {
        self.0
            .retain(|each| each.upgrade().is_some_and(|each| !each.is_admitted()));
        if self.0.len() >= max
            && let Some(oldest) = self.0.pop_front().and_then(|oldest| oldest.upgrade())
        {
            oldest.refused.cancel();
        }
        self.0.push_back(Arc::downgrade(spare));
    }
}
