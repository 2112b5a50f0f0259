//! The end of rights: revoked tokens, and nodes that are no members.

use std::time::Duration;

use brama_core::command::{RecordAction, RevokeToken};
use brama_core::{Command, Machine};
use brama_harness::in_process::Options;
use brama_proto::v1;
use brama_raft::{ProposeError, TokenId};
use tokio::time::Instant;
use tonic::Code;
use v1::circuits_client::CircuitsClient;

use super::requests::{bearer, read_until};
use super::{SecureCluster, call, three_secure_nodes};
use crate::common::{name, within};

const OLD: &str = r#""name":"old","role":"admin""#;

fn deadline() -> Instant {
    Instant::now() + brama_harness::TIMEOUT
}

/// The links must also be in the configurations: peer discovery finds a node at its address there.
async fn start_with_peer_links() -> SecureCluster {
    let options = Options {
        peer_links: true,
        ..three_secure_nodes("required")
    };
    SecureCluster::start_with(options).await
}

/// Returns the leader, and a follower that gets no log any more, but still reaches the leader.
async fn cut_off_a_follower(cluster: &SecureCluster) -> (usize, usize) {
    let nodes = &cluster.cluster;
    let leader = nodes.leader().await;
    let node = (leader + 1) % 3;
    let replica = nodes.node(node).replica();
    replica.linearize(deadline()).await.unwrap();
    nodes.peer_link(node).down();
    // The follower notices that it lacks this entry, long before an election timeout.
    let register = r#"POST /v1/circuits {"name":{"identifier":"missed"}}"#;
    cluster.must(leader, register).await;
    within("the follower notices the cut", async {
        while replica.has_quorum() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    (leader, node)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_token_writes_nothing_through_a_node_that_gets_no_log() {
    let cluster = start_with_peer_links().await;
    cluster.register(name("a")).await;
    let old = cluster.new_token(0, OLD).await;
    let (leader, node) = cut_off_a_follower(&cluster).await;
    let (batches, waiting) = futures::channel::mpsc::unbounded();
    let mut circuits = CircuitsClient::new(cluster.channel(node, &old).await);
    let mut answers = circuits.report_stream(waiting).await.unwrap().into_inner();
    let mut report = async || {
        let item = v1::ReportItem {
            name: Some(name("a")),
            outcomes: vec![v1::Outcome::Failure.into()],
            ..Default::default()
        };
        batches
            .unbounded_send(v1::ReportRequest {
                items: vec![item],
                ..Default::default()
            })
            .unwrap();
        match answers.message().await.unwrap().unwrap().result.unwrap() {
            v1::report_stream_response::Result::Response(_) => Code::Ok,
            v1::report_stream_response::Result::Error(error) => error.code.into(),
        }
    };
    assert_eq!(report().await, Code::Ok);

    cluster.must(leader, "DELETE /v1/tokens/old").await;
    let new = cluster.new_token(leader, OLD).await;
    let revision = || cluster.cluster.node(leader).replica().read(Machine::revision);
    let before = revision();
    assert_eq!(report().await, Code::Unauthenticated);
    for request in [
        "POST /v1/circuits/a/open {}",
        "POST /v1/circuits/a/failure {}",
        r#"POST /v1/tokens {"name":"next","role":"admin"}"#,
        "DELETE /v1/tokens/first",
        "DELETE /v1/cluster/members/1",
        "DELETE /v1/cluster/members/2",
        "DELETE /v1/cluster/members/3",
    ] {
        let answer = cluster.send(node, &bearer(&old), request).await;
        assert_eq!(answer.status, 401, "{request}: {answer:?}");
    }
    for method in ["TransferLeader", "Upgrade"] {
        let status = call(
            cluster.channel(node, &old).await,
            &format!("/brama.v1.Cluster/{method}"),
        )
        .await;
        assert_eq!(status.code(), Code::Unauthenticated, "{method}: {status:?}");
    }
    assert_eq!(revision(), before);

    // Local reads continue on the last known rights. The node cannot judge a new token.
    let read = "GET /v1/circuits?consistency=local";
    cluster.send(node, &bearer(&old), read).await.expect(200);
    cluster.send(node, &bearer(&new), read).await.expect(503);
    // A read that waits for the current state also gets the current rights.
    let mut waiting = cluster.begin(node, &bearer(&old), "GET /v1/circuits").await;
    cluster.cluster.peer_link(node).up();
    read_until(&mut waiting, "401 Unauthorized").await;
    cluster.send(node, &bearer(&new), read).await.expect(200);
    cluster.send(node, &bearer(&old), read).await.expect(401);
    cluster.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_holds_within_its_log_entry_and_for_the_next_leader() {
    let cluster = SecureCluster::three("required").await;
    let write = || {
        Command::RecordAction(Box::new(RecordAction {
            action: "write".into(),
            caller: Default::default(),
        }))
    };
    for offset in [0, 1] {
        // Tokens for certificates have no secret that tells them apart.
        let create = r#"POST /v1/tokens {"name":"old","role":"admin","certificate":true}"#;
        cluster.must(0, "DELETE /v1/tokens/old").await;
        cluster.must(0, create).await;
        let replica = cluster
            .cluster
            .node((cluster.cluster.leader().await + offset) % 3)
            .replica();
        replica.linearize(deadline()).await.unwrap();
        let old = replica.with_token(replica.read(Machine::tokens).get("old").map(TokenId::of));
        let revoke = Command::RevokeToken(Box::new(RevokeToken {
            name: "old".into(),
            caller: Default::default(),
        }));
        let results = old.propose_all(vec![write(), revoke, write()], deadline()).await;
        assert!(
            matches!(results[..], [Ok(_), Ok(_), Err(ProposeError::TokenEnded)]),
            "{results:?}"
        );
        cluster.must(0, create).await;
        replica.transfer_leader(None, deadline()).await.unwrap();
        // A node can learn of the new leader while its proposal is on the way. Then it does not
        // know the result, and the next proposal tells.
        let result = match old.propose(write(), deadline()).await {
            Err(ProposeError::Unknown { .. }) => old.propose(write(), deadline()).await,
            result => result,
        };
        assert!(matches!(result, Err(ProposeError::TokenEnded)), "{result:?}");
    }
    cluster.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_revokes_the_own_token_gets_a_response_and_its_streams_say_why_they_end() {
    let cluster = SecureCluster::one_node("required", "").await;
    let old = bearer(&cluster.new_token(0, OLD).await);
    let mut stream = cluster.begin(0, &old, "GET /v1/events").await;
    read_until(&mut stream, "event: progress").await;
    let answer = cluster.send(0, &old, "DELETE /v1/tokens/old").await;
    assert_eq!(answer.expect(200).json()["existed"], true);
    let end = read_until(&mut stream, "UNAUTHENTICATED").await;
    assert!(end.contains("\nevent: problem\ndata: {"), "{end}");
    cluster.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_members_have_access_as_nodes() {
    let cluster = start_with_peer_links().await;
    let (leader, node) = cut_off_a_follower(&cluster).await;
    let certificates = cluster.cluster.certificates();
    certificates.issue_node(7);
    let code = async |id: usize, method: &str| {
        let file = |ending| certificates.path(&format!("node{id}.{ending}"));
        let tls = certificates.client(Some((file("crt"), file("key"))));
        call(
            cluster.connect(leader, &tls, None).await,
            &format!("/brama.v1.{method}"),
        )
        .await
        .code()
    };
    let id = node + 1;
    assert_eq!(code(id, "Cluster/Status").await, Code::Ok);
    assert_eq!(code(id, "Circuits/List").await, Code::PermissionDenied);
    assert_eq!(code(7, "Cluster/Status").await, Code::Unauthenticated);
    cluster
        .must(leader, &format!("DELETE /v1/cluster/members/{id}"))
        .await;
    assert_eq!(code(id, "Cluster/Status").await, Code::Unauthenticated);

    // The node does not know that it was removed, and still forwards commands.
    let revoke = Command::RevokeToken(Box::new(RevokeToken {
        name: "first".into(),
        caller: Default::default(),
    }));
    let soon = Instant::now() + Duration::from_millis(500);
    cluster
        .cluster
        .node(node)
        .replica()
        .propose(revoke, soon)
        .await
        .unwrap_err();
    cluster.must(leader, "GET /v1/tokens").await;
    cluster.cluster.stop().await;
}
