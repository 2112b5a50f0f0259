//! The commands of `brama cluster`: status, membership, leadership, limits and upgrades.

use std::collections::BTreeMap;

use brama_proto::v1;
use clap::{Args, Subcommand};
use futures::future::join_all;

use super::limits;
use crate::connection::errors::EndpointError;
use crate::connection::{Connection, is_current};
use crate::exit::{CommandError, CommandResult, ExitCode, eprint_line, warn};
use crate::output::json::print_json;
use crate::output::{format, outln, print_lines};
use crate::unicode;

#[derive(Subcommand, Debug)]
pub(crate) enum Cluster {
    /// Show the state of the nodes at all endpoints, and the members of the cluster
    #[command(
        after_help = "Nodes with the same APPLIED index must have the same STATE HASH.\n\
        STATE is the result of their last comparison."
    )]
    Status(Connection),
    /// Add a running node as a learner, which replicates the log but has no vote, or change
    /// the addresses of a member
    AddLearner(AddLearner),
    /// Turn a learner that is up to date into a voter
    Promote(Member),
    /// Remove a node permanently; its id cannot be used again
    Remove(Member),
    /// Transfer leadership to another voter
    TransferLeader(TransferLeader),
    /// Enable the features of a new version after all nodes run it; this cannot be undone
    Upgrade(Connection),
    /// Show the limits of the cluster, or change them while it runs
    Limits(limits::Limits),
}

#[derive(Args, Debug)]
pub(crate) struct AddLearner {
    /// node.id of the node
    #[arg(value_name = "NODE")]
    node_id: u64,
    /// Address for other nodes (node.peer_address)
    #[arg(value_name = "PEER_ADDRESS")]
    peer_address: String,
    /// Address for clients (node.client_address)
    #[arg(value_name = "CLIENT_ADDRESS")]
    client_address: String,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct Member {
    /// node.id of the node
    #[arg(value_name = "NODE")]
    node_id: u64,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct TransferLeader {
    /// The new leader; by default, the voter with the newest log
    #[arg(value_name = "NODE")]
    node_id: Option<u64>,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) async fn run(command: Cluster) -> CommandResult {
    match command {
        Cluster::Status(connection) => status(&connection).await,
        Cluster::Limits(args) => limits::run(args).await,
        Cluster::AddLearner(args) => {
            let request = v1::AddLearnerRequest {
                node_id: args.node_id,
                peer_address: args.peer_address,
                client_address: args.client_address,
            };
            print_membership(&args.connection, &args.connection.call(request).await?)
        }
        Cluster::Promote(Member { node_id, connection }) => print_membership(
            &connection,
            &connection.call(v1::PromoteRequest { node_id }).await?,
        ),
        Cluster::Remove(Member { node_id, connection }) => print_membership(
            &connection,
            &connection.call(v1::RemoveRequest { node_id }).await?,
        ),
        Cluster::TransferLeader(TransferLeader { node_id, connection }) => {
            let response = connection.call(v1::TransferLeaderRequest { node_id }).await?;
            connection.print(&response, format!("node {} is the leader", response.leader_id))
        }
        Cluster::Upgrade(connection) => {
            let response = connection.call(v1::UpgradeRequest {}).await?;
            let level = response.feature_level;
            connection.print(&response, format!("the cluster has feature level {level}"))
        }
    }
}

async fn status(connection: &Connection) -> CommandResult {
    let request_status = async |endpoint: &String| {
        let status = connection.call_endpoint(endpoint, v1::ClusterStatusRequest {});
        (endpoint.clone(), status.await)
    };
    let results = join_all(connection.endpoints.iter().map(request_status)).await;
    let unreachable: Vec<EndpointError> = results
        .iter()
        .filter_map(|(endpoint, result)| Some((endpoint.clone(), result.as_ref().err()?.clone())))
        .collect();
    if unreachable.len() == results.len() {
        return Err(connection.unreachable(&unreachable).await);
    }
    let nodes: Vec<NodeStatus<'_>> = results
        .iter()
        .filter_map(|(endpoint, result)| Some((endpoint, result.as_ref().ok()?)))
        .collect();
    let clusters = group_by_cluster(&nodes);
    if connection.json {
        for (_, status) in &nodes {
            print_json(*status)?;
        }
    } else {
        for (number, nodes) in clusters.iter().enumerate() {
            if number > 0 {
                outln!("\n")?;
            }
            print_status(nodes, clusters.len() > 1)?;
        }
    }
    if clusters.len() > 1 {
        let groups = Vec::from_iter(clusters.iter().map(|nodes| describe_group(nodes))).join("; ");
        warn(&format!("the endpoints belong to different clusters: {groups}"));
    }
    for warning in warnings(nodes.iter().map(|(_, status)| *status)) {
        eprint_line(&format!("warning: {warning}"));
    }
    for (endpoint, problem) in &unreachable {
        if connection.json {
            let object = serde_json::json!({ "endpoint": endpoint, "error": problem });
            outln!("{object}")?;
        }
        eprint_line(&format!("warning: {endpoint} does not respond: {problem}"));
    }
    let has_leader = |(_, status): &NodeStatus<'_>| status.has_quorum && status.leader_id.is_some();
    if nodes.iter().any(has_leader) {
        return Ok(());
    }
    let problem = match nodes.iter().any(|(_, status)| is_current(status)) {
        true => "the cluster is stalled",
        false => "the cluster has no leader",
    };
    Err(CommandError::new(ExitCode::Unavailable, problem))
}

/// What needs the attention of an operator, each once. A text about nodes begins with their ids.
pub(super) fn warnings<'a>(statuses: impl Iterator<Item = &'a v1::ClusterStatusResponse>) -> Vec<String> {
    let mut of_cluster: BTreeMap<[&str; 2], &str> = BTreeMap::new();
    let mut of_nodes: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for status in statuses {
        let id = status.header.as_ref().map_or(0, |header| header.node_id);
        let (of_node, webhooks): (Vec<_>, Vec<_>) = status
            .problems
            .iter()
            .partition(|problem| problem.subject.is_empty());
        of_cluster.extend(
            webhooks
                .iter()
                .map(|problem| ([&*problem.subject, &*problem.kind], &*problem.message)),
        );
        for text in of_node
            .iter()
            .map(|problem| &problem.message)
            .chain(&status.warnings)
        {
            of_nodes.entry(text).or_default().push(id.to_string());
        }
    }
    let of_nodes = of_nodes.into_iter().map(|(text, ids)| {
        let nodes = if ids.len() == 1 { "node" } else { "nodes" };
        format!("{nodes} {}: {text}", ids.join(", "))
    });
    let texts = of_cluster.into_values().map(str::to_owned).chain(of_nodes);
    texts
        .map(|text| unicode::escape_text(&text).into_owned())
        .collect()
}

/// The endpoint of a node, and its response.
type NodeStatus<'a> = (&'a String, &'a v1::ClusterStatusResponse);

/// Groups the nodes by cluster, in the order of the endpoints. Nodes without one form a group.
fn group_by_cluster<'a>(nodes: &[NodeStatus<'a>]) -> Vec<Vec<NodeStatus<'a>>> {
    let mut clusters: Vec<Vec<NodeStatus<'a>>> = Vec::new();
    for node in nodes {
        let same = |nodes: &&mut Vec<NodeStatus<'a>>| {
            nodes
                .first()
                .is_some_and(|(_, first)| cluster_id(first) == cluster_id(node.1))
        };
        match clusters.iter_mut().find(same) {
            Some(nodes) => nodes.push(*node),
            None => clusters.push(vec![*node]),
        }
    }
    clusters
}

