//! Reads what `brama top` shows.

use std::collections::BTreeMap;

use brama_core::status::condition::Condition;
use brama_proto::v1;
use futures::future::{join, join_all};

use super::args::Top;
use super::nodes;
use crate::args::{LINEARIZABLE, LOCAL, condition_numbers, selector};
use crate::commands::cluster;
use crate::exit::{CommandError, ExitCode};
use crate::lookup::hosts;
use crate::output::circuit_rows::{self, CircuitLine, Row};
use crate::output::format;
use crate::unicode;

/// The largest page of circuits.
const MAX_CIRCUITS: u32 = 1000;
/// So many circuits name their suspended hosts. Each takes a request to all nodes.
const MAX_WITH_HOSTS: usize = 5;

/// What the command shows, as lines.
#[derive(Default)]
pub(super) struct Overview {
    pub(super) warnings: Vec<String>,
    /// The cluster, its nodes, and the names of the columns for circuits.
    pub(super) head: Vec<String>,
    pub(super) circuits: Vec<CircuitLine>,
}

impl Overview {
    /// Without a majority, the circuits are those that one node knows, and a warning says so.
    /// `width`: that of the terminal.
    pub(super) async fn load(args: &Top, width: Option<usize>) -> Result<Self, CommandError> {
        let v1::ListNodesResponse { nodes, contact, .. } =
            args.connection.call(v1::ListNodesRequest {}).await?;
        let has_leader = nodes::leader(&nodes).is_some();
        let (listed, traffic) = join(list_somehow(args, has_leader), traffic(args)).await;
        let mut warnings = cluster::warnings(nodes.iter().filter_map(|node| node.status.as_ref()));
        let mut head = vec![nodes::summary(&nodes), String::new()];
        head.extend(format::table_lines(&nodes::table(&nodes)));
        head.push(String::new());
        let (page, consistency) = match listed {
            // A node that has restarted without a majority knows only the nodes.
            Err(error) if error.code == ExitCode::Unavailable && !has_leader => {
                warnings.insert(0, "no majority: no node has recovered the circuits".to_owned());
                head.push("conditions are not known".to_owned());
                return Ok(Self::new(&warnings, head, Vec::new()));
            }
            listed => listed?,
        };
        let last_known = format::last_known(page.header.as_ref());
        let is_known = consistency == LINEARIZABLE && last_known.is_none();
        let when = last_known.unwrap_or_else(|| "a moment ago".to_owned());
        if !is_known {
            let id = page.header.as_ref().map_or(0, |header| header.node_id);
            let why = match (contact.as_str(), has_leader) {
                ("stalled", true) => "the cluster is stalled",
                _ => "no majority",
            };
            let text = format!("{why}: circuits are as node {id} last knew them {when}, and cannot change");
            warnings.insert(0, text);
        }
        let traffic = traffic.unwrap_or_else(|error| {
            let message = error.message.unwrap_or_default();
            warnings.push(format!(
                "traffic is not known: {}",
                unicode::escape_text(&message)
            ));
            v1::ListTrafficResponse::default()
        });
        let mut rows = rows(&page, &traffic);
        // Stable: rows that are equally bad keep their order.
        rows.sort_by_key(|row| {
            (
                row.condition(),
                row.is_opened_by_hand(),
                row.is_idle_outage(),
                std::cmp::Reverse(badness(row)),
            )
        });
        let has_suspensions =
            |row: &&mut Row<'_>| row.traffic.is_some_and(|traffic| traffic.stopped_clients > 0);
        let name_hosts = async |row: &mut Row<'_>| {
            let name = row.circuit.name.clone().unwrap_or_default();
            row.suspended_hosts = hosts::suspended_hosts(&args.connection, name).await;
            row.suspended_hosts.sort();
        };
        join_all(
            rows.iter_mut()
                .filter(has_suspensions)
                .take(MAX_WITH_HOSTS)
                .map(name_hosts),
        )
        .await;
        let summary = summary(args, &rows, !page.next_page_token.is_empty());
        head.push(match is_known {
            true => summary,
            false => format!(
                "conditions are not known; last known {when}: {}",
                summary.replace(" is ", " was ")
            ),
        });
        let now = format::cluster_time(page.header.as_ref());
        let cells = rows.iter().map(|row| row.cells(now));
        let cells: Vec<_> = cells
            .map(|cells| if is_known { cells } else { cells.not_current() })
            .collect();
        let (columns, circuits) = match width {
            Some(_) => circuit_rows::lines(&cells, width),
            None => circuit_rows::piped_lines(&cells),
        };
        head.extend(columns);
        Ok(Self::new(&warnings, head, circuits))
    }

    fn new(warnings: &[String], head: Vec<String>, circuits: Vec<CircuitLine>) -> Self {
        Self {
            warnings: warnings.iter().map(|text| format!("warning: {text}")).collect(),
            head,
            circuits,
        }
    }
}

