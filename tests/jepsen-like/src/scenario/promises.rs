//! Tests G2, G3, G6, G7 and G9 on a cluster without faults, through all nodes. Each part is the
//! shortest way to find a violation of one guarantee.

use std::collections::{BTreeMap, HashMap};

use brama_proto::v1::subscribe_request::From as Start;

use crate::circuits::{CircuitIndex, Circuits};
use crate::ledger::SeenEvent;
use crate::toolkit::*;

const CLIENTS: u32 = 4;
/// The default value of `max_attempts`.
const OPENING_FAILURES: &str = "FFFFF";

/// The circuit of each part.
const REPEATED_BATCHES: CircuitIndex = 0;
const LATE_REPORTS: CircuitIndex = 1;
const PROBES: CircuitIndex = 2;
const READ: CircuitIndex = 3;
const CIRCUITS: usize = 8;

const REPEATS: usize = 20;
const READS: u64 = 40;
const CONCURRENT_REQUESTS: u8 = 12;
const WATCHES: usize = 6;

/// Check the guarantees on a cluster without faults, through all nodes
#[derive(Args, Debug)]
pub struct Arguments;

/// Tests repeated batches, late reports, concurrent requests for permits, reads after writes,
/// watches during writes, and progress messages.
pub(super) async fn run(_: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let cluster = Setup::plain(CIRCUITS).stable_leader().start().await?;

    reads_contain_acknowledged_writes(&cluster, &mut findings).await?;
    late_reports_change_only_totals(&cluster, &mut findings).await?;
    permits_are_limited(&cluster, &mut findings).await?;
    batches_count_once(&cluster, &mut findings).await?;
    progress_is_not_ahead(&cluster, &mut findings).await?;
    let watched = watch_during_writes(&cluster).await?;

    if findings.verdict() == Verdict::Broken {
        return cluster.close(findings);
    }
    let (ledger, circuits) = (cluster.ledger.clone(), cluster.circuits.clone());
    let mut findings = cluster.finish(findings).await?;
    check_watches(&circuits, &watched, &ledger.events(), &mut findings);
    Ok(findings)
}

/// G2: a read through any node contains every write that was acknowledged before the read started.
async fn reads_contain_acknowledged_writes(cluster: &TestCluster, findings: &mut Findings) -> Result<()> {
    let nodes = cluster.connections.len();
    for number in 0..READS {
        let node = number as usize % nodes;
        let acknowledged = cluster.calls.write(node, &[READ], "S").await?;
        for reader in 0..nodes {
            let shown = cluster.calls.read(reader, READ).await?;
            findings.require(shown.at >= acknowledged, "G2", || {
                format!(
                    "a linearizable read through node {} shows revision {}, but {acknowledged} was acknowledged before the read",
                    reader + 1,
                    shown.at
                )
            });
        }
    }
    findings.checked(
        "G2",
        format!("{READS} writes, each visible through every node at once"),
    );
    Ok(())
}

/// G9: a report of an earlier generation changes the totals and nothing else.
async fn late_reports_change_only_totals(cluster: &TestCluster, findings: &mut Findings) -> Result<()> {
    let before = cluster.calls.read(0, LATE_REPORTS).await?;
    cluster
        .calls
        .open(1, LATE_REPORTS, Duration::from_millis(600_000))
        .await?;
    let closed = cluster.calls.close(2, LATE_REPORTS).await?;
    let failures = |generation| {
        cluster
            .calls
            .batch(&[LATE_REPORTS], OPENING_FAILURES)
            .of_generation(generation)
    };
    cluster.calls.report(0, &mut failures(before.generation)).await?;
    let after = cluster.calls.read(1, LATE_REPORTS).await?;
    let unchanged = after.generation == closed.generation
        && after.state == i32::from(v1::State::Closed)
        && after.failure_count == closed.failure_count;
    findings.require(unchanged, "G9", || {
        format!(
            "{} failures of generation {} changed the circuit in generation {}: {after:?}",
            OPENING_FAILURES.len(),
            before.generation,
            closed.generation
        )
    });
    // The same failures must open the circuit in the current generation, or the test shows nothing.
    cluster.calls.report(0, &mut failures(after.generation)).await?;
    let opened = cluster.calls.read(2, LATE_REPORTS).await?;
    if unchanged && opened.state != i32::from(v1::State::Open) {
        findings.inconclusive(format!("the same failures did not open the circuit: {opened:?}"));
    }
    findings.checked("G9", "failures of an earlier generation change nothing");
    Ok(())
}

/// G6: the cluster gives no more permits than `half_open_max_probes`, also for concurrent requests
/// through several nodes.
async fn permits_are_limited(cluster: &TestCluster, findings: &mut Findings) -> Result<()> {
    let period = cluster.calls.open(0, PROBES, Duration::from_millis(50)).await?;
    wait("the opening ends", async || {
        period.ended(&cluster.ledger).is_some()
    })
    .await?;
    let nodes = cluster.connections.len();
    let asked =
        (1..=CONCURRENT_REQUESTS).map(|number| cluster.calls.acquire(usize::from(number) % nodes, PROBES));
    let admitted = futures::future::join_all(asked).await.into_iter();
    let admitted = admitted.collect::<Result<Vec<_>, _>>()?;
    let admitted = admitted.iter().filter(|admitted| **admitted).count();
    let allowed = cluster.circuits.get(PROBES).max_probes as usize;
    findings.require(admitted <= allowed, "G6", || {
        format!("{admitted} of {CONCURRENT_REQUESTS} concurrent requests got a permit (allowed {allowed})")
    });
    if admitted == 0 {
        findings.inconclusive("no request got a permit");
    }
    findings.checked(
        "G6",
        format!("{admitted} permit for {CONCURRENT_REQUESTS} concurrent requests"),
    );
    Ok(())
}

