//! Keeps the cached circuits up to date.
//!
//! The task has one watch for all circuits in use. If there are new circuits, it opens another
//! watch for all of them, and drops the old one when the new one has sent its snapshot. If a watch
//! breaks, the task opens one on the next node. Each watch begins with a snapshot. Messages of two
//! nodes may overlap; the cache ignores what is older than what it has
//! ([`CachedCircuit::update_from_status`]). The position in the event log is only needed for
//! circuits that are gone ([`super::removals`]).

use std::sync::Arc;
use std::time::Duration;

use brama_core::{CircuitName, ClusterTime};
use brama_proto::convert::escaped;
use brama_proto::v1;
use brama_proto::v1::watch_response::Message;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::denied_scopes::DeniedScopes;
use super::open_watch::{OpenWatch, OpenedWatch, Position, WatchRequest, open_watch};
use super::policy_refresh::PolicyRefresh;
use crate::cache::client_state::ClientState;
use crate::cache::registry::Registry;
use crate::cache::{CachedCircuit, ClusterClock};
use crate::registration;
use crate::time::sleep_until;
use crate::transport::attempt_error::Unavailable;
use crate::transport::from_proto;
use crate::transport::pool::Pool;
use crate::transport::retry::pauses;

/// New circuits are collected for this long, so that one watch is opened for all of them.
const REFRESH_DELAY: Duration = Duration::from_millis(2);
/// A node without a quorum may be in the smaller part of a partition. After this time another node
/// is tried.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_millis(500);
/// How often a watch without some scopes is opened again. The token may have been replaced.
const DENIED_RETRY: Duration = Duration::from_secs(30);

/// The task, before it runs.
#[derive(Debug)]
pub(crate) struct CacheSync {
    pub(crate) pool: Arc<Pool>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) state: Arc<ClientState>,
    pub(crate) unreachable_after: Duration,
    /// See [`super::policy_refresh`].
    pub(crate) policy_interval: Duration,
}

type OpeningWatch = BoxFuture<'static, Result<OpenedWatch, Unavailable>>;

struct SyncLoop {
    sync: CacheSync,
    /// The node for the next watch.
    node: usize,
    pauses: Box<dyn Iterator<Item = Duration> + Send>,
    /// Failed attempts in a row.
    failed: usize,
    watch: Option<OpenWatch>,
    opening: Option<OpeningWatch>,
    /// When to open another watch. `None`: there is no need.
    open_at: Option<Instant>,
    policy_refresh: PolicyRefresh,
    /// When a node with a quorum last sent something, or could have sent something.
    last_contact: Instant,
    /// Whether the node of the current watch has a quorum.
    has_quorum: bool,
    /// Up to here, the client has received the changes of all circuits, except of new ones.
    position: Position,
    /// The cursor before there were new circuits. `None`: the watch has all circuits.
    cursor_before_new: Option<String>,
    /// The scopes that the log already names.
    denied: DeniedScopes,
}

/// Notices when the runtime ends before the client.
struct StopGuard {
    pool: Arc<Pool>,
    registry: Arc<Registry>,
    state: Arc<ClientState>,
    stop: CancellationToken,
}

impl Drop for StopGuard {
    fn drop(&mut self) {
        if self.stop.is_cancelled() {
            return;
        }
        self.pool.drop_all_connections();
        self.state.connectivity.stop();
        for circuit in self.registry.all() {
            circuit.enter_degraded_mode();
        }
    }
}

impl CacheSync {
    /// Runs until `stop` is cancelled.
    pub(crate) fn run(self, stop: CancellationToken) -> impl Future<Output = ()> + Send {
        // Created here, because the runtime may end before it polls the future.
        let guard = StopGuard {
            pool: self.pool.clone(),
            registry: self.registry.clone(),
            state: self.state.clone(),
            stop: stop.clone(),
        };
        async move {
            self.run_until(stop).await;
            drop(guard);
        }
    }

    async fn run_until(self, stop: CancellationToken) {
        let registrations =
            registration::send_unanswered(self.pool.clone(), self.registry.clone(), self.state.clone());
        let state = self.state.clone();
        let sync_loop = SyncLoop {
            node: self.pool.preferred(),
            pauses: Box::new(pauses()),
            failed: 0,
            watch: None,
            opening: None,
            open_at: (self.registry.len() > 0).then(Instant::now),
            policy_refresh: PolicyRefresh::new(self.policy_interval),
            last_contact: Instant::now(),
            has_quorum: false,
            position: Position::default(),
            cursor_before_new: None,
            denied: DeniedScopes::default(),
            sync: self,
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = sync_loop.run() => {}
            () = registrations => {}
            () = state.slow_call_timers.run() => {}
        }
    }
}

