//! All ways to guard a call have the same effect in the cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::support::{Cluster, LONG, fragile, within};
use brama_client::{
    CallError, Circuit, Client, ClientEvent, Event, Expiry, From, GrpcStatus, HttpStatus, NotMade, Policy,
    StateName, Subscription, circuit_breaker,
};
use futures::StreamExt;
use tower::{Layer, Service, ServiceExt, service_fn};

/// The results of calls: `Ok`, the text of the call's error, or `rejected`.
type Results = Vec<Result<u32, String>>;

fn two_failures() -> Policy {
    Policy {
        max_attempts: Some(2),
        ..fragile(LONG)
    }
}

fn shown(result: Result<u32, CallError<String>>) -> Result<u32, String> {
    result.map_err(|error| match error {
        CallError::Inner(error) => error,
        CallError::Rejected { .. } => "rejected".to_owned(),
        CallError::Cluster(error) => panic!("{error:?}"),
    })
}

/// Makes calls: a success, two failures that open the circuit, a rejected call, a failed probe, a
/// rejected call, a successful probe, a success.
async fn make_calls(
    client: &Client,
    circuit: &Circuit,
    mut call: impl AsyncFnMut(bool) -> Result<u32, CallError<String>>,
) -> Results {
    circuit.register_with(two_failures()).await.unwrap();
    let mut results = Vec::new();
    for works in [true, false, false, true] {
        results.push(shown(call(works).await));
        client.flush().await.unwrap();
    }
    for works in [false, true] {
        // Ends the opening.
        circuit.open(Some(Expiry::Ms(1)), None).await.unwrap();
        wait_for_state(circuit, StateName::HalfOpen).await;
        results.push(shown(call(works).await));
        client.flush().await.unwrap();
        results.push(shown(call(true).await));
        client.flush().await.unwrap();
    }
    results
}

async fn wait_for_state(circuit: &Circuit, state: StateName) {
    within(&format!("the client has received {state:?}"), async {
        while circuit.known_state() != Some(state) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

/// The circuit's events, without what differs between runs.
async fn events(client: &Client, circuit: &Circuit) -> Vec<String> {
    let name = circuit.name().clone();
    let wanted = move |event: &Event| event.name.as_ref() == Some(&name);
    let newest = circuit.status().await.unwrap().revision;
    let subscription = Subscription::new().from(From::Oldest).filter_with(wanted);
    let mut stream = client.subscribe(subscription).await.unwrap();
    let mut shown = Vec::new();
    loop {
        let Some(Ok(ClientEvent::Event { event, .. })) = within("an event", stream.next()).await else {
            panic!("an event")
        };
        shown.push(format!(
            "{} {:?}->{:?} failures {} generation {} count {} {:?}",
            event.kind.name(),
            event.previous_state,
            event.new_state,
            event.failure_count,
            event.generation,
            event.count,
            event.reason
        ));
        // A regular report can bring rejected calls at any time.
        if event.is_report() && event.count == 0 {
            shown.pop();
        }
        if event.revision == newest {
            return shown;
        }
    }
}

async fn respond(works: bool) -> Result<u32, String> {
    if works { Ok(7) } else { Err("boom".to_owned()) }
}

/// The error of a guarded function.
#[derive(Debug)]
enum Failed {
    NotMade(NotMade),
    Bank(String),
}

impl std::convert::From<NotMade> for Failed {
    fn from(not_made: NotMade) -> Self {
        Self::NotMade(not_made)
    }
}

impl std::fmt::Display for Failed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::NotMade(error) => error.fmt(f),
            Self::Bank(error) => f.write_str(error),
        }
    }
}

impl Failed {
    fn into_call_error(self) -> CallError<String> {
        match self {
            Self::NotMade(error) => error.widen(),
            Self::Bank(error) => CallError::Inner(error),
        }
    }
}

#[circuit_breaker("by_macro", scope = "macros", client = client, policy = two_failures())]
async fn guarded(client: &Client, works: bool) -> Result<u32, Failed> {
    let value = respond(works).await.map_err(Failed::Bank)?;
    Ok(value)
}

