//! The command `clients`: who is connected, who calls a circuit, and what a service calls.

use std::time::{Duration, SystemTime};

use brama_proto::{convert, v1};
use clap::Args;

use crate::connection::Connection;
use crate::exit::{CommandResult, eprint_line};
use crate::lookup::names;
use crate::output::json::{print_json, print_json_lines};
use crate::output::replicas::{standing, text};
use crate::output::{event_line, format, outln, print_table};

const MAX_CLIENTS: u32 = 10_000;
const MAX_FAILING: u32 = 1000;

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
        return outln!("no clients");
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
    outln!()?;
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

/// "-": the circuit is not registered.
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
        return outln!("no client calls this circuit");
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
    outln!()?;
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
            stop.rule.as_ref().map_or_else(String::new, event_line::rule),
            next_probe,
            pid(client),
        ]
    };
    let rows: Vec<_> = suspended.map(row).collect();
    if rows.is_empty() {
        return Ok(());
    }
    outln!()?;
    print_table(
        ["SUSPENDED HOST", "SINCE", "WHY", "NEXT PROBE", "PID"],
        rows.into_iter(),
    )
}

fn pid(client: &v1::Client) -> String {
    client.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string())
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
