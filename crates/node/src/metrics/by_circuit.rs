//! The metrics at `/metrics/circuits`: series for each circuit, the unhealthy ones first.

use std::collections::BinaryHeap;
use std::fmt;
use std::sync::Arc;

use prometheus_client::registry::Registry;

use brama_core::access::Rights;
use brama_core::circuit::StateName;
use brama_core::machine::CircuitHealth;
use brama_core::status::condition::Condition;
use brama_core::status::mode::Mode;
use brama_core::{CircuitName, ClusterTime, Machine};

use super::encoder::Encoder;
use super::{Format, Groups};
use crate::monitor::Conditions;

/// A closed circuit counts as unhealthy for this long after a failure.
const FAILING_MS: u64 = 5 * 60_000;

/// The page for at most `limit` of the circuits that `rights` include. Reads all circuits, so
/// `machine` is a frozen one, and it runs on a thread for blocking work.
pub(super) fn render(
    machine: Machine,
    conditions: Arc<Conditions>,
    now: ClusterTime,
    rights: Rights,
    limit: usize,
    format: Format,
) -> Result<String, fmt::Error> {
    let mut registry = Registry::default();
    Groups(&mut registry).group("by circuit", move |encoder| {
        let (names, omitted) = choose(&machine, now, &rights, limit);
        let circuits: Vec<_> = names
            .into_iter()
            .filter_map(|name| machine.health(name))
            .collect();
        write_wrong_requests(encoder, &circuits, &machine)?;
        write_divisions(encoder, &circuits)?;
        write(encoder, &circuits, |circuit| conditions.of(circuit, now), omitted)
    });
    format.encode(&registry)
}

/// The first circuits by their health and their name, and the number of the others.
fn choose<'a>(
    machine: &'a Machine,
    now: ClusterTime,
    rights: &Rights,
    limit: usize,
) -> (Vec<&'a CircuitName>, u64) {
    let (mut chosen, mut omitted) = (BinaryHeap::new(), 0);
    for circuit in machine
        .health_of_all()
        .filter(|circuit| rights.include_scope(circuit.name().scope.as_deref()))
    {
        let is_down = circuit.state() != StateName::Closed || circuit.incident().is_some();
        let is_failing = circuit
            .last_failure_at()
            .is_some_and(|at| at.ms_until(now) < FAILING_MS);
        let key = (
            !is_down,
            !is_failing,
            circuit.mode() == Mode::Normal,
            circuit.name(),
        );
        if chosen.len() < limit {
            chosen.push(key);
            continue;
        }
        omitted += 1;
        if let Some(mut last) = chosen.peek_mut().filter(|last| key < **last) {
            *last = key;
        }
    }
    let names = chosen.into_sorted_vec().into_iter().map(|(.., name)| name);
    (names.collect(), omitted)
}

/// The values of the labels `scope` and `circuit`.
fn labels_of(name: &CircuitName) -> [&str; 2] {
    [
        name.scope.as_deref().unwrap_or_default(),
        name.identifier.as_str(),
    ]
}

/// An adaptive circuit has its series from 0 on, so that a rate includes the first client errors.
/// Other circuits get one when they need it, because most never do.
fn write_wrong_requests(
    encoder: &mut Encoder<'_>,
    circuits: &[CircuitHealth<'_>],
    machine: &Machine,
) -> fmt::Result {
    let is_adaptive = |name| machine.status(name).is_some_and(|status| status.policy.adaptive);
    let shown =
        (circuits.iter()).filter(|circuit| circuit.wrong_requests() > 0 || is_adaptive(circuit.name()));
    encoder.counters(
        "brama_circuit_wrong_requests_total",
        "Failed calls that were client errors, such as a 404",
        ["scope", "circuit"],
        shown.map(|circuit| (labels_of(circuit.name()), circuit.wrong_requests())),
    )
}

/// A series for each service that yields, and one for all other clients.
fn write_divisions(encoder: &mut Encoder<'_>, circuits: &[CircuitHealth<'_>]) -> fmt::Result {
    const LABELS: [&str; 4] = ["scope", "circuit", "service", "cause"];
    let mut limits = Vec::new();
    for (name, division) in circuits
        .iter()
        .filter_map(|circuit| Some((circuit.name(), circuit.division()?)))
    {
        let [scope, name] = labels_of(name);
        limits.push(([scope, name, "", "none"], division.others.limit));
        for side in &division.yielding {
            let labels = side
                .services
                .iter()
                .map(|service| [scope, name, service.as_str(), side.cause.name()]);
            limits.extend(labels.map(|labels| (labels, side.portion.limit)));
        }
    }
    encoder.gauges(
        "brama_circuit_divided_running_limit",
        "Calls that one client of a service that yields, or any other client, may run at a time; only while a \
         limit is divided",
        LABELS,
        limits.iter().map(|(labels, limit)| (*labels, limit.running)),
    )?;
    encoder.gauges(
        "brama_circuit_divided_rate_limit",
        "Calls that one such client may begin in a second; only while its limit has a rate",
        LABELS,
        (limits.iter().filter(|(_, limit)| limit.rate > 0.0)).map(|(labels, limit)| (*labels, limit.rate)),
    )
}