#[circuit_breaker("by_blocking_macro", client = client, policy = two_failures())]
fn guarded_blocking(client: &Client, works: bool) -> Result<u32, Failed> {
    if works {
        Ok(7)
    } else {
        Err(Failed::Bank("boom".to_owned()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn permits_calls_layers_and_macros_have_the_same_effect() {
    let cluster = Cluster::start().await;
    let client = cluster.client(0);

    let by_permit = client.circuit("by_permit");
    let first = make_calls(&client, &by_permit, async |works| {
        let permit = by_permit.try_acquire().await.map_err(CallError::widen)?;
        let result = respond(works).await;
        match &result {
            Ok(_) => permit.success(),
            Err(reason) => permit.failure(reason),
        }
        result.map_err(CallError::Inner)
    })
    .await;
    let rejected = || Err("rejected".to_owned());
    let boom = || Err("boom".to_owned());
    assert_eq!(
        first,
        [
            Ok(7),
            boom(),
            boom(),
            rejected(),
            boom(),
            rejected(),
            Ok(7),
            Ok(7)
        ]
    );

    let by_call = client.circuit("by_call");
    let second = make_calls(&client, &by_call, async |works| {
        by_call.call(respond(works)).await
    })
    .await;
    assert_eq!(second, first);

    let by_layer = client.circuit("by_layer").scope("layers");
    let mut service = by_layer.layer().layer(service_fn(respond));
    let third = make_calls(&client, &by_layer, async |works| {
        service.ready().await?.call(works).await
    })
    .await;
    assert_eq!(third, first);

    let by_macro = client.circuit("by_macro").scope("macros");
    let fourth = make_calls(&client, &by_macro, async |works| {
        guarded(&client, works).await.map_err(Failed::into_call_error)
    })
    .await;
    assert_eq!(fourth, first);

    let by_blocking_macro = client.circuit("by_blocking_macro");
    let fifth = make_calls(&client, &by_blocking_macro, async |works| {
        guarded_blocking(&client, works).map_err(Failed::into_call_error)
    })
    .await;
    assert_eq!(fifth, first);

    let expected = events(&client, &by_permit).await;
    assert!(expected.len() > 10, "{expected:#?}");
    assert_eq!(events(&client, &by_call).await, expected);
    assert_eq!(events(&client, &by_layer).await, expected);
    assert_eq!(events(&client, &by_macro).await, expected);
    assert_eq!(events(&client, &by_blocking_macro).await, expected);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn classifiers_support_http_and_grpc() {
    let cluster = Cluster::start().await;
    let client = cluster.client(0);
    let http = client.circuit("http");
    http.register_with(two_failures()).await.unwrap();
    let respond = |status: u16| async move { http::Response::builder().status(status).body(()) };
    let service = http.wrap(service_fn(respond)).classify(HttpStatus);
    for status in [200, 404, 503, 200, 429] {
        let response = service.clone().oneshot(status).await.unwrap();
        assert_eq!(response.status(), status);
    }
    let grpc = client.circuit("grpc");
    grpc.register_with(two_failures()).await.unwrap();
    let respond = |code: tonic::Code| async move { Err::<(), _>(tonic::Status::new(code, "why")) };
    let service = grpc.wrap(service_fn(respond)).classify(GrpcStatus);
    for code in [
        tonic::Code::NotFound,
        tonic::Code::Unavailable,
        tonic::Code::Cancelled,
    ] {
        let error = service.clone().oneshot(code).await.unwrap_err();
        assert!(matches!(error, CallError::Inner(status) if status.code() == code));
    }
    client.flush().await.unwrap();
    let totals = http.status().await.unwrap().totals;
    assert_eq!((totals.successes, totals.failures), (3, 2));
    let totals = grpc.status().await.unwrap().totals;
    assert_eq!((totals.successes, totals.failures, totals.ignored), (1, 1, 1));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_call_returns_its_permit() {
    let cluster = Cluster::start().await;
    let client = cluster.client(0);
    let circuit = client.circuit("dropped");
    circuit
        .register_with(fragile(Duration::from_millis(50)))
        .await
        .unwrap();
    circuit.failure("boom").await.unwrap();
    wait_for_state(&circuit, StateName::HalfOpen).await;
    let begun = Arc::new(AtomicBool::new(false));
    let hangs = {
        let begun = begun.clone();
        service_fn(move |(): ()| {
            begun.store(true, Ordering::SeqCst);
            std::future::pending::<Result<(), String>>()
        })
    };
    let call = circuit.wrap(hangs).oneshot(());
    let admitted = within("the call is admitted", async {
        while !begun.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    tokio::select! {
        result = call => panic!("the call has ended: {result:?}"),
        () = admitted => {}
    }
    within("the permit is returned", async {
        while circuit.status().await.unwrap().probes_in_flight > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    cluster.stop().await;
}
