//! Describes what a scenario starts with: three nodes, their circuits, and the load.

use super::*;
use crate::circuits::{Circuits, Opening, Spec, name, policy_of};
use crate::cluster::{Cluster, ClusterOptions};

/// Nodes, circuits and load. Circuits get their positions in the order in which they are added.
#[derive(Default)]
pub(crate) struct Setup {
    pub(crate) nodes: ClusterOptions,
    pub(crate) circuits: Circuits,
    pub(super) seed: u64,
    /// Their number, their operations, and the number of their circuits.
    pub(super) clients: Option<(u32, Mix, usize)>,
    pub(super) write_interval: Option<Duration>,
    pub(super) open_time: Option<Duration>,
    pub(super) loses_votes: bool,
    pub(super) has_fake_clocks: bool,
}

impl Setup {
    /// Circuits with random policies. The seed also decides what clients and faults do.
    pub(crate) fn random(circuits: usize, seed: u64) -> Self {
        Self {
            circuits: Circuits::random(circuits, &mut StdRng::seed_from_u64(seed)),
            seed,
            ..Self::default()
        }
    }

    /// Circuits as of [`Setup::plain_circuits`].
    pub(crate) fn plain(circuits: usize) -> Self {
        Self::default().plain_circuits(circuits)
    }

    /// Adds circuits that five failures open for ten minutes.
    pub(crate) fn plain_circuits(self, count: usize) -> Self {
        self.circuits(count, 5, Duration::from_secs(600))
    }

    /// Adds circuits that no failures open.
    pub(crate) fn closed_circuits(self, count: usize) -> Self {
        self.circuits(count, u32::MAX, TIMEOUT)
    }

    /// Adds circuits that this number of failures opens for this time.
    pub(crate) fn circuits(mut self, count: usize, max_attempts: u32, expiry: Duration) -> Self {
        let opening = Opening::Fixed(micros(expiry) / 1000);
        let spec = |index| Spec {
            name: name(index),
            policy: v1::Policy {
                max_attempts: Some(max_attempts),
                ..policy_of(opening)
            },
            opening,
            max_probes: 1,
        };
        self.circuits
            .extend((self.circuits.len()..).take(count).map(spec));
        self
    }

    /// Adds clients. They use only the circuits that were added before.
    pub(crate) fn clients(mut self, count: u32, mix: Mix) -> Self {
        self.clients = Some((count, mix, self.circuits.len()));
        self
    }

    /// Adds a [`SteadyWriter`].
    pub(crate) fn writer(self) -> Self {
        self.writer_every(Duration::from_millis(10 * SLOWDOWN))
    }

    pub(crate) fn writer_every(mut self, interval: Duration) -> Self {
        self.write_interval = Some(interval);
        self
    }

    /// Adds circuits that are opened in turn for this time. No circuits may follow them.
    pub(crate) fn open_periods(mut self, duration: Duration) -> Self {
        self.open_time = Some(duration);
        self.plain_circuits(OPENED_CIRCUITS)
    }

    /// Sets a key in the configuration of all nodes.
    pub(crate) fn set(
        mut self,
        section: &'static str,
        key: &'static str,
        value: impl Into<toml::Value>,
    ) -> Self {
        self.nodes.settings.push((section, key, value.into()));
        self
    }

    /// Makes snapshots and comparisons of states frequent. The log must keep more entries than
    /// arrive while a snapshot is sent, or a lagging node never catches up.
    pub(crate) fn short_log(self, snapshot_every: i64, keep_entries: i64) -> Self {
        self.set("raft", "snapshot_every", snapshot_every)
            .set("raft", "keep_entries", keep_entries)
            .set("raft", "compare_interval", "1s")
    }

    /// Sets the shortest election timeout.
    pub(crate) fn elections_after(self, seconds: u64) -> Self {
        self.set("raft", "election_timeout_min", format!("{seconds}s"))
            .set("raft", "election_timeout_max", format!("{}s", seconds + 1))
    }

    /// Keeps a busy machine from causing elections. The leader must not die or change.
    pub(crate) fn stable_leader(self) -> Self {
        self.elections_after(25)
    }

    /// Gives each node an ext4 image.
    pub(crate) fn disks(mut self, mib: u32) -> Self {
        self.nodes.disk_mib = Some(mib);
        self
    }

    pub(crate) fn lossy_disks(mut self) -> Self {
        self.nodes.lossy_mib = Some(1024);
        self
    }

    /// Gives each node a wall clock that can be made wrong.
    pub(crate) fn fake_clocks(mut self) -> Self {
        self.has_fake_clocks = true;
        self
    }

    /// Leaves out the monitor of states and votes, because the scenario destroys data.
    pub(crate) fn without_monitor(mut self) -> Self {
        self.loses_votes = true;
        self
    }

    pub(crate) async fn start(self) -> Result<TestCluster> {
        TestCluster::start(self).await
    }

    /// Starts only the nodes, for scenarios that record no history.
    pub(crate) async fn start_nodes(self) -> Result<Cluster> {
        Cluster::start(self.nodes).await
    }
}
