//! Tests G1, G3 and G7: a cluster of the previous release is upgraded under load. One node after
//! the other gets the new build. Two nodes then go back to the old build, and forward again. When
//! all nodes run the new build, the feature level is raised if that build has a newer one, and all
//! nodes restart with encryption, which their clients do not have yet.
//!
//! | module | content |
//! | --- | --- |
//! | this one | replaces the nodes; after each one, all nodes compare their states |
//! | `refusals` | commands that are rejected when they are applied: the state hash covers this |
//! | `old_clients` | `brama events` and `brama watch` of the old release, which follow all events |
//! | `level` | raises the feature level, and starts the old release on newer data |
//!
//! The new build must not write data that the old one cannot read, and must compute the same state
//! from the same log. Otherwise a node exits or takes itself out of service. Clients must lose
//! nothing.

mod level;
mod old_clients;
mod refusals;

use std::path::PathBuf;

use brama_harness::certificates::Certificates;
use brama_harness::processes::find_binary;

use self::level::{Operator, expect_old_release_rejects};
use self::old_clients::OldClients;
use self::refusals::Refusals;
use super::Seed;
use crate::cluster::CLUSTER_NAME;
use crate::toolkit::*;

const CIRCUITS: usize = 16;
/// In a long mixed phase, the old and the new build lead in turn for this time.
const LEADER_TURN: Duration = Duration::from_secs(60);
/// The interval of the writes that measure gaps.
const WRITE_INTERVAL: Duration = Duration::from_millis(20 * SLOWDOWN);
/// Four times the longest election timeout, more than a planned change of the leader may take.
const MAX_WRITE_GAP: Micros = 12_000_000;
/// A node that takes itself out of service exits within this time.
const EXIT_TIMEOUT: Duration = Duration::from_secs(15);
/// A file in the data directory of a node that has taken itself out of service.
const OUT_OF_SERVICE: &str = "out-of-service.txt";
/// Limits the size of snapshots that the builds send to each other.
const KEPT_EVENTS: i64 = 20_000;
/// The entries between snapshots.
const SNAPSHOT_EVERY: i64 = 300 / SLOWDOWN.cast_signed();
/// The entries that the log keeps. A node that needs a snapshot stays down for more than these.
const KEPT_ENTRIES: i64 = 750 / SLOWDOWN.cast_signed();

/// Upgrade a cluster from the previous release under load, half way back, and forward again
#[derive(Args, Debug)]
pub struct Arguments {
    /// The `brama` binary of that release (scripts/faults builds it)
    #[arg(long, value_name = "PATH")]
    old_binary: PathBuf,
    /// Minimum time between two steps
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Time with one new node of three, and again with two
    #[arg(long, value_name = "MINUTES")]
    mixed_minutes: Option<u64>,
    #[command(flatten)]
    seed: Seed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Build {
    Old,
    New,
}

/// The replacement of the build on one node.
struct Step {
    to: Build,
    order: Order,
    /// The node stays down until the log has dropped entries that it needs. Then it receives a
    /// snapshot from the build of the leader.
    needs_snapshot: bool,
}

const fn step(to: Build, order: Order, needs_snapshot: bool) -> Step {
    Step {
        to,
        order,
        needs_snapshot,
    }
}

/// All nodes forward, two nodes back, and forward again.
const STEPS: [Step; 7] = [
    step(Build::New, Order::LeaderLast, true),
    step(Build::New, Order::LeaderLast, false),
    step(Build::New, Order::LeaderLast, false),
    step(Build::Old, Order::LeaderFirst, false),
    step(Build::Old, Order::LeaderLast, true),
    step(Build::New, Order::LeaderFirst, false),
    step(Build::New, Order::LeaderLast, false),
];

pub(super) async fn run(arguments: Arguments) -> Result<Findings> {
    let options = &arguments;
    let new = find_binary()?;
    let mut setup = Setup::random(CIRCUITS, options.seed.seed)
        // A planned change of the leader needs no election.
        .elections_after(2)
        .short_log(SNAPSHOT_EVERY, KEPT_ENTRIES)
        .set("limits", "max_events", KEPT_EVENTS);
    setup.nodes.binary = Some(options.old_binary.clone());
    let cluster = setup
        .clients(4, Mix::Everything)
        .writer_every(WRITE_INTERVAL)
        .start()
        .await?;
    let mut upgrade = Upgrade {
        options,
        operator: Operator::new(&new),
        new,
        builds: vec![Build::Old; cluster.connections.len()],
        findings: Findings::default(),
    };
    let played = upgrade.play(&cluster).await;
    let mut findings = upgrade.findings;
    let Err(error) = played else {
        return cluster.finish_with_all_checks(findings).await;
    };
    // A node that left the cluster may be the reason.
    let left = nodes_that_left(&cluster).await;
    if left.is_empty() {
        return Err(error);
    }
    for what in left {
        findings.broken("G1", what);
    }
    Ok(findings)
}

struct Upgrade<'a> {
    options: &'a Arguments,
    new: PathBuf,
    operator: Operator,
    /// The current build of each node.
    builds: Vec<Build>,
    findings: Findings,
}

