//! Runs scenarios in real time, with three nodes and one Rust client for each replica.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use brama_client::{Circuit, Client, Policy};
use brama_harness::processes::{self, Cluster, Options};
use brama_harness::spec::ElectionTimeout;
use brama_outages::scenario::Scenario;
use brama_outages::simulation::{Ending, Load, RETRY_PAUSE, Request};
use brama_outages::world::World;
use futures::future::{join_all, try_join_all};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

/// A load that is later than this does not give the figures of its scenario.
const MAX_LATENESS: Duration = Duration::from_millis(500);
/// The time in which all clients get their views before the load begins.
const SETTLE: Duration = Duration::from_secs(2);

/// Starts a cluster whose circuits have this expiry in seconds. `flags`: for `brama configure`.
pub(crate) fn start_cluster(expiry: f64, flags: &[String]) -> anyhow::Result<Cluster> {
    let binary = processes::find_binary()?;
    let cluster = Cluster::start(&Options {
        binary: binary.clone(),
        nodes: 3,
        election_timeout: ElectionTimeout::Production,
        file: String::new(),
        join: Vec::new(),
    });
    let expiry = format!("--expiry={}ms", (expiry * 1000.0) as u64);
    for flags in [&[expiry][..], flags]
        .into_iter()
        .filter(|flags| !flags.is_empty())
    {
        let endpoints = cluster.endpoints().join(",");
        let mut command = processes::command(&binary);
        let output = command
            .args(["configure", "--endpoints", &endpoints])
            .args(flags)
            .output()?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(cluster)
}

/// Runs the scenarios side by side, each on a circuit of its own.
pub(crate) async fn run(
    endpoints: &[String],
    scenarios: &[Scenario],
    policy: impl Fn(&Scenario) -> Policy,
    seed: u64,
) -> anyhow::Result<Vec<World>> {
    let replicas = scenarios.first().context("no scenario")?.parameters.replicas;
    let clients =
        try_join_all((0..replicas).map(|_| Client::builder().endpoints(endpoints).connect())).await?;
    let mut fleets = Vec::new();
    for scenario in scenarios {
        let name = format!("{}-{seed}", scenario.name);
        let circuits: Arc<[_]> = clients.iter().map(|client| client.circuit(&name)).collect();
        try_join_all(
            circuits
                .iter()
                .map(|circuit| circuit.register_with(policy(scenario))),
        )
        .await?;
        fleets.push((World::new(scenario.clone(), seed), circuits));
    }
    let start = Instant::now() + SETTLE;
    let runs = fleets
        .into_iter()
        .map(|(world, circuits)| send_load(world, circuits, start));
    let worlds = try_join_all(runs).await?;
    join_all(clients.into_iter().map(async |client| client.close().await)).await;
    Ok(worlds)
}

async fn send_load(world: World, circuits: Arc<[Circuit]>, start: Instant) -> anyhow::Result<World> {
    let world = Arc::new(Mutex::new(world));
    let (mut requests, mut lateness) = (JoinSet::new(), Duration::ZERO);
    let next_request = || world.lock().next_request();
    while let Some(request) = next_request() {
        let at = start + Duration::from_secs_f64(request.at);
        sleep_until(at).await;
        lateness = lateness.max(at.elapsed());
        requests.spawn(serve(request, world.clone(), circuits.clone(), start));
        while let Some(ended) = requests.try_join_next() {
            ended?;
        }
    }
    // A result is counted when its call begins.
    sleep(MAX_LATENESS).await;
    requests.shutdown().await;
    let world = Arc::into_inner(world)
        .context("a request still runs")?
        .into_inner();
    if lateness > MAX_LATENESS {
        eprintln!(
            "{}: the load was {lateness:.0?} late. Run it again with a lower --parallel",
            world.scenario.name
        );
    }
    Ok(world)
}

/// Tries a failed request again, and never a rejected one.
async fn serve(mut request: Request, world: Arc<Mutex<World>>, circuits: Arc<[Circuit]>, start: Instant) {
    while let Ok(permit) = circuits[request.replica].try_acquire().await {
        let answer = world.lock().call(&request, start.elapsed().as_secs_f64());
        sleep(Duration::from_secs_f64(answer.took)).await;
        match answer.ending {
            Ending::Success => permit.success(),
            Ending::Ignored | Ending::Cancelled => permit.ignore(),
            Ending::TimedOut => permit.failure("timed out"),
            _ => permit.failure("refused"),
        }
        let Some(retry) = world
            .lock()
            .end(request, answer.ending, start.elapsed().as_secs_f64())
        else {
            return;
        };
        request = retry;
        sleep(Duration::from_secs_f64(RETRY_PAUSE)).await;
    }
}
