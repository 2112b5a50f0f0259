//! A real kernel's signs of a killed leader reach consensus, with and without TLS.
//!
//! The election timeouts of these clusters are longer than any wait of a test. The simulation
//! checks the times, and wrong signs.

use brama_harness::processes::Cluster;

use crate::security::site::Site;
use crate::support::{eventually, run, three_nodes, try_run};

#[test]
fn a_killed_leader_is_replaced_before_an_election_timeout() {
    let cluster = Cluster::start(&three_nodes(""));
    let mut nodes = cluster.endpoints();
    run(&nodes, &["register", "before"]);
    let leader = run(&nodes, &["cluster", "status", "--json"]).json_lines()[0]["leader_id"].as_u64();
    let leader = usize::try_from(leader.unwrap() - 1).unwrap();
    cluster.kill_node(leader);
    nodes.remove(leader);
    eventually(|| (try_run(&nodes, &["success", "before"]).code == 0).then_some(()));
}

#[test]
fn a_killed_leader_with_tls_is_replaced_before_an_election_timeout() {
    let mut site = Site::started();
    site.sh("brama register before");
    let leader = site.sh("brama cluster status --json").json_lines()[0]["leader_id"].to_string();
    site.end(&format!("node{leader}"), "KILL");
    site.until("brama success before");
}
