//! Clusters in one process, with real disks and sockets: elections, forwarding, restarts,
//! snapshots, membership changes.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use brama_core::command::reply::Reply;
use brama_core::command::{ReportBatch, ReportItem, SessionStamp};
use brama_core::policy::{Expiry, Policy};
use brama_core::{Command, Summary};
use brama_raft::{AdminError, ProposeError, ReadError, Replica, Role, TimeSource};

use crate::common::{Cluster, assert_within, fails, name, register, size, soon, until};

fn failure(identifier: &str, session: u128, sequence: u64) -> Command {
    Command::Report(ReportBatch {
        session: Some(SessionStamp {
            id: session,
            sequence,
        }),
        items: vec![ReportItem::new(
            name(identifier),
            Summary::of(brama_core::report::Outcome::Failure),
        )],
        ..ReportBatch::default()
    })
}

fn failures(replica: &Replica, identifier: &str) -> u64 {
    replica.read(|machine| {
        machine
            .status(&name(identifier))
            .map_or(0, |status| status.totals.failures)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_accept_commands_and_have_the_same_state() {
    let cluster = Cluster::start().await;
    for i in 0..3 {
        let (reply, applied) = cluster
            .replica(i)
            .propose(register(&format!("circuit-{i}"), Policy::default()), soon())
            .await
            .unwrap();
        assert!(
            matches!(reply, Reply::Registered { created: true, .. }),
            "{reply:?}"
        );
        // The revision of a write is visible on all nodes.
        let other = cluster.replica((i + 1) % 3);
        other.wait_for_revision(applied.revision, soon()).await.unwrap();
        assert!(other.read(|machine| machine.status(&name(&format!("circuit-{i}"))).is_some()));
        assert!(applied.index > 0);
    }
    for i in 0..3 {
        cluster.replica(i).linearize(soon()).await.unwrap();
        assert_eq!(cluster.replica(i).read(|machine| machine.circuit_count()), 3);
    }
    let (_, hashes) = cluster.settle().await;
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:x?}");
    assert!((0..3).all(|i| cluster.replica(i).cluster_id() == cluster.replica(0).cluster_id()));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_commands_share_entries_and_each_gets_its_own_reply() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let before = cluster.replica(leader).status().last_log_index;
    let proposals = (0..600).map(|i| {
        let replica = cluster.replica(i % 3).clone();
        async move {
            replica
                .propose(register(&format!("c{i}"), Policy::default()), soon())
                .await
                .unwrap()
                .0
        }
    });
    for (i, reply) in futures::future::join_all(proposals).await.into_iter().enumerate() {
        let Reply::Registered {
            created: true,
            circuit,
            ..
        } = reply
        else {
            panic!("{reply:?}")
        };
        assert_eq!(circuit.name, name(&format!("c{i}")));
    }
    let entries = cluster.replica(leader).status().last_log_index - before;
    assert!(entries < 300, "600 concurrent commands took {entries} entries");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_repeated_through_every_node_counts_once() {
    let cluster = Cluster::start().await;
    cluster
        .replica(0)
        .propose(register("a", Policy::default()), soon())
        .await
        .unwrap();
    let mut answers = Vec::new();
    for i in [0, 1, 2, 0, 1, 2] {
        answers.push(
            cluster
                .replica(i)
                .propose(failure("a", 7, 1), soon())
                .await
                .unwrap()
                .0,
        );
    }
    assert!(answers.iter().all(|answer| *answer == answers[0]), "{answers:?}");
    cluster.replica(2).linearize(soon()).await.unwrap();
    assert_eq!(failures(cluster.replica(2), "a"), 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_cluster_continues_with_its_state() {
    let mut cluster = Cluster::start().await;
    cluster
        .replica(0)
        .propose(register("a", Policy::default()), soon())
        .await
        .unwrap();
    for sequence in 1..=3 {
        cluster
            .replica(1)
            .propose(failure("a", 1, sequence), soon())
            .await
            .unwrap();
    }
    let id = cluster.replica(0).cluster_id();
    cluster.down_all().await;
    cluster.up_all().await;
    for i in 0..3 {
        cluster.replica(i).recovered(soon()).await.unwrap();
        cluster.replica(i).linearize(soon()).await.unwrap();
        assert_eq!(failures(cluster.replica(i), "a"), 3);
        assert_eq!(cluster.replica(i).cluster_id(), id);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_far_behind_gets_a_snapshot() {
    let mut cluster = Cluster::start_with(3, 50, 10).await;
    cluster
        .replica(0)
        .propose(register("a", Policy::default()), soon())
        .await
        .unwrap();
    let away = (cluster.leader().await + 1) % 3;
    cluster.down(away).await;
    let there = (away + 1) % 3;
    for sequence in 1..=200 {
        cluster
            .replica(there)
            .propose(failure("a", 1, sequence), soon())
            .await
            .unwrap();
    }
    until("the log is purged", || {
        cluster.replica(there).status().purged_index > 0
    })
    .await;
    cluster.up(away).await.unwrap();
    cluster.replica(away).linearize(soon()).await.unwrap();
    assert_eq!(failures(cluster.replica(away), "a"), 200);
    // The snapshot contains the sessions, so the newest batch is still known.
    let (first, _) = cluster
        .replica(there)
        .propose(failure("a", 1, 200), soon())
        .await
        .unwrap();
    let (again, _) = cluster
        .replica(away)
        .propose(failure("a", 1, 200), soon())
        .await
        .unwrap();
    assert_eq!(first, again);
    let (_, hashes) = cluster.settle().await;
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:x?}");
    // A restart from that snapshot has the same state.
    cluster.down(away).await;
    cluster.up(away).await.unwrap();
    cluster.replica(away).linearize(soon()).await.unwrap();
    assert_eq!(failures(cluster.replica(away), "a"), 200);
    cluster.stop().await;
}

/// An election would take longer than the deadlines of the commands.
#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_is_immediate_and_a_stopping_leader_hands_over() {
    let mut cluster = Cluster::start().await;
    let first = cluster.leader().await;
    let to = (first + 1) % 3;
    let began = tokio::time::Instant::now();
    // Asks a node that does not lead.
    let leader = cluster.transfer_leader((first + 2) % 3, to as u64 + 1).await;
    assert_eq!(leader, to as u64 + 1);
    cluster.commit(first, register("a", Policy::default())).await;
    assert_within("the transfer", began.elapsed(), Duration::from_millis(450));
    let began = tokio::time::Instant::now();
    cluster.down(to).await;
    cluster.commit(first, register("b", Policy::default())).await;
    assert_within("the hand-over", began.elapsed(), Duration::from_secs(2));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_is_promoted_and_replaces_another() {
    let mut cluster = Cluster::start_comparing(3, 10_000, 1000, Duration::from_millis(300)).await;
    cluster
        .replica(0)
        .propose(register("a", Policy::default()), soon())
        .await
        .unwrap();
    let new = cluster.join().await;
    cluster.replica(new).linearize(soon()).await.unwrap();
    assert_eq!(cluster.replica(new).read(|machine| machine.circuit_count()), 1);
    cluster.promote(1, 4).await;
    cluster.remove(2, 1).await;
    // The removed node receives the entry that removes it, or learns of it in a comparison.
    let message = fails(cluster.replica(0)).await;
    assert!(message.contains("removed"), "{message}");
    cluster.down(0).await;
    cluster.commit(new, register("b", Policy::default())).await;
    cluster.replica(new).linearize(soon()).await.unwrap();
    let members = cluster.replica(new).status().members;
    let voters: Vec<_> = members
        .iter()
        .filter(|member| member.voter)
        .map(|member| member.node_id)
        .collect();
    assert_eq!(voters, [2, 3, 4]);
    // The id cannot be used again.
    let again = cluster
        .replica(1)
        .add_learner(1, "127.0.0.1:1".into(), String::new(), soon())
        .await;
    assert!(matches!(again, Err(AdminError::Refused(_))), "{again:?}");
    cluster.stop().await;
}

/// Clients that ask the removed node can continue with another one at once.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_leader_rejects_requests_at_once() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let other = (leader + 1) % 3;
    let removed = cluster.replica(leader).clone();
    let asking = async {
        for n in 0.. {
            let command = register(&format!("circuit-{n}"), Policy::default());
            if let Err(error) = removed.propose(command, soon()).await {
                assert!(matches!(error, ProposeError::Stopping), "{error}");
                break;
            }
        }
    };
    let removing = async {
        cluster.remove(other, leader as u64 + 1).await;
        fails(&removed).await;
    };
    // A command that is in the log when the leader steps down gets no response until the node
    // stops. So the test does not wait for the last one.
    tokio::select! {
        () = async { asking.await; std::future::pending().await } => {}
        () = removing => {}
    }
    let began = tokio::time::Instant::now();
    let late = removed.propose(register("late", Policy::default()), soon()).await;
    assert!(matches!(late, Err(ProposeError::Stopping)), "{late:?}");
    // Also on a busy machine, this limit is shorter than the deadline.
    assert_within("the error", began.elapsed(), Duration::from_secs(2));
    let read = removed.linearize(soon()).await;
    assert!(matches!(read, Err(ReadError::Stopping)), "{read:?}");
    cluster.stop().await;
}

/// Without a pause, the leader would log 15,000 lines a second, and use half of a core.
#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_node_is_tried_a_few_times_a_second() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let away = (leader + 1) % 3;
    cluster.down(away).await;
    // Counts the connections to the address of the stopped node.
    let listener = tokio::net::TcpListener::bind(cluster.options(away, cluster.origin()).peer_listen)
        .await
        .unwrap();
    let attempts = AtomicU32::new(0);
    let counting = async {
        loop {
            let _ = listener.accept().await.unwrap();
            attempts.fetch_add(1, Ordering::Relaxed);
        }
    };
    let writing = async {
        for n in 0..20 {
            let command = register(&format!("circuit-{n}"), Policy::default());
            cluster.replica(leader).propose(command, soon()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let began = tokio::time::Instant::now();
    tokio::select! {
        () = counting => {}
        () = writing => {}
    }
    let (attempts, seconds) = (attempts.into_inner(), began.elapsed().as_secs() as u32);
    assert!(
        (1..150 * seconds).contains(&attempts),
        "{attempts} attempts in {seconds} s"
    );
}

/// A node that had been leader must not retry without a pause.
#[tokio::test(flavor = "multi_thread")]
async fn a_caller_without_a_leader_retries_a_few_times_a_second() {
    let mut cluster = Cluster::start_with_elections().await;
    let led = cluster.leader().await;
    cluster.replica(led).transfer_leader(None, soon()).await.unwrap();
    for other in (0..3).filter(|other| *other != led) {
        cluster.down(other).await;
    }
    // Without a majority, it can no longer lead.
    let replica = cluster.replica(led);
    until("it steps down", || replica.status().role != Role::Leader).await;
    let asked = || {
        let forwarded = replica.stats().forwarded;
        forwarded.iter().map(|(_, _, count)| count).sum::<u64>()
    };
    let before = asked();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(1);
    let answer = replica.propose(failure("a", 1, 1), deadline).await;
    assert!(answer.is_err(), "{answer:?}");
    let attempts = asked() - before;
    assert!((1..100).contains(&attempts), "{attempts} attempts in a second");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_its_data_fails_with_advice() {
    for wiped in 0..2 {
        let mut cluster = Cluster::start().await;
        cluster
            .replica(0)
            .propose(register("a", Policy::default()), soon())
            .await
            .unwrap();
        cluster.down(wiped).await;
        std::fs::remove_dir_all(cluster.data_dir(wiped)).unwrap();
        cluster.up(wiped).await.unwrap();
        let message = fails(cluster.replica(wiped)).await;
        assert!(
            message.contains("new id") && message.contains("cluster remove"),
            "{message}"
        );
        // The others continue.
        cluster.commit(2, register("b", Policy::default())).await;
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_ignore_jumps_of_the_wall_clocks() {
    let cluster = Cluster::start().await;
    let policy = Policy {
        max_attempts: Some(1),
        expiry: Some(Expiry::Ms(2000)),
        ..Default::default()
    };
    cluster
        .replica(0)
        .propose(register("a", policy), soon())
        .await
        .unwrap();
    cluster.clocks[0].jump(3_600_000);
    cluster.clocks[1].jump(-3_600_000);
    cluster.clocks[2].jump(86_400_000);
    let reported = tokio::time::Instant::now();
    cluster
        .replica(0)
        .propose(failure("a", 1, 1), soon())
        .await
        .unwrap();
    let opened = tokio::time::Instant::now();
    let leader = cluster.replica(cluster.leader().await).clone();
    let due = leader
        .read(|machine| machine.next_due())
        .expect("a timer should be set");
    until("the timer is due", || leader.until(due).is_zero()).await;
    // Cluster time has a resolution of one millisecond.
    let (at_most, at_least) = (reported.elapsed(), opened.elapsed());
    assert!(at_most >= Duration::from_millis(1990), "{at_most:?}");
    assert_within("the timer", at_least, Duration::from_secs(3));
    cluster.stop().await;
}

/// All nodes are down for ten seconds, in which their wall clocks also jump.
///
/// Cluster time may continue some milliseconds late, which is longer than a real restart takes.
async fn time_continues_after_a_restart(cluster: &mut Cluster, jumps_ms: [i64; 3]) {
    let before = cluster.replica(0).now();
    cluster.down_all().await;
    for (clock, jump_ms) in cluster.clocks.iter().zip(jumps_ms) {
        clock.jump(10_000 + jump_ms);
    }
    cluster.up_all().await;
    let passed = cluster.replica(cluster.leader().await).now().since(before);
    assert!((9..60).contains(&passed.as_secs()), "time advanced by {passed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_wrong_wall_clock_ends_no_timer_early_after_a_restart_of_the_cluster() {
    let mut cluster = Cluster::start().await;
    let policy = Policy {
        max_attempts: Some(1),
        expiry: Some(Expiry::Ms(600_000)),
        ..Default::default()
    };
    cluster
        .replica(0)
        .propose(register("a", policy), soon())
        .await
        .unwrap();
    cluster
        .replica(0)
        .propose(failure("a", 1, 1), soon())
        .await
        .unwrap();
    cluster.replica(0).linearize(soon()).await.unwrap();
    time_continues_after_a_restart(&mut cluster, [0, 86_400_000, 0]).await;
    cluster.stop().await;
}

/// If cluster time differs from the wall clocks, it continues with the stored difference.
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_cluster_continues_its_time_if_all_wall_clocks_are_ahead() {
    let mut cluster = Cluster::start().await;
    for clock in &cluster.clocks {
        clock.jump(3_600_000);
    }
    // A follower's clock is behind by the delay of an entry, so each node has its own difference.
    let is_stored = |i: usize| {
        let text = std::fs::read_to_string(cluster.data_dir(i).join("clock.json")).unwrap_or_default();
        let file: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        let now = cluster.replica(i).now().as_micros() as i64;
        let ahead = now - cluster.clocks[i].wall().as_micros() as i64;
        // A node tolerates 10 ms, and these wall clocks count whole milliseconds.
        let stored = file["ahead_of_wall_us"].as_i64();
        stored.is_some_and(|stored| {
            stored.abs_diff(ahead) <= 12_000 && stored.abs_diff(-3_600_000_000) < 1_000_000
        })
    };
    until("the difference is stored", || (0..3).all(is_stored)).await;
    time_continues_after_a_restart(&mut cluster, [0; 3]).await;
    cluster.stop().await;
}

/// Its heartbeats would prevent other nodes from electing a leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_responses_steps_down() {
    let mut cluster = Cluster::start_with_elections().await;
    let led = cluster.leader().await;
    let term = cluster.replica(led).status().term;
    for i in (0..3).filter(|i| *i != led) {
        cluster.down(i).await;
    }
    until("it steps down", || {
        cluster.replica(led).status().role != Role::Leader
    })
    .await;
    for i in (0..3).filter(|i| *i != led) {
        cluster.up(i).await.unwrap();
    }
    cluster.commit(led, register("a", Policy::default())).await;
    assert!(cluster.replica(led).status().term > term);
    cluster.stop().await;
}

/// Entries may be large, and a restart has to apply all of them after the snapshot.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_log_triggers_a_snapshot_even_with_few_entries() {
    let members = size(1, 3);
    let cluster = Cluster::start_with(members, 1_000_000, 10).await;
    let item = ReportItem::new(
        name(&"x".repeat(255)),
        Summary::of(brama_core::report::Outcome::Failure),
    );
    let large = Command::Report(ReportBatch {
        items: vec![item; 1000],
        ..ReportBatch::default()
    });
    // 16 MiB are about 60 of these entries.
    for _ in 0..70 {
        cluster.replica(0).propose(large.clone(), soon()).await.unwrap();
    }
    for i in 0..members {
        let snapshot = || cluster.replica(i).status().snapshot_index;
        until("a snapshot is taken", || snapshot() > 0).await;
        assert!((50..200).contains(&snapshot()), "{} entries", snapshot());
    }
    cluster.stop().await;
}