impl SyncLoop {
    async fn run(mut self) {
        let registry = self.sync.registry.clone();
        loop {
            let is_degraded = self.sync.state.connectivity.is_degraded();
            let degrade_at =
                (!self.has_quorum && !is_degraded).then(|| self.last_contact + self.sync.unreachable_after);
            let open_at = [self.open_at, self.policy_refresh.due_at()];
            let open_at = open_at.into_iter().flatten().min();
            let open_at = open_at.filter(|_| self.opening.is_none());
            let opened = async {
                match &mut self.opening {
                    Some(opening) => opening.await,
                    None => std::future::pending().await,
                }
            };
            let message = async {
                match &mut self.watch {
                    Some(watch) => watch.messages.message().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                result = opened => {
                    self.opening = None;
                    self.on_opened(result);
                }
                () = registry.added.notified() => {
                    self.cursor_before_new.get_or_insert_with(|| self.position.cursor.clone());
                    self.open_within(REFRESH_DELAY);
                }
                () = sleep_until(open_at) => {
                    self.open_at = None;
                    self.policy_refresh.begin();
                    self.opening = Some(self.open());
                }
                () = sleep_until(degrade_at) => self.enter_degraded_mode(),
                // Last, because there may always be another message.
                message = message => self.on_message(message),
            }
        }
    }

    /// Opens another watch after `delay` at the latest.
    fn open_within(&mut self, delay: Duration) {
        let at = Instant::now() + delay;
        self.open_at = Some(self.open_at.map_or(at, |earlier| earlier.min(at)));
    }

    fn on_opened(&mut self, result: Result<OpenedWatch, Unavailable>) {
        let opened = match result {
            Ok(opened) => opened,
            Err(error) => {
                tracing::debug!(node = %self.sync.pool.address(self.node), ?error, "could not open a watch");
                return self.try_next_node();
            }
        };
        (self.failed, self.pauses) = (0, Box::new(pauses()));
        self.has_quorum = true;
        self.note_denied(&opened);
        self.check_cluster(&opened.position.cluster_id);
        self.position = opened.position;
        let clock = self.on_contact(opened.time);
        let (registry, state) = (&self.sync.registry, &self.sync.state);
        if let Some(defaults) = opened.defaults {
            state.set_defaults(defaults);
        }
        state.connectivity.enter_connected();
        for status in &opened.circuits {
            if let Some(circuit) = registry.get(&status.name) {
                circuit.update_from_status(status, &clock);
            }
        }
        let registered: hashbrown::HashSet<&CircuitName, rustc_hash::FxBuildHasher> =
            opened.circuits.iter().map(|status| &status.name).collect();
        for name in &opened.unregistered {
            if let Some(circuit) = registry.get(name) {
                circuit.on_unregistered_before(opened.revision);
            }
        }
        for circuit in &opened.requested {
            if !registered.contains(circuit.name()) {
                circuit.update_not_registered(opened.revision);
            }
        }
        state.advance_revision(opened.revision);
        state.advance_policies(opened.revision);
        if registry.len() == opened.requested.len() {
            self.cursor_before_new = None;
        }
        self.watch = Some(opened.watch);
        for event in opened.events {
            self.on_event(event);
        }
    }

    fn note_denied(&mut self, opened: &OpenedWatch) {
        for name in opened.requested.iter().map(|circuit| circuit.name()) {
            if !opened.denied.contains(name) {
                self.denied.remove(name);
                continue;
            }
            if self.denied.insert(name) {
                tracing::warn!(
                    circuit = escaped(name),
                    "the token does not include this scope, so its circuits cannot be watched"
                );
            }
            self.open_within(DENIED_RETRY);
        }
    }

    /// If another cluster runs at the same addresses, its revisions and generations begin again.
    fn check_cluster(&self, id: &str) {
        let before = &self.position.cluster_id;
        if before == id {
            return;
        }
        self.sync.state.set_cluster(id.to_owned());
        if !before.is_empty() {
            tracing::warn!(%before, now = %id, "another cluster runs at these addresses");
            for circuit in self.sync.registry.all() {
                circuit.accept_any_revision();
            }
        }
    }

    /// After a failed attempt. The first round over all nodes has no pauses.
    fn try_next_node(&mut self) {
        self.node = (self.node + 1) % self.sync.pool.len();
        self.failed += 1;
        let pause = if self.failed.is_multiple_of(self.sync.pool.len()) {
            self.pauses.next().unwrap_or(REFRESH_DELAY)
        } else {
            Duration::ZERO
        };
        self.open_within(pause);
    }

    fn on_message(&mut self, message: Result<Option<v1::WatchResponse>, tonic::Status>) {
        match message {
            Ok(Some(message)) => {
                match message.message {
                    Some(Message::Event(event)) => self.on_event(event),
                    Some(Message::Progress(progress)) => self.on_progress(&progress),
                    _ => {}
                }
                self.position.cursor = message.cursor;
            }
            Ok(None) => self.on_broken("the stream ended"),
            Err(status) => self.on_broken(status.message()),
        }
    }

    fn on_event(&mut self, event: v1::Event) {
        let event = match from_proto::event(event) {
            Ok(event) => event,
            Err(error) => {
                tracing::warn!(%error, "received an invalid event; opening another watch");
                return self.open_within(Duration::from_secs(1));
            }
        };
        let clock = self.on_contact(event.time);
        let Some(name) = &event.name else {
            // The cluster's defaults or a profile changed.
            return self.refresh_policies(event.revision, true);
        };
        let Some(circuit) = self.sync.registry.get(name) else {
            return;
        };
        circuit.update_from_event(&event, &clock);
        if CachedCircuit::changes_policy(&event) {
            self.refresh_policies(event.revision, false);
        }
        self.sync.state.advance_revision(event.revision);
    }

    /// The event with this revision changed policies. `for_all`: perhaps those of all circuits.
    fn refresh_policies(&mut self, revision: u64, for_all: bool) {
        self.sync.state.expect_policies(revision);
        self.policy_refresh.request(for_all);
    }

    fn on_progress(&mut self, progress: &v1::Progress) {
        self.sync.state.advance_revision(progress.revision);
        if progress.has_quorum {
            if let Some(time) = &progress.time {
                self.on_contact(brama_proto::convert::cluster_time(time));
            }
            if !self.has_quorum {
                // The node now sends what it missed. A new snapshot shows when that is complete.
                self.open_within(Duration::ZERO);
            }
        } else if self.has_quorum {
            self.has_quorum = false;
            self.open_within(NO_QUORUM_TIMEOUT);
        }
    }

    fn on_broken(&mut self, error: &str) {
        let node = self.watch.take().map_or(self.node, |watch| watch.node);
        tracing::debug!(node = %self.sync.pool.address(node), error, "a watch broke");
        self.has_quorum = false;
        // Pings notice a dead node within this time. Before it, the connection worked, even if the
        // node had nothing to send.
        let detection_time = ping_interval(self.sync.unreachable_after) * 2;
        if let Some(earliest) = Instant::now().checked_sub(detection_time) {
            self.last_contact = self.last_contact.max(earliest);
        }
        if self.node == node {
            self.node = (node + 1) % self.sync.pool.len();
        }
        self.open_within(Duration::ZERO);
    }

    fn enter_degraded_mode(&self) {
        self.sync.state.connectivity.enter_degraded();
        for circuit in self.sync.registry.all() {
            circuit.enter_degraded_mode();
        }
    }

    /// A node with a quorum sent a message with this time.
    fn on_contact(&mut self, time: ClusterTime) -> ClusterClock {
        self.last_contact = Instant::now();
        self.sync.state.connectivity.on_contact();
        self.sync.state.observe_time(time)
    }

    fn open(&self) -> OpeningWatch {
        let mut position = self.position.clone();
        if let Some(cursor) = &self.cursor_before_new {
            position.cursor.clone_from(cursor);
        }
        open_watch(WatchRequest {
            pool: self.sync.pool.clone(),
            node: self.node,
            ping: ping_interval(self.sync.unreachable_after),
            timeout: self.sync.unreachable_after.max(Duration::from_millis(200)),
            circuits: self.sync.registry.all(),
            position,
        })
        .boxed()
    }
}

/// A dead node is noticed after two pings.
fn ping_interval(unreachable_after: Duration) -> Duration {
    (unreachable_after / 4).clamp(Duration::from_millis(50), Duration::from_secs(5))
}
