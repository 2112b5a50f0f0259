//! Tests that the times of reports do not bias failure rates. Clients report failures at once and
//! successes later, so the rate of what has arrived is too high.
//!
//! First one of many clients fails all its calls, which must open no circuit. Then half of all
//! calls fail, and circuits must open when these calls fill enough of the window.

use std::ops::Range;

use brama_client::{Circuit, Client, Decision, Expiry, Policy};
use futures::future::join_all;

use crate::toolkit::*;

/// The time between two calls of a client.
const CALL_INTERVAL: Duration = Duration::from_millis(10);
/// No run of failures is so long. But with this option, clients report each failure at once.
const MAX_ATTEMPTS: u32 = 1_000_000;
/// The longest time in which half of all calls fail.
const OUTAGE: Duration = Duration::from_secs(40);
/// If a call begins later than this, the machine is too busy for a result.
const MAX_DELAY: Duration = Duration::from_millis(500);

/// The policy of a circuit that all clients call.
struct Rule {
    window: Duration,
    threshold: f64,
    /// The seconds within which half of all calls must open the circuit. `None`: it is not called
    /// then, because their rate equals the threshold.
    opens_after: Option<Range<f64>>,
}

const RULES: [Rule; 4] = [
    Rule {
        window: Duration::from_secs(10),
        threshold: 0.5,
        opens_after: None,
    },
    Rule {
        window: Duration::from_secs(1),
        threshold: 0.5,
        opens_after: None,
    },
    Rule {
        window: Duration::from_secs(10),
        threshold: 0.4,
        opens_after: Some(7.0..9.0),
    },
    Rule {
        window: Duration::from_secs(1),
        threshold: 0.4,
        opens_after: Some(0.0..2.0),
    },
];

impl Rule {
    fn name(&self) -> String {
        format!("{:.0} % in {:?}", self.threshold * 100.0, self.window)
    }

    fn policy(&self) -> Policy {
        Policy::new()
            .max_attempts(MAX_ATTEMPTS)
            .window(self.window)
            .failure_rate_threshold(self.threshold)
            .expiry(Expiry::Never)
    }
}

/// Measure when failure rates open circuits: one client fails, then half of all calls
#[derive(Args, Debug)]
pub struct Arguments {
    /// Each makes 100 calls a second
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(20..=1000))]
    clients: u16,
    /// How long only one client fails: at least the longest window
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(10..))]
    seconds: u64,
}

pub(super) async fn run(Arguments { clients, seconds }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let cluster = Setup::default().stable_leader().start_nodes().await?;
    let endpoints = cluster.endpoints();
    let mut replicas = Vec::new();
    for _ in 0..clients {
        replicas.push(Replica::start(&endpoints).await?);
    }

    progress::step("one client fails");
    let healthy_time = Duration::from_secs(seconds);
    let healthy = make_calls(&replicas, healthy_time, |_| true, |replica, _| replica == 0).await;
    for (rule, circuit) in RULES.iter().zip(&replicas[0].circuits) {
        let window = circuit.status().await?.window.unwrap_or_default();
        let rate = window.failures as f64 / window.calls.max(1) as f64;
        findings.figure(
            format!("{}, one client fails", rule.name()),
            format!("{:.1} % of {} calls", rate * 100.0, window.calls),
        );
    }

    progress::step("half of all calls fail");
    let is_called = |rule: &Rule| rule.opens_after.is_some();
    let half = |replica: usize, call: usize| (replica + call).is_multiple_of(2);
    let outage = make_calls(&replicas, OUTAGE, is_called, half).await;

    let batches = replicas
        .iter()
        .map(|replica| replica.client.report_stats().batches);
    findings.figure("batches of all clients", batches.sum::<u64>().to_string());
    join_all(replicas.into_iter().map(|replica| replica.client.close())).await;
    judge(&mut findings, &healthy, &outage);
    Ok(findings)
}

fn judge(findings: &mut Findings, healthy: &Calls, outage: &Calls) {
    let delay = healthy.longest_delay.max(outage.longest_delay);
    findings.figure("longest delay of a call", format!("{delay:.0?}"));
    for (rule, opened) in RULES.iter().zip(outage.opened_after) {
        findings.require(opened.is_some() == rule.opens_after.is_some(), "bound", || {
            format!("{}: half of all calls fail, but it never opens", rule.name())
        });
    }
    findings.checked("bound", "circuits open if half of all calls fail");
    if delay > MAX_DELAY {
        return findings.missed(format!("the machine is too busy: a call began {delay:.0?} late"));
    }
    for (rule, opened) in RULES.iter().zip(healthy.opened_after) {
        findings.require_speed(opened.is_none(), "bound", || {
            format!(
                "{}: open after {opened:.2?}, while one client failed",
                rule.name()
            )
        });
    }
    for (rule, opened) in RULES.iter().zip(outage.opened_after) {
        let Some(expected) = &rule.opens_after else {
            continue;
        };
        let shown = opened.map_or("never".to_owned(), |after| format!("after {after:.2?}"));
        findings.figure(
            format!("{}, half of all calls fail", rule.name()),
            format!("opens {shown}"),
        );
        let is_in_time = opened.is_some_and(|after| expected.contains(&after.as_secs_f64()));
        findings.require_speed(is_in_time, "bound", || {
            format!("{}: opens {shown}, expected {expected:?} s", rule.name())
        });
    }
}

/// A client, with its circuits in the order of [`RULES`].
struct Replica {
    client: Client,
    circuits: Vec<Circuit>,
}

impl Replica {
    async fn start(endpoints: &[String]) -> Result<Self> {
        let client = Client::builder()
            .endpoints(endpoints)
            .timeout(TIMEOUT)
            .connect()
            .await?;
        let mut circuits = Vec::new();
        for rule in &RULES {
            let circuit = client.circuit(rule.name());
            circuit.register_with(rule.policy()).await?;
            wait("the circuit is known", async || circuit.known_state().is_some()).await?;
            circuits.push(circuit);
        }
        Ok(Self { client, circuits })
    }
}

/// What happened to the calls of a period.
struct Calls {
    /// When the first call of each circuit was rejected.
    opened_after: [Option<Duration>; RULES.len()],
    longest_delay: Duration,
}

/// Makes the calls of all replicas for this time, or until all circuits that are called are open.
/// `fails` gets the numbers of the replica and of the call.
async fn make_calls(
    replicas: &[Replica],
    time: Duration,
    is_called: impl Fn(&Rule) -> bool,
    fails: impl Fn(usize, usize) -> bool,
) -> Calls {
    let mut calls = Calls {
        opened_after: [None; RULES.len()],
        longest_delay: Duration::ZERO,
    };
    let began = Instant::now();
    // After a delay, it catches up.
    let mut interval = tokio::time::interval_at(began, CALL_INTERVAL);
    for call in 0.. {
        let due = interval.tick().await;
        calls.longest_delay = calls.longest_delay.max(due.elapsed());
        let mut is_one_closed = false;
        for (number, replica) in replicas.iter().enumerate() {
            let circuits = replica.circuits.iter().zip(&mut calls.opened_after);
            for (rule, (circuit, opened_after)) in RULES.iter().zip(circuits) {
                if opened_after.is_some() || !is_called(rule) {
                    continue;
                }
                is_one_closed = true;
                match circuit.decide() {
                    Decision::Pass(permit) if fails(number, call) => permit.failure("boom"),
                    Decision::Pass(permit) => permit.success(),
                    Decision::Reject(_) | Decision::Ask => *opened_after = Some(began.elapsed()),
                }
            }
        }
        if !is_one_closed || due - began >= time {
            break;
        }
    }
    calls
}
