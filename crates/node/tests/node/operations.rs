//! What operators see: all metrics in `docs/reference/metrics.md` with plausible values, and the
//! health checks.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::common::http::{get, get_accepting};
use crate::common::scrape::Scrape;
use crate::common::{Subscriber, TestCluster, fragile, ms, name, scoped, within};
use brama_harness::speed::assert_within;
use brama_proto::v1;

/// The number of successes that the test reports.
const SUCCESSES: u64 = 7;

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_are_exactly_the_documented_ones() {
    // Frequent snapshots and state comparisons.
    let settings = [("raft.snapshot_every", "10"), ("raft.compare_interval", "1s")];
    let cluster = TestCluster::three(&settings).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let mut subscriber = Subscriber::new(cluster.events(follower), v1::SubscribeRequest::default())
        .await
        .unwrap();
    send_requests(&cluster, follower).await;
    // Wait until the subscriber has received all events.
    while subscriber.revision < cluster.revision(follower).await {
        subscriber.message().await.unwrap();
    }

    let documented = documented();
    let mut sampled: Vec<String> = Vec::new();
    let mut scrapes = Vec::new();
    for i in 0..3 {
        // After a linearizable read, this node has applied the same entries as the others.
        cluster.revision(i).await;
        let scrape = until(&cluster, i, |scrape| {
            scrape.value("brama_raft_snapshot_index") > 0.0 && scrape.value("brama_agreement_index") > 0.0
        })
        .await;
        assert_eq!(scrape.types, documented, "node {i} and docs/reference/metrics.md");
        sampled.extend(scrape.sampled.iter().cloned());
        assert_histograms_are_consistent(&scrape);
        scrapes.push(scrape);
    }
    for name in documented.keys() {
        assert!(sampled.contains(name), "{name} has no sample on any node");
    }

    // All nodes have applied the same entries.
    for scrape in &scrapes {
        let value = |series: &str| scrape.value(series);
        assert_eq!(
            value(r#"brama_report_outcomes_total{outcome="success"}"#),
            (SUCCESSES + 1) as f64
        );
        assert_eq!(value(r#"brama_report_outcomes_total{outcome="failure"}"#), 1.0);
        assert_eq!(value(r#"brama_report_items_total{result="not_found"}"#), 1.0);
        assert_eq!(value(r#"brama_report_batches_total{result="refused"}"#), 1.0);
        assert_eq!(
            value(r#"brama_transitions_total{kind="circuit_opened",cause="threshold"}"#),
            1.0
        );
        assert_eq!(value(r#"brama_openings_total{rule="max_attempts"}"#), 1.0);
        assert_eq!(value(r#"brama_openings_total{rule="failure_rate"}"#), 0.0);
        assert_eq!(
            value(r#"brama_transitions_total{kind="circuit_half_opened",cause="expiry"}"#),
            1.0
        );
        assert_eq!(
            value(r#"brama_transitions_total{kind="circuit_closed",cause="probe"}"#),
            1.0
        );
        assert_eq!(
            value(r#"brama_transitions_total{kind="circuit_opened",cause="manual"}"#),
            1.0
        );
        assert_eq!(value(r#"brama_circuits{state="closed"}"#), 1.0);
        assert_eq!(value(r#"brama_circuits{state="open"}"#), 1.0);
        assert_eq!(value(r#"brama_circuits{state="half_open"}"#), 0.0);
        assert_eq!(value(r#"brama_events_total{kind="registration"}"#), 2.0);
        let events: f64 = scrape
            .starting("brama_events_total{")
            .map(|(_, count)| count)
            .sum();
        assert_eq!(events, value("brama_event_log_newest_revision"));
        assert_eq!(events, value("brama_event_log_events"), "none is compacted yet");
        assert_eq!(value("brama_event_log_oldest_revision"), 1.0);
        assert_eq!(value("brama_agreement_differences_total"), 0.0);
        assert_eq!(value("brama_raft_has_quorum"), 1.0);
        assert_eq!(value(r#"brama_raft_members{kind="voter"}"#), 3.0);
        assert_eq!(value("brama_ready"), 1.0);
        assert_eq!(value(r#"brama_check_ok{check="quorum"}"#), 1.0);
        let fsyncs = value("brama_log_flush_duration_seconds_count");
        assert!(
            fsyncs >= 10.0 && value("brama_log_flush_duration_seconds_sum") > 0.0,
            "{fsyncs}"
        );
        assert!(value("brama_apply_duration_seconds_count") >= 10.0);
        assert!(value(r#"brama_snapshot_duration_seconds_count{kind="built"}"#) >= 1.0);
        assert!(value("brama_snapshot_size_bytes") > 100.0);
        assert!(value(r#"brama_snapshot_bytes_total{kind="built"}"#) >= value("brama_snapshot_size_bytes"));
        assert_eq!(value(r#"brama_snapshot_bytes_total{kind="installed"}"#), 0.0);
        assert!(value("process_resident_memory_bytes") > 1e6);
        assert!(value("process_open_fds") > 10.0 && value("process_threads") > 2.0);
        assert!(value("brama_runtime_tasks") > 10.0);
        let cluster_time = value("brama_cluster_time_seconds");
        let began = value("process_start_time_seconds");
        assert!(
            (0.0..600.0).contains(&(cluster_time - began)),
            "{cluster_time} after {began}"
        );
    }

    // Metrics that only the leader has.
    let leaders: Vec<f64> = scrapes
        .iter()
        .map(|scrape| scrape.value("brama_raft_is_leader"))
        .collect();
    assert_eq!(leaders.iter().sum::<f64>(), 1.0);
    assert_eq!(leaders[leader], 1.0);
    for (i, scrape) in scrapes.iter().enumerate() {
        let peers = scrape.starting("brama_raft_peer_lag_entries{").count();
        let fired = scrape.value("brama_timer_lateness_seconds_count");
        assert_eq!((peers, fired), if i == leader { (2, 1.0) } else { (0, 0.0) });
    }
    let late = scrapes[leader].value("brama_timer_lateness_seconds_sum");
    assert_within("the timer", Duration::from_secs_f64(late), Duration::from_secs(1));
    let terms: Vec<f64> = scrapes
        .iter()
        .map(|scrape| scrape.value("brama_raft_term"))
        .collect();
    assert!(
        terms.iter().all(|term| *term == terms[0] && *term >= 1.0),
        "{terms:?}"
    );
    assert!(scrapes[leader].value("brama_raft_elections_total") >= 1.0);

    // Metrics of the requests, which all went to the follower.
    let follower_scrape = &scrapes[follower];
    let calls = |method: &str, code: &str| {
        let labels = format!(r#"service="brama.v1.Circuits",method="{method}",code="{code}""#);
        follower_scrape.or_zero(&format!("brama_grpc_requests_total{{{labels}}}"))
    };
    assert_eq!(calls("Success", "OK"), SUCCESSES as f64);
    assert_eq!(calls("Failure", "OK"), 1.0);
    assert_eq!(calls("Failure", "NOT_FOUND"), 1.0);
    assert_eq!(calls("ReportStream", "OK"), 1.0);
    let took = r#"brama_grpc_request_duration_seconds_count{service="brama.v1.Circuits",method="Success"}"#;
    assert_eq!(follower_scrape.value(took), SUCCESSES as f64);
    let open = r#"brama_grpc_requests_in_flight{service="brama.v1.Events",method="Subscribe"}"#;
    assert_eq!(follower_scrape.value(open), 1.0);
    assert_eq!(
        follower_scrape.value(r#"brama_refusals_total{reason="CIRCUIT_NOT_FOUND"}"#),
        1.0
    );
    assert_eq!(
        follower_scrape.value(r#"brama_refusals_total{reason="SESSION_EXPIRED"}"#),
        1.0,
        "in a stream"
    );
    assert_eq!(follower_scrape.value("brama_subscribers"), 1.0);
    assert_eq!(follower_scrape.value("brama_subscriber_lag_max_events"), 0.0);
    assert!(follower_scrape.value("brama_connections") >= 1.0);
    let forwarded = follower_scrape.value(r#"brama_forwarded_total{request="command",result="answered"}"#);
    assert!(forwarded >= (SUCCESSES + 5) as f64, "{forwarded}");
    let forwarded = scrapes[leader].value(r#"brama_forwarded_total{request="command",result="answered"}"#);
    assert_eq!(forwarded, 0.0);

    drop(subscriber);
    let cancelled =
        r#"brama_grpc_requests_total{service="brama.v1.Events",method="Subscribe",code="CANCELLED"}"#;
    let follower_scrape = until(&cluster, follower, |scrape| scrape.or_zero(cancelled) > 0.0).await;
    assert_eq!(follower_scrape.or_zero(cancelled), 1.0);
    assert_eq!(follower_scrape.value(open), 0.0);
    assert_eq!(follower_scrape.value("brama_subscribers"), 0.0);
    openmetrics_is_available(&cluster).await;
    cluster.stop().await;
}

/// Scrapes node `i` until `shows` is true.
async fn until(cluster: &TestCluster, i: usize, shows: impl Fn(&Scrape) -> bool) -> Scrape {
    within("the metrics show it", async {
        loop {
            let scrape = Scrape::of(cluster.node(i).client_address()).await;
            if shows(&scrape) {
                return scrape;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await
}

/// Sends requests of many kinds through node `i`.
async fn send_requests(cluster: &TestCluster, i: usize) {
    let circuit = name("payments");
    cluster.register(i, &circuit, fragile(ms(300))).await;
    for _ in 0..SUCCESSES {
        cluster.succeed(i, &circuit).await;
    }
    cluster.fail(i, &circuit).await;
    cluster.until(i, &circuit, v1::State::HalfOpen).await;
    let permit = cluster.acquire(i, &circuit).await;
    assert!(permit.admitted);
    // The first batch belongs to an unknown session and is rejected. The stream continues.
    let item = v1::ReportItem {
        name: Some(circuit.clone()),
        permit_id: permit.permit_id,
        generation: Some(permit.generation),
        outcomes: vec![v1::Outcome::Success.into()],
        ..Default::default()
    };
    let report = |sequence| v1::ReportRequest {
        session: Some(v1::Session {
            id: vec![5; 16],
            sequence,
        }),
        items: vec![item.clone()],
    };
    let requests = futures::stream::iter([report(9), report(1)]);
    let mut answers = cluster
        .circuits(i)
        .report_stream(requests)
        .await
        .unwrap()
        .into_inner();
    for refused in [true, false] {
        let answer = crate::common::next(&mut answers).await.unwrap();
        let is_error = matches!(answer.result, Some(v1::report_stream_response::Result::Error(_)));
        assert_eq!(is_error, refused, "{answer:?}");
    }
    assert!(answers.message().await.unwrap().is_none());
    cluster.until(i, &circuit, v1::State::Closed).await;

    let manual = scoped("shop", "stock");
    cluster.register(i, &manual, v1::Policy::default()).await;
    cluster.open(i, &manual).await;
    let unknown = v1::FailureRequest {
        name: Some(name("unknown")),
        ..Default::default()
    };
    cluster.circuits(i).failure(unknown).await.unwrap_err();
}

/// Names and types of all metrics in the tables of the document.
fn documented() -> BTreeMap<String, String> {
    let document = include_str!("../../../../docs/reference/metrics.md");
    let rows = document.lines().filter_map(|line| {
        let mut cells = line.strip_prefix("| `")?.split('|').map(str::trim);
        let name = cells.next()?.strip_suffix('`')?;
        let kind = cells.next()?;
        ["counter", "gauge", "histogram"]
            .contains(&kind)
            .then(|| (name.to_owned(), kind.to_owned()))
    });
    let mut documented = BTreeMap::new();
    for (name, kind) in rows {
        assert!(
            name.ends_with("_total") == (kind == "counter"),
            "{name} is a {kind}"
        );
        assert!(
            documented.insert(name.clone(), kind).is_none(),
            "{name} is there twice"
        );
    }
    assert!(documented.len() > 50, "the tables were found");
    documented
}

/// Checks that buckets are cumulative, and that the last one has all observations.
fn assert_histograms_are_consistent(scrape: &Scrape) {
    let mut last: BTreeMap<String, (f64, f64)> = BTreeMap::new();
    let mut buckets: Vec<(String, f64, f64)> = Vec::new();
    for (series, count) in &scrape.samples {
        if let Some((family, bound)) = series
            .strip_suffix("\"}")
            .and_then(|series| series.rsplit_once("le=\""))
            // Other labels, such as `rule`, end with the same letters.
            .filter(|(family, _)| family.ends_with(['{', ',']))
        {
            buckets.push((family.to_owned(), bound.parse().unwrap(), *count));
        }
    }
    assert!(buckets.len() > 50, "there are buckets");
    buckets.sort_by(|a, b| (&a.0, a.1).partial_cmp(&(&b.0, b.1)).unwrap());
    for (family, bound, count) in buckets {
        if let Some((_, before)) = last.insert(family.clone(), (bound, count)) {
            assert!(count >= before, "{family} at {bound}");
        }
    }
    for (family, (bound, count)) in last {
        assert_eq!(bound, f64::INFINITY, "{family}");
        let (name, labels) = family.split_once("_bucket{").unwrap();
        let labels = labels.trim_end_matches(',');
        let all = if labels.is_empty() {
            format!("{name}_count")
        } else {
            format!("{name}_count{{{labels}}}")
        };
        assert_eq!(scrape.value(&all), count, "{family}");
    }
}

async fn openmetrics_is_available(cluster: &TestCluster) {
    let accept = "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3";
    let page = get_accepting(cluster.node(0).client_address(), "/metrics", accept).await;
    assert_eq!(page.status, 200);
    assert_eq!(
        page.content_type,
        "application/openmetrics-text; version=1.0.0; charset=utf-8"
    );
    assert!(page.body.ends_with("# EOF\n"));
    assert!(page.body.contains("# TYPE brama_transitions counter\n"));
    assert!(page.body.contains("\nbrama_raft_term "));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_majority_is_alive_but_not_ready() {
    let mut cluster = TestCluster::with_elections(&[]).await;
    for i in 0..3 {
        let address = cluster.node(i).client_address();
        let ready = get(address, "/readyz").await;
        assert_eq!(
            (ready.status, ready.content_type.as_str()),
            (200, "text/plain; charset=utf-8")
        );
        assert_eq!(
            ready.body,
            "[+]core ok\n[+]consensus ok\n[+]log ok\n[+]disk ok\n[+]recovered ok\n[+]quorum ok\n[+]shutdown ok\nreadyz check passed\n"
        );
        assert_eq!(get(address, "/readyz?verbose").await.body, ready.body);
        let live = get(address, "/livez").await;
        assert_eq!(
            (live.status, live.body.as_str()),
            (200, "[+]core ok\n[+]consensus ok\nlivez check passed\n")
        );
    }

    let lone = cluster.leader().await;
    for i in (0..3).filter(|i| *i != lone) {
        cluster.stop_node(i).await;
    }
    let address = cluster.node(lone).client_address();
    let not_ready = within("it is not ready", async {
        loop {
            let page = get(address, "/readyz").await;
            if page.status == 503 {
                return page;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    let lines: Vec<&str> = not_ready.body.lines().collect();
    assert_eq!(lines.len(), 8, "{}", not_ready.body);
    assert!(lines[5].starts_with("[-]quorum failed: "), "{}", not_ready.body);
    assert_eq!(lines[7], "readyz check failed");
    assert_eq!(lines.iter().filter(|line| line.starts_with("[+]")).count(), 6);
    assert_eq!(
        get(address, "/livez").await.status,
        200,
        "a restart would not help"
    );

    let without = get(address, "/readyz?exclude=quorum").await;
    assert_eq!(without.status, 200, "{}", without.body);
    assert!(
        without.body.contains("\n[ ]quorum excluded\n"),
        "{}",
        without.body
    );
    assert_eq!(
        get(address, "/readyz?exclude=log&exclude=quorum").await.status,
        200
    );
    assert_eq!(get(address, "/readyz?exclude=log").await.status, 503);

    // Typos are errors.
    let unknown = get(address, "/readyz?exclude=quorum&exclude=qourum").await;
    assert_eq!(unknown.status, 400);
    assert!(
        unknown.body.contains("\"qourum\"") && unknown.body.contains("quorum, shutdown"),
        "{}",
        unknown.body
    );
    assert_eq!(get(address, "/readyz?exlude=quorum").await.status, 400);
    assert_eq!(
        get(address, "/livez?exclude=quorum").await.status,
        400,
        "livez has no check of this name"
    );

    let scrape = Scrape::of(address).await;
    assert_eq!(scrape.value("brama_ready"), 0.0);
    assert_eq!(scrape.value(r#"brama_check_ok{check="quorum"}"#), 0.0);
    assert_eq!(scrape.value(r#"brama_check_ok{check="core"}"#), 1.0);
    assert_eq!(scrape.value("brama_raft_has_quorum"), 0.0);

    for i in (0..3).filter(|i| *i != lone) {
        cluster.start_node(i).await;
    }
    within("it is ready again", async {
        while get(address, "/readyz").await.status != 200 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    cluster.stop().await;
}

/// A client that sends nothing cannot hold a connection, with either protocol on the port.
#[tokio::test(flavor = "multi_thread")]
async fn idle_clients_are_disconnected_with_either_protocol() {
    let cluster = TestCluster::start_with(&[("http.idle_timeout", "10s")]).await;
    let address = cluster.node(0).client_address();
    let page = get(address, "/nothing").await;
    assert_eq!(page.status, 404);
    assert!(page.body.contains("/metrics"), "{}", page.body);

    let idle: [&[u8]; 4] = [
        b"",
        // The protocol is undetermined.
        b"PRI * HT",
        b"GET /livez HTTP/1.1\r\nHost: x\r\n",
        // No request after the first response.
        b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n",
    ];
    let began = Instant::now();
    let disconnected = idle.map(|sent| async move {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(sent).await.unwrap();
        let mut received = Vec::new();
        // The connection may be closed or reset.
        let _ = within("it is disconnected", stream.read_to_end(&mut received)).await;
        assert_eq!(
            received.starts_with(b"HTTP/1.1 200 OK"),
            sent.ends_with(b"\r\n\r\n")
        );
        began.elapsed()
    });
    // A client that keeps sending requests keeps its connection.
    let busy = async {
        let mut stream = TcpStream::connect(address).await.unwrap();
        loop {
            let is_last = began.elapsed() > Duration::from_secs(11);
            stream
                .write_all(b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n")
                .await
                .unwrap();
            let mut received = Vec::new();
            while !received.ends_with(b"livez check passed\n") {
                assert!(
                    stream.read_buf(&mut received).await.unwrap() > 0,
                    "it is answered"
                );
            }
            if is_last {
                break;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    // An HTTP/2 client keeps its connection, because it responds to pings.
    let mut circuits = cluster.circuits(0);
    circuits
        .get_config(v1::GetConfigRequest::default())
        .await
        .unwrap();
    let (disconnected, ()) = tokio::join!(futures::future::join_all(disconnected), busy);
    for after in disconnected {
        assert!(after >= Duration::from_secs(9), "{after:?}");
        assert_within("the disconnection", after, Duration::from_secs(14));
    }
    let scrape = Scrape::of(address).await;
    let silence = scrape.value("brama_core_silence_seconds");
    // The node has run for more than 11 seconds.
    assert!(silence < 10.0, "consensus is probed regularly: {silence}");
    assert_within(
        "a probe",
        Duration::from_secs_f64(silence),
        Duration::from_secs(5),
    );
    assert_eq!(
        scrape.value(r#"brama_connections_refused_total{reason="silent"}"#),
        4.0
    );
    let accepted = scrape.value("brama_connections_accepted_total");
    circuits
        .get_config(v1::GetConfigRequest::default())
        .await
        .unwrap();
    let scrape = Scrape::of(address).await;
    assert_eq!(
        scrape.value("brama_connections_accepted_total"),
        accepted + 1.0,
        "the channel kept its connection, and only this scrape opened a new one"
    );
    cluster.stop().await;
}
