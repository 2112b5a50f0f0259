//! The public items for readiness and forwarded calls.

use std::time::Duration;

use brama_client::{CallOutcome, Circuit, Client, Failure, HttpStatus, OwnedPermit, blocking};

#[tokio::test]
async fn readiness() {
    let circuit: Circuit = Client::builder()
        .standalone(true)
        .connect_lazy()
        .unwrap()
        .circuit("a");
    let left: Duration = circuit.ready_in();
    assert!(left.is_zero() && circuit.wait_ready(Duration::from_secs(1)).await);
    assert!(!circuit.is_refused());
    let _: fn(&blocking::Circuit) -> Duration = blocking::Circuit::ready_in;
    let _: fn(&blocking::Circuit, Duration) -> bool = blocking::Circuit::wait_ready;
}

#[tokio::test]
async fn forwarded_calls() {
    let circuit = Client::builder()
        .standalone(true)
        .connect_lazy()
        .unwrap()
        .circuit("a");
    let mut permit: OwnedPermit = circuit
        .try_acquire_owned_within(Duration::from_secs(9))
        .await
        .unwrap();
    permit.stop_timing();
    let of = |code: &str| -> Option<Failure> {
        HttpStatus::failure_of(
            http::StatusCode::BAD_REQUEST,
            &http::HeaderMap::new(),
            &[code.to_owned()],
        )
    };
    assert_eq!(of("ValidationException"), None);
    permit.failed(of("ThrottlingException").unwrap());

    let permit = circuit.try_acquire_owned().await.unwrap();
    let outcome = permit.responded(http::StatusCode::OK, &http::HeaderMap::new(), &[]);
    assert_eq!(outcome, CallOutcome::Success);
}
