//! Starts and stops the parts of a node, in this order:
//!
//! ```text
//! start   log and state from disk, peer port       Replica::start
//!         client port                              health: NOT_SERVING
//!         timers, health checks                    health: SERVING while every check passes
//!
//! stop    1 health: NOT_SERVING, /readyz: 503      load balancers and clients choose other nodes
//!         2 transfer leadership                    the cluster needs no election
//!         3 close the client port                  clients are asked to close their connections
//!         4 end streams with RESUME_ELSEWHERE      subscribers resume on another node
//!         5 wait for calls in flight               for a third of the time, then cut them
//!         6 stop the history and consensus,        Replica::stop
//!           flush the log
//! ```

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, join3};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};

use brama_core::FeatureLevel;
use brama_core::limits::Limits;
use brama_raft::environment::Isolated;
use brama_raft::{Options, Origin, Replica, TimeSource, Timing, fault_build};
use brama_server::connection_limit::ConnectionLimit;
use brama_server::request_stats::RequestStats;
use brama_server::{GrpcService, Services, accept};
use brama_sync::Fleet;

use crate::access::{self, AccessControl, PortAccess, is_for_observers};
use crate::api::http::dashboard;
use crate::api::http::guard::Guard;
use crate::api::http::operations::Operations;
use crate::api::{Api, NormalizeName, grpc};
use crate::config::{Config, DefaultsConfig, OriginConfig, first_command};
use crate::events::notifier::EventNotifier;
use crate::events::subscriber_limit::SubscriberLimit;
use crate::history::NodeHistory;
use crate::metrics::{Metrics, Sources};
use crate::monitor::health::{Health, advise_without_majority, log_lag};
use crate::security::{Security, SecurityError};
use crate::tasks::backups::Schedule;
use crate::tasks::controller::Control;
use crate::tasks::departures::Departures;
use crate::tasks::rollouts::Rollouts;
use crate::tasks::{eviction, timers, webhooks};
use crate::{DESCRIPTORS, backup};

/// The time between two runs of the health checks: while the node is ready, and while it is not.
const HEALTH_INTERVAL: Duration = Duration::from_millis(100);
const UNREADY_INTERVAL: Duration = Duration::from_millis(50);
const CLOSE_HISTORY_TIMEOUT: Duration = Duration::from_secs(1);
/// The services that `grpc.health.v1` reports: the node as a whole, and each service by name. A
/// client that watches the health of the service it calls connects only if that service is listed.
const HEALTH_NAMES: [&str; 13] = [
    "",
    "brama.v1.Access",
    "brama.v1.Backups",
    "brama.v1.Circuits",
    "brama.v1.Cluster",
    "brama.v1.Control",
    "brama.v1.Events",
    "brama.v1.Fleet",
    "brama.v1.History",
    "brama.v1.Monitor",
    "brama.v1.Nodes",
    "brama.v1.Policies",
    "brama.v1.Webhooks",
];

