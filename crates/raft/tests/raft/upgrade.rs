//! The cluster's feature level: the first one, upgrades, and new nodes. Some members simulate an
//! older version here. `scripts/faults upgrade` runs the real one.

use std::time::Duration;

use brama_core::command::bulk::{Bulk, BulkAction};
use brama_core::command::{Configure, PutProfile, RemoveProfile, SetMode};
use brama_core::layers::profile::Profile;
use brama_core::policy::Policy;
use brama_core::selector::Selector;
use brama_core::status::mode::Mode;
use brama_core::{Command, FeatureLevel, Machine};
use brama_raft::{AdminError, ProposeError};
use tokio::time::Instant;

use crate::common::{Cluster, name, register, soon, when_ready};

const OLD: FeatureLevel = FeatureLevel::FIRST;
const NEW: FeatureLevel = FeatureLevel::NEWEST;

fn levels(cluster: &Cluster) -> Vec<FeatureLevel> {
    let replicas = cluster.replicas.iter().flatten();
    replicas
        .map(|replica| replica.read(Machine::feature_level))
        .collect()
}

/// The errors of an upgrade, requested at each node.
async fn refusals(cluster: &Cluster) -> Vec<String> {
    let mut said = Vec::new();
    for replica in cluster.replicas.iter().flatten() {
        match when_ready(|| replica.upgrade(soon())).await {
            Err(AdminError::Refused(text)) => said.push(text),
            other => panic!("{other:?}"),
        }
    }
    said
}

