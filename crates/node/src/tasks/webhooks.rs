//! Delivers the messages of webhooks while this node is the leader.
//!
//! Backlogs and messages are replicated: see [`brama_core::webhook`]. Each webhook has its own
//! delivery, so a receiver that hangs delays no other one. No log line has a URL or a key.

mod connect;
mod delivery;
mod outbox;
mod payload;
mod post;
mod target;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use brama_core::webhook::Webhook;
use brama_raft::Replica;

use self::connect::Connector;
use self::delivery::Delivery;
use self::payload::Source;
use self::post::{Problem, post};
pub(crate) use self::target::Target;
use crate::config::Config;

/// The shortest time between two looks at the backlogs.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The time for one attempt. Standard Webhooks recommends 15 to 30 seconds.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Sends the messages of this node.
pub(crate) struct Sender {
    replica: Replica,
    cluster_name: String,
    dashboard_url: Option<String>,
    /// Of the port for clients.
    scheme: &'static str,
    connector: Connector,
}

impl Sender {
    pub(crate) fn new(replica: Replica, config: &Config) -> Arc<Self> {
        Arc::new(Self {
            replica,
            cluster_name: config.cluster.name.clone(),
            dashboard_url: config.webhooks.dashboard_url.clone(),
            scheme: if config.security.is_some() {
                "https"
            } else {
                "http"
            },
            connector: Connector::new(config.webhooks.clone()),
        })
    }

    /// Ends with `stop`.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut leadership = self.replica.leadership();
        loop {
            let is_leader = leadership.borrow_and_update().term.is_some();
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                changed = leadership.changed() => if changed.is_err() { return },
                () = self.lead(), if is_leader => {}
            }
        }
    }

    /// Runs a delivery for each webhook. Never ends.
    async fn lead(&self) {
        let mut applied = self.replica.applied();
        let mut deliveries = FuturesUnordered::new();
        let mut running = HashSet::new();
        loop {
            applied.borrow_and_update();
            let ids: Vec<_> = self
                .replica
                .read(|machine| machine.webhooks().iter().map(|webhook| webhook.id).collect());
            for id in ids.into_iter().filter(|id| running.insert(*id)) {
                deliveries.push(Delivery::new(self, id).run());
            }
            tokio::select! {
                Some(id) = deliveries.next() => { running.remove(&id); }
                () = next_change(&mut applied) => {}
            }
        }
    }

    /// The next connection reads the trusted CAs again.
    pub(crate) fn reload_certificates(&self) {
        self.connector.forget_roots();
    }

    /// Sends a test message, once.
    pub(crate) async fn send_test(&self, webhook: &Webhook, deadline: Instant) -> Result<(), Problem> {
        let deadline = crate::history::part_of(deadline, TIMEOUT);
        for body in payload::test(&self.source(webhook), self.replica.now()) {
            let id = format!("msg_test_{:032x}", rand::random::<u128>());
            let sent = post(&self.connector, &webhook.settings.receiver, &id, body, deadline).await;
            sent.map_err(|failure| failure.problem)?;
        }
        Ok(())
    }

    fn source(&self, webhook: &Webhook) -> Source {
        // Not this node's own address: each leader must write the same body.
        let first_voter = || {
            let voters = self
                .replica
                .status()
                .members
                .into_iter()
                .filter(|member| member.voter);
            let first = voters.min_by_key(|member| member.node_id)?;
            Some(format!("{}://{}", self.scheme, first.client_address))
        };
        Source {
            cluster: self.cluster_name.clone(),
            cluster_id: self
                .replica
                .cluster_id()
                .map(|id| id.to_string())
                .unwrap_or_default(),
            lineage: self.replica.read(|machine| machine.lineage()),
            webhook: webhook.name.clone(),
            settings: webhook.settings.clone(),
            dashboard_url: self.dashboard_url.clone().or_else(first_voter),
        }
    }
}

/// Waits until the node has applied more than `applied` has seen.
async fn next_change<T>(applied: &mut watch::Receiver<T>) {
    sleep(CHECK_INTERVAL).await;
    // The channel closes when the node stops, which also ends the deliveries.
    let _ = applied.changed().await;
}
