//! Keeps the cache up to date with events, for clusters below feature level 7. [`status_views`]
//! turns them into views.
//!
//! The task has one watch for all circuits in use. If there are new circuits, it opens another
//! watch for all of them, and drops the old one when the new one has sent its snapshot. If a watch
//! breaks, the task opens one on the next node. Each watch begins with a snapshot. Messages of two
//! nodes may overlap; the cache ignores what is older than what it has
//! (`Gate::on_view`). The position in the event log is only needed for
//! circuits that are gone ([`removals`]).

mod open_watch;
mod policy_refresh;
mod removals;

use std::time::Duration;

use brama_core::CircuitName;
use brama_proto::convert::escaped;
use brama_proto::v1;
use brama_proto::v1::watch_response::Message;
use futures::FutureExt;
use futures::future::BoxFuture;

use self::open_watch::{OpenWatch, OpenedWatch, Position, WatchRequest, open_watch};
use self::policy_refresh::PolicyRefresh;
use super::feed::{CacheSync, DENIED_RETRY, NO_QUORUM_TIMEOUT, REFRESH_DELAY, WatchPlan};
use crate::admission::status_views;
use crate::base::clock::sleep_until;
use crate::base::wire::from_proto;
use crate::session::denied_scopes::DeniedScopes;
use crate::transport::attempt_error::Unavailable;

/// How often the client looks whether the feature level was raised. A watch does not say it.
const UPGRADE_CHECK: Duration = Duration::from_secs(20);

type OpeningWatch = BoxFuture<'static, Result<OpenedWatch, Unavailable>>;

struct SyncLoop<'a> {
    sync: &'a CacheSync,
    plan: &'a mut WatchPlan,
    watch: Option<OpenWatch>,
    opening: Option<OpeningWatch>,
    policy_refresh: PolicyRefresh,
    /// Whether the node of the current watch has a quorum.
    has_quorum: bool,
    /// Up to here, the client has received the changes of all circuits, except of new ones.
    position: Position,
    /// The cursor before there were new circuits. `None`: the watch has all circuits.
    cursor_before_new: Option<String>,
    /// How many circuits were ever added to the registry when the newest watch was requested.
    additions: u64,
    /// The scopes that the log already names.
    denied: DeniedScopes,
    /// Whether the node of the current watch had not said which protocol it has.
    was_starting: bool,
}

/// Runs until the cluster has `brama.v1.Fleet`.
pub(super) async fn run(sync: &CacheSync, plan: &mut WatchPlan) {
    let sync_loop = SyncLoop {
        sync,
        plan,
        watch: None,
        opening: None,
        policy_refresh: PolicyRefresh::default(),
        has_quorum: false,
        position: Position {
            cluster_id: sync.state.cluster_id(),
            cursor: String::new(),
        },
        cursor_before_new: None,
        additions: 0,
        denied: DeniedScopes::default(),
        was_starting: false,
    };
    sync_loop.run().await;
}

