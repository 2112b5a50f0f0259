//! Tests G3, G8 and G11 across `brama recover`: two of three nodes lose their data under load, and
//! a new cluster begins with the data of the third.
//!
//! Each session reports one success a batch to its own circuit, so the total of that circuit is the
//! newest applied sequence. Sessions and deciding clients keep running.

use std::sync::Arc;

use brama_client::Mode;
use brama_harness::processes::{TRUSTED_NETWORK, command, find_binary};
use parking_lot::Mutex;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::rpc::Nodes;
use crate::toolkit::*;

const SESSIONS: usize = 8;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Delete the data of two nodes under load, and recover the cluster from the third
#[derive(Args, Debug)]
pub struct Arguments {}

/// The sequences that a session got acknowledged.
#[derive(Clone, Debug, Default)]
struct Acknowledged {
    newest: u64,
    cluster: String,
    /// The first one by `cluster`.
    first: u64,
}

pub(super) async fn run(Arguments {}: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    for is_leader in [true, false] {
        play(is_leader, &mut findings)
            .await
            .with_context(|| format!("the survivor leads: {is_leader}"))?;
    }
    findings.checked("G8", "the new cluster had all that the survivor had applied");
    Ok(findings)
}

async fn play(is_leader: bool, findings: &mut Findings) -> Result<()> {
    let cluster = Setup::plain(0).short_log(50, 20).start_nodes().await?;
    let nodes = cluster.connect()?;
    let clients = GuardedCalls::start(&cluster, 2, 2).await?;
    let sessions: Arc<[Mutex<Acknowledged>; SESSIONS]> = Arc::default();
    let load = Tasks::default();
    for number in 0..SESSIONS {
        let request = v1::RegisterRequest {
            name: name(number),
            if_exists: v1::IfExists::Keep.into(),
            ..Default::default()
        };
        wait("a circuit is registered", async || {
            nodes.circuits(0).register(request.clone()).await.is_ok()
        })
        .await?;
        load.spawn(|stop| report(nodes.clone(), number, sessions.clone(), stop));
    }
    wait("there is a snapshot, and a log after it", async || {
        let statuses = cluster.statuses(&nodes).await;
        statuses
            .iter()
            .all(|status| status.as_ref().is_some_and(|status| status.snapshot_index > 0))
            && sessions.iter().all(|session| session.lock().newest > 20)
    })
    .await?;

    let leader = cluster.wait_for_leader(&nodes, TIMEOUT).await?;
    let survivor = if is_leader { leader } else { others(leader)[0] };
    cluster.kill(&others(survivor)).await?;
    for lost in others(survivor) {
        std::fs::remove_dir_all(cluster.nodes()[lost].data_dir())?;
    }
    clients.expect(Mode::Degraded, findings).await;
    let shown = totals(&nodes, survivor, v1::consistency::Level::Local(true)).await?;
    let old_cluster = sessions[0].lock().cluster.clone();
    // A node can apply entries before it has written them. A stop writes them.
    cluster.nodes()[survivor].stop(TIMEOUT).await?;
    let recovered = recover(&cluster, survivor).await?;
    cluster.revive(&ALL)?;
    cluster.wait_until_ready(TIMEOUT).await?;

    clients.expect(Mode::Connected, findings).await;
    wait("all sessions continue", async || {
        sessions
            .iter()
            .all(|session| session.lock().cluster != old_cluster)
    })
    .await?;
    load.stop().await;
    let counted = totals(&nodes, 0, v1::consistency::Level::Linearizable(true)).await?;
    for number in 0..SESSIONS {
        let Acknowledged { newest, first, .. } = sessions[number].lock().clone();
        let (shown, recovered, counted) = (shown[number], recovered[number], counted[number]);
        findings.require(recovered >= shown, "G8", || {
            format!("session {number}: the survivor had {shown} batches, but {recovered} were recovered")
        });
        let expected = recovered + newest - recovered.max(first - 1);
        findings.require(counted == expected, "G3", || {
            format!("session {number}: {recovered} batches were recovered, then {first} to {newest} acknowledged, but {counted} count")
        });
    }
    clients.finish_after_loss(findings).await
}

fn name(number: usize) -> Option<v1::CircuitName> {
    Some(v1::CircuitName {
        scope: None,
        identifier: format!("session-{number}"),
    })
}

/// Ends only after an acknowledgement, so that the last batch is known to count.
async fn report(
    nodes: Nodes,
    number: usize,
    sessions: Arc<[Mutex<Acknowledged>; SESSIONS]>,
    stop: CancellationToken,
) {
    let id = rand::random::<[u8; 16]>().to_vec();
    for sequence in (1..).take_while(|_| !stop.is_cancelled()) {
        let request = v1::ReportRequest {
            session: Some(v1::Session {
                id: id.clone(),
                sequence,
            }),
            items: vec![v1::ReportItem {
                name: name(number),
                outcomes: vec![v1::Outcome::Success.into()],
                ..Default::default()
            }],
        };
        let mut node = number;
        let header = loop {
            let mut client = nodes.circuits(node % ALL.len());
            if let Ok(Ok(response)) =
                tokio::time::timeout(ATTEMPT_TIMEOUT, client.report(request.clone())).await
            {
                break response.into_inner().header.unwrap_or_default();
            }
            node += 1;
            sleep(Duration::from_millis(50)).await;
        };
        {
            let mut session = sessions[number].lock();
            if session.cluster != header.cluster_id {
                (session.cluster, session.first) = (header.cluster_id, sequence);
            }
            session.newest = sequence;
        }
        sleep(Duration::from_millis(SLOWDOWN)).await;
    }
}

async fn totals(nodes: &Nodes, node: usize, level: v1::consistency::Level) -> Result<Vec<u64>> {
    let mut totals = Vec::new();
    for number in 0..SESSIONS {
        let request = v1::StatusRequest {
            name: name(number),
            consistency: Some(v1::Consistency { level: Some(level) }),
        };
        let read = async || {
            nodes
                .circuits(node)
                .status(request.clone())
                .await
                .ok()?
                .into_inner()
                .circuit?
                .totals
        };
        totals.push(wait_for("a circuit is read", read).await?.successes);
    }
    Ok(totals)
}

/// Does what the operator does. Returns the recovered total of each session.
async fn recover(cluster: &Cluster, survivor: usize) -> Result<Vec<u64>> {
    let node = &cluster.nodes()[survivor];
    let old = node.data_dir().with_extension("old");
    std::fs::rename(node.data_dir(), &old)?;
    let (mut recover, mut inspect) = (command(&find_binary()?), command(&find_binary()?));
    recover
        .envs([TRUSTED_NETWORK])
        .arg("recover")
        .arg(old)
        .arg("--config")
        .arg(node.config_path());
    inspect.args(["inspect", "--json"]).arg(node.data_dir());
    let mut printed = Vec::new();
    for mut command in [recover, inspect] {
        let output = tokio::task::spawn_blocking(move || command.output()).await??;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        printed = output.stdout;
    }
    let lines: Vec<Value> = serde_json::Deserializer::from_slice(&printed)
        .into_iter()
        .collect::<Result<_, _>>()?;
    let total = |number| {
        let mut circuits = lines.iter().map(|line| &line["circuit"]);
        let circuit =
            circuits.find(|circuit| circuit["name"]["identifier"] == format!("session-{number}"))?;
        circuit["totals"]["successes"].as_u64()
    };
    (0..SESSIONS)
        .map(|number| total(number).context("a circuit was not recovered"))
        .collect()
}
