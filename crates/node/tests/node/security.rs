//! Nodes with `[security]`: who gets in, who sees what, and who did it.

mod audit;
mod credentials;
mod entries;
mod limits;
mod migration;
mod registration;
mod requests;
mod revocation;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use brama_harness::in_process::{Cluster, Options};
use brama_harness::speed::assert_within;
use brama_proto::authorization::{Authorized, BearerToken};
use brama_proto::json::{HTTP_RULES, POOL};
use brama_proto::v1;
use brama_tls::ClientTls;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::Instant;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Endpoint;
use tonic::{Code, Request, Status, Streaming};
use tower_service::Service as _;
use v1::access_client::AccessClient;
use v1::circuits_client::CircuitsClient;
use v1::cluster_client::ClusterClient;
use v1::events_client::EventsClient;

use crate::common::{name, scoped, within};

type Channel = Authorized<tonic::transport::Channel>;

/// The names that a caller with the scope `shop` must not see.
const HIDDEN: [&str; 2] = ["secret-scope", "secret-circuit"];

struct SecureCluster {
    cluster: Cluster,
    tls: ClientTls,
}

fn three_secure_nodes(mode: &'static str) -> Options {
    Options {
        nodes: 3,
        security: Some(mode),
        ..Default::default()
    }
}

impl SecureCluster {
    async fn one_node(mode: &'static str, file: &str) -> Self {
        let options = Options {
            security: Some(mode),
            file: file.to_owned(),
            ..Default::default()
        };
        Self::start_with(options).await
    }

    async fn three(mode: &'static str) -> Self {
        Self::start_with(three_secure_nodes(mode)).await
    }

    async fn start_with(options: Options) -> Self {
        let cluster = Cluster::start(options).await;
        let tls = cluster.certificates().client(None);
        Self { cluster, tls }
    }

    async fn connect(&self, i: usize, tls: &ClientTls, token: Option<&str>) -> Channel {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.cluster.address(i))).unwrap();
        let channel = endpoint.connect_with_connector(tls.connector()).await.unwrap();
        Authorized::new(channel, token.map(|text| BearerToken::new(text).unwrap()))
    }

    async fn channel(&self, i: usize, token: &str) -> Channel {
        self.connect(i, &self.tls, Some(token)).await
    }

    async fn admin(&self, i: usize) -> Channel {
        self.channel(i, self.cluster.certificates().first_token()).await
    }

    async fn create_token(&self, name: &str, role: v1::AccessRole, scopes: &[&str]) -> String {
        let request = v1::CreateTokenRequest {
            name: name.to_owned(),
            role: role.into(),
            scopes: scopes.iter().map(ToString::to_string).collect(),
            ..Default::default()
        };
        let mut admin = AccessClient::new(self.admin(0).await);
        admin.create_token(request).await.unwrap().into_inner().secret
    }

    async fn register(&self, circuit: v1::CircuitName) {
        let request = v1::RegisterRequest {
            name: Some(circuit),
            ..Default::default()
        };
        let mut circuits = CircuitsClient::new(self.admin(0).await);
        circuits.register(request).await.unwrap();
    }

    /// The response to a request over HTTPS: its status, and its text. Of a stream, the first
    /// message and what follows within a second.
    async fn https(&self, method: &str, path: &str, headers: &str) -> (u16, String) {
        let address = self.cluster.address(0);
        let uri = format!("http://{address}").parse().unwrap();
        let mut stream = self.tls.connector().call(uri).await.unwrap().into_inner();
        let request =
            format!("{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = requests::read_until(&mut stream, "\r\n\r\n").await;
        let mut patience = brama_harness::TIMEOUT;
        if answer.contains("text/event-stream") {
            answer += &requests::read_until(&mut stream, "data:").await;
            patience = Duration::from_secs(1);
        }
        let mut answer = answer.into_bytes();
        let _ = tokio::time::timeout(patience, stream.read_to_end(&mut answer)).await;
        let answer = String::from_utf8_lossy(&answer).into_owned();
        let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok());
        (status.unwrap_or_else(|| panic!("{path}: {answer:?}")), answer)
    }

    /// Sends an HTTPS request with a token, and returns the status and the answer.
    async fn https_as(&self, token: &str, method: &str, path: &str) -> (u16, String) {
        self.https(method, path, &format!("Authorization: Bearer {token}\r\n"))
            .await
    }
}

