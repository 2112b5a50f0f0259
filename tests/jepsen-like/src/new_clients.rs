//! Starts clients of `crates/client`, and records their [first calls](crate::check::first_calls).
//!
//! They have two circuits of their own. One stays forced open, and the other gets and loses that
//! mode. Meanwhile the harness asks each node itself, to know which ones a client can reach.

use brama_client::ClientBuilder;
use brama_proto::v1::control_client::ControlClient;
use brama_proto::v1::fleet_client::FleetClient;
use futures::future::join_all;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::check::first_calls::FirstCall;
use crate::circuits::DECIDED_SCOPE;
use crate::cluster::Cluster;
use crate::rpc::{Failure, Nodes};
use crate::time::Clock;
use crate::toolkit::*;

pub(crate) const STAYS: &str = "stays-forced";
pub(crate) const CHANGES: &str = "changes-mode";
/// The identifiers of the circuits.
pub(crate) const CIRCUITS: [&str; 2] = [STAYS, CHANGES];
/// The wait of a first call. It is enough on a busy machine, for a node that is reachable.
const WAIT: Duration = Duration::from_secs(5);
/// A node is reachable while it answers each request of the harness within this time.
const ANSWER: Duration = Duration::from_millis(500);
const INTERVAL: Duration = Duration::from_millis(100 * SLOWDOWN);
/// The time between two changes of the mode, which is longer than the limit of G16.
const CHANGE_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct NewClients {
    nodes: Nodes,
    endpoints: Vec<String>,
    settings: ClientBuilder,
    /// `None`: the cluster runs on loopback.
    host: Option<ClientHost>,
    clock: Clock,
}

impl NewClients {
    /// Registers the circuits, and waits until each node has them forced open.
    pub(crate) async fn prepare(cluster: &Cluster, clock: Clock) -> Result<Self> {
        let clients = Self {
            nodes: cluster.connect()?,
            endpoints: cluster.endpoints(),
            settings: cluster.client_settings().begin_with_first(),
            host: cluster.hosts().map(|hosts| ClientHost::new(hosts)).transpose()?,
            clock,
        };
        for identifier in CIRCUITS {
            let request = v1::RegisterRequest {
                name: Some(name(identifier)),
                if_exists: v1::IfExists::Keep.into(),
                ..Default::default()
            };
            retry(|| call!(clients.nodes.circuits(0), register, request.clone())).await?;
            retry(|| clients.set_mode(0, identifier, v1::Mode::ForcedOpen, None)).await?;
        }
        cluster.wait_until_ready(TIMEOUT).await?;
        Ok(clients)
    }

    /// Starts one client after the other until `stop`, and then ends the modes.
    pub(crate) async fn run(self, stop: CancellationToken) -> Result<Vec<FirstCall>> {
        let mut calls = Vec::new();
        tokio::select! {
            failed = self.start_in_turn(&mut calls) => failed?,
            () = self.change_modes(&stop) => {}
        }
        for identifier in CIRCUITS {
            self.end_mode(0, identifier).await?;
        }
        Ok(calls)
    }

    async fn start_in_turn(&self, calls: &mut Vec<FirstCall>) -> Result<()> {
        let mut order: Vec<_> = (0..self.nodes.len()).collect();
        loop {
            calls.extend(self.start(&order).await?);
            order.rotate_left(1);
            sleep(INTERVAL).await;
        }
    }

    /// Ends at `stop`, with no request on its way.
    async fn change_modes(&self, stop: &CancellationToken) {
        for turn in 0.. {
            if stop.run_until_cancelled(sleep(CHANGE_INTERVAL)).await.is_none() {
                return;
            }
            let (node, mode) = (
                turn % self.nodes.len(),
                [v1::Mode::Normal, v1::Mode::ForcedOpen][turn % 2],
            );
            // The events say whether it took effect.
            let _ = self.set_mode(node, CHANGES, mode, Some(self.clock.now())).await;
        }
    }

    pub(crate) async fn end_mode(&self, node: usize, identifier: &str) -> Result<()> {
        Ok(retry(|| self.set_mode(node, identifier, v1::Mode::Normal, Some(self.clock.now()))).await?)
    }

    async fn set_mode(
        &self,
        node: usize,
        identifier: &str,
        mode: v1::Mode,
        now: Option<Micros>,
    ) -> Result<(), Failure> {
        let request = v1::SetModeRequest {
            name: Some(name(identifier)),
            mode: mode.into(),
            reason: now.map(|now| now.to_string()),
            ..Default::default()
        };
        let control = ControlClient::new(self.nodes.channels()[node].clone());
        call!(control, set_mode, request).await.map(drop)
    }

    /// The default settings, with the nodes at these positions.
    pub(crate) fn settings(&self, order: &[usize]) -> ClientBuilder {
        self.settings
            .clone()
            .endpoints(order.iter().map(|node| &self.endpoints[*node]))
    }

    /// Starts a client that has the nodes in this order, and calls each circuit once.
    pub(crate) async fn start(&self, order: &[usize]) -> Result<Vec<FirstCall>> {
        let settings = self
            .settings(order)
            .acquire_timeout(WAIT)
            .unreachable_after(TIMEOUT);
        let mut reachable = join_all((0..self.nodes.len()).map(|node| self.ask(node))).await;
        let (began, mut task) = (self.clock.now(), JoinSet::new());
        let runtime = self
            .host
            .as_ref()
            .map_or_else(Handle::current, |host| host.handle.clone());
        task.spawn_on(first_calls(settings), &runtime);
        let rejected = loop {
            let ended = tokio::time::timeout(INTERVAL, task.join_next()).await;
            for (node, before) in reachable.iter_mut().enumerate() {
                if before.is_some() && self.ask(node).await.is_none() {
                    *before = None;
                }
            }
            if let Ok(ended) = ended {
                break ended.context("the client has no task")???;
            }
        };
        let revision = |answer: &Option<v1::SyncResponse>| Some(answer.as_ref()?.header.as_ref()?.revision);
        let call = |(identifier, is_rejected)| FirstCall {
            circuit: name(identifier),
            began,
            ended: self.clock.now(),
            is_rejected,
            revisions: reachable.iter().map(revision).collect(),
            had_quorum: reachable.iter().flatten().any(|answer| answer.has_quorum),
        };
        Ok(CIRCUITS.into_iter().zip(rejected).map(call).collect())
    }

    /// `None`: the node is not reachable.
    pub(crate) async fn ask(&self, node: usize) -> Option<v1::SyncResponse> {
        let fleet = FleetClient::new(self.nodes.channels()[node].clone());
        call!(fleet, sync, v1::SyncRequest::default(), ANSWER).await.ok()
    }
}

/// For each circuit, whether its call is rejected.
async fn first_calls(settings: ClientBuilder) -> Result<[bool; 2]> {
    let client = settings.timeout(ANSWER).connect_lazy()?;
    let [stays, changes] = CIRCUITS.map(|identifier| client.scoped(DECIDED_SCOPE, identifier));
    let verdicts: [_; 2] = tokio::join!(stays.try_acquire(), changes.try_acquire()).into();
    Ok(verdicts.map(|verdict| verdict.is_err_and(|error| error.is_rejected())))
}

fn name(identifier: &str) -> v1::CircuitName {
    v1::CircuitName {
        scope: Some(DECIDED_SCOPE.to_owned()),
        identifier: identifier.to_owned(),
    }
}
