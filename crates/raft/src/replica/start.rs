//! Starts a replica: opens its storage, creates its parts, and starts their tasks.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use brama_proto::internal::history_server::HistoryServer;
use brama_proto::internal::peer_server::PeerServer;

use super::disk_monitor::DiskMonitor;
use super::monitor::ConsensusMonitor;
use super::supervision::Supervisor;
use super::{Parts, Replica};
use crate::cluster_clock::ClusterClock;
use crate::consensus::batcher::{Batcher, BatcherTask};
use crate::consensus::clock_offset;
use crate::consensus::early_election::EarlyElection;
use crate::consensus::forward_counters::ForwardCounters;
use crate::consensus::forwarder::{Forwarder, ForwarderTask};
use crate::consensus::leader::LeaderWatch;
use crate::consensus::leader_setup::LeaderSetup;
use crate::consensus::leadership_transfer::LeadershipTransfer;
use crate::consensus::liveness::{LastResponse, probe_consensus};
use crate::consensus::proposer::Proposer;
use crate::consensus::quorum::Quorum;
use crate::consensus::read_index::{self, ReadIndexQueue};
use crate::consensus::recovery::wait_for_recovery;
use crate::consistency::CheckResults;
use crate::consistency::checker::{self, ConsistencyChecker};
use crate::consistency::log_loss::{AcknowledgedIndexes, LogLossDetector};
use crate::consistency::quarantine::Quarantine;
use crate::context::NodeContext;
use crate::context::introductions::Introductions;
use crate::environment::Incoming;
use crate::environment::inbound::InboundConnections;
use crate::errors::StartError;
use crate::membership::bootstrap::Bootstrap;
use crate::membership::changes::ClusterAdmin;
use crate::membership::peer_discovery::PeerDiscovery;
use crate::network::peers::{MAX_PEER_MESSAGE_BYTES, Peers};
use crate::options::{Options, raft_config};
use crate::rpc::forwarded_requests::ForwardedRequests;
use crate::rpc::history_service::HistoryService;
use crate::rpc::peer_service::PeerService;
use crate::rpc::peer_verification::PeerVerifier;
use crate::rpc::raft_network::Network;
use crate::stats::LeaderStats;
use crate::status::{DiskState, Leadership};
use crate::storage::data_dir::{DataDir, DataDirHandle};
use crate::storage::log_store::LogStore;
use crate::storage::state_store::state_hash::StateHashes;
use crate::storage::state_store::{RaftHandle, StateStore};

/// How long connections of other nodes may take to end when this node stops.
const CONNECTION_CLOSE_TIMEOUT: Duration = Duration::from_millis(300);

/// See [`Replica::start`].
/// Rust compiles an `async fn` in each crate that awaits it, with all that it starts. Behind a box,
/// openraft is compiled once, here.
#[inline(never)]
pub(super) fn start(options: Options) -> BoxFuture<'static, Result<Replica, StartError>> {
    Box::pin(start_parts(options))
}

