//! Keeps the cache up to date with the views of `brama.v1.Fleet`, see docs/internals/protocol.md.
//!
//! The circuits of a stream are fixed, so a new circuit needs a new stream. The old streams stay
//! until the new ones have sent their first views. Replacing a stream of many circuits is
//! expensive, so the task does that less often. Meanwhile, `Sync` fetches the first views of new
//! circuits.

use std::time::Duration;

use brama_core::ClusterTime;
use brama_core::limits::MAX_REPORT_ITEMS;
use brama_proto::convert::{self, escaped};
use brama_proto::v1;
use futures::future::{BoxFuture, OptionFuture};
use futures::{FutureExt, StreamExt};
use tokio::time::Instant;

use super::denied_scopes::DeniedScopes;
use super::feed::CacheSync;
use super::open_views::{Opened, Tags, ViewRequest, ViewStreams, fetch_views, open_views};
use crate::admission::{Gate, Source, View};
use crate::base::clock::sleep_until;
use crate::base::random;
use crate::base::wire::from_proto;
use crate::session::cache::view_needs::SeekingWatch;
use crate::transport::retry::pauses;
use crate::types::error::Error;

/// New circuits are collected for this long, so that one watch is opened for all of them.
const REFRESH_DELAY: Duration = Duration::from_millis(2);
/// A node without a quorum may be in the smaller part of a partition. After this time another node
/// is tried.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_millis(500);
/// How often a watch without some scopes is opened again. The token may have been replaced.
const DENIED_RETRY: Duration = Duration::from_secs(30);

/// After this process was stopped, its connection needs a moment to read what has arrived.
const SILENCE_GRACE: Duration = Duration::from_millis(100);
/// A client of a large fleet tries to return to its first node within this time.
const RETURN_WITHIN: Duration = Duration::from_secs(30);
/// Streams last for this long for each of their circuits, before new circuits replace them.
const LIFETIME_PER_CIRCUIT: Duration = Duration::from_millis(2);
/// The longest time that a stream lasts before new circuits replace it, reached with 1,000
/// circuits. Only the `keep_ms` of a busy node can be longer.
const MAX_LIFETIME: Duration = Duration::from_secs(2);
/// Calls wait for a first view. If `Sync` takes longer than this, new streams bring it.
const MAX_FETCH_TIME: Duration = Duration::from_millis(500);
/// Streams of this many circuits are cheap, and are replaced at once.
const FEW_CIRCUITS: usize = 16;

struct ViewSync<'a> {
    sync: &'a CacheSync,
    plan: WatchPlan,
    streams: Option<ViewStreams>,
    /// The streams that are being opened, and whether they only return to the first node.
    opening: Option<(BoxFuture<'static, Option<Opened>>, bool)>,
    /// Circuits were added that no stream has or is about to have.
    has_new_circuits: bool,
    /// New circuits do not replace the streams before this time.
    keep_until: Instant,
    /// The request for the first views of the circuits that wait for `keep_until`.
    fetching: Option<BoxFuture<'static, Option<v1::SyncResponse>>>,
    /// The pace in the last message.
    pace: v1::Pace,
    has_quorum: bool,
    /// When the node counts as dead, and whether that includes [`SILENCE_GRACE`].
    silence: Option<(Instant, bool)>,
    /// When to leave a node without a quorum.
    leave_at: Option<Instant>,
    return_at: Option<Instant>,
    /// The scopes that the log already names.
    denied: DeniedScopes,
}

/// When and where the next watch is opened.
struct WatchPlan {
    node: usize,
    /// `None`: there is no need.
    open_at: Option<Instant>,
    pauses: Box<dyn Iterator<Item = Duration> + Send>,
    /// Failed attempts in a row.
    failed: usize,
    /// When a node with a quorum last sent something, or could have sent something.
    last_contact: Instant,
}

impl WatchPlan {
    /// Opens another watch after `delay` at the latest.
    fn open_within(&mut self, delay: Duration) {
        let at = Instant::now() + delay;
        self.open_at = Some(self.open_at.map_or(at, |earlier| earlier.min(at)));
    }

    fn on_opened(&mut self, node: usize) {
        (self.node, self.failed, self.pauses) = (node, 0, Box::new(pauses()));
    }

