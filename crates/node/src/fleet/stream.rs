//! The stream of one client: changed views, and heartbeats between them.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use brama_proto::v1;

use super::feeds::StreamId;
use super::{Fleet, Wanted};

/// What a client asks for.
pub(crate) struct StreamOptions {
    pub(crate) heartbeat_ms: u32,
    pub(crate) with_status: bool,
}

/// The client is forgotten when this is dropped.
pub(crate) struct ViewStream {
    fleet: Arc<Fleet>,
    id: StreamId,
    options: StreamOptions,
    wake: Arc<Notify>,
    heartbeat_at: Instant,
    /// What the last message said.
    has_quorum: bool,
    more: bool,
    revision: u64,
}

impl Fleet {
    pub(crate) fn watch(
        self: &Arc<Self>,
        instance: &str,
        sessions: Vec<u128>,
        circuits: Vec<Wanted>,
        options: StreamOptions,
    ) -> ViewStream {
        let wake = Arc::new(Notify::new());
        let id = self
            .feeds
            .lock()
            .add(&self.replica, instance, sessions, circuits, wake.clone());
        self.pace.lock().clients += 1;
        ViewStream {
            fleet: self.clone(),
            id,
            options,
            wake,
            heartbeat_at: Instant::now(),
            has_quorum: false,
            more: false,
            revision: 0,
        }
    }
}

impl ViewStream {
    /// Waits for the next message. Returns it without a header, and the revision that all views of
    /// the client then include.
    pub(crate) async fn next(&mut self) -> (v1::SyncResponse, u64) {
        let fleet = &*self.fleet;
        loop {
            tokio::task::coop::consume_budget().await;
            let now = Instant::now();
            let changes =
                fleet
                    .feeds
                    .lock()
                    .take_changes(self.id, &fleet.replica, self.options.with_status, now);
            let more = changes.has_quorum && changes.complete_at.is_none();
            self.revision = changes.complete_at.unwrap_or(self.revision);
            let is_new =
                !changes.views.is_empty() || changes.needs_defaults || changes.has_quorum != self.has_quorum;
            if is_new || (self.more && !more) || now >= self.heartbeat_at {
                let pace = fleet.pace.lock().message(self.options.heartbeat_ms, now);
                fleet.feeds.lock().on_max_share(self.id, pace.max_share);
                // With jitter, because a transition makes all streams send at the same time.
                self.heartbeat_at = now
                    + Duration::from_millis(pace.heartbeat_ms.into()).mul_f64(rand::random_range(0.8..1.0));
                (self.has_quorum, self.more) = (changes.has_quorum, more);
                let defaults = || fleet.replica.read(|machine| (&machine.global_config().1).into());
                let message = v1::SyncResponse {
                    has_quorum: changes.has_quorum,
                    pace: Some(pace),
                    views: changes.views,
                    more,
                    defaults: changes.needs_defaults.then(|| Box::new(defaults())),
                    ..Default::default()
                };
                return (message, self.revision);
            }
            if !more {
                let _ = tokio::time::timeout_at(self.heartbeat_at, self.wake.notified()).await;
            }
        }
    }
}

impl Drop for ViewStream {
    fn drop(&mut self) {
        self.fleet.feeds.lock().remove(self.id);
        self.fleet.pace.lock().clients -= 1;
    }
}