async fn start_parts(options: Options) -> Result<Replica, StartError> {
    let raft_config = Arc::new(raft_config(&options)?);
    let clock = ClusterClock::new(options.time.clone());
    let stop = CancellationToken::new();
    let environment = options.environment.clone();
    let incoming = environment.listen(options.peer_listen).await;
    let incoming = incoming.map_err(|source| StartError::Listen {
        address: options.peer_listen,
        source,
    })?;

    let (data_dir, log_store, state_store, is_restored) = open_storage(&options, &clock, &stop).await?;
    let identity = data_dir.identity();
    let snapshot_folder = data_dir.snapshots_path();
    let state = state_store.shared();
    let log = log_store.handle();
    let peers = Peers::new(options.node_id, identity.cluster_id, environment);
    let quorum = Quorum::new(options.timing.election_max);
    let acknowledged = AcknowledgedIndexes::default();
    let network = Network {
        peers: peers.clone(),
        acknowledged: acknowledged.clone(),
        quorum: quorum.clone(),
        log: log.clone(),
        threads: options.threads(),
        lease: options.timing.lease(),
    };
    let raft = RaftHandle::new(options.node_id, raft_config, network, log_store, state_store)
        .await
        .map_err(|fatal| StartError::Consensus(fatal.to_string()))?;

    let (batcher, batch_queues) = Batcher::new();
    let (forwarder, forward_requests) = Forwarder::new();
    let (read_index, waiting_reads) = ReadIndexQueue::new();
    let (publish_leadership, leadership) = watch::channel(Leadership::default());
    let node = Arc::new(NodeContext {
        raft,
        log,
        state,
        data_dir: DataDirHandle::new(data_dir, options.threads()),
        clock,
        peers,
        introductions: Introductions::new(&options, is_restored),
        obstacle: Mutex::default(),
        options,
        incarnation: identity.incarnation,
        is_restored,
        process_id: rand::random(),
        closing: CancellationToken::new(),
        stop,
        tasks: TaskTracker::new(),
        failure: watch::Sender::new(None),
    });
    let leader = LeaderWatch::new(leadership.clone());
    let quarantine = Arc::new(Quarantine::new(node.clone()));
    let transfers = LeadershipTransfer {
        node: node.clone(),
        leader: leader.clone(),
    };
    let admin = Arc::new(ClusterAdmin {
        node: node.clone(),
        leader: leader.clone(),
        batcher: batcher.clone(),
        forwarder: forwarder.clone(),
        transfers,
        lock: tokio::sync::Mutex::new(()),
    });
    let checker = Arc::new(ConsistencyChecker {
        node: node.clone(),
        results: CheckResults::default(),
        quarantine,
    });
    let proposer = Proposer {
        node: node.clone(),
        leader: leader.clone(),
        batcher,
        read_index,
        forwarder,
        forwarded: ForwardCounters::default(),
    };
    let supervisor = Supervisor::new(node.clone());

    let batcher_task = BatcherTask {
        queues: batch_queues,
        leadership,
        node: node.clone(),
    };
    let forwarder_task = ForwarderTask {
        node: node.clone(),
        requests: forward_requests,
        leader: leader.subscribe(),
    };
    let reads = read_index::run(waiting_reads, node.clone());
    let early_election = Arc::new(EarlyElection {
        node: node.clone(),
        leader: leader.clone(),
        inbound: InboundConnections::default(),
        gone: Mutex::default(),
    });
    let parts = Parts {
        node,
        supervisor,
        quorum,
        leader,
        leadership: publish_leadership,
        proposer,
        admin,
        checker,
        recovered: watch::Sender::new(false),
        disk: watch::Sender::new(DiskState::Ok { free_bytes: None }),
        leader_stats: Arc::new(LeaderStats::default()),
        last_response: Arc::new(LastResponse::default()),
        history: Arc::default(),
    };
    // The simulation depends on the order in which the tasks are started.
    parts.spawn_peer_port(incoming, acknowledged, snapshot_folder, early_election.clone());
    parts.spawn("batcher", batcher_task.run());
    parts.spawn("forwarder", forwarder_task.run());
    parts.spawn("linearizable reads", reads);
    parts.spawn_consensus_tasks();
    parts.spawn("early election", early_election.run());
    parts.spawn_monitors();
    let replica = Replica {
        parts: Arc::new(parts),
        token: None,
    };
    replica.parts.spawn("lag", replica.clone().measure_lag());
    replica
        .parts
        .spawn("progress", replica.clone().measure_progress());
    Ok(replica)
}

