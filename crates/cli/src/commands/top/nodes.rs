//! The lines of `brama top` about the cluster and its nodes.

use brama_proto::v1;
use comfy_table::{ContentArrangement, Table};

use crate::commands::cluster;
use crate::connection::is_current;
use crate::output::format;
use crate::unicode;

/// The leader, if it is in contact with a majority.
pub(super) fn leader(nodes: &[v1::Node]) -> Option<&v1::ClusterStatusResponse> {
    let mut statuses = nodes.iter().filter_map(|node| node.status.as_ref());
    statuses.find(|status| status.role() == v1::Role::Leader && is_current(status))
}

pub(super) fn summary(nodes: &[v1::Node]) -> String {
    let statuses = nodes.iter().filter_map(|node| node.status.as_ref());
    let Some(known) = statuses.max_by_key(|status| (status.has_quorum, status.term)) else {
        return "no node responds".to_owned();
    };
    let leader = match leader(nodes) {
        Some(leader) => format!(
            "node {} is the leader",
            leader.header.as_ref().map_or(0, |header| header.node_id)
        ),
        None => "no leader".to_owned(),
    };
    format!(
        "cluster {}: {leader}, {}, {}",
        unicode::escape_text(&known.cluster_name),
        format::count(known.circuits, "circuit"),
        format::count(known.sessions, "session")
    )
}

pub(super) fn table(nodes: &[v1::Node]) -> Table {
    let mut table = format::table([
        "NODE",
        "CLIENTS",
        "ROLE",
        "BEHIND",
        "DISK",
        "SUBSCRIBERS",
        "VERSION",
    ]);
    table.set_content_arrangement(ContentArrangement::Disabled);
    let statuses = nodes.iter().filter_map(|node| node.status.as_ref());
    let committed = statuses.map(|status| status.committed_index).max().unwrap_or(0);
    for node in nodes {
        let address = unicode::escape_text(&node.client_address).into_owned();
        let mut row = vec![node.node_id.to_string(), address];
        match &node.status {
            Some(status) => row.extend([
                cluster::role(status.role()).to_owned(),
                committed.saturating_sub(status.applied_index).to_string(),
                disk(status.disk()).to_owned(),
                status.subscribers.to_string(),
                status.version.clone(),
            ]),
            None => row.push(unicode::escape_text(node.problem()).into_owned()),
        }
        table.add_row(row);
    }
    table
}

fn disk(disk: v1::Disk) -> &'static str {
    match disk {
        v1::Disk::Ok => "ok",
        v1::Disk::Low => "almost full",
        v1::Disk::Slow => "no response",
        v1::Disk::Full => "full",
        _ => "-",
    }
}