/// G3: a batch that is sent again through other nodes changes nothing, and gets the first response.
async fn batches_count_once(cluster: &TestCluster, findings: &mut Findings) -> Result<()> {
    let nodes = cluster.connections.len();
    let mut batch = cluster.calls.batch(&[REPEATED_BATCHES], "SF");
    for node in ALL.into_iter().cycle().take(REPEATS) {
        let first = cluster.calls.report(node, &mut batch).await?;
        let again = others(node).map(|other| cluster.calls.resend(other, &batch, &first));
        for found in futures::future::join_all(again).await {
            findings.merge(found);
        }
        batch = batch.next(&[REPEATED_BATCHES], "SF");
    }
    findings.checked(
        "G3",
        format!("{REPEATS} batches sent {nodes} times each, with one response and one effect"),
    );
    Ok(())
}

/// G7: a subscriber with unread events gets no progress message that is ahead of its events.
async fn progress_is_not_ahead(cluster: &TestCluster, findings: &mut Findings) -> Result<()> {
    use v1::subscribe_response::Message;
    for node in 0..cluster.connections.len() {
        let request = v1::SubscribeRequest {
            from: Some(Start::Oldest(true)),
            ..Default::default()
        };
        let mut stream = cluster
            .connections
            .events(node)
            .subscribe(request)
            .await?
            .into_inner();
        let mut newest = 0;
        while newest == 0 {
            let response = tokio::time::timeout(CALL_TIMEOUT, stream.message()).await??;
            match response.and_then(|response| response.message) {
                Some(Message::Event(event)) => newest = event.revision,
                Some(Message::Progress(progress)) => {
                    findings.require(progress.revision == 0, "G7", || {
                        format!(
                            "node {} sent progress up to revision {} to a subscriber that had no event yet",
                            node + 1,
                            progress.revision
                        )
                    });
                }
                None => bail!("the stream of node {} ended", node + 1),
            }
        }
    }
    findings.checked("G7", "progress is never ahead of the events");
    Ok(())
}

/// The snapshot of a watch: the revision after which its events start, and the last event of each
/// circuit.
struct Watched {
    node: usize,
    revision: u64,
    circuits: BTreeMap<CircuitIndex, u64>,
}

async fn watch_during_writes(cluster: &TestCluster) -> Result<Vec<Watched>> {
    let clients = cluster.start_clients(CLIENTS, Mix::Reports)?;
    let mut watched = Vec::new();
    for number in 0..WATCHES {
        sleep(Duration::from_millis(150)).await;
        watched.push(watch(cluster, number % cluster.connections.len()).await?);
    }
    clients.stop().await;
    Ok(watched)
}

async fn watch(cluster: &TestCluster, node: usize) -> Result<Watched> {
    use v1::watch_response::Message;
    let request = v1::WatchRequest {
        snapshot_only: true,
        ..Default::default()
    };
    let mut stream = cluster
        .connections
        .events(node)
        .watch(request)
        .await?
        .into_inner();
    let mut circuits = BTreeMap::new();
    loop {
        let response = tokio::time::timeout(CALL_TIMEOUT, stream.message()).await??;
        match response.and_then(|response| response.message) {
            Some(Message::Snapshot(page)) => {
                for circuit in page.circuits {
                    let index = circuit.name.as_ref().and_then(|name| cluster.circuits.find(name));
                    circuits.insert(
                        index.context("the watch shows an unknown circuit")?,
                        circuit.revision,
                    );
                }
            }
            Some(Message::Synced(synced)) => {
                return Ok(Watched {
                    node,
                    revision: synced.revision,
                    circuits,
                });
            }
            Some(Message::Event(_) | Message::Progress(_)) => {}
            None => bail!("the watch on node {} ended", node + 1),
        }
    }
}

/// G7: circuits and revision belong to the same moment, so no event is missing between them.
fn check_watches(
    circuits: &Circuits,
    watched: &[Watched],
    events: &BTreeMap<u64, SeenEvent>,
    findings: &mut Findings,
) {
    let mut during_writes = 0;
    for watch in watched {
        let mut newest: HashMap<CircuitIndex, u64> = HashMap::new();
        for seen in events.range(..=watch.revision).map(|(_, seen)| seen) {
            if let Some(index) = seen.event.name.as_ref().and_then(|name| circuits.find(name)) {
                newest.insert(index, seen.event.revision);
            }
        }
        during_writes += usize::from(events.keys().next_back() > Some(&watch.revision));
        for (circuit, shown) in &watch.circuits {
            let expected = newest.get(circuit).copied().unwrap_or(0);
            findings.require(expected == *shown, "G7", || {
                format!(
                    "a watch on node {} continues after revision {} and shows circuit {circuit} as of {shown}, so event {expected} is missing",
                    watch.node + 1,
                    watch.revision
                )
            });
        }
    }
    if during_writes == 0 {
        findings.inconclusive("no event happened during the watches");
    }
    findings.checked(
        "G7",
        format!(
            "{} consistent watches, {during_writes} of them during writes",
            watched.len()
        ),
    );
}