/// Why a node did not start. No part of it is running then.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The data directory cannot be used, or the peer port cannot be opened.
    #[error(transparent)]
    Replica(#[from] brama_raft::StartError),
    /// The client port cannot be opened.
    #[error("cannot listen for clients at {address}: {source}; is another node running here?")]
    Listen {
        /// `node.client_listen`.
        address: SocketAddr,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The files in `[security]` cannot be used.
    #[error("[security] is refused: {0}")]
    Security(Box<dyn std::error::Error + Send + Sync>),
    /// The compiled service descriptors cannot be decoded for reflection: the build is broken.
    #[error("cannot decode the gRPC service descriptors")]
    Reflection(#[from] tonic_reflection::server::Error),
    /// The compiled service descriptors cannot be decoded for metrics: the build is broken.
    #[error("cannot decode the gRPC service descriptors")]
    Descriptors(#[from] prost::DecodeError),
}

impl From<SecurityError> for StartError {
    fn from(error: SecurityError) -> Self {
        Self::Security(error.into())
    }
}

/// A running node. Dropping it does not stop it: call [`Node::stop`].
pub struct Node {
    replica: Replica,
    client_address: SocketAddr,
    security: Security,
    /// Whether all health checks pass.
    ready: watch::Receiver<bool>,
    /// Stops `monitors`.
    stop_monitors: CancellationToken,
    stop_timers: CancellationToken,
    /// Closes the client port, and asks clients to close their connections.
    close_port: CancellationToken,
    /// Ends subscriptions and report streams with `RESUME_ELSEWHERE`.
    end_streams: CancellationToken,
    /// Closes all client connections, even with calls in flight.
    cut_connections: CancellationToken,
    history: NodeHistory,
    webhooks: Arc<webhooks::Sender>,
    /// Health checks, and the tasks of [`Node::spawn_monitor`].
    monitors: TaskTracker,
    server: TaskTracker,
    /// Timers and the event notifier.
    tasks: TaskTracker,
}

impl Node {
    /// Starts a node that does not warn about circuits with similar names; see
    /// [`Node::start_with`].
    pub async fn start(config: Config) -> Result<Self, StartError> {
        Self::start_with(config, |name| name.into()).await
    }

    /// Opens the data directory and listens for peers and clients. The node creates or joins its
    /// cluster in the background; see [`Node::ready`].
    ///
    /// When a circuit is registered, the response lists the circuits whose names `normalize` maps
    /// to the same text.
    pub async fn start_with(config: Config, normalize: NormalizeName) -> Result<Self, StartError> {
        Self::start_on(config, normalize, Handle::current()).await
    }

    /// As [`Node::start_with`], with consensus on another runtime, which must outlive the node.
    /// Thousands of clients can keep a runtime busy for longer than an election timeout. On its
    /// own one, consensus does not wait behind them.
    pub async fn start_on(
        config: Config,
        normalize: NormalizeName,
        consensus: Handle,
    ) -> Result<Self, StartError> {
        Self::start_boxed(config, normalize, consensus).await
    }

    /// Rust compiles an `async fn` in each crate that awaits it, with all that it starts. Behind a
    /// box, the node is compiled once, here.
    #[inline(never)]
    fn start_boxed(
        config: Config,
        normalize: NormalizeName,
        consensus: Handle,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::start_parts(config, normalize, consensus))
    }

    async fn start_parts(
        config: Config,
        normalize: NormalizeName,
        consensus: Handle,
    ) -> Result<Self, StartError> {
        if let Some(why) = fault_build::broken_on_purpose() {
            tracing::error!("{why}");
        }
        let security = Security::new(&config).await?;
        let client_listen = config.node.client_listen;
        let listen_error = |source| StartError::Listen {
            address: client_listen,
            source,
        };
        let listener = accept::listen(client_listen).map_err(listen_error)?;
        let client_address = listener.local_addr().map_err(listen_error)?;
        let stats = Arc::new(RequestStats::new(&DESCRIPTORS, is_for_observers)?);
        let options = Options {
            found_backups: backup::found_without_data(&config).await,
            ..replica_options(&config, Arc::new(config.clock.clone()), &security)
        };
        let replica = AbortOnDropHandle::new(consensus.spawn(Replica::start(options))).await;
        let replica = replica.map_err(|panic| brama_raft::StartError::Consensus(panic.to_string()))??;

        let health = HealthReporter::new();
        set_status(&health, ServingStatus::NotServing).await;
        let (set_ready, ready) = watch::channel(false);
        let history = NodeHistory::start(&config, replica.clone());
        let node = Self {
            replica: replica.clone(),
            history: history.clone(),
            webhooks: webhooks::Sender::new(replica.clone(), &config),
            client_address,
            security: security.clone(),
            ready,
            stop_monitors: CancellationToken::new(),
            stop_timers: CancellationToken::new(),
            close_port: CancellationToken::new(),
            end_streams: CancellationToken::new(),
            cut_connections: CancellationToken::new(),
            monitors: TaskTracker::new(),
            server: TaskTracker::new(),
            tasks: TaskTracker::new(),
        };
        let (set_quorum, quorum) = watch::channel(false);
        let notifier = EventNotifier::new();
        let control = Control::new(replica.clone(), config.tuning);
        // It stops with the timers, after the calls in flight.
        let (fleet, serve_fleet) = Fleet::new(
            replica.clone(),
            quorum.clone(),
            config.limits.max_watch_bytes,
            node.stop_timers.clone(),
        );
        let checks = Arc::new(Health {
            replica: replica.clone(),
            stopping: node.stop_monitors.clone(),
        });
        let subscribers = SubscriberLimit::new(config.limits.max_subscribers);
        let budget = config.limits.budget();
        let is_lowered = budget.clients < config.limits.max_connections;
        let connections = Arc::new(ConnectionLimit::new(budget.clients, budget.spare, is_lowered));
        let access = match access_control(&config, &replica, &stats).await {
            Ok(access) => access,
            Err(error) => {
                replica.stop(Instant::now()).await;
                return Err(error);
            }
        };
        let backups = Schedule::new(&config.backup);
        let api = Api::new(
            replica.clone(),
            normalize,
            notifier.clone(),
            fleet.clone(),
            control.clone(),
            history.clone(),
            node.webhooks.clone(),
            &config,
            subscribers.clone(),
            stats.clone(),
            quorum.clone(),
            node.end_streams.clone(),
            security.clone(),
            access.clone(),
            backups.clone(),
        );
        let sources = Sources {
            replica: replica.clone(),
            backups: backups.clone(),
            health: checks.clone(),
            requests: stats,
            subscribers,
            fleet,
            control: control.clone(),
            connections: connections.clone(),
            access: access.clone(),
            security: security.clone(),
            history: history.clone(),
            monitor: api.monitor(),
        };
        let operations = Operations::new(checks.clone(), Arc::new(Metrics::new(&config, sources)));
        let backups = backups.run(replica.clone(), api.backups());
        let sample = api.monitor().run();
        let asker = api.clone();
        let ask_all_nodes = move |question, deadline| {
            let api = asker.clone();
            async move { api.ask_all_nodes(question, deadline).await.ok() }
        };
        let rollouts = Rollouts {
            replica: replica.clone(),
            ask_all_nodes: ask_all_nodes.clone(),
        };
        let departures = Departures {
            replica: replica.clone(),
            control: control.clone(),
            ask_all_nodes,
        };
        let health_service = HealthServer::new(HealthService::from_health_reporter(health.clone()));
        let guard = Guard::new(&config);
        match grpc::services(api, health_service, guard.clone()) {
            Ok(mut services) => {
                let router = services.router.merge(dashboard::router(guard, access.clone()));
                services.router = operations.merge_into(router);
                node.serve(listener, connections, services, config.http.idle_timeout);
            }
            Err(error) => {
                history.stop(Instant::now()).await;
                replica.stop(Instant::now()).await;
                return Err(error.into());
            }
        }
        let spawn = |name, stop: &CancellationToken, task: BoxFuture<'static, ()>| {
            node.tasks.spawn(replica.supervise(name, stop.clone(), task));
        };
        let notify = notifier.run(replica.clone(), quorum, node.end_streams.clone());
        spawn("events", &node.end_streams, notify.boxed());
        if let Some(access) = access {
            let tokens = access.follow_tokens(node.end_streams.clone());
            spawn("tokens", &node.end_streams, tokens.boxed());
        }
        spawn("fleet", &node.stop_timers, serve_fleet.boxed());
        let remember = control.clone().remember();
        let timers = timers::run_with(replica.clone(), control, node.stop_timers.clone());
        spawn("timers", &node.stop_timers, timers.boxed());
        let monitor = monitor_health(checks, health, set_ready, set_quorum, node.stop_monitors.clone());
        node.monitors
            .spawn(replica.supervise("health", node.stop_monitors.clone(), monitor));
        let deliver = node.webhooks.clone().run(node.stop_timers.clone());
        spawn("webhooks", &node.stop_timers, deliver.boxed());
        node.spawn_monitor("monitor", sample);
        node.spawn_monitor("rollouts", rollouts.follow());
        node.spawn_monitor("controller's memory", remember);
        node.spawn_monitor("departures", departures.follow());
        node.spawn_monitor("eviction", eviction::renew_candidates(replica.clone()));
        node.spawn_monitor("full table", eviction::warn_of_full_table(replica.clone()));
        node.spawn_monitor("changed CA", security.clone().follow_changed_ca(replica.clone()));
        node.spawn_monitor("certificates", security.follow_files(node.stop_monitors.clone()));
        node.spawn_monitor("history repair", history.run(node.stop_monitors.clone()));
        node.spawn_monitor("backups", backups);
        let advice = advise_without_majority(replica.clone(), config.raft.election_timeout_max);
        let warnings = join3(
            advice,
            log_lag(replica.clone()),
            warn_of_ignored_settings(replica, config),
        );
        node.spawn_monitor("warnings", warnings.map(drop));
        Ok(node)
    }

    /// Stops recording history, and closes its files. For a node that ends without
    /// [`Node::stop`], because its data is deleted.
    pub async fn close_history(&self) {
        self.history.stop(Instant::now() + CLOSE_HISTORY_TIMEOUT).await;
    }

    /// Stops the node in the order that the module's documentation shows. It takes at most
    /// `within`; what is still running then is aborted. A second call does nothing.
    pub async fn stop(&self, within: Duration) {
        if self.close_port.is_cancelled() {
            return;
        }
        let deadline = Instant::now() + within;
        tracing::info!("stopping");
        // 1. Health.
        self.stop_monitors.cancel();
        self.monitors.close();
        self.monitors.wait().await;
        // 2. Leadership.
        self.transfer_leadership(Instant::now() + within / 4).await;
        // 3. and 4. The client port, and streams.
        self.close_port.cancel();
        self.end_streams.cancel();
        // 5. Calls in flight.
        self.server.close();
        if timeout_at(Instant::now() + within / 3, self.server.wait())
            .await
            .is_err()
        {
            tracing::info!("closing the connections that clients keep open");
            self.cut_connections.cancel();
        }
        // 6. Consensus and the log.
        self.stop_timers.cancel();
        self.history.stop(deadline).await;
        self.replica.stop(deadline).await;
        self.tasks.close();
        if timeout_at(deadline, self.tasks.wait()).await.is_err() {
            tracing::warn!("some tasks did not stop in time");
        }
        tracing::info!("stopped");
    }

    /// Reads the certificates in `[security]` again, and uses them for new connections. If they
    /// cannot be used, the node logs the problem and goes on with those that it has. It also reads
    /// them by itself every 10 seconds. The same is true of the CAs that webhooks trust.
    pub async fn reload_certificates(&self) {
        self.webhooks.reload_certificates();
        self.security.reload().await;
    }

    /// Completes when this node has failed, with a message for the operator. The process must exit
    /// then. Health reports NOT_SERVING already.
    pub async fn failed(&self) -> String {
        self.replica.failed().await
    }

    /// Completes when every health check passes for the first time: the node has recovered its
    /// state, reaches a majority and is not behind. Never completes if the node is stopped before.
    pub async fn ready(&self) {
        let mut ready = self.ready.clone();
        let is_ready = ready.wait_for(|ready| *ready).await.is_ok();
        if !is_ready {
            std::future::pending().await
        }
    }

    /// The address at which it listens for clients.
    pub fn client_address(&self) -> SocketAddr {
        self.client_address
    }

    /// The node's consensus and state.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Runs a task until the node begins to stop. It may return if it has nothing to do, like
    /// backups that are turned off. If it panics, the node fails.
    fn spawn_monitor(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let task = task.then(|()| std::future::pending::<()>()).boxed();
        let stop = self.stop_monitors.clone();
        let task = stop.clone().run_until_cancelled_owned(task).map(drop);
        self.monitors.spawn(self.replica.supervise(name, stop, task));
    }

    fn serve(
        &self,
        listener: tokio::net::TcpListener,
        connections: Arc<ConnectionLimit>,
        services: Services<impl GrpcService, PortAccess>,
        idle_timeout: Duration,
    ) {
        let (close_port, cut) = (self.close_port.clone(), self.cut_connections.clone());
        let incoming = accept::connections(
            listener,
            connections.clone(),
            cut.clone(),
            self.security.tls().cloned(),
        );
        let serve = brama_server::serve(incoming, connections, services, idle_timeout, close_port.clone());
        let serve = async move {
            // `None`: the connections were cut.
            let _ = cut.run_until_cancelled_owned(serve).await;
        };
        self.server
            .spawn(self.replica.supervise("port for clients", close_port, serve));
    }

    async fn transfer_leadership(&self, deadline: Instant) {
        if self.replica.leadership().borrow().term.is_none() {
            return;
        }
        match timeout_at(deadline, self.replica.transfer_leader(None, deadline)).await {
            Ok(Ok(leader)) => tracing::info!(leader, "transferred leadership"),
            Ok(Err(error)) => tracing::info!(%error, "cannot transfer leadership"),
            Err(_) => tracing::info!("no other node took over leadership in time"),
        }
    }
}

async fn set_status(health: &HealthReporter, status: ServingStatus) {
    for name in HEALTH_NAMES {
        health.set_service_status(name, status).await;
    }
}

/// Runs the health checks, and updates `set_ready`, `set_quorum` and the gRPC health service. Ends
/// with `stop` or when the node fails; then health reports NOT_SERVING.
async fn monitor_health(
    checks: Arc<Health>,
    health: HealthReporter,
    set_ready: watch::Sender<bool>,
    set_quorum: watch::Sender<bool>,
    stop: CancellationToken,
) {
    let replica = &checks.replica;
    let monitor = async {
        loop {
            let has_quorum = replica.has_quorum();
            set_quorum.send_if_modified(|quorum| std::mem::replace(quorum, has_quorum) != has_quorum);
            let problems = checks.problems();
            let ready = problems.is_empty();
            if ready != *set_ready.borrow() {
                let status = if ready {
                    tracing::info!("ready: the state is recovered, and a majority is reachable");
                    ServingStatus::Serving
                } else {
                    tracing::warn!("not ready: {}", problems.join("; "));
                    ServingStatus::NotServing
                };
                set_status(&health, status).await;
                set_ready.send_replace(ready);
            }
            tokio::time::sleep(if ready { HEALTH_INTERVAL } else { UNREADY_INTERVAL }).await;
        }
    };
    tokio::select! {
        () = monitor => {}
        () = stop.cancelled() => {}
        _ = replica.failed() => drop(set_quorum.send(false)),
    }
    set_status(&health, ServingStatus::NotServing).await;
}

/// Warns if `[defaults]` or `[limits]` of this node's configuration differ from the replicated
/// ones. Only the replicated ones apply after the cluster is created.
async fn warn_of_ignored_settings(replica: Replica, config: Config) {
    let mut applied = replica.applied();
    let (defaults, limits) = loop {
        let replicated =
            replica.read(|machine| machine.defaults().map(|defaults| (defaults, machine.limits())));
        match replicated {
            Some(found) if replica.is_recovered() => break found,
            _ if applied.changed().await.is_err() => return,
            _ => {}
        }
    };
    let (policy, global) = defaults;
    if (DefaultsConfig { policy, global }) != config.defaults {
        tracing::warn!(
            "ignoring [defaults] of this node's configuration: the cluster was created with others; \
             use `brama configure` to change them"
        );
    }
    let (configured, built_in) = (config.limits.cluster.named(), Limits::default().named());
    for (((name, limit), (_, configured)), (_, built_in)) in
        limits.named().into_iter().zip(configured).zip(built_in)
    {
        // A limit that an admin has raised needs no line in the configuration.
        if limit < configured || (limit != configured && configured != built_in) {
            tracing::warn!(
                "ignoring [limits] of this node's configuration: {name} of the cluster is {limit}, not \
                 {configured}; use `brama cluster limits` to change it"
            );
        }
    }
}

/// The access control of a node that has `[security]`, or is private. Needs the data directory,
/// which the replica creates.
async fn access_control(
    config: &Config,
    replica: &Replica,
    stats: &Arc<RequestStats>,
) -> Result<Option<Arc<AccessControl>>, StartError> {
    if config.security.is_none() && !config.is_private {
        return Ok(None);
    }
    let data_dir = config.node.data_dir.clone();
    let owner_token = tokio::task::spawn_blocking(move || access::write_owner_token(&data_dir)).await;
    let owner_token = owner_token.map_err(|panic| StartError::Security(panic.into()))?;
    let owner_token = owner_token.map_err(|error| {
        let text = format!("cannot write the token for the owner of node.data_dir: {error}");
        StartError::Security(text.into())
    })?;
    let counted = stats.clone();
    let access = AccessControl::new(
        replica.clone(),
        config,
        move |reason| counted.count_error(reason),
        &owner_token,
    )?;
    Ok(Some(access))
}

fn replica_options(config: &Config, time: Arc<dyn TimeSource>, security: &Security) -> Options {
    let origin = match &config.cluster.origin {
        OriginConfig::Members(members) => Origin::Bootstrap {
            members: members
                .iter()
                .map(|member| (member.id, member.peer.clone()))
                .collect(),
            first: Box::new(first_command(config)),
        },
        OriginConfig::Join(seeds) => Origin::Join { seeds: seeds.clone() },
    };
    Options {
        node_id: config.node.id,
        cluster_name: config.cluster.name.clone(),
        data_dir: config.node.data_dir.clone(),
        peer_listen: config.node.peer_listen,
        peer_address: config.node.peer_address.clone(),
        client_address: config.node.client_address.clone(),
        origin,
        found_backups: None,
        timing: Timing {
            election_min: config.raft.election_timeout_min,
            election_max: config.raft.election_timeout_max,
            heartbeat: config.raft.heartbeat_interval,
        },
        time,
        environment: match config.is_private {
            true => Arc::new(Isolated),
            false => security.environment(),
        },
        snapshot_every: config.raft.snapshot_every,
        keep_entries: config.raft.keep_entries,
        compare_interval: config.raft.compare_interval,
        min_free_bytes: config.limits.min_free_bytes,
        newest_feature_level: FeatureLevel::NEWEST,
    }
}
