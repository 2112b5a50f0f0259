//! The fake cluster behaves as a real one, at times that the test chooses.

use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{
    CallError, Client, Error, EventKind, ExpiryStrategy, From, HealthEvent, Mode, Policy, Register,
    StateName, Subscription,
};
use futures::{Stream, StreamExt};

fn policy() -> Policy {
    Policy {
        max_attempts: Some(3),
        expiry_strategy: Some(ExpiryStrategy::Progressive),
        initial_expiry_ms: Some(10_000),
        half_open_successes: Some(2),
        ..Policy::default()
    }
}

#[tokio::test(start_paused = true)]
async fn the_clock_advances_at_once_and_every_client_is_up_to_date() {
    let cluster = FakeCluster::start().await.unwrap();
    let (one, other) = (cluster.client().unwrap(), cluster.client().unwrap());
    let (here, there) = (one.circuit("payment_api"), other.circuit("payment_api"));
    here.register_with(policy()).await.unwrap();
    there.try_acquire().await.unwrap().success();

    cluster.add_failures(&here, 0).await.unwrap();
    cluster.add_failures(&here, 2).await.unwrap();
    assert_eq!(here.known_state(), Some(StateName::Closed));
    here.call(async { Err::<(), _>("boom") }).await.unwrap_err();
    cluster.settle().await;
    let CallError::Rejected {
        reason, retry_after, ..
    } = there.try_acquire().await.unwrap_err()
    else {
        panic!("the circuit is open")
    };
    assert_eq!(reason.as_deref(), Some("str"));
    assert!(retry_after.unwrap() <= Duration::from_secs(10));

    cluster.advance(Duration::from_millis(9_999)).await;
    assert_eq!(there.known_state(), Some(StateName::Open));
    cluster.advance(Duration::from_millis(1)).await;
    assert_eq!(there.known_state(), Some(StateName::HalfOpen));
    let probe = there.try_acquire().await.unwrap();
    assert!(probe.is_probe());
    assert!(here.try_acquire().await.unwrap_err().is_rejected());
    probe.failure("still broken");
    // The second opening in a row is twice as long.
    cluster.advance(Duration::from_millis(19_999)).await;
    assert_eq!(here.known_state(), Some(StateName::Open));
    cluster.simulate_recovery(&here).await.unwrap();
    for circuit in [&here, &there] {
        assert_eq!(circuit.known_state(), Some(StateName::Closed));
    }
    let kinds: Vec<_> = cluster.events().iter().map(|event| event.kind).collect();
    assert_eq!(kinds.first(), Some(&EventKind::Registration));
    let opened = kinds
        .iter()
        .filter(|kind| **kind == EventKind::CircuitOpened)
        .count();
    assert_eq!(
        opened, 3,
        "by failures, by the probe, and by the recovery, which shortens an opening"
    );
}

#[tokio::test(start_paused = true)]
async fn a_client_registers_its_circuit_again_after_a_cleanup() {
    let cluster = FakeCluster::start().await.unwrap();
    let (client, other) = (cluster.client().unwrap(), cluster.client().unwrap());
    let (mine, theirs) = (client.circuit("rare"), other.circuit("rare"));
    mine.register_with(policy()).await.unwrap();
    theirs.try_acquire().await.unwrap().success();
    // The circuit is idle for two days.
    cluster.advance(Duration::from_secs(2 * 24 * 3600)).await;
    assert_eq!(mine.known_state(), None);
    mine.try_acquire().await.unwrap().success();
    assert_eq!(cluster.status(mine.name()).unwrap().policy.max_attempts, 3);
    // A circuit that somebody unregisters is not registered again.
    theirs.unregister(None).await.unwrap();
    cluster.settle().await;
    mine.try_acquire().await.unwrap().success();
    assert!(cluster.status(mine.name()).is_err());
}

