//! Disks that are almost full: leadership moves to a voter with a healthier disk, if there is one.

use std::time::Duration;

use brama_raft::DiskState;

use crate::common::{Cluster, until};

/// More than the size of any disk.
const NEVER_ENOUGH: u64 = u64::MAX / 2;

#[tokio::test(flavor = "multi_thread")]
async fn leadership_moves_to_the_node_with_free_space_and_stays_there() {
    let mut cluster = Cluster::prepare(3);
    cluster.min_free_bytes = vec![NEVER_ENOUGH, NEVER_ENOUGH, 0];
    cluster.up_all().await;
    let leads = || cluster.replica(2).leadership().borrow().term.is_some();
    until("node 3 leads", leads).await;
    let term = cluster.replica(2).status().term;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let status = cluster.replica(2).status();
    assert_eq!((status.leader_id, status.term), (Some(3), term));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_continues_if_all_disks_are_low() {
    let mut cluster = Cluster::prepare(3);
    cluster.min_free_bytes = vec![NEVER_ENOUGH; 3];
    cluster.up_all().await;
    for i in 0..3 {
        let is_low = || matches!(cluster.replica(i).disk_state(), DiskState::Low { .. });
        until("the disk is reported as low", is_low).await;
    }
    let leader = cluster.leader().await;
    let term = cluster.replica(leader).status().term;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let status = cluster.replica(leader).status();
    assert_eq!((status.leader_id, status.term), (Some(leader as u64 + 1), term));
    // Another node with a low disk can be elected.
    cluster.down(leader).await;
    assert_ne!(cluster.leader().await, leader);
}
