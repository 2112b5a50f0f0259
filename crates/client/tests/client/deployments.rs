//! Policies that follow a deployment. tests/conformance has the cases with several processes.

use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{Circuit, Client, Configure, Error, NotMade, Policy, Register, circuit_breaker};

use crate::support::within;

#[circuit_breaker("pay", client = client)]
async fn without_policy(client: &Client) -> Result<(), NotMade> {
    Ok(())
}

#[circuit_breaker("pay", client = client, policy = Policy::new().max_attempts(7), follow_deployment = true)]
async fn following(client: &Client) -> Result<(), NotMade> {
    Ok(())
}

async fn max_attempts(circuit: &Circuit) -> u32 {
    circuit.status().await.unwrap().policy.max_attempts
}

#[tokio::test(start_paused = true)]
async fn a_function_sets_the_policy_of_a_circuit_that_exists() {
    let cluster = FakeCluster::start().await.unwrap();
    let first = Policy::new().max_attempts(3).expiry(Duration::from_secs(90));
    let circuit = cluster.client().unwrap().circuit("pay");
    circuit.register(first).await.unwrap();

    let client = cluster.client().unwrap();
    without_policy(&client).await.unwrap();
    assert_eq!(max_attempts(&circuit).await, 3);
    following(&client).await.unwrap();
    within("the new policy", async {
        while max_attempts(&circuit).await != 7 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    assert_eq!(circuit.config().await.unwrap().own, Policy::new().max_attempts(7));
}

#[tokio::test(start_paused = true)]
async fn each_client_of_a_fake_cluster_is_a_deployment() {
    let cluster = FakeCluster::start().await.unwrap();
    let [old, new] = [(); 2].map(|()| {
        let client = cluster.client_with(Client::builder().actor("shop")).unwrap();
        client.circuit("pay").follow_deployment()
    });
    old.register(Policy::new().max_attempts(3)).await.unwrap();
    let by_hand = Configure {
        set: Policy::new().max_attempts(20),
        ..Configure::default()
    };
    old.configure(by_hand).await.unwrap();
    new.register(Policy::new().max_attempts(7)).await.unwrap();
    old.register(Policy::new().max_attempts(3)).await.unwrap();

    let config = old.config().await.unwrap();
    assert_eq!(config.service.as_deref(), Some("shop"));
    let origin = config
        .origins
        .iter()
        .find(|origin| origin.option == "max_attempts")
        .unwrap();
    let values = [&origin.applies].into_iter().chain(&origin.hides);
    let values: Vec<_> = values.map(|it| (it.layer.as_str(), it.value.as_str())).collect();
    assert_eq!(values, [("hand", "20"), ("code", "7")]);

    let refused = new.register_with(Register::default()).await.unwrap_err();
    assert!(matches!(refused, Error::InvalidArgument { .. }), "{refused}");
}

#[circuit_breaker("pay", client = client, policy = Policy::new().max_attempts(9))]
async fn with_policy(client: &Client) -> Result<(), NotMade> {
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_policy_of_a_stated_service_follows_unless_the_program_keeps_it() {
    let cluster = FakeCluster::start().await.unwrap();
    let process_of = |service: &str| cluster.client_with(Client::builder().actor(service)).unwrap();
    let attempts = |number| Policy::new().max_attempts(number);
    let circuit = process_of("shop").circuit("pay");
    circuit.register(attempts(3)).await.unwrap();
    for (process, number, expected) in [
        (process_of("shop").circuit("pay"), 7, 7),
        (process_of("shop").circuit("pay").keep_policy(), 4, 7),
        (process_of("billing").circuit("pay"), 4, 7),
        (cluster.client().unwrap().circuit("pay"), 4, 7),
    ] {
        process.register(attempts(number)).await.unwrap();
        assert_eq!(max_attempts(&circuit).await, expected);
    }
    process_of("shop")
        .circuit("pay")
        .register(Policy::new())
        .await
        .unwrap();
    let client = process_of("shop");
    without_policy(&client).await.unwrap();
    cluster.settle().await;
    assert_eq!(max_attempts(&circuit).await, 7);
    with_policy(&client).await.unwrap();
    within("the new policy", async {
        while max_attempts(&circuit).await != 9 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    let empty = process_of("shop").circuit("pay").follow_deployment();
    empty.register(Policy::new()).await.unwrap();
    assert_eq!(circuit.config().await.unwrap().own, Policy::new());
}