    /// After a failed attempt. Only a whole round over all nodes ends with a pause of its own.
    /// `min_pause` follows each attempt, twice and then four times as long.
    fn try_next_node(&mut self, nodes: usize, min_pause: Duration) {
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

/// Never ends.
pub(super) async fn run(sync: &CacheSync) {
    let plan = WatchPlan {
        node: sync.pool.preferred(),
        open_at: (sync.registry.additions() > 0).then(Instant::now),
        pauses: Box::new(pauses()),
        failed: 0,
        last_contact: Instant::now(),
    };
    let mut views = ViewSync {
        sync,
        plan,
        streams: None,
        opening: None,
        has_new_circuits: false,
        keep_until: Instant::now(),
        fetching: None,
        pace: v1::Pace::default(),
        has_quorum: false,
        silence: None,
        leave_at: None,
        return_at: None,
        denied: DeniedScopes::default(),
    };
    loop {
        views.step().await;
    }
}

impl ViewSync<'_> {
    async fn step(&mut self) {
        let (additions, state) = (self.sync.registry.additions(), &self.sync.state);
        let is_offline = state.connectivity.is_degraded();
        let watch = SeekingWatch {
            node: self.plan.node,
            is_offline,
            additions,
        };
        state.view_needs.on_watch((!self.has_quorum).then_some(watch));
        let offline_at = (!is_offline).then(|| self.plan.last_contact + self.sync.unreachable_after);
        let may_open = self.opening.as_ref().is_none_or(|(_, is_return)| *is_return);
        if self.has_new_circuits && may_open && self.fetching.is_none() {
            self.plan_new_circuits();
        }
        let fetched = OptionFuture::from(self.fetching.as_mut());
        let return_at = self.return_at.filter(|_| self.opening.is_none());
        let opened = OptionFuture::from(self.opening.as_mut().map(|(opening, _)| opening));
        let message = OptionFuture::from(self.streams.as_mut().map(|streams| streams.messages.next()));
        tokio::select! {
            biased;
            () = self.sync.state.stalls.resumed.notified() => self.on_resumed(),
            Some(opened) = opened => self.on_opened(opened),
            () = self.sync.state.view_needs.found.notified() => if !self.has_quorum {
                self.follow_search();
            },
            () = self.sync.registry.added.notified() => self.has_new_circuits = true,
            Some(response) = fetched => self.on_fetched(response),
            () = sleep_until(self.plan.open_at), if may_open => {
                (self.plan.open_at, self.has_new_circuits, self.fetching) = (None, false, None);
                self.opening = Some((self.open(self.plan.node), false));
            }
            () = sleep_until(offline_at), if !self.has_quorum => self.sync.enter_degraded_mode(),
            () = sleep_until(self.leave_at) => self.leave(Duration::ZERO),
            () = sleep_until(return_at) => {
                self.return_at = None;
                self.opening = Some((self.open(0), true));
            }
            Some(Some(message)) = message => match message {
                Ok(message) => self.on_message(message),
                Err(status) => self.on_broken(status.message()),
            },
            () = sleep_until(self.silence.map(|(at, _)| at)) => match self.silence {
                Some((_, false)) => self.silence = Some((Instant::now() + SILENCE_GRACE, true)),
                _ => self.on_broken("the node sends no heartbeats"),
            },
        }
    }

    /// Continues at the node that the node search has found. Drops an attempt on another one.
    fn follow_search(&mut self) {
        let node = self.sync.pool.preferred();
        if std::mem::replace(&mut self.plan.node, node) != node {
            self.opening = None;
        }
        if self.opening.is_none() {
            self.plan.open_within(Duration::ZERO);
        }
    }

    /// A watch broke. It worked until the time that it takes to notice that, even if the node had
    /// nothing to send. `delay`: how long the client waits on purpose.
    fn extend_contact(&mut self, delay: Duration) {
        if let Some(earliest) = (Instant::now() + delay).checked_sub(self.sync.ping_interval() * 2) {
            self.plan.last_contact = self.plan.last_contact.max(earliest);
        }
    }

    fn plan_new_circuits(&mut self) {
        self.has_new_circuits = false;
        // A program that uses many circuits will probably use its other handles too.
        let uses_many = (self.streams.as_ref()).is_some_and(|streams| streams.circuits >= FEW_CIRCUITS);
        if uses_many && self.sync.registry.add_declared() > FEW_CIRCUITS {
            self.keep_until = Instant::now();
        }
        let wait = self.keep_until.saturating_duration_since(Instant::now());
        let Some(streams) = self.streams.as_ref().filter(|_| wait > REFRESH_DELAY) else {
            return self.plan.open_within(REFRESH_DELAY);
        };
        self.plan.open_within(wait);
        let mut circuits = self.sync.registry.all();
        circuits.retain(|circuit| circuit.read(Gate::awaits_view));
        if circuits.len() > MAX_REPORT_ITEMS {
            // Too many for one `Sync`.
            self.plan.open_within(REFRESH_DELAY);
        } else if !circuits.is_empty() {
            let request = ViewRequest {
                circuits,
                timeout: MAX_FETCH_TIME,
                ..self.request(streams.node)
            };
            self.fetching = Some(fetch_views(request).boxed());
        }
    }

    fn on_fetched(&mut self, response: Option<v1::SyncResponse>) {
        self.fetching = None;
        match response {
            Some(response) => self.sync.registry.on_response(response),
            // For example, the token may only observe.
            None => self.plan.open_within(REFRESH_DELAY),
        }
    }

    /// A request without circuits.
    fn request(&self, node: usize) -> ViewRequest {
        let CacheSync { pool, state, .. } = self.sync;
        ViewRequest {
            pool: pool.clone(),
            client: state.clone(),
            node,
            request: v1::SyncRequest {
                client: Some(state.info.clone()),
                cluster_id: state.cluster_id(),
                heartbeat_ms: self.sync.ping_interval().as_millis() as u32,
                with_status: true,
                ..Default::default()
            },
            circuits: Vec::new(),
            tags: Tags::new(),
            has_stream: self.sync.has_stream,
            timeout: self.sync.open_timeout() + 2 * pool.extra_time(),
        }
    }

    fn open(&self, node: usize) -> BoxFuture<'static, Option<Opened>> {
        if !self.denied.is_empty() {
            // The token may have been replaced.
            self.sync.pool.drop_connection(node);
        }
        let current = self
            .streams
            .as_ref()
            .filter(|streams| streams.node == node && self.has_quorum);
        open_views(ViewRequest {
            circuits: self.sync.registry.all(),
            tags: current.map(|streams| streams.tags.clone()).unwrap_or_default(),
            ..self.request(node)
        })
        .boxed()
    }

