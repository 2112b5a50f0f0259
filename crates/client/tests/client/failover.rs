//! Clients when connections break and nodes stop.

use std::time::{Duration, Instant};

use crate::support::{Cluster, fragile, within};
use brama_client::{
    Client, ClientEvent, Error, EventKind, From, Item, Outcome, Policy, ReportError, StateName, Subscription,
    WatchItem,
};
use brama_harness::size::size;
use brama_harness::speed::assert_within;
use futures::StreamExt;

/// A client of node 1 without a watch, whose messages could be lost instead of a response. For
/// that, another client registers the circuit.
async fn client_without_watch(cluster: &Cluster) -> Client {
    let other = cluster.direct_client();
    other.circuit("payment_api").register(patient()).await.unwrap();
    cluster.client(0)
}

fn patient() -> Policy {
    Policy {
        max_attempts: Some(1_000_000),
        ..Policy::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_with_a_lost_response_is_sent_again_and_counts_once() {
    let cluster = Cluster::of_three().await;
    let client = client_without_watch(&cluster).await;
    let circuit = client.circuit("payment_api");
    let mut session = client.session();
    let mut lost = 0;
    let rounds: u32 = size(8, 30);
    for round in 1..=rounds {
        for i in 0..3 {
            cluster.link(i).lose_a_response();
        }
        let item = Item::of(circuit.name().clone(), Outcome::Failure);
        let reply = session.report(vec![item]).await.unwrap();
        let brama_client::ItemReply::Counted {
            failure_count, late, ..
        } = reply.items[0]
        else {
            panic!("{reply:?}");
        };
        assert_eq!((failure_count, late), (round, false), "the first reply");
        lost += (0..3).filter(|i| cluster.link(*i).has_lost_a_response()).count();
    }
    assert!(lost >= rounds as usize, "only {lost} responses were lost");
    assert_eq!(circuit.status().await.unwrap().totals.failures, u64::from(rounds));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_response_to_a_request_that_is_not_idempotent_is_an_unknown_outcome() {
    let cluster = Cluster::start().await;
    let client = client_without_watch(&cluster).await;
    let circuit = client.circuit("payment_api");
    circuit.status().await.unwrap();
    cluster.link(0).lose_a_response();
    let error = circuit.open(None, Some("maintenance")).await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error:?}");
    // It was applied, once.
    let status = circuit.status().await.unwrap();
    assert_eq!((status.state, status.generation), (StateName::Open, 2));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_requests_fail_in_time_and_outcomes_are_kept() {
    let mut cluster = Cluster::with_elections().await;
    let client = cluster.client(0);
    client.circuit("payment_api").register(patient()).await.unwrap();
    let client = client.with_timeout(Duration::from_millis(800));
    let circuit = client.circuit("payment_api");
    cluster.down(1).await;
    cluster.down(2).await;

    let began = Instant::now();
    let error = circuit.status().await.unwrap_err();
    assert!(
        matches!(error, Error::NoLeader { .. } | Error::Unreachable { .. }),
        "{error:?}"
    );
    let mut made = false;
    let work = async {
        made = true;
        Ok::<_, String>(())
    };
    circuit.call(work).await.unwrap();
    assert!(made, "the client still decides");
    assert_within("a request and a call", began.elapsed(), Duration::from_secs(3));

    let mut session = client.session();
    let item = || Item::of(circuit.name().clone(), Outcome::Failure);
    let error = session.report(vec![item()]).await.unwrap_err();
    assert!(matches!(error, ReportError::Pending(_)), "{error:?}");
    let error = session.report(vec![item(), item()]).await.unwrap_err();
    let ReportError::NotTaken { items, .. } = error else {
        panic!("{error:?}")
    };
    assert_eq!(items.len(), 2, "the caller gets them back");
    circuit.failure("boom").await.unwrap_err();
    // The failure, and the call before.
    assert_eq!(client.report_stats().waiting, 2);

    cluster.up(1).await;
    within("the session's batch is acknowledged", async {
        while session.flush().await.is_err() {}
    })
    .await;
    within("the queue is empty", async {
        while client.report_stats().waiting > 0 {
            let _ = client.flush().await;
        }
    })
    .await;
    let status = within("status", async {
        loop {
            if let Ok(status) = circuit.status().await {
                return status;
            }
        }
    })
    .await;
    let stats = client.report_stats();
    assert_eq!(stats.unknown + stats.refused, 0, "{stats:?}");
    // Everything counts, except outcomes that were dropped before the quorum was back.
    let totals = status.totals;
    assert_eq!(
        totals.failures + totals.successes + stats.dropped,
        3,
        "{totals:?} {stats:?}"
    );
    assert!(totals.failures >= 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_and_watches_get_each_event_once() {
    let failures: u32 = size(80, 400);
    let mut cluster = Cluster::with_elections().await;
    let client = cluster.client(0);
    let circuit = client.circuit("payment_api");
    circuit.register(patient()).await.unwrap();
    client
        .circuit("other")
        .register(fragile(Duration::from_secs(60)))
        .await
        .unwrap();

    let mut events = client
        .subscribe(Subscription::new().from(From::Oldest))
        .await
        .unwrap();
    let mut watch = client.watch([circuit.name().clone()]).await.unwrap();
    let first = within("the snapshot", watch.next()).await.unwrap().unwrap();
    let WatchItem::Snapshot { circuits, revision } = first else {
        panic!("{first:?}")
    };
    assert_eq!((circuits.len(), circuits[0].failure_count, revision), (1, 0, 2));

    let subscriber = tokio::spawn(async move {
        let mut revisions = Vec::new();
        let mut last = None;
        while revisions.len() < 2 + failures as usize {
            let ClientEvent::Event { event, cursor } = events.next().await.unwrap().unwrap() else {
                panic!("unexpected progress");
            };
            revisions.push(event.revision);
            last = Some(cursor);
        }
        (revisions, last.unwrap())
    });
    let watcher = tokio::spawn(async move {
        let mut counts = Vec::new();
        while counts.len() < failures as usize {
            match watch.next().await.unwrap().unwrap() {
                WatchItem::Event(event) => {
                    assert_eq!(event.kind, EventKind::Failure);
                    counts.push(event.failure_count);
                }
                other => panic!("{other:?}"),
            }
        }
        counts
    });

    // Meanwhile connections break, and nodes stop.
    let mut session = client.session();
    for round in 0..failures {
        let tenth = failures / 10;
        if round % tenth == tenth / 2 {
            cluster.link((round / tenth) as usize % 3).cut();
        }
        if round == failures / 4 {
            cluster.down(0).await;
        } else if round == failures * 5 / 8 {
            cluster.up(0).await;
        } else if round == failures * 3 / 4 {
            cluster.down(1).await;
        }
        let item = Item::of(circuit.name().clone(), Outcome::Failure);
        session.report(vec![item]).await.unwrap();
    }
    let (revisions, cursor) = within("all events", subscriber).await.unwrap();
    assert_eq!(revisions, (1..=u64::from(failures) + 2).collect::<Vec<_>>());
    let counts = within("all changes", watcher).await.unwrap();
    assert_eq!(counts, (1..=failures).collect::<Vec<_>>());

    // Another client can use the cursor on another node.
    circuit.success().await.unwrap();
    let mut rest = cluster
        .client(2)
        .subscribe(Subscription::new().from(From::After(cursor)))
        .await
        .unwrap();
    let next = within("the next event", rest.next()).await.unwrap().unwrap();
    let ClientEvent::Event { event, .. } = next else {
        panic!("{next:?}")
    };
    assert_eq!(
        (event.kind, event.revision),
        (EventKind::Success, u64::from(failures) + 3)
    );
    cluster.stop().await;
}