fn write(
    encoder: &mut Encoder<'_>,
    circuits: &[CircuitHealth<'_>],
    condition_of: impl Fn(CircuitHealth<'_>) -> Condition,
    omitted: u64,
) -> fmt::Result {
    let rows = || {
        circuits.iter().map(|circuit| {
            let [scope, name] = labels_of(circuit.name());
            (scope, name, *circuit)
        })
    };
    encoder.gauges(
        "brama_circuit_condition",
        "1 for the condition of the circuit; the other conditions have no series",
        ["scope", "circuit", "condition"],
        rows().map(|(scope, name, circuit)| ([scope, name, condition_of(circuit).name()], true)),
    )?;
    encoder.gauges(
        "brama_circuit_state",
        "1 for the state of the circuit that clients obey",
        ["scope", "circuit", "state"],
        rows().flat_map(|(scope, name, circuit)| {
            let states = [StateName::Closed, StateName::Open, StateName::HalfOpen];
            states.map(|state| ([scope, name, state.name()], state == circuit.state()))
        }),
    )?;
    encoder.gauges(
        "brama_circuit_mode",
        "1 for the mode of a circuit that has one",
        ["scope", "circuit", "mode"],
        rows()
            .filter(|(.., circuit)| circuit.mode() != Mode::Normal)
            .map(|(scope, name, circuit)| ([scope, name, circuit.mode().name()], true)),
    )?;
    encoder.gauges(
        "brama_circuit_incident_start_timestamp_seconds",
        "When the incident of the circuit began; only while it lasts",
        ["scope", "circuit"],
        rows().filter_map(|(scope, name, circuit)| {
            Some((
                [scope, name],
                circuit.incident()?.started_at.since(ClusterTime::ZERO),
            ))
        }),
    )?;
    encoder.gauges(
        "brama_circuit_admitted_ratio",
        "Share of the calls that an adaptive circuit aims to admit, also underneath a mode; only while it sheds",
        ["scope", "circuit", "cause"],
        rows().filter_map(|(scope, name, circuit)| {
            let shedding = circuit.shedding()?;
            Some(([scope, name, shedding.cause.shown().name()], shedding.share()))
        }),
    )?;
    let limits =
        || rows().filter_map(|(scope, name, circuit)| Some(([scope, name], circuit.running_limit()?)));
    encoder.gauges(
        "brama_circuit_running_limit",
        "About how many calls the fleet of an adaptive circuit may run at a time; only while it has a limit",
        ["scope", "circuit"],
        limits().map(|(labels, limit)| (labels, limit.total.max(1.0))),
    )?;
    encoder.gauges(
        "brama_circuit_client_rate_limit",
        "Calls that one client of an adaptive circuit may begin in a second; only while its limit has a rate",
        ["scope", "circuit"],
        limits().filter_map(|(labels, limit)| (limit.rate > 0.0).then_some((labels, limit.rate))),
    )?;
    encoder.gauges(
        "brama_circuit_stopped_clients",
        "Clients that are suspended because the failures are their own; only if there are any",
        ["scope", "circuit"],
        rows()
            .map(|(scope, name, circuit)| ([scope, name], circuit.suspended_clients()))
            .filter(|(_, stopped)| *stopped > 0),
    )?;
    encoder.counters(
        "brama_circuit_calls_total",
        "Calls that were reported since the circuit was registered",
        ["scope", "circuit", "outcome"],
        rows().flat_map(|(scope, name, circuit)| {
            let totals = circuit.totals();
            let counts = [
                ("success", totals.successes),
                ("failure", totals.failures),
                ("slow", circuit.slow_calls()),
                ("ignored", totals.ignored),
                ("rejected", totals.rejected),
            ];
            counts.map(|(outcome, count)| ([scope, name, outcome], count))
        }),
    )?;
    encoder.gauge(
        "brama_circuit_metrics_omitted",
        "Circuits that this page leaves out because of its limit",
        omitted,
    )
}
