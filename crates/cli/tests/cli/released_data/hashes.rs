//! The logs of all archives replay to the state hashes that a release has computed for them.
//!
//! The rolling hash covers each answer and each event. So it shows a changed rule of an old level
//! even where no response differs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use serde_json::Value;

use crate::released_data::{Cluster, archives, releases};
use crate::support::{eventually, http};

/// `state-hashes.txt` has a line for each node of each archive. With `BRAMA_RECORDED_BIN`, the
/// failure of this test has the lines that this program computes.
#[test]
fn each_log_replays_to_its_recorded_hash() {
    let recorded = fs::read_to_string(releases().join("state-hashes.txt")).expect("the hashes");
    let mut missing = Vec::new();
    for archive in archives() {
        let cluster = Cluster::unpack(&archive);
        for id in cluster.nodes() {
            // Alone, a node has no leader, and so applies only the entries of its own log.
            let node = cluster.node(id);
            node.start().expect("brama starts");
            let (index, hash) = eventually(|| cluster.state_hash(id));
            let stopped = cluster.runtime.block_on(node.stop(super::TIMEOUT));
            stopped.expect("the node stops");
            let name = archive.file_name().expect("a name").display();
            let line = format!("{name} {id} {index} {hash}");
            if !recorded.lines().any(|known| known == line) {
                missing.push(line);
            }
        }
    }
    assert!(missing.is_empty(), "not recorded:\n{}", missing.join("\n"));
}

/// The log of this archive has entries of level 8, the raise to level 13, and entries of that
/// level. The fleet of `raised/unconverted` is still one of level 8.
#[test]
fn a_cluster_continues_after_a_raise_of_the_level_in_its_log() {
    let mut cluster = Cluster::unpack(&releases().join(super::RAISED));
    if cluster.faketime.is_none() {
        return;
    }
    cluster.start();
    for node in cluster.nodes() {
        let circuits = cluster.circuits(node);
        for old in cluster.listed("circuits") {
            let name = old["name"].to_string();
            cluster.compare(node, &name, old, &circuits[&name]);
        }
    }
    eventually(|| cluster.try_run(1, &["cluster", "upgrade"]).ok());
    let circuit = ["unconverted", "--scope", "raised"];
    cluster.run(2, &[&["report"], &circuit[..], &["--failure", "5"]].concat());
    let state = || cluster.run(3, &[&["status"], &circuit[..]].concat()).remove(0)["circuit"]["state"].take();
    eventually(|| (state() == "open").then_some(()));
    cluster.check_equal_hashes();
    cluster.kill();
}

impl Cluster {
    /// All nodes have one hash at one index, although their snapshots have different indexes.
    pub(super) fn check_equal_hashes(&self) {
        // Timers keep the log growing, so the nodes are seldom at one index at the same time.
        let mut seen: BTreeMap<u64, BTreeMap<u64, String>> = BTreeMap::new();
        let hashes = eventually(|| {
            self.nodes().into_iter().find_map(|node| {
                let (index, hash) = self.state_hash(node)?;
                let at_index = seen.entry(index).or_default();
                at_index.insert(node, hash);
                (at_index.len() == self.nodes().len()).then(|| at_index.clone())
            })
        });
        let different: BTreeSet<_> = hashes.values().collect();
        assert_eq!(different.len(), 1, "{}: {hashes:?}", self.name);
    }

    /// The applied index and its hash. `None`: the node does not serve yet, or is still applying.
    fn state_hash(&self, node: u64) -> Option<(u64, String)> {
        let address = self.client(node);
        std::net::TcpStream::connect(address).ok()?;
        let (code, body) = http::request(&address.to_string(), "GET", "/v1/cluster", "");
        let status: Value = serde_json::from_str(&body).ok().filter(|_| code == 200)?;
        let index = status["applied_index"].as_u64()?;
        let hash = status["state_hash"].as_str()?;
        (index > 0 && index >= status["committed_index"].as_u64()?).then(|| (index, hash.to_owned()))
    }
}
