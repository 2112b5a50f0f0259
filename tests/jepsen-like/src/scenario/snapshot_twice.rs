//! Tests G1, G3 and G7: a follower is down until it needs a snapshot. It is killed while it
//! receives the snapshot, needs another one, and then a third. At the end it has the same sessions,
//! events and state as the other nodes.
//!
//! A snapshot must contain the sessions: a batch that is sent again through this node must not
//! count twice, also if the node leads. It must contain the events: a subscriber that resumes on
//! this node must see no gap. An interrupted install must leave nothing behind.

use super::Seed;
use crate::toolkit::*;

/// Reports of up to 870 KiB make snapshots large, so that they take some time to arrive.
const LONG_REPORTS: usize = 12 / SLOWDOWN as usize;
/// The install may be complete before the kill. Then try again.
const TRIES: usize = 8;
/// Complete installs of each follower, after the interrupted one.
const COMPLETE_INSTALLS: usize = 2;

/// Kill a follower while it receives a snapshot, then make it need two more
#[derive(Args, Debug)]
pub struct Arguments {
    /// Rounds with each follower
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { rounds, seed }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let mut rng = StdRng::seed_from_u64(seed.seed);
    let cluster = Setup::random(12, seed.seed)
        .short_log(50, 10)
        .writer()
        .start()
        .await?;
    // Events keep the metadata of reports.
    cluster.send_long_reports(LONG_REPORTS).await?;
    for number in 0..2 * rounds as usize {
        let follower = others(cluster.leader().await?)[number % 2];
        one(&cluster, follower, &mut rng, &mut findings).await?;
    }
    findings.checked(
        "G3",
        format!("{} followers got a session from a snapshot", 2 * rounds),
    );
    findings.checked("G7", "subscribers resumed on these followers without a gap");
    cluster.finish(findings).await
}

async fn one(
    cluster: &TestCluster,
    follower: usize,
    rng: &mut StdRng,
    findings: &mut Findings,
) -> Result<()> {
    let calls = &cluster.calls;
    // All nodes know the session. The next batch is reported while the follower is down, so only
    // the snapshot contains it.
    let mut batch = calls.batch(&[0, 1], "S");
    calls.report(follower, &mut batch).await?;
    let cursor = async || newest_cursor(&cluster.connections, follower).await.ok();
    let (cursor, after) = wait_for("a cursor", cursor).await?;
    cluster.kill(&[follower]).await?;
    let mut batch = batch.next(&[0, 1, 2], "SF");
    let first = calls.report(others(follower)[0], &mut batch).await?;

    if !interrupt_install(cluster, follower, rng).await? {
        findings.missed(format!("no install of node {} was interrupted", follower + 1));
    }
    for _ in 0..COMPLETE_INSTALLS {
        cluster.revive_from_snapshot(follower).await?;
        cluster.kill(&[follower]).await?;
    }
    cluster.revive(&ALL).await?;

    // Send the batch again: to the follower, and to all nodes while the follower leads.
    findings.merge(calls.resend(follower, &batch, &first).await);
    cluster.lead(follower).await?;
    for node in ALL {
        findings.merge(calls.resend(node, &batch, &first).await);
    }
    let newest = calls.report(follower, &mut batch.next(&[3], "F")).await?.revision;
    let read = read_after(&cluster.connections, follower, cursor, newest - after).await;
    findings.merge(read.check(after + 1..=newest));
    Ok(())
}

/// Starts the node, and kills it when a part of a snapshot has arrived. Returns false if the
/// install was complete each time.
async fn interrupt_install(cluster: &TestCluster, position: usize, rng: &mut StdRng) -> Result<bool> {
    let node = cluster.node(position);
    for _ in 0..TRIES {
        cluster.wait_for_purge().await?;
        let (before, deadline) = (logged(node, INSTALLED), Instant::now() + TIMEOUT);
        node.start()?;
        while !has_part(node)? && logged(node, INSTALLED) == before {
            ensure!(Instant::now() < deadline, "the node receives no snapshot");
            sleep(Duration::from_millis(SLOWDOWN)).await;
        }
        sleep(Duration::from_millis(rng.random_range(0..10))).await;
        node.kill().await?;
        if logged(node, INSTALLED) == before {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the node has a part of a snapshot.
fn has_part(node: &Node) -> Result<bool> {
    let mut files = std::fs::read_dir(node.data_dir().join("snapshots"))?.flatten();
    Ok(files.any(|file| {
        file.path().extension() == Some("tmp".as_ref()) && file.metadata().is_ok_and(|file| file.len() > 0)
    }))
}
