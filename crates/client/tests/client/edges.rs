//! The client at the edges of a service's life: it starts without the cluster, an address is wrong,
//! the cluster is replaced, the runtime ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use crate::support::{Cluster, Link, advance_in_small_steps, patient, within};
use brama_client::testing::FakeCluster;
use brama_client::{
    CallError, Circuit, Client, ClientEvent, Configure, Error, EventKind, Expiry, From, GlobalOptions,
    IfExists, Mode, Policy, Register, StateName, Subscription, WatchItem, circuit_breaker,
};
use futures::StreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

fn policy() -> Policy {
    Policy {
        max_attempts: Some(3),
        expiry: Some(Expiry::Ms(60_000)),
        ..Policy::default()
    }
}

/// A client that does not wait for long. Its requests can time out unless the clock is paused.
fn hasty() -> brama_client::ClientBuilder {
    Client::builder()
        .timeout(Duration::from_secs(1))
        .unreachable_after(Duration::from_secs(1))
}

/// A client whose requests wait, but which soon notices that the cluster is away.
fn watchful() -> brama_client::ClientBuilder {
    patient().unreachable_after(Duration::from_secs(1))
}

async fn fail(circuit: &Circuit) -> Result<(), CallError<&'static str>> {
    circuit.call(async { Err("boom") }).await
}

