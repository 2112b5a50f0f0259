//! HTTP/JSON and server-sent events, as programs and browsers use them.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use crate::common::http::{EventStream, Page, get, send, send_json};
use crate::common::scrape::Scrape;
use crate::common::{TestCluster, name, scoped, within};
use brama_harness::in_process::{Options, STOP_TIMEOUT};
use brama_harness::speed::assert_within;
use brama_proto::v1;

const JSON: (&str, &str) = ("Content-Type", "application/json");

#[tokio::test(flavor = "multi_thread")]
async fn any_name_works_in_a_path() {
    let cluster = TestCluster::start().await;
    let address = cluster.node(0).client_address();
    for identifier in [
        "payments",
        "a/b",
        "/",
        "100%",
        "%2F",
        "with space",
        "a+b",
        "платежи",
        "支付",
        "😀",
        "a?b#c&d=e;f",
        "...",
        "\"'<b>",
    ] {
        for scope in [None, Some("a/b & c")] {
            let mut expected = json!({ "identifier": identifier });
            let mut query = String::new();
            if let Some(scope) = scope {
                expected["scope"] = scope.into();
                query = format!("?scope={}", encoded(scope));
            }
            let created = send_json(address, "POST", "/v1/circuits", &json!({ "name": expected })).await;
            assert_eq!(created.status, 200, "{created:?}");
            let path = format!("/v1/circuits/{}", encoded(identifier));
            let failed = send_json(address, "POST", &format!("{path}/failure{query}"), &json!({})).await;
            assert_eq!(failed.json()["failure_count"], 1, "{failed:?}");
            let read = get(address, &format!("{path}{query}")).await;
            assert_eq!(read.json()["circuit"]["name"], expected, "{read:?}");
            let by_grpc = v1::CircuitName {
                scope: scope.map(str::to_owned),
                identifier: identifier.to_owned(),
            };
            assert_eq!(cluster.status(0, &by_grpc).await.failure_count, 1);
            let removed = send(address, "DELETE", &format!("{path}{query}"), &[], "").await;
            assert_eq!(removed.json()["existed"], true, "{removed:?}");
        }
    }
    cluster.stop().await;
}

