//! Membership changes, through any node.

use std::collections::BTreeSet;

use tonic::Code;

use crate::common::{ApiError, TestCluster, name, within};
use brama_proto::v1;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_becomes_leader_and_is_removed() {
    let mut cluster = TestCluster::three(&[]).await;
    cluster.register(0, &name("known"), v1::Policy::default()).await;

    // Every node lists the members.
    let mut leaders = BTreeSet::new();
    for i in 0..3 {
        // After this read, the node has the circuit.
        cluster.revision(i).await;
        let status = status(&cluster, i).await;
        assert_eq!(ids(&status.members), [1, 2, 3]);
        assert!(status.members.iter().all(|member| member.voter));
        assert!(status.has_quorum);
        let header = status.header.clone().unwrap();
        assert_eq!(header.node_id, i as u64 + 1);
        assert_eq!(header.cluster_id.len(), 32);
        assert_eq!(status.state_hash.len(), 16);
        assert_eq!(status.circuits, 1);
        assert_eq!(status.oldest_revision, 1);
        let leads = status.role() == v1::Role::Leader;
        assert_eq!(leads, status.leader_id == Some(header.node_id));
        leaders.extend(status.leader_id);
    }
    assert_eq!(leaders.len(), 1, "all name the same leader: {leaders:?}");

    // A new node asks to join, and becomes a learner. Adding it again through a follower changes
    // nothing.
    let joined = cluster.join().await;
    let follower = (cluster.leader().await + 1) % 3;
    within("node 4 is a learner", async {
        while !ids(&status(&cluster, follower).await.members).contains(&4) {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    })
    .await;
    let request = v1::AddLearnerRequest {
        node_id: 4,
        peer_address: cluster.config(joined).node.peer_listen.to_string(),
        client_address: String::new(),
    };
    let answer = cluster.cluster(follower).add_learner(request.clone()).await;
    let members = answer.unwrap().into_inner().members;
    assert_eq!(voters(&members), [1, 2, 3]);
    assert_eq!(ids(&members), [1, 2, 3, 4]);

    // It becomes a voter and then the leader, and serves requests.
    for _ in 0..2 {
        let request = v1::PromoteRequest { node_id: 4 };
        let answer = cluster.cluster(follower).promote(request).await.unwrap();
        assert_eq!(voters(&answer.into_inner().members), [1, 2, 3, 4]);
    }
    let to = |node_id| v1::TransferLeaderRequest { node_id };
    let answer = within("node 4 takes over", async {
        loop {
            match cluster.cluster(follower).transfer_leader(to(Some(4))).await {
                // The leader refuses a successor that needs more than 300 ms to respond.
                Err(status) if status.message().contains("does not respond") => {}
                answer => return answer.unwrap(),
            }
        }
    })
    .await;
    assert_eq!(answer.into_inner().leader_id, 4);
    cluster
        .register(follower, &name("under node 4"), v1::Policy::default())
        .await;
    cluster.node(joined).ready().await;
    let seen = cluster
        .node(joined)
        .replica()
        .read(|machine| machine.circuit_count());
    assert_eq!(seen, 2);

    // Leadership moves to the node with the most complete log. Then node 4 is removed.
    let answer = cluster.cluster(follower).transfer_leader(to(None)).await.unwrap();
    assert_ne!(answer.into_inner().leader_id, 4);
    for _ in 0..2 {
        let request = v1::RemoveRequest { node_id: 4 };
        let answer = within("node 4 is removed", cluster.cluster(follower).remove(request)).await;
        assert_eq!(ids(&answer.unwrap().into_inner().members), [1, 2, 3]);
    }
    let rejected = ApiError::new(Code::FailedPrecondition, "REFUSED", None);
    let again = cluster.cluster(follower).add_learner(request).await.unwrap_err();
    assert_eq!(
        ApiError::from_status(&again),
        rejected,
        "the id of a removed node cannot be used again: {again:?}"
    );
    cluster.stop_node(joined).await;

    // Impossible changes are rejected.
    for i in 0..3 {
        let mut client = cluster.cluster(i);
        let promote = v1::PromoteRequest { node_id: 9 };
        assert_eq!(
            ApiError::from_status(&client.promote(promote).await.unwrap_err()),
            rejected
        );
        let remove = v1::RemoveRequest { node_id: 9 };
        assert_eq!(
            ApiError::from_status(&client.remove(remove).await.unwrap_err()),
            rejected
        );
        assert_eq!(
            ApiError::from_status(&client.transfer_leader(to(Some(9))).await.unwrap_err()),
            rejected
        );
        let zero = ApiError::invalid("node_id");
        let promote = v1::PromoteRequest { node_id: 0 };
        assert_eq!(
            ApiError::from_status(&client.promote(promote).await.unwrap_err()),
            zero
        );
        let remove = v1::RemoveRequest { node_id: 0 };
        assert_eq!(
            ApiError::from_status(&client.remove(remove).await.unwrap_err()),
            zero
        );
        assert_eq!(
            ApiError::from_status(&client.transfer_leader(to(Some(0))).await.unwrap_err()),
            zero
        );
        let learner = |node_id, peer_address: &str| v1::AddLearnerRequest {
            node_id,
            peer_address: peer_address.to_owned(),
            ..Default::default()
        };
        assert_eq!(
            ApiError::from_status(&client.add_learner(learner(0, "127.0.0.1:1")).await.unwrap_err()),
            zero
        );
        assert_eq!(
            ApiError::from_status(&client.add_learner(learner(5, "")).await.unwrap_err()),
            ApiError::invalid("peer_address")
        );
        cluster.revision(i).await;
        assert_eq!(ids(&status(&cluster, i).await.members), [1, 2, 3]);
    }
    cluster.stop().await;
}

async fn status(cluster: &TestCluster, i: usize) -> v1::ClusterStatusResponse {
    let request = v1::ClusterStatusRequest {};
    cluster.cluster(i).status(request).await.unwrap().into_inner()
}

fn ids(members: &[v1::Member]) -> Vec<u64> {
    let ids: BTreeSet<u64> = members.iter().map(|member| member.node_id).collect();
    ids.into_iter().collect()
}

fn voters(members: &[v1::Member]) -> Vec<u64> {
    let voters: Vec<_> = members.iter().filter(|member| member.voter).cloned().collect();
    ids(&voters)
}
