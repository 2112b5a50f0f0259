//! The scenario `open-circuit`: the upstream fails, the leader is killed, and both recover.
//!
//! The steps print what happens. After the last one, [`checks`] decides whether the demo succeeded.

mod checks;
mod status_line;
mod summary;

use std::time::Duration;

use brama_client::{ExpiryStrategy, Policy};

use self::checks::Observations;
use crate::check::Check;
use crate::fleet::{Fleet, Plan};
use crate::messages::{CircuitEvent, Fault, Micros, Outcome, now};
use crate::stage::{Stage, seconds};
use crate::terminal::Colour;

const REPLICAS: usize = 9;
/// Consecutive failures that open the circuit.
const MAX_ATTEMPTS: u32 = 5;
/// The first open period, in milliseconds. The second one is twice as long.
const INITIAL_EXPIRY_MS: u64 = 4_000;

/// Runs all steps, prints the summary, and returns the checks.
pub(crate) async fn play(stage: &mut Stage) -> anyhow::Result<Vec<Check>> {
    start(stage).await?;
    let failing_from = fleet(stage).upstream.set_fault(Some(Fault::Outage)).await?;
    let opened = circuit_opens(stage, failing_from).await?;
    let (killed, killed_at) = stage.kill_leader("while the circuit is open").await?;
    let reopened = first_probe_fails(stage, &opened).await?;
    upstream_and_node_recover(stage, killed).await?;
    second_probe_succeeds(stage, &reopened).await?;

    let records = stage.close().await?;
    let results = checks::check(&Observations {
        failing_from,
        killed_at,
        requests: fleet(stage).upstream.requests().await?,
        events: stage.cluster.events.values().cloned().collect(),
        totals: records.totals,
        lost_reports: fleet(stage).lost_reports,
        logs: records.logs,
    })?;
    summary::print(&stage.terminal, &results);
    Ok(results.checks)
}

async fn start(stage: &mut Stage) -> anyhow::Result<()> {
    stage.terminal.print_title(
        "Brama: one circuit breaker for a whole fleet",
        &[
            "Nine replicas of a service call a payment API, which will fail.",
            "They share a circuit breaker, which a cluster of three nodes keeps.",
        ],
    );
    let policy = Policy {
        max_attempts: Some(MAX_ATTEMPTS),
        expiry_strategy: Some(ExpiryStrategy::Progressive),
        initial_expiry_ms: Some(INITIAL_EXPIRY_MS),
        backoff_factor: Some(2.0),
        ..Policy::default()
    };
    stage.open(policy).await?;
    // The calls of a replica overlap, as in a real service, and the upstream never has a queue.
    let plan = Plan {
        replicas: REPLICAS,
        rate: 50,
        origin: now(),
        workers: 1_000,
        work: Duration::from_millis(30),
    };
    stage.start_shared_fleet(plan).await?;
    stage.status_line = Some(status_line::draw);
    wait_for_answers(stage, plan.origin).await?;
    let text = "nine replicas call the payment API, each about 50 times a second";
    stage.terminal.print_step(Colour::Green, '●', text);
    stage.wait(Duration::from_secs(2)).await
}

/// Returns the event of the circuit's opening.
async fn circuit_opens(stage: &mut Stage, failing_from: Micros) -> anyhow::Result<CircuitEvent> {
    stage
        .terminal
        .print_step(Colour::Red, '✗', "the payment API fails");
    let opened = stage.next_event(0, "circuit_opened").await?;
    let text = format!(
        "after {MAX_ATTEMPTS} failures in a row, the circuit opens for {:.1} s",
        open_period(&opened)
    );
    stage.terminal.print_step(Colour::Red, '■', &text);
    stage.wait(Duration::from_millis(600)).await?;
    let requests = fleet(stage).upstream.requests().await?;
    let delays = checks::stop_delays(&requests, failing_from, now());
    let text = format!(
        "all nine replicas have stopped calling, the last one after {}",
        millis(delays.max())
    );
    stage.terminal.print_step(Colour::Cyan, '○', &text);
    Ok(opened)
}

/// Returns the event of the circuit's second opening.
async fn first_probe_fails(stage: &mut Stage, opened: &CircuitEvent) -> anyhow::Result<CircuitEvent> {
    let half_opened = stage.next_event(opened.revision, "circuit_half_opened").await?;
    let due = opened.expires_at.unwrap_or(half_opened.time);
    let text = format!(
        "the circuit becomes half-open on time (+{}): one probe for the whole fleet",
        millis(half_opened.time.saturating_sub(due))
    );
    stage.terminal.print_step(Colour::Yellow, '◐', &text);
    let reopened = stage.next_event(half_opened.revision, "circuit_opened").await?;
    let text = format!(
        "the probe fails, so the circuit opens again, now for {:.1} s",
        open_period(&reopened)
    );
    stage.terminal.print_step(Colour::Red, '■', &text);
    stage.wait(Duration::from_secs(1)).await?;
    Ok(reopened)
}

async fn upstream_and_node_recover(stage: &mut Stage, killed: usize) -> anyhow::Result<()> {
    fleet(stage).upstream.set_fault(None).await?;
    let text = "the payment API works again, but no replica calls it yet";
    stage.terminal.print_step(Colour::Green, '✓', text);
    stage.wait(Duration::from_secs(1)).await?;
    stage.restart(killed)
}

async fn second_probe_succeeds(stage: &mut Stage, reopened: &CircuitEvent) -> anyhow::Result<()> {
    let half_opened = stage.next_event(reopened.revision, "circuit_half_opened").await?;
    let text = "the circuit becomes half-open: one probe";
    stage.terminal.print_step(Colour::Yellow, '◐', text);
    let closed = stage.next_event(half_opened.revision, "circuit_closed").await?;
    let text = format!(
        "the probe succeeds after {}, so the circuit closes",
        millis(closed.time.saturating_sub(half_opened.time))
    );
    stage.terminal.print_step(Colour::Green, '□', &text);
    wait_for_answers(stage, now()).await?;
    let text = "all nine replicas call the payment API again";
    stage.terminal.print_step(Colour::Green, '●', text);
    stage.wait(Duration::from_secs(1)).await
}

/// Waits until each replica has had over 20 answers after a time.
async fn wait_for_answers(stage: &mut Stage, after: Micros) -> anyhow::Result<()> {
    let have_answers = |stage: &Stage| {
        fleet(stage).calls.iter().all(|calls| {
            let newer = calls.iter().filter(|call| call.ended_at > after);
            newer.filter(|call| call.outcome == Outcome::Answered).count() > 20
        })
    };
    stage.wait_until("calls of all replicas", have_answers).await
}

/// The only fleet of this scenario.
fn fleet(stage: &Stage) -> &Fleet {
    &stage.fleets[0]
}

/// For how many seconds the circuit has opened.
fn open_period(opened: &CircuitEvent) -> f64 {
    seconds(opened.time, opened.expires_at.unwrap_or(opened.time))
}

fn millis(time: Micros) -> String {
    format!("{:.0} ms", time as f64 / 1e3)
}
