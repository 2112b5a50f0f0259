//! Detects nodes with a different state, and no others.
//!
//! To simulate faulty memory, one byte of a circuit is changed in a snapshot, and its checksum is
//! corrected.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use brama_core::command::{ReportBatch, ReportItem};
use brama_core::policy::Policy;
use brama_core::report::Outcome;
use brama_core::{Command, Summary};
use brama_raft::{Compared, DataDirError, Replica, StartError};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use crate::common::{Cluster, ElectionTimeout, assert_within, fails, name, register, size, soon, until};

/// A difference in a used circuit is detected after one interval, and in an unused one after six.
const INTERVAL: Duration = Duration::from_millis(300);
/// The original content of the circuit, and the changed one.
const AS_IT_WAS: &str = "circuit-as-it-was";
const AS_IT_IS: &str = "circuit-as-it-is!";

fn failure(identifier: &str) -> Command {
    Command::Report(ReportBatch {
        items: vec![ReportItem::new(name(identifier), Summary::of(Outcome::Failure))],
        ..ReportBatch::default()
    })
}

/// Three members. The third is down, and its snapshot contains the circuit.
async fn prepared() -> Cluster {
    let mut cluster = Cluster::start_comparing(3, 30, 10, INTERVAL).await;
    cluster.commit(0, register("other", Policy::default())).await;
    let mut touched = register("touched", Policy::default());
    if let Command::Register(register) = &mut touched {
        register.metadata.insert("note", AS_IT_WAS);
    }
    cluster.commit(0, touched).await;
    let deadline = soon();
    while cluster.replica(2).status().snapshot_index < 30 {
        assert!(Instant::now() < deadline, "no snapshot is taken");
        cluster.commit(0, failure("other")).await;
    }
    cluster.down(2).await;
    cluster
}

/// Changes the circuit in the newest snapshot of a node that is down, and corrects its checksum.
fn tamper(data_dir: &Path) {
    let files = std::fs::read_dir(data_dir.join("snapshots")).unwrap();
    let newest = files.map(|file| file.unwrap().path()).max().unwrap();
    let mut bytes = std::fs::read(&newest).unwrap();
    let is_magic = |bytes: &[u8]| bytes == b"BRAMASTA";
    let state = bytes.windows(8).position(is_magic).unwrap();
    // Circuits are stored before events, so the first match is the circuit.
    let is_note = |bytes: &[u8]| bytes == AS_IT_WAS.as_bytes();
    let note = bytes.windows(AS_IT_WAS.len()).position(is_note).unwrap();
    bytes[note..note + AS_IT_IS.len()].copy_from_slice(AS_IT_IS.as_bytes());
    let end = bytes.len() - 8;
    let checksum = xxh3_64(&bytes[state..end]);
    bytes[end..].copy_from_slice(&checksum.to_be_bytes());
    std::fs::write(&newest, bytes).unwrap();
}

/// The third member runs with a changed circuit. The second is down, so no majority decides yet.
async fn undecided() -> Cluster {
    let mut cluster = prepared().await;
    tamper(&cluster.data_dir(2));
    cluster.down(1).await;
    cluster.up(2).await.unwrap();
    cluster.replica(2).linearize(soon()).await.unwrap();
    cluster
}

