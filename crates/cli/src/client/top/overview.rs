//! Reads what `brama top` shows.

use std::collections::BTreeMap;

use brama_proto::v1;
use futures::future::{join, join_all, try_join};

use super::circuits::{self, CircuitLine, Row};
use super::{Top, nodes};
use crate::client::args::ConsistencyArg;
use crate::client::{cluster, fleet, format};
use crate::exit::{CommandError, ExitCode};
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
    /// Names are cut to `name_width` columns.
    pub(super) async fn load(args: &Top, name_width: Option<usize>) -> Result<Self, CommandError> {
        let nodes = args.connection.call(v1::ListNodesRequest {}).await?.nodes;
        let has_leader = nodes::leader(&nodes).is_some();
        let (listed, traffic) = join(list_somehow(args, has_leader), traffic(args)).await;
        let (page, consistency) = listed?;
        let mut warnings = cluster::warnings(nodes.iter().filter_map(|node| node.status.as_ref()));
        if matches!(consistency, ConsistencyArg::Local) {
            let id = page.header.as_ref().map_or(0, |header| header.node_id);
            let text = format!("no majority: circuits are as node {id} last knew them, and cannot change");
            warnings.insert(0, text);
        }
        // Nodes before 0.7 have no traffic.
        let traffic = traffic.unwrap_or_else(|error| {
            let message = error.message.unwrap_or_default();
            warnings.push(format!(
                "traffic is not known: {}",
                unicode::escape_text(&message)
            ));
            v1::ListTrafficResponse::default()
        });
        let mut head = vec![nodes::summary(&nodes), String::new()];
        head.extend(format::table_lines(&nodes::table(&nodes)));
        head.push(String::new());
        let mut rows = rows(&page, &traffic);
        let has_suspensions =
            |row: &&mut Row<'_>| row.traffic.is_some_and(|traffic| traffic.stopped_clients > 0);
        let name_hosts = async |row: &mut Row<'_>| {
            let name = row.circuit.name.clone().unwrap_or_default();
            row.suspended_hosts = fleet::suspended_hosts(&args.connection, name).await;
            row.suspended_hosts.sort();
        };
        join_all(
            rows.iter_mut()
                .filter(has_suspensions)
                .take(MAX_WITH_HOSTS)
                .map(name_hosts),
        )
        .await;
        head.push(circuits::summary(&rows, !page.next_page_token.is_empty()));
        let now = format::cluster_time(page.header.as_ref());
        let (columns, circuits) = circuits::lines(rows, now, name_width);
        head.extend(columns);
        Ok(Self {
            warnings: warnings.iter().map(|text| format!("warning: {text}")).collect(),
            head,
            circuits,
        })
    }
}

/// As [`list`], with the best consistency that the cluster can give.
async fn list_somehow(
    args: &Top,
    has_leader: bool,
) -> Result<(v1::ListResponse, ConsistencyArg), CommandError> {
    if has_leader {
        match list(args, ConsistencyArg::Linearizable).await {
            // The majority was lost just now.
            Err(error) if matches!(error.code, ExitCode::Unavailable) => {}
            result => return Ok((result?, ConsistencyArg::Linearizable)),
        }
    }
    Ok((list(args, ConsistencyArg::Local).await?, ConsistencyArg::Local))
}

/// The circuits that are not closed, or have a mode.
async fn list(args: &Top, consistency: ConsistencyArg) -> Result<v1::ListResponse, CommandError> {
    let unhealthy = v1::ListRequest {
        scope: args.scope.clone(),
        states: vec![v1::State::Open.into(), v1::State::HalfOpen.into()],
        page_size: MAX_CIRCUITS,
        consistency: Some(consistency.to_proto()),
        ..Default::default()
    };
    let modes = [v1::Mode::ForcedClosed, v1::Mode::MetricsOnly];
    let closed_by_mode = v1::ListRequest {
        states: vec![v1::State::Closed.into()],
        selector: Some(v1::Selector {
            modes: modes.map(Into::into).into(),
            ..Default::default()
        }),
        ..unhealthy.clone()
    };
    let connection = &args.connection;
    let (mut page, closed) = try_join(connection.call(unhealthy), connection.call(closed_by_mode)).await?;
    // Older nodes do not know selectors, and return all closed circuits.
    let mut with_mode = closed.circuits;
    with_mode.retain(|circuit| circuit.mode.is_some());
    if !with_mode.is_empty() && page.next_page_token.is_empty() {
        page.next_page_token = closed.next_page_token;
    }
    page.circuits.extend(with_mode);
    Ok(page)
}

async fn traffic(args: &Top) -> Result<v1::ListTrafficResponse, CommandError> {
    // The selector takes a pattern.
    let literal = |scope: &str| scope.replace('\\', r"\\").replace('*', r"\*");
    let request = v1::ListTrafficRequest {
        selector: Some(v1::Selector {
            scope: args.scope.as_deref().map(literal),
            ..Default::default()
        }),
        limit: MAX_CIRCUITS,
        with_status: true,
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
