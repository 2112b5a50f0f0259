//! Copies of data directories: an old one that was restored, and one that two nodes use.

use std::path::Path;
use std::time::Duration;

use brama_core::policy::Policy;
use brama_raft::{DataDirError, Origin, Replica, StartError};

use crate::common::{Cluster, fails, free_port, register, soon, until, when_ready};

/// Several heartbeats.
const A_WHILE: Duration = Duration::from_secs(1);

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for file in std::fs::read_dir(from).unwrap() {
        let file = file.unwrap();
        let to = to.join(file.file_name());
        if file.file_type().unwrap().is_dir() {
            copy(&file.path(), &to);
        } else {
            std::fs::copy(file.path(), to).unwrap();
        }
    }
}

async fn write(cluster: &Cluster, i: usize, circuits: std::ops::Range<u32>) {
    for n in circuits {
        let command = register(&format!("circuit-{n}"), Policy::default());
        cluster.commit(i, command).await;
    }
}

async fn all_go_on(cluster: &Cluster) {
    tokio::time::sleep(2 * A_WHILE).await;
    for i in 0..3 {
        assert_eq!(cluster.replica(i).failure(), None, "node {}", i + 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_with_an_old_copy_of_its_data_leaves() {
    for led in [false, true] {
        // The nodes compare often, also while one of them is leaving.
        let mut cluster = Cluster::start_comparing(3, 10_000, 1000, Duration::from_millis(10)).await;
        let leader = cluster.leader().await;
        let restored = if led { leader } else { (leader + 1) % 3 };
        let other = (restored + 1) % 3;
        write(&cluster, other, 0..3).await;
        cluster.down(restored).await;
        let old = cluster.folder.path().join("old");
        copy(&cluster.data_dir(restored), &old);
        cluster.up(restored).await.unwrap();
        cluster.leader().await;
        if led {
            let id = restored as u64 + 1;
            cluster.replica(restored).linearize(soon()).await.unwrap();
            cluster.transfer_leader(other, id).await;
        }
        write(&cluster, other, 3..20).await;
        cluster.replica(restored).linearize(soon()).await.unwrap();
        // The next heartbeats contain the acknowledged entry.
        tokio::time::sleep(A_WHILE).await;
        cluster.down(restored).await;
        std::fs::remove_dir_all(cluster.data_dir(restored)).unwrap();
        copy(&old, &cluster.data_dir(restored));

        cluster.up(restored).await.unwrap();
        let said = fails(cluster.replica(restored)).await;
        assert!(
            said.contains("old copy") && said.contains("new node id"),
            "{said}"
        );
        cluster.down(restored).await;
        let refused = cluster
            .up(restored)
            .await
            .expect_err("the data directory is out of service");
        assert!(
            matches!(refused, StartError::DataDir(DataDirError::OutOfService { .. })),
            "{refused}"
        );
        write(&cluster, other, 20..22).await;
        cluster.replica(other).linearize(soon()).await.unwrap();
        assert_eq!(cluster.replica(other).read(|machine| machine.circuit_count()), 22);
        cluster.stop().await;
    }
}

/// Only entries that a node has acknowledged must exist in its log.
#[tokio::test(flavor = "multi_thread")]
async fn members_that_are_behind_or_were_restarted_do_not_leave() {
    let mut cluster = Cluster::start_with(3, 20, 5).await;
    for round in 0..3_u32 {
        let away = (cluster.leader().await + 1) % 3;
        cluster.down(away).await;
        write(&cluster, (away + 1) % 3, round * 40..round * 40 + 40).await;
        cluster.up(away).await.unwrap();
        cluster.replica(away).linearize(soon()).await.unwrap();
    }
    all_go_on(&cluster).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_second_of_two_nodes_with_one_data_directory_ends() {
    let mut cluster = Cluster::start().await;
    write(&cluster, 0, 0..3).await;
    cluster.down(2).await;
    let copied = cluster.folder.path().join("copied");
    copy(&cluster.data_dir(2), &copied);
    cluster.up(2).await.unwrap();
    cluster.replica(2).linearize(soon()).await.unwrap();

    let mut options = cluster.options(2, cluster.origin());
    options.data_dir = copied;
    let port = free_port();
    options.peer_listen = port.address();
    options.peer_address = options.peer_listen.to_string();
    let second = Replica::start(options).await.unwrap();
    let said = fails(&second).await;
    assert!(said.contains("already runs") && said.contains("copy"), "{said}");
    second.stop(soon()).await;
    all_go_on(&cluster).await;
    write(&cluster, 2, 3..5).await;
    cluster.stop().await;
}

/// Node 3 has the state, as after a restore. Node 2 knows only the id of that cluster, as between
/// its first vote and its first snapshot.
#[tokio::test(flavor = "multi_thread")]
async fn the_creator_waits_for_a_member_that_has_only_the_id_of_a_cluster() {
    let mut cluster = Cluster::prepare(3);
    let address = |i| cluster.options(i, cluster.origin()).peer_address;
    let [first, second, third] = [0, 1, 2].map(address);
    let listing = |members| Origin::Bootstrap {
        members,
        first: Box::default(),
    };
    let alone = listing(vec![(3, third.clone())]);
    cluster.up_with(2, |options| options.origin = alone).await;
    until("node 3 leads", || cluster.replica(2).has_quorum()).await;
    write(&cluster, 2, 0..3).await;
    // Node 3 cannot add a node that does not answer at the address that it names.
    let unused = free_port();
    let join = |options: &mut brama_raft::Options| {
        options.origin = Origin::Join { seeds: vec![third] };
        options.peer_address = unused.address().to_string();
    };
    cluster.up_with(1, join).await;
    let identity = cluster.data_dir(1).join("identity.json");
    let has_id = || std::fs::read_to_string(&identity).unwrap().contains("cluster_id");
    until("node 2 has the id", has_id).await;

    let both = listing(vec![(1, first.clone()), (2, second)]);
    cluster.up_with(0, |options| options.origin = both).await;
    all_go_on(&cluster).await;
    let added = when_ready(|| cluster.add_learner(2, 1, &first, "127.0.0.1:7401"));
    added.await.unwrap();
    let has_state = || cluster.replica(0).read(|machine| machine.circuit_count()) == 3;
    until("node 1 has the state", has_state).await;
    cluster.stop().await;
}