async fn until(what: &str, mut done: impl AsyncFnMut() -> bool) {
    within(what, async {
        while !done().await {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_program_that_starts_without_the_cluster_registers_its_circuits_later() {
    let cluster = FakeCluster::start().await.unwrap();
    cluster.cut_off();
    let client = cluster.client_with(hasty()).unwrap();
    let circuit = client.circuit("late");
    let error = circuit.register_with(policy()).await.unwrap_err();
    assert!(matches!(error, Error::NoLeader { .. }), "{error:?}");
    // The policy of the program applies from the first call on.
    for _ in 0..3 {
        assert!(matches!(fail(&circuit).await, Err(CallError::Inner(_))));
    }
    assert!(fail(&circuit).await.unwrap_err().is_rejected());

    cluster.reconnect();
    // Without any further call.
    until("the circuit is registered, and open", async || {
        let status = cluster.status(circuit.name());
        status.is_ok_and(|circuit| circuit.state == StateName::Open && circuit.policy.max_attempts == 3)
    })
    .await;
    cluster.settle().await;
    let totals = cluster.status(circuit.name()).unwrap().totals;
    assert_eq!((totals.failures, totals.rejected), (3, 1));
    assert_eq!(client.report_stats().not_found, 0);
}

#[tokio::test(start_paused = true)]
async fn a_later_registration_does_what_its_option_says() {
    let cluster = FakeCluster::start().await.unwrap();
    let other = cluster.client().unwrap();
    let names = ["keep", "update", "refuse"];
    for name in names {
        other.circuit(name).register(Policy::default()).await.unwrap();
    }
    cluster.cut_off();
    let client = cluster.client_with(hasty()).unwrap();
    let register = |if_exists| Register {
        policy: policy(),
        if_exists,
        ..Register::default()
    };
    let options = [IfExists::Keep, IfExists::Update, IfExists::Refuse];
    for (name, if_exists) in names.into_iter().zip(options) {
        client
            .circuit(name)
            .register_with(register(if_exists))
            .await
            .unwrap_err();
    }
    let new = client.circuit("new");
    new.register_with(register(IfExists::Refuse)).await.unwrap_err();
    // The caller gives up before the client does.
    let abandoned = client.circuit("abandoned");
    let attempt = abandoned.register_with(register(IfExists::Update));
    tokio::time::timeout(Duration::from_millis(20), attempt)
        .await
        .unwrap_err();
    // The program does not want this one any more.
    let unwanted = client.circuit("unwanted");
    unwanted.register_with(policy()).await.unwrap_err();
    unwanted.unregister(None).await.unwrap_err();

    cluster.reconnect();
    let max_attempts = |name: &str| {
        let status = cluster.status(client.circuit(name).name());
        status.map(|circuit| circuit.policy.max_attempts).ok()
    };
    until("the client has registered its circuits", async || {
        [
            max_attempts("update"),
            max_attempts("new"),
            max_attempts("abandoned"),
        ] == [Some(3); 3]
    })
    .await;
    assert_eq!((max_attempts("keep"), max_attempts("refuse")), (Some(5), Some(5)));
    // A program that repeats its registration is the one that created the circuit.
    let again = new.register_with(register(IfExists::Refuse)).await.unwrap();
    assert!(again.created);
    let again = new.register_with(register(IfExists::Refuse)).await;
    assert!(matches!(again, Err(Error::AlreadyRegistered { .. })), "{again:?}");
    cluster.settle().await;
    assert!(matches!(fail(&unwanted).await, Err(CallError::Inner(_))));
    assert_eq!(max_attempts("unwanted"), None);
}

#[tokio::test(start_paused = true)]
async fn a_registration_that_is_refused_is_not_remembered() {
    let cluster = FakeCluster::start().await.unwrap();
    cluster.cut_off();
    let client = cluster.client_with(hasty()).unwrap();
    let circuit = client.circuit("invalid");
    let invalid = Policy {
        max_attempts: Some(0),
        ..Policy::default()
    };
    // The client finds out without the cluster.
    let error = circuit.register_with(invalid).await.unwrap_err();
    assert!(
        matches!(&error, Error::InvalidArgument { field, .. } if field == "policy.max_attempts"),
        "{error:?}"
    );
    cluster.reconnect();
    until("the client is connected", async || {
        client.health().mode == Mode::Connected
    })
    .await;
    assert!(matches!(fail(&circuit).await, Err(CallError::Inner(_))));
    client
        .with_timeout(Duration::from_secs(60))
        .flush()
        .await
        .unwrap();
    assert!(cluster.status(circuit.name()).is_err());
}

/// How many calls fail until the circuit rejects one.
async fn failures_until_open(mut is_rejected: impl AsyncFnMut() -> bool) -> u32 {
    for failures in 0..10 {
        if is_rejected().await {
            return failures;
        }
    }
    panic!("the circuit does not open")
}

#[tokio::test(start_paused = true)]
async fn offline_the_policy_in_code_applies_with_the_defaults_of_the_cluster() {
    #[circuit_breaker("macro", client = client, policy = policy())]
    async fn guarded(client: &Client) -> Result<(), Failed> {
        Err(Failed::Call)
    }
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client_with(hasty()).unwrap();
    let defaults = Configure {
        set: Policy {
            max_attempts: Some(2),
            half_open_successes: Some(7),
            ..Policy::default()
        },
        ..Configure::default()
    };
    client
        .configure(defaults, GlobalOptions::default())
        .await
        .unwrap();
    client.circuit("known").register(Policy::default()).await.unwrap();
    cluster.settle().await;
    cluster.cut_off();
    until("the client is degraded", async || {
        client.health().mode == Mode::Degraded
    })
    .await;

    let offline = client.circuit("inherits");
    let is_rejected = async || fail(&offline).await.unwrap_err().is_rejected();
    assert_eq!(failures_until_open(is_rejected).await, 2);
    let is_rejected = async || matches!(guarded(&client).await, Err(Failed::NotMade));
    assert_eq!(failures_until_open(is_rejected).await, 3);
    // Also if the program has used the circuit before it registers it.
    let used = client.circuit("used");
    fail(&used).await.unwrap_err();
    used.register_with(policy()).await.unwrap_err();
    let is_rejected = async || fail(&used).await.unwrap_err().is_rejected();
    assert_eq!(failures_until_open(is_rejected).await, 2);
}

#[derive(Debug)]
enum Failed {
    Call,
    NotMade,
}

impl std::fmt::Display for Failed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self:?}")
    }
}

impl std::convert::From<brama_client::NotMade> for Failed {
    fn from(_: brama_client::NotMade) -> Self {
        Self::NotMade
    }
}

/// A server that is no node, and how many connections it has accepted.
struct OtherServer {
    address: String,
    accepted: Arc<AtomicU32>,
    _task: JoinSet<()>,
}

impl OtherServer {
    async fn start<F: Future<Output = ()> + Send + 'static>(
        serve: impl Fn(TcpStream) -> F + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let accepted = Arc::new(AtomicU32::new(0));
        let mut task = JoinSet::new();
        let count = accepted.clone();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                count.fetch_add(1, Ordering::Relaxed);
                connections.spawn(serve(stream));
            }
        });
        Self {
            address,
            accepted,
            _task: task,
        }
    }

    /// Answers every HTTP/2 request with this status and a page.
    async fn http2(status: u16) -> Self {
        Self::start(move |stream| async move {
            let Ok(mut connection) = h2::server::handshake(stream).await else {
                return;
            };
            while let Some(Ok((_, mut respond))) = connection.accept().await {
                let response = http::Response::builder().status(status).body(()).unwrap();
                if let Ok(mut body) = respond.send_response(response, false) {
                    let _ = body.send_data("<html>hello</html>".into(), true);
                }
            }
        })
        .await
    }

    /// Answers what it does not understand, as a server with HTTP/1 only.
    async fn http1() -> Self {
        Self::start(|mut stream| async move {
            let _ = stream.read(&mut [0; 1024]).await;
            let response = "HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
            let _ = stream.write_all(response.as_bytes()).await;
            let _ = stream.shutdown().await;
            let _ = stream.read_to_end(&mut Vec::new()).await;
        })
        .await
    }
}

