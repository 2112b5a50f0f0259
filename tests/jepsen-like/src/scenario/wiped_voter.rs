//! Tests G8: a voter loses its data and starts again under its old id. It must not vote a second
//! time, or count for entries that it has lost.
//!
//! In the first part, other nodes are available and reject it under load. The voter is a follower,
//! the leader, or node 1, which would create a new cluster if it knew of none. In the second part,
//! only a lagging node is available. The two nodes are a majority in number, but must not elect a
//! leader.

use super::Seed;
use crate::cluster::status;
use crate::toolkit::*;

/// Several elections can fail in this time.
const WITHOUT_LEADER: Duration = Duration::from_secs(6);
/// The log messages of the rejected node.
const ADVICE: [&str; 3] = [
    "must not come back under its old id",
    "brama cluster remove",
    "cluster.join",
];

/// The node that loses its data.
#[derive(Clone, Copy, Debug)]
enum Victim {
    Follower,
    Leader,
    First,
}

/// Delete the data of a voter: it is rejected under its old id
#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { seed }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    for victim in [Victim::Follower, Victim::Leader, Victim::First] {
        let found = under_load(victim, seed.seed).await;
        findings.merge(found.with_context(|| format!("{victim:?}"))?);
    }
    for wiped in [0, 1] {
        let found = with_lagging_node(wiped).await;
        findings.merge_failures(found.with_context(|| format!("node {} with a lagging node", wiped + 1))?);
    }
    findings.checked("G8", "a voter without its data was rejected, and never voted");
    Ok(findings)
}

async fn under_load(victim: Victim, seed: u64) -> Result<Findings> {
    let mut findings = Findings::default();
    let setup = Setup::random(20, seed).clients(6, Mix::Reports).writer();
    let cluster = setup.without_monitor().start().await?;
    sleep(Duration::from_secs(1)).await;
    cluster.wait_until_ready().await?;
    let leader = cluster.leader().await?;
    let wiped = match victim {
        Victim::Follower => others(leader)[0],
        Victim::Leader => leader,
        Victim::First => 0,
    };
    let from = cluster.clock.now();
    cluster.wipe(wiped).await?;
    expect_rejection(&cluster, wiped, &mut findings).await?;
    let gap = cluster.write_gap(from).await?;
    findings.limit("G12", &format!("{victim:?}: no write for"), gap, FAILOVER);
    cluster.finish(findings).await
}

/// A majority has acknowledged a write. Then one node of this majority is down, and the other one
/// loses its data. The remaining node does not have the write.
async fn with_lagging_node(wiped: usize) -> Result<Findings> {
    let mut findings = Findings::default();
    let cluster = Setup::plain(1).without_monitor().start().await?;
    cluster.wait_until_ready().await?;
    let [lagging, up_to_date] = others(wiped);
    cluster.kill(&[lagging]).await?;
    cluster.calls.write(up_to_date, &[0], "S").await?;
    cluster.kill(&[up_to_date]).await?;
    cluster.wipe(wiped).await?;

    cluster.node(lagging).start()?;
    cluster.status(lagging).await?;
    let election = cluster
        .processes
        .wait_for_leader(&cluster.connections, WITHOUT_LEADER);
    let (rejected, leader) = tokio::join!(expect_rejection(&cluster, wiped, &mut findings), election);
    rejected?;
    if leader.is_ok() {
        findings.broken("G8", "a leader was elected by a node without its data");
    }
    if let Err(error) = cluster.revive(&[up_to_date]).await {
        findings.broken("G8", format!("{error:#}"));
    }
    cluster.finish(findings).await
}

/// Starts the node. It must exit with an error and the advice, and not vote until then.
async fn expect_rejection(cluster: &TestCluster, position: usize, findings: &mut Findings) -> Result<()> {
    let (node, deadline) = (cluster.node(position), Instant::now() + TIMEOUT);
    node.start()?;
    while node.exit_status()?.is_none() && Instant::now() < deadline {
        let status = status(&cluster.connections, position).await;
        let term = status.map_or(0, |status| status.voted_term);
        findings.require(term == 0, "G8", || {
            format!(
                "node {} lost its data, and then voted in term {term}",
                node.spec.id
            )
        });
        sleep(Duration::from_millis(2)).await;
    }
    cluster.expect_exit(position, &ADVICE, findings).await
}
