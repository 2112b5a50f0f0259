//! A node without a majority reports that, changes nothing, and continues when the others are back.

use std::time::Duration;

use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::common::{ApiError, Subscriber, TestCluster, error_before, local, name, within};
use brama_proto::v1;
use v1::subscribe_response::Message;

const TIMEOUT: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_majority_serves_local_reads_only() {
    // The interval is so long that no regular progress message comes.
    let mut cluster = TestCluster::with_elections(&[("events.progress_interval", "5m")]).await;
    cluster.register(0, &name("known"), v1::Policy::default()).await;
    let lone = cluster.leader().await;
    let mut subscriber = Subscriber::new(cluster.events(lone), v1::SubscribeRequest::default())
        .await
        .unwrap();
    for i in (0..3).filter(|i| *i != lone) {
        cluster.stop_node(i).await;
    }

    // Subscribers are notified at once, not with the next regular progress message.
    assert!(!within("the quorum is lost", quorum(&mut subscriber, false)).await);

    // Requests that need a majority are rejected in time with a retry delay, and change nothing.
    let no_leader = ApiError::new(Code::Unavailable, "NO_LEADER", None);
    let known = || Some(name("known"));
    let mut client = cluster.patient_circuits(lone).await;
    let read = v1::StatusRequest {
        name: known(),
        consistency: None,
    };
    let refused = error_before(TIMEOUT, read, async |read| client.status(read).await).await;
    assert_eq!(retryable_error(refused), no_leader);
    let mut leadership = cluster.node(lone).replica().leadership();
    within("it steps down", leadership.wait_for(|now| now.term.is_none()))
        .await
        .unwrap();
    let acquire = v1::AcquireRequest {
        name: known(),
        permit_id: Vec::new(),
    };
    let refused = error_before(TIMEOUT, acquire, async |acquire| client.acquire(acquire).await).await;
    assert_eq!(retryable_error(refused), no_leader);
    let write = v1::RegisterRequest {
        name: Some(name("other")),
        ..Default::default()
    };
    let refused = error_before(TIMEOUT, write, async |write| client.register(write).await).await;
    assert_eq!(retryable_error(refused), no_leader);

    // A report stream continues after such an error.
    let reports = |n: u64| {
        (1..=n).map(|sequence| v1::ReportRequest {
            session: Some(v1::Session {
                id: vec![7; 16],
                sequence,
            }),
            items: Vec::new(),
        })
    };
    let requests = futures::stream::iter(reports(3).collect::<Vec<_>>());
    let mut answers = client.report_stream(requests).await.unwrap().into_inner();
    for expected in 1..=3 {
        let answer = crate::common::next(&mut answers).await.unwrap();
        assert_eq!(answer.sequence, expected);
    }

    // Local reads succeed, and say that they can be out of date.
    let asked = v1::AvailableRequest {
        name: known(),
        consistency: None,
    };
    assert!(client.available(asked).await.unwrap().into_inner().available);
    let asked = v1::ListRequest {
        consistency: Some(local()),
        ..Default::default()
    };
    let listed = client.list(asked).await.unwrap().into_inner();
    assert_eq!(listed.circuits.len(), 1, "the rejected write has changed nothing");
    assert_eq!(listed.header.unwrap().stale, Some(true));
    let status = cluster.cluster(lone).status(v1::ClusterStatusRequest {}).await;
    assert!(!status.unwrap().into_inner().has_quorum);

    // Two nodes are a majority.
    let other = (lone + 1) % 3;
    cluster.start_node(other).await;
    assert!(within("the quorum is back", quorum(&mut subscriber, true)).await);
    cluster.ready().await;
    cluster
        .register(lone, &name("other"), v1::Policy::default())
        .await;
    let event = subscriber.event().await.unwrap();
    assert_eq!(event.name, Some(name("other")), "nothing else has happened");
    cluster.stop().await;
}

/// Waits for a progress message with this value of `has_quorum`.
async fn quorum(subscriber: &mut Subscriber, wanted: bool) -> bool {
    loop {
        match subscriber.message().await.unwrap() {
            Message::Progress(progress) if progress.has_quorum == wanted => return progress.has_quorum,
            Message::Progress(_) => {}
            Message::Event(event) => panic!("unexpected {event:?}"),
        }
    }
}

fn retryable_error(status: Status) -> ApiError {
    assert!(status.get_details_retry_info().is_some(), "{status:?}");
    ApiError::from_status(&status)
}

/// An error before the deadline tells the client more than the deadline itself.
#[tokio::test(flavor = "multi_thread")]
async fn errors_come_before_the_deadline() {
    let mut cluster = TestCluster::three(&[]).await;
    for i in 1..3 {
        cluster.stop_node(i).await;
    }
    let mut client = cluster.patient_circuits(0).await;
    for timeout in [200, 1000].map(Duration::from_millis) {
        let write = v1::RegisterRequest {
            name: Some(name("other")),
            ..Default::default()
        };
        let status = error_before(timeout, write, async |write| client.register(write).await).await;
        let reason = ApiError::from_status(&status).reason;
        assert!(["NO_LEADER", "OUTCOME_UNKNOWN"].contains(&&*reason), "{status:?}");
    }
    cluster.stop().await;
}