#[tokio::test(start_paused = true)]
async fn endpoints_that_are_no_nodes_are_named_and_not_used() {
    advance_in_small_steps();
    let cluster = FakeCluster::start().await.unwrap();
    for other in [
        OtherServer::http1().await,
        OtherServer::http2(404).await,
        OtherServer::http2(200).await,
        OtherServer::http2(401).await,
    ] {
        let settings = || {
            Client::builder()
                .endpoints([other.address.clone()])
                .begin_with_first()
        };
        let Err(error) = settings().timeout(Duration::from_secs(1)).connect().await else {
            panic!("{} is no node", other.address)
        };
        let text = error.to_string();
        assert!(matches!(error, Error::Unreachable { .. }), "{text}");
        assert!(
            text.contains(&other.address) && text.contains("peer port"),
            "{text}"
        );

        let client = settings().endpoints([cluster.address()]).connect().await.unwrap();
        let circuit = client.circuit("payment_api").scope(&*other.address);
        circuit.register_with(Register::default()).await.unwrap();
        let mut events = client
            .subscribe(Subscription::new().from(From::Oldest))
            .await
            .unwrap();
        let mut watch = client.watch([circuit.name().clone()]).await.unwrap();
        within("an event", events.next()).await.unwrap().unwrap();
        within("the snapshot", watch.next()).await.unwrap().unwrap();
        assert!(matches!(fail(&circuit).await, Err(CallError::Inner(_))));
        assert_eq!(circuit.known_state(), Some(StateName::Closed));
        let stats = client.report_stats();
        assert!(client.close().await);
        assert_eq!((stats.refused, stats.not_found), (0, 0));
        assert_eq!(cluster.status(circuit.name()).unwrap().totals.failures, 1);
        // One of the first client and one of the second, which may race with another one.
        let accepted = other.accepted.load(Ordering::Relaxed);
        assert!(accepted <= 5, "{accepted} connections to {}", other.address);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn outcomes_wait_if_every_endpoint_is_a_peer_port() {
    let cluster = Cluster::start().await;
    let link = Link::to(cluster.peer_address(0));
    let endpoints = [cluster.peer_address(0), link.address()].map(|address| address.to_string());
    let client = hasty().endpoints(&endpoints).connect_lazy().unwrap();
    let circuit = client.circuit("payment_api");
    // A request can time out before the ports have answered.
    until("the error names all endpoints", async || {
        let error = circuit.register_with(policy()).await.unwrap_err().to_string();
        endpoints.iter().all(|endpoint| error.contains(endpoint))
    })
    .await;
    assert!(matches!(fail(&circuit).await, Err(CallError::Inner(_))));
    until("the error of a subscription names the mistake", async || {
        let error = client.subscribe(Subscription::new()).await.unwrap_err();
        error.to_string().contains("peer port")
    })
    .await;
    let stats = client.report_stats();
    assert_eq!((stats.waiting, stats.refused), (1, 0), "{stats:?}");
    assert!(!client.close().await);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn streams_continue_when_the_cluster_is_replaced() {
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client().unwrap();
    let circuit = client.circuit("payment_api");
    circuit.register_with(policy()).await.unwrap();
    let oldest = || Subscription::new().from(From::Oldest);
    let mut strict = client.subscribe(oldest()).await.unwrap();
    let mut following = client.subscribe(oldest().follow_new_cluster()).await.unwrap();
    let mut watch = client.watch([circuit.name().clone()]).await.unwrap();
    let revision_of = |event: Option<Result<ClientEvent, Error>>| match event {
        Some(Ok(ClientEvent::Event { event, .. })) => event.revision,
        other => panic!("{other:?}"),
    };
    for events in [&mut strict, &mut following] {
        assert_eq!(revision_of(within("the registration", events.next()).await), 1);
    }
    within("the snapshot", watch.next()).await.unwrap().unwrap();

    cluster.replace().await;
    // The next call registers the circuit in the new cluster.
    circuit.try_acquire().await.unwrap().success();
    assert_eq!(cluster.status(circuit.name()).unwrap().policy.max_attempts, 3);
    let error = within("the end", strict.next()).await.unwrap().unwrap_err();
    assert!(matches!(error, Error::CursorForeign { .. }), "{error:?}");
    assert!(error.to_string().contains("follow_new_cluster"), "{error}");
    assert!(strict.next().await.is_none());
    assert_eq!(revision_of(within("the registration", following.next()).await), 1);
    until(
        "the watch has the circuit of the new cluster",
        async || match watch.next().await.unwrap().unwrap() {
            WatchItem::Snapshot { circuits, .. } => !circuits.is_empty(),
            WatchItem::Event(event) => event.kind == EventKind::Registration,
            other => panic!("{other:?}"),
        },
    )
    .await;
}

#[tokio::test]
async fn failures_count_in_an_empty_cluster_that_replaces_the_old_one() {
    let cluster = FakeCluster::start().await.unwrap();
    let link = Link::to(cluster.address().parse().unwrap());
    let client = watchful()
        .endpoints([link.address().to_string()])
        .connect()
        .await
        .unwrap();
    let circuit = client.circuit("payment_api");
    circuit.register_with(policy()).await.unwrap();
    fail(&circuit).await.unwrap_err();
    client.flush().await.unwrap();
    until("the client knows its cluster", async || {
        client.health().mode == Mode::Connected
    })
    .await;

    link.down();
    until("the client is degraded", async || {
        client.health().mode == Mode::Degraded
    })
    .await;
    fail(&circuit).await.unwrap_err();
    cluster.replace().await;
    link.up();
    until("the failure is reported", async || client.flush().await.is_ok()).await;
    assert_eq!(cluster.status(circuit.name()).unwrap().totals.failures, 1);
}

#[test]
fn a_client_without_its_runtime_says_so_and_decides_alone() {
    let runtime = || tokio::runtime::Runtime::new().unwrap();
    let servers = runtime();
    let cluster = servers.block_on(FakeCluster::start()).unwrap();
    let first = runtime();
    let settings = patient().endpoints([cluster.address()]);
    let (client, circuit) = first.block_on(async {
        let client = settings.connect().await.unwrap();
        let circuit = client.circuit("payment_api");
        circuit.register_with(policy()).await.unwrap();
        circuit.try_acquire().await.unwrap().success();
        until("the client is connected", async || {
            client.health().mode == Mode::Connected
        })
        .await;
        (client, circuit)
    });
    assert!(!client.health().has_stopped);
    drop(first);
    let health = client.health();
    assert!(health.has_stopped && health.mode == Mode::Degraded, "{health:?}");
    runtime().block_on(async {
        let is_rejected = async || fail(&circuit).await.unwrap_err().is_rejected();
        assert_eq!(failures_until_open(is_rejected).await, 3);
        // Requests work. But a response must not suggest that the state is known.
        let other = client.circuit("other");
        assert!(other.register_with(policy()).await.unwrap().created);
        let is_rejected = async || fail(&other).await.unwrap_err().is_rejected();
        assert_eq!(failures_until_open(is_rejected).await, 3);
        assert!(!client.close().await);
    });
}

#[test]
fn a_client_can_connect_in_a_runtime_that_ends() {
    let servers = tokio::runtime::Runtime::new().unwrap();
    let cluster = servers.block_on(FakeCluster::start()).unwrap();
    let settings = patient().endpoints([cluster.address()]);
    let client = tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(settings.connect())
        .unwrap();
    servers.block_on(async {
        let circuit = client.circuit("payment_api");
        // The client does not repeat this request if it may have been applied.
        circuit.register_with(Register::default()).await.unwrap();
        circuit.try_acquire().await.unwrap().success();
        assert!(!client.health().has_stopped);
        assert!(client.close().await);
    });
}

#[test]
fn a_client_can_be_created_and_used_before_the_runtime() {
    let servers = tokio::runtime::Runtime::new().unwrap();
    let cluster = servers.block_on(FakeCluster::start()).unwrap();
    let client = patient()
        .endpoints([cluster.address()])
        .acquire_timeout(Duration::from_secs(60))
        .connect_lazy()
        .unwrap();
    assert_eq!(client.circuit("payment_api").known_state(), None);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let began = Instant::now();
        let permit = client.try_acquire_named("payment_api").await.unwrap();
        assert!(cluster.status(permit.circuit()).is_ok());
        assert!(began.elapsed() < Duration::from_secs(30));
    });
}

/// Registers a circuit, and removes it in another way while the client is disconnected. Returns
/// whether the next call registers it again.
async fn is_registered_again(remove: impl AsyncFnOnce(&FakeCluster, &Circuit)) -> bool {
    let cluster = FakeCluster::start().await.unwrap();
    let link = Link::to(cluster.address().parse().unwrap());
    let client = watchful()
        .endpoints([link.address().to_string()])
        .connect()
        .await
        .unwrap();
    let circuit = client.circuit("payment_api");
    circuit.register_with(policy()).await.unwrap();
    until("the client is connected", async || {
        client.health().mode == Mode::Connected
    })
    .await;
    client.flush().await.unwrap();
    link.down();
    until("the client is degraded", async || {
        client.health().mode == Mode::Degraded
    })
    .await;
    let operator = cluster.client_with(patient()).unwrap().circuit("payment_api");
    remove(&cluster, &operator).await;
    assert!(cluster.status(circuit.name()).is_err());
    link.up();
    until("the client is connected again", async || {
        client.health().mode == Mode::Connected
    })
    .await;
    circuit.try_acquire().await.unwrap().success();
    cluster.status(circuit.name()).is_ok()
}

#[tokio::test]
async fn a_circuit_that_was_unregistered_while_the_client_was_away_stays_so() {
    let unregister = async |_: &FakeCluster, circuit: &Circuit| {
        assert!(circuit.unregister(None).await.unwrap());
    };
    assert!(!is_registered_again(unregister).await);
    // The last event decides.
    let twice = async |cluster: &FakeCluster, circuit: &Circuit| {
        cluster.advance(Duration::from_secs(2 * 24 * 3600)).await;
        circuit.register(policy()).await.unwrap();
        assert!(circuit.unregister(None).await.unwrap());
    };
    assert!(!is_registered_again(twice).await);
}

#[tokio::test]
async fn a_circuit_that_was_idle_while_the_client_was_away_is_registered_again() {
    let idle = async |cluster: &FakeCluster, _: &Circuit| {
        cluster.advance(Duration::from_secs(2 * 24 * 3600)).await;
    };
    assert!(is_registered_again(idle).await);
}

/// Real nodes send progress later than the fake cluster.
#[tokio::test(flavor = "multi_thread")]
async fn real_nodes_say_why_a_circuit_is_gone() {
    let cluster = Cluster::start().await;
    let client = watchful().endpoints([cluster.link(0).address().to_string()]);
    let client = client.connect().await.unwrap();
    let (circuit, other) = (client.circuit("payment_api"), client.circuit("other"));
    for circuit in [&circuit, &other] {
        circuit.register_with(policy()).await.unwrap();
    }
    until("the client is connected", async || {
        client.health().mode == Mode::Connected
    })
    .await;
    cluster.link(0).down();
    until("the client is degraded", async || {
        client.health().mode == Mode::Degraded
    })
    .await;
    let operator = cluster.direct_client();
    assert!(operator.circuit("payment_api").unregister(None).await.unwrap());
    cluster.link(0).up();
    until("the client is connected again", async || {
        client.health().mode == Mode::Connected
    })
    .await;
    circuit.try_acquire().await.unwrap().success();
    let status = circuit.status().await;
    assert!(matches!(status, Err(Error::NotFound { .. })), "{status:?}");
    other.try_acquire().await.unwrap().success();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_can_start_while_the_cluster_has_no_majority() {
    let mut cluster = Cluster::with_elections().await;
    for node in [1, 2] {
        cluster.down(node).await;
    }
    let endpoints = (0..3).map(|node| cluster.link(node).address().to_string());
    let client = hasty().endpoints(endpoints).connect_lazy().unwrap();
    let circuit = client.circuit("payment_api");
    let error = circuit.register_with(policy()).await.unwrap_err();
    assert!(
        matches!(
            error,
            Error::NoLeader { .. } | Error::Unreachable { .. } | Error::OutcomeUnknown { .. }
        ),
        "{error:?}"
    );
    for _ in 0..3 {
        assert!(matches!(fail(&circuit).await, Err(CallError::Inner(_))));
    }
    assert!(fail(&circuit).await.unwrap_err().is_rejected());
    for node in [1, 2] {
        cluster.up(node).await;
    }
    until("the circuit is registered, and open", async || {
        let status = circuit.status().await;
        status.is_ok_and(|circuit| circuit.state == StateName::Open && circuit.totals.failures == 3)
    })
    .await;
    assert_eq!(client.report_stats().not_found, 0);
    cluster.stop().await;
}
