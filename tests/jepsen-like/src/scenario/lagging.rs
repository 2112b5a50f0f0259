//! Tests G1 and G3: a follower is down until the log has dropped the entries that it needs, so it
//! receives a snapshot. Then it has the complete state: it can lead, and serve all events from the
//! oldest one.

use super::Seed;
use crate::toolkit::*;

/// Let a follower fall behind until it needs a snapshot: then it has the complete state
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 3)]
    times: u32,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { times, seed }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let setup = Setup::random(10, seed.seed).short_log(60, 150);
    let cluster = setup.clients(4, Mix::Reports).start().await?;
    for _ in 0..times {
        if let Err(error) = play_round(&cluster, &mut findings).await {
            // A node exits if it finds that its state differs from that of the cluster.
            let ended = cluster
                .processes
                .nodes()
                .iter()
                .find_map(|node| node.check().err());
            findings.broken("G1", format!("{:#}", ended.ok_or(error)?));
        }
        if findings.verdict() == Verdict::Broken {
            return cluster.close(findings);
        }
    }
    findings.figure("followers that received a snapshot", times.to_string());
    findings.checked("G3", "a leader that received a snapshot recognizes older batches");
    cluster.finish(findings).await
}

/// A follower needs a snapshot. Then it leads, and a client sends an older batch again.
async fn play_round(cluster: &TestCluster, findings: &mut Findings) -> Result<()> {
    let leader = cluster.leader().await?;
    let [follower, _] = others(leader);
    let mut old = cluster.calls.batch(&[0], "S");
    let first = cluster.calls.report(leader, &mut old).await?;
    cluster.kill(&[follower]).await?;
    cluster.revive_from_snapshot(follower).await?;
    findings.merge(cluster.reread([follower]).await);
    cluster.lead(follower).await?;
    findings.merge(cluster.calls.resend(leader, &old, &first).await);
    Ok(())
}