impl Upgrade<'_> {
    async fn play(&mut self, cluster: &TestCluster) -> Result<()> {
        let level = cluster.status(0).await?.feature_level;
        let refusals = Refusals::start(cluster, level, self.options.seed.seed)?;
        let old_clients = OldClients::start(&self.options.old_binary, cluster)?;
        progress::step("all nodes run the old release");
        self.continue_load(cluster, self.options.seconds).await?;

        let has_command = self.operator.can_upgrade().await?;
        let mut can_upgrade = has_command;
        for (number, step) in STEPS.iter().enumerate() {
            self.replace(cluster, step).await?;
            if number == 0 {
                // A release can have the level of the one before it.
                let new = self.positions(|build| build == Build::New)[0];
                can_upgrade &= cluster.status(new).await?.newest_feature_level > level;
            }
            let is_first_mix = number < 2;
            let mixed = self.options.mixed_minutes.filter(|_| is_first_mix);
            self.continue_load(
                cluster,
                mixed.map_or(self.options.seconds, |minutes| 60 * minutes),
            )
            .await?;
            if can_upgrade && step.to == Build::Old {
                self.try_to_raise_too_early(cluster).await?;
            }
        }
        if can_upgrade {
            refusals.prepare_for_level_2().await;
            self.raise(cluster).await?;
        }
        if has_command {
            self.restart_all(cluster).await?;
        } else {
            self.findings
                .inconclusive("this build has no `cluster upgrade`, so the feature level was not raised");
        }

        cluster.load.stop().await;
        refusals.end(&mut self.findings).await?;
        old_clients.end(cluster, &mut self.findings).await?;
        check_clients(&cluster.history.ops(), "G3", &mut self.findings);
        self.findings
            .checked("G1", "old and new nodes had equal states after each replacement");
        if can_upgrade {
            // By now, snapshots also contain data of the new level.
            self.start_old_release(cluster).await?;
            self.findings.checked(
                "upgrade",
                "the level is not raised while a member does not support it; afterwards, the old release rejects the data with advice to upgrade",
            );
        }
        Ok(())
    }

    /// Stops a node, and starts it with another build.
    async fn replace(&mut self, cluster: &TestCluster, step: &Step) -> Result<()> {
        let leader = cluster.leader().await?;
        let waiting: Vec<usize> = self.positions(|build| build != step.to);
        let position = next_node(&waiting, leader, step.order);
        let node = cluster.node(position);
        let build = match step.to {
            Build::Old => &self.options.old_binary,
            Build::New => &self.new,
        };
        progress::step(format!("node {} gets the {:?} build", node.spec.id, step.to).to_lowercase());
        node.install(build);
        self.restart(cluster, position, step.needs_snapshot).await?;
        self.builds[position] = step.to;
        Ok(())
    }

    async fn restart(&mut self, cluster: &TestCluster, position: usize, needs_snapshot: bool) -> Result<()> {
        let from = cluster.clock.now();
        cluster.terminate(position, 10_000_000, &mut self.findings).await;
        if needs_snapshot {
            cluster.revive_from_snapshot(position).await?;
        }
        cluster.revive(&ALL).await?;
        let (what, gap) = (
            format!("node {}: no write for", position + 1),
            cluster.write_gap(from).await?,
        );
        self.findings.limit("G12", &what, gap, MAX_WRITE_GAP);
        Ok(())
    }

    /// Continues the load for this time, and until all nodes have compared their states. If there
    /// are two builds, both lead in turn.
    async fn continue_load(&self, cluster: &TestCluster, seconds: u64) -> Result<()> {
        let duration = Duration::from_secs(seconds);
        let until = Instant::now() + duration;
        let mut leaders: Vec<usize> = [Build::Old, Build::New]
            .into_iter()
            .filter_map(|build| self.positions(|other| other == build).first().copied())
            .collect();
        if leaders.len() == 1 {
            leaders = vec![cluster.leader().await?];
        }
        loop {
            for leader in &leaders {
                cluster.lead(*leader).await?;
                let turn = Instant::now() + (duration / u32::try_from(leaders.len())?).min(LEADER_TURN);
                wait_for_comparisons(cluster).await?;
                tokio::time::sleep_until(turn).await;
            }
            if Instant::now() >= until {
                return Ok(());
            }
            leaders.reverse();
        }
    }

    async fn try_to_raise_too_early(&mut self, cluster: &TestCluster) -> Result<()> {
        let old = self.positions(|build| build == Build::Old);
        let new = self.positions(|build| build == Build::New);
        for leader in [old[0], new[0]] {
            cluster.lead(leader).await?;
            self.operator
                .expect_rejection(cluster, new[0], &old, &mut self.findings)
                .await?;
        }
        Ok(())
    }

    async fn raise(&mut self, cluster: &TestCluster) -> Result<()> {
        progress::step("the feature level is raised");
        let level = self.operator.raise(cluster, &mut self.findings).await?;
        self.findings.figure("feature level", level.to_string());
        // So far, only the log contains data of the new level.
        self.start_old_release(cluster).await?;
        self.continue_load(cluster, self.options.seconds).await
    }

    /// Restarts each node, so that it reads data of both levels. With `security.mode = "migrate"`,
    /// the other nodes and all clients still connect without encryption.
    async fn restart_all(&mut self, cluster: &TestCluster) -> Result<()> {
        progress::step("all nodes are restarted, with encryption");
        let folder = cluster.processes.folder().join("certificates");
        let certificates = Certificates::of_cluster(CLUSTER_NAME, folder);
        for position in 0..cluster.connections.len() {
            let spec = &cluster.node(position).spec;
            let mut config: toml::Table = std::fs::read_to_string(spec.config_path())?.parse()?;
            certificates.secure(&mut config, spec.id, "migrate");
            std::fs::write(spec.config_path(), toml::to_string(&config)?)?;
            self.restart(cluster, position, position == 0).await?;
        }
        self.continue_load(cluster, self.options.seconds).await
    }

    /// Kills all nodes, and starts the old release on copies of their data. While no node runs,
    /// this cannot affect the cluster. Then all nodes start again.
    async fn start_old_release(&mut self, cluster: &TestCluster) -> Result<()> {
        progress::step("the old release is started on copies of the data");
        cluster.kill(&ALL).await?;
        for node in cluster.processes.nodes() {
            expect_old_release_rejects(&self.options.old_binary, node, &mut self.findings).await?;
        }
        cluster.revive(&ALL).await
    }

    fn positions(&self, wanted: impl Fn(Build) -> bool) -> Vec<usize> {
        let all = self.builds.iter().enumerate();
        all.filter(|(_, build)| wanted(**build))
            .map(|(position, _)| position)
            .collect()
    }
}

