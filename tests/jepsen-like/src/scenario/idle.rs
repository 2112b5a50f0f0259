//! Tests G4 and G5: open periods end on time, even if nothing is written for a while, the followers
//! are restarted one by one, and the leader then dies.
//!
//! A restarted node that has received no entry must not continue its clock from the newest entry on
//! its disk. Otherwise each open period is longer by the time without writes.

use crate::toolkit::*;

/// Open periods that end at about the same time, in milliseconds after the idle time.
const GROUPS: [(&str, u64, MaxDelay); 3] = [
    ("due before the leader dies", 10_000, MaxDelay::ON_TIME),
    ("due as it dies", 12_300, MaxDelay::all(FAILOVER)),
    ("due under the next one", 18_000, MaxDelay::ON_TIME),
];
/// Open periods in each group.
const GROUP_SIZE: usize = 5;
/// From the end of the idle time to the death of the leader. The followers are restarted in this
/// time.
const RESTART_TIME: Duration = Duration::from_secs(12);
/// A leader with armed timers writes the time to the log, at most once a second.
const MAX_ENTRIES_PER_SECOND: u64 = 2;

/// Leave the log idle, restart followers, then kill the leader: open periods end on time
#[derive(Args, Debug)]
pub struct Arguments {
    /// Time without writes
    #[arg(long, default_value_t = 60)]
    seconds: u64,
}

pub(super) async fn run(Arguments { seconds }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let idle_time = Duration::from_secs(seconds);
    let cluster = Setup::plain(GROUPS.len() * GROUP_SIZE).start().await?;
    let death = Instant::now() + idle_time + RESTART_TIME;
    let mut opened = Vec::new();
    for (number, (_, due_ms, _)) in GROUPS.into_iter().enumerate() {
        let circuits = number * GROUP_SIZE..(number + 1) * GROUP_SIZE;
        let duration = idle_time + Duration::from_millis(due_ms);
        opened.push(cluster.open_all(circuits, duration, Duration::ZERO).await?);
    }

    let leader = cluster.leader().await?;
    let before = cluster.status(leader).await?.last_log_index;
    sleep(idle_time).await;
    let entries = cluster
        .status(leader)
        .await?
        .last_log_index
        .saturating_sub(before);
    findings.figure(
        format!("entries in {idle_time:?} without calls"),
        entries.to_string(),
    );
    if entries > MAX_ENTRIES_PER_SECOND * seconds {
        findings.missed("the log was not idle");
    }

    // Restart the nodes that have received the time, except the leader.
    for follower in others(leader) {
        cluster.kill(&[follower]).await?;
        cluster.revive(&ALL).await?;
    }
    tokio::time::sleep_until(death).await;
    let (last_leader, killed) = (cluster.leader().await?, cluster.clock.now());
    if last_leader != leader {
        findings.missed("the leader changed before it was killed");
    }
    cluster.kill(&[last_leader]).await?;
    for ((what, due_ms, limit), periods) in GROUPS.into_iter().zip(opened) {
        let is_before = Duration::from_millis(due_ms) < RESTART_TIME;
        if periods.iter().any(|period| (period.due() < killed) != is_before) {
            findings.missed(format!("{what}: the machine was too slow for this timing"));
        }
        findings.merge(cluster.check_periods(what, &periods, limit).await);
    }
    cluster.revive(&ALL).await?;
    cluster.finish(findings).await
}
