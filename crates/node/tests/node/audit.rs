//! Who sees what of the audit and of the history.

use brama_harness::in_process::{Cluster, Options};
use brama_proto::authorization::{Authorized, BearerToken};
use brama_proto::v1::{self, AccessRole, EventType as Type};
use tonic::transport::Endpoint;
use v1::access_client::AccessClient;
use v1::circuits_client::CircuitsClient;
use v1::control_client::ControlClient;
use v1::history_client::HistoryClient;

use crate::common::scoped;

#[tokio::test(flavor = "multi_thread")]
async fn each_caller_gets_only_the_changes_within_its_rights() {
    let cluster = Cluster::start(Options {
        security: Some("required"),
        ..Default::default()
    })
    .await;
    let endpoint = Endpoint::from_shared(format!("http://{}", cluster.address(0))).unwrap();
    let tls = cluster.certificates().client(None);
    let channel = endpoint.connect_with_connector(tls.connector()).await.unwrap();
    let with = |token: &str| Authorized::new(channel.clone(), Some(BearerToken::new(token).unwrap()));
    let admin = with(cluster.certificates().first_token());
    let mut circuits = CircuitsClient::new(admin.clone());
    for scope in ["shop", "secret"] {
        let name = Some(scoped(scope, "a"));
        circuits
            .register(v1::RegisterRequest {
                name: name.clone(),
                ..Default::default()
            })
            .await
            .unwrap();
        circuits
            .open_circuit(v1::OpenCircuitRequest {
                name,
                ..Default::default()
            })
            .await
            .unwrap();
    }
    let profile = Some(v1::Profile {
        name: "secret".to_owned(),
        ..Default::default()
    });
    ControlClient::new(admin.clone())
        .put_profile(v1::PutProfileRequest {
            profile,
            ..Default::default()
        })
        .await
        .unwrap();

    let all = [
        Type::TokenCreated,
        Type::CircuitOpened,
        Type::CircuitOpened,
        Type::ProfileChanged,
        Type::TokenCreated,
    ];
    let of_circuit = [Type::Registration, Type::CircuitOpened, Type::ProfileChanged];
    for (name, role, scope, audited, in_history) in [
        ("root", AccessRole::Admin, None, &all[..], &of_circuit[..]),
        ("viewer", AccessRole::Observe, None, &all[1..4], &of_circuit[..]),
        (
            "team",
            AccessRole::Admin,
            Some("sho*"),
            &all[1..2],
            &of_circuit[..2],
        ),
    ] {
        let request = v1::CreateTokenRequest {
            name: name.to_owned(),
            role: role.into(),
            scopes: scope.map(str::to_owned).into_iter().collect(),
            ..Default::default()
        };
        let token = AccessClient::new(admin.clone())
            .create_token(request)
            .await
            .unwrap()
            .into_inner()
            .secret;
        let mut history = HistoryClient::new(with(&token));
        let types = |events: &[v1::Event]| events.iter().map(v1::Event::r#type).collect::<Vec<_>>();
        let audit = history
            .audit(v1::AuditRequest::default())
            .await
            .unwrap()
            .into_inner();
        assert_eq!(types(&audit.events), audited, "{name}");
        assert_eq!(
            format!("{audit:?}").contains("\"secret\""),
            scope.is_none(),
            "{audit:?}"
        );
        let request = v1::ReadHistoryRequest {
            name: Some(scoped("shop", "a")),
            ..Default::default()
        };
        assert_eq!(
            types(&history.read(request).await.unwrap().into_inner().events),
            in_history,
            "{name}"
        );
    }
    cluster.stop().await;
}
