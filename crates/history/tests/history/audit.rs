//! Who changed what, whatever the traffic is.

use std::fs;
use std::time::{Duration, Instant};

use brama_core::Command;
use brama_core::access::{Credential, Rights, Role};
use brama_core::command::CreateToken;
use brama_core::policy::{Expiry, Policy};
use brama_core::report::Outcome::{Failure, Success};
use brama_history::{AuditQuery, History};
use brama_proto::v1::{self, EventType as Type};

use crate::cluster::{Cluster, KEEP, START, copy, name, open};

pub(crate) fn query(cluster: &Cluster) -> AuditQuery {
    AuditQuery {
        from: START,
        to: cluster.now,
        before_revision: u64::MAX,
        max_events: 1000,
        rights: Rights::ALL,
        cluster_only: false,
        incidents: None,
    }
}

/// The events of all pages, in their order. No page has the time for a second day.
pub(crate) fn audit(node: &History, mut query: AuditQuery) -> Vec<v1::Event> {
    let mut events = Vec::new();
    while query.before_revision > 0 {
        let page = node.audit(&query, Instant::now()).unwrap().audit;
        assert!(page.next_before_revision() < query.before_revision);
        query.before_revision = page.next_before_revision();
        events.splice(..0, page.into_events());
    }
    events
}

fn types(events: &[v1::Event]) -> Vec<Type> {
    events.iter().map(v1::Event::r#type).collect()
}

fn create_token(cluster: &mut Cluster, number: u8) {
    cluster.apply(Command::CreateToken(Box::new(CreateToken {
        name: format!("token{number}").into(),
        credential: Credential::Secret([number; 32]),
        rights: Rights::ALL,
        caller: Default::default(),
    })));
}

fn open_by_hand(cluster: &mut Cluster) {
    cluster.apply(Command::Open {
        name: name("a"),
        expiry: Some(Expiry::Ms(1)),
        reason: None,
        caller: Default::default(),
    });
}

#[test]
fn minutes_keep_the_changes_of_a_flapping_circuit_and_of_many_tokens() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [node, new] = folders.each_ref().map(|folder| open(folder.path()));
    let mut cluster = Cluster::new(10_000);
    cluster.register(
        "a",
        &Policy {
            max_attempts: Some(1),
            expiry: Some(Expiry::Ms(1)),
            ..Policy::default()
        },
    );
    for number in 0..80 {
        cluster.report("a", &[Failure]);
        cluster.pass(10);
        create_token(&mut cluster, number);
    }
    // Before and after midnight.
    for _ in 0..2 {
        open_by_hand(&mut cluster);
        cluster.pass(3_600_000);
    }
    cluster.report("a", &[Success]);
    cluster.record(&node);
    copy(&node, &new, cluster.now);
    let expected = [vec![Type::TokenCreated; 80], vec![Type::CircuitOpened; 2]].concat();
    for node in [&node, &new] {
        for max_events in [1, 7, 82, 1000] {
            assert_eq!(
                types(&audit(
                    node,
                    AuditQuery {
                        max_events,
                        ..query(&cluster)
                    }
                )),
                expected
            );
        }
        let rights = Rights {
            role: Role::Operate,
            ..Rights::ALL
        };
        assert_eq!(
            types(&audit(
                node,
                AuditQuery {
                    rights,
                    ..query(&cluster)
                }
            )),
            expected[80..]
        );
        for (scope, count) in [("", 2), ("shop*", 0)] {
            let rights = Rights {
                scopes: vec![scope.into()],
                ..Rights::ALL
            };
            assert_eq!(
                audit(
                    node,
                    AuditQuery {
                        rights,
                        ..query(&cluster)
                    }
                )
                .len(),
                count
            );
        }
        assert_eq!(
            audit(
                node,
                AuditQuery {
                    cluster_only: true,
                    ..query(&cluster)
                }
            )
            .len(),
            80
        );
        assert_eq!(
            audit(
                node,
                AuditQuery {
                    from: START.plus_ms(60_000),
                    ..query(&cluster)
                }
            )
            .len(),
            1
        );
        assert!(!types(&cluster.timeline(node, "a").events).contains(&Type::TokenCreated));
    }
}

#[test]
fn changes_outlast_a_burst_the_size_limit_and_a_cut_file_but_not_their_time() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(50);
    cluster.register("a", &Policy::default());
    for number in 0..2 {
        let node = open(folder.path());
        create_token(&mut cluster, number);
        open_by_hand(&mut cluster);
        cluster.pass(10);
        (0..200).for_each(|_| cluster.report("a", &[Success]));
        cluster.record(&node);
        let file = folder.path().join("audit/2026-12-17");
        fs::write(&file, fs::read_to_string(&file).unwrap() + "\nhalf+a+line").unwrap();
    }
    let node = open(folder.path());
    cluster.pass(3_600_000);
    node.maintain(cluster.now, KEEP, 0);
    assert_eq!(
        types(&audit(&node, query(&cluster))),
        [Type::TokenCreated, Type::CircuitOpened].repeat(2)
    );
    node.maintain(cluster.now, Duration::from_secs(60), u64::MAX);
    assert_eq!(audit(&node, query(&cluster)), []);
}
