//! Tests G12 and G8: nodes join and are removed while writes continue. A node that lost its data is
//! rejected under its old id.

use crate::toolkit::*;

/// The log message of a node that lost its data.
const REJECTED: &str = "must not come back under its old id";
pub(super) const REMOVED: &str = "removed from the cluster";

/// Add and remove nodes, and delete the data of nodes
#[derive(Args, Debug)]
pub struct Arguments;

pub(super) async fn run(_: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let mut cluster = Setup::plain(1).writer().without_monitor().start().await?;
    let from = cluster.clock.now();

    // A fourth node joins, and the leader is removed. That is node 3, because node 1 starts
    // differently without data, which is tested below.
    cluster.lead(2).await?;
    let fourth = join(&mut cluster).await?;
    cluster.remove(0, 2).await?;
    cluster.expect_exit(2, &[REMOVED], &mut findings).await?;
    cluster.wait_for_voters().await?;

    // Two nodes lose their data. Each is rejected, removed, and replaced by a node with a new id.
    for wiped in [1, 0] {
        cluster.wipe(wiped).await?;
        cluster.node(wiped).start()?;
        cluster.expect_exit(wiped, &[REJECTED], &mut findings).await?;
        cluster.remove(fourth, wiped).await?;
        join(&mut cluster).await?;
    }
    let gap = cluster.write_gap(from).await?;
    findings.limit("G12", "longest without a write", gap, FAILOVER);
    findings.checked("G12", "all three nodes were replaced, and writes continued");
    cluster.finish(findings).await
}

/// Starts a node that joins, and makes it a voter. Returns its position.
async fn join(cluster: &mut TestCluster) -> Result<usize> {
    let position = cluster.join_as_learner().await?;
    cluster.promote(position, position).await?;
    cluster.wait_for_voters().await?;
    Ok(position)
}