    fn on_opened(&mut self, opened: Option<Opened>) {
        let is_return = self.opening.take().is_some_and(|(_, is_return)| is_return);
        let Some((streams, first)) = opened else {
            if !is_return {
                self.plan
                    .try_next_node(self.sync.pool.len(), self.random_spread());
            }
            return;
        };
        let (node, claimed) = (streams.node, streams.tags.clone());
        let keep_ms = first
            .last()
            .and_then(|message| message.pace)
            .map_or(0, |pace| pace.keep_ms);
        let lifetime = match streams.circuits {
            ..=FEW_CIRCUITS => Duration::ZERO,
            circuits => (LIFETIME_PER_CIRCUIT * circuits as u32)
                .min(MAX_LIFETIME)
                .max(Duration::from_millis(keep_ms.into())),
        };
        self.keep_until = Instant::now() + lifetime;
        let before = self.streams.replace(streams).filter(|before| before.node == node);
        // The cache can have changed since the request named its views.
        let still_has = |tags: &Tags| claimed.iter().all(|(name, tag)| tags.get(name) == Some(tag));
        let is_complete = claimed.is_empty()
            || (self.has_quorum && before.as_ref().is_some_and(|before| still_has(&before.tags)));
        if before.is_none() || is_return {
            self.sync.pool.use_only(node);
        }
        self.plan.on_opened(node);
        if let Some(header) = first.first().and_then(|message| message.header.as_ref()) {
            self.sync.registry.check_cluster(&header.cluster_id);
        }
        let connectivity = &self.sync.state.connectivity;
        connectivity.enter_connected(|| first.into_iter().for_each(|message| self.on_message(message)));
        if let Some(streams) = self.streams.as_mut().filter(|_| !is_complete) {
            streams.tags.clear();
            self.plan.open_within(REFRESH_DELAY);
        }
    }

    fn on_message(&mut self, message: v1::SyncResponse) {
        let (state, now) = (&self.sync.state, Instant::now());
        self.pace = message.pace.unwrap_or_default();
        self.sync
            .pool
            .set_extra_time_ms(self.pace.spread_ms.saturating_mul(2));
        let silence_ms = 2 * u64::from(self.pace.heartbeat_ms) + u64::from(self.pace.spread_ms);
        self.silence = Some((now + Duration::from_millis(silence_ms), false));
        if !message.has_quorum {
            state.view_needs.on_no_quorum();
            if std::mem::take(&mut self.has_quorum) {
                self.leave_at =
                    Some(now + NO_QUORUM_TIMEOUT + self.sync.pool.extra_time() + self.random_spread());
            }
            return;
        }
        if state.connectivity.is_degraded() && !self.resume() {
            // Only the views of all circuits end the offline state.
            return self.plan.open_within(self.random_spread());
        }
        (self.has_quorum, self.leave_at) = (true, None);
        let header = message.header.unwrap_or_default();
        self.plan.last_contact = Instant::now();
        state.connectivity.on_contact();
        let time = state.observe_time(convert::cluster_time(&header.cluster_time.unwrap_or_default()));
        state.pace.set_report_ms(self.pace.report_ms);
        self.sync.registry.set_max_share(self.pace.max_share);
        if let Some(Ok(defaults)) = message
            .defaults
            .map(|policy| from_proto::effective(Some(*policy)))
        {
            self.sync.registry.set_defaults(defaults.into());
        }
        for view in message.views {
            if let Err(error) = self.on_view(view, time) {
                tracing::warn!(%error, "received an invalid view; watching again");
                self.plan.open_within(Duration::from_secs(1));
            }
        }
        state.advance_revision(header.revision);
        let is_displaced =
            self.pace.spread_ms > 0 && (self.plan.node != 0 || self.sync.pool.preferred() != 0);
        self.return_at = is_displaced.then(|| {
            self.return_at
                .unwrap_or_else(|| now + RETURN_WITHIN.mul_f64(random::factor(1.0 / 6.0, 1.0)))
        });
    }

