//! Clients for the nodes of a [`brama_harness`] cluster.

#![allow(
    dead_code,
    unreachable_pub,
    clippy::unwrap_used,
    reason = "a test may panic, its modules are its own, and each test file uses some of this"
)]

pub mod http;
pub mod scrape;

use std::fmt::Debug;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};
use tonic_types::StatusExt as _;

use brama_harness::TIMEOUT;
use brama_harness::in_process::{Cluster, Options};
use brama_harness::spec::ElectionTimeout;
use brama_harness::speed::assert_within;
use brama_node::Node;
use brama_proto::v1;
use v1::circuits_client::CircuitsClient;
use v1::cluster_client::ClusterClient;
use v1::control_client::ControlClient;
use v1::events_client::EventsClient;

pub use brama_harness::within;

/// A cluster with a connection to each node that has created it.
pub struct TestCluster {
    cluster: Cluster,
    channels: Vec<Channel>,
}

impl Deref for TestCluster {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for TestCluster {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

impl TestCluster {
    /// Starts one node with default settings, and waits until it is ready.
    pub async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// Starts one node with these settings, and waits until it is ready.
    pub async fn start_with(settings: &[(&str, &str)]) -> Self {
        Self::new(Options::default().with(settings)).await
    }

    /// Starts three nodes. Their leader changes only if it hands over.
    pub async fn three(settings: &[(&str, &str)]) -> Self {
        Self::new(three_nodes(ElectionTimeout::Long).with(settings)).await
    }

    /// Starts three nodes that notice the loss of a majority, and can hold an election at any time.
    pub async fn with_elections(settings: &[(&str, &str)]) -> Self {
        Self::new(three_nodes(ElectionTimeout::Short).with(settings)).await
    }

    pub async fn new(options: Options) -> Self {
        let nodes = options.nodes as usize;
        let cluster = Cluster::start(options).await;
        let channels = (0..nodes).map(|i| channel(cluster.address(i))).collect();
        Self { cluster, channels }
    }

    /// Advances the clocks of all nodes by a second, and lets their timers fire. A longer step
    /// would look like a stalled cluster. The test must have a runtime with one thread.
    pub async fn skip_a_second(&self) {
        for i in 0..self.channels.len() {
            self.config(i).clock.skip_ms(1000);
        }
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(1)).await;
        tokio::time::resume();
    }

    /// Stops a node, and gives it the time to release its files on a busy machine.
    pub async fn stop_node(&mut self, i: usize) {
        self.node(i).stop(TIMEOUT / 2).await;
        self.cluster.stop_node(i).await;
    }

    /// Stops a node with [`stop_gracefully`]. The others must be a majority.
    pub async fn hand_over_and_stop(&mut self, i: usize) {
        stop_gracefully(self.node(i)).await;
        self.cluster.stop_node(i).await;
    }

    /// Restarts a node with its existing data.
    pub async fn start_node(&mut self, i: usize) {
        self.cluster.start_node(i).await;
        self.channels[i] = channel(self.cluster.address(i));
    }

    pub async fn stop(self) {
        self.cluster.stop().await;
    }

    pub fn circuits(&self, i: usize) -> CircuitsClient<Channel> {
        CircuitsClient::new(self.channels[i].clone()).max_decoding_message_size(64 << 20)
    }

    /// A client that sends the timeout of a request, but waits for the response beyond it.
    pub async fn patient_circuits(&self, i: usize) -> CircuitsClient<PatientChannel> {
        let stream = TcpStream::connect(self.address(i)).await.unwrap();
        // With Nagle's algorithm, the body of a request waits 40 ms for a delayed ACK.
        stream.set_nodelay(true).unwrap();
        let stream = TokioIo::new(stream);
        let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
        tokio::spawn(connection);
        let origin = format!("http://{}", self.address(i)).parse().unwrap();
        CircuitsClient::with_origin(PatientChannel(sender), origin)
    }

    /// A client with its own connection, as recommended for subscriptions.
    pub fn events(&self, i: usize) -> EventsClient<Channel> {
        EventsClient::new(channel(self.address(i)))
    }

    pub fn cluster(&self, i: usize) -> ClusterClient<Channel> {
        ClusterClient::new(self.channels[i].clone())
    }

    pub fn control(&self, i: usize) -> ControlClient<Channel> {
        ControlClient::new(self.channels[i].clone()).max_decoding_message_size(64 << 20)
    }

    /// The status of a circuit, by a linearizable read on node `i`.
    pub async fn status(&self, i: usize, name: &v1::CircuitName) -> v1::Circuit {
        let request = v1::StatusRequest {
            name: Some(name.clone()),
            consistency: None,
        };
        let answer = self.circuits(i).status(request).await.unwrap().into_inner();
        answer.circuit.unwrap()
    }

