//! Members with new addresses, and member lists that differ.

use std::time::Duration;

use brama_core::policy::Policy;
use brama_raft::Origin;
use tokio::time::Instant;

use crate::common::{Cluster, register, soon};

impl Cluster {
    fn listed(&self, ids: &[u64]) -> Origin {
        let Origin::Bootstrap { mut members, first } = self.origin() else {
            panic!("the members should be listed");
        };
        members.retain(|(id, _)| ids.contains(id));
        Origin::Bootstrap { members, first }
    }

    /// Waits until all nodes know this address of the member.
    async fn knows(&self, id: u64, address: &str) {
        let deadline = soon();
        let is_known = |replica: &brama_raft::Replica| {
            let members = replica.status().members;
            members
                .iter()
                .any(|member| member.node_id == id && member.peer_address == address)
        };
        while !self.replicas.iter().flatten().all(is_known) {
            let replicas = self.replicas.iter().flatten();
            let states: Vec<_> = replicas.map(|node| (node.status(), node.failure())).collect();
            assert!(
                Instant::now() < deadline,
                "node {id} is not known at {address}: {states:?}"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_gets_a_new_address() {
    let mut cluster = Cluster::start().await;
    cluster.down(2).await;
    let address = cluster.relocate(2);
    cluster.up(2).await.unwrap();
    let clients = "127.0.0.1:7999";
    for _ in 0..2 {
        cluster.add_learner(0, 3, &address, clients).await.unwrap();
    }
    cluster.knows(3, &address).await;
    let members = cluster.replica(1).status().members;
    assert!(members.iter().all(|member| member.voter), "{members:?}");
    assert_eq!(members[2].client_address, clients);
    // The member replicates, votes and leads as before.
    cluster.replica(2).linearize(soon()).await.unwrap();
    cluster.transfer_leader(0, 3).await;
    // A command that still goes to the old leader has an unknown outcome. A read is retried.
    cluster.replica(1).linearize(soon()).await.unwrap();
    let command = register("a", Policy::default());
    cluster.replica(1).propose(command, soon()).await.unwrap();
    // The address of another node is rejected.
    let other = cluster.options(0, cluster.origin()).peer_address;
    let wrong = cluster.add_learner(0, 3, &other, "").await;
    assert!(wrong.unwrap_err().to_string().contains("is node 1"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_whose_nodes_have_all_moved_works_with_the_addresses_in_its_configuration() {
    let mut cluster = Cluster::start().await;
    let command = register("a", Policy::default());
    cluster.replica(0).propose(command, soon()).await.unwrap();
    cluster.down_all().await;
    let addresses: Vec<_> = (0..3).map(|i| cluster.relocate(i)).collect();
    cluster.up_all().await;
    for i in 0..3 {
        let command = register(&format!("b{i}"), Policy::default());
        cluster.commit(i, command).await;
        cluster.replica(i).linearize(soon()).await.unwrap();
        let circuits = cluster.replica(i).read(|machine| machine.circuit_count());
        assert_eq!(circuits, i as u64 + 2);
    }
    for (id, address) in (1..).zip(&addresses) {
        cluster.add_learner(0, id, address, "").await.unwrap();
        cluster.knows(id, address).await;
    }
    cluster.replica(2).linearize(soon()).await.unwrap();
    assert_eq!(cluster.replica(2).read(|machine| machine.circuit_count()), 4);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_with_different_lists_create_no_cluster() {
    let mut cluster = Cluster::prepare(3);
    for (i, ids) in [(0, &[1, 2, 3][..]), (1, &[2, 3]), (2, &[1, 2, 3])] {
        let origin = cluster.listed(ids);
        cluster.up_with(i, |options| options.origin = origin).await;
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    for i in 0..3 {
        assert_eq!(cluster.replica(i).cluster_id(), None, "node {}", i + 1);
        assert_eq!(cluster.replica(i).failure(), None);
    }
    cluster.down(1).await;
    cluster.up(1).await.unwrap();
    cluster.leader().await;
    let command = register("a", Policy::default());
    cluster.replica(1).propose(command, soon()).await.unwrap();
    cluster.settle().await;
    let ids: Vec<_> = (0..3).map(|i| cluster.replica(i).cluster_id()).collect();
    assert!(ids.iter().all(|id| id.is_some() && *id == ids[0]), "{ids:?}");
    cluster.stop().await;
}

/// A node that is missing in the lists of the others, or has another list, has not lost its data.
/// So it must not fail with that error.
#[tokio::test(flavor = "multi_thread")]
async fn an_unlisted_node_creates_no_cluster() {
    let mut cluster = Cluster::prepare(3);
    for (i, ids) in [(1, &[2, 3][..]), (2, &[2, 3])] {
        let origin = cluster.listed(ids);
        cluster.up_with(i, |options| options.origin = origin).await;
    }
    cluster.leader().await;
    cluster.up(0).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(cluster.replica(0).cluster_id(), None);
    assert_eq!(cluster.replica(0).failure(), None);
    cluster.stop().await;
}