/// The id of the node's cluster; empty if it belongs to none.
fn cluster_id(status: &v1::ClusterStatusResponse) -> &str {
    status
        .header
        .as_ref()
        .map_or("", |header| header.cluster_id.as_str())
}

/// For example "dev (id 81f0..) at 127.0.0.1:7401 and 127.0.0.1:7402".
fn describe_group(nodes: &[NodeStatus<'_>]) -> String {
    let endpoints: Vec<&str> = nodes.iter().map(|(endpoint, _)| endpoint.as_str()).collect();
    let cluster = match nodes.first() {
        Some((_, status)) if !cluster_id(status).is_empty() => {
            format!("{} (id {})", status.cluster_name, cluster_id(status))
        }
        _ => "no cluster yet".to_owned(),
    };
    format!("{cluster} at {}", endpoints.join(" and "))
}

/// Prints the nodes of one cluster. `with_id`: also prints its id, because another cluster may have
/// the same name.
fn print_status(nodes: &[NodeStatus<'_>], with_id: bool) -> CommandResult {
    let best_informed = nodes
        .iter()
        .map(|(_, status)| *status)
        .max_by_key(|status| (is_current(status), status.term));
    if let Some(status) = best_informed {
        let leader = match (status.leader_id, is_current(status)) {
            (Some(leader), true) => format!("node {leader} is the leader"),
            _ => "no leader".to_owned(),
        };
        let id = match cluster_id(status) {
            "" if with_id => " (not a member yet)".to_owned(),
            id if with_id => format!(" (id {id})"),
            _ => String::new(),
        };
        outln!(
            "cluster {}{id}: {leader}, {}, {}",
            unicode::escape_text(&status.cluster_name),
            format::count(status.circuits, "circuit"),
            format::count(status.sessions, "session")
        )?;
        outln!("{}\n", feature_level(status, nodes))?;
    }
    let mut table = format::table([
        "NODE",
        "CLIENTS",
        "ROLE",
        "TERM",
        "QUORUM",
        "APPLIED",
        "SNAPSHOT",
        "REVISION",
        "STATE HASH",
        "COMPARED",
        "SUBSCRIBERS",
        "VERSION",
    ]);
    for (endpoint, status) in nodes {
        let header = status.header.clone().unwrap_or_default();
        table.add_row([
            header.node_id.to_string(),
            (*endpoint).clone(),
            role(status.role()).to_owned(),
            status.term.to_string(),
            if status.has_quorum { "yes" } else { "no" }.to_owned(),
            status.applied_index.to_string(),
            status.snapshot_index.to_string(),
            header.revision.to_string(),
            status.state_hash.clone(),
            compared_at(status),
            status.subscribers.to_string(),
            format!("{} (level {})", status.version, status.newest_feature_level),
        ]);
    }
    print_lines(format::table_lines(&table))?;
    let best =
        |(_, status): &&NodeStatus<'_>| (status.role() == v1::Role::Leader, status.has_quorum, status.term);
    if let Some((_, status)) = nodes.iter().max_by_key(best) {
        outln!()?;
        print_members(&status.members)?;
    }
    print_unprotected(nodes)
}

/// Prints the clients that `security.mode = "required"` would refuse, if there are any.
fn print_unprotected(nodes: &[NodeStatus<'_>]) -> CommandResult {
    if nodes
        .iter()
        .all(|(_, status)| status.unprotected_callers.is_empty())
    {
        return Ok(());
    }
    let mut table = format::table([
        "ADDRESS",
        "NODE",
        "ENCRYPTED",
        "TOKEN",
        "CONNECTIONS",
        "CALLS",
        "LAST CALL",
    ]);
    for (_, status) in nodes {
        let node = status.header.as_ref().map_or(0, |header| header.node_id);
        for caller in &status.unprotected_callers {
            let none = if caller.probe { "(health check)" } else { "(none)" };
            table.add_row([
                unicode::escape_text(&caller.address).into_owned(),
                node.to_string(),
                if caller.encrypted { "yes" } else { "no" }.to_owned(),
                unicode::escape_text(caller.token.as_deref().unwrap_or(none)).into_owned(),
                caller.open_connections.to_string(),
                caller.calls.to_string(),
                format!("{} s ago", caller.idle_ms / 1000),
            ]);
        }
    }
    outln!("\ncallers without encryption or without a token:")?;
    print_lines(format::table_lines(&table))
}

/// Describes the cluster's feature level, and whether it can be raised.
fn feature_level(status: &v1::ClusterStatusResponse, nodes: &[NodeStatus<'_>]) -> String {
    let level = status.feature_level.max(1);
    let supported = nodes.iter().map(|(_, status)| status.newest_feature_level).min();
    match supported {
        Some(supported) if supported > level => format!(
            "feature level {level}; all nodes that responded support level {supported}: `brama cluster upgrade` enables it"
        ),
        _ => format!("feature level {level}"),
    }
}

/// The newest log index at which this node compared its state with another node.
fn compared_at(status: &v1::ClusterStatusResponse) -> String {
    match &status.agreement {
        Some(agreement) if agreement.compared_at.is_some() => {
            agreement.log_index.max(agreement.content_log_index).to_string()
        }
        _ => "-".to_owned(),
    }
}

fn print_membership(connection: &Connection, response: &v1::MembershipResponse) -> CommandResult {
    if connection.json {
        return print_json(response);
    }
    print_members(&response.members)
}

fn print_members(members: &[v1::Member]) -> CommandResult {
    let mut table = format::table(["MEMBER", "VOTE", "FOR NODES", "FOR CLIENTS", "ON DISK", "STATE"]);
    for member in members {
        table.add_row([
            member.node_id.to_string(),
            if member.voter { "voter" } else { "learner" }.to_owned(),
            unicode::escape_text(&member.peer_address).into_owned(),
            unicode::escape_text(&member.client_address).into_owned(),
            member
                .matched_index
                .map_or_else(|| "-".to_owned(), |index| index.to_string()),
            member_state(member),
        ]);
    }
    print_lines(format::table_lines(&table))
}

/// What the node that answered knows about a member's state.
fn member_state(member: &v1::Member) -> String {
    match (&member.compared, member.away_ms) {
        // Such a member leaves, and this is the reason.
        (Some(compared), _) if !compared.equal => format!("DIFFERS at {}", compared.log_index),
        (_, Some(ms)) => format!("AWAY for {} s", ms.div_ceil(1000)),
        (Some(_), None) => "equal".to_owned(),
        (None, None) => "-".to_owned(),
    }
}

pub(super) fn role(role: v1::Role) -> &'static str {
    match role {
        v1::Role::Unspecified => "-",
        v1::Role::Leader => "leader",
        v1::Role::Follower => "follower",
        v1::Role::Candidate => "candidate",
        v1::Role::Learner => "learner",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_of_several_nodes_is_shown_once() {
        let status = |node_id, warnings: &[&str]| v1::ClusterStatusResponse {
            header: Some(v1::ResponseHeader {
                node_id,
                ..Default::default()
            }),
            warnings: warnings.iter().map(|text| (*text).to_owned()).collect(),
            ..Default::default()
        };
        let statuses = [status(1, &["a", "b"]), status(2, &[]), status(3, &["a"])];
        assert_eq!(warnings(statuses.iter()), ["nodes 1, 3: a", "node 1: b"]);
    }
}
