//! Tests G7: one node starts again while the others are down. It shows nothing older than it showed
//! before, or does not answer.

use tokio::time::timeout_at;

use crate::toolkit::*;

const WRITES: u64 = 30;
/// The time for which the lone node is polled.
const POLL_TIME: Duration = Duration::from_secs(4);

/// Restart one node alone: it returns nothing older than before
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 3)]
    times: u32,
}

pub(super) async fn run(Arguments { times }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let cluster = Setup::plain(1).start().await?;
    let (mut failed, mut answered) = (0, 0);
    for alone in ALL.into_iter().cycle().take(times as usize) {
        for _ in 0..WRITES {
            cluster.calls.write(alone, &[0], "S").await?;
        }
        let newest = cluster.calls.read(alone, 0).await?.at;
        cluster.kill(&ALL).await?;
        cluster.node(alone).start()?;
        cluster.status(alone).await?;
        let until = Instant::now() + POLL_TIME;
        while let Ok(read) = timeout_at(until, cluster.calls.read_local_once(alone, 0)).await {
            match read.map(|shown| shown.at) {
                Ok(at) if at < newest => findings.broken(
                    "G7",
                    format!("a node showed revision {newest}, and {at} after a restart"),
                ),
                Ok(_) => answered += 1,
                Err(_) => failed += 1,
            }
            sleep(Duration::from_millis(50)).await;
        }
        if let Err(error) = cluster.revive(&ALL).await {
            findings.broken("G8", format!("{error:#}"));
        }
    }
    findings.figure(
        "reads of a lone node",
        format!("{answered} answered, {failed} failed"),
    );
    findings.checked("G7", "a restarted node shows nothing older than before");
    cluster.finish(findings).await
}
