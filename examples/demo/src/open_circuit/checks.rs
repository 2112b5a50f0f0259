//! Checks the results of the scenario, by the requests that the upstream received and the events
//! that the subscribers received.

use std::collections::BTreeSet;

use anyhow::Context;
use brama_client::Totals;

use super::{MAX_ATTEMPTS, REPLICAS, millis};
use crate::check::Check;
use crate::messages::{CircuitEvent, Micros, UpstreamRequest};

/// The longest time from the failure that opens the circuit to a replica's last request.
const MAX_STOP_DELAY: Micros = 1_000_000;
/// The longest delay of a half-open event, also while a new leader is elected.
const MAX_HALF_OPEN_DELAY: Micros = 250_000;
/// A probe may arrive this much before the half-open event, whose time is cluster time.
const CLOCK_MARGIN: Micros = 100_000;

#[derive(Debug)]
pub(super) struct Observations {
    /// When the upstream began to fail.
    pub(super) failing_from: Micros,
    /// When the leader was killed.
    pub(super) killed_at: Micros,
    /// All requests that reached the upstream.
    pub(super) requests: Vec<UpstreamRequest>,
    /// All events but those of single successes and failures, in order.
    pub(super) events: Vec<CircuitEvent>,
    /// The totals of the circuit after the last call.
    pub(super) totals: Totals,
    pub(super) lost_reports: u64,
    /// The event log of each subscriber.
    pub(super) logs: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Results {
    pub(super) phases: Vec<Phase>,
    pub(super) stop_delays: StopDelays,
    /// Events in each log.
    pub(super) events: usize,
    pub(super) logs_equal: bool,
    pub(super) checks: Vec<Check>,
}

/// The requests that reached the upstream in a part of the scenario.
#[derive(Debug)]
pub(super) struct Phase {
    pub(super) name: &'static str,
    pub(super) duration: Micros,
    pub(super) succeeded: usize,
    pub(super) failed: usize,
    pub(super) replicas: usize,
}

/// For each replica, the time from the failure that opened the circuit to its last request. Sorted.
#[derive(Clone, Debug, Default)]
pub(super) struct StopDelays(Vec<Micros>);

impl StopDelays {
    pub(super) fn median(&self) -> Micros {
        self.0.get(self.0.len() / 2).copied().unwrap_or(0)
    }

