//! A service that registers its circuits again does not undo the work of an operator.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn only_an_operator_replaces_configured_options_or_shortens_a_manual_opening() {
    let secure = SecureCluster::three("required").await;
    let service = secure.create_token("service", v1::AccessRole::Report, &[]).await;
    let operator = secure
        .create_token("operator", v1::AccessRole::Operate, &[])
        .await;
    secure.register(name("pay")).await;
    let mut operator = CircuitsClient::new(secure.channel(0, &operator).await);
    let tuned = v1::Policy {
        max_attempts: Some(2),
        ..Default::default()
    };
    let configure = v1::ConfigureRequest {
        name: Some(name("pay")),
        policy: Some(tuned.clone()),
        ..Default::default()
    };
    operator.configure(configure).await.unwrap();
    let open = v1::OpenCircuitRequest {
        name: Some(name("pay")),
        ..Default::default()
    };
    let opened = operator
        .open_circuit(open)
        .await
        .unwrap()
        .into_inner()
        .circuit
        .unwrap();

    let update = |expiry_ms| v1::RegisterRequest {
        name: Some(name("pay")),
        policy: Some(v1::Policy {
            max_attempts: Some(9999),
            expiry: Some(v1::Expiry {
                kind: Some(v1::expiry::Kind::Ms(expiry_ms)),
            }),
            ..Default::default()
        }),
        if_exists: v1::IfExists::Update.into(),
        ..Default::default()
    };
    for node in 0..3 {
        let mut service = CircuitsClient::new(secure.channel(node, &service).await);
        let response = service.register(update(1)).await.unwrap().into_inner();
        assert_eq!(
            response.kept,
            Some(v1::Kept {
                options: Some(tuned.clone()),
                opening: true
            })
        );
        let circuit = response.circuit.unwrap();
        assert_eq!(
            (circuit.expires_at, circuit.policy.unwrap().max_attempts),
            (opened.expires_at, 2)
        );
    }
    let response = operator.register(update(2)).await.unwrap().into_inner();
    let circuit = response.circuit.unwrap();
    assert_eq!(
        (response.kept, circuit.policy.unwrap().max_attempts),
        (None, 9999)
    );
    assert_ne!(circuit.expires_at, opened.expires_at);
    secure.cluster.stop().await;
}