#[tokio::test(start_paused = true)]
async fn every_state_can_be_set_and_sends_events() {
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client().unwrap();
    let circuit = client.circuit("payment_api").scope("billing");
    circuit.register_with(policy()).await.unwrap();
    let wanted = Subscription::new()
        .event("state_change")
        .filter_with(|event| event.generation > 2);
    let mut events = client.subscribe(wanted).await.unwrap();
    for state in [
        StateName::Open,
        StateName::HalfOpen,
        StateName::Closed,
        StateName::Open,
    ] {
        cluster.set_state(&circuit, state).await.unwrap();
        assert_eq!(circuit.known_state(), Some(state));
        assert_eq!(cluster.status(circuit.name()).unwrap().state, state);
    }
    let first = events.next().await.unwrap().unwrap();
    let brama_client::ClientEvent::Event { event, .. } = first else {
        panic!("{first:?}")
    };
    assert!(event.generation > 2, "the closure filters events");
    assert!(
        cluster
            .set_state(&client.circuit("nobody"), StateName::Open)
            .await
            .is_err()
    );
}

/// A task can own the events of a client.
fn health_events_of(client: Client) -> impl Stream<Item = HealthEvent> + Unpin {
    client.health_events()
}

#[tokio::test(start_paused = true)]
async fn clients_decide_alone_while_the_cluster_is_unreachable() {
    let cluster = FakeCluster::start().await.unwrap();
    let settings = Client::builder().unreachable_after(Duration::from_secs(1));
    let client = cluster.client_with(settings).unwrap();
    let circuit = client.circuit("payment_api");
    circuit.register_with(policy()).await.unwrap();
    cluster.settle().await;
    assert_eq!(client.health().mode, Mode::Connected);
    let mut health = health_events_of(client.clone());
    cluster.cut_off();
    assert_eq!(health.next().await, Some(HealthEvent::Degraded));
    for _ in 0..3 {
        circuit.try_acquire().await.unwrap().failure("alone");
    }
    assert!(circuit.try_acquire().await.unwrap_err().is_rejected());
    cluster.reconnect();
    assert!(matches!(health.next().await, Some(HealthEvent::Recovered { .. })));
    cluster.settle().await;
    // The failures of the offline client open the circuit in the cluster.
    assert_eq!(cluster.status(circuit.name()).unwrap().state, StateName::Open);
}

#[tokio::test(start_paused = true)]
async fn errors_have_the_details_of_a_real_node() {
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client().unwrap();
    let circuit = client.circuit("payment_api");
    circuit.register_with(policy()).await.unwrap();
    cluster.add_failures(&circuit, 1).await.unwrap();
    let taken = circuit.register_with(Register::default()).await.unwrap_err();
    let Error::AlreadyRegistered {
        circuit: Some(existing),
        ..
    } = taken
    else {
        panic!("{taken:?}")
    };
    assert_eq!(*existing, cluster.status(circuit.name()).unwrap());

    let other = FakeCluster::start().await.unwrap();
    let there = other.client().unwrap();
    there.circuit("a").register_with(policy()).await.unwrap();
    let all = Subscription::new().from(From::Oldest);
    let mut events = there.subscribe(all).await.unwrap();
    let foreign = events.next().await.unwrap().unwrap().cursor().clone();
    let refused = client
        .subscribe(Subscription::new().from(From::After(foreign)))
        .await;
    assert!(
        matches!(refused, Err(Error::CursorForeign { .. })),
        "{:?}",
        refused.err()
    );
    let refused = client.subscribe(Subscription::new().event("opened")).await;
    assert!(
        matches!(&refused, Err(Error::InvalidArgument { field, .. }) if field == "events"),
        "{:?}",
        refused.err()
    );
}

#[tokio::test(start_paused = true)]
async fn without_a_leader_a_request_fails_within_its_timeout() {
    let cluster = FakeCluster::start().await.unwrap();
    let timeout = Duration::from_millis(800);
    let client = cluster.client().unwrap().with_timeout(timeout);
    cluster.cut_off();
    let began = tokio::time::Instant::now();
    let error = client.circuit("payment_api").status().await.unwrap_err();
    assert!(matches!(error, Error::NoLeader { .. }), "{error:?}");
    assert!(began.elapsed() <= timeout, "{:?}", began.elapsed());
}
