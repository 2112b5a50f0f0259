//! Calls that end with their streams.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use brama_client::CallOutcome::{Failure, Ignored, Success};
use brama_client::testing::FakeCluster;
use brama_client::{CallError, Circuit, Client, Policy, StateName, WithinError};
use brama_proto::v1::events_client::EventsClient;
use brama_proto::v1::{SubscribeRequest, subscribe_request};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use tokio::time::{Instant, sleep};

use crate::support::{Cluster, Outcomes, fragile, patient, within};

const SECOND: Duration = Duration::from_secs(1);

type Tokens = BoxStream<'static, io::Result<&'static str>>;

/// Each word of the script takes a second. `cut` is an error, and `hang` never comes.
async fn chat(script: &'static str) -> io::Result<Tokens> {
    let tokens = stream::iter(script.split_whitespace()).then(async |word| {
        sleep(SECOND).await;
        match word {
            "cut" => Err(io::Error::other("connection reset")),
            "hang" => std::future::pending().await,
            word => Ok(word),
        }
    });
    Ok(tokens.boxed())
}

async fn read(model: &Circuit, script: &'static str) -> Result<String, Box<dyn Error>> {
    Ok(model
        .call_stream(2 * SECOND, chat(script))
        .await?
        .try_collect()
        .await?)
}

/// A standalone circuit with this policy, and the outcomes of its calls.
async fn standalone(policy: Policy) -> (Circuit, Outcomes) {
    let outcomes = Outcomes::default();
    let settings = outcomes.of(Client::builder().standalone(true));
    let circuit = settings.connect().await.unwrap().circuit("model");
    circuit.register(policy).await.unwrap();
    (circuit, outcomes)
}

/// A circuit whose client counts timeouts also after a stall of a busy machine.
async fn shared() -> (FakeCluster, Circuit, Outcomes) {
    let (cluster, outcomes) = (FakeCluster::start().await.unwrap(), Outcomes::default());
    let circuit = cluster
        .client_with(outcomes.of(patient()))
        .unwrap()
        .circuit("model");
    circuit.register(Policy::new()).await.unwrap();
    cluster.settle().await;
    (cluster, circuit, outcomes)
}

