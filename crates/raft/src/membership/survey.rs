//! Finds the nodes at some addresses, and all nodes that these know.

use std::collections::BTreeSet;

use futures::future::join_all;

use brama_proto::internal as pb;

use crate::network::handshake::{PeerInfo, introduce};
use crate::network::peers::Peers;

/// No cluster has more nodes.
const MAX_ADDRESSES: usize = 256;

/// Who has responded.
#[derive(Default)]
pub(crate) struct Survey {
    /// Each node once, with the first address at which it has responded.
    pub(crate) nodes: Vec<(String, PeerInfo)>,
    /// Why the other addresses have not responded.
    pub(crate) silent: Vec<String>,
}

impl Survey {
    /// Says `hello` at the addresses, and then at those that the responses name.
    pub(crate) async fn of(peers: &Peers, mut addresses: Vec<String>, hello: &pb::HelloRequest) -> Self {
        let (mut survey, mut asked) = (Self::default(), BTreeSet::new());
        loop {
            addresses.retain(|address| asked.len() < MAX_ADDRESSES && asked.insert(address.clone()));
            if addresses.is_empty() {
                return survey;
            }
            let requests = addresses
                .iter()
                .map(|address| introduce(peers, address, hello.clone()));
            let responses = join_all(requests).await;
            for (address, response) in std::mem::take(&mut addresses).into_iter().zip(responses) {
                match response {
                    Ok(peer)
                        if survey
                            .nodes
                            .iter()
                            .any(|(_, known)| known.incarnation == peer.incarnation) => {}
                    Ok(peer) => {
                        addresses.extend(peer.members.values().chain(&peer.known_addresses).cloned());
                        survey.nodes.push((address, peer));
                    }
                    Err(problem) => survey.silent.push(problem),
                }
            }
        }
    }

    pub(crate) fn peers(&self) -> impl Iterator<Item = &PeerInfo> {
        self.nodes.iter().map(|(_, peer)| peer)
    }

    /// If a majority of a cluster runs: that fact, and what to do with node `me` instead of a
    /// restore. A majority that is electing its leader counts, too.
    pub(crate) fn serving_majority(&self, me: u64) -> Option<String> {
        self.peers().filter(|peer| peer.has_data()).find_map(|peer| {
            let cluster = peer.cluster?;
            // A node that was refused when it asked to join has the id, but knows no members.
            let running = self.peers().filter(|other| other.cluster == peer.cluster && !other.members.is_empty());
            let running: BTreeSet<u64> = running.map(|other| other.node_id).collect();
            let voters = || peer.members.keys().filter(|id| !peer.learners.contains(id));
            let is_majority = 2 * voters().filter(|id| running.contains(id)).count() > voters().count();
            (is_majority || peer.has_majority == Some(true)).then(|| {
                let running: Vec<_> = running.iter().map(|id| format!("node {id}")).collect();
                format!(
                    "a majority of cluster {cluster} is serving ({}), and a restore would lose its newer changes. Replace this \
                     node instead: run `brama cluster remove {me}`, and let it join under a new id (docs/operate/upgrade.md). To \
                     go back to an earlier state on purpose, follow docs/operate/backup.md from its first step",
                    running.join(", ")
                )
            })
        })
    }
}
