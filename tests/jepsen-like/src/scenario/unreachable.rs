//! Tests G11: clients cannot reach the cluster, because all nodes are dead, slow, or pause again
//! and again. (The scenario `stopped` pauses all nodes.) Decisions continue, memory does not grow,
//! and the totals are correct. When the cluster is back, the clients do not all reconnect at once.

use brama_client::Mode;

use super::Seed;
use crate::cluster::Cluster;
use crate::toolkit::*;

const CLIENTS: usize = 30;
/// The possible delay on a busy machine.
const MACHINE_DELAY: Duration = Duration::from_millis(250);
/// All clients must be connected again within this time.
const MAX_RECONNECT_TIME: Duration = Duration::from_secs(20);
/// The allowed growth of this process since the start.
const MAX_GROWTH_MIB: f64 = 24.0;
/// The allowed number of connections per client, on all nodes together, until the cluster is back.
const MAX_CONNECTIONS: u64 = 20;

/// The state of all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    /// The processes do not run.
    Dead,
    /// The processes run for a fifth of the time.
    Slow,
    /// The processes pause and resume, for about a second each.
    Flapping,
}

/// Let every node be dead, slow or flapping while clients make calls
#[derive(Args, Debug)]
pub struct Arguments {
    /// Duration of each of the three
    #[arg(long, default_value_t = 15)]
    seconds: u64,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { seconds, seed }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let mut rng = StdRng::seed_from_u64(seed.seed);
    let cluster = Setup::default().start_nodes().await?;
    let calls = GuardedCalls::start(&cluster, CLIENTS, 1).await?;
    let mut memory = Vec::new();
    // The nodes start again after the first outage, and count connections from zero.
    let mut accepted = 0;
    for outage in [Outage::Dead, Outage::Slow, Outage::Flapping] {
        progress::step(format!("the cluster is {outage:?} for {seconds} s"));
        let until = Instant::now() + Duration::from_secs(seconds);
        while Instant::now() < until {
            memory.push(memory_mib(std::process::id()));
            match outage {
                Outage::Dead => {
                    cluster.kill(&ALL).await?;
                    calls.expect(Mode::Degraded, &mut findings).await;
                }
                Outage::Slow => pause_all(&cluster, 200, 50).await?,
                Outage::Flapping => {
                    pause_all(&cluster, rng.random_range(200..2000), rng.random_range(200..1500)).await?
                }
            }
        }
        cluster.revive(&ALL)?;
        let restored = Instant::now();
        cluster.wait_until_ready(TIMEOUT).await?;
        calls.expect(Mode::Connected, &mut findings).await;
        let (what, took) = (format!("{outage:?}: all connected after"), restored.elapsed());
        findings.limit("G11", &what, micros(took), micros(MAX_RECONNECT_TIME));

        sleep(Duration::from_secs(3)).await;
        let before = std::mem::take(&mut accepted);
        for node in cluster.nodes() {
            accepted += counter(node, "brama_connections_accepted_total").await?;
        }
        let opened = accepted - before;
        findings.figure(format!("{outage:?}: new connections"), opened.to_string());
        findings.require(opened <= MAX_CONNECTIONS * CLIENTS as u64, "G11", || {
            format!("{outage:?}: {CLIENTS} clients opened {opened} connections")
        });
    }
    let memory = [memory.first().copied().unwrap_or(0.0), highest(&memory)];
    findings.merge(check_growth("G11", "the clients", memory, MAX_GROWTH_MIB));
    calls.finish(micros(MACHINE_DELAY), &mut findings).await?;
    Ok(findings)
}

async fn pause_all(cluster: &Cluster, paused_ms: u64, running_ms: u64) -> Result<()> {
    cluster.nodes().iter().try_for_each(Node::pause)?;
    sleep(Duration::from_millis(paused_ms)).await;
    cluster.revive(&ALL)?;
    sleep(Duration::from_millis(running_ms)).await;
    Ok(())
}