/// Percent-encodes everything except letters and digits.
fn encoded(text: &str) -> String {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_have_a_status_a_reason_and_a_field() {
    let cluster = TestCluster::start().await;
    let address = cluster.node(0).client_address();
    cluster.register(0, &name("known"), v1::Policy::default()).await;
    let large_message = format!("{{\"actor\": \"{}\"}}", "x".repeat(5 << 20));
    let large = format!("{{\"reason\": \"{}\"}}", "x".repeat(2 << 20));
    let cases = [
        ("GET", "/v1/circuits/unknown", "", 404, "CIRCUIT_NOT_FOUND", ""),
        ("GET", "/v1/circuits/%FF", "", 400, "", ""),
        (
            "GET",
            "/v1/circuits?page_size=1001",
            "",
            400,
            "INVALID_ARGUMENT",
            "page_size",
        ),
        (
            "GET",
            "/v1/circuits?page_size=many",
            "",
            400,
            "INVALID_ARGUMENT",
            "page_size",
        ),
        (
            "GET",
            "/v1/circuits?page_size=1&page_size=2",
            "",
            400,
            "INVALID_ARGUMENT",
            "page_size",
        ),
        (
            "GET",
            "/v1/circuits?states=ajar",
            "",
            400,
            "INVALID_ARGUMENT",
            "states[0]",
        ),
        (
            "GET",
            "/v1/circuits?state=open",
            "",
            400,
            "INVALID_ARGUMENT",
            "state",
        ),
        (
            "GET",
            "/v1/circuits?consistency=eventual",
            "",
            400,
            "INVALID_ARGUMENT",
            "consistency",
        ),
        (
            "GET",
            "/v1/circuits?consistency=local:1",
            "",
            400,
            "INVALID_ARGUMENT",
            "consistency",
        ),
        (
            "GET",
            "/v1/events?from=oldest&from=after:x",
            "",
            400,
            "INVALID_ARGUMENT",
            "from",
        ),
        (
            "GET",
            "/v1/events?from=after:x",
            "",
            400,
            "INVALID_ARGUMENT",
            "after",
        ),
        (
            "GET",
            "/v1/events?names=known",
            "",
            400,
            "INVALID_ARGUMENT",
            "names",
        ),
        (
            "GET",
            "/v1/events?filter=%28",
            "",
            400,
            "INVALID_ARGUMENT",
            "filter",
        ),
        ("GET", "/v1/nothing", "", 404, "", ""),
        ("GET", "/v1/reports", "", 405, "", ""),
        ("PUT", "/v1/circuits/known", "{}", 405, "", ""),
        (
            "POST",
            "/v1/circuits",
            "{\"name\": {\"identifier\": \"known\"}}",
            409,
            "ALREADY_REGISTERED",
            "",
        ),
        (
            "POST",
            "/v1/circuits",
            "{\"name\": {\"identifier\": \"\"}}",
            400,
            "INVALID_ARGUMENT",
            "name.identifier",
        ),
        ("POST", "/v1/circuits", "", 400, "INVALID_ARGUMENT", "name"),
        ("POST", "/v1/circuits", "{", 400, "", ""),
        ("POST", "/v1/circuits", "[]", 400, "", ""),
        (
            "POST",
            "/v1/circuits/known/open",
            "{\"expiry\": null}",
            400,
            "INVALID_ARGUMENT",
            "expiry",
        ),
        (
            "POST",
            "/v1/circuits/known/open",
            "{\"reason\": 1}",
            400,
            "INVALID_ARGUMENT",
            "reason",
        ),
        (
            "POST",
            "/v1/circuits/known/open",
            "{\"name\": {}}",
            400,
            "INVALID_ARGUMENT",
            "name",
        ),
        (
            "POST",
            "/v1/circuits/known/open",
            &large,
            413,
            "REQUEST_TOO_LARGE",
            "",
        ),
        ("POST", "/v1/policies/apply", &large_message, 413, "", ""),
        ("POST", "/v1/cluster/members/9/promote", "{}", 409, "REFUSED", ""),
        (
            "POST",
            "/v1/cluster/members/nine/promote",
            "{}",
            400,
            "INVALID_ARGUMENT",
            "node_id",
        ),
        ("DELETE", "/v1/circuits/known", "{}", 400, "", ""),
    ];
    for (method, path, body, status, reason, field) in cases {
        let page = send(address, method, path, &[JSON], body).await;
        let problem = page.json();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let found = (
            page.status,
            text(&problem["reason"]),
            text(&problem["metadata"]["field"]),
        );
        assert_eq!(
            found,
            (status, reason.to_owned(), field.to_owned()),
            "{method} {path}: {problem}"
        );
        assert_eq!(page.content_type, "application/problem+json");
        assert_eq!(problem["status"], status);
        assert!(
            !text(&problem["detail"]).is_empty() && !text(&problem["title"]).is_empty(),
            "{problem}"
        );
        assert_eq!(page.header("allow").is_some(), status == 405, "{page:?}");
        assert_eq!(
            problem.get("circuit").is_some(),
            reason == "ALREADY_REGISTERED",
            "{problem}"
        );
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_of_other_sites_cannot_use_a_local_node() {
    let file = "[http]\nallowed_hosts = [\"brama.internal\"]";
    let cluster = TestCluster::new(Options {
        file: file.to_owned(),
        ..Default::default()
    })
    .await;
    let address = cluster.node(0).client_address();
    cluster.register(0, &name("known"), v1::Policy::default()).await;
    let own = format!("http://{address}");
    let open = "/v1/circuits/known/open";
    type Headers<'a> = &'a [(&'a str, &'a str)];
    let cases: &[(&str, &str, Headers<'_>, u16)] = &[
        ("POST", open, &[JSON, ("Origin", &own)], 200),
        (
            "POST",
            open,
            &[
                JSON,
                ("Host", "brama.internal"),
                ("Origin", "https://brama.internal"),
            ],
            200,
        ),
        ("POST", open, &[JSON, ("Origin", "http://evil.example")], 403),
        ("POST", open, &[JSON, ("Origin", "null")], 403),
        (
            "DELETE",
            "/v1/circuits/known",
            &[("Origin", "http://evil.example")],
            403,
        ),
        ("POST", open, &[], 415),
        ("POST", open, &[("Content-Type", "text/plain")], 415),
        (
            "POST",
            open,
            &[("Content-Type", "application/x-www-form-urlencoded")],
            415,
        ),
        (
            "POST",
            open,
            &[("Content-Type", "Application/JSON; charset=utf-8")],
            200,
        ),
        ("GET", "/v1/circuits", &[("Host", "localhost:1")], 200),
        ("GET", "/v1/circuits", &[("Host", "evil.example")], 403),
        ("GET", "/openapi.json", &[("Host", "evil.example")], 403),
        (
            "POST",
            open,
            &[JSON, ("Host", "evil.example"), ("Origin", "http://evil.example")],
            403,
        ),
        // Browsers speak HTTP/1.1 here, and could send gRPC requests, too.
        (
            "POST",
            "/brama.v1.Circuits/OpenCircuit",
            &[("Content-Type", "application/grpc"), ("Host", "evil.example")],
            403,
        ),
        (
            "POST",
            "/brama.v1.Cluster/Status",
            &[("Content-Type", "application/grpc"), ("Host", "evil.example")],
            403,
        ),
        // Load balancers and Prometheus use any name.
        ("GET", "/livez", &[("Host", "evil.example")], 200),
        ("GET", "/readyz", &[("Host", "evil.example")], 200),
        ("GET", "/metrics", &[("Host", "evil.example")], 200),
    ];
    for (method, path, headers, status) in cases {
        let page = send(address, method, path, headers, "").await;
        assert_eq!(page.status, *status, "{method} {path} {headers:?}: {}", page.head);
    }
    assert_eq!(
        cluster.status(0, &name("known")).await.generation,
        4,
        "opened three times"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_with_an_idempotency_key_counts_once() {
    let mut cluster = TestCluster::three(&[]).await;
    cluster
        .register(0, &name("payments"), v1::Policy::default())
        .await;
    let path = "/v1/circuits/payments/failure";
    let report = async |cluster: &TestCluster, i: usize, key: &str, body: &str| {
        let address = cluster.node(i).client_address();
        send(address, "POST", path, &[JSON, ("Idempotency-Key", key)], body).await
    };
    let first = report(&cluster, 0, "a", "{}").await.json();
    assert_eq!(first["failure_count"], 1);
    for i in 0..3 {
        let again = report(&cluster, i, "a", "{}").await.json();
        assert_eq!(
            (&again["failure_count"], &again["revision"]),
            (&first["failure_count"], &first["revision"])
        );
    }
    // Another key or another report.
    assert_eq!(report(&cluster, 1, "b", "{}").await.json()["failure_count"], 2);
    assert_eq!(
        report(&cluster, 1, "a", r#"{"reason": "x"}"#).await.json()["failure_count"],
        3
    );

    // Another leader knows the keys, too.
    let leader = cluster.leader().await;
    cluster.hand_over_and_stop(leader).await;
    let next = cluster.leader().await;
    let again = within("the next leader responds", async {
        loop {
            let page = report(&cluster, next, "a", "{}").await;
            if page.status == 200 {
                return page.json();
            }
            assert_eq!(page.status, 503, "{page:?}");
        }
    })
    .await;
    assert_eq!(again["revision"], first["revision"]);
    assert_eq!(cluster.status(next, &name("payments")).await.failure_count, 3);

    // What cannot be exactly-once says so.
    let address = cluster.node(next).client_address();
    let key = ("Idempotency-Key", "c");
    let session = format!(r#"{{"session": {{"id": "{}", "sequence": 1}}}}"#, "0".repeat(32));
    for (path, body) in [("/v1/circuits/payments/open", "{}"), (path, &*session)] {
        let page = send(address, "POST", path, &[JSON, key], body).await;
        assert_eq!(
            (page.status, &page.json()["reason"]),
            (400, &json!("INVALID_ARGUMENT")),
            "{page:?}"
        );
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idempotency_keys_leave_sessions_to_clients() {
    let cluster = TestCluster::start_with(&[("limits.max_sessions", "20")]).await;
    cluster
        .register(0, &name("payments"), v1::Policy::default())
        .await;
    let address = cluster.node(0).client_address();
    let report = async |key: usize| {
        let key = key.to_string();
        let headers = [JSON, ("Idempotency-Key", &*key)];
        send(address, "POST", "/v1/circuits/payments/success", &headers, "").await
    };
    for key in 0..5 {
        assert_eq!(report(key).await.status, 200, "{key}");
    }
    let beyond = report(5).await.json();
    assert!(beyond["warning"].is_string(), "{beyond}");
    let known = report(0).await.json();
    assert_eq!(
        (&known["result"], known.get("warning")),
        (&json!("applied"), None)
    );
    // Clients get all sessions.
    for id in 0..20 {
        let request = v1::SuccessRequest {
            name: Some(name("payments")),
            session: Some(v1::Session {
                id: vec![id as u8; 16],
                sequence: 1,
            }),
            ..Default::default()
        };
        let response = cluster.circuits(0).success(request).await.unwrap();
        assert_eq!(response.into_inner().warning, None, "{id}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_has_pages() {
    let cluster = TestCluster::start().await;
    for i in 0..25 {
        cluster
            .register(0, &name(&format!("c{i:02}")), v1::Policy::default())
            .await;
    }
    cluster.open(0, &name("c07")).await;
    let address = cluster.node(0).client_address();
    let mut found = Vec::new();
    let mut token = String::new();
    loop {
        let page = get(address, &format!("/v1/circuits?page_size=10&page_token={token}"))
            .await
            .json();
        let circuits = page["circuits"].as_array().unwrap();
        found.extend(
            circuits
                .iter()
                .map(|circuit| circuit["name"]["identifier"].as_str().unwrap().to_owned()),
        );
        token = page["next_page_token"].as_str().unwrap().to_owned();
        if token.is_empty() {
            break;
        }
        assert_eq!(circuits.len(), 10);
    }
    assert_eq!(found, (0..25).map(|i| format!("c{i:02}")).collect::<Vec<_>>());
    let open = get(address, "/v1/circuits?states=open&states=half_open")
        .await
        .json();
    assert_eq!(open["circuits"][0]["name"]["identifier"], "c07");
    assert_eq!(open["circuits"].as_array().unwrap().len(), 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_selector_in_a_url_chooses_circuits() {
    let cluster = TestCluster::start().await;
    let address = cluster.node(0).client_address();
    for (scope, identifier, team) in [
        ("shop", "stock", "pay"),
        ("shop", "mail", "growth"),
        ("web", "stock", "payments"),
    ] {
        let name = json!({ "scope": scope, "identifier": identifier });
        let body = json!({ "name": name, "metadata": { "team": team, "a]b": "1" } });
        assert_eq!(
            send_json(address, "POST", "/v1/circuits", &body).await.status,
            200
        );
    }
    cluster.open(0, &scoped("web", "stock")).await;
    for (query, expected) in [
        ("selector.scope=shop", vec!["shop/mail", "shop/stock"]),
        ("selector.identifier=st*", vec!["shop/stock", "web/stock"]),
        ("selector.metadata[team]=pay*", vec!["shop/stock", "web/stock"]),
        ("selector.metadata%5Bteam%5D=pay", vec!["shop/stock"]),
        (
            "selector.metadata[team]=pay*&selector.metadata[a]b]=1&selector.states=open",
            vec!["web/stock"],
        ),
        ("selector.scope=", vec![]),
    ] {
        let page = get(address, &format!("/v1/circuits?{query}")).await.json();
        let circuits = page["circuits"].as_array().unwrap();
        let name = |circuit: &Value| {
            let name = &circuit["name"];
            format!(
                "{}/{}",
                name["scope"].as_str().unwrap(),
                name["identifier"].as_str().unwrap()
            )
        };
        assert_eq!(circuits.iter().map(name).collect::<Vec<_>>(), expected, "{query}");
    }
    for (query, field) in [
        ("selector.metadata=pay", "selector.metadata"),
        ("selector.scope[a]=pay", "selector.scope[a]"),
        (
            "selector.metadata[a]=1&selector.metadata[a]=2",
            "selector.metadata",
        ),
        ("selector.states=ajar", "selector.states[0]"),
    ] {
        let problem = get(address, &format!("/v1/circuits?{query}")).await.json();
        assert_eq!(problem["metadata"]["field"], field, "{problem}");
    }

    let path = "/v1/events?from=oldest&selector.scope=web";
    let mut stream = EventStream::open(address, path, None).await;
    assert_eq!(stream.next_event().await.data["event"]["type"], "registration");
    assert_eq!(stream.next_event().await.data["event"]["type"], "circuit_opened");
    let path = "/v1/watch?snapshot_only=true&selector.metadata[team]=growth";
    let mut stream = EventStream::open(address, path, None).await;
    let snapshot = stream.next().await.unwrap();
    assert_eq!(snapshot.data["snapshot"]["circuits"].as_array().unwrap().len(), 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_control_many_circuits() {
    let cluster = TestCluster::start().await;
    let address = cluster.node(0).client_address();
    for i in 0..30 {
        let name = scoped("shop", &format!("c{i:02}"));
        cluster.register(0, &name, v1::Policy::default()).await;
    }
    cluster.open(0, &scoped("shop", "c05")).await;
    let post = async |path: &str, body: &Value| send_json(address, "POST", path, body).await;

    let selector = json!({ "scope": "shop", "identifier": "c0*", "states": ["closed"] });
    let mut command = json!({ "selector": selector, "open": {} });
    let preview = post("/v1/bulk/preview", &json!({ "command": command }))
        .await
        .json();
    assert_eq!(preview["circuits"].as_array().unwrap().len(), 9, "{preview}");
    assert_eq!(preview["matched"], 9);
    command["command_id"] = "0123456789abcdef0123456789abcdef".into();
    let changed = post("/v1/bulk", &command).await.json();
    assert_eq!((&changed["matched"], &changed["changed"]), (&json!(9), &json!(9)));
    // A repeated command changes nothing, and has the same response.
    let closed = post("/v1/circuits/c01/close?scope=shop", &json!({})).await;
    assert_eq!(closed.status, 200, "{closed:?}");
    assert_eq!(post("/v1/bulk", &command).await.json()["changed"], 9);
    assert_eq!(
        cluster.status(0, &scoped("shop", "c01")).await.state(),
        v1::State::Closed
    );

    let mode = json!({ "mode": "forced_open", "reason": "maintenance" });
    let forced = post("/v1/circuits/c20/mode?scope=shop", &mode).await.json();
    assert_eq!(forced["circuit"]["state"], "open", "{forced}");
    assert_eq!(forced["circuit"]["mode"]["underlying_state"], "closed");

    // The name of a profile is in the path, and the body is the profile.
    let body = json!({ "policy": { "max_attempts": 2 }, "bindings": [{ "identifier": "c1*" }] });
    let path = "/v1/profiles/strict%20%2F1?actor=alice&if_revision=0";
    let put = send_json(address, "PUT", path, &body).await;
    assert_eq!(put.json()["changed"], true, "{put:?}");
    let again = send_json(address, "PUT", path, &body).await;
    assert_eq!(
        (again.status, &again.json()["reason"]),
        (409, &json!("POLICY_CHANGED")),
        "{again:?}"
    );
    let profiles = get(address, "/v1/profiles").await.json();
    let [profile] = profiles["profiles"].as_array().unwrap().as_slice() else {
        panic!("{profiles}");
    };
    assert_eq!(
        (&profile["name"], &profile["policy"]),
        (&json!("strict /1"), &json!({ "max_attempts": 2 }))
    );
    let circuit = get(address, "/v1/circuits/c11?scope=shop").await.json();
    let policy = &circuit["circuit"]["policy"];
    assert_eq!(
        (&policy["max_attempts"], &policy["profile"]),
        (&json!(2), &json!("strict /1"))
    );
    let named = send_json(address, "PUT", path, &json!({ "name": "other" })).await;
    assert_eq!(
        (named.status, &named.json()["metadata"]["field"]),
        (400, &json!("name"))
    );
    let removed = send(address, "DELETE", "/v1/profiles/strict%20%2F1", &[], "").await;
    assert_eq!(removed.json()["existed"], true, "{removed:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_resumes_on_another_node_after_the_last_event() {
    let mut cluster = TestCluster::three(&[]).await;
    let (first, second) = (name("first"), scoped("shop", "second"));
    cluster.register(0, &first, v1::Policy::default()).await;
    cluster.register(0, &second, v1::Policy::default()).await;
    let path = "/v1/events?from=oldest";
    let mut stream = EventStream::open(cluster.node(0).client_address(), path, None).await;
    let position = stream.next().await.unwrap();
    assert_eq!(
        (position.event.as_str(), &position.data["progress"]["revision"]),
        ("progress", &json!(0))
    );
    let registered = stream.next_event().await;
    assert_eq!(registered.data["event"]["type"], "registration");
    assert_eq!(registered.data["event"]["name"]["identifier"], "first");
    assert_eq!(registered.data["cursor"], registered.id);
    assert_eq!(
        Scrape::of(cluster.node(0).client_address())
            .await
            .value("brama_subscribers"),
        1.0
    );

    // The id is more recent than the `from` in the URL.
    let mut resumed = EventStream::open(cluster.node(1).client_address(), path, Some(&registered.id)).await;
    let next = resumed.next_event().await;
    assert_eq!(
        next.data["event"]["name"],
        json!({ "scope": "shop", "identifier": "second" })
    );

    // The filters of gRPC.
    let query = format!(
        "names={}&events=circuit_opened",
        encoded(r#"[{"scope": "shop", "identifier": "second"}]"#)
    );
    let mut filtered = EventStream::open(
        cluster.node(2).client_address(),
        &format!("/v1/events?{query}"),
        None,
    )
    .await;
    filtered.next().await.unwrap();
    cluster.open(0, &first).await;
    cluster.open(0, &second).await;
    let opened = filtered.next_event().await;
    assert_eq!(
        (
            &opened.data["event"]["name"]["identifier"],
            &opened.data["event"]["cause"]
        ),
        (&json!("second"), &json!("manual"))
    );

    // A stopping node ends its streams, and says why.
    let began = Instant::now();
    cluster.hand_over_and_stop(2).await;
    assert_within("the stop", began.elapsed(), STOP_TIMEOUT);
    let mut last = None;
    while let Some(event) = filtered.next().await {
        last = Some(event);
    }
    let last = last.expect("a problem");
    assert_eq!(
        (last.event.as_str(), &last.data["reason"]),
        ("problem", &json!("RESUME_ELSEWHERE"))
    );
    drop((stream, resumed));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_sends_circuits_and_then_events() {
    let cluster = TestCluster::start().await;
    cluster.register(0, &name("known"), v1::Policy::default()).await;
    let address = cluster.node(0).client_address();
    let mut stream = EventStream::open(address, "/v1/watch", None).await;
    let snapshot = stream.next().await.unwrap();
    assert_eq!((snapshot.event.as_str(), snapshot.id.as_str()), ("snapshot", ""));
    assert_eq!(
        snapshot.data["snapshot"]["circuits"][0]["name"]["identifier"],
        "known"
    );
    let synced = stream.next().await.unwrap();
    assert_eq!(
        (synced.event.as_str(), &synced.data["synced"]["circuits"]),
        ("synced", &json!(1))
    );
    cluster.open(0, &name("known")).await;
    assert_eq!(stream.next_event().await.data["event"]["type"], "circuit_opened");
    let mut stream = EventStream::open(address, "/v1/watch?snapshot_only=true", None).await;
    assert_eq!(stream.next().await.unwrap().event, "snapshot");
    assert_eq!(stream.next().await.unwrap().event, "synced");
    assert_eq!(stream.next().await, None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quiet_stream_stays_open() {
    let cluster =
        TestCluster::start_with(&[("events.progress_interval", "5m"), ("http.idle_timeout", "1s")]).await;
    let address = cluster.node(0).client_address();
    let mut stream = EventStream::open(address, "/v1/events?events=registration", None).await;
    stream.next().await.unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    cluster.register(0, &name("late"), v1::Policy::default()).await;
    assert_eq!(
        stream.next_event().await.data["event"]["name"]["identifier"],
        "late"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_serves_the_same_openapi_document() {
    let cluster = TestCluster::three(&[]).await;
    let pages: Vec<Page> = [
        get(cluster.node(0).client_address(), "/openapi.json").await,
        get(cluster.node(1).client_address(), "/openapi.json").await,
    ]
    .into();
    assert_eq!(pages[0].content_type, "application/json");
    assert_eq!(pages[0].json()["openapi"], "3.1.0");
    assert_eq!(pages[0].body, pages[1].body);
    cluster.stop().await;
}
