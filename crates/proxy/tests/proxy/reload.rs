//! Routes, the limits of a dependency, new settings, and the sockets of a service manager.

use std::time::Duration;

use brama_client::CircuitName;
use brama_harness::within;
use brama_proxy::{Environment, RouteSettings, Settings, StartError};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{
    ANY_PORT, CHUNKED, GET, IDLE, OK, Peer, Test, config, header, pass, settings, standalone,
};

const LAST: &str = "HTTP/1.1 200 OK\nContent-Length: 2\nConnection: close\n\nok";

fn get(path: &str) -> String {
    GET.replace("GET /", &format!("GET {path}"))
}

async fn other_upstream() -> (TcpListener, Settings) {
    let upstream = TcpListener::bind(ANY_PORT).await.unwrap();
    let settings = settings(&format!("http://{}", upstream.local_addr().unwrap()));
    (upstream, settings)
}

async fn answer(upstream: &TcpListener, caller: &mut Peer) {
    let mut upstream = Peer::of(within("a connection", upstream.accept()).await.unwrap().0);
    upstream.head().await;
    upstream.send(LAST).await;
    assert!(caller.message().await.ends_with("ok"));
}

#[tokio::test(start_paused = true)]
async fn a_hanging_route_has_its_own_timeout_and_opens_only_its_own_circuit() {
    let route = |prefix: &str, name, seconds| RouteSettings {
        prefix: prefix.to_owned(),
        circuit: CircuitName::new(None, name).unwrap(),
        timeout: Duration::from_secs(seconds),
        stream_timeout: None,
    };
    let test = Test::with(standalone(), |settings| {
        settings.upstream = format!("{}v1", settings.upstream).parse().unwrap();
        settings.routes = vec![
            route("/reports/", "reports", 2),
            route("/reports/small", "small", 50),
        ];
    })
    .await;
    let absolute = format!("http://{}/v1/reports/1", test.host());
    let mut hanging = Vec::new();
    for path in [
        "/reports",
        "/reports?a",
        "/reports/1",
        "/reports/smaller",
        &absolute,
    ] {
        hanging.push(test.begin(&get(path)).await);
    }
    let (mut patient, mut slow) = test.begin(&get("/reports/small/1")).await;
    pass(Duration::from_secs(2)).await;
    for (caller, _) in &mut hanging {
        assert_eq!(caller.error().await, "504 upstream_timeout");
    }
    let rejection = test.call(&get("/reports/2")).await.message().await;
    assert_eq!(
        header(&rejection, "brama-circuit"),
        Some("reports"),
        "{rejection}"
    );
    slow.send(LAST).await;
    assert!(patient.message().await.ends_with("ok"));
    for path in ["/", "/reportsx", "/a/reports", "/?/reports"] {
        answer(&test.upstream, &mut test.call(&get(path)).await).await;
    }
    test.await_metric("calls_total", ",outcome=\"success\"", 4).await;
    let page = test.admin_page("/metrics").await;
    assert!(
        page.contains("rejections_total{circuit=\"reports\",scope=\"\",cause=\"open\"} 1\n"),
        "{page}"
    );
    assert_eq!(page.matches("# TYPE brama_proxy_calls_total").count(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_cap_counts_calls_to_their_end_also_across_a_reload() {
    let mut test = Test::start().await;
    let (mut reader, mut stream) = test.begin(GET).await;
    stream.send(&format!("{CHUNKED}2\nok\n")).await;
    reader.until("ok\n").await;
    test.settings.max_calls = Some(2);
    test.reloader
        .reload(config(vec![test.settings.clone()]))
        .await
        .unwrap();
    let _waiting = test.begin(GET).await;
    let mut third = test.call(GET).await;
    assert_eq!(
        header(&third.message().await, "brama-rejected"),
        Some("too_many_calls")
    );
    assert!(!test.has_connection());
    test.await_metric("rejections_total", ",cause=\"too_many_calls\"", 1)
        .await;
    stream.send("0\n\n").await;
    reader.until("0\n\n").await;
    third.send(GET).await;
    answer(&test.upstream, &mut third).await;
    test.await_outcomes([2, 0, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn the_longest_idle_connection_makes_room() {
    for (descriptors, max_connections) in [(None, 3), (Some(167), 64)] {
        let environment = Environment {
            descriptors,
            ..Environment::default()
        };
        let upstream = TcpListener::bind(ANY_PORT).await.unwrap();
        let test = Test::inside(environment, upstream, standalone(), |it| {
            it.max_connections = max_connections
        })
        .await;
        let (mut busy, mut slow) = test.begin(GET).await;
        let mut idle = Vec::new();
        for _ in 0..2 {
            let mut caller = test.call(GET).await;
            answer(&test.upstream, &mut caller).await;
            idle.push(caller);
            pass(Duration::from_secs(1)).await;
        }
        let _newcomer = test.begin(GET).await;
        assert_eq!(idle[0].rest().await, "");
        idle[1].send(GET).await;
        let mut last = test.accept().await;
        last.head().await;
        pass(Duration::from_secs(1)).await;
        assert_eq!(test.call(GET).await.error().await, "503 too_many_connections");
        slow.send(OK).await;
        assert!(busy.message().await.ends_with("ok"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_reload_keeps_connections_and_running_calls_and_changes_the_next_request() {
    let mut test = Test::start().await;
    let (mut running, mut old) = test.begin(GET).await;
    let mut idle = test.call(GET).await;
    answer(&test.upstream, &mut idle).await;
    let (new, mut settings) = other_upstream().await;
    settings.timeout = Duration::from_secs(1);
    test.reloader.reload(config(vec![settings])).await.unwrap();
    pass(Duration::from_secs(5)).await;
    old.send(OK).await;
    assert_eq!(header(&running.message().await, "connection"), None);
    for mut caller in [running, idle, test.call("").await] {
        caller.send(GET).await;
        answer(&new, &mut caller).await;
    }
    test.await_outcomes([5, 0, 0]).await;
    pass(Duration::from_secs(5)).await;
    assert_eq!(old.rest().await, "");
}

#[tokio::test(start_paused = true)]
async fn a_reload_adds_and_removes_listeners() {
    let mut test = Test::start().await;
    let (mut running, mut old) = test.begin(GET).await;
    let (new, mut settings) = other_upstream().await;
    // The proxy has the first port on 127.0.0.1, so no other test has it on all addresses.
    settings.listen = ([127, 0, 0, 2], test.address.port()).into();
    settings.circuit = CircuitName::new(None, "search").unwrap();
    test.reloader
        .reload(config(vec![settings.clone()]))
        .await
        .unwrap();
    assert!(TcpStream::connect(test.address).await.is_err());
    let mut caller = Peer::of(TcpStream::connect(settings.listen).await.unwrap());
    caller.send(GET).await;
    answer(&new, &mut caller).await;
    pass(Duration::from_secs(5)).await;
    old.send(OK).await;
    assert!(running.rest().await.ends_with("ok"));
    while test.admin_page("/metrics").await.contains("bank") {
        pass(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_reload_that_fails_changes_nothing() {
    let mut test = Test::start().await;
    let (taken, moved) = other_upstream().await;
    let in_use = Settings {
        listen: taken.local_addr().unwrap(),
        circuit: CircuitName::new(None, "search").unwrap(),
        ..moved.clone()
    };
    let error = test
        .reloader
        .reload(config(vec![moved, in_use]))
        .await
        .unwrap_err();
    assert!(matches!(error, StartError::Listen { .. }));
    answer(&test.upstream, &mut test.call(GET).await).await;
    assert!(!test.admin_page("/metrics").await.contains("search"));
}

/// Also returns the service manager's copy of the socket.
async fn activated() -> (Test, std::net::TcpListener) {
    let [socket, unused] = [(); 2].map(|()| std::net::TcpListener::bind(ANY_PORT).unwrap());
    let (address, nobody) = (socket.local_addr().unwrap(), unused.local_addr().unwrap());
    let environment = Environment {
        sockets: vec![unused, socket.try_clone().unwrap()],
        ..Environment::default()
    };
    let upstream = TcpListener::bind(ANY_PORT).await.unwrap();
    let test = Test::inside(environment, upstream, standalone(), |it| it.listen = address).await;
    assert_eq!(
        Peer::of(TcpStream::connect(nobody).await.unwrap()).rest().await,
        ""
    );
    (test, socket)
}

#[tokio::test(start_paused = true)]
async fn a_socket_of_the_service_manager_is_served_until_the_last_stream_ends() {
    let (test, socket) = activated().await;
    let (mut reader, mut stream) = test.begin(GET).await;
    stream.send(CHUNKED).await;
    reader.head().await;
    test.stop.cancel();
    pass(Duration::from_secs(20)).await;
    answer(&test.upstream, &mut test.call(GET).await).await;
    stream.send("0\n\n").await;
    reader.until("0\n\n").await;
    drop(reader);
    within("the stop", test.running).await.unwrap();
    let _next = TcpStream::connect(test.address).await.unwrap();
    socket.set_nonblocking(false).unwrap();
    socket.accept().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_call_that_begins_during_the_stop_has_the_whole_drain_timeout() {
    let (test, _socket) = activated().await;
    let (mut reader, mut stream) = test.begin(GET).await;
    stream.send(CHUNKED).await;
    reader.head().await;
    test.stop.cancel();
    test.admin_page("/healthz").await;
    pass(IDLE - Duration::from_secs(1)).await;
    stream.send("2\nok\n").await;
    reader.until("ok\n").await;
    let (mut caller, mut upstream) = test.begin(GET).await;
    pass(Duration::from_secs(2)).await;
    assert_eq!(reader.rest().await, "");
    upstream.send(OK).await;
    assert!(caller.rest().await.ends_with("ok"));
    within("the stop", test.running).await.unwrap();
}
