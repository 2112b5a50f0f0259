//! The snippets of crates/client/README.md are in the examples or in this file, so they compile.

use std::time::Duration;

use brama_client::testing::{FakeCluster, with_client};
use brama_client::{
    Bulk, BulkAction, Circuit, CircuitMode, Client, Error, NotMade, Policy, Profile, Selector, StateName,
    circuit_breaker,
};

const GUIDE: &str = concat!(
    include_str!("../../README.md"),
    include_str!("../../REFERENCE.md")
);
const PROGRAMS: [&str; 8] = [
    include_str!("../../../../tests/integrations/sdks/rust/src/databases.rs"),
    include_str!("../../examples/quickstart.rs"),
    include_str!("../../examples/reqwest.rs"),
    include_str!("bodies.rs"),
    include_str!("guide.rs"),
    include_str!("hooks.rs"),
    include_str!("streams.rs"),
    include_str!("telemetry.rs"),
];

#[test]
fn every_snippet_of_the_guide_is_in_a_program() {
    let programs = PROGRAMS.map(without_white_space);
    let snippets: Vec<_> = GUIDE
        .split("```rust\n")
        .skip(1)
        .filter_map(|rest| rest.split("```").next())
        .collect();
    assert!(snippets.len() > 5, "the guide has snippets");
    for snippet in snippets {
        let text = without_white_space(snippet);
        assert!(
            programs.iter().any(|program| program.contains(&text)),
            "in no program:\n{snippet}"
        );
    }
}

/// The guide has another indentation.
fn without_white_space(text: &str) -> String {
    text.split_whitespace().collect()
}

#[circuit_breaker("payment_api")]
async fn pay(amount: u32) -> Result<u32, NotMade> {
    Ok(amount)
}

#[tokio::test]
async fn the_first_example_starts_while_the_cluster_is_down() {
    // It accepts connections, and answers nothing.
    let node = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let settings = Client::builder().endpoints([node.local_addr().unwrap().to_string()]);
    let client = settings
        .timeout(Duration::from_millis(100))
        .connect_lazy()
        .unwrap();
    let payments = client.circuit("payment_api");
    let invalid = client
        .circuit("other")
        .declare(Policy::new().max_attempts(0))
        .await;
    assert!(matches!(invalid, Err(Error::InvalidArgument { .. })));
    payments.declare(Policy::new().max_attempts(1)).await.unwrap();
    let fail = || payments.call(async { Err::<(), _>(std::io::Error::other("down")) });
    assert!(matches!(fail().await, Err(brama_client::CallError::Inner(_))));
    assert!(matches!(
        fail().await,
        Err(brama_client::CallError::Rejected { .. })
    ));
}

#[tokio::test]
async fn payments_stop_while_the_bank_is_down() {
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client().unwrap();
    let payments = client.circuit("payment_api");
    payments.register(Policy::new()).await.unwrap();

    cluster.set_state(&payments, StateName::Open).await.unwrap();
    assert!(with_client(client.clone(), pay(10)).await.is_err());
    cluster.simulate_recovery(&payments).await.unwrap();
    assert!(with_client(client, pay(10)).await.is_ok());
}

async fn register(payments: &Circuit) -> Result<bool, Error> {
    let policy = Policy::new().adaptive(true);
    let registered = payments.register(policy).await?;
    Ok(registered.created)
}

#[tokio::test(start_paused = true)]
async fn a_service_registers_the_recommended_policy() {
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client().unwrap();
    assert!(register(&client.circuit("payment_api")).await.unwrap());
}

fn connect_with_security(endpoints: [&str; 1]) -> Result<Client, Error> {
    // The cluster has `[security]`: BRAMA_CA and BRAMA_TOKEN_FILE say where the files are.
    let client = Client::builder()
        .endpoints(endpoints)
        .credentials_from_env()
        .connect_lazy()?;
    Ok(client)
}

#[tokio::test(start_paused = true)]
async fn without_variables_there_are_no_credentials() {
    let unused = brama_harness::ports::Port::reserve().unwrap();
    let address = unused.address().to_string();
    let client = connect_with_security([&address]).unwrap();
    let error = register(&client.circuit("payment_api")).await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
}

async fn operate(client: &Client, payments: &Circuit) -> Result<u64, Error> {
    let an_hour = Some(Duration::from_secs(3600));
    payments
        .set_mode(CircuitMode::ForcedOpen, an_hour, Some("maintenance"))
        .await?;

    let shop = Selector {
        scope: Some("shop*".into()),
        ..Selector::default()
    };
    let bulk = Bulk::new(shop, BulkAction::Reset).because("the new network works");
    for circuit in client.preview(&bulk, None).await?.circuits {
        println!("would be reset: {}", circuit.name);
    }
    let result = client.bulk(&bulk).await?;
    println!("{} of {} circuits were reset", result.changed, result.matched);

    let fragile = Profile {
        policy: Policy::new().max_attempts(2),
        bindings: vec![Selector {
            metadata: vec![("team".into(), "pay".into())],
            ..Selector::default()
        }],
        ..Profile::default()
    };
    let (revision, _) = client.put_profile("fragile", fragile, None).await?;
    Ok(revision)
}

#[tokio::test(start_paused = true)]
async fn operators_change_many_circuits() {
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client().unwrap();
    let payments = client.scoped("shop", "payment_api");
    payments.register(Policy::new()).await.unwrap();
    assert!(operate(&client, &payments).await.unwrap() > 0);
    cluster.settle().await;
    assert_eq!(payments.known_state(), Some(StateName::Open));
}
