//! The command `clients`: who is connected, who calls a circuit, and what a service calls.

use std::io::Write;
use std::time::{Duration, SystemTime};

use brama_proto::{convert, v1};
use clap::Args;
use tokio::time::timeout;

use super::connection::Connection;
use super::json::{print_json, print_json_lines};
use super::output::print_table;
use super::{format, names};
use crate::exit::{CommandResult, eprint_line};
use crate::unicode;

const MAX_CLIENTS: u32 = 10_000;
const MAX_FAILING: u32 = 1000;
/// The replicas that `status` names.
const MAX_NAMED: u32 = 5;
/// How long another command waits for the names of hosts.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// `brama clients ..`
#[derive(Args, Debug)]
pub(crate) struct Clients {
    /// Only the replicas of this service, and the circuits that it depends on
    #[arg(long, value_name = "SERVICE")]
    service: Option<String>,
    /// Show the services that call this circuit, and the replicas that report its failures
    #[arg(long, value_name = "NAME", conflicts_with_all = ["service", "session"])]
    circuit: Option<String>,
    /// Scope of that circuit, if it has one
    #[arg(long, value_name = "SCOPE", requires = "circuit")]
    scope: Option<String>,
    /// Only the client with this session, as events name it
    #[arg(long, value_name = "ID", value_parser = parse_session)]
    session: Option<[u8; 16]>,
    #[command(flatten)]
    connection: Connection,
}

fn parse_session(text: &str) -> Result<[u8; 16], &'static str> {
    hex::FromHex::from_hex(text).map_err(|_| "expected 32 hexadecimal digits")
}

pub(crate) async fn clients(args: Clients) -> CommandResult {
    let connection = &args.connection;
    if let Some(identifier) = args.circuit {
        let scope = args.scope;
        return callers(connection, v1::CircuitName { scope, identifier }).await;
    }
    let request = v1::ListClientsRequest {
        service: args.service.clone(),
        session_id: args.session.map(Vec::from).unwrap_or_default(),
        limit: MAX_CLIENTS,
    };
    let response = connection.call(request).await?;
    warn_of_missing(response.coverage.as_ref(), response.clients.len(), response.total);
    if connection.json {
        return print_json_lines(&response.clients);
    }
    // A service of short jobs has dependencies, also while none of them runs.
    if response.clients.is_empty() && (args.service.is_none() || response.services.is_empty()) {
        return Ok(writeln!(std::io::stdout(), "no clients")?);
    }
    let now = format::cluster_time(response.header.as_ref());
    let header = [
        "SERVICE",
        "HOST",
        "VERSION",
        "TOKEN",
        "NODE",
        "LAST CONTACT",
        "FAILED CALLS",
        "DROPPED",
        "PID",
    ];
    let row = |client: &v1::Client| {
        [
            text(&client.service),
            text(&client.host),
            text(&client.version),
            text(&client.token),
            client.node_id.to_string(),
            format::ago(client.last_contact_at.as_ref(), now),
            match client.recent.unwrap_or_default().rejected {
                0 => failed_calls(client.recent),
                rejected => format!("{}, {rejected} rejected", failed_calls(client.recent)),
            },
            client.dropped_outcomes.to_string(),
            pid(client),
        ]
    };
    print_table(header, response.clients.iter().map(row))?;
    match args.service {
        Some(service) => dependencies(connection, service, now).await,
        None => Ok(()),
    }
}

async fn dependencies(connection: &Connection, service: String, now: SystemTime) -> CommandResult {
    let response = connection.call(v1::ListDependenciesRequest { service }).await?;
    warn_of_missing(None, response.dependencies.len(), response.total);
    let row = |dependency: &v1::Dependency| {
        let start = dependency
            .incident
            .as_ref()
            .and_then(|incident| incident.started_at);
        [
            format::circuit_name(dependency.name.as_ref()),
            condition(dependency).to_owned(),
            format::state(dependency.state()).to_owned(),
            format::ago(start.as_ref(), now),
            dependency.replicas.to_string(),
            failed_calls(dependency.recent),
            dependency.recent.unwrap_or_default().rejected.to_string(),
        ]
    };
    writeln!(std::io::stdout())?;
    let header = [
        "DEPENDS ON",
        "CONDITION",
        "STATE",
        "INCIDENT BEGAN",
        "REPLICAS",
        "FAILED CALLS",
        "REJECTED",
    ];
    print_table(header, response.dependencies.iter().map(row))
}

/// "-": the circuit is not registered, or the node is older than 0.10.0.
fn condition(dependency: &v1::Dependency) -> &'static str {
    convert::condition_named(dependency.condition).map_or("-", |condition| condition.name())
}

