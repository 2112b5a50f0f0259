//! The basis of most scenarios: a cluster under load, with a subscriber and a monitor on each node,
//! a recorded history, and the comparison of both at the end.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::watch;

use super::*;
use crate::check::{self, Evidence};
use crate::circuits::Circuits;
use crate::cluster::{Cluster, status};
use crate::controls::Selection;
use crate::history::History;
use crate::ledger::Ledger;
use crate::monitor::Monitor;
use crate::nemesis::{FakeClock, fake_clocks};
use crate::recorded;
use crate::rpc::Nodes;
use crate::subscriber::{Subscriber, reread};
use crate::time::Clock;
use crate::workload::Client;

const CONCURRENT_REGISTRATIONS: usize = 32;
const MONITOR_INTERVAL: Duration = Duration::from_millis(30 * SLOWDOWN);
const ALL_EVENTS: i64 = 5_000_000;

/// A running cluster with the recorded operations and events. Its folder is kept unless the
/// scenario ends without a finding.
pub(crate) struct TestCluster {
    pub(crate) processes: Cluster,
    pub(crate) connections: Nodes,
    pub(crate) clock: Clock,
    pub(crate) circuits: Arc<Circuits>,
    pub(crate) history: Arc<History>,
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) calls: Caller,
    pub(crate) writer: Arc<SteadyWriter>,
    /// The load of the [`Setup`].
    pub(crate) load: Tasks,
    /// By position, with [`Setup::fake_clocks`].
    pub(crate) wall_clocks: Vec<FakeClock>,
    /// The periods of [`Setup::open_periods`].
    pub(super) opened: Arc<Mutex<Vec<OpenPeriod>>>,
    monitor: Option<Arc<Monitor>>,
    addresses: watch::Sender<Vec<SocketAddr>>,
    watchers: Tasks,
    seed: u64,
    next_client: AtomicU32,
    /// Each node keeps at least this number of events.
    kept_events: u64,
    has_passed: bool,
    _clock_files: TempDir,
}

impl TestCluster {
    /// The nodes keep every event unless the setup has a lower limit, because no subscriber may
    /// miss an event, and all events are read again at the end.
    pub(super) async fn start(setup: Setup) -> Result<Self> {
        let limit = setup
            .nodes
            .settings
            .iter()
            .find(|(_, key, _)| *key == "max_events");
        let kept_events = limit
            .and_then(|(.., value)| value.as_integer())
            .unwrap_or(ALL_EVENTS);
        let mut setup =
            setup
                .set("limits", "max_events", kept_events)
                .set("limits", "max_event_bytes", 2_000_000_000);
        let clock_files = TempDir::new()?;
        let wall_clocks = fake_clocks(clock_files.path(), if setup.has_fake_clocks { 3 } else { 0 })?;
        setup
            .nodes
            .env
            .extend((1..).zip(wall_clocks.iter().map(FakeClock::env)));
        let processes = Cluster::start(setup.nodes).await?;
        let (connections, clock) = (processes.connect()?, Clock::start());
        let (circuits, history) = (Arc::new(setup.circuits), Arc::new(History::new(clock)));
        let calls = Caller::new(connections.clone(), circuits.clone(), history.clone());
        let cluster = Self {
            addresses: watch::Sender::new(processes.addresses()),
            processes,
            connections,
            clock,
            circuits,
            history,
            ledger: Arc::new(Ledger::new(clock)),
            writer: Arc::new(SteadyWriter::new(calls.clone())),
            calls,
            load: Tasks::default(),
            wall_clocks,
            opened: Arc::default(),
            monitor: (!setup.loses_votes).then(Arc::default),
            watchers: Tasks::default(),
            seed: setup.seed,
            next_client: AtomicU32::new(1),
            kept_events: kept_events.try_into()?,
            has_passed: false,
            _clock_files: clock_files,
        };
        for (id, home) in (1..).zip(ALL) {
            let subscriber =
                Subscriber::new(id, home, cluster.processes.connect()?, cluster.ledger.clone(), 0)
                    .that_learns_of(cluster.addresses.subscribe());
            cluster.watchers.spawn(|stop| subscriber.run(stop));
            cluster.monitor(home);
        }
        futures::stream::iter(0..cluster.circuits.len())
            .map(|circuit| cluster.calls.register(circuit))
            .buffer_unordered(CONCURRENT_REGISTRATIONS)
            .try_collect::<()>()
            .await?;

        if let Some((count, mix, circuits)) = setup.clients {
            for _ in 0..count {
                let client = cluster.client(mix)?.on_first(circuits);
                cluster.load.spawn(|stop| client.run(stop));
            }
        }
        if let Some(interval) = setup.write_interval {
            let writer = cluster.writer.clone();
            cluster.load.spawn(|stop| writer.run(interval, stop));
        }
        if let Some(duration) = setup.open_time {
            cluster.open_in_turn(duration);
        }
        Ok(cluster)
    }

    /// Polls one node, so that it cannot delay the observation of the others.
    fn monitor(&self, position: usize) {
        let Some(monitor) = self.monitor.clone() else {
            return;
        };
        let nodes = self.connections.clone();
        self.watchers.spawn_endless(async move {
            loop {
                if let Some(status) = status(&nodes, position).await {
                    monitor.record_status(&status);
                }
                sleep(MONITOR_INTERVAL).await;
            }
        });
    }

    /// Starts a node that joins the cluster. Returns its position, which is its id minus one.
    pub(super) fn add_node(&mut self) -> Result<usize> {
        let position = self.processes.join(self.connections.len() as u64 + 1)?;
        self.addresses.send_replace(self.processes.addresses());
        self.connections = self.processes.connect()?;
        self.calls.nodes = self.connections.clone();
        self.monitor(position);
        Ok(position)
    }