#[tokio::test(start_paused = true)]
async fn a_stream_counts_once_at_its_end() -> Result<(), Box<dyn Error>> {
    let (cluster, model, outcomes) = shared().await;
    let mut text = String::new();
    let mut answer = model.call_stream(Duration::from_secs(5), chat("hello")).await?;
    while let Some(token) = answer.next().await {
        text.push_str(token?);
    }
    assert_eq!(text, "hello");
    assert_eq!(read(&model, "").await?, "");
    assert_eq!(
        read(&model, "a cut").await.unwrap_err().to_string(),
        "connection reset"
    );
    let refused = model.call_stream(None, async { Err::<Tokens, _>("refused") });
    assert!(matches!(
        refused.await,
        Err(CallError::Inner(WithinError::Inner("refused")))
    ));
    assert_eq!(outcomes.take(), [Success, Success, Failure, Failure]);
    cluster.settle().await;
    let totals = cluster.status(model.name())?.totals;
    assert_eq!((totals.successes, totals.failures), (2, 2));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn five_broken_streams_in_a_row_open_the_built_in_policy() {
    let (cluster, shared, _) = shared().await;
    for model in [shared, standalone(Policy::new()).await.0] {
        for script in [["a cut"; 4].as_slice(), &["a b"], &["a cut"; 5]].concat() {
            assert_eq!(model.known_state(), Some(StateName::Closed));
            assert_eq!(read(&model, script).await.is_ok(), script == "a b");
            cluster.settle().await;
        }
        assert_eq!(model.known_state(), Some(StateName::Open));
    }
}

#[tokio::test(start_paused = true)]
async fn old_streams_that_end_well_hide_no_outage_but_new_ones_end_the_failures() {
    for (is_old, expected) in [(true, StateName::Open), (false, StateName::Closed)] {
        let (cluster, shared, _) = shared().await;
        for model in [shared, standalone(Policy::new()).await.0] {
            let mut permit = model.try_acquire().await.unwrap();
            if is_old {
                permit.item();
            }
            for _ in 0..4 {
                read(&model, "cut").await.unwrap_err();
            }
            permit.item();
            permit.success();
            read(&model, "cut").await.unwrap_err();
            cluster.settle().await;
            assert_eq!(model.known_state(), Some(expected));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_endless_probe_closes_the_circuit_once_it_has_flowed() {
    let (model, _) = standalone(fragile(SECOND)).await;
    read(&model, "cut").await.unwrap_err();
    sleep(2 * SECOND).await;
    let mut probe = model.call_stream(None, chat("a b c d hang")).await.unwrap();
    for _ in 0..4 {
        assert_eq!(model.known_state(), Some(StateName::HalfOpen));
        probe.next().await.unwrap().unwrap();
    }
    assert_eq!(model.known_state(), Some(StateName::Closed));
}

#[tokio::test(start_paused = true)]
async fn the_stream_timeout_limits_each_wait_and_cancels_the_work() {
    let (_cluster, model, outcomes) = shared().await;
    // Opening the stream and waiting for its first item share one limit.
    for (opens_in, script, ends_after) in [(9, "a", 3), (1, "hang", 3), (1, "a b c hang", 7)] {
        let (work, began) = (Arc::new(()), Instant::now());
        let held = work.clone();
        let open = async move {
            sleep(opens_in * SECOND).await;
            Ok::<_, io::Error>(chat(script).await?.inspect(move |_| _ = held.clone()))
        };
        match model.call_stream(3 * SECOND, open).await {
            Ok(mut tokens) => {
                let last = tokens.by_ref().collect::<Vec<_>>().await.pop();
                assert!(matches!(last, Some(Err(WithinError::Elapsed(_)))));
                assert_eq!(Arc::strong_count(&work), 1);
            }
            Err(error) => assert!(matches!(error, CallError::Inner(WithinError::Elapsed(_)))),
        }
        assert_eq!(
            (began.elapsed().as_secs(), outcomes.take()),
            (ends_after, vec![Failure])
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_of_a_slow_reader_causes_no_timeout() {
    let (_cluster, model, outcomes) = shared().await;
    let mut tokens = model.call_stream(2 * SECOND, chat("a b")).await.unwrap();
    for expected in [Some("a"), Some("b"), None] {
        sleep(10 * SECOND).await;
        assert_eq!(tokens.try_next().await.unwrap(), expected);
    }
    assert_eq!(outcomes.take(), [Success]);
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_leaves_causes_no_failure() {
    let (model, outcomes) = standalone(Policy::new()).await;
    for (items, waits, expected) in [(0, false, Ignored), (1, false, Success), (1, true, Ignored)] {
        let mut tokens = model.call_stream(None, chat("a hang")).await.unwrap();
        assert_eq!(tokens.by_ref().take(items).count().await, items);
        if waits {
            assert!(tokens.next().now_or_never().is_none());
        }
        assert_eq!(outcomes.take(), []);
        drop(tokens);
        assert_eq!(outcomes.take(), [expected]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_messages_of_a_grpc_stream_are_items() {
    // The events of the second node stand in for a service with a server stream.
    let (cluster, service) = (Cluster::start().await, Cluster::start().await);
    service
        .client(0)
        .circuit("a")
        .register(Policy::new())
        .await
        .unwrap();
    let client = cluster.client(0);
    let circuit = client.circuit("events");
    circuit.register(Policy::new()).await.unwrap();

    let address = format!("http://{}", service.link(0).address());
    let channel = tonic::transport::Endpoint::from_shared(address)
        .unwrap()
        .connect_lazy();
    let mut events = EventsClient::new(channel);
    let request = SubscribeRequest {
        from: Some(subscribe_request::From::Oldest(true)),
        ..Default::default()
    };
    let open = events.subscribe(request).map_ok(tonic::Response::into_inner);
    let mut messages = circuit.call_stream(None, open).await.unwrap();
    within("a message", messages.try_next()).await.unwrap().unwrap();
    service.link(0).cut();
    within("the end", messages.try_collect::<Vec<_>>())
        .await
        .unwrap_err();

    client.flush().await.unwrap();
    let totals = circuit.status().await.unwrap().totals;
    assert_eq!((totals.successes, totals.failures), (0, 1));
    tokio::join!(cluster.stop(), service.stop());
}
