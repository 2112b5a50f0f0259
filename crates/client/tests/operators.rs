//! What a client shows to operators: lines in the log, and metrics.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::collections::HashMap;
use std::io::Write;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{Circuit, CircuitName, Client, Mode, NotMade, Policy, StateName, circuit_breaker};
use brama_harness::{TIMEOUT, within};
use metrics::{Counter, Gauge, GaugeFn, Histogram, Key, KeyName, Metadata, SharedString, Unit};

static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());
static GAUGES: LazyLock<Mutex<HashMap<String, f64>>> = LazyLock::new(Mutex::default);

struct Log;

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        LOG.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// The lines about this circuit that have this text.
fn lines(circuit: &str, text: &str) -> Vec<String> {
    let log = String::from_utf8(LOG.lock().unwrap().clone()).unwrap();
    let has = |line: &&str| line.contains(circuit) && line.contains(text);
    log.lines().filter(has).map(str::to_owned).collect()
}

struct Recorder;

struct RecordedGauge(String);

impl GaugeFn for RecordedGauge {
    fn increment(&self, _: f64) {}
    fn decrement(&self, _: f64) {}
    fn set(&self, value: f64) {
        GAUGES.lock().unwrap().insert(self.0.clone(), value);
    }
}

impl metrics::Recorder for Recorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        let labels: Vec<_> = key.labels().map(metrics::Label::value).collect();
        let name = format!("{} {}", key.name(), labels.join("/"));
        Gauge::from_arc(Arc::new(RecordedGauge(name)))
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// The exported state of the circuit.
fn gauge(name: &CircuitName) -> Option<f64> {
    let scope = name.scope.as_deref().unwrap_or_default();
    let key = format!("brama_client_circuit_state {scope}/{}", name.identifier);
    GAUGES.lock().unwrap().get(&key).copied()
}

fn observe() {
    static ONCE: LazyLock<()> = LazyLock::new(|| {
        let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(|| Log);
        subscriber.init();
        metrics::set_global_recorder(Recorder).unwrap();
    });
    *ONCE;
}

async fn fail(circuit: &Circuit) {
    let failed = async { Err::<(), _>("no login for ann, password=SECRET") };
    circuit.call(failed).await.unwrap_err();
}

