//! Reports: a stream responds in order, a session counts each batch once, reads with a minimum
//! revision see them, and an overloaded node refuses some.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use futures::future::join_all;
use tonic::Code;
use tonic_types::StatusExt as _;

use crate::common::{ApiError, TestCluster, at_least, name, next, within};
use brama_harness::size::size;
use brama_proto::v1;
use v1::report_stream_response::Result as Answer;

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_responds_in_order_and_continues_after_rejected_batches() {
    let cluster = TestCluster::three(&[]).await;
    let name = name("streamed");
    let policy = v1::Policy {
        max_attempts: Some(1_000_000),
        ..Default::default()
    };
    cluster.register(0, &name, policy).await;
    let count: u32 = size(60, 300);
    // On the leader and on a follower.
    let leader = cluster.leader().await;
    for (round, i) in [leader, (leader + 1) % 3].into_iter().enumerate() {
        let id = vec![round as u8 + 1; 16];
        let mut expected = Vec::new();
        let mut batches = Vec::new();
        for sequence in 1..=count.into() {
            let good = session_batch(&id, sequence, &name, v1::Outcome::Failure);
            let bad = match sequence % 60 {
                10 => Some((
                    v1::ReportRequest {
                        items: Vec::new(),
                        ..good.clone()
                    },
                    "INVALID_ARGUMENT",
                    Code::InvalidArgument,
                )),
                20 => {
                    let mut large = good.clone();
                    large.items[0].reason = Some("x".repeat(2 << 20));
                    Some((large, "REQUEST_TOO_LARGE", Code::ResourceExhausted))
                }
                25 => {
                    let mut long = good.clone();
                    long.items.resize(5000, v1::ReportItem::default());
                    Some((long, "INVALID_ARGUMENT", Code::InvalidArgument))
                }
                // An old batch whose response is no longer stored.
                30 => Some((
                    session_batch(&id, sequence - 20, &name, v1::Outcome::Failure),
                    "STALE_SEQUENCE",
                    Code::FailedPrecondition,
                )),
                _ => None,
            };
            if let Some((batch, reason, code)) = bad {
                expected.push((
                    batch.session.as_ref().unwrap().sequence,
                    Err((reason.to_owned(), i32::from(code))),
                ));
                batches.push(batch);
            }
            let failures = round as u32 * count + sequence as u32;
            expected.push((sequence, Ok(failures)));
            batches.push(good);
        }
        let mut client = cluster.circuits(i);
        let mut answers = client
            .report_stream(futures::stream::iter(batches))
            .await
            .unwrap()
            .into_inner();
        for (n, (sequence, outcome)) in expected.into_iter().enumerate() {
            let answer = next(&mut answers).await.unwrap();
            let got = match answer.result.unwrap() {
                Answer::Response(response) => {
                    assert_eq!(response.items[0].result(), v1::ItemResult::Applied);
                    Ok(response.items[0].failure_count)
                }
                Answer::Error(error) => {
                    assert!(!error.message.is_empty());
                    Err((error.reason, error.code))
                }
            };
            assert_eq!((answer.sequence, got), (sequence, outcome), "answer {n}");
        }
        // The stream ends after the client's stream and all responses.
        assert!(within("the end", answers.message()).await.unwrap().is_none());
    }
    assert_eq!(cluster.status(2, &name).await.failure_count, 2 * count);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_of_a_session_counts_once_through_any_nodes() {
    let cluster = TestCluster::three(&[]).await;
    let name = name("once");
    let policy = v1::Policy {
        max_attempts: Some(1_000),
        ..Default::default()
    };
    cluster.register(0, &name, policy).await;
    for sequence in 1..=5 {
        // Send the batch 30 times in parallel through all nodes, then once more.
        let batch = session_batch(&[9; 16], sequence, &name, v1::Outcome::Failure);
        let send = |i: usize| {
            let (mut client, batch) = (cluster.circuits(i % 3), batch.clone());
            async move { client.report(batch).await.unwrap().into_inner() }
        };
        let mut answers = join_all((0..30).map(send)).await;
        answers.push(send(sequence as usize).await);
        for answer in &answers {
            assert_eq!(answer.items, answers[0].items, "the same response");
            assert_eq!(answer.revision, answers[0].revision, "the same response");
        }
        assert_eq!(answers[0].items[0].failure_count, sequence as u32);
        assert_eq!(cluster.status(1, &name).await.totals.unwrap().failures, sequence);
    }
    // An older batch is neither applied again nor answered like the newest.
    let before = cluster.status(0, &name).await;
    for i in 0..3 {
        let batch = session_batch(&[9; 16], 4, &name, v1::Outcome::Failure);
        let status = cluster.circuits(i).report(batch).await.unwrap_err();
        let expected = ApiError::new(Code::FailedPrecondition, "STALE_SEQUENCE", None);
        assert_eq!(ApiError::from_status(&status), expected);
    }
    assert_eq!(cluster.status(2, &name).await, before);

    // Single reports accept sessions too. Another session counts again.
    for i in 0..3 {
        let request = v1::FailureRequest {
            name: Some(name.clone()),
            session: Some(v1::Session {
                id: vec![8; 16],
                sequence: 1,
            }),
            ..Default::default()
        };
        let answer = cluster.circuits(i).failure(request).await.unwrap().into_inner();
        assert_eq!(answer.failure_count, 6, "node {}", i + 1);
    }
    // Without a session, each report counts.
    for i in 0..3 {
        assert_eq!(cluster.fail(i, &name).await.failure_count, 7 + i as u32);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn items_are_applied_in_order_with_a_result_each() {
    let cluster = TestCluster::start().await;
    let (a, b) = (name("a"), name("b"));
    for name in [&a, &b] {
        let policy = v1::Policy {
            max_attempts: Some(3),
            ..Default::default()
        };
        cluster.register(0, name, policy).await;
    }
    use v1::Outcome::{Failure, Ignored, Success};
    let summary = v1::Summary {
        successes: 4,
        leading_successes: 4,
        ignored: 1,
        rejected: 7,
        ..Default::default()
    };
    let request = v1::ReportRequest {
        session: None,
        items: vec![
            item(&a, &[Failure, Failure, Success, Failure]),
            item(&b, &[Failure, Failure, Failure, Success]),
            item(&name("nobody"), &[Failure]),
            item(&a, &[Ignored, Failure]),
            v1::ReportItem {
                name: Some(a.clone()),
                summary: Some(summary),
                ..Default::default()
            },
            v1::ReportItem {
                generation: Some(99),
                ..item(&a, &[Failure])
            },
        ],
    };
    let answer = cluster.circuits(0).report(request).await.unwrap().into_inner();
    let got: Vec<_> = answer
        .items
        .iter()
        .map(|item| (item.result(), item.state(), item.failure_count))
        .collect();
    use v1::ItemResult::{Applied, Late, NotFound};
    let (closed, open) = (v1::State::Closed, v1::State::Open);
    assert_eq!(
        got,
        [
            (Applied, closed, 1),
            (Applied, open, 3),
            (NotFound, v1::State::Unspecified, 0),
            (Applied, closed, 2),
            (Applied, closed, 0),
            (Late, closed, 0),
        ]
    );
    let totals = cluster.status(0, &a).await.totals.unwrap();
    let counts = (totals.failures, totals.successes, totals.ignored, totals.rejected);
    assert_eq!(counts, (5, 5, 2, 7));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_at_the_revision_of_a_write_sees_the_write() {
    let cluster = TestCluster::three(&[]).await;
    let name = name("fresh");
    let policy = v1::Policy {
        max_attempts: Some(1_000_000),
        ..Default::default()
    };
    cluster.register(0, &name, policy).await;
    for round in 1..=size(15, 60_u32) {
        let writer = round as usize % 3;
        let answer = cluster.fail(writer, &name).await;
        let revision = answer.header.unwrap().revision;
        assert_eq!(answer.failure_count, round);
        assert!(revision >= answer.revision);
        for i in 0..3 {
            // The node that forwarded the write may not have applied it yet either.
            let request = v1::StatusRequest {
                name: Some(name.clone()),
                consistency: Some(at_least(revision)),
            };
            let answer = cluster.circuits(i).status(request).await.unwrap().into_inner();
            assert_eq!(answer.circuit.unwrap().failure_count, round, "node {}", i + 1);
            let header = answer.header.unwrap();
            assert!(header.revision >= revision);
            assert_eq!(header.node_id, i as u64 + 1);
        }
        // Linearizable reads are the default, and need no revision.
        assert_eq!(cluster.status((writer + 1) % 3, &name).await.failure_count, round);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn parallel_reports_are_counted_exactly_once() {
    const REPORTERS: usize = 64;
    let batches: u64 = size(3, 15);
    let cluster = TestCluster::three(&[]).await;
    let names: Vec<_> = (0..4).map(|n| name(&format!("shared{n}"))).collect();
    for name in &names {
        let policy = v1::Policy {
            max_attempts: Some(1_000_000),
            ..Default::default()
        };
        cluster.register(0, name, policy).await;
    }
    let report = |reporter: usize| {
        let (cluster, names) = (&cluster, &names);
        async move {
            for sequence in 1..=batches {
                let id = vec![reporter as u8 + 1; 16];
                let items = names
                    .iter()
                    .map(|name| item(name, &[v1::Outcome::Failure, v1::Outcome::Success]))
                    .collect();
                let batch = v1::ReportRequest {
                    session: Some(v1::Session { id, sequence }),
                    items,
                };
                // Send each batch through a different node, and every third batch twice.
                let times = if sequence % 3 == 0 { 2 } else { 1 };
                for time in 0..times {
                    let i = (reporter + sequence as usize + time) % 3;
                    cluster.circuits(i).report(batch.clone()).await.unwrap();
                }
            }
        }
    };
    join_all((0..REPORTERS).map(report)).await;
    let expected = REPORTERS as u64 * batches;
    for (i, name) in names.iter().enumerate() {
        let totals = cluster.status(i % 3, name).await.totals.unwrap();
        assert_eq!((totals.failures, totals.successes), (expected, expected));
    }
    cluster.stop().await;
}

fn item(name: &v1::CircuitName, outcomes: &[v1::Outcome]) -> v1::ReportItem {
    v1::ReportItem {
        name: Some(name.clone()),
        outcomes: outcomes.iter().map(|outcome| (*outcome).into()).collect(),
        ..Default::default()
    }
}

fn session_batch(
    id: &[u8],
    sequence: u64,
    name: &v1::CircuitName,
    outcome: v1::Outcome,
) -> v1::ReportRequest {
    v1::ReportRequest {
        session: Some(v1::Session {
            id: id.to_vec(),
            sequence,
        }),
        items: vec![item(name, &[outcome])],
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overloaded_node_refuses_reports_and_does_not_count_them() {
    let cluster = TestCluster::start().await;
    let name = name("flooded");
    let policy = v1::Policy {
        max_attempts: Some(u32::MAX),
        ..Default::default()
    };
    cluster.register(0, &name, policy).await;
    let end = Instant::now() + Duration::from_secs(60);
    // All report until the first report is refused.
    let is_refused = AtomicBool::new(false);
    let report = |mut client: v1::circuits_client::CircuitsClient<crate::common::PatientChannel>| {
        let name = name.clone();
        let is_refused = &is_refused;
        async move {
            let mut counted = 0;
            while !is_refused.load(Relaxed) && Instant::now() < end {
                let mut request = tonic::Request::new(v1::FailureRequest {
                    name: Some(name.clone()),
                    ..Default::default()
                });
                // On a busy machine, accepted reports can wait longer than the default timeout.
                request.set_timeout(Duration::from_secs(60));
                match client.failure(request).await {
                    Ok(_) => counted += 1,
                    Err(status) => {
                        is_refused.store(true, Relaxed);
                        return (counted, Some(status));
                    }
                }
            }
            (counted, None)
        }
    };
    // A fast node can keep up with one connection. So each second adds another, until they have
    // more calls than any node admits.
    let waves = (0..20).map(async |second| {
        let start = Instant::now() + Duration::from_secs(second);
        while !is_refused.load(Relaxed) && Instant::now() < start {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let client = cluster.patient_circuits(0).await;
        join_all((0..1000).map(|_| report(client.clone()))).await
    });
    let outcomes: Vec<_> = join_all(waves).await.into_iter().flatten().collect();
    let counted: u64 = outcomes.iter().map(|(counted, _)| counted).sum();
    let errors: Vec<_> = outcomes.iter().filter_map(|(_, error)| error.as_ref()).collect();
    assert!(!errors.is_empty(), "{counted} reports, and none was refused");
    for error in errors {
        let expected = ApiError::new(Code::ResourceExhausted, "OVERLOADED", None);
        assert_eq!(ApiError::from_status(error), expected);
        assert!(error.get_details_retry_info().is_some(), "{error:?}");
    }
    assert_eq!(cluster.status(0, &name).await.totals.unwrap().failures, counted);
    assert_eq!(u64::from(cluster.fail(0, &name).await.failure_count), counted + 1);
    cluster.stop().await;
}
