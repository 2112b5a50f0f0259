//! Tests G3, G7 and G11 through the life of a service. Its replicas start without a cluster. Then
//! an empty cluster appears, its nodes die, another one replaces it, and the network is cut. At the
//! end the replicas get SIGTERM.
//!
//! Each replica is a process that uses `crates/client` ([`replica`]). It reaches the nodes through
//! proxies, so that its network can be cut. At the end of each step the replicas pause, so that
//! their counts can be compared with those of the cluster ([`checks`]).

mod checks;
mod processes;
mod replica;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use brama_client::{Client, Error, Policy};
use brama_harness::link::Link;

use self::checks::{
    Circuits, Record, Registered, check_calls, check_exits, check_outcomes, check_policies, check_streams,
};
use self::processes::Replicas;
pub use self::replica::service_replica;
use self::replica::{MARKERS, Owner, SCOPE};
use crate::cluster::Cluster;
use crate::rpc::Nodes;
use crate::toolkit::*;

/// How long nodes are dead. The clients then decide alone.
const OUTAGE: Duration = Duration::from_secs(4);
/// How long the replicas make calls after a fault. The dependency fails once in this time.
const WORK_TIME: Duration = Duration::from_millis(2500);
/// A stream delivers an event within this time. It notices after 15 s that its node is silent.
const STREAM_TIMEOUT: Duration = Duration::from_secs(30);
/// The outcomes of an outage are reported within this time after it.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);

/// Take the replicas of a service through every outage, from a start without a cluster to SIGTERM
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=100))]
    replicas: u32,
    /// How long the network is cut
    #[arg(long, default_value_t = 60)]
    seconds: u64,
}

/// A part of the script, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    WithoutCluster,
    ClusterAppeared,
    LeaderKilled,
    AllKilled,
    Replaced,
    NetworkCut,
    Terminated,
}

impl Step {
    /// Whether the clients had to decide alone.
    fn is_without_cluster(self) -> bool {
        matches!(self, Self::WithoutCluster | Self::AllKilled | Self::NetworkCut)
    }

    /// Whether the first cluster had been replaced.
    fn is_second_cluster(self) -> bool {
        self >= Self::Replaced
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::WithoutCluster => "without a cluster",
            Self::ClusterAppeared => "after an empty cluster appeared",
            Self::LeaderKilled => "after the death of the leader",
            Self::AllKilled => "after the death of all nodes",
            Self::Replaced => "after an empty cluster replaced the first one",
            Self::NetworkCut => "after the network was cut",
            Self::Terminated => "after SIGTERM",
        })
    }
}

pub(super) async fn run(Arguments { replicas, seconds }: Arguments) -> Result<Findings> {
    let mut script = Script::start(replicas).await?;
    script.play(Duration::from_secs(seconds)).await?;
    script.finish().await
}

struct Script {
    replicas: Replicas,
    count: u32,
    /// One in front of each node.
    links: Vec<Link>,
    /// Reads the circuits, without the proxies.
    operator: Client,
    nodes: Nodes,
    cluster: Cluster,
    records: Vec<Record>,
    findings: Findings,
}

impl Script {
    /// Starts the replicas, without a cluster.
    async fn start(count: u32) -> Result<Self> {
        // The first start finds free ports. Without their data, the nodes create new clusters.
        let cluster = Setup::default().start_nodes().await?;
        cluster.kill(&ALL).await?;
        for node in cluster.nodes() {
            std::fs::remove_dir_all(node.data_dir())?;
        }
        let addresses = cluster.addresses();
        let links: Vec<_> = addresses.iter().copied().map(Link::to).collect();
        let endpoints: Vec<_> = links.iter().map(|link| link.address().to_string()).collect();
        Ok(Self {
            replicas: Replicas::start(&endpoints, count)?,
            count,
            links,
            operator: Client::builder()
                .endpoints(addresses.iter().map(ToString::to_string))
                .timeout(TIMEOUT)
                .connect_lazy()?,
            nodes: cluster.connect()?,
            cluster,
            records: Vec::new(),
            findings: Findings::default(),
        })
    }