/// Raises the feature level, as soon as all members have started.
async fn upgrade(cluster: &Cluster) {
    let deadline = soon();
    let level = loop {
        match cluster.replica(2).upgrade(soon()).await {
            Ok(level) => break level,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    assert_eq!(level, NEW);
}

/// Proposes a command that fails when it is applied. The first level hashes it in another way.
async fn refuse_something(cluster: &Cluster) {
    let leader = cluster.replica(cluster.leader().await);
    let open = Command::Open {
        name: name("nobody"),
        expiry: None,
        reason: None,
        caller: Default::default(),
    };
    leader.propose(open, soon()).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_has_the_newest_level() {
    let cluster = Cluster::start().await;
    cluster.settle().await;
    assert_eq!(levels(&cluster), [NEW; 3]);
    let level = when_ready(|| cluster.replica(1).upgrade(soon())).await;
    assert_eq!(level.unwrap(), NEW, "the level does not change");
    cluster.stop().await;
}

/// The level of a new cluster whose third member has this one, and is away for some seconds after
/// the creator has greeted it.
async fn level_with_a_slow_member(level: FeatureLevel) -> Vec<FeatureLevel> {
    let mut cluster = Cluster::prepare(3);
    cluster.feature_levels[2] = level;
    for i in [2, 1, 0] {
        cluster.up(i).await.unwrap();
    }
    // The creator stores the cluster's id after the greetings, and before the first election.
    let deadline = soon();
    while !brama_raft::has_cluster(&cluster.data_dir(0)) {
        assert!(Instant::now() < deadline, "no cluster is created");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    cluster.down(2).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    cluster.up(2).await.unwrap();
    cluster.leader().await;
    cluster.settle().await;
    let found = levels(&cluster);
    cluster.stop().await;
    found
}

#[tokio::test]
async fn a_new_cluster_waits_for_the_level_of_a_slow_member() {
    assert_eq!(level_with_a_slow_member(NEW).await, [NEW; 3]);
}

#[tokio::test]
async fn a_slow_member_of_the_last_release_lowers_the_level_to_its_own() {
    let level = FeatureLevel::THIRTEENTH;
    assert_eq!(level_with_a_slow_member(level).await, [level; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_an_older_member_cannot_be_upgraded() {
    let mut cluster = Cluster::prepare(3);
    cluster.feature_levels[2] = OLD;
    cluster.up_all().await;
    cluster.settle().await;
    assert_eq!(levels(&cluster), [OLD; 3]);
    refuse_something(&cluster).await;
    for text in refusals(&cluster).await {
        assert!(text.contains("node 3 supports feature levels up to 1"), "{text}");
        assert!(text.contains(FeatureLevel::NEWEST.release()), "{text}");
    }
    cluster.down(2).await;
    for text in refusals(&cluster).await {
        assert!(text.contains("the feature level of node 3 is unknown"), "{text}");
    }
    cluster.feature_levels[2] = NEW;
    cluster.up(2).await.unwrap();
    upgrade(&cluster).await;
    refuse_something(&cluster).await;
    let (_, hashes) = cluster.settle().await;
    assert_eq!(levels(&cluster), [NEW; 3]);
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");

    // The level is the same after a restart, and on a node that receives the whole log.
    cluster.down_all().await;
    cluster.up_all().await;
    cluster.commit(0, register("later", Policy::default())).await;
    cluster.settle().await;
    assert_eq!(levels(&cluster), [NEW; 3]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn options_of_the_third_level_are_refused_until_the_cluster_has_it() {
    let mut cluster = Cluster::prepare(3);
    cluster.feature_levels[2] = FeatureLevel::SECOND;
    cluster.up_all().await;
    cluster.settle().await;
    assert_eq!(levels(&cluster), [FeatureLevel::SECOND; 3]);
    let with_rate = || register("rates", Policy::new().failure_rate_threshold(0.5));
    for replica in cluster.replicas.iter().flatten() {
        match replica.propose(with_rate(), soon()).await {
            Err(ProposeError::Refused(refusal)) => {
                let text = refusal.to_string();
                assert!(
                    text.contains("needs feature level 3, and the cluster has 2"),
                    "{text}"
                );
            }
            other => panic!("{other:?}"),
        }
    }
    cluster.down(2).await;
    cluster.feature_levels[2] = NEW;
    cluster.up(2).await.unwrap();
    upgrade(&cluster).await;
    // Followers may not have applied the upgrade yet. They must not refuse the option.
    for (i, replica) in cluster.replicas.iter().flatten().enumerate() {
        let policy = Policy::new().failure_rate_threshold(0.5);
        let register = register(&format!("rates-{i}"), policy);
        replica.propose(register, soon()).await.unwrap();
    }
    let (_, hashes) = cluster.settle().await;
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    cluster.stop().await;
}

/// Commands that need the fourth level.
fn controls() -> [Command; 5] {
    let shop = || Selector {
        scope: Some("shop".into()),
        ..Selector::default()
    };
    [
        Command::SetMode(Box::new(SetMode {
            name: name("payments"),
            mode: Mode::ForcedOpen,
            duration_ms: None,
            reason: None,
            caller: Default::default(),
        })),
        Command::Bulk(Box::new(Bulk {
            id: 7,
            selector: shop(),
            action: BulkAction::Reset,
            reason: None,
            caller: Default::default(),
            manual_only: false,
        })),
        Command::PutProfile(Box::new(PutProfile {
            name: "slow".into(),
            profile: Profile {
                bindings: vec![shop()],
                ..Profile::default()
            },
            if_revision: None,
            caller: Default::default(),
        })),
        Command::RemoveProfile(Box::new(RemoveProfile {
            name: "fast".into(),
            if_revision: None,
            caller: Default::default(),
        })),
        Command::Configure(Box::new(Configure {
            name: Some(name("payments")),
            set: Policy::new().max_attempts(7),
            if_revision: Some(0),
            ..Configure::default()
        })),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn modes_profiles_and_bulk_commands_are_refused_until_the_cluster_has_the_fourth_level() {
    let mut cluster = Cluster::prepare(3);
    cluster.feature_levels[2] = FeatureLevel::THIRD;
    cluster.up_all().await;
    cluster.settle().await;
    assert_eq!(levels(&cluster), [FeatureLevel::THIRD; 3]);
    let payments = register("payments", Policy::default());
    cluster.replica(0).propose(payments, soon()).await.unwrap();
    for replica in cluster.replicas.iter().flatten() {
        for command in controls() {
            match replica.propose(command, soon()).await {
                Err(ProposeError::Refused(refusal)) => {
                    let text = refusal.to_string();
                    let expected =
                        "needs feature level 4, and the cluster has 3: run `brama cluster upgrade`";
                    assert!(text.contains(expected), "{text}");
                }
                other => panic!("{other:?}"),
            }
        }
    }
    cluster.down(2).await;
    cluster.feature_levels[2] = NEW;
    cluster.up(2).await.unwrap();
    upgrade(&cluster).await;
    for (i, command) in controls().into_iter().enumerate() {
        cluster.replica(i % 3).propose(command, soon()).await.unwrap();
    }
    let (_, hashes) = cluster.settle().await;
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_does_not_support_the_clusters_level_cannot_join() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let joining = cluster.join_as(OLD).await;
    let options = cluster.options(joining, cluster.origin());
    let added = cluster.add_learner(leader, 4, &options.peer_address, "").await;
    match added {
        Err(AdminError::Refused(text)) => {
            let start = format!("start {}", FeatureLevel::NEWEST.release());
            assert!(text.contains(&start), "{text}");
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(cluster.replica(leader).status().members.len(), 3);
    cluster.down(joining).await;
    cluster.stop().await;
}

/// A program can start together with its cluster, before there is a leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_accepts_new_options_from_the_start() {
    let mut cluster = Cluster::prepare(3);
    for i in 0..3 {
        cluster.up(i).await.unwrap();
    }
    let policy = Policy::new().failure_rate_threshold(0.5);
    let registered = cluster.replica(0).propose(register("payments", policy), soon());
    registered.await.unwrap();
    cluster.stop().await;
}
