//! Tests G3 for reports that can wait. A busy node holds them, and they share log entries and
//! events. Nodes die meanwhile. The totals and the events must count each outcome once.

use std::cell::Cell;

use brama_proto::v1::fleet_client::FleetClient;
use futures::future::try_join_all;

use crate::toolkit::*;

/// So many reports at once make a node hold them.
const SESSIONS: u8 = 100;
const CIRCUITS: usize = 2;

/// Kill nodes that hold the reports of many clients: each outcome counts once
#[derive(Args, Debug)]
pub struct Arguments {
    /// Deaths, of the leader and of a follower in turn
    #[arg(long, default_value_t = 10)]
    times: usize,
}

pub(super) async fn run(Arguments { times }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let cluster = Setup::default().closed_circuits(CIRCUITS).start().await?;
    let (rounds, receiver, is_over) = (Cell::new(0), Cell::new(0), Cell::new(false));
    let load = async {
        while !is_over.get() {
            let sequence = rounds.get() + 1;
            try_join_all((1..=SESSIONS).map(|session| report(&cluster, receiver.get(), session, sequence)))
                .await?;
            rounds.set(sequence);
        }
        anyhow::Ok(())
    };
    let faults = async {
        for time in 0..times {
            receiver.set((cluster.leader().await? + time % 2) % 3);
            let before = rounds.get();
            wait("reports continue", async || rounds.get() > before + 2).await?;
            sleep(Duration::from_millis(rand::random_range(0..100))).await;
            cluster.kill(&[receiver.get()]).await?;
            cluster.revive(&ALL).await?;
        }
        is_over.set(true);
        Ok(())
    };
    tokio::try_join!(load, faults)?;
    cluster.wait_until_ready().await?;
    cluster.wait_for_delivery().await?;

    let (batches, events) = (rounds.get() * u64::from(SESSIONS), cluster.ledger.events());
    for circuit in cluster.calls.list().await? {
        let totals = circuit.totals.unwrap_or_default();
        for (kind, total) in [
            (v1::EventType::Success, totals.successes),
            (v1::EventType::Failure, totals.failures),
        ] {
            let own = events
                .values()
                .filter(|seen| seen.event.name == circuit.name && seen.event.r#type() == kind);
            let in_events: u64 = own.map(|seen| seen.event.count).sum();
            findings.require([total, in_events] == [batches; 2], "G3", || {
                format!("{kind:?}: {batches} were reported, the total is {total}, events count {in_events}")
            });
        }
    }
    let (items, shared) = (
        batches as usize * CIRCUITS,
        cluster.ledger.count(v1::EventType::Success),
    );
    if shared == items {
        findings.missed("no reports shared an event");
    }
    findings.checked(
        "G3",
        format!("{items} successes in {shared} events, each counted once"),
    );
    findings.merge(cluster.reread(ALL).await);
    cluster.close(findings)
}

/// Reports a failure and a success of each circuit, to one node after the other.
async fn report(cluster: &TestCluster, mut node: usize, session: u8, sequence: u64) -> Result<()> {
    let items = cluster.circuits.iter().map(|(_, spec)| v1::ReportItem {
        name: Some(spec.name.clone()),
        outcomes: vec![v1::Outcome::Failure.into(), v1::Outcome::Success.into()],
        ..Default::default()
    });
    let id = vec![session; 16];
    let request = v1::SyncRequest {
        session: Some(v1::Session { id, sequence }),
        items: items.collect(),
        can_wait: true,
        ..Default::default()
    };
    let attempt = || {
        let client = FleetClient::new(cluster.connections.channels()[node % 3].clone());
        node += 1;
        call!(client, sync, request.clone())
    };
    retry(attempt).await?;
    Ok(())
}