    /// Plays all steps except SIGTERM.
    async fn play(&mut self, cut: Duration) -> Result<()> {
        sleep(OUTAGE).await;
        let reports = self.replicas.pause(Duration::ZERO).await?;
        self.records.push(Record {
            step: Step::WithoutCluster,
            reports,
            circuits: None,
        });
        self.replicas.resume().await?;

        self.start_nodes().await?;
        self.end_step(Step::ClusterAppeared).await?;

        let leader = self.cluster.wait_for_leader(&self.nodes, TIMEOUT).await?;
        self.cluster.nodes()[leader].kill().await?;
        sleep(OUTAGE).await;
        self.start_nodes().await?;
        self.end_step(Step::LeaderKilled).await?;

        self.cluster.kill(&ALL).await?;
        sleep(OUTAGE).await;
        self.start_nodes().await?;
        self.end_step(Step::AllKilled).await?;

        self.cluster.kill(&ALL).await?;
        for node in self.cluster.nodes() {
            std::fs::rename(node.data_dir(), first_data(node))?;
        }
        self.start_nodes().await?;
        self.end_step(Step::Replaced).await?;

        progress::step(format!("the network is cut for {cut:?}"));
        self.links.iter().for_each(Link::freeze);
        sleep(cut).await;
        self.links.iter().for_each(Link::thaw);
        self.end_step(Step::NetworkCut).await
    }

    /// Starts the nodes that do not run.
    async fn start_nodes(&self) -> Result<()> {
        self.cluster.revive(&ALL)?;
        self.cluster.wait_until_ready(TIMEOUT).await
    }

    /// Lets the replicas work with the cluster, and compares the counts.
    async fn end_step(&mut self, step: Step) -> Result<()> {
        progress::step(format!("the replicas work {step}"));
        sleep(WORK_TIME).await;
        // Its registration is an event for all streams.
        let marker = format!("{step:?}");
        let circuit = self.operator.scoped(MARKERS, marker.as_str());
        circuit.register_with(Policy::new()).await?;
        let dead = self.replicas.wait_for_marker(&marker, STREAM_TIMEOUT).await;
        check_streams(step, &dead, STREAM_TIMEOUT, &mut self.findings);

        let reports = self.replicas.pause(FLUSH_TIMEOUT).await?;
        let circuits = Some(self.circuits().await?);
        self.replicas.resume().await?;
        self.records.push(Record {
            step,
            reports,
            circuits,
        });
        Ok(())
    }

    /// Ends the replicas, and checks the whole run.
    async fn finish(mut self) -> Result<Findings> {
        progress::step("the replicas get SIGTERM");
        sleep(WORK_TIME).await;
        let exits = self.replicas.terminate(TIMEOUT).await?;
        check_exits(&exits, &mut self.findings);
        self.records.push(Record {
            step: Step::Terminated,
            reports: exits.reports,
            circuits: Some(self.circuits().await?),
        });

        progress::step("the first cluster starts again, for its totals");
        self.cluster.kill(&ALL).await?;
        for node in self.cluster.nodes() {
            std::fs::remove_dir_all(node.data_dir())?;
            std::fs::rename(first_data(node), node.data_dir())?;
        }
        self.start_nodes().await?;
        let first = self.circuits().await?;

        let mut findings = self.findings;
        check_calls(&self.records, self.count, &mut findings);
        check_policies(&self.records, &mut findings);
        check_outcomes(&self.records, &first, self.count, &mut findings);
        findings.checked("G7", "each stream delivered an event after each step");
        if findings.verdict() == Verdict::Broken {
            println!("  logs of the nodes: {}", self.cluster.folder().display());
            self.cluster.keep_folder();
        }
        Ok(findings)
    }

    /// The circuits of the service in the cluster.
    async fn circuits(&self) -> Result<Circuits> {
        let mut circuits = BTreeMap::new();
        let replicas = (1..=self.count).map(Owner::Replica);
        for owner in std::iter::once(Owner::AllReplicas).chain(replicas) {
            let circuit = self.operator.scoped(SCOPE, owner.identifier());
            let registered = match circuit.status().await {
                Ok(status) => Some(Registered {
                    totals: status.totals,
                    policy: circuit.config().await?.own,
                }),
                Err(Error::NotFound { .. }) => None,
                Err(error) => return Err(error).context("cannot read a circuit"),
            };
            circuits.insert(owner, registered);
        }
        Ok(circuits)
    }
}

/// The folder for a node's data of the first cluster, after that was replaced.
fn first_data(node: &Node) -> PathBuf {
    node.spec.folder.join("data-of-the-first-cluster")
}
