//! What a program learns about its calls and its client.

use std::fmt::Display;
use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{CallError, Client, Policy};
use http::header::RETRY_AFTER;
use http::{Response, StatusCode};
use parking_lot::Mutex;

use crate::support::patient;

#[tokio::test]
async fn a_hook_that_panics_or_hangs_stops_no_call_and_no_report() {
    let (_release, released) = std::sync::mpsc::channel::<()>();
    let released = Mutex::new(released);
    let settings = patient()
        .on_call(|_, _, _| panic!("on purpose"))
        .describe_failure(|_, _| panic!("on purpose"))
        .on_connectivity(move |_| _ = released.lock().recv());
    let cluster = FakeCluster::start().await.unwrap();
    let circuit = cluster.client_with(settings).unwrap().circuit("bank");
    circuit.register(Policy::new()).await.unwrap();
    cluster.settle().await;
    let called = circuit.call(async { Err::<(), _>("private") }).await;
    assert_eq!(called.unwrap_err().to_string(), "private");
    cluster.settle().await;
    let status = cluster.status(circuit.name()).unwrap();
    assert_eq!((status.totals.failures, status.last_reason), (1, None));
}

fn unavailable<E: Display>(error: &CallError<E>) -> Option<Response<String>> {
    if !error.is_rejected() {
        return None;
    }
    let mut response = Response::new(error.to_string());
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    if let Some(seconds) = error.retry_after_secs() {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    Some(response)
}

#[tokio::test(start_paused = true)]
async fn the_handler_answers_a_rejection_with_503() {
    let client = Client::builder().standalone(true).connect().await.unwrap();
    let circuit = client.circuit("bank");
    circuit.register(Policy::new().max_attempts(1)).await.unwrap();
    let fail = async || circuit.call(async { Err::<(), _>("private") }).await.unwrap_err();
    assert!(unavailable(&fail().await).is_none());
    tokio::time::sleep(Duration::from_millis(500)).await;
    let rejected = fail().await;

    let response = unavailable(&rejected).unwrap();
    assert_eq!(response.status(), 503);
    assert_eq!(response.headers()[RETRY_AFTER], "60");
    assert_eq!(response.body(), "the circuit is open");
}