async fn callers(connection: &Connection, typed: v1::CircuitName) -> CommandResult {
    let read = async |name: v1::CircuitName| {
        let request = v1::ListCallersRequest {
            name: Some(name.clone()),
            limit: MAX_FAILING,
        };
        let response = connection.call(request).await?;
        if response.services.is_empty() && response.failing.is_empty() {
            names::check_known(connection, name, 0).await?;
        }
        Ok(response)
    };
    let (_, response) = names::look_up(connection, typed, read).await?;
    warn_of_missing(
        response.coverage.as_ref(),
        response.failing.len(),
        response.total_failing,
    );
    if connection.json {
        return print_json(&response);
    }
    if response.services.is_empty() && response.failing.is_empty() {
        return Ok(writeln!(std::io::stdout(), "no client calls this circuit")?);
    }
    let row = |service: &v1::ServiceSummary| {
        [
            text(&service.service),
            service.replicas.to_string(),
            service.failing_replicas.to_string(),
            failed_calls(service.recent),
            service.recent.unwrap_or_default().rejected.to_string(),
        ]
    };
    print_table(
        ["SERVICE", "REPLICAS", "FAILING", "FAILED CALLS", "REJECTED"],
        response.services.iter().map(row),
    )?;
    if response.failing.is_empty() {
        return Ok(());
    }
    let now = format::cluster_time(response.header.as_ref());
    let row = |client: &v1::Client| {
        [
            text(&client.host)
                + &standing(client)
                    .map(|note| format!(" ({note})"))
                    .unwrap_or_default(),
            text(&client.service),
            failed_calls(client.recent),
            format::ago(client.last_failure_at.as_ref(), now),
            text(client.last_reason.as_deref().unwrap_or_default()),
            pid(client),
        ]
    };
    writeln!(std::io::stdout())?;
    print_table(
        [
            "FAILING HOST",
            "SERVICE",
            "FAILED CALLS",
            "LAST FAILURE",
            "REASON",
            "PID",
        ],
        response.failing.iter().map(row),
    )?;
    let suspended = response
        .failing
        .iter()
        .filter_map(|client| Some((client, client.stop.as_ref()?)));
    let row = |(client, stop): (&v1::Client, &v1::ClientStop)| {
        let next_probe = match stop.probe_at.map(|at| format::remaining(&at, now)) {
            Some(Duration::ZERO) => "with its next call".to_owned(),
            Some(remaining) => format!("in {}", format::duration(remaining)),
            None => "after a reset".to_owned(),
        };
        [
            text(&client.host),
            format::ago(stop.since.as_ref(), now),
            stop.rule
                .as_ref()
                .map_or_else(String::new, super::event_line::rule),
            next_probe,
            pid(client),
        ]
    };
    let rows: Vec<_> = suspended.map(row).collect();
    if rows.is_empty() {
        return Ok(());
    }
    writeln!(std::io::stdout())?;
    print_table(
        ["SUSPENDED HOST", "SINCE", "WHY", "NEXT PROBE", "PID"],
        rows.into_iter(),
    )
}

/// "web-3 (checkout, suspended), web-1 (checkout); 30 replicas call it". `None`: no replica that
/// names itself has failed, or the nodes do not say.
pub(super) async fn failing_hosts(connection: &Connection, name: v1::CircuitName) -> Option<String> {
    let request = v1::ListCallersRequest {
        name: Some(name),
        limit: MAX_NAMED,
    };
    let response = timeout(LOOKUP_TIMEOUT, connection.call(request))
        .await
        .ok()?
        .ok()?;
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

/// The hosts of the first suspended clients of a circuit. Empty if the nodes do not say.
pub(super) async fn suspended_hosts(connection: &Connection, name: v1::CircuitName) -> Vec<String> {
    let request = v1::ListCallersRequest {
        name: Some(name),
        limit: MAX_NAMED,
    };
    let response = timeout(LOOKUP_TIMEOUT, connection.call(request)).await;
    let failing = response
        .into_iter()
        .flatten()
        .flat_map(|response| response.failing);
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
pub(super) async fn hosts_of(connection: &Connection, event: &v1::Event) -> Vec<String> {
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

/// "web-7 (checkout)".
pub(super) fn suspended(client: &v1::SuspectClient) -> String {
    replica(&v1::Client {
        service: client.service().to_owned(),
        host: client.host().to_owned(),
        ..Default::default()
    })
}

fn standing(client: &v1::Client) -> Option<&'static str> {
    (client.suspect.then_some("suspended")).or(client.gone.then_some("gone"))
}

fn pid_suffix(client: &v1::Client) -> String {
    client.pid.map_or_else(String::new, |pid| format!(" pid {pid}"))
}

fn pid(client: &v1::Client) -> String {
    client.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string())
}

fn replica(client: &v1::Client) -> String {
    let service = (!client.service.is_empty()).then(|| text(&client.service));
    let notes: Vec<_> = service
        .into_iter()
        .chain(standing(client).map(str::to_owned))
        .collect();
    let name = match notes.is_empty() {
        true => text(&client.host),
        false => format!("{} ({})", text(&client.host), notes.join(", ")),
    };
    name + &pid_suffix(client)
}

fn warn_of_missing(coverage: Option<&v1::Coverage>, shown: usize, total: u64) {
    for node in coverage.iter().flat_map(|coverage| &coverage.unreachable_nodes) {
        eprint_line(&format!(
            "warning: node {node} does not answer: its clients are missing"
        ));
    }
    if coverage.is_some_and(|coverage| coverage.incomplete) {
        eprint_line("warning: a node has more clients, or circuits of clients, than it remembers");
    }
    if (shown as u64) < total {
        eprint_line(&format!("warning: only {shown} of {total} are listed"));
    }
}

fn failed_calls(recent: Option<v1::RecentCalls>) -> String {
    let recent = recent.unwrap_or_default();
    format!("{} of {}", recent.failures, recent.calls)
}

/// A text that a client states, or "-".
fn text(stated: &str) -> String {
    match stated {
        "" => "-".to_owned(),
        stated => unicode::escape_text(stated).into_owned(),
    }
}
