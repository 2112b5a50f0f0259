//! A node fails when any task that it needs ends unexpectedly.

use brama_harness::in_process::{Cluster, Options, STOP_TIMEOUT};
use brama_harness::spec::ElectionTimeout;
use brama_harness::within;
use futures::future::join_all;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_fails_with_any_task_that_it_needs() {
    // The node lists its tasks.
    let cluster = Cluster::start(Options::default()).await;
    let whole = cluster.node(0);
    let names = whole.replica().supervised_tasks();
    assert!(names.len() > 12, "{names:?}");
    for name in ["certificates", "backups", "history repair", "monitor"] {
        assert!(names.contains(&name), "{name} is not in {names:?}");
    }
    whole.stop(STOP_TIMEOUT).await;
    assert_eq!(whole.replica().failure(), None, "a stopped node has not failed");
    for chunk in names.chunks(4) {
        join_all(chunk.iter().map(|name| fails_without(name))).await;
    }
}

async fn fails_without(name: &'static str) {
    let cluster = Cluster::start(Options::default()).await;
    let node = cluster.node(0);
    node.replica().abort_task(name);
    let why = within(name, node.failed()).await;
    assert!(
        why.contains(name) && why.contains("start the node again"),
        "{why}"
    );
    // Health and `/readyz` show the same text.
    assert_eq!(node.replica().failure(), Some(why));
    node.stop(STOP_TIMEOUT).await;
}

/// A single node is its own majority, so it stays ready.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_one_stays_ready() {
    // The test lasts longer than the election timeout.
    let cluster = Cluster::start(Options {
        election_timeout: ElectionTimeout::Short,
        ..Default::default()
    })
    .await;
    let node = cluster.node(0);
    let mut leadership = node.replica().leadership();
    let changes = tokio::time::timeout(std::time::Duration::from_secs(3), async {
        while node.replica().reaches_majority() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    });
    assert!(changes.await.is_err(), "it lost its majority");
    // A stall of the machine makes its state look old until it has asked itself again.
    within("it is not behind", async {
        while !node.replica().has_quorum() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    })
    .await;
    assert!(leadership.borrow_and_update().term.is_some());
    node.stop(STOP_TIMEOUT).await;
}
