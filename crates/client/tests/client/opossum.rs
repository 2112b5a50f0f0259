//! Compares when circuits open with opossum, the circuit breaker for Node.js: the same calls, and a
//! failure rate over the same window.
//!
//! `tests/integrations/opossum` recorded when opossum opens. It decides after each failed call,
//! Brama after each report, here two for each bucket. So the times differ a little.

use std::iter::Peekable;
use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{Circuit, Decision, Expiry, Policy};
use brama_harness::size::size;
use futures::future::try_join_all;

/// A line for each trace: the milliseconds until opossum opens, or `never`.
const OPENED: &str = include_str!("../../../../tests/integrations/opossum/opened.txt");
/// A tenth of the window.
const BUCKET: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
const STEPS_PER_REPORT: u32 = 10;
const CALLS: u32 = 500;

struct Call {
    step: u32,
    fails: bool,
}

/// The calls that `tests/integrations/opossum/traces.js` generates for this seed.
fn trace(seed: u32) -> impl Iterator<Item = Call> {
    let mut below = random(seed);
    let longest_pause = 1 + below(3);
    // Of 1,000 calls.
    let failures_before = below(200);
    let failures_after = 800 + below(201);
    let breaks_at = if below(10) == 0 { CALLS } else { below(400) };
    let mut step = 0;
    (0..CALLS).map(move |call| {
        step += 1 + below(longest_pause);
        let failures = if call < breaks_at {
            failures_before
        } else {
            failures_after
        };
        let fails = below(1000) < failures;
        Call { step, fails }
    })
}

/// A generator that is the same in each language: xorshift32. Returns numbers below the limit.
fn random(seed: u32) -> impl FnMut(u32) -> u32 {
    let mut state = seed.wrapping_mul(0x9e37_79b1);
    move |limit| {
        state ^= state << 13;
        state ^= state >> 17;
        state ^= state << 5;
        state % limit
    }
}

/// Makes the calls before this step. Returns whether there are more.
fn make_calls(circuit: &Circuit, calls: &mut Peekable<impl Iterator<Item = Call>>, end: u32) -> bool {
    while let Some(call) = calls.next_if(|call| call.step < end) {
        match circuit.decide() {
            Decision::Pass(permit) if call.fails => permit.failure("boom"),
            Decision::Pass(permit) => permit.success(),
            Decision::Reject(_) => return false,
            Decision::Ask => panic!("the client does not know {}", circuit.name()),
        }
    }
    calls.peek().is_some()
}

#[tokio::test(start_paused = true)]
async fn circuits_open_within_one_bucket_of_opossum() {
    let recorded = OPENED.lines().filter(|line| !line.starts_with('#'));
    let mut recorded: Vec<Option<Duration>> = recorded
        .map(|line| (line != "never").then(|| Duration::from_millis(line.parse().unwrap())))
        .collect();
    assert_eq!(recorded.len(), 1000);
    recorded.truncate(size(60, 1000));
    assert!(recorded.contains(&None), "some circuits stay closed");

    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client().unwrap();
    let policy = Policy::new()
        .max_attempts(u32::MAX)
        .window(BUCKET * 10)
        .minimum_calls(20)
        .failure_rate_threshold(0.45001)
        .expiry(Expiry::Never);
    let circuits: Vec<Circuit> = (1..=recorded.len())
        .map(|seed| client.circuit(format!("trace {seed}")))
        .collect();
    let registrations = circuits
        .iter()
        .map(|circuit| circuit.register_with(policy.clone()));
    try_join_all(registrations).await.unwrap();

    let traces = (1..).map(|seed| trace(seed).peekable());
    let mut traces: Vec<_> = circuits.iter().zip(traces).collect();
    // The calls of an interval are made in its middle.
    cluster.advance(REPORT_INTERVAL / 2).await;
    for report in 1.. {
        traces.retain_mut(|(circuit, calls)| make_calls(circuit, calls, report * STEPS_PER_REPORT));
        if traces.is_empty() {
            break;
        }
        // The client reports before the time advances.
        cluster.advance(REPORT_INTERVAL).await;
    }
    cluster.settle().await;

    let mut differences = Vec::new();
    for (circuit, theirs) in circuits.iter().zip(recorded) {
        let status = cluster.status(circuit.name()).unwrap();
        let ours = status.opened_at.map(|at| at.since(status.registered_at));
        let is_close = match (ours, theirs) {
            (Some(ours), Some(theirs)) => ours.abs_diff(theirs) <= BUCKET,
            (ours, theirs) => ours == theirs,
        };
        if !is_close {
            differences.push(format!("{}: {ours:?}, opossum {theirs:?}", circuit.name()));
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}