/// As [`list`], with the best consistency that the cluster can give.
async fn list_somehow(
    args: &Top,
    has_leader: bool,
) -> Result<(v1::ListResponse, v1::Consistency), CommandError> {
    if has_leader {
        match list(args, LINEARIZABLE).await {
            // The majority was lost just now.
            Err(error) if matches!(error.code, ExitCode::Unavailable) => {}
            result => return Ok((result?, LINEARIZABLE)),
        }
    }
    Ok((list(args, LOCAL).await?, LOCAL))
}

/// The tenths of the calls of a failing circuit that fail, are slow or are rejected.
fn badness(row: &Row<'_>) -> u8 {
    let failing = row.traffic.filter(|_| row.condition() == Condition::Failing);
    failing.map_or(0, |traffic| {
        (10.0 * (format::unsuccessful_share(traffic).unwrap_or(0.0) + traffic.slow_share)) as u8
    })
}

/// "2 circuits down, 1 failing". `has_more`: not all such circuits have a row.
fn summary(args: &Top, rows: &[Row<'_>], has_more: bool) -> String {
    let wanted = wanted(args);
    let mut parts = Vec::new();
    for condition in &wanted {
        match rows.iter().filter(|row| row.condition() == *condition).count() {
            0 => {}
            found if parts.is_empty() => parts.push(format!(
                "{} {}",
                format::count(found as u64, "circuit"),
                condition.name()
            )),
            found => parts.push(format!("{found} {}", condition.name())),
        }
    }
    if parts.is_empty() {
        let names: Vec<_> = wanted.iter().map(|condition| condition.name()).collect();
        return format!("no circuit is {}", names.join(" or "));
    }
    parts.extend(has_more.then(|| "and more".to_owned()));
    parts.join(", ")
}

/// The conditions whose circuits are shown also without calls, the worst first.
fn wanted(args: &Top) -> Vec<Condition> {
    let is_wanted = |condition: &Condition| match args.condition.conditions.as_slice() {
        [] => *condition != Condition::Healthy,
        named => named.contains(condition),
    };
    Condition::ALL.into_iter().filter(is_wanted).collect()
}

/// The circuits in the [`wanted`] conditions.
async fn list(args: &Top, consistency: v1::Consistency) -> Result<v1::ListResponse, CommandError> {
    let read = |conditions: &[Condition]| {
        args.connection.call(v1::ListRequest {
            scope: args.scope.clone(),
            conditions: condition_numbers(conditions),
            page_size: MAX_CIRCUITS,
            consistency: Some(consistency),
            ..Default::default()
        })
    };
    let wanted = wanted(args);
    let mut page = read(&wanted).await?;
    // A page is in the order of the names, and must not hide the worst circuits.
    if !page.next_page_token.is_empty() && wanted.len() > 1 {
        page.circuits.extend(read(&wanted[..1]).await?.circuits);
    }
    Ok(page)
}

async fn traffic(args: &Top) -> Result<v1::ListTrafficResponse, CommandError> {
    let request = v1::ListTrafficRequest {
        selector: Some(v1::Selector {
            scope: args.scope.as_deref().map(selector::literal),
            ..Default::default()
        }),
        limit: MAX_CIRCUITS,
        with_status: true,
        conditions: condition_numbers(&args.condition.conditions),
        ..Default::default()
    };
    args.connection.call(request).await
}

/// The listed circuits and those with traffic, each once, sorted by name.
fn rows<'a>(page: &'a v1::ListResponse, traffic: &'a v1::ListTrafficResponse) -> Vec<Row<'a>> {
    let key = |circuit: &'a v1::Circuit| circuit.name.as_ref().map(|name| (&name.scope, &name.identifier));
    let mut rows = BTreeMap::new();
    for circuit in &page.circuits {
        rows.insert(key(circuit), Row::new(circuit));
    }
    for figures in &traffic.circuits {
        if let Some(circuit) = &figures.status {
            rows.entry(key(circuit)).or_insert(Row::new(circuit)).traffic = Some(figures);
        }
    }
    rows.into_values().collect()
}
