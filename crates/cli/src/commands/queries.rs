//! The commands `status` and `list`.

use std::time::Duration;

use brama_core::status::condition::Condition;
use brama_proto::{convert, v1};
use clap::Args;
use prost_types::Timestamp;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use super::kept;
use crate::args::selector::{no_match, parse_selector};
use crate::args::{
    ConditionArgs, LOCAL, NameArg, condition_numbers, parse_consistency, parse_state, require_field,
};
use crate::connection::Connection;
use crate::exit::{CommandError, CommandResult, ExitCode};
use crate::lookup::{hosts, names};
use crate::output::json::{print_json, print_json_lines};
use crate::output::{
    CircuitTable, format, incident_text, outln, print_field, print_policy_with_origins, warn_if_outdated,
};
use crate::unicode;

/// Circuits in one response.
const PAGE_SIZE: u32 = 500;
/// For this long, nodes name the replicas that have reported a failure.
const RECENT_FAILURE: Duration = Duration::from_secs(300);
/// How long `status` waits for a read that only adds to its answer.
const ADDITION_TIMEOUT: Duration = Duration::from_secs(2);
/// How far back `status` looks for the start of failures, in milliseconds.
const DAY_MS: u64 = 24 * 3600 * 1000;

#[derive(Args, Debug)]
pub(crate) struct Status {
    #[command(flatten)]
    name: NameArg,
    /// How up to date the response must be: linearizable (default), local, or at-least=REVISION
    #[arg(long, value_name = "LEVEL", value_parser = parse_consistency)]
    consistency: Option<v1::Consistency>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct List {
    /// Only circuits with this scope
    #[arg(long, value_name = "SCOPE")]
    scope: Option<String>,
    #[command(flatten)]
    condition: ConditionArgs,
    /// Only circuits in this state: closed, open or half-open; may be repeated
    #[arg(long, value_name = "STATE", value_parser = parse_state, value_delimiter = ',')]
    state: Vec<v1::State>,
    /// Only circuits whose name starts with this text
    #[arg(long, value_name = "TEXT", default_value = "")]
    prefix: String,
    /// Only circuits that match, as for `brama open --select`. It is an error if there are none
    #[arg(long, value_name = "CONDITIONS", value_parser = parse_selector)]
    select: Option<v1::Selector>,
    /// List the settings that are kept of idle circuits that the cleanup has removed
    #[arg(long, conflicts_with_all = ["state", "conditions", "page_size"])]
    kept: bool,
    /// Number of circuits per request, 1 to 1000; the command always lists all circuits
    #[arg(long, value_name = "N", default_value_t = PAGE_SIZE)]
    page_size: u32,
    /// How up to date the response must be: linearizable (default), local, or at-least=REVISION
    #[arg(long, value_name = "LEVEL", value_parser = parse_consistency)]
    consistency: Option<v1::Consistency>,
    #[command(flatten)]
    connection: Connection,
}

async fn read_status(
    args: &Status,
    consistency: Option<v1::Consistency>,
) -> Result<(v1::CircuitName, v1::StatusResponse), CommandError> {
    let read = async |name| {
        args.connection
            .call(v1::StatusRequest {
                name: Some(name),
                consistency,
            })
            .await
    };
    names::look_up(&args.connection, args.name.name(), read).await
}

/// "not known; last known 42s ago: failing", or only the condition.
fn condition_text(circuit: &v1::Circuit, header: Option<&v1::ResponseHeader>) -> String {
    let condition = convert::condition_of(circuit).name();
    match format::last_known(header) {
        Some(when) => format!("not known; last known {when}: {condition}"),
        None => condition.to_owned(),
    }
}

/// Adds what a node has last known to the error of a cluster without a majority.
async fn with_last_known(args: &Status, mut error: CommandError) -> CommandError {
    let local = timeout(ADDITION_TIMEOUT, read_status(args, Some(LOCAL))).await;
    if let (Ok(Ok((name, response))), Some(message)) = (local, &mut error.message)
        && let Some(circuit) = &response.circuit
        && format::last_known(response.header.as_ref()).is_some()
    {
        let condition = condition_text(circuit, response.header.as_ref());
        *message += &format!(
            "\nthe condition of {} is {condition}",
            format::circuit_name(Some(&name))
        );
    }
    error
}

/// "2027-01-05 12:34:56.789 (42s ago)". `None`: the history does not say.
async fn failing_since(connection: &Connection, name: v1::CircuitName) -> Option<String> {
    let request = v1::ReadHistoryRequest {
        name: Some(name),
        since_ms: DAY_MS,
        step_ms: DAY_MS,
        max_events: 1,
        ..Default::default()
    };
    let history = timeout(ADDITION_TIMEOUT, connection.call(request))
        .await
        .ok()?
        .ok()?;
    let since = history.failing_since?;
    Some(format!(
        "{}{} ({})",
        format::event_time(&since),
        if history.failing_earlier {
            " or earlier"
        } else {
            ""
        },
        format::ago(Some(&since), format::cluster_time(history.header.as_ref()))
    ))
}

pub(crate) async fn status(args: Status) -> CommandResult {
    let (name, response) = match read_status(&args, args.consistency).await {
        Err(error) if error.code == ExitCode::Unavailable && args.consistency.is_none() => {
            return Err(with_last_known(&args, error).await);
        }
        read => read?,
    };
    if args.connection.json {
        return print_json(&response);
    }
    let circuit = require_field(response.circuit.as_ref(), "circuit")?;
    let now = format::cluster_time(response.header.as_ref());
    let totals = circuit.totals.unwrap_or_default();
    let has_failed = circuit
        .last_failure_at
        .is_some_and(|at| format::elapsed(&at, now) < RECENT_FAILURE);
    let failing_hosts = match has_failed
        || convert::condition_of(circuit) == Condition::Failing
        || circuit.incident.is_some()
    {
        true => hosts::failing_hosts(&args.connection, name.clone()).await,
        false => None,
    };
    let failing_since =
        match convert::condition_of(circuit) == Condition::Failing && circuit.incident.is_none() {
            true => failing_since(&args.connection, name.clone()).await,
            false => None,
        };
    let policy = circuit.policy.clone().unwrap_or_default();
    let origins = own_origins(&args.connection, name, &policy).await;
    let state = match format::suspension(circuit) {
        Some(suspended) => format!("{suspended}, and reject their calls"),
        None => format::circuit_state(circuit, now),
    };
    outln!("{}: {}", format::circuit_name(circuit.name.as_ref()), state)?;
    print_field("condition", &condition_text(circuit, response.header.as_ref()))?;
    if let Some(since) = failing_since {
        print_field("failing_since", &since)?;
    }
    if circuit.condition_incomplete {
        let text = "the node follows too many other circuits to count these calls";
        print_field("condition_incomplete", text)?;
    }
    if let Some(mode) = &circuit.mode {
        let mode = format!(
            "{}, {}",
            format::mode(mode.mode()),
            format::mode_origin(mode, now)
        );
        print_field("mode", &mode)?;
    }
    if let Some(incident) = &circuit.incident {
        print_field("incident", &incident_text::describe(incident, now))?;
        for (name, measured) in [
            ("before_limit", &incident.before_limit),
            ("under_limit", &incident.under_limit),
        ] {
            if let Some(measured) = measured {
                let length = format::duration(Duration::from_millis(measured.measured_ms));
                print_field(
                    name,
                    &format!("{} (measured for {length})", incident_text::goodput(measured)),
                )?;
            }
        }
    }
    if let Some(hosts) = failing_hosts {
        print_field("failing_hosts", &hosts)?;
    }
    print_field("generation", &circuit.generation.to_string())?;
    print_field("failure_count", &circuit.failure_count.to_string())?;
    if circuit.openings_in_a_row > 0 {
        print_field("openings_in_a_row", &circuit.openings_in_a_row.to_string())?;
    }
    let ago = |time: Option<Timestamp>| format::ago(time.as_ref(), now);
    print_field("last_success", &ago(circuit.last_success_at))?;
    print_field("last_failure", &ago(circuit.last_failure_at))?;
    if let Some(reason) = &circuit.last_reason {
        print_field("last_reason", &unicode::escape_text(reason))?;
    }
    if !circuit.last_classes.is_empty() {
        print_field("last_classes", &format::classes(&circuit.last_classes))?;
    }
    if let Some(window) = &circuit.window {
        print_field("window", &format::window_figures(window))?;
    }
    let min_reporters = circuit.policy.as_ref().map_or(0, |policy| policy.min_reporters);
    if min_reporters > 1 && circuit.reporters > 0 {
        let reporters = format!("{} of {min_reporters}", circuit.reporters);
        print_field("reporters", &reporters)?;
    }
    let mut totals = format!(
        "{} successes, {} failures, {} ignored, {} rejected",
        totals.successes, totals.failures, totals.ignored, totals.rejected
    );
    if circuit.slow_calls > 0 {
        totals += &format!(", {} slow", circuit.slow_calls);
    }
    if circuit.slow_failures > 0 {
        totals += &format!(" ({} of them failed)", circuit.slow_failures);
    }
    print_field("totals", &totals)?;
    if !circuit.client_errors.is_empty() {
        let counts = convert::client_errors(&circuit.client_errors);
        let statuses: Vec<_> = counts
            .iter()
            .map(|(status, calls)| format!("{calls} with {status}"))
            .collect();
        let text = format!("{} of the successes: {}", counts.total(), statuses.join(", "));
        print_field("client_errors", &text)?;
    }
    if circuit.wrong_requests > 0 {
        print_field(
            "wrong_requests",
            &format!("{} of the failures", circuit.wrong_requests),
        )?;
    }
    print_field("registered", &ago(circuit.registered_at))?;
    print_field("changed", &ago(circuit.changed_at))?;
    print_field("revision", &circuit.revision.to_string())?;
    if let Some(code) = &circuit.last_code {
        let text = format!("{code} ({})", circuit.last_meaning().replace('_', " "));
        print_field("last_code", &unicode::escape_text(&text))?;
    }
    if !circuit.metadata.is_empty() {
        outln!("metadata:")?;
        for (key, value) in &circuit.metadata {
            print_field(&unicode::escape_text(key), &unicode::escape_text(value))?;
        }
    }
    outln!("policy:")?;
    print_policy_with_origins(&policy, &origins)
}

/// The layers of the options that are set on the circuit itself. Empty if the node does not say.
async fn own_origins(
    connection: &Connection,
    name: v1::CircuitName,
    policy: &v1::EffectivePolicy,
) -> Vec<v1::OptionOrigin> {
    if policy.own.is_empty() {
        return Vec::new();
    }
    let request = v1::GetConfigRequest {
        name: Some(name),
        consistency: Some(LOCAL),
    };
    let config = connection.call(request).await.unwrap_or_default();
    // The policy can have changed, or this node can be behind.
    let is_same = config
        .policy
        .is_some_and(|other| other.revision == policy.revision);
    let mut origins = config.origins;
    origins.retain(|origin| is_same && policy.own.contains(&origin.option));
    origins
}

async fn list_kept(args: List) -> CommandResult {
    let request = v1::ListKeptRequest {
        scope: args.scope,
        page_token: String::new(),
        consistency: args.consistency,
    };
    let selects = |each: &v1::KeptSettings| {
        each.name
            .as_ref()
            .is_some_and(|name| name.identifier.starts_with(&args.prefix))
            && args
                .select
                .as_ref()
                .is_none_or(|selector| kept::matches(selector, each))
    };
    kept::list(&args.connection, request, selects).await
}

pub(crate) async fn list(args: List) -> CommandResult {
    if args.kept {
        return list_kept(args).await;
    }
    let mut request = v1::ListRequest {
        scope: args.scope,
        states: args.state.iter().map(|state| i32::from(*state)).collect(),
        identifier_prefix: args.prefix,
        page_size: args.page_size,
        page_token: String::new(),
        consistency: args.consistency,
        selector: args.select.clone(),
        conditions: condition_numbers(&args.condition.conditions),
    };
    let traffic = v1::ListTrafficRequest {
        selector: args.select.clone(),
        conditions: request.conditions.clone(),
        limit: 1000,
        ..Default::default()
    };
    let read_traffic = async {
        match args.connection.json {
            true => Default::default(),
            // The list is of use without it.
            false => args.connection.call(traffic).await.unwrap_or_default(),
        }
    };
    let (first_page, traffic) = tokio::join!(args.connection.call(request.clone()), read_traffic);
    let (mut page, mut table) = (first_page?, CircuitTable::with_traffic(traffic));
    warn_if_outdated(page.header.as_ref());
    let mut json = JsonPages::default();
    let mut is_empty = true;
    loop {
        is_empty &= page.circuits.is_empty();
        if args.connection.json {
            json.print(page.circuits).await?;
        } else {
            table.add(&page.circuits, page.header.as_ref());
        }
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
        page = args.connection.call(request.clone()).await?;
    }
    json.finish().await?;
    match &args.select {
        Some(selector) if is_empty => Err(no_match(selector)),
        _ if args.connection.json => Ok(()),
        _ if is_empty => outln!("no circuits"),
        _ => table.print(),
    }
}

/// Prints pages of circuits as JSON. A page is printed while the next one is requested.
#[derive(Default)]
struct JsonPages {
    printing: Option<JoinHandle<CommandResult>>,
}

impl JsonPages {
    /// Prints a page after the previous one. Returns the errors of the previous one.
    async fn print(&mut self, circuits: Vec<v1::Circuit>) -> CommandResult {
        self.finish().await?;
        self.printing = Some(spawn_blocking(move || print_json_lines(&circuits)));
        Ok(())
    }

    /// Waits until all pages are printed.
    async fn finish(&mut self) -> CommandResult {
        let Some(printing) = self.printing.take() else {
            return Ok(());
        };
        let internal = |panic| CommandError::general(format!("internal error: {panic}"));
        printing.await.map_err(internal)?
    }
}
