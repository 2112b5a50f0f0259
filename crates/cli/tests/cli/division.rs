//! Real clients and a proxy share the limit of a quota, and all surfaces say who yields.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use brama_client::{Circuit, Client, Failure, Policy};
use brama_harness::TIMEOUT;
use brama_harness::processes::Cluster;

use crate::proxy::Sidecar;
use crate::support::{client, eventually, http, three_nodes_with_elections, try_run};

/// The Rust clients have the first two services, and the proxy has the last one.
const SERVICES: [&str; 3] = ["checkout", "reindex", "export"];
/// The tokens that an answer needs, that a refusal wastes, and that each offered call adds.
/// Without a limit, no call is answered. So if the check ends one, the next need not wait.
const ANSWER: i64 = 10;
const REFUSAL: i64 = 5;
const REFILL: i64 = 5;

/// A dependency whose time is the count of offered calls, so a slow machine ends no overload.
#[derive(Default)]
struct Dependency {
    has_quota: AtomicBool,
    tokens: AtomicI64,
    is_done: AtomicBool,
    /// For each service: the calls that it has wanted, and those that it has made.
    calls: [[AtomicU64; 2]; 3],
}

impl Dependency {
    fn offer(&self, service: usize) {
        self.calls[service][0].fetch_add(1, Relaxed);
        self.tokens.store(
            (self.tokens.load(Relaxed) + REFILL).clamp(-10 * ANSWER, 10 * ANSWER),
            Relaxed,
        );
    }

    fn answers(&self, service: usize) -> bool {
        self.calls[service][1].fetch_add(1, Relaxed);
        let answers = !self.has_quota.load(Relaxed) || self.tokens.load(Relaxed) >= ANSWER;
        self.tokens
            .fetch_sub(if answers { ANSWER } else { REFUSAL }, Relaxed);
        answers
    }

    /// The share of its next calls that each service makes.
    fn admitted(&self) -> [f64; 3] {
        let counts = || {
            self.calls
                .each_ref()
                .map(|calls| calls.each_ref().map(|count| count.load(Relaxed)))
        };
        let before = counts();
        let after = eventually(|| Some(counts()).filter(|after| after[2][0] >= before[2][0] + 40));
        [0, 1, 2].map(|n| (after[n][1] - before[n][1]) as f64 / (after[n][0] - before[n][0]) as f64)
    }

    /// Answers the calls of the proxy.
    fn serve(&self, upstream: &TcpListener) {
        upstream.set_nonblocking(false).unwrap();
        for mut stream in upstream.incoming().flatten() {
            stream.set_nonblocking(false).unwrap();
            read_head(&stream);
            let status = if self.answers(2) {
                "200 OK"
            } else {
                "429 Too Many Requests"
            };
            let _ = write!(
                stream,
                "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
            );
        }
    }

    /// All clients call in turn.
    async fn call(&self, circuits: &[(usize, Circuit)], proxy: &str) {
        while !self.is_done.load(Relaxed) {
            for (service, circuit) in circuits {
                self.offer(*service);
                match circuit.try_acquire().await {
                    Ok(permit) if self.answers(*service) => permit.success(),
                    Ok(permit) => permit.failed(Failure::new("too many requests").class("429")),
                    Err(_) => {}
                }
                tokio::time::sleep(Duration::from_millis(6)).await;
            }
            self.offer(2);
            if let Ok(mut stream) = TcpStream::connect(proxy) {
                let _ = write!(
                    stream,
                    "GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
                );
                read_head(&stream);
            }
        }
    }
}

fn read_head(stream: &TcpStream) {
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    lines.find(String::is_empty);
}

async fn circuit(endpoints: &[String], service: usize) -> (usize, Circuit) {
    let settings = Client::builder()
        .endpoints(endpoints.to_vec())
        .actor(SERVICES[service]);
    let client = settings
        .timeout(TIMEOUT)
        .unreachable_after(TIMEOUT)
        .connect()
        .await
        .unwrap();
    let circuit = client.scoped("shop", "bank");
    // Holds after a run of failures would act as a limit of their own.
    let policy = Policy::new().adaptive(true).max_attempts(1000);
    circuit.register(policy).await.unwrap();
    (service, circuit)
}

#[test]
fn a_named_service_yields_at_once_and_under_a_new_leader() {
    let cluster = Cluster::start(&three_nodes_with_elections(""));
    let (nodes, bank) = (cluster.endpoints(), "shop / bank");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let circuits = [0, 1, 0, 1].map(|service| runtime.block_on(circuit(&nodes, service)));
    let mut command = client(&nodes);
    command.env("BRAMA_SERVICE", SERVICES[2]);
    let proxy = Sidecar::start(command);
    let dependency = Arc::new(Dependency::default());
    let (server, upstream) = (dependency.clone(), proxy.upstream.try_clone().unwrap());
    std::thread::spawn(move || server.serve(&upstream));
    let (caller, address) = (dependency.clone(), proxy.address.clone());
    let calls = std::thread::spawn(move || runtime.block_on(caller.call(&circuits, &address)));

    let shown = |args: &[&str], holds: &dyn Fn(&str) -> bool| {
        eventually(|| {
            let shown = try_run(&nodes, args);
            println!("{}", shown.out.lines().next().unwrap_or_default());
            (shown.code == 0 && holds(&shown.out)).then_some(shown)
        })
    };
    let name = |services| shown(&["configure", bank, "--background-services", services], &|_| true);
    let yields = |service: usize| {
        let text = format!(" for {}, which is a background service", SERVICES[service]);
        for args in [&["status", bank][..], &["top"]] {
            shown(args, &|out| {
                out.contains(" per client, and ") && out.contains(&text)
            });
        }
        eventually(|| {
            let admitted = dependency.admitted();
            println!("admitted: {admitted:?}");
            (2.0 * admitted[service] < admitted[0]).then_some(())
        });
        text
    };
    eventually(|| (dependency.calls[0][1].load(Relaxed) > 150).then_some(()));
    dependency.has_quota.store(true, Relaxed);
    shown(&["status", bank], &|out| out.contains("limited to "));

    name("reindex");
    let text = yields(1);
    let has_logged = |i: &usize| {
        let log = std::fs::read_to_string(cluster.node(*i).log_path()).unwrap();
        log.lines()
            .any(|line| line.contains("the controller decides by ") && line.contains(&text))
    };
    let leader = (0..3).find(has_logged).unwrap();
    let labels = r#"brama_circuit_divided_running_limit{scope="shop",circuit="bank",service="#;
    eventually(|| {
        let (_, page) = http::request(&nodes[leader], "GET", "/metrics/circuits", "");
        [r#""reindex",cause="background"} "#, r#""",cause="none"} "#]
            .iter()
            .all(|series| page.contains(&format!("{labels}{series}")))
            .then_some(())
    });

    name("export");
    let text = yields(2);
    cluster.kill_node(leader);
    shown(&["status", bank], &|out| out.contains(&text));
    // Only a new leader can make this decision.
    name("reindex");
    shown(&["status", bank], &|out| out.contains(" for reindex, which"));
    name("none");
    shown(&["status", bank], &|out| {
        !out.contains("which is a background service")
    });
    dependency.is_done.store(true, Relaxed);
    calls.join().unwrap();
}
