//! The command `incidents`: which circuits rejected calls, since when, and why.

use std::time::{Duration, SystemTime};

use brama_proto::v1;
use clap::Args;

use crate::args::period::PeriodArgs;
use crate::connection::Connection;
use crate::exit::{CommandError, CommandResult, eprint_line};
use crate::lookup::names;
use crate::output::incident_text::{notes, start_text, why};
use crate::output::json::print_json_lines;
use crate::output::{format, outln, print_table, warn_if_outdated};

const PAGE_INCIDENTS: u32 = 10_000;
const DAY_MS: u64 = 24 * 3600 * 1000;

#[derive(Args, Debug)]
pub(crate) struct Incidents {
    /// Only incidents of this circuit
    #[arg(value_name = "NAME")]
    identifier: Option<String>,
    /// Scope of that circuit; without NAME, only circuits with this scope
    #[arg(long, value_name = "SCOPE")]
    scope: Option<String>,
    #[command(flatten)]
    period: PeriodArgs,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) async fn incidents(args: Incidents) -> CommandResult {
    let (since_ms, length_ms) = args.period.to_ms()?;
    let connection = &args.connection;
    let request = |name: Option<v1::CircuitName>| v1::ListIncidentsRequest {
        since_ms,
        only_scope: name.as_ref().map_or(&args.scope, |name| &name.scope).clone(),
        name,
        limit: PAGE_INCIDENTS,
        before_revision: 0,
    };
    let read = async |name: v1::CircuitName| {
        let all = read_pages(connection, request(Some(name.clone()))).await?;
        if all.incidents.is_empty() {
            names::check_known(connection, name, since_ms.max(DAY_MS)).await?;
        }
        Ok(all)
    };
    let mut all = match (args.identifier.clone(), args.scope.clone()) {
        (Some(identifier), scope) => {
            names::look_up(connection, v1::CircuitName { scope, identifier }, read)
                .await?
                .1
        }
        (None, _) => read_pages(connection, request(None)).await?,
    };
    warn_of_missing(&all);
    warn_if_outdated(all.header.as_ref());
    let start_of = |entry: &v1::CircuitIncident| {
        let start = entry.incident.as_ref().and_then(|incident| incident.started_at);
        format::system_time(&start.unwrap_or_default())
    };
    if length_ms > 0 {
        let until = format::system_time(&all.from.unwrap_or_default()) + Duration::from_millis(length_ms);
        all.incidents.retain(|entry| start_of(entry) <= until);
    }
    all.incidents
        .sort_by_key(|entry| entry.incident.as_ref().map(|incident| incident.id));
    if args.connection.json {
        return print_json_lines(&all.incidents);
    }
    if all.incidents.is_empty() {
        let extent = if all.gaps.is_empty() {
            ""
        } else {
            ", as far as it is known"
        };
        return outln!("no incidents in this period{extent}");
    }
    let now = format::cluster_time(all.header.as_ref());
    let header = ["STARTED (UTC)", "CIRCUIT", "LASTED", "FAILED", "REJECTED", "WHY"];
    let rows = all.incidents.iter().map(|entry| {
        (
            row(entry, now),
            entry
                .incident
                .iter()
                .flat_map(notes)
                .collect::<Vec<_>>()
                .join("; "),
        )
    });
    let rows: Vec<_> = rows.collect();
    if rows.iter().all(|(_, notes)| notes.is_empty()) {
        return print_table(header, rows.into_iter().map(|(row, _)| row));
    }
    print_table(
        with_last(header, "NOTES"),
        rows.into_iter().map(|(row, notes)| with_last(row, notes)),
    )
}

fn with_last<T>([a, b, c, d, e, f]: [T; 6], last: T) -> [T; 7] {
    [a, b, c, d, e, f, last]
}

async fn read_pages(
    connection: &Connection,
    mut request: v1::ListIncidentsRequest,
) -> Result<v1::ListIncidentsResponse, CommandError> {
    let mut all = connection.call(request.clone()).await?;
    request.before_revision = all.next_before_revision;
    while request.before_revision != 0 {
        let mut page = connection.call(request.clone()).await?;
        request.before_revision = page.next_before_revision;
        all.incidents.append(&mut page.incidents);
    }
    Ok(all)
}

fn warn_of_missing(all: &v1::ListIncidentsResponse) {
    for gap in &all.gaps {
        let [from, to] =
            [&gap.from, &gap.to].map(|time| time.as_ref().map(format::event_time).unwrap_or_default());
        eprint_line(&format!(
            "warning: the history from {from} to {to} is incomplete: incidents may be missing"
        ));
    }
    let incidents = all.incidents.iter().flat_map(|entry| &entry.incident);
    let shown = incidents.filter(|incident| incident.ended_at.is_none()).count() as u64;
    if shown < all.ongoing {
        eprint_line(&format!(
            "warning: {} incidents last, and only the newest {shown} are listed",
            all.ongoing
        ));
    }
}

fn row(entry: &v1::CircuitIncident, now: SystemTime) -> [String; 6] {
    let incident = entry.incident.clone().unwrap_or_default();
    let start = incident.started_at.unwrap_or_default();
    let lasted = match &incident.ended_at {
        Some(end) => format::duration(format::elapsed(&start, format::system_time(end))),
        None => format!("{}, ongoing", format::duration(format::elapsed(&start, now))),
    };
    [
        start_text(&incident),
        format::circuit_name(entry.name.as_ref()),
        lasted,
        incident.failures.to_string(),
        incident.rejected.to_string(),
        why(&incident),
    ]
}