impl Parts {
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let supervised = self
            .supervisor
            .supervise(name, self.node.stop.clone(), task.boxed());
        self.node.tasks.spawn(supervised);
    }

    fn spawn_peer_port(
        &self,
        incoming: Incoming,
        acknowledged: AcknowledgedIndexes,
        snapshot_folder: PathBuf,
        early_election: Arc<EarlyElection>,
    ) {
        let verifier = PeerVerifier {
            node: self.node.clone(),
            quarantine: self.checker.quarantine.clone(),
        };
        let history_service = HistoryService {
            verifier: verifier.clone(),
            handler: self.history.clone(),
        };
        let service = PeerService {
            node: self.node.clone(),
            verifier,
            quorum: self.quorum.clone(),
            early_election,
            disk: self.disk.subscribe(),
            snapshot_folder,
            log_loss: LogLossDetector {
                node: self.node.clone(),
                acknowledged,
                quarantine: self.checker.quarantine.clone(),
            },
            checker: self.checker.clone(),
            forwarded: ForwardedRequests {
                batcher: self.proposer.batcher.clone(),
                read_index: self.proposer.read_index.clone(),
                admin: self.admin.clone(),
            },
        };
        self.spawn(
            "port for nodes",
            serve_peers(service, history_service, incoming, self.node.stop.clone()),
        );
    }

    fn spawn_consensus_tasks(&self) {
        let leader_setup = LeaderSetup {
            node: self.node.clone(),
        };
        self.spawn("leadership", leader_setup.run(self.leadership.clone()));
        let monitor = ConsensusMonitor {
            node: self.node.clone(),
            leader: self.leader.clone(),
            quorum: self.quorum.clone(),
            stats: self.leader_stats.clone(),
            recovered: self.recovered.subscribe(),
        };
        self.spawn("consensus monitor", monitor.run());
        let probe = probe_consensus(self.node.clone(), self.last_response.clone());
        self.spawn("liveness", probe);
        let recovery = wait_for_recovery(self.node.clone(), self.recovered.clone());
        self.node
            .tasks
            .spawn(self.supervisor.supervise_until_done("recovery", recovery));
        let bootstrap = Bootstrap {
            node: self.node.clone(),
            admin: self.admin.clone(),
        };
        self.node
            .tasks
            .spawn(self.supervisor.supervise_until_done("bootstrap", bootstrap.run()));
    }

    fn spawn_monitors(&self) {
        let state_hashes = self.node.state.state_hashes().clone();
        state_hashes.enable();
        self.spawn(
            "state hashes",
            state_hashes.run(self.node.options.threads(), self.node.stop.clone()),
        );
        self.spawn("consistency check", self.checker.clone().run());
        let discovery = PeerDiscovery {
            node: self.node.clone(),
            quorum: self.quorum.clone(),
        };
        self.spawn("peer discovery", discovery.run());
        let disk_monitor = DiskMonitor {
            node: self.node.clone(),
            leader: self.leader.clone(),
            admin: self.admin.clone(),
            quarantine: self.checker.quarantine.clone(),
            disk: self.disk.clone(),
        };
        self.spawn("disk monitor", disk_monitor.run());
        let clock_offset = clock_offset::run(self.node.clone(), self.leader.clone());
        self.spawn("clock offset", clock_offset);
    }
}

/// Opens the data directory, and checks that its parts belong together. Also returns whether it has
/// a restored state.
async fn open_storage(
    options: &Options,
    clock: &ClusterClock,
    stop: &CancellationToken,
) -> Result<(DataDir, LogStore, StateStore, bool), StartError> {
    let (path, node_id, cluster_name) = (
        options.data_dir.clone(),
        options.node_id,
        options.cluster_name.clone(),
    );
    let state_hashes = StateHashes::new(options.compare_interval * checker::PERIOD);
    let (clock, stop, threads) = (clock.clone(), stop.clone(), options.threads());
    let open = move || {
        let data_dir = DataDir::open(&path, node_id, &cluster_name)?;
        let identity = data_dir.identity();
        let log_store = LogStore::open(&data_dir.log_path(), &identity.log, threads.clone())?;
        let snapshots = data_dir.snapshots_path();
        let state_store = StateStore::open(snapshots, clock.clone(), state_hashes, stop, threads)?;
        state_store.check(log_store.purged(), identity.cluster_id)?;
        clock.set_stored_offset(clock_offset::stored_us(&data_dir)?);
        let is_restored = data_dir.is_restored()?;
        Ok::<_, StartError>((data_dir, log_store, state_store, is_restored))
    };
    options
        .threads()
        .blocking(open)
        .await
        .map_err(|panic| StartError::Consensus(panic.to_string()))?
}

/// Serves the port for nodes until `stop` is cancelled. Streams of other nodes end then too, and a
/// connection that does not end in time is closed.
async fn serve_peers(
    service: PeerService,
    history: HistoryService,
    incoming: Incoming,
    stop: CancellationToken,
) {
    let service = PeerServer::new(service)
        .max_decoding_message_size(MAX_PEER_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_PEER_MESSAGE_BYTES);
    let server = tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(Duration::from_secs(2)))
        .http2_keepalive_timeout(Some(Duration::from_secs(3)))
        .initial_stream_window_size(4 * 1024 * 1024)
        .initial_connection_window_size(8 * 1024 * 1024)
        .add_service(service)
        .add_service(HistoryServer::new(history));
    let serving = server.serve_with_incoming_shutdown(incoming, stop.clone().cancelled_owned());
    tokio::select! {
        () = async { stop.cancelled().await; tokio::time::sleep(CONNECTION_CLOSE_TIMEOUT).await } => {}
        result = serving => if let Err(error) = result {
            tracing::error!(%error, "the port for nodes is closed");
        }
    }
}