async fn wait_until(what: &str, is_done: impl Fn() -> bool) {
    let wait = async {
        while !is_done() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    within(what, wait).await;
}

#[tokio::test(start_paused = true)]
async fn a_circuit_is_logged_and_exported_when_it_opens_and_closes() {
    observe();
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client().unwrap();
    let circuit = client.scoped("shop", "opens");
    circuit.register(Policy::new().max_attempts(2)).await.unwrap();
    assert_eq!(gauge(circuit.name()), Some(0.0));
    for _ in 0..2 {
        fail(&circuit).await;
    }
    cluster.settle().await;
    let counts = || {
        ["rejects calls (open): the circuit is open", "admits calls again"]
            .map(|text| lines("shop / opens", text).len())
    };
    assert_eq!((counts(), gauge(circuit.name())), ([0, 0], Some(2.0)));
    fail(&circuit).await;
    assert_eq!(counts(), [1, 0]);
    assert_eq!(lines("shop / opens", "no login for ann, password=***").len(), 1);

    // The dependency is still down: this is no news.
    cluster.set_state(&circuit, StateName::HalfOpen).await.unwrap();
    assert_eq!(gauge(circuit.name()), Some(1.0));
    fail(&circuit).await;
    cluster.settle().await;
    fail(&circuit).await;
    assert_eq!((counts(), gauge(circuit.name())), ([1, 0], Some(2.0)));

    cluster.set_state(&circuit, StateName::Closed).await.unwrap();
    assert_eq!((counts(), gauge(circuit.name())), ([1, 1], Some(0.0)));
    cluster.set_state(&circuit, StateName::Open).await.unwrap();
    fail(&circuit).await;
    assert_eq!((counts(), gauge(circuit.name())), ([1, 1], Some(2.0)));
    tokio::time::sleep(Duration::from_secs(11)).await;
    assert_eq!(counts(), [2, 1], "the line is delayed, and needs no call");
    assert!(lines("", "SECRET").is_empty());

    // A series does not show the state of a circuit that nobody uses.
    circuit.unregister(None).await.unwrap();
    cluster.settle().await;
    assert_eq!(gauge(circuit.name()), Some(0.0));
    assert_eq!(lines("opens", "is not registered any more").len(), 1);
    circuit.register(Policy::new()).await.unwrap();
    cluster.set_state(&circuit, StateName::Open).await.unwrap();
    assert_eq!(gauge(circuit.name()), Some(2.0));
    let name = circuit.name().clone();
    drop((cluster, client, circuit));
    wait_until("the series is reset", || gauge(&name) == Some(0.0)).await;
}

#[tokio::test(start_paused = true)]
async fn a_rejection_is_not_logged_with_an_old_failure() {
    observe();
    let cluster = FakeCluster::start().await.unwrap();
    let circuit = cluster.client().unwrap().circuit("forgets");
    circuit.register(Policy::new()).await.unwrap();
    fail(&circuit).await;
    tokio::time::sleep(Duration::from_secs(61)).await;
    cluster.set_state(&circuit, StateName::Open).await.unwrap();
    fail(&circuit).await;
    assert_eq!(
        ["rejects calls", "no login"].map(|text| lines("forgets", text).len()),
        [1, 0]
    );
}

#[tokio::test(start_paused = true)]
async fn decisions_without_the_cluster_are_logged_once() {
    observe();
    let cluster = FakeCluster::start().await.unwrap();
    let settings = Client::builder().unreachable_after(Duration::from_secs(1));
    let client = cluster.client_with(settings).unwrap();
    let circuit = client.circuit("alone");
    circuit.register(Policy::new().max_attempts(3)).await.unwrap();
    cluster.settle().await;
    for period in 1..=2 {
        cluster.cut_off();
        let is_in = |mode| client.health().mode == mode;
        wait_until("degraded", || is_in(Mode::Degraded)).await;
        for _ in 0..3 {
            fail(&circuit).await;
        }
        for _ in 0..3 {
            assert!(circuit.try_acquire().await.is_err());
        }
        assert_eq!(lines("", "about calls without the cluster").len(), period);
        let open = lines("alone", "rejects calls (offline)");
        assert_eq!(open.len(), period, "{open:?}");
        assert!(
            open.iter().all(|line| line.contains("no login for ann")),
            "{open:?}"
        );
        assert_eq!(gauge(circuit.name()), Some(2.0));
        cluster.reconnect();
        wait_until("connected", || is_in(Mode::Connected)).await;
        cluster.set_state(&circuit, StateName::Closed).await.unwrap();
        assert!(lines("alone", "admits calls again").len() >= period);
        tokio::time::sleep(Duration::from_secs(21)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn many_circuits_that_fail_together_are_counted() {
    observe();
    let client = Client::builder().standalone(true).connect().await.unwrap();
    let circuits: Vec<_> = (0..100).map(|n| client.circuit(format!("crowd-{n}"))).collect();
    for circuit in &circuits {
        circuit.register(Policy::new().max_attempts(1)).await.unwrap();
        fail(circuit).await;
        fail(circuit).await;
    }
    for (named, counted) in [("rejects calls", "reject calls"), ("admits calls", "admit calls")] {
        tokio::time::sleep(Duration::from_secs(61)).await;
        assert_eq!(lines("crowd", named).len(), 20);
        assert_eq!(lines("80 more circuits", counted).len(), 1);
        for circuit in &circuits {
            circuit.try_acquire().await.unwrap().success();
        }
    }
}

#[circuit_breaker("deployed", client = client, policy = Policy::new().max_attempts(70))]
async fn deployed(client: &Client) -> Result<(), NotMade> {
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn another_policy_than_in_the_code_is_logged() {
    observe();
    let cluster = FakeCluster::start().await.unwrap();
    let (old, new) = (cluster.client().unwrap(), cluster.client().unwrap());
    let policy = Policy::new().max_attempts(3);
    old.circuit("deployed").register(policy.clone()).await.unwrap();
    old.circuit("deployed").register(policy).await.unwrap();
    assert!(lines("deployed", "policy").is_empty());
    let circuit = old.circuit("deployed");
    circuit.register(Policy::new().max_attempts(50)).await.unwrap();
    let logged = |declared| {
        let text = format!("max_attempts is 3 (registered), and this program declares {declared}");
        lines("deployed", &text).len()
    };
    assert_eq!(logged(50), 1);
    for _ in 0..3 {
        deployed(&new).await.unwrap();
    }
    wait_until("the warning", || logged(70) > 0).await;
    assert_eq!(logged(70), 1);
}

/// No test of this program installs a client.
#[test]
fn a_guarded_function_says_that_no_client_is_installed() {
    #[circuit_breaker("bank")]
    fn guarded() -> Result<(), NotMade> {
        Ok(())
    }
    let called = guarded();
    assert!(
        matches!(called, Err(NotMade::Cluster(brama_client::Error::NoClient))),
        "{called:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_circuit_outside_the_scopes_is_logged_and_affects_no_other() {
    use brama_harness::in_process::{Cluster, Options};
    use brama_proto::authorization::{Authorized, BearerToken};
    use brama_proto::v1;

    observe();
    let cluster = Cluster::start(Options {
        security: Some("migrate"),
        ..Default::default()
    })
    .await;
    let address = cluster.address(0).to_string();
    let first = cluster.certificates().first_token();
    let channel = tonic::transport::Endpoint::from_shared(format!("http://{address}"))
        .unwrap()
        .connect_lazy();
    let mut access = v1::access_client::AccessClient::new(Authorized::new(channel, BearerToken::new(first)));
    let create = v1::CreateTokenRequest {
        name: "shop".to_owned(),
        role: v1::AccessRole::Report.into(),
        scopes: vec!["shop".to_owned()],
        ..Default::default()
    };
    let token = access.create_token(create).await.unwrap().into_inner().secret;
    let connect = |token: &str| {
        Client::builder()
            .endpoints([address.clone()])
            .timeout(TIMEOUT)
            .unreachable_after(TIMEOUT)
            .token(token)
            .connect_lazy()
            .unwrap()
    };
    let (admin, service) = (connect(first), connect(&token));
    let of_admin = admin.scoped("shop", "permitted");
    of_admin.register(Policy::default()).await.unwrap();

    let (own, foreign) = (
        service.scoped("shop", "permitted"),
        service.scoped("mail", "forbidden"),
    );
    for _ in 0..20 {
        let (counted, refused) = tokio::join!(own.success(), foreign.success());
        counted.unwrap();
        assert!(
            matches!(refused, Err(brama_client::Error::Denied { .. })),
            "{refused:?}"
        );
    }
    assert_eq!(of_admin.status().await.unwrap().totals.successes, 20);
    let stats = service.report_stats();
    assert_eq!((stats.acknowledged, stats.refused, stats.waiting), (20, 20, 0));
    assert_eq!(lines("forbidden", "refuses the outcomes").len(), 1);

    // The watch continues, also with many denied scopes.
    for (others, state) in [(0, StateName::Open), (40, StateName::Closed)] {
        for number in 0..others {
            drop(service.scoped(format!("other-{number}"), "unseen").decide());
        }
        let added = format!("added-{others}");
        let of_admin = admin.scoped("shop", added.as_str());
        of_admin.register(Policy::default()).await.unwrap();
        let watched = service.scoped("shop", added);
        drop((foreign.decide(), watched.decide()));
        if state == StateName::Open {
            of_admin.open(None, None).await.unwrap();
        }
        within("the client sees the state", async {
            while watched.known_state() != Some(state) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
    }
    assert_eq!(lines("forbidden", "cannot be watched").len(), 1);
    cluster.stop().await;
}