/// Calls a method with an empty request.
async fn call(channel: Channel, path: &str) -> Status {
    let mut client = Grpc::new(channel);
    client.ready().await.unwrap();
    let codec = tonic_prost::ProstCodec::<(), ()>::default();
    let path: PathAndQuery = path.parse().unwrap();
    match client.server_streaming(Request::new(()), path, codec).await {
        Ok(response) => match within("a message", response.into_inner().message()).await {
            Ok(_) => Status::ok(""),
            Err(status) => status,
        },
        Err(status) => status,
    }
}

/// The error that ends a stream.
async fn end_of(mut stream: Streaming<v1::SubscribeResponse>) -> Status {
    within("the stream ends", async {
        loop {
            match stream.message().await {
                Ok(message) => assert!(message.is_some(), "the stream ended without an error"),
                Err(status) => return status,
            }
        }
    })
    .await
}

/// Paths and methods of HTTP, from the rules of the protocol.
fn json_routes() -> Vec<(String, String)> {
    let rules: Value = serde_json::from_str(HTTP_RULES).unwrap();
    let rules = rules["http"]["rules"].as_array().unwrap().iter();
    let of_rule = |rule: &Value| {
        let verbs = ["get", "put", "post", "delete", "patch"];
        let found = verbs
            .into_iter()
            .find_map(|verb| Some((verb, rule[verb].as_str()?)));
        let (verb, path) = found.unwrap();
        (verb.to_uppercase(), path.to_owned())
    };
    let all = rules.flat_map(|rule| {
        let others = rule["additional_bindings"].as_array().into_iter().flatten();
        std::iter::once(rule)
            .chain(others)
            .map(of_rule)
            .collect::<Vec<_>>()
    });
    all.collect()
}