    /// Ends the offline state with the cached views, if the node is busy. It sends what has
    /// changed. New streams of all its clients would cost it the quorum again.
    fn resume(&mut self) -> bool {
        let CacheSync { pool, registry, .. } = self.sync;
        let has_all = |tags: &Tags| {
            registry
                .all()
                .iter()
                .all(|circuit| tags.contains_key(circuit.name()))
        };
        let Some(streams) = self
            .streams
            .as_ref()
            .filter(|streams| pool.is_node_busy() && has_all(&streams.tags))
        else {
            return false;
        };
        self.plan.on_opened(streams.node);
        pool.use_only(streams.node);
        (self.opening, self.plan.open_at) = (None, None);
        let go_online = || registry.change_all(|gate, now| gate.go_online(now));
        self.sync.state.connectivity.enter_connected(go_online);
        true
    }

    fn on_view(&mut self, view: v1::CircuitView, time: ClusterTime) -> Result<(), Error> {
        let name = convert::circuit_name(view.name.as_ref())?;
        let (Some(circuit), Some(streams)) = (self.sync.registry.get(&name), &mut self.streams) else {
            return Ok(());
        };
        if view.error.is_none() {
            self.denied.remove(&name);
        } else {
            if self.denied.insert(&name) {
                tracing::warn!(
                    circuit = escaped(&name),
                    "the token does not include this scope, so its circuits cannot be watched"
                );
            }
            self.plan.open_within(DENIED_RETRY);
        }
        streams.tags.remove(&name);
        let (admit, tag) = (view.admit(), view.tag.clone());
        circuit.update(View::received(view, time)?, Source::Stream);
        if admit == v1::Admit::Ask {
            let spread = Duration::from_millis(self.pace.spread_ms.into());
            circuit.change(|gate, now| gate.spread_permit_requests(spread, now));
        }
        if admit != v1::Admit::Missing {
            streams.tags.insert(name, tag);
        }
        Ok(())
    }

    fn on_broken(&mut self, error: &str) {
        let delay = self.random_spread();
        *self.sync.pool.reconnect_at.lock() = (!delay.is_zero()).then(|| Instant::now() + delay);
        if std::mem::take(&mut self.has_quorum) {
            self.extend_contact(delay);
        }
        self.leave(delay);
        if let Some(streams) = self.streams.take() {
            tracing::debug!(node = %self.sync.pool.address(streams.node), error, "a watch broke");
            self.sync.pool.drop_connection(streams.node);
        }
        (self.silence, self.return_at) = (None, None);
    }

    /// The process was paused, so the messages in the streams are out of date.
    fn on_resumed(&mut self) {
        self.sync.registry.change_all(|gate, now| gate.await_view(now));
        if self.streams.take().is_some() {
            self.extend_contact(Duration::ZERO);
        }
        self.sync.pool.drop_connection(self.plan.node);
        (self.opening, self.fetching, self.has_quorum) = (None, None, false);
        (self.silence, self.leave_at, self.return_at) = (None, None, None);
        self.plan.open_within(Duration::ZERO);
    }

    /// Continues with the next node after `delay`.
    fn leave(&mut self, delay: Duration) {
        self.leave_at = None;
        if self
            .streams
            .as_ref()
            .is_some_and(|streams| streams.node == self.plan.node)
        {
            self.plan.node = self.sync.pool.advance(self.plan.node);
            // The streams that are being opened wait for the same node.
            self.opening = None;
        }
        self.plan.open_within(delay);
    }

    /// Never at once: the nodes may need their processors for an election.
    fn random_spread(&self) -> Duration {
        Duration::from_millis(self.pace.spread_ms.into()).mul_f64(random::factor(0.5, 2.0))
    }
}