/// Checks that the node can no longer be started.
async fn stays_away(cluster: &mut Cluster, i: usize) {
    for _ in 0..2 {
        let refused = cluster
            .up(i)
            .await
            .expect_err("a node out of service does not start");
        let text = refused.to_string();
        assert!(
            matches!(refused, StartError::DataDir(DataDirError::OutOfService { .. })),
            "{text}"
        );
        assert!(
            text.contains("differs from the majority") && text.contains("new node id"),
            "{text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_different_state_leaves_and_the_others_report_it() {
    for leads in [false, true] {
        let mut cluster = undecided().await;
        let third = cluster.replica(2).clone();
        if leads {
            cluster.transfer_leader(0, 3).await;
        }
        cluster.commit(0, failure("touched")).await;
        // The second member only responds. Its own comparison of an entry from before the
        // difference could replace the newer result.
        let never = Duration::from_secs(365 * 86_400);
        cluster
            .up_with(1, |options| options.compare_interval = never)
            .await;
        let said = fails(&third).await;
        for part in [
            "node 3 differs from the majority",
            "`brama cluster remove 3`",
            "node 1 and node 2",
            "new node id",
        ] {
            assert!(said.contains(part), "{said:?} does not say {part:?}");
        }
        cluster.down(2).await;
        for i in 0..2 {
            let agreement = cluster.replica(i).agreement();
            assert!(agreement.differences > 0, "{agreement:?}");
            assert!(!agreement.members[&3].equal, "{agreement:?}");
            assert!(
                agreement
                    .members
                    .iter()
                    .all(|(id, compared)| compared.equal || *id == 3),
                "{agreement:?}"
            );
        }
        // The others continue, without an election if the third node led. An election would take
        // longer than the deadline of the command.
        let began = Instant::now();
        cluster.commit(0, failure("touched")).await;
        assert_within("the next command", began.elapsed(), Duration::from_secs(3));
        stays_away(&mut cluster, 2).await;
        // Follow the advice: replace the node.
        cluster.remove(0, 3).await;
        let new = cluster.join().await;
        cluster.replica(new).linearize(soon()).await.unwrap();
        cluster.promote(0, new as u64 + 1).await;
        let (_, hashes) = cluster.settle().await;
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:x?}");
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_difference_in_an_unused_circuit_is_detected() {
    let mut cluster = undecided().await;
    let third = cluster.replica(2).clone();
    // No entry touched the circuit, so the rolling hashes are equal.
    let (_, hashes) = cluster.settle().await;
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:x?}");
    cluster.up(1).await.unwrap();
    let said = fails(&third).await;
    assert!(
        said.contains("node 3 differs from the majority: its hash of the whole state"),
        "{said}"
    );
    cluster.down(2).await;
    stays_away(&mut cluster, 2).await;
    cluster.commit(0, failure("touched")).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_differing_nodes_stay_until_the_third_decides() {
    let mut cluster = undecided().await;
    let third = cluster.replica(2).clone();
    cluster.commit(0, failure("touched")).await;
    let differs = |replica: &Replica, id: u64| {
        let agreement = replica.agreement();
        agreement.members.get(&id).is_some_and(|compared| !compared.equal) && agreement.differences >= 3
    };
    let deadline = soon();
    while !(differs(cluster.replica(0), 3) && differs(&third, 1)) {
        assert!(Instant::now() < deadline, "{:?}", third.agreement());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for replica in [cluster.replica(0), &third] {
        let stays = tokio::time::timeout(3 * INTERVAL, replica.failed()).await;
        assert!(stays.is_err(), "{stays:?}");
    }
    // Both still accept commands.
    cluster.commit(0, failure("other")).await;
    cluster.up(1).await.unwrap();
    fails(&third).await;
    for i in 0..2 {
        assert!(
            tokio::time::timeout(3 * INTERVAL, cluster.replica(i).failed())
                .await
                .is_err()
        );
    }
    cluster.stop().await;
}

/// A learner does not receive the entry that removes it, and neither does a member that is down.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_learner_ends_and_so_does_a_member_that_was_away() {
    let mut cluster = Cluster::start_comparing(3, 1000, 1000, INTERVAL).await;
    let learner = cluster.join().await;
    cluster.replica(learner).linearize(soon()).await.unwrap();
    cluster.down(1).await;
    for i in [learner, 1] {
        cluster.remove(0, i as u64 + 1).await;
    }
    cluster.up(1).await.unwrap();
    for i in [learner, 1] {
        let said = fails(cluster.replica(i)).await;
        assert!(said.contains("this node was removed from the cluster"), "{said}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn load_restarts_snapshots_and_membership_changes_cause_no_differences() {
    let interval = Duration::from_millis(100);
    let mut cluster = Cluster::prepare(3);
    (cluster.snapshot_every, cluster.keep_entries) = size((40, 10), (200, 50));
    cluster.compare_interval = interval;
    cluster.election_timeout = ElectionTimeout::Short;
    cluster.up_all().await;
    let (busy, written) = (Arc::new(AtomicBool::new(true)), Arc::new(AtomicU64::new(0)));
    let load = {
        let (replica, busy, written) = (cluster.replica(0).clone(), busy.clone(), written.clone());
        tokio::spawn(async move {
            let mut n = 0;
            while busy.load(Ordering::Relaxed) {
                n += 1;
                let name = format!("circuit-{}", n % 50);
                let commands = vec![register(&name, Policy::default()), failure(&name)];
                // A command that a removed leader does not answer must not hold up the load.
                let deadline = Instant::now() + Duration::from_secs(5);
                let done = replica.propose_all(commands, deadline).await;
                written.fetch_add(
                    done.iter().filter(|done| done.is_ok()).count() as u64,
                    Ordering::Relaxed,
                );
                if let Some(pause) = size(Some(Duration::from_millis(20)), None) {
                    tokio::time::sleep(pause).await;
                }
            }
        })
    };
    let pause = || tokio::time::sleep(4 * interval);
    let no_alarm = |cluster: &Cluster| {
        for replica in cluster.replicas.iter().flatten() {
            let agreement = replica.agreement();
            assert_eq!(
                agreement.differences,
                0,
                "node {}: {agreement:?}",
                replica.node_id()
            );
        }
    };
    // Restart members, including the leader.
    for i in [1, 2] {
        pause().await;
        cluster.down(i).await;
        pause().await;
        no_alarm(&cluster);
        cluster.up(i).await.unwrap();
        cluster.replica(i).linearize(soon()).await.unwrap();
        if i == 1 {
            cluster.transfer_leader(0, 3).await;
        }
    }
    // Stop a learner until the entries that it needs are purged.
    let learner = cluster.join().await;
    cluster.replica(learner).linearize(soon()).await.unwrap();
    pause().await;
    cluster.down(learner).await;
    let gone = cluster.replica(0).status().last_log_index;
    let deadline = soon();
    while cluster.replica(cluster.leader().await).status().purged_index <= gone {
        assert!(Instant::now() < deadline, "the log is not purged");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.up(learner).await.unwrap();
    cluster.replica(learner).linearize(soon()).await.unwrap();
    // Change the membership under load.
    cluster.promote(0, learner as u64 + 1).await;
    pause().await;
    cluster.remove(0, 2).await;
    cluster.down(1).await;
    pause().await;
    // A busy machine needs longer for the load, so only a standstill fails.
    let commands = || written.load(Ordering::Relaxed);
    for count in 0..=size(150, 300) {
        until(&format!("more than {count} commands"), || commands() > count).await;
    }
    busy.store(false, Ordering::Relaxed);
    load.await.unwrap();
    // Check that each node has compared both hashes with each other node.
    let deadline = soon();
    let (index, _) = cluster.settle().await;
    for i in [0, 2, learner] {
        let others: Vec<u64> = [1, 3, 4].into_iter().filter(|id| *id != i as u64 + 1).collect();
        loop {
            let agreement = cluster.replica(i).agreement();
            let equal = |id: &u64| matches!(agreement.members.get(id), Some(Compared { equal: true, index: at }) if *at >= index);
            if others.iter().all(equal) && agreement.content_index > gone {
                break;
            }
            assert!(Instant::now() < deadline, "node {}: {agreement:?}", i + 1);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    no_alarm(&cluster);
    cluster.stop().await;
}
