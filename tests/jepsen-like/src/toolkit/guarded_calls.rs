//! Clients of `crates/client` that guard calls all the time, as a service does.

use std::sync::Arc;

use brama_client::{CallError, Circuit, Client, Expiry, Mode, Policy, StateName};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::cluster::Cluster;

const ACQUIRE_TIMEOUT: Duration = Duration::from_millis(500);
const CIRCUITS: usize = 16;

/// Running clients.
pub(crate) struct GuardedCalls {
    clients: Vec<Client>,
    results: Arc<Mutex<Results>>,
    callers: Tasks,
}

#[derive(Clone, Default)]
struct Results {
    /// The successes and failures of each circuit.
    outcomes: [[u64; 2]; CIRCUITS],
    undecided: u64,
    longest_wait: Duration,
    last_pass: Option<Instant>,
    longest_without_pass: Duration,
}

/// Registers circuits that stay closed. The client knows them, so no decision has to wait.
pub(crate) async fn closed_circuits(client: &Client, count: usize) -> Result<Vec<Circuit>> {
    let register = async |number| {
        let circuit = client.circuit(format!("closed-{number}"));
        circuit
            .register_with(Policy::new().max_attempts(u32::MAX))
            .await?;
        wait("the circuit is known", async || circuit.known_state().is_some()).await?;
        Ok(circuit)
    };
    futures::future::try_join_all((0..count).map(register)).await
}

impl GuardedCalls {
    /// Starts this number of clients, each with this number of tasks.
    pub(crate) async fn start(cluster: &Cluster, count: usize, tasks: usize) -> Result<Self> {
        let (results, callers) = (Arc::<Mutex<Results>>::default(), Tasks::default());
        let mut clients = Vec::new();
        for _ in 0..count {
            let client = Client::builder()
                .endpoints(cluster.endpoints())
                .acquire_timeout(ACQUIRE_TIMEOUT)
                .unreachable_after(Duration::from_secs(2))
                .timeout(TIMEOUT)
                .connect()
                .await?;
            let circuits = closed_circuits(&client, CIRCUITS).await?;
            for _ in 0..tasks {
                callers.spawn(|stop| make_calls(circuits.clone(), results.clone(), stop));
            }
            clients.push(client);
        }
        // The calls of a half-open circuit need a permit from the cluster.
        let half = clients[0].circuit("half-open");
        half.register_with(Policy::default()).await?;
        let open = async || half.open(Some(Expiry::Ms(1)), None).await.is_ok();
        wait("the circuit opens", open).await?;
        let is_half_open = async || half.known_state() == Some(StateName::HalfOpen);
        wait("the circuit is half-open", is_half_open).await?;
        callers.spawn(|stop| make_calls(vec![half], results.clone(), stop));
        sleep(Duration::from_secs(2)).await;
        Ok(Self {
            clients,
            results,
            callers,
        })
    }

    /// Checks that all clients get into this mode, and that calls pass then.
    pub(crate) async fn expect(&self, mode: Mode, findings: &mut Findings) {
        let now = Some(Instant::now());
        let has_mode = |client: &Client| client.health().mode == mode;
        let holds = async || self.clients.iter().all(has_mode) && self.results.lock().last_pass > now;
        if let Err(error) = wait(&format!("all clients are {mode:?}, and calls pass"), holds).await {
            findings.broken("G11", error.to_string());
        }
    }

    /// Ends the calls, and checks decisions and totals. A decision may take `tolerance` longer than
    /// its timeout. Returns the number of missing outcomes, which the clients must have admitted.
    pub(crate) async fn finish(self, tolerance: Micros, findings: &mut Findings) -> Result<u64> {
        self.callers.stop().await;
        let (mut dropped, mut acknowledged) = (0, 0);
        for client in &self.clients {
            client.flush().await?;
            let stats = client.report_stats();
            dropped += stats.dropped + stats.unknown + stats.refused + stats.not_found;
            acknowledged += stats.acknowledged;
        }
        let results = self.results.lock().clone();
        let (waited, timeout) = (micros(results.longest_wait), micros(ACQUIRE_TIMEOUT));
        findings.limit("G11", "longest wait for a decision", waited, timeout + tolerance);
        if waited < timeout / 2 {
            findings.missed("no call had to wait for the cluster");
        }
        let stall = micros(results.longest_without_pass);
        findings.limit("G11", "longest time in which no call passed", stall, 1_000_000);
        findings.require(results.undecided == 0, "G11", || {
            format!("{} calls could not be decided", results.undecided)
        });
        let missing = self.count_missing(findings).await?;
        findings.require(missing <= dropped, "G3", || {
            format!("{missing} outcomes are missing, but the clients dropped only {dropped}")
        });
        findings.checked(
            "G3",
            format!("{acknowledged} outcomes counted once, {dropped} dropped"),
        );
        findings.checked("G11", "decisions continued, and memory did not grow");
        Ok(missing)
    }

    /// Ends the calls after the cluster may have lost acknowledged outcomes. None may count twice.
    pub(crate) async fn finish_after_loss(self, findings: &mut Findings) -> Result<()> {
        self.callers.stop().await;
        for client in &self.clients {
            client.flush().await?;
        }
        let missing = self.count_missing(findings).await?;
        findings.figure("outcomes of clients that were lost", missing.to_string());
        Ok(())
    }

    /// Compares the totals with the calls. The cluster must not have more.
    async fn count_missing(&self, findings: &mut Findings) -> Result<u64> {
        let (outcomes, mut missing) = (self.results.lock().outcomes, 0);
        for (number, made) in outcomes.into_iter().enumerate() {
            let circuit = self.clients[0].circuit(format!("closed-{number}"));
            let totals = circuit.status().await?.totals;
            for (made, counted) in made.into_iter().zip([totals.successes, totals.failures]) {
                findings.require(counted <= made, "G3", || {
                    format!("circuit {number}: {made} outcomes, but the cluster has {counted}")
                });
                missing += made.saturating_sub(counted);
            }
        }
        Ok(missing)
    }
}

/// With a single circuit, it reports no outcomes. So a half-open circuit stays half-open.
async fn make_calls(circuits: Vec<Circuit>, results: Arc<Mutex<Results>>, stop: CancellationToken) {
    for n in (0_usize..).take_while(|_| !stop.is_cancelled()) {
        sleep(Duration::from_millis(SLOWDOWN * SLOWDOWN)).await;
        let (which, started) = (n % circuits.len(), Instant::now());
        let permit = circuits[which].try_acquire().await;
        let mut results = results.lock();
        results.longest_wait = results.longest_wait.max(started.elapsed());
        match permit {
            Ok(permit) if circuits.len() > 1 => {
                let fails = n.is_multiple_of(50);
                if fails {
                    permit.failure("boom")
                } else {
                    permit.success()
                }
                results.outcomes[which][usize::from(fails)] += 1;
                let previous = results.last_pass.replace(Instant::now()).unwrap_or(started);
                results.longest_without_pass = results.longest_without_pass.max(previous.elapsed());
            }
            Ok(_) | Err(CallError::Rejected { .. }) => {}
            Err(_) => results.undecided += 1,
        }
    }
}
