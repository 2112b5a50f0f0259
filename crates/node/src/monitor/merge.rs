//! Merges what several nodes know about clients into one response. A client can watch one node and
//! report to another, so no single node knows everything.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};

use brama_core::{CircuitName, ClusterTime};
use brama_proto::{convert, v1};

use super::presence::Presence;

pub(super) fn add_calls(sum: &mut Option<v1::RecentCalls>, added: Option<v1::RecentCalls>) {
    let (sum, added) = (sum.get_or_insert_default(), added.unwrap_or_default());
    sum.calls = sum.calls.saturating_add(added.calls);
    sum.failures = sum.failures.saturating_add(added.failures);
    sum.rejected = sum.rejected.saturating_add(added.rejected);
}

/// The start of 1970 for a missing time.
pub(crate) fn time_of(time: Option<prost_types::Timestamp>) -> ClusterTime {
    convert::cluster_time(&time.unwrap_or_default())
}

pub(crate) fn recent_failures(client: &v1::Client) -> u64 {
    client.recent.map_or(0, |recent| recent.failures)
}

/// The part of all calls that failed or were rejected, from 0 to 1.
pub(crate) fn unsuccessful_share(recent: Option<v1::RecentCalls>) -> f64 {
    let recent = recent.unwrap_or_default();
    let all = recent.calls.saturating_add(recent.rejected).max(1);
    recent.failures.saturating_add(recent.rejected) as f64 / all as f64
}

/// Each client once, in no order.
pub(crate) fn clients(of_nodes: Vec<v1::Client>, now: ClusterTime) -> Vec<v1::Client> {
    let mut merged: HashMap<String, v1::Client> = HashMap::with_capacity(of_nodes.len());
    for client in of_nodes {
        match merged.entry(client.id.clone()) {
            Entry::Vacant(entry) => _ = entry.insert(client),
            Entry::Occupied(mut entry) => add_client(entry.get_mut(), client),
        }
    }
    for client in merged.values_mut() {
        client.gone = !Presence::of(client).is_connected(now);
    }
    merged.into_values().collect()
}

fn add_client(client: &mut v1::Client, mut other: v1::Client) {
    let closeness = |client: &v1::Client| (client.watching, time_of(client.last_contact_at));
    let node_id = if closeness(&other) > closeness(client) {
        other.node_id
    } else {
        client.node_id
    };
    // For a circuit, only nodes with failures or slow calls send the texts.
    let trouble = |client: &v1::Client| [client.last_failure_at, client.last_slow_at].map(time_of);
    if trouble(&other) > trouble(client) {
        std::mem::swap(client, &mut other);
    }
    client.node_id = node_id;
    client.watching |= other.watching;
    let later = |a, b| std::cmp::max_by_key(a, b, |at| time_of(*at));
    client.last_contact_at = later(client.last_contact_at, other.last_contact_at);
    client.last_success_at = later(client.last_success_at, other.last_success_at);
    client.last_slow_at = later(client.last_slow_at, other.last_slow_at);
    client.stream_ended_at = later(client.stream_ended_at, other.stream_ended_at);
    client.first_contact_at =
        std::cmp::min_by_key(client.first_contact_at, other.first_contact_at, |at| time_of(*at));
    client.pid = client.pid.or(other.pid);
    client.dropped_outcomes = client.dropped_outcomes.max(other.dropped_outcomes);
    client.circuits = client.circuits.max(other.circuits);
    client.total_failures = client.total_failures.saturating_add(other.total_failures);
    add_calls(&mut client.recent, other.recent);
    other
        .sessions
        .retain(|session| !client.sessions.contains(session));
    client.sessions.append(&mut other.sessions);
}

/// The services of these clients, by name. Of those that have just left, only the calls count.
pub(crate) fn services(
    clients: &[v1::Client],
    now: ClusterTime,
    fails: impl Fn(&v1::Client) -> bool,
) -> impl Iterator<Item = v1::ServiceSummary> {
    let mut services: BTreeMap<&str, v1::ServiceSummary> = BTreeMap::new();
    for client in clients
        .iter()
        .filter(|client| Presence::of(client).is_recent(now))
    {
        let service = services.entry(&client.service).or_default();
        service.replicas += u32::from(!client.gone);
        service.failing_replicas += u32::from(!client.gone && fails(client));
        service.dropped_outcomes = service.dropped_outcomes.saturating_add(client.dropped_outcomes);
        add_calls(&mut service.recent, client.recent);
    }
    services.into_iter().map(|(name, service)| v1::ServiceSummary {
        service: name.to_owned(),
        ..service
    })
}

/// Each circuit once, by name, without its state.
pub(crate) fn dependencies(of_nodes: Vec<v1::CircuitUse>) -> Vec<(CircuitName, v1::Dependency)> {
    let mut merged: BTreeMap<CircuitName, v1::CircuitUse> = BTreeMap::new();
    for mut used in of_nodes {
        if let Ok(name) = convert::circuit_name(used.name.as_ref()) {
            let sum = merged.entry(name).or_default();
            sum.clients.append(&mut used.clients);
            add_calls(&mut sum.recent, used.recent);
        }
    }
    let dependency = |(name, mut used): (CircuitName, v1::CircuitUse)| {
        used.clients.sort_unstable();
        used.clients.dedup();
        let dependency = v1::Dependency {
            name: Some((&name).into()),
            replicas: used.clients.len() as u32,
            recent: used.recent,
            ..Default::default()
        };
        (name, dependency)
    };
    merged.into_iter().map(dependency).collect()
}
