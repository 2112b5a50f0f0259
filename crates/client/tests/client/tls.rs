//! The client with encryption and tokens.

use brama_client::{Client, ClientBuilder, Error, Policy, Subscription};
use brama_harness::in_process::{Cluster, Options};
use brama_harness::within;
use brama_proto::authorization::{Authorized, BearerToken};
use brama_proto::v1::{self, access_client::AccessClient};
use futures::StreamExt as _;
use tonic::transport::Endpoint;

use crate::support::patient;

async fn secure_cluster() -> Cluster {
    let options = Options {
        security: Some("required"),
        ..Default::default()
    };
    Cluster::start(options).await
}

fn client(cluster: &Cluster) -> ClientBuilder {
    patient().endpoints([cluster.address(0).to_string()])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_connects_with_a_ca_and_a_token() {
    let cluster = secure_cluster().await;
    let certificates = cluster.certificates();
    let file = certificates.path("service.token");
    std::fs::write(&file, format!("{}\n", certificates.first_token())).unwrap();
    let secure = client(&cluster).ca_file(certificates.path("ca.crt"));
    let service = secure.clone().token_file(&file).connect().await.unwrap();
    let circuit = service.circuit("payment_api");
    circuit.register(Policy::default()).await.unwrap();
    circuit.failure("timeout").await.unwrap();
    assert_eq!(circuit.status().await.unwrap().totals.failures, 1);

    let nobody = secure.connect_lazy().unwrap();
    let error = nobody.circuit("payment_api").status().await.unwrap_err();
    assert!(error.to_string().contains("token"), "{error}");
    let wrong = client(&cluster).ca_file("/nowhere/ca.crt").connect_lazy();
    assert!(matches!(wrong, Err(Error::InvalidArgument { .. })), "{wrong:?}");
    cluster.stop().await;
}

#[test]
fn a_token_is_not_sent_over_a_network_without_encryption() {
    let client = |endpoint: &str| {
        Client::builder()
            .endpoints([endpoint])
            .token("secret")
            .connect_lazy()
    };
    let error = client("brama.example:7401").unwrap_err();
    assert!(error.to_string().contains("without encryption"), "{error}");
    assert!(!format!("{error:?}").contains("secret"), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_and_subscriptions_continue_with_a_rotated_token_file() {
    let cluster = secure_cluster().await;
    let certificates = cluster.certificates();
    let endpoint = Endpoint::from_shared(format!("http://{}", cluster.address(0))).unwrap();
    let channel = endpoint.connect_with_connector_lazy(certificates.client(None).connector());
    let admin = AccessClient::new(Authorized::new(
        channel,
        BearerToken::new(certificates.first_token()),
    ));
    let file = certificates.path("service.token");
    let create = async |name: &str| {
        let request = v1::CreateTokenRequest {
            name: name.into(),
            role: v1::AccessRole::Report.into(),
            ..Default::default()
        };
        let created = admin.clone().create_token(request).await.unwrap().into_inner();
        std::fs::write(&file, created.secret).unwrap();
    };
    let revoke = async |name: &str| {
        let request = v1::RevokeTokenRequest {
            name: name.into(),
            ..Default::default()
        };
        admin.clone().revoke_token(request).await.unwrap();
    };
    create("old").await;
    let service = client(&cluster)
        .ca_file(certificates.path("ca.crt"))
        .token_file(&file);
    let service = service.connect().await.unwrap();
    let circuit = service.circuit("payment_api");
    circuit.register(Policy::default()).await.unwrap();
    let mut events = service
        .subscribe(Subscription::new().event("circuit_opened"))
        .await
        .unwrap();

    create("new").await;
    revoke("old").await;
    for _ in 0..5 {
        circuit.call(async { Err::<(), _>("down") }).await.unwrap_err();
    }
    service.flush().await.unwrap();
    assert_eq!(circuit.status().await.unwrap().totals.failures, 5);
    within("the circuit opens", events.next()).await.unwrap().unwrap();

    // Without another token in the file, a refusal is final.
    revoke("new").await;
    let ended = within("the stream ends", events.next()).await.unwrap();
    assert!(matches!(ended, Err(Error::Denied { .. })), "{ended:?}");
    cluster.stop().await;
}