    /// The newest revision, by a linearizable read on node `i`.
    pub async fn revision(&self, i: usize) -> u64 {
        let request = v1::GetConfigRequest::default();
        let answer = self.circuits(i).get_config(request).await.unwrap().into_inner();
        answer.header.unwrap().revision
    }

    /// Registers a circuit through node `i`.
    pub async fn register(&self, i: usize, name: &v1::CircuitName, policy: v1::Policy) -> v1::Circuit {
        let request = v1::RegisterRequest {
            name: Some(name.clone()),
            policy: Some(policy),
            ..Default::default()
        };
        let answer = self.circuits(i).register(request).await.unwrap().into_inner();
        assert!(answer.created, "{name:?} is registered already");
        answer.circuit.unwrap()
    }

    /// Reports a failed call through node `i`.
    pub async fn fail(&self, i: usize, name: &v1::CircuitName) -> v1::OutcomeResponse {
        let request = v1::FailureRequest {
            name: Some(name.clone()),
            ..Default::default()
        };
        self.circuits(i).failure(request).await.unwrap().into_inner()
    }

    /// Reports a successful call through node `i`.
    pub async fn succeed(&self, i: usize, name: &v1::CircuitName) -> v1::OutcomeResponse {
        let request = v1::SuccessRequest {
            name: Some(name.clone()),
            ..Default::default()
        };
        self.circuits(i).success(request).await.unwrap().into_inner()
    }

    /// Opens a circuit manually through node `i`, for the time in its policy.
    pub async fn open(&self, i: usize, name: &v1::CircuitName) -> v1::Circuit {
        let request = v1::OpenCircuitRequest {
            name: Some(name.clone()),
            ..Default::default()
        };
        let answer = self.circuits(i).open_circuit(request).await.unwrap().into_inner();
        answer.circuit.unwrap()
    }

    /// Requests a permit from node `i`.
    pub async fn acquire(&self, i: usize, name: &v1::CircuitName) -> v1::AcquireResponse {
        let request = v1::AcquireRequest {
            name: Some(name.clone()),
            permit_id: Vec::new(),
        };
        self.circuits(i).acquire(request).await.unwrap().into_inner()
    }