    pub(super) fn max(&self) -> Micros {
        self.0.last().copied().unwrap_or(0)
    }
}

/// Measures how fast the replicas stopped calling, by the requests that arrived before `until`.
///
/// The circuit is taken to open at the earliest possible moment: when the upstream has sent
/// [`MAX_ATTEMPTS`] failures.
pub(super) fn stop_delays(requests: &[UpstreamRequest], failing_from: Micros, until: Micros) -> StopDelays {
    let requests: Vec<&UpstreamRequest> = requests
        .iter()
        .filter(|request| request.received_at < until)
        .collect();
    let mut failures: Vec<Micros> = requests
        .iter()
        .filter(|request| request.failed && request.responded_at >= failing_from)
        .map(|request| request.responded_at)
        .collect();
    failures.sort_unstable();
    let Some(&opened_at) = failures.get(MAX_ATTEMPTS as usize - 1) else {
        return StopDelays::default();
    };
    let last_request = |replica| {
        requests
            .iter()
            .filter(|request| request.replica == replica)
            .map(|request| request.received_at)
            .max()
    };
    let mut delays: Vec<Micros> = (0..REPLICAS)
        .filter_map(last_request)
        .map(|received_at| received_at.saturating_sub(opened_at))
        .collect();
    delays.sort_unstable();
    StopDelays(delays)
}

/// Checks the observations.
///
/// # Errors
/// An event of the scenario is missing.
pub(super) fn check(observations: &Observations) -> anyhow::Result<Results> {
    let mut events = observations.events.iter();
    let mut next = |name: &str| {
        events
            .find(|event| event.name == name)
            .with_context(|| format!("no subscriber received the event {name}"))
    };
    let opened = next("circuit_opened")?;
    let half_opened = next("circuit_half_opened")?;
    let reopened = next("circuit_opened")?;
    let half_opened_again = next("circuit_half_opened")?;
    let closed = next("circuit_closed")?;

    let arrivals = || observations.requests.iter().map(|request| request.received_at);
    let first = arrivals().min().unwrap_or(0);
    let end = arrivals().max().unwrap_or(0) + 1;
    let first_probe = half_opened.time - CLOCK_MARGIN;
    let second_probe = half_opened_again.time - CLOCK_MARGIN;
    let failing_from = observations.failing_from;
    let phase = |name, from, until| phase(&observations.requests, name, from, until);
    let phases = vec![
        phase("closed, the payment API works", first, failing_from),
        phase("closed, the payment API fails", failing_from, opened.time),
        phase("open, the leader is killed", opened.time, first_probe),
        phase(
            "half-open, the payment API still fails",
            first_probe,
            reopened.time,
        ),
        phase(
            "open again, the payment API recovers",
            reopened.time,
            second_probe,
        ),
        phase("half-open, the payment API works", second_probe, closed.time),
        phase("closed again", closed.time, end),
    ];
    let stop_delays = stop_delays(&observations.requests, failing_from, first_probe);
    let (probe, open_again, probe_again) = (&phases[3], &phases[4], &phases[5]);

    let first_end = opened.expires_at.context("the first open period has no end")?;
    let second_end = reopened.expires_at.context("the second open period has no end")?;
    let delay = |half_opened: &CircuitEvent, due: Micros| i128::from(half_opened.time) - i128::from(due);
    let delays = [
        delay(half_opened, first_end),
        delay(half_opened_again, second_end),
    ];
    let on_time = delays
        .iter()
        .all(|delay| (0..=i128::from(MAX_HALF_OPEN_DELAY)).contains(delay));
    let killed_while_open = opened.time < observations.killed_at && observations.killed_at < half_opened.time;
    let permits = observations
        .events
        .iter()
        .filter(|event| event.name == "probe_granted")
        .count();
    let logs_equal = observations.logs.iter().all(|log| log == &observations.logs[0]);
    let events = observations.logs.first().map_or(0, |log| log.lines().count());
    let totals = observations.totals;
    let successes = count(&observations.requests, false);
    let failures = count(&observations.requests, true);

    let check = |passed, text: String| Check { passed, text };
    let checks = vec![
        check(
            phases[0].replicas == REPLICAS,
            "all nine replicas called the payment API while it worked".into(),
        ),
        check(
            stop_delays.0.len() == REPLICAS && stop_delays.max() <= MAX_STOP_DELAY,
            format!(
                "all nine stopped calling within {} of the failure that opened the circuit (median {})",
                millis(stop_delays.max()),
                millis(stop_delays.median())
            ),
        ),
        check(
            killed_while_open && on_time,
            format!(
                "the circuit became half-open on time, although the leader was killed while it was open (+{:.1} ms, later +{:.1} ms)",
                ms(delays[0]),
                ms(delays[1])
            ),
        ),
        check(
            probe.failed == 1 && probe.succeeded == 0 && open_again.failed + open_again.succeeded == 0,
            format!(
                "exactly one probe reached the failing payment API (requests: {})",
                probe.failed + probe.succeeded
            ),
        ),
        check(
            second_end - reopened.time > first_end - opened.time,
            format!(
                "the second open period was longer than the first ({:.1} s, then {:.1} s)",
                ms(i128::from(first_end - opened.time)) / 1e3,
                ms(i128::from(second_end - reopened.time)) / 1e3
            ),
        ),
        check(
            probe_again.succeeded == 1 && probe_again.failed == 0 && permits == 2,
            format!(
                "exactly one probe reached the working payment API and closed the circuit (requests: {})",
                probe_again.failed + probe_again.succeeded
            ),
        ),
        check(
            phases[6].replicas == REPLICAS && phases[6].failed == 0,
            "all nine called again, without a failure".into(),
        ),
        check(
            observations.lost_reports == 0 && (totals.successes, totals.failures) == (successes, failures),
            format!(
                "each call was counted once: {successes} successes and {failures} failures at the payment API, {} and {} in Brama",
                totals.successes, totals.failures
            ),
        ),
        check(
            logs_equal && events > 0,
            format!("the subscribers of all three nodes received the same {events} events"),
        ),
    ];
    Ok(Results {
        phases,
        stop_delays,
        events,
        logs_equal,
        checks,
    })
}

fn phase(requests: &[UpstreamRequest], name: &'static str, from: Micros, until: Micros) -> Phase {
    let requests: Vec<UpstreamRequest> = requests
        .iter()
        .filter(|request| (from..until).contains(&request.received_at))
        .copied()
        .collect();
    let replicas: BTreeSet<usize> = requests.iter().map(|request| request.replica).collect();
    Phase {
        name,
        duration: until.saturating_sub(from),
        succeeded: usize::try_from(count(&requests, false)).unwrap_or(usize::MAX),
        failed: usize::try_from(count(&requests, true)).unwrap_or(usize::MAX),
        replicas: replicas.len(),
    }
}

fn count(requests: &[UpstreamRequest], failed: bool) -> u64 {
    requests.iter().filter(|request| request.failed == failed).count() as u64
}

fn ms(micros: i128) -> f64 {
    micros as f64 / 1e3
}
