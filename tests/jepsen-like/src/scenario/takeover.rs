//! Tests G4 and G5: the leader dies just before open periods end. The next leader ends each of them
//! once, and none early.

use crate::toolkit::*;

const EXPIRY: Duration = Duration::from_millis(2000);
/// The leader dies this long before the first period ends. An early election takes twice as long.
const MARGIN: Duration = Duration::from_millis(100);
const OPENINGS: usize = 10;

/// Let open periods end while the cluster has no leader
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 5)]
    times: u32,
}

pub(super) async fn run(Arguments { times }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let cluster = Setup::plain(OPENINGS).start().await?;
    for round in 1..=times {
        let leader = cluster.leader().await?;
        let death = Instant::now() + EXPIRY - MARGIN;
        let opened = cluster.open_all(0..OPENINGS, EXPIRY, Duration::ZERO).await?;
        tokio::time::sleep_until(death).await;
        cluster.kill(&[leader]).await?;
        if opened[0].ended(&cluster.ledger).is_some() {
            findings.missed("an opening ended before the leader died");
        }
        let (what, limit) = (format!("round {round}"), MaxDelay::all(FAILOVER));
        findings.merge(cluster.check_periods(&what, &opened, limit).await);
        if findings.verdict() == Verdict::Broken {
            return cluster.close(findings);
        }
        cluster.revive(&ALL).await?;
    }
    cluster.finish(findings).await
}