impl SyncLoop<'_> {
    async fn run(mut self) {
        let registry = &self.sync.registry;
        while !self.sync.pool.has_fleet_protocol() {
            self.sync.show_watch(self.plan, self.has_quorum);
            let degrade_at = self.sync.degrade_at(self.plan).filter(|_| !self.has_quorum);
            let open_at = [self.plan.open_at, self.policy_refresh.due_at()];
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
                () = self.sync.state.view_needs.found.notified() => if !self.has_quorum {
                    self.sync.follow_search(self.plan, &mut self.opening);
                },
                () = registry.added.notified() => {
                    self.cursor_before_new.get_or_insert_with(|| self.position.cursor.clone());
                    self.plan.open_within(REFRESH_DELAY);
                }
                () = sleep_until(open_at) => {
                    self.plan.open_at = None;
                    self.policy_refresh.begin();
                    self.additions = registry.additions();
                    self.opening = Some(self.open());
                }
                () = sleep_until(degrade_at) => self.sync.enter_degraded_mode(),
                // Last, because there may always be another message.
                message = message => self.on_message(message),
            }
        }
    }

    fn on_opened(&mut self, result: Result<OpenedWatch, Unavailable>) {
        let mut opened = match result {
            Ok(opened) => opened,
            Err(_) if self.sync.pool.has_fleet_protocol() => return,
            Err(error) => {
                tracing::debug!(node = %self.sync.pool.address(self.plan.node), ?error, "could not open a watch");
                return self.plan.try_next_node(self.sync.pool.len(), Duration::ZERO);
            }
        };
        self.plan.on_opened(opened.watch.node);
        if !std::mem::replace(&mut self.was_starting, opened.defaults.is_none()) && self.was_starting {
            self.plan.open_within(REFRESH_DELAY);
        } else if opened.may_upgrade {
            self.plan
                .open_within(UPGRADE_CHECK.mul_f64(crate::base::random::factor(0.5, 1.0)));
        }
        self.has_quorum = true;
        self.note_denied(&opened);
        self.sync.registry.check_cluster(&opened.position.cluster_id);
        self.position = opened.position;
        let time = self.sync.on_contact(self.plan, opened.time);
        let (registry, state) = (&self.sync.registry, &self.sync.state);
        if let Some(defaults) = opened.defaults {
            registry.set_defaults(defaults);
        }
        state.connectivity.enter_connected(|| {
            for status in &mut opened.circuits {
                if let Some(circuit) = registry.get(&status.name) {
                    // Like a view, it includes all events up to the snapshot.
                    status.revision = opened.revision;
                    circuit.adapt(|_| Some(status_views::view_of(status.clone(), time)));
                }
            }
            let registered: hashbrown::HashSet<&CircuitName, rustc_hash::FxBuildHasher> =
                opened.circuits.iter().map(|status| &status.name).collect();
            for circuit in &opened.requested {
                if !registered.contains(circuit.name()) {
                    let was_unregistered = opened.unregistered.contains(circuit.name());
                    circuit.adapt(|_| Some(status_views::missing(opened.revision, was_unregistered)));
                }
            }
            state.advance_revision(opened.revision);
        });
        if registry.additions() == self.additions {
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
            self.plan.open_within(DENIED_RETRY);
        }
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
                return self.plan.open_within(Duration::from_secs(1));
            }
        };
        let time = self.sync.on_contact(self.plan, event.time);
        let Some(name) = &event.name else {
            // The cluster's defaults or a profile changed.
            return self.policy_refresh.request(true);
        };
        let Some(circuit) = self.sync.registry.get(name) else {
            return;
        };
        circuit.adapt(|gate| gate.view_after_event(&event, time));
        if status_views::changes_policy(&event) {
            self.policy_refresh.request(false);
        }
        self.sync.state.advance_revision(event.revision);
    }

    fn on_progress(&mut self, progress: &v1::Progress) {
        self.sync.state.advance_revision(progress.revision);
        if progress.has_quorum {
            if let Some(time) = &progress.time {
                self.sync
                    .on_contact(self.plan, brama_proto::convert::cluster_time(time));
            }
            if !self.has_quorum {
                // The node now sends what it missed. A new snapshot shows when that is complete.
                self.plan.open_within(Duration::ZERO);
            }
        } else if self.has_quorum {
            self.has_quorum = false;
            self.plan.open_within(NO_QUORUM_TIMEOUT);
        }
    }

    fn on_broken(&mut self, error: &str) {
        let node = self.watch.take().map_or(self.plan.node, |watch| watch.node);
        tracing::debug!(node = %self.sync.pool.address(node), error, "a watch broke");
        self.has_quorum = false;
        self.sync.on_broken(self.plan, Duration::ZERO);
        if self.plan.node == node {
            self.plan.node = (node + 1) % self.sync.pool.len();
        }
        self.plan.open_within(Duration::ZERO);
    }

    fn open(&self) -> OpeningWatch {
        let mut position = self.position.clone();
        if let Some(cursor) = &self.cursor_before_new {
            position.cursor.clone_from(cursor);
        }
        open_watch(WatchRequest {
            pool: self.sync.pool.clone(),
            node: self.plan.node,
            ping: self.sync.ping_interval(),
            timeout: self.sync.open_timeout(),
            circuits: self.sync.registry.all(),
            position,
        })
        .boxed()
    }
}
