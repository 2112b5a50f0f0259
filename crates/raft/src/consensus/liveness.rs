//! Checks that consensus and the task that applies entries still respond.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::context::NodeContext;

/// Time between two probes.
const PROBE_EVERY: Duration = Duration::from_millis(500);

/// When consensus last responded to a probe.
#[derive(Debug)]
pub(crate) struct LastResponse(Mutex<Instant>);

impl Default for LastResponse {
    fn default() -> Self {
        Self(Mutex::new(Instant::now()))
    }
}

impl LastResponse {
    fn record(&self) {
        *self.0.lock() = Instant::now();
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.0.lock().elapsed()
    }
}

/// Probes consensus until the node stops. A probe has no timeout: the time since the last response
/// shows how long consensus has been stuck.
pub(crate) async fn probe_consensus(node: Arc<NodeContext>, last_response: Arc<LastResponse>) {
    loop {
        // The task that applies entries responds too, between two batches of entries.
        let response = node.raft.with_state_machine(|_| Box::pin(std::future::ready(())));
        tokio::select! {
            () = node.stop.cancelled() => return,
            alive = response => if alive.is_ok() { last_response.record() },
        }
        tokio::select! {
            () = node.stop.cancelled() => return,
            () = tokio::time::sleep(PROBE_EVERY) => {}
        }
    }
}