    /// Waits until node `i` shows a circuit in `state`, and returns the circuit.
    pub async fn until(&self, i: usize, name: &v1::CircuitName, state: v1::State) -> v1::Circuit {
        within(&format!("{name:?} is {state:?}"), async {
            loop {
                let circuit = self.status(i, name).await;
                if circuit.state() == state {
                    return circuit;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
        .await
    }
}

pub fn three_nodes(election_timeout: ElectionTimeout) -> Options {
    Options {
        nodes: 3,
        election_timeout,
        ..Default::default()
    }
}

/// Stops a node, and gives it the time to hand over leadership on a busy machine. Panics if it has
/// to cut a connection, which it does after a third of its time.
pub async fn stop_gracefully(node: &Node) {
    within("the node stops", node.stop(4 * TIMEOUT)).await;
}

/// Unlike a [`Channel`], this connection does not end a call at its deadline.
#[derive(Clone)]
pub struct PatientChannel(http2::SendRequest<Body>);

impl tower_service::Service<hyper::Request<Body>> for PatientChannel {
    type Response = hyper::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, hyper::Result<Self::Response>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: hyper::Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}

/// The error of a call of a [`PatientChannel`] with this timeout. It must come before the deadline.
pub async fn error_before<T, R: Debug>(
    timeout: Duration,
    message: T,
    call: impl AsyncFnOnce(Request<T>) -> Result<R, Status>,
) -> Status {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    let began = Instant::now();
    let status = within("an error", call(request)).await.unwrap_err();
    let took = began.elapsed();
    // A node that ignores the timeout of the request responds after almost 10 seconds.
    assert!(took < Duration::from_secs(9), "{status:?} after {took:?}");
    assert_within("the error", took, timeout);
    status
}

/// A name without a scope.
pub fn name(identifier: &str) -> v1::CircuitName {
    v1::CircuitName {
        scope: None,
        identifier: identifier.to_owned(),
    }
}

/// A name with a scope.
pub fn scoped(scope: &str, identifier: &str) -> v1::CircuitName {
    v1::CircuitName {
        scope: Some(scope.to_owned()),
        identifier: identifier.to_owned(),
    }
}

pub fn ms(ms: u64) -> v1::Expiry {
    v1::Expiry {
        kind: Some(v1::expiry::Kind::Ms(ms)),
    }
}

pub fn never() -> v1::Expiry {
    v1::Expiry {
        kind: Some(v1::expiry::Kind::Never(true)),
    }
}

pub fn local() -> v1::Consistency {
    v1::Consistency {
        level: Some(v1::consistency::Level::Local(true)),
    }
}

pub fn at_least(revision: u64) -> v1::Consistency {
    v1::Consistency {
        level: Some(v1::consistency::Level::AtLeast(revision)),
    }
}

/// A policy that opens the circuit at the first failure, for `expiry`.
pub fn fragile(expiry: v1::Expiry) -> v1::Policy {
    v1::Policy {
        max_attempts: Some(1),
        expiry: Some(expiry),
        ..Default::default()
    }
}

/// Microseconds since the Unix epoch.
pub fn micros(time: &prost_types::Timestamp) -> i64 {
    time.seconds * 1_000_000 + i64::from(time.nanos) / 1000
}

/// What a program reads from an error: the code, the reason, and the invalid field. The reason is a
/// string here, because clients match the string.
#[derive(Debug, PartialEq, Eq)]
pub struct ApiError {
    pub code: Code,
    pub reason: String,
    pub field: Option<String>,
}

impl ApiError {
    pub fn from_status(status: &Status) -> Self {
        let info = status
            .get_details_error_info()
            .unwrap_or_else(|| panic!("an error without a reason: {status:?}"));
        assert_eq!(info.domain, "brama", "{status:?}");
        let fields: Vec<String> = status
            .get_details_bad_request()
            .map(|bad| bad.field_violations)
            .unwrap_or_default()
            .into_iter()
            .map(|violation| {
                assert!(!violation.description.is_empty(), "{status:?}");
                violation.field
            })
            .collect();
        assert!(fields.len() <= 1, "{status:?}");
        let field = fields.into_iter().next();
        assert_eq!(
            info.metadata.get("field"),
            field.as_ref(),
            "metadata and details name the same field: {status:?}"
        );
        Self {
            code: status.code(),
            reason: info.reason,
            field,
        }
    }

    pub fn new(code: Code, reason: &str, field: Option<&str>) -> Self {
        Self {
            code,
            reason: reason.to_owned(),
            field: field.map(str::to_owned),
        }
    }

    /// The error for an invalid value in `field`.
    pub fn invalid(field: &str) -> Self {
        Self::new(Code::InvalidArgument, "INVALID_ARGUMENT", Some(field))
    }
}

/// The next message of a stream. Panics if the stream ends, or if no message comes in time.
pub async fn next<T>(stream: &mut Streaming<T>) -> Result<T, Status> {
    within("the next message", stream.message())
        .await
        .map(|message| message.expect("the stream goes on"))
}

/// A subscriber, which checks the order of its messages.
pub struct Subscriber {
    stream: Streaming<v1::SubscribeResponse>,
    /// The cursor of the last message.
    pub cursor: String,
    /// The newest revision in an event or progress message.
    pub revision: u64,
}

impl Subscriber {
    /// Subscribes, and reads the first message, which has the position.
    pub async fn new(
        mut client: EventsClient<Channel>,
        request: v1::SubscribeRequest,
    ) -> Result<Self, Status> {
        let stream = client.subscribe(request).await?.into_inner();
        let mut subscriber = Self {
            stream,
            cursor: String::new(),
            revision: 0,
        };
        match subscriber.message().await? {
            v1::subscribe_response::Message::Progress(_) => Ok(subscriber),
            v1::subscribe_response::Message::Event(event) => {
                panic!("the first message is no position but {event:?}")
            }
        }
    }

    /// The next message. Panics unless revisions increase with each event, and never decrease.
    pub async fn message(&mut self) -> Result<v1::subscribe_response::Message, Status> {
        use v1::subscribe_response::Message;
        let response = next(&mut self.stream).await?;
        let message = response.message.expect("a message says something");
        match &message {
            Message::Event(event) => {
                assert!(
                    event.revision > self.revision,
                    "{event:?} after {}",
                    self.revision
                );
                self.revision = event.revision;
            }
            Message::Progress(progress) => {
                assert!(progress.revision >= self.revision, "{progress:?}");
                self.revision = progress.revision;
            }
        }
        self.cursor = response.cursor;
        Ok(message)
    }

    /// The next event. Skips progress messages.
    pub async fn event(&mut self) -> Result<v1::Event, Status> {
        loop {
            if let v1::subscribe_response::Message::Event(event) = self.message().await? {
                return Ok(event);
            }
        }
    }

    /// The next `count` events.
    pub async fn take(&mut self, count: usize) -> Vec<v1::Event> {
        let mut events = Vec::with_capacity(count);
        while events.len() < count {
            events.push(self.event().await.unwrap());
        }
        events
    }

    /// The error that ends the stream. Skips messages before it.
    pub async fn end(&mut self) -> Status {
        loop {
            if let Err(status) = self.message().await {
                return status;
            }
        }
    }

    /// Panics if an event comes within this time.
    pub async fn silent_for(&mut self, time: Duration) {
        let until = Instant::now() + time;
        while let Ok(message) = tokio::time::timeout_at(until, self.message()).await {
            if let v1::subscribe_response::Message::Event(event) = message.unwrap() {
                panic!("unexpected {event:?}");
            }
        }
    }
}

pub fn channel(address: SocketAddr) -> Channel {
    Endpoint::from_shared(format!("http://{address}"))
        .unwrap()
        .connect_lazy()
}
