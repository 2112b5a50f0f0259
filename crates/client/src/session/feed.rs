//! The background task that keeps the cached circuits up to date. It runs the [`watcher`] and the
//! client's other loops, and takes the client offline if the runtime ends.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::{node_search, watcher};
use crate::session::cache::client_state::ClientState;
use crate::session::cache::registry::Registry;
use crate::session::requester::{permits, registration};
use crate::transport::pool::Pool;

/// The task, before it runs.
#[derive(Clone, Debug)]
pub(crate) struct CacheSync {
    pub(crate) pool: Arc<Pool>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) state: Arc<ClientState>,
    pub(crate) unreachable_after: Duration,
    /// See [`ClientBuilder::stream`](crate::ClientBuilder::stream).
    pub(crate) has_stream: bool,
}

/// Notices when the runtime ends before the client.
struct StopGuard(CacheSync, CancellationToken);

impl Drop for StopGuard {
    fn drop(&mut self) {
        let Self(sync, stop) = self;
        if !stop.is_cancelled() {
            // The tasks of the connections have ended with the runtime.
            (0..sync.pool.len()).for_each(|node| sync.pool.drop_connection(node));
            sync.state.connectivity.stop();
            sync.enter_degraded_mode();
        }
    }
}

impl CacheSync {
    /// Runs until `stop` is cancelled.
    pub(crate) fn run(self, stop: CancellationToken) -> impl Future<Output = ()> + Send {
        // Created here, because the runtime may end before it polls the future.
        let guard = StopGuard(self.clone(), stop.clone());
        async move {
            self.run_until(stop).await;
            drop(guard);
        }
    }

    async fn run_until(self, stop: CancellationToken) {
        let hooks = self.state.hooks.run(self.state.connectivity.online_changes());
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = self.state.stalls.run() => {}
            () = hooks => {}
            () = registration::send_unanswered(&self.pool, &self.registry, &self.state) => {}
            () = permits::ask_in_background(&self.pool, &self.registry, &self.state) => {}
            () = self.state.timers.run() => {}
            () = node_search::run(&self) => {}
            // Last, because there may always be another message.
            () = watcher::run(&self), if !self.pool.is_standalone() => {}
        }
    }

    pub(super) fn enter_degraded_mode(&self) {
        let go_offline = || self.registry.change_all(|gate, now| gate.go_offline(now));
        self.state.connectivity.enter_degraded(go_offline);
    }

    /// A dead node is noticed after two pings or heartbeats.
    pub(super) fn ping_interval(&self) -> Duration {
        (self.unreachable_after / 4).clamp(Duration::from_millis(50), Duration::from_secs(5))
    }

    /// The longest time until a new watch has sent all circuits.
    pub(super) fn open_timeout(&self) -> Duration {
        self.unreachable_after.max(Duration::from_millis(200))
    }
}
