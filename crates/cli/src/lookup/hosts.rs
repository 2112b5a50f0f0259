//! Finds the hosts of failing and suspended replicas.

use std::time::Duration;

use brama_proto::v1;
use tokio::time::timeout;

use crate::connection::Connection;
use crate::output::format;
use crate::output::replicas::{pid_suffix, replica, suspended, text};

/// The replicas that `status` names.
const MAX_NAMED: u32 = 5;
/// How long a command waits for the names of hosts.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// "web-3 (checkout, suspended), web-1 (checkout); 30 replicas call it". `None`: no replica that
/// names itself has failed, or the nodes do not say.
pub(crate) async fn failing_hosts(connection: &Connection, name: v1::CircuitName) -> Option<String> {
    let response = callers(connection, name).await?;
    response
        .failing
        .iter()
        .find(|client| client.suspect || client.host != client.address)?;
    let mut hosts: Vec<_> = response.failing.iter().map(replica).collect();
    let others = response.total_failing.saturating_sub(hosts.len() as u64);
    hosts.extend((others > 0).then(|| format!("and {others} more")));
    Some(format!(
        "{}; {} connected",
        hosts.join(", "),
        format::count(response.total, "replica")
    ))
}

async fn callers(connection: &Connection, name: v1::CircuitName) -> Option<v1::ListCallersResponse> {
    let request = v1::ListCallersRequest {
        name: Some(name),
        limit: MAX_NAMED,
    };
    let response = timeout(LOOKUP_TIMEOUT, connection.call(request)).await;
    response.ok()?.ok()
}

/// The hosts of the first suspended clients of a circuit. Empty if the nodes do not say.
pub(crate) async fn suspended_hosts(connection: &Connection, name: v1::CircuitName) -> Vec<String> {
    let response = callers(connection, name).await;
    let failing = response.into_iter().flat_map(|response| response.failing);
    let suspended: Vec<_> = failing.filter(|client| client.suspect).collect();
    // A row has little room, so only replicas of the same host get their process ids.
    let name = |client: &v1::Client| match suspended.iter().filter(|other| other.host == client.host).count()
    {
        1 => text(&client.host),
        _ => text(&client.host) + &pid_suffix(client),
    };
    suspended.iter().map(name).collect()
}

/// The replicas with the sessions that an event suspends, as far as the nodes still know them.
pub(crate) async fn hosts_of(connection: &Connection, event: &v1::Event) -> Vec<String> {
    let stored = |session: &[u8]| {
        event
            .suspect_clients
            .iter()
            .any(|client| client.session == session)
    };
    let lookups = event
        .suspects
        .iter()
        .filter(|session| !stored(session))
        .map(|session| {
            let request = v1::ListClientsRequest {
                session_id: session.clone(),
                ..Default::default()
            };
            timeout(LOOKUP_TIMEOUT, connection.call(request))
        });
    let responses = futures::future::join_all(lookups)
        .await
        .into_iter()
        .flatten()
        .flatten();
    let named = event.suspect_clients.iter().map(suspended);
    named
        .chain(responses.filter_map(|response| response.clients.first().map(replica)))
        .collect()
}
