//! A process with replicas. It gets each [`Order`] as a line of JSON, and answers with [`Counts`].

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context;
use brama_client::{Client, Mode};
use futures::{StreamExt, TryStreamExt};
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::Load;
use crate::breaker::{Breaker, Kind};
use crate::servers::Process;

/// Each replica has a connection, and a process has a limited number of files.
const REPLICAS_PER_PROCESS: u32 = 3000;
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
pub(crate) enum Order {
    Start(Kind, Vec<String>, Range<u32>),
    /// Only answer.
    Count,
    Pause(bool),
    /// The first dependency fails from this time on.
    Outage(SystemTime),
    /// Answer when each client has had a message with a quorum, and reports are acknowledged.
    AwaitService,
    /// Stop the replicas, and report their outcomes.
    Stop,
}

/// What has happened since the last order.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Counts {
    /// Including rejected ones.
    pub(crate) calls: u64,
    pub(crate) successes: u64,
    pub(crate) failures: u64,
    /// The median time of a guarded call that does nothing, in nanoseconds.
    pub(crate) added_ns: u64,
    /// Healthy dependencies whose calls were rejected.
    pub(crate) wrongly_open: BTreeSet<usize>,
    /// When calls reached the dead dependency, in milliseconds since the outage began.
    pub(crate) dead_calls_ms: Vec<u64>,
}

impl Counts {
    fn add(&mut self, other: &Self) {
        self.calls += other.calls;
        self.successes += other.successes;
        self.failures += other.failures;
        self.added_ns = self.added_ns.max(other.added_ns);
        self.wrongly_open.extend(&other.wrongly_open);
        self.dead_calls_ms.extend(&other.dead_calls_ms);
    }
}

/// All workers, for the process that measures.
pub(crate) struct Workers {
    processes: Vec<Process>,
    /// The sum of all answers.
    pub(crate) total: Counts,
}

impl Workers {
    pub(crate) fn start(kind: Kind, endpoints: &[String], load: &Load) -> anyhow::Result<Self> {
        let mut workers = Self {
            processes: Vec::new(),
            total: Counts::default(),
        };
        for first in (0..load.replicas).step_by(REPLICAS_PER_PROCESS as usize) {
            let mut command = Command::new(std::env::current_exe()?);
            command.arg("--worker").args(std::env::args_os().skip(1));
            let mut process = Process(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
            let replicas = first..load.replicas.min(first + REPLICAS_PER_PROCESS);
            send(&mut process, &Order::Start(kind, endpoints.to_vec(), replicas))?;
            workers.total.add(&receive(&mut process)?);
            workers.processes.push(process);
        }
        Ok(workers)
    }

    pub(crate) fn order(&mut self, order: &Order) -> anyhow::Result<Counts> {
        self.processes
            .iter_mut()
            .try_for_each(|process| send(process, order))?;
        let mut counts = Counts::default();
        for process in &mut self.processes {
            counts.add(&receive(process)?);
        }
        self.total.add(&counts);
        Ok(counts)
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(|process| process.0.id()).collect()
    }
}

fn send(process: &mut Process, order: &Order) -> anyhow::Result<()> {
    Ok(writeln!(
        process.0.stdin.as_mut().context("a worker has no input")?,
        "{}",
        serde_json::to_string(order)?
    )?)
}

fn receive(process: &mut Process) -> anyhow::Result<Counts> {
    let output = BufReader::new(process.0.stdout.as_mut().context("a worker has no output")?);
    Ok(serde_json::from_str(
        &output.lines().next().context("a worker has failed")??,
    )?)
}

/// What the replicas of a worker share.
struct Shared {
    counts: Counts,
    added_ns: Histogram<u64>,
    is_paused: bool,
    outage: Option<SystemTime>,
}

impl Shared {
    /// For how long the dependency has been dead.
    fn dead_for(&self, dependency: usize) -> Option<Duration> {
        self.outage.filter(|_| dependency == 0)?.elapsed().ok()
    }
}

/// Follows the orders on the standard input.
pub(crate) fn serve(load: &Load) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let shared = Arc::new(Mutex::new(Shared {
        counts: Counts::default(),
        added_ns: Histogram::new(2)?,
        is_paused: false,
        outage: None,
    }));
    let (mut replicas, mut clients) = (JoinSet::new(), Vec::new());
    for line in std::io::stdin().lines() {
        match serde_json::from_str(&line?)? {
            Order::Start(kind, endpoints, numbers) => {
                for number in numbers {
                    let breaker = runtime.block_on(Breaker::connect(kind, &endpoints, load))?;
                    if let Breaker::Brama(client, _) = &breaker {
                        clients.push(client.with_timeout(TIMEOUT));
                    }
                    let rate = load.busy.filter(|_| number == 0).unwrap_or(load.rate);
                    replicas.spawn_on(
                        replica(breaker, Load { rate, ..load.clone() }, shared.clone()),
                        runtime.handle(),
                    );
                }
            }
            Order::Count => {}
            Order::Pause(is_paused) => shared.lock().is_paused = is_paused,
            Order::Outage(at) => shared.lock().outage = Some(at),
            Order::AwaitService => runtime.block_on(await_service(&clients))?,
            Order::Stop => {
                runtime.block_on(replicas.shutdown());
                runtime.block_on(flush(&clients))?;
            }
        }
        replicas.try_join_next().transpose()?.transpose()?;
        let mut shared = shared.lock();
        shared.counts.added_ns = shared.added_ns.value_at_quantile(0.5);
        shared.added_ns.reset();
        println!("{}", serde_json::to_string(&std::mem::take(&mut shared.counts))?);
    }
    Ok(())
}

