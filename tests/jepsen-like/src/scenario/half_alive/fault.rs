//! The faults of the cluster, and the proof that they had an effect.

use std::fmt;

use brama_harness::process_stats::is_paused;
use clap::ValueEnum;

use crate::links::{Links, Shape};
use crate::lossy::LossyDisk;
use crate::toolkit::*;

/// Just below the default time after which a node calls its disk slow.
const SLOW_SYNC: Duration = Duration::from_millis(900);
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(200);
const CHOKED_ROUND_TRIP: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Case {
    /// All disks are full, and then the journals
    FullDisks,
    /// The disks of both followers refuse each write
    FullFollowers,
    /// The disks of the leader and of a follower refuse each write
    FullLeader,
    /// The disks of both followers end no sync
    HungFollowers,
    /// The disks of the leader and of a follower end no sync
    HungLeader,
    /// Each sync of the leader and of a follower takes 0.9 s
    SlowDisks,
    /// The leader gets SIGSTOP
    PausedLeader,
    /// Both followers are killed
    LostMajority,
    /// A round trip between nodes takes 200 ms
    SlowLinks,
    /// A round trip between nodes takes 2 s
    ChokedLinks,
}

impl Case {
    /// Adds the disks or the proxies that the fault needs.
    pub(super) fn prepare(self, mut setup: Setup) -> Setup {
        match self {
            Self::PausedLeader | Self::LostMajority => {}
            Self::SlowLinks | Self::ChokedLinks => setup.nodes.proxies = true,
            _ => setup = setup.lossy_disks(),
        }
        setup
    }

    /// Whether the cluster is sure to commit nothing during the fault.
    pub(super) fn stops_commits(self) -> bool {
        !matches!(
            self,
            Self::SlowDisks | Self::PausedLeader | Self::SlowLinks | Self::ChokedLinks
        )
    }

    /// The positions of the nodes with the fault.
    fn nodes(self, leader: usize) -> Vec<usize> {
        match self {
            Self::FullDisks | Self::SlowLinks | Self::ChokedLinks => ALL.into(),
            Self::FullFollowers | Self::HungFollowers | Self::LostMajority => others(leader).into(),
            Self::FullLeader | Self::HungLeader | Self::SlowDisks => vec![leader, others(leader)[0]],
            Self::PausedLeader => vec![leader],
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// A fault that lasts.
pub(super) struct Injected {
    case: Case,
    nodes: Vec<usize>,
    disks: FaultyDisks,
}

impl Injected {
    /// `delay` replaces the time of a slow sync or round trip.
    pub(super) async fn begin(case: Case, cluster: &TestCluster, delay: Option<Duration>) -> Result<Self> {
        let leader = cluster.leader().await?;
        let nodes = case.nodes(leader);
        let disks = FaultyDisks::of(cluster, &nodes);
        let delay_links = |usual| {
            let links = cluster.processes.links().context("no proxies")?;
            links.set_all(Shape::round_trip(delay.unwrap_or(usual)));
            anyhow::Ok(())
        };
        match case {
            Case::FullDisks => {
                disks.each(LossyDisk::fill);
                fill_journals(cluster, leader).await?;
            }
            Case::FullFollowers | Case::FullLeader => disks.each(LossyDisk::fill_copy_on_write),
            Case::HungFollowers | Case::HungLeader => disks.hang(),
            Case::SlowDisks => disks.each(|disk| disk.slow_fsync(delay.unwrap_or(SLOW_SYNC))),
            Case::PausedLeader => cluster.pause(leader).await?,
            Case::LostMajority => cluster.kill(&nodes).await?,
            Case::SlowLinks => delay_links(SLOW_ROUND_TRIP)?,
            Case::ChokedLinks => delay_links(CHOKED_ROUND_TRIP)?,
        }
        Ok(Self { case, nodes, disks })
    }

    /// Ends the fault, and waits until the cluster is ready. Returns the effect that the fault had.
    pub(super) async fn end(self, cluster: &TestCluster) -> Result<Option<String>> {
        let links = cluster.processes.links();
        let nodes = || self.nodes.iter().map(|node| cluster.node(*node));
        let (count, of) = match self.case {
            Case::PausedLeader => {
                let paused = nodes().filter_map(Node::pid).filter(|pid| is_paused(*pid));
                (paused.count() as u64, "paused node")
            }
            Case::LostMajority => (nodes().filter(|node| !node.is_up()).count() as u64, "dead nodes"),
            Case::SlowLinks | Case::ChokedLinks => (links.map_or(0, Links::held_back), "delayed chunks"),
            _ => (
                self.disks.fewest_hits(),
                "or more refused or delayed requests on each disk",
            ),
        };
        drop(self.disks);
        if let Some(links) = links {
            links.set_all(Shape::Clean);
        }
        cluster.revive(&self.nodes).await?;
        Ok((count > 0).then(|| format!("{count} {of}")))
    }
}

/// A node with a full disk accepts entries for as long as its journal has room.
async fn fill_journals(cluster: &TestCluster, through: usize) -> Result<()> {
    let is_full = async || {
        if cluster.calls.write_ballast_once(through).await {
            return false;
        }
        // On a busy machine, writes also fail because they are slow.
        let written = cluster.calls.fill_log_once(through).await;
        written.is_err_and(|failure| failure.refusal().is_some())
    };
    wait("the journals are full", is_full).await
}
