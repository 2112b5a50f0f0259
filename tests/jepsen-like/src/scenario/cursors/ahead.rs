//! A subscriber resumes with a cursor that is ahead of its node.
//!
//! The node must not reject the cursor, must send no event before it has caught up, and must leave
//! no gap after the cursor.

use crate::toolkit::*;

/// The other nodes are paused for this time, so that the node cannot catch up.
const HOLD_TIME: Duration = Duration::from_secs(3);
/// Reports of up to 870 KiB that the node must miss. This is more than its sockets can buffer; it
/// would read buffered entries after the pause.
const MISSED_REPORTS: usize = 24;
/// The number of events after the cursor that are checked.
const CHECKED_EVENTS: u64 = 100;

/// What happens to the node while the others continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    Paused,
    Restarted,
}

pub(super) async fn ahead(rounds: usize) -> Result<Findings> {
    let mut findings = Findings::default();
    let cluster = Setup::plain(1).writer().start().await?;
    for outage in [Outage::Paused, Outage::Restarted].repeat(rounds) {
        findings.merge(one(&cluster, outage).await?);
    }
    findings.checked(
        "G7",
        "subscribers with a cursor ahead of the node missed no event",
    );
    cluster.finish(findings).await
}

async fn one(cluster: &TestCluster, outage: Outage) -> Result<Findings> {
    let leader = cluster.leader().await?;
    let [behind, other] = others(leader);
    match outage {
        Outage::Paused => {
            cluster.pause(behind).await?;
            cluster.send_long_reports(MISSED_REPORTS).await?;
        }
        Outage::Restarted => cluster.kill(&[behind]).await?,
    }
    cluster.calls.write(leader, &[0], "S").await?;
    let cursor = async || newest_cursor(&cluster.connections, leader).await.ok();
    let (cursor, after) = wait_for("a cursor", cursor).await?;

    // From now on, the node cannot get what it missed.
    cluster.pause(leader).await?;
    cluster.pause(other).await?;
    cluster.processes.revive(&[behind])?;
    let hold = async {
        cluster.status(behind).await?;
        sleep(HOLD_TIME).await;
        let held = (Instant::now(), revision(&cluster.status(behind).await?));
        cluster.revive(&ALL).await.map(|()| held)
    };
    let nodes = cluster.processes.connect()?;
    let (received, held) = tokio::join!(read_after(&nodes, behind, cursor, CHECKED_EVENTS), hold);
    let (held_until, known) = held?;

    let mut findings = received.check(after + 1..=after + CHECKED_EVENTS);
    findings.figure(
        format!("{outage:?} node"),
        format!("at {known}, the cursor at {after}"),
    );
    if known >= after {
        findings.missed("the node was not behind");
    } else if received.first_arrival.is_some_and(|first| first < held_until) {
        findings.broken("G7", "an event arrived before the node could know it");
    }
    // A paused node had already served clients. It gives up only after a longer wait.
    findings.require_speed(
        outage != Outage::Paused || received.unavailable == 0,
        "G7",
        || {
            format!(
                "a node was unavailable {} times after a pause",
                received.unavailable
            )
        },
    );
    Ok(findings)
}
