//! Deciding clients with two circuits of their own, of which one is adaptive.
//!
//! In turn the clients are healthy, all fail, and one is sick. So the nodes suspend clients and
//! shed calls during faults. No checker knows these rules: the totals show that each batch counts
//! once, and the state hashes that all nodes decide alike.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use brama_proto::v1;
use brama_proto::v1::fleet_client::FleetClient;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::circuits::{DECIDED_SCOPE, expiry};
use crate::findings::Findings;
use crate::ledger::SeenEvent;
use crate::rpc::{Nodes, answer, timed};
use crate::speed::Speed as _;
use crate::workload::RETRY_TIMEOUT;

/// The identifiers of the circuits.
pub(super) const CIRCUITS: [&str; 2] = ["plain", "adaptive"];
const CLIENTS: usize = 3;
const ATTEMPT: Duration = Duration::from_secs(1);

/// The successes and failures that each circuit has acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Reported {
    successes: u64,
    failures: u64,
}

/// Reports until `stop`, with one batch in flight.
///
/// # Errors
/// If the last batch is not acknowledged soon after `stop`.
pub(super) async fn run(nodes: Nodes, seed: u64, stop: CancellationToken) -> anyhow::Result<Reported> {
    let mut rng = StdRng::seed_from_u64(seed ^ 0xdec1de);
    let ids: [[u8; 16]; CLIENTS] = rng.random();
    let (mut reported, mut sequence) = (Reported::default(), 0);
    for sick in [0, CLIENTS, 0, 1].into_iter().cycle() {
        for _ in 0..rng.random_range(3..10) {
            sequence += 1;
            for (client, id) in ids.iter().enumerate() {
                let calls = rng.random_range(1..=6);
                let (outcome, total) = if client < sick {
                    (v1::Outcome::Failure, &mut reported.failures)
                } else {
                    (v1::Outcome::Success, &mut reported.successes)
                };
                let session = v1::Session {
                    id: id.to_vec(),
                    sequence,
                };
                let request = request(client, session, &vec![outcome.into(); calls]);
                send(&nodes, &request, &mut rng, &stop).await?;
                *total += calls as u64;
                let pause = sleep(Duration::from_millis(rng.random_range(5..30)));
                if stop.run_until_cancelled(pause).await.is_none() {
                    return Ok(reported);
                }
            }
        }
    }
    Ok(reported)
}

fn name(identifier: &str) -> v1::CircuitName {
    v1::CircuitName {
        scope: Some(DECIDED_SCOPE.to_owned()),
        identifier: identifier.to_owned(),
    }
}

/// Registers the circuits if they are missing, and reports these outcomes to each.
fn request(client: usize, session: v1::Session, outcomes: &[i32]) -> v1::SyncRequest {
    let wanted = |identifier| v1::WantedCircuit {
        name: Some(name(identifier)),
        register: Some(v1::CircuitRegistration {
            // Other clients change the options of the cluster.
            policy: Some(v1::Policy {
                max_attempts: Some(5),
                expiry: Some(expiry(300)),
                half_open_successes: Some(1),
                adaptive: Some(identifier == "adaptive"),
                ..Default::default()
            }),
            ..Default::default()
        }),
        ..Default::default()
    };
    let item = |identifier| v1::ReportItem {
        name: Some(name(identifier)),
        outcomes: outcomes.to_vec(),
        ..Default::default()
    };
    v1::SyncRequest {
        client: Some(v1::ClientInfo {
            instance: format!("decider-{client}"),
            ..Default::default()
        }),
        session: Some(session),
        circuits: CIRCUITS.map(wanted).into(),
        items: CIRCUITS.map(item).into(),
        ..Default::default()
    }
}

/// Repeats a batch on random nodes until one answers. Its time begins only at `stop`, because
/// faults in a row can leave the cluster without a majority for any time.
async fn send(
    nodes: &Nodes,
    request: &v1::SyncRequest,
    rng: &mut StdRng,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let mut deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        if !stop.is_cancelled() {
            deadline = Instant::now() + RETRY_TIMEOUT;
        }
        let node = nodes.channels()[rng.random_range(0..nodes.len())].clone();
        match answer(
            ATTEMPT,
            FleetClient::new(node).sync(timed(request.clone(), ATTEMPT)),
        )
        .await
        {
            Ok(_) => return Ok(()),
            Err(failure) if Instant::now() > deadline => anyhow::bail!("a batch has no answer: {failure}"),
            Err(_) => sleep(Duration::from_millis(20)).await,
        }
    }
}

/// G3: the totals of each circuit are the sum of all batches.
///
/// # Errors
/// If the cluster does not answer.
pub(super) async fn check_totals(nodes: &Nodes, reported: Reported) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    for identifier in CIRCUITS {
        let request = v1::StatusRequest {
            name: Some(name(identifier)),
            consistency: Some(v1::Consistency {
                level: Some(v1::consistency::Level::Linearizable(true)),
            }),
        };
        let status = answer(
            RETRY_TIMEOUT,
            nodes.circuits(0).status(timed(request, RETRY_TIMEOUT)),
        )
        .await;
        let status = status.context("cannot read a circuit of the deciding clients")?;
        let totals = status
            .circuit
            .and_then(|circuit| circuit.totals)
            .unwrap_or_default();
        let counted = Reported {
            successes: totals.successes,
            failures: totals.failures,
        };
        findings.require(counted == reported, "G3", || {
            format!("{DECIDED_SCOPE}/{identifier} has counted {counted:?} instead of {reported:?}")
        });
    }
    let calls = reported.successes + reported.failures;
    findings.checked(
        "G3",
        format!("{calls} calls of deciding clients count once in each circuit"),
    );
    Ok(findings)
}

/// Requires that the run has reached the rules for fleets.
pub(super) fn check_coverage(events: &BTreeMap<u64, SeenEvent>) -> Findings {
    let mut findings = Findings::default();
    let events = events.values().map(|seen| &*seen.event);
    let own = events.filter(|event| crate::circuits::is_decided(event));
    let suspensions = own
        .clone()
        .filter(|event| event.r#type() == v1::EventType::ReporterSuspect);
    let sheddings = own.filter(|event| event.subtype.as_deref() == Some("shedding_started"));
    for (what, count) in [
        ("suspensions", suspensions.count()),
        ("sheddings", sheddings.count()),
    ] {
        findings.figure(format!("{what} of deciding clients"), count.to_string());
        if count == 0 {
            findings.missed(format!("the deciding clients had no {what}"));
        }
    }
    findings
}
