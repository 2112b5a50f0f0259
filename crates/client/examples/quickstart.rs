//! Shows the main parts of the client. Run `brama dev` in one terminal, and
//! `cargo run -p brama-client --example quickstart [ENDPOINT..]` in another.
//!
//! The snippets in crates/client/README.md are taken from this file. The test `guide.rs` compares
//! them.

use std::error::Error;
use std::time::Duration;

use brama_client::{
    CallError, Circuit, Classified, Client, ClientEvent, Decision, Failure, From, Item, NotMade,
    OnUnreachable, Outcome, Policy, ReportError, Subscription, WatchItem, circuit_breaker,
};
use futures::StreamExt;
use tower::ServiceExt;

/// Calls a dependency.
async fn charge(amount: u32) -> Result<&'static str, String> {
    match amount {
        0 => Err("400 nothing to pay".to_owned()),
        1..100 => Ok("receipt"),
        _ => Err("503 bank is closed".to_owned()),
    }
}

/// An invalid request says nothing about the bank.
fn classify_error(error: &str) -> Classified {
    if error.starts_with('4') {
        Classified::Ignore
    } else {
        Classified::Failure(error.to_owned())
    }
}

#[circuit_breaker("payment_api", scope = "quickstart", on_error = classify_error, fallback = pay_later)]
async fn pay(amount: u32) -> Result<&'static str, String> {
    charge(amount).await
}

async fn pay_later(amount: u32, why: NotMade) -> Result<&'static str, String> {
    println!("{amount} will be paid later: {why}");
    Ok("IOU")
}

/// Starts also while the cluster is away.
async fn start_without_cluster(endpoints: Vec<String>) -> Result<Client, brama_client::Error> {
    let client = Client::builder().endpoints(endpoints).connect_lazy()?;
    let payments = client.circuit("payment_api");
    payments.declare(Policy::new().adaptive(true)).await?;
    Ok(client)
}

async fn charge_twice(payments: &Circuit) -> anyhow::Result<()> {
    for _ in 0..2 {
        let charge = async { charge(10).await.map_err(anyhow::Error::msg) };
        payments.call(charge).await.map_err(CallError::flatten)?;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut endpoints: Vec<String> = std::env::args().skip(1).collect();
    if endpoints.is_empty() {
        endpoints = ["127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403"]
            .map(str::to_owned)
            .to_vec();
    }
    start_without_cluster(endpoints.clone()).await?.close().await;
    let client = Client::builder()
        .endpoints(endpoints)
        .actor("shop")
        .timeout(Duration::from_secs(3))
        .on_unreachable(OnUnreachable::LocalBreaker)
        .connect_lazy()?;
    let payments = client.circuit("payment_api").scope("quickstart");

    // Every replica does this when it starts. The newest one sets the policy. This one lets the
    // example open and recover quickly. A real service uses `Policy::new().adaptive(true)`.
    let policy = Policy::new().max_attempts(2).expiry(Duration::from_millis(500));
    let registered = payments.register(policy).await?;
    println!(
        "registered: {}, created: {}",
        registered.circuit.state.name(),
        registered.created
    );

    // When the fleet starts and stops rejecting calls, from now on. This is for people and
    // dashboards. A consumer pauses by `wait_ready`.
    let mut events = client
        .subscribe(
            Subscription::new()
                .circuit(payments.name().clone())
                .event("condition_change")
                .filter_with(|event| event.generation > 0)
                .from(From::Now),
        )
        .await?;

    // Whether the cluster is reachable.
    let mut health = client.health_events();
    tokio::spawn(async move {
        while let Some(change) = health.next().await {
            println!("the cluster: {change:?}");
        }
    });
    println!("health: {:?}", client.health());

    // Makes the call if the circuit allows it, and reports the outcome.
    match payments.call(charge(10)).await {
        Ok(receipt) => println!("paid: {receipt}"),
        // The call was made and failed.
        Err(CallError::Inner(error)) => println!("the bank said: {error}"),
        // The circuit rejected the call: it is open, or half-open without a free permit.
        Err(CallError::Rejected { retry_after, .. }) => println!("rejected, retry in {retry_after:?}"),
        // The call was not made: the name is invalid, or the program has too many circuits.
        Err(CallError::Cluster(error)) => println!("not made: {error}"),
    }

    println!("charged twice: {:?}", charge_twice(&payments).await);

    match payments.call_within(Duration::from_millis(300), charge(10)).await {
        Ok(receipt) => println!("paid in time: {receipt}"),
        Err(error) => println!("not paid in time: {error}"),
    }

    // An invalid request is not a failure of the bank.
    let classify = |result: &Result<&str, String>| match result {
        Ok(_) => Classified::Success,
        Err(error) if error.starts_with('4') => Classified::Ignore,
        Err(error) => Classified::Failure(error.clone()),
    };
    for amount in [0, 500, 500, 20] {
        match payments.call_with(charge(amount), classify).await {
            Ok(receipt) => println!("{amount}: paid, {receipt}"),
            Err(error) => println!("{amount}: {error}"),
        }
        // Outcomes are reported in the background. Waiting for that makes the output the same in
        // each run.
        client.flush().await?;
    }

    // A guarded call in separate steps: get a permit, call, and report the outcome.
    match payments.try_acquire().await {
        Ok(permit) => match charge(30).await {
            Ok(_) => permit.success(),
            Err(error) => permit.complete(Classified::Failure(error)),
        },
        Err(error) => println!("30: {error}"),
    }
    if let Decision::Pass(permit) = payments.decide() {
        let failure = Failure::new("too many payments today").class("quota");
        permit.failed(failure.retry_after(Duration::from_secs(60)));
    }

    // A tower service that the circuit guards.
    let service = payments.wrap(tower::service_fn(charge));
    match service.oneshot(40).await {
        Ok(receipt) => println!("service: {receipt}"),
        Err(error) => println!("service: {error}"),
    }

    // A function that the circuit guards. It uses the installed client.
    brama_client::install(client.clone());
    println!("function: {:?}", pay(50).await);

    let mut cursor = None;
    for _ in 0..2 {
        if let Some(ClientEvent::Event { event, cursor: after }) = events.next().await.transpose()? {
            println!("event {}: {}", event.revision, event.kind.name());
            cursor = Some(after);
        }
    }
    println!("another process can continue from {cursor:?}");

    // Outcomes that the program counted itself. Each counts exactly once.
    let mut session = client.session();
    let outcomes = vec![Item::of(payments.name().clone(), Outcome::Success)];
    match session.report(outcomes).await {
        Ok(reply) => println!("counted: {:?}", reply.items),
        Err(ReportError::Pending(error)) => {
            println!("not acknowledged yet, sent again with the next batch: {error}")
        }
        Err(error) => println!("not counted: {error}"),
    }

    // A snapshot, followed by events.
    let mut watch = client.watch([payments.name().clone()]).await?;
    if let Some(WatchItem::Snapshot { circuits, revision }) = watch.next().await.transpose()? {
        println!(
            "at revision {revision}: {} is {}",
            circuits[0].name,
            circuits[0].state.name()
        );
    }

    payments.unregister(Some("end of the example")).await?;
    println!("all reports sent: {}", client.close().await);
    Ok(())
}
