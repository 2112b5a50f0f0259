//! One run: the fleet starts, has an ordinary day, and loses a dependency.

use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context;
use brama_harness::processes::Cluster;
use procfs::process::Process;

use crate::Load;
use crate::breaker::{Kind, circuit_name};
use crate::servers::{Servers, brama};
use crate::worker::{Counts, Order, Workers};

/// The time for a fleet to reach its usual traffic.
const SETTLE: Duration = Duration::from_secs(6);
/// The longest warm-up. A replica with 10 calls a second needs 80 s to meet 98 % of 200 circuits.
const MAX_SETTLE: Duration = Duration::from_secs(90);
/// All workers know of the outage before it begins.
const NOTICE: Duration = Duration::from_millis(300);

pub(crate) struct Figures {
    pub(crate) kind: Kind,
    /// The share of the planned calls that were made or rejected.
    pub(crate) calls_made: f64,
    pub(crate) server_cores: f64,
    pub(crate) replica_cores: f64,
    /// The peak of the largest server.
    pub(crate) server_mib: u64,
    pub(crate) added_ns: u64,
    /// Calls that reached the dead dependency in the first open period, and the time of the last.
    pub(crate) dead_calls: usize,
    pub(crate) last_call_ms: u64,
    /// Those of the second period.
    pub(crate) probes: usize,
    pub(crate) wrong_openings: usize,
    /// The difference between the calls and the totals of the cluster.
    pub(crate) miscounted: Option<u64>,
    pub(crate) failover: Option<Duration>,
}

pub(crate) fn run(kind: Kind, load: &Load) -> anyhow::Result<Figures> {
    let servers = Servers::start(kind, load)?;
    let cluster = if let Servers::Brama(cluster) = &servers {
        Some(cluster)
    } else {
        None
    };
    let mut workers = Workers::start(kind, &servers.endpoints(), load)?;
    // Until then, a replica still meets dependencies for the first time.
    sleep(Duration::from_secs_f64(4.0 * f64::from(load.circuits) / load.rate).clamp(SETTLE, MAX_SETTLE));

    workers.order(&Order::Count)?;
    let (began, of_servers, of_replicas) = (
        Instant::now(),
        processor_seconds(&servers.pids())?,
        processor_seconds(&workers.pids())?,
    );
    sleep(Duration::from_secs(load.seconds));
    let day = workers.order(&Order::Count)?;
    let seconds = began.elapsed().as_secs_f64();
    let server_cores = (processor_seconds(&servers.pids())? - of_servers) / seconds;
    let replica_cores = (processor_seconds(&workers.pids())? - of_replicas) / seconds;

    if let Some(seconds) = load.silence {
        workers.order(&Order::Pause(true))?;
        sleep(Duration::from_secs(seconds));
        workers.order(&Order::Pause(false))?;
        sleep(SETTLE);
    }
    let failover = cluster
        .filter(|_| load.kill_leader)
        .map(|cluster| kill_leader(cluster, &mut workers))
        .transpose()?;

    workers.order(&Order::Outage(SystemTime::now() + NOTICE))?;
    sleep(NOTICE + Duration::from_secs(2 * load.expiry));
    workers.order(&Order::Stop)?;
    let total = &workers.total;
    let in_period = |period| {
        total
            .dead_calls_ms
            .iter()
            .filter(move |ms| **ms / (load.expiry * 1000) == period)
    };
    let planned = f64::from(load.replicas - 1) * load.rate + load.busy.unwrap_or(load.rate);
    let peak_kib = |pid: u32| Process::new(pid.cast_signed()).ok()?.status().ok()?.vmhwm;
    Ok(Figures {
        kind,
        calls_made: day.calls as f64 / seconds / planned,
        server_cores,
        replica_cores,
        server_mib: servers.pids().into_iter().filter_map(peak_kib).max().unwrap_or(0) / 1024,
        added_ns: day.added_ns,
        dead_calls: in_period(0).count(),
        last_call_ms: in_period(0).max().copied().unwrap_or(0),
        probes: in_period(1).count(),
        wrong_openings: total.wrongly_open.len(),
        miscounted: cluster
            .map(|cluster| miscounted(cluster, load, total))
            .transpose()?,
        failover,
    })
}

fn processor_seconds(pids: &[u32]) -> anyhow::Result<f64> {
    let mut ticks = 0;
    for pid in pids {
        let stat = Process::new(pid.cast_signed())?.stat()?;
        ticks += stat.utime + stat.stime;
    }
    Ok(ticks as f64 / procfs::ticks_per_second() as f64)
}

/// Returns the time until all clients are served again.
fn kill_leader(cluster: &Cluster, workers: &mut Workers) -> anyhow::Result<Duration> {
    let leader = brama(cluster, ["cluster", "status"])?["leader_id"]
        .as_u64()
        .context("the cluster has no leader")?;
    let began = Instant::now();
    cluster.kill_node(leader as usize - 1);
    workers.order(&Order::AwaitService)?;
    let took = began.elapsed();
    sleep(SETTLE);
    Ok(took)
}

fn miscounted(cluster: &Cluster, load: &Load, made: &Counts) -> anyhow::Result<u64> {
    let (mut successes, mut failures) = (0, 0);
    for dependency in 0..load.circuits {
        let status = brama(cluster, ["status", &circuit_name(dependency.into())])?;
        let total = |kind| {
            status["circuit"]["totals"][kind]
                .as_u64()
                .context("a status has no totals")
        };
        successes += total("successes")?;
        failures += total("failures")?;
    }
    Ok(made.successes.abs_diff(successes) + made.failures.abs_diff(failures))
}