/// Waits until each node has compared both hashes with the other nodes, at log positions after the
/// current ones, without a difference.
async fn wait_for_comparisons(cluster: &TestCluster) -> Result<()> {
    let newest = cluster.status(cluster.leader().await?).await?.last_log_index;
    let has_compared = |status: &v1::ClusterStatusResponse| {
        let agreement = status.agreement.unwrap_or_default();
        let others = status.members.iter().filter_map(|member| member.compared);
        let equal = others.filter(|compared| compared.equal && compared.log_index > newest);
        equal.count() == 2 && agreement.differences == 0 && agreement.content_log_index > newest
    };
    cluster.wait_for_all("finds equal states", has_compared).await
}

/// Returns the nodes that took themselves out of service, or exited. Waits some time for nodes that
/// are about to do so.
async fn nodes_that_left(cluster: &TestCluster) -> Vec<String> {
    let deadline = Instant::now() + EXIT_TIMEOUT;
    loop {
        let mut left = Vec::new();
        for node in cluster.processes.nodes() {
            let id = node.spec.id;
            if let Ok(note) = std::fs::read_to_string(node.data_dir().join(OUT_OF_SERVICE)) {
                left.push(format!("node {id} took itself out of service: {note}"));
            } else if let Ok(Some(status)) = node.exit_status()
                && !status.success()
            {
                left.push(format!("node {id} exited ({status}):\n{}", node.log_tail(5)));
            }
        }
        if !left.is_empty() || Instant::now() > deadline {
            return left;
        }
        sleep(Duration::from_millis(100)).await;
    }
}
