//! The background task that keeps the cached circuits up to date. It decides when to open new
//! streams of views and for which circuits, and [`watcher`] reads them.

use std::sync::Arc;
use std::time::Duration;

use brama_core::ClusterTime;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{node_search, watcher};
use crate::session::cache::client_state::ClientState;
use crate::session::cache::registry::Registry;
use crate::session::cache::view_needs::SeekingWatch;
use crate::session::requester::permits;
use crate::session::requester::registration;
use crate::transport::pool::Pool;
use crate::transport::retry::pauses;

/// New circuits are collected for this long, so that one watch is opened for all of them.
pub(super) const REFRESH_DELAY: Duration = Duration::from_millis(2);
/// A node without a quorum may be in the smaller part of a partition. After this time another node
/// is tried.
pub(super) const NO_QUORUM_TIMEOUT: Duration = Duration::from_millis(500);
/// How often a watch without some scopes is opened again. The token may have been replaced.
pub(super) const DENIED_RETRY: Duration = Duration::from_secs(30);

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

/// When and where the next watch is opened.
pub(super) struct WatchPlan {
    pub(super) node: usize,
    /// `None`: there is no need.
    pub(super) open_at: Option<Instant>,
    pauses: Box<dyn Iterator<Item = Duration> + Send>,
    /// Failed attempts in a row.
    failed: usize,
    /// When a node with a quorum last sent something, or could have sent something.
    last_contact: Instant,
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
            () = self.watch(), if !self.pool.is_standalone() => {}
        }
    }

    async fn watch(&self) {
        let mut plan = WatchPlan {
            node: self.pool.preferred(),
            open_at: (self.registry.additions() > 0).then(Instant::now),
            pauses: Box::new(pauses()),
            failed: 0,
            last_contact: Instant::now(),
        };
        watcher::run(self, &mut plan).await;
    }

    /// Tells the [`node_search`] how the watch stands.
    pub(super) fn show_watch(&self, plan: &WatchPlan, has_quorum: bool) {
        let additions = self.registry.additions();
        self.state
            .view_needs
            .on_watch((!has_quorum).then(|| SeekingWatch {
                node: plan.node,
                is_offline: self.state.connectivity.is_degraded(),
                additions,
            }));
    }

    /// Continues at the node that the [`node_search`] has found. Drops an attempt on another one.
    pub(super) fn follow_search<T>(&self, plan: &mut WatchPlan, attempt: &mut Option<T>) {
        let node = self.pool.preferred();
        if std::mem::replace(&mut plan.node, node) != node {
            *attempt = None;
        }
        if attempt.is_none() {
            plan.open_within(Duration::ZERO);
        }
    }

    /// A node with a quorum sent a message with this time. Returns the cluster time now.
    pub(super) fn on_contact(&self, plan: &mut WatchPlan, time: ClusterTime) -> ClusterTime {
        plan.last_contact = Instant::now();
        self.state.connectivity.on_contact();
        self.state.observe_time(time)
    }

    /// A watch broke. It worked until the time that it takes to notice that, even if the node had
    /// nothing to send. `delay`: how long the client waits on purpose.
    pub(super) fn on_broken(&self, plan: &mut WatchPlan, delay: Duration) {
        if let Some(earliest) = (Instant::now() + delay).checked_sub(self.ping_interval() * 2) {
            plan.last_contact = plan.last_contact.max(earliest);
        }
    }

    /// When the client goes offline if no node has a quorum. `None`: it is offline.
    pub(super) fn degrade_at(&self, plan: &WatchPlan) -> Option<Instant> {
        (!self.state.connectivity.is_degraded()).then(|| plan.last_contact + self.unreachable_after)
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

impl WatchPlan {
    /// Opens another watch after `delay` at the latest.
    pub(super) fn open_within(&mut self, delay: Duration) {
        let at = Instant::now() + delay;
        self.open_at = Some(self.open_at.map_or(at, |earlier| earlier.min(at)));
    }

    pub(super) fn on_opened(&mut self, node: usize) {
        (self.node, self.failed, self.pauses) = (node, 0, Box::new(pauses()));
    }

    /// After a failed attempt. Only a whole round over all nodes ends with a pause of its own.
    /// `min_pause` follows each attempt, twice and then four times as long.
    pub(super) fn try_next_node(&mut self, nodes: usize, min_pause: Duration) {
        self.node = (self.node + 1) % nodes;
        self.failed += 1;
        let min_pause = min_pause * (1 << self.failed.min(2));
        let pause = if self.failed.is_multiple_of(nodes) {
            self.pauses.next().unwrap_or(REFRESH_DELAY).max(min_pause)
        } else {
            min_pause
        };
        self.open_within(pause);
    }
}