    /// A new client with its own connections. Its id is below [`FIRST_CALLER`].
    fn client(&self, mix: Mix) -> Result<Client> {
        let id = self.next_client.fetch_add(1, Ordering::Relaxed);
        let (circuits, history) = (self.circuits.clone(), self.history.clone());
        let nodes = self.processes.connect()?;
        Ok(Client::new(id, nodes, circuits, history, mix, self.seed))
    }

    /// Starts clients for a part of the scenario.
    pub(crate) fn start_clients(&self, count: u32, mix: Mix) -> Result<Tasks> {
        let clients = Tasks::default();
        for _ in 0..count {
            let client = self.client(mix)?;
            clients.spawn(|stop| client.run(stop));
        }
        Ok(clients)
    }

    /// Sends about this number of reports of up to 870 KiB.
    pub(crate) async fn send_long_reports(&self, count: usize) -> Result<()> {
        let acknowledged = || {
            self.history
                .acknowledged()
                .saturating_sub(self.writer.count_since(0) as u64)
        };
        let before = acknowledged();
        let clients = self.start_clients(2, Mix::LongReports(1000))?;
        for sent in (before..).take(count) {
            wait("a long report", async || acknowledged() > sent).await?;
        }
        clients.stop().await;
        Ok(())
    }

    /// The operations and events so far.
    pub(crate) fn evidence(&self) -> Evidence {
        Evidence {
            circuits: self.circuits.clone(),
            ops: self.history.ops().into(),
            events: self.ledger.events(),
            faults: Vec::new(),
            kinds: Vec::new(),
            spans: Vec::new(),
        }
    }

    /// Reads all events again that these nodes must still have.
    pub(crate) async fn reread(&self, positions: impl IntoIterator<Item = usize>) -> Findings {
        let positions = positions.into_iter();
        reread(&self.connections, positions, &self.ledger, self.kept_events).await
    }

    /// Waits until all subscribers have every event.
    pub(crate) async fn wait_for_delivery(&self) -> Result<()> {
        let have_all = async || {
            let newest = self.statuses().await.iter().flatten().map(revision).max();
            let newest = newest.filter(|newest| *newest >= self.history.floor());
            let all = self.ledger.subscribers();
            all.values().all(|progress| Some(progress.newest) == newest)
        };
        wait("all subscribers have every event", have_all).await
    }

    /// Ends the load, reads the events again from all running nodes, and checks that each effect
    /// has its cause.
    pub(crate) async fn finish(self, findings: Findings) -> Result<Findings> {
        self.finish_with(findings, check::effects).await
    }

    /// Like [`TestCluster::finish`], with all checkers. No process may have ended by itself. For
    /// scenarios whose clients use all operations.
    pub(crate) async fn finish_with_all_checks(self, mut findings: Findings) -> Result<Findings> {
        self.load.stop().await;
        if let Err(error) = self.processes.nodes().iter().try_for_each(Node::check) {
            findings.broken("G10", format!("{error:#}"));
            return self.close(findings);
        }
        let mut last = self.client(Mix::Reads)?;
        last.end_modes(Selection::default()).await?;
        // The clients may have unregistered some of the circuits.
        last.register_all().await?;
        last.end_half_open_limits().await?;
        let is_open = |circuit: &v1::Circuit| circuit.state() == v1::State::Open;
        let none_is_open = async || self.calls.list().await.is_ok_and(|all| !all.iter().any(is_open));
        wait("no circuit is open", none_is_open).await?;
        last.look_at_all().await?;
        self.finish_with(findings, check::all).await
    }

    async fn finish_with(self, mut findings: Findings, check: fn(&Evidence) -> Findings) -> Result<Findings> {
        self.load.stop().await;
        if let Err(error) = self.wait_for_delivery().await {
            findings.broken("G7", format!("{error:#}"));
        }
        self.watchers.stop().await;
        if let Some(monitor) = &self.monitor {
            for position in self.running() {
                monitor.record_status(&self.status(position).await?);
            }
        }
        findings.merge(self.reread(self.running()).await);
        let evidence = self.evidence();
        findings.merge(check(&evidence));
        let events = evidence.events.len();
        findings.checked(
            "G7",
            format!("{events} events, equal for all subscribers and when read again"),
        );
        self.close(findings)
    }

    /// Ends the scenario at once, with what the subscribers and the monitor have found.
    pub(crate) fn close(mut self, mut findings: Findings) -> Result<Findings> {
        findings.merge(self.ledger.take().1);
        if let Some(seen) = self.monitor.as_ref().map(|monitor| monitor.observed()) {
            if seen.compared == 0 {
                findings.inconclusive("no two nodes were observed at the same log position");
            }
            findings.figure("terms with a leader", seen.leaders.to_string());
            let log = format!("snapshot at {}, dropped up to {}", seen.snapshot, seen.purged);
            findings.figure("log", log);
            findings.checked("G1", format!("equal states at {} log positions", seen.compared));
            findings.checked("G8", format!("no vote went back in {} terms", seen.newest_term));
            findings.merge(seen.findings);
        }
        self.has_passed = findings.verdict() == Verdict::Holds;
        if !self.has_passed {
            recorded::write(self.processes.folder(), &self.evidence())?;
        }
        Ok(findings)
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        if !self.has_passed {
            self.processes.keep_folder();
            print!("{}", self.processes.tails());
            println!("  data and logs: {}", self.processes.folder().display());
        }
    }
}