async fn replica(mut breaker: Breaker, load: Load, shared: Arc<Mutex<Shared>>) -> anyhow::Result<()> {
    let period = Duration::from_secs_f64(load.rate.recip());
    let mut ticks = tokio::time::interval_at(
        tokio::time::Instant::now() + period.mul_f64(rand::random()),
        period,
    );
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        if shared.lock().is_paused {
            continue;
        }
        let dependency = rand::random_range(0..usize::from(load.circuits));
        let is_stray = rand::random::<f64>() < load.failing;
        let call = || {
            let mut shared = shared.lock();
            let dead_for = shared.dead_for(dependency);
            let has_failed = is_stray || dead_for.is_some();
            shared
                .counts
                .dead_calls_ms
                .extend(dead_for.map(|time| time.as_millis() as u64));
            shared.counts.failures += u64::from(has_failed);
            shared.counts.successes += u64::from(!has_failed);
            has_failed
        };
        let began = Instant::now();
        let is_admitted = breaker.call(dependency, call).await?;
        let took = began.elapsed();
        let mut shared = shared.lock();
        shared.counts.calls += 1;
        shared.added_ns.record(took.as_nanos() as u64)?;
        if !is_admitted && shared.dead_for(dependency).is_none() {
            shared.counts.wrongly_open.insert(dependency);
        }
    }
}

async fn await_service(clients: &[Client]) -> anyhow::Result<()> {
    let began = Instant::now();
    let is_served = |client: &Client| {
        let health = client.health();
        health
            .staleness
            .is_none_or(|age| health.mode == Mode::Connected && age < began.elapsed())
    };
    while !clients.iter().all(is_served) {
        anyhow::ensure!(began.elapsed() < TIMEOUT, "some clients have no node");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    // A flush of all clients at once would be a load of its own.
    flush(&clients[..clients.len().min(50)]).await
}

async fn flush(clients: &[Client]) -> anyhow::Result<()> {
    Ok(futures::stream::iter(clients)
        .map(Ok)
        .try_for_each_concurrent(256, Client::flush)
        .await?)
}