/// All methods come from the descriptors, so a new one cannot be forgotten.
#[tokio::test(flavor = "multi_thread")]
async fn a_caller_without_credentials_gets_only_what_is_public() {
    let cluster = SecureCluster::three("required").await;
    let nobody = || cluster.connect(0, &cluster.tls, None);
    let mut methods = 0;
    for service in POOL.services() {
        for method in service.methods() {
            let path = format!("/{}/{}", service.full_name(), method.name());
            let status = call(nobody().await, &path).await;
            assert_eq!(status.code(), Code::Unauthenticated, "{path}: {status:?}");
            methods += 1;
        }
    }
    assert!(methods > 30, "the methods were found");
    for path in [
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
        "/brama.v1.Circuits/Unknown",
    ] {
        let status = call(nobody().await, path).await;
        assert_eq!(status.code(), Code::Unauthenticated, "{path}: {status:?}");
    }
    let routes = json_routes().into_iter().map(|(verb, path)| {
        // `/v1/circuits/{name.identifier}/open`
        let path = path
            .split('{')
            .map(|part| part.split_once('}').map_or(part, |(_, rest)| rest));
        (verb, path.collect::<Vec<_>>().join("x"))
    });
    let others = ["/metrics", "/openapi.json", "/v1/unknown", "/unknown"]
        .map(|path| ("GET".to_owned(), path.to_owned()));
    for (verb, path) in routes.chain(others) {
        let (status, answer) = cluster.https(&verb, &path, "").await;
        assert_eq!(status, 401, "{verb} {path}: {answer}");
    }
    let health = call(nobody().await, "/grpc.health.v1.Health/Check").await;
    assert_eq!(health.code(), Code::Ok, "{health:?}");
    for path in ["/livez", "/readyz", "/", "/circuit", "/incidents", "/cluster"] {
        let (status, answer) = cluster.https("GET", path, "").await;
        assert_eq!(status, 200, "{path}: {answer}");
        assert!(
            !answer.contains(&cluster.cluster.address(1).to_string()),
            "{path}: {answer}"
        );
    }
    for wrong in ["Bearer brama_first_00", "Bearer", "Basic YTpi"] {
        let (status, _) = cluster
            .https("GET", "/metrics", &format!("Authorization: {wrong}\r\n"))
            .await;
        assert_eq!(status, 401, "{wrong}");
    }
    let admin = cluster.cluster.certificates().first_token();
    let (status, answer) = cluster.https_as(admin, "GET", "/metrics").await;
    assert!(status == 200 && answer.contains("brama_raft_term"), "{answer}");
    cluster.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_sees_and_changes_only_circuits_in_his_scopes() {
    let cluster = SecureCluster::one_node("required", "").await;
    let hidden = scoped(HIDDEN[0], HIDDEN[1]);
    for circuit in [
        scoped("shop-eu", "payments"),
        scoped("shop-us", "stock"),
        hidden.clone(),
    ] {
        cluster.register(circuit).await;
    }
    // It looks like the hidden one.
    cluster.register(scoped("shop-eu", "other")).await;
    let token = cluster
        .create_token("shop", v1::AccessRole::Operate, &["shop-*"])
        .await;
    let channel = cluster.channel(0, &token).await;
    let mut circuits = CircuitsClient::new(channel.clone());
    let listed = circuits
        .list(v1::ListRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert_eq!(listed.circuits.len(), 3, "{listed:?}");

    let subscribe = v1::SubscribeRequest {
        from: Some(v1::subscribe_request::From::Oldest(true)),
        vocabulary: brama_proto::VOCABULARY,
        ..Default::default()
    };
    let mut events = EventsClient::new(cluster.channel(0, &token).await);
    let mut stream = events.subscribe(subscribe).await.unwrap().into_inner();
    let mut seen = 0;
    let patience = |seen| {
        if seen == 0 {
            brama_harness::TIMEOUT
        } else {
            Duration::from_millis(500)
        }
    };
    while let Ok(Ok(Some(message))) = tokio::time::timeout(patience(seen), stream.message()).await {
        let text = format!("{message:?}");
        assert!(HIDDEN.iter().all(|name| !text.contains(name)), "{text}");
        assert!(!text.contains("TokenCreated"), "{text}");
        seen += usize::from(text.contains("payments"));
    }
    assert_eq!(seen, 1);

    // Whatever can be read without parameters.
    for (verb, path) in json_routes() {
        if verb != "GET" || path.contains('{') {
            continue;
        }
        let (status, answer) = cluster.https_as(&token, "GET", &path).await;
        assert!([200, 403].contains(&status), "{path}: {answer}");
        assert!(
            HIDDEN.iter().all(|name| !answer.contains(name)),
            "{path}: {answer}"
        );
    }
    for path in ["/metrics", "/openapi.json", "/livez", "/readyz"] {
        let (_, answer) = cluster.https_as(&token, "GET", path).await;
        assert!(
            HIDDEN.iter().all(|name| !answer.contains(name)),
            "{path}: {answer}"
        );
    }

    // Requests that name the circuit.
    let denied = |status: Status, what: &str| {
        assert_eq!(status.code(), Code::PermissionDenied, "{what}: {status:?}");
    };
    let name = Some(hidden.clone());
    let status = v1::StatusRequest {
        name: name.clone(),
        consistency: None,
    };
    denied(circuits.status(status).await.unwrap_err(), "status");
    let open = v1::OpenCircuitRequest {
        name: name.clone(),
        ..Default::default()
    };
    denied(circuits.open_circuit(open).await.unwrap_err(), "open");
    let failure = v1::FailureRequest {
        name: name.clone(),
        ..Default::default()
    };
    denied(circuits.failure(failure.clone()).await.unwrap_err(), "failure");
    let watch = v1::WatchRequest {
        names: vec![hidden.clone()],
        ..Default::default()
    };
    denied(events.watch(watch).await.unwrap_err(), "watch");
    let configure = v1::ConfigureRequest::default();
    denied(
        circuits.configure(configure).await.unwrap_err(),
        "the policy of all circuits",
    );
    let item = v1::ReportItem {
        name: name.clone(),
        outcomes: vec![v1::Outcome::Failure.into()],
        ..Default::default()
    };
    let batch = v1::ReportRequest {
        items: vec![item],
        ..Default::default()
    };
    let stream = circuits
        .report_stream(futures::stream::iter([batch]))
        .await
        .unwrap();
    let answer = stream.into_inner().message().await.unwrap().unwrap();
    let error = match answer.result {
        Some(v1::report_stream_response::Result::Error(error)) => error,
        other => panic!("{other:?}"),
    };
    assert_eq!(
        (error.code, error.reason.as_str()),
        (Code::PermissionDenied.into(), "PERMISSION_DENIED")
    );

    // Roles.
    let observer = cluster
        .create_token("observer", v1::AccessRole::Observe, &[])
        .await;
    let mut observer = CircuitsClient::new(cluster.channel(0, &observer).await);
    observer.list(v1::ListRequest::default()).await.unwrap();
    denied(
        observer.failure(failure).await.unwrap_err(),
        "a report of an observer",
    );
    let mut admin = ClusterClient::new(channel);
    denied(admin.upgrade(v1::UpgradeRequest {}).await.unwrap_err(), "upgrade");
    cluster.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_streams_of_a_revoked_token_end_on_all_nodes_within_a_second() {
    // The streams must not wait for their next regular message.
    let options = three_secure_nodes("required").with(&[("events.progress_interval", "5m")]);
    let cluster = SecureCluster::start_with(options).await;
    cluster.register(name("payments")).await;
    let token = cluster.create_token("watcher", v1::AccessRole::Report, &[]).await;
    let mut subscribers = Vec::new();
    for i in 0..3 {
        // The token works on all nodes at once.
        let client = EventsClient::new(cluster.channel(i, &token).await);
        let request = v1::SubscribeRequest::default();
        let stream = client.clone().subscribe(request).await.unwrap().into_inner();
        subscribers.push(stream);
    }
    let mut admin = AccessClient::new(cluster.admin(1).await);
    let revoke = v1::RevokeTokenRequest {
        name: "watcher".to_owned(),
        ..Default::default()
    };
    let began = Instant::now();
    assert!(admin.revoke_token(revoke).await.unwrap().into_inner().existed);
    for stream in subscribers {
        let status = end_of(stream).await;
        assert_eq!(status.code(), Code::Unauthenticated, "{status:?}");
        assert_within("the end of a stream", began.elapsed(), Duration::from_secs(1));
    }
    let status = call(cluster.channel(2, &token).await, "/brama.v1.Circuits/List").await;
    assert_eq!(status.code(), Code::Unauthenticated, "{status:?}");
    cluster.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_say_who_changed_something_and_whether_that_is_certain() {
    let cluster = SecureCluster::three("migrate").await;
    let circuit = name("payments");
    cluster.register(circuit.clone()).await;
    let token = cluster.create_token("alice", v1::AccessRole::Operate, &[]).await;
    let follower = (cluster.cluster.leader().await + 1) % 3;
    let open = v1::OpenCircuitRequest {
        name: Some(circuit.clone()),
        actor: Some("deploy 7".to_owned()),
        ..Default::default()
    };
    // A follower forwards the command, with the caller that it has verified.
    let mut circuits = CircuitsClient::new(cluster.channel(follower, &token).await);
    circuits.open_circuit(open.clone()).await.unwrap();
    // While the cluster is switched, callers without a token may do everything, under any name.
    let plain = Endpoint::from_shared(format!("http://{}", cluster.cluster.address(0))).unwrap();
    let mut anonymous = CircuitsClient::new(plain.connect().await.unwrap());
    let close = v1::CloseCircuitRequest {
        name: Some(circuit),
        actor: Some("alice".to_owned()),
        ..Default::default()
    };
    anonymous.close_circuit(close).await.unwrap();
    let mut admin = ClusterClient::new(cluster.admin(0).await);
    let transfer = v1::TransferLeaderRequest { node_id: None };
    admin.transfer_leader(transfer).await.unwrap();

    let subscribe = v1::SubscribeRequest {
        from: Some(v1::subscribe_request::From::Oldest(true)),
        events: [
            "circuit_opened",
            "circuit_closed",
            "token_created",
            "cluster_changed",
        ]
        .map(str::to_owned)
        .to_vec(),
        vocabulary: brama_proto::VOCABULARY,
        ..Default::default()
    };
    let mut events = EventsClient::new(cluster.admin(0).await);
    let mut stream = events.subscribe(subscribe).await.unwrap().into_inner();
    let mut found = Vec::new();
    while found.len() < 5 {
        let message = within("an event", stream.message()).await.unwrap().unwrap();
        if let Some(v1::subscribe_response::Message::Event(event)) = message.message {
            let actor = event.actor.clone().unwrap_or_default();
            found.push((event.r#type(), actor, event.verified));
        }
    }
    use v1::EventType::{CircuitClosed, CircuitOpened, ClusterChanged, TokenCreated};
    let expected = [
        (TokenCreated, "", false),
        (TokenCreated, "first", true),
        (CircuitOpened, "alice (deploy 7)", true),
        (CircuitClosed, "alice", false),
        (ClusterChanged, "first", true),
    ];
    let expected = expected.map(|(kind, actor, verified)| (kind, actor.to_owned(), verified));
    assert_eq!(found, expected);
    cluster.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_certificate_takes_the_place_of_a_token() {
    let cluster = SecureCluster::one_node("required", "").await;
    let tls = cluster.cluster.certificates().issue_client("scraper");
    let status = call(cluster.connect(0, &tls, None).await, "/brama.v1.Circuits/List").await;
    assert_eq!(status.code(), Code::Unauthenticated, "{status:?}");
    let mut admin = AccessClient::new(cluster.admin(0).await);
    let mut create = v1::CreateTokenRequest {
        name: "scraper".to_owned(),
        role: v1::AccessRole::Observe.into(),
        certificate: true,
        max_calls_per_second: 5,
        ..Default::default()
    };
    let created = admin.create_token(create.clone()).await.unwrap().into_inner();
    assert_eq!(created.secret, "");
    let channel = cluster.connect(0, &tls, None).await;
    let (mut statuses, began) = (Vec::new(), Instant::now());
    within("a call is refused", async {
        while statuses.iter().all(|status: &Status| status.code() == Code::Ok) {
            let calls = (0..20).map(|_| call(channel.clone(), "/brama.v1.Circuits/List"));
            statuses.extend(futures::future::join_all(calls).await);
        }
    })
    .await;
    let allowed = statuses.iter().filter(|status| status.code() == Code::Ok).count();
    let earned = (5.0 * began.elapsed().as_secs_f64()).ceil() as usize;
    assert!((5..=5 + earned).contains(&allowed), "{statuses:?}");
    let refused = statuses.iter().find(|status| status.code() != Code::Ok).unwrap();
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused:?}");

    create.expires_in_ms = Some(2000);
    create.certificate = false;
    create.name = "short".to_owned();
    create.max_calls_per_second = 0;
    let began = Instant::now();
    let short = admin.create_token(create).await.unwrap().into_inner().secret;
    let mut events = EventsClient::new(cluster.channel(0, &short).await);
    let end = match events.subscribe(v1::SubscribeRequest::default()).await {
        Ok(stream) => end_of(stream.into_inner()).await,
        // On a busy machine, the token can expire first.
        Err(status) => status,
    };
    assert_eq!(end.code(), Code::Unauthenticated);
    assert!(began.elapsed() > Duration::from_millis(1900), "it ended early");
    cluster.cluster.stop().await;
}

/// Old and new certificates work together until the last node has a new one.
#[tokio::test(flavor = "multi_thread")]
async fn certificates_and_their_ca_are_replaced_without_a_failed_call() {
    let cluster = SecureCluster::three("required").await;
    cluster.register(name("payments")).await;
    let certificates = cluster.cluster.certificates();
    let token = certificates.first_token();
    let stop = AtomicBool::new(false);
    let call = async |channel: Channel| {
        let success = v1::SuccessRequest {
            name: Some(name("payments")),
            ..Default::default()
        };
        CircuitsClient::new(channel).success(success).await.unwrap();
    };
    let on_one_connection = async |i: usize| {
        let channel = cluster.channel(i, token).await;
        let mut calls = 0;
        while !stop.load(Relaxed) {
            call(channel.clone()).await;
            calls += 1;
        }
        calls
    };
    let connected = tokio::sync::Notify::new();
    let on_new_connections = async || {
        let mut calls = 0;
        while !stop.load(Relaxed) {
            call(cluster.channel(calls % 3, token).await).await;
            connected.notify_waiters();
            calls += 1;
        }
        calls
    };
    let replace = async || {
        let reload = async || {
            for i in 0..3 {
                cluster.cluster.node(i).reload_certificates().await;
                // Each node gets a new connection in this state, however slow the machine is.
                for _ in 0..4 {
                    connected.notified().await;
                }
            }
        };
        let old = std::fs::read_to_string(certificates.path("ca.crt")).unwrap();
        let new = certificates.replace_ca();
        certificates.trust(&[&old, &new]);
        reload().await;
        for id in 1..=3 {
            certificates.issue_node(id);
        }
        reload().await;
        certificates.trust(&[&new]);
        reload().await;
        stop.store(true, Relaxed);
    };
    let (one, two, three, new, ()) = tokio::join!(
        on_one_connection(0),
        on_one_connection(1),
        on_one_connection(2),
        on_new_connections(),
        replace()
    );
    assert!(
        one > 10 && two > 10 && three > 10 && new > 10,
        "{one} {two} {three} {new}"
    );
    cluster.cluster.stop().await;
}
