//! Chooses the clients that may send all their calls during an outage. The choice is replicated as
//! an order of probes.

use std::cmp::Reverse;

use brama_core::controller::decision::{Action, ProbeOrder};

use crate::Rule;
use crate::adaptive::numbers::IDLE_MS;
use crate::evaluation::Evaluation;

/// The most clients that are exempt because they are quiet. Fewer can share one broken host.
const QUIET_CLIENTS: usize = 5;
/// An overdue search expects calls of the clients that have reported within this many
/// milliseconds. Rare callers are not present, but they can still find the recovery.
const RECENT_REPORT_MS: u64 = 2 * IDLE_MS;

/// Adds the decision that exempts these clients from an applied stop, unless they are exempt.
pub(super) fn exempt(clients: &[u128], evaluation: &mut Evaluation) {
    let circuit = evaluation.circuit;
    let order = ProbeOrder {
        delays_ms: clients.iter().map(|id| (*id, 0)).collect(),
        ..ProbeOrder::default()
    };
    let is_new = circuit
        .probe_order
        .map_or(!clients.is_empty(), |last| *last != order);
    let is_stopped = circuit.shed.is_some_and(|(shed, _)| shed.is_stopped);
    if is_new && is_stopped && circuit.level.exempts_from_stops() {
        let reason = Rule::ProbeOrder.with([("exempt", clients.len() as f64)]);
        evaluation.act(Action::OrderProbes(order), reason);
    }
}

/// The quietest clients that have not failed. They are exempt, each until its first failure. If
/// only the busy clients are sick, the search would hardly ever reach another.
pub(super) fn quiet_clients(evaluation: &Evaluation) -> Vec<u128> {
    let mut clients: Vec<_> = match evaluation.circuit.probe_order {
        Some(_) => evaluation
            .clients()
            .filter(|(id, _)| is_exempt(*id, evaluation))
            .collect(),
        None => evaluation.healthy().collect(),
    };
    clients.retain(|(_, client)| client.succeeded_at() > Some(client.failed_at));
    clients.sort_by(|(_, a), (_, b)| a.rate().total_cmp(&b.rate()));
    clients.iter().take(QUIET_CLIENTS).map(|(id, _)| *id).collect()
}

/// The clients that have reported within [`RECENT_REPORT_MS`], the latest first. With
/// `keeps_exempt`, those that are exempt come before all others.
pub(super) fn recent_clients(keeps_exempt: bool, evaluation: &Evaluation) -> Vec<u128> {
    let mut clients: Vec<_> = evaluation
        .clients()
        .filter(|(_, client)| evaluation.now < client.reported_at.plus_ms(RECENT_REPORT_MS))
        .collect();
    clients.sort_by_key(|(id, client)| {
        Reverse((keeps_exempt && is_exempt(*id, evaluation), client.reported_at))
    });
    clients.iter().map(|(id, _)| *id).collect()
}

fn is_exempt(id: u128, evaluation: &Evaluation) -> bool {
    (evaluation.circuit.probe_order).is_some_and(|order| order.delays_ms.contains_key(&id))
}
