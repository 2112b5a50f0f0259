//! What clients in all languages rely on: reflection, and errors that fit into their header limits.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1::{ServerReflectionRequest, ServiceResponse};
use tonic_reflection::pb::v1alpha;

use crate::common::{ApiError, TestCluster, name, scoped, within};
use brama_proto::v1;
use v1::circuits_client::CircuitsClient;
use v1::events_client::EventsClient;

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_never_ends_is_refused() {
    let cluster = TestCluster::start().await;
    let connection = TcpStream::connect(cluster.address(0)).await.unwrap();
    let (mut client, connection) = h2::client::handshake(connection).await.unwrap();
    let connection = tokio::spawn(connection);
    let mut send = async |method: &str| {
        let request = http::Request::post(format!("http://node/brama.v1.Circuits/{method}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())
            .unwrap();
        client = client.clone().ready().await.unwrap();
        let (response, mut body) = client.send_request(request, false).unwrap();
        let part_of_a_message = Bytes::from_static(&[0, 0, 0, 0, 9, 10]);
        body.send_data(part_of_a_message, false).unwrap();
        (response, body)
    };
    let (stream, _stream_body) = send("ReportStream").await;
    let (call, _call_body) = send("Failure").await;
    let (slow, mut slow_body) = send("Failure").await;
    let send_slowly = async {
        // Together, this takes longer than the timeout.
        for _ in 0..8 {
            tokio::time::sleep(Duration::from_millis(1400)).await;
            slow_body.send_data(Bytes::from_static(&[0xff]), false).unwrap();
        }
        slow_body.send_data(Bytes::from_static(&[0xff]), true).unwrap();
        within("a response", slow).await.unwrap()
    };
    let (response, slow) = tokio::join!(within("a response", call), send_slowly);
    let response = response.unwrap();
    assert_eq!(response.headers()["grpc-status"], "4", "{response:?}");
    assert_ne!(slow.headers()["grpc-status"], "4", "{slow:?}");
    let ended = async { stream.await.unwrap().into_body().data().await };
    let ended = tokio::time::timeout(Duration::from_millis(100), ended).await;
    assert!(ended.is_err(), "a stream may be silent: {ended:?}");
    connection.abort();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reflection_lists_the_public_services_only() {
    let cluster = TestCluster::start().await;
    let channel = connect(&cluster, 0, None).await;
    let mut client = ServerReflectionClient::new(channel.clone());
    let mut ask = async |request: MessageRequest| {
        let request = ServerReflectionRequest {
            host: String::new(),
            message_request: Some(request),
        };
        let answers = client
            .server_reflection_info(futures::stream::iter([request]))
            .await;
        let mut answers = answers.unwrap().into_inner();
        answers
            .message()
            .await
            .map(|answer| answer.unwrap().message_response.unwrap())
    };
    let MessageResponse::ListServicesResponse(all) =
        ask(MessageRequest::ListServices(String::new())).await.unwrap()
    else {
        panic!("a list of services");
    };
    let mut names: Vec<_> = all
        .service
        .into_iter()
        .map(|ServiceResponse { name }| name)
        .collect();
    names.retain(|name| !name.starts_with("grpc.reflection."));
    names.sort_unstable();
    assert_eq!(
        names,
        [
            "brama.v1.Access",
            "brama.v1.Backups",
            "brama.v1.Circuits",
            "brama.v1.Cluster",
            "brama.v1.Control",
            "brama.v1.Events",
            "brama.v1.Fleet",
            "brama.v1.History",
            "brama.v1.Monitor",
            "brama.v1.Nodes",
            "brama.v1.Policies",
            "brama.v1.Webhooks",
            "grpc.health.v1.Health"
        ]
    );
    for symbol in [
        "brama.v1.Circuits",
        "brama.v1.Policy",
        "google.protobuf.Timestamp",
    ] {
        let answer = ask(MessageRequest::FileContainingSymbol(symbol.to_owned()))
            .await
            .unwrap();
        assert!(
            matches!(answer, MessageResponse::FileDescriptorResponse(_)),
            "{symbol}"
        );
    }
    let internal = ask(MessageRequest::FileContainingSymbol(
        "brama.internal.v1.Peer".to_owned(),
    ))
    .await;
    assert!(
        !matches!(internal, Ok(MessageResponse::FileDescriptorResponse(_))),
        "{internal:?}"
    );

    // Older tools use the older version of reflection.
    let mut client = v1alpha::server_reflection_client::ServerReflectionClient::new(channel);
    let request = v1alpha::ServerReflectionRequest {
        host: String::new(),
        message_request: Some(v1alpha::server_reflection_request::MessageRequest::ListServices(
            String::new(),
        )),
    };
    let answers = client
        .server_reflection_info(futures::stream::iter([request]))
        .await;
    let answer = answers.unwrap().into_inner().message().await.unwrap().unwrap();
    let Some(v1alpha::server_reflection_response::MessageResponse::ListServicesResponse(all)) =
        answer.message_response
    else {
        panic!("a list of services");
    };
    assert!(
        all.service
            .iter()
            .any(|service| service.name == "brama.v1.Circuits")
    );
    cluster.stop().await;
}

/// gRPC for Java accepts 8 KiB of headers by default. Larger errors would look like a broken
/// connection.
#[tokio::test(flavor = "multi_thread")]
async fn errors_fit_into_8_kib_of_headers() {
    let cluster = TestCluster::three(&[]).await;
    for i in 0..3 {
        let channel = connect(&cluster, i, Some(8 * 1024)).await;
        let mut circuits = CircuitsClient::new(channel.clone());
        // A circuit of the largest size, with characters that headers encode as three each.
        let largest = scoped(&format!("{i}{}", "é".repeat(127)), &"ü".repeat(127));
        let request = v1::RegisterRequest {
            name: Some(largest.clone()),
            policy: Some(v1::Policy {
                max_attempts: Some(3),
                half_open_max_probes: Some(2),
                ..Default::default()
            }),
            metadata: (0..32).map(|i| (format!("{i:k>64}"), "v".repeat(1024))).collect(),
            ..Default::default()
        };
        let circuit = circuits
            .register(request.clone())
            .await
            .unwrap()
            .into_inner()
            .circuit
            .unwrap();
        assert_eq!(circuit.metadata.len(), 32);
        let open = v1::OpenCircuitRequest {
            name: Some(largest.clone()),
            reason: Some("ö".repeat(512)),
            ..Default::default()
        };
        let circuit = circuits
            .open_circuit(open)
            .await
            .unwrap()
            .into_inner()
            .circuit
            .unwrap();
        let status = circuits.register(request).await.unwrap_err();
        assert_eq!(ApiError::from_status(&status).reason, "ALREADY_REGISTERED");
        let attached = attached_circuit(&status);
        let without = v1::Circuit {
            metadata: Default::default(),
            ..circuit
        };
        assert_eq!(attached, without);

        // Invalid values are truncated in errors.
        let long = "é".repeat(100_000);
        let configure = v1::ConfigureRequest {
            clear: vec![long.clone()],
            ..Default::default()
        };
        let status = circuits.configure(configure).await.unwrap_err();
        assert_eq!(ApiError::from_status(&status), ApiError::invalid("clear"));
        let subscribe = v1::SubscribeRequest {
            events: vec![long.clone()],
            ..Default::default()
        };
        let status = EventsClient::new(channel.clone())
            .subscribe(subscribe)
            .await
            .unwrap_err();
        assert_eq!(ApiError::from_status(&status), ApiError::invalid("events"));
        let subscribe = v1::SubscribeRequest {
            scopes: vec![String::new(), long],
            ..Default::default()
        };
        let status = EventsClient::new(channel).subscribe(subscribe).await.unwrap_err();
        assert_eq!(ApiError::from_status(&status), ApiError::invalid("scopes[1]"));
        let remove = v1::UnregisterRequest {
            name: Some(largest),
            reason: None,
            ..Default::default()
        };
        assert!(circuits.unregister(remove).await.unwrap().into_inner().existed);
    }
    cluster.stop().await;
}

/// Circuits without a scope can be listed apart from those of all scopes.
#[tokio::test(flavor = "multi_thread")]
async fn circuits_without_a_scope_can_be_listed() {
    let cluster = TestCluster::start().await;
    for name in [name("a"), scoped("s", "a"), name("b"), scoped("t", "b")] {
        cluster.register(0, &name, v1::Policy::default()).await;
    }
    for (scope, expected) in [
        (
            None,
            vec![name("a"), name("b"), scoped("s", "a"), scoped("t", "b")],
        ),
        (Some(""), vec![name("a"), name("b")]),
        (Some("s"), vec![scoped("s", "a")]),
        (Some("nowhere"), vec![]),
    ] {
        let request = v1::ListRequest {
            scope: scope.map(str::to_owned),
            ..Default::default()
        };
        let listed = cluster.circuits(0).list(request).await.unwrap().into_inner();
        let names: Vec<_> = listed
            .circuits
            .into_iter()
            .filter_map(|circuit| circuit.name)
            .collect();
        assert_eq!(names, expected, "{scope:?}");
    }
    cluster.stop().await;
}

fn attached_circuit(status: &Status) -> v1::Circuit {
    assert_eq!(status.code(), Code::AlreadyExists);
    let details = tonic_types::pb::Status::decode(status.details()).unwrap().details;
    let circuit = details
        .iter()
        .find(|detail| detail.type_url == "type.googleapis.com/brama.v1.Circuit");
    v1::Circuit::decode(&*circuit.unwrap().value).unwrap()
}

/// Connects with a limit on the size of response headers.
async fn connect(cluster: &TestCluster, i: usize, headers: Option<u32>) -> Channel {
    let target = format!("http://{}", cluster.node(i).client_address());
    let endpoint = Endpoint::from_shared(target).unwrap();
    let endpoint = match headers {
        Some(bytes) => endpoint.http2_max_header_list_size(bytes),
        None => endpoint,
    };
    endpoint.connect().await.unwrap()
}
