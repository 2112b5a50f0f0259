//! Tests that the cluster does not take its own stall for silence of its clients.
//!
//! While the cluster is paused or restarts, one replica begins to fail on most circuits. None of
//! them may open. The dependencies of the other circuits die, and those fleets must still stop.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use brama_client::{Circuit, Client, Policy};
use clap::ValueEnum;
use futures::future::try_join_all;
use tokio_util::sync::CancellationToken;

use crate::toolkit::*;

const REPLICAS: usize = 6;
const CALL_INTERVAL: Duration = Duration::from_millis(200);
/// The circuits whose dependency dies: one of each policy.
const DYING: usize = 2;
/// The limit from the end of a stall to the stop of a fleet.
const STOP_WITHIN: Micros = 5_000_000;
/// The time in which the controller learns that the replicas work, and in which it could open.
const SETTLE: Duration = Duration::from_secs(7);

/// Stall or restart the whole cluster while one replica begins to fail: no circuit opens
#[derive(Args, Debug)]
pub struct Arguments {
    /// The circuits with one sick replica, in each fault. Each second one is adaptive
    #[arg(long, default_value_t = 100)]
    circuits: usize,
    /// The length of each stall
    #[arg(long, default_value_t = 6)]
    seconds: u64,
    /// Only this fault
    #[arg(long)]
    fault: Option<Stall>,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Stall {
    PausedLeader,
    PausedMajority,
    Restart,
}

pub(super) async fn run(arguments: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let cluster = Setup::plain(1).start().await?;
    let faults = Stall::value_variants().iter();
    for fault in faults.filter(|fault| arguments.fault.is_none_or(|only| only == **fault)) {
        play(&cluster, *fault, &arguments, &mut findings)
            .await
            .with_context(|| format!("{fault:?}"))?;
    }
    cluster.close(findings)
}

async fn play(
    cluster: &TestCluster,
    fault: Stall,
    arguments: &Arguments,
    findings: &mut Findings,
) -> Result<()> {
    let (has_begun, calls) = (Arc::new(AtomicBool::new(false)), Tasks::default());
    let connect = |_| {
        cluster
            .processes
            .client_settings()
            .endpoints(cluster.processes.endpoints())
            .timeout(TIMEOUT)
            .connect()
    };
    let clients: Vec<Client> = try_join_all((0..REPLICAS).map(connect)).await?;
    let mut circuits = Vec::new();
    for number in 0..DYING + arguments.circuits {
        let name = format!("{fault:?}-{number}");
        let circuit = clients[0].circuit(&name);
        circuit
            .register_with(Policy::new().adaptive(number % 2 == 1))
            .await?;
        for (replica, client) in clients.iter().enumerate() {
            let fails = (number < DYING || number % REPLICAS == replica).then(|| has_begun.clone());
            calls.spawn(|stop| call(client.circuit(&name), fails, stop));
        }
        circuits.push(circuit);
    }
    sleep(SETTLE).await;

    let leader = cluster.leader().await?;
    let stalled = match fault {
        Stall::PausedLeader => vec![leader],
        Stall::PausedMajority => vec![leader, others(leader)[0]],
        Stall::Restart => ALL.to_vec(),
    };
    match fault {
        Stall::Restart => cluster.kill(&stalled).await?,
        _ => drop(try_join_all(stalled.iter().map(|node| cluster.pause(*node))).await?),
    }
    has_begun.store(true, Relaxed);
    sleep(Duration::from_secs(arguments.seconds)).await;
    cluster.revive(&stalled).await?;

    let ended_at = cluster.clock.now();
    let (dying, others) = circuits.split_at(DYING);
    for circuit in dying {
        let has_stopped = async || {
            circuit
                .status()
                .await
                .is_ok_and(|status| status.incident.is_some())
        };
        wait("the fleet of a dead dependency stops", has_stopped).await?;
    }
    let what = format!("{fault:?}: from the end of the stall to the stop");
    findings.limit("stall", &what, cluster.clock.now() - ended_at, STOP_WITHIN);
    sleep(SETTLE).await;
    let statuses = try_join_all(others.iter().map(Circuit::status)).await?;
    let opened = statuses.iter().filter(|status| status.generation > 1).count();
    let result = format!(
        "{opened} of {} circuits opened for one sick replica",
        others.len()
    );
    findings.figure(format!("{fault:?}"), result.clone());
    findings.require(opened == 0, "stall", || format!("{fault:?}: {result}"));
    calls.stop().await;
    Ok(())
}

/// Calls at a fixed rate. The calls fail once `fails` is set.
async fn call(circuit: Circuit, fails: Option<Arc<AtomicBool>>, stop: CancellationToken) {
    sleep(CALL_INTERVAL.mul_f64(rand::random())).await;
    while !stop.is_cancelled() {
        let result = match fails.as_ref().is_some_and(|fails| fails.load(Relaxed)) {
            true => Err(std::io::Error::from(std::io::ErrorKind::ConnectionRefused)),
            false => Ok(()),
        };
        let _ = circuit.call(std::future::ready(result)).await;
        sleep(CALL_INTERVAL).await;
    }
}
