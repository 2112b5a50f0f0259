//! A node at its limit of connections keeps room for reports, and cuts no response.

use std::net::SocketAddr;
use std::time::Duration;

use brama_harness::metrics;
use brama_proto::v1;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::common::{TestCluster, name, within};

/// Sends a request with HTTP/1.1, and returns the head of its response. `None`: the node has closed
/// the connection.
async fn post(address: SocketAddr, path: &str, body: &str) -> Option<(TcpStream, String)> {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let head = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json");
    let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?.into());
    }
    Some((stream, head))
}

/// Repeats a request while the node has no slot for its connection.
async fn admitted(address: SocketAddr, path: &str, body: &str) -> (TcpStream, String) {
    within(path, async {
        loop {
            match post(address, path, body).await {
                Some(answer) if !answer.1.starts_with("HTTP/1.1 503") => return answer,
                _ => sleep(Duration::from_millis(20)).await,
            }
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_leave_connections_for_the_reports_of_all_clients() {
    let cluster = TestCluster::start_with(&[("limits.max_connections", "8")]).await;
    let circuits = json!([{"name": {"identifier": "a"}, "register": {}}]);
    let mut answers = Vec::new();
    for instance in 0..9 {
        let body = json!({"client": {"instance": instance.to_string()}, "circuits": circuits});
        answers.push(admitted(cluster.address(0), "/v1/client/watch", &body.to_string()).await);
    }
    let statuses: Vec<_> = answers.iter().map(|(_, head)| &head[9..12]).collect();
    assert_eq!(statuses, [["200"; 6].as_slice(), &["429"; 3]].concat());

    let item = json!({"name": {"identifier": "a"}, "outcomes": ["failure"]});
    let body = json!({"circuits": circuits, "items": [item]}).to_string();
    let mut kept = Vec::new();
    for _ in 0..9 {
        let (stream, head) = admitted(cluster.address(0), "/v1/client/sync", &body).await;
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
        kept.extend((!head.contains("connection: close")).then_some(stream));
    }
    assert!(kept.len() <= 2, "the last slot serves the clients in turn");
    drop((answers, kept));
    let status = cluster.node(0).replica().read(|machine| machine.circuit_counts());
    assert_eq!(status.open, 1);
    cluster.stop().await;
}

/// A connection of HTTP/2 that takes only 1 KiB of a response at a time.
async fn narrow_connection(
    address: SocketAddr,
) -> (
    h2::client::SendRequest<bytes::Bytes>,
    JoinHandle<Result<(), h2::Error>>,
) {
    let stream = TcpStream::connect(address).await.unwrap();
    let mut builder = h2::client::Builder::new();
    let (sender, connection) = builder.initial_window_size(1024).handshake(stream).await.unwrap();
    (sender, tokio::spawn(connection))
}

/// A node whose list of 100 circuits is a large response.
async fn with_long_list(max_connections: &str) -> TestCluster {
    let cluster = TestCluster::start_with(&[("limits.max_connections", max_connections)]).await;
    let register = |number: usize| {
        let request = v1::RegisterRequest {
            name: Some(name(&format!("{number:x>200}"))),
            ..Default::default()
        };
        brama_proto::convert::register(request).unwrap()
    };
    let deadline = tokio::time::Instant::now() + brama_harness::TIMEOUT;
    let registered = cluster
        .node(0)
        .replica()
        .propose_all((0..100).map(register).collect(), deadline)
        .await;
    assert!(registered.iter().all(Result::is_ok));
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_gives_its_place_only_after_its_response_and_ends_with_goaway() {
    let cluster = with_long_list("1").await;
    let address = cluster.address(0);
    let (mut body, connection, _sender) = within("the list begins", async {
        loop {
            let (mut sender, connection) = narrow_connection(address).await;
            let get = |path| {
                http::Request::get(format!("http://{address}{path}"))
                    .body(())
                    .unwrap()
            };
            // A spare connection refuses a client's route. Any other says that it needs POST.
            if let Ok((first, _)) = sender.send_request(get("/v1/client/sync"), true)
                && first.await.is_ok_and(|response| response.status() == 405)
                && let Ok((response, _)) = sender.send_request(get("/v1/circuits"), true)
                && let Ok(response) = response.await
                && response.status() == 200
            {
                return (response.into_body(), connection, sender);
            }
            sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    // Longer than the time after which a connection without a response is idle.
    sleep(Duration::from_millis(500)).await;
    let newcomer = post(address, "/v1/client/sync", "{}").await;
    assert!(newcomer.is_none_or(|(_, head)| head.starts_with("HTTP/1.1 503")));

    let mut list = Vec::new();
    while let Some(part) = within("the next part", body.data()).await {
        let part = part.expect("the response is not cut");
        body.flow_control().release_capacity(part.len()).unwrap();
        list.extend(part);
    }
    let list: serde_json::Value = serde_json::from_slice(&list).unwrap();
    assert_eq!(list["circuits"].as_array().unwrap().len(), 100);
    let (_newcomer, head) = admitted(address, "/v1/client/sync", "{}").await;
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    within("the connection ends", connection).await.unwrap().unwrap();
    let page = metrics::scrape(address).await.unwrap();
    assert!(metrics::value(&page, r#"brama_connections_refused_total{reason="evicted"}"#) >= Some(1.0));
    cluster.stop().await;
}

/// A frame of HTTP/2.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A reset would discard what a slow client has not read yet.
#[tokio::test(flavor = "multi_thread")]
async fn an_evicted_connection_is_not_reset_while_its_client_confirms_a_response() {
    const HEADERS: u8 = 1;
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    const WINDOW_UPDATE: u8 = 8;
    let cluster = with_long_list("4").await;
    let address = cluster.address(0);
    let mut client = TcpStream::connect(address).await.unwrap();
    let more_window = |stream| frame(WINDOW_UPDATE, 0, stream, &(1_u32 << 24).to_be_bytes());
    let request = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(SETTINGS, 0, 0, &[]),
        // GET, http, the path and the authority.
        frame(HEADERS, 5, 1, b"\x82\x86\x04\x0c/v1/circuits\x01\x09localhost"),
        more_window(0),
        more_window(1),
    ];
    client.write_all(&request.concat()).await.unwrap();
    let newcomers = async {
        let mut kept = Vec::new();
        loop {
            sleep(Duration::from_millis(100)).await;
            kept.push(post(address, "/v1/circuits", "{").await);
        }
    };
    let reads_to_end = async {
        let (mut head, mut bytes) = ([0; 9], 0);
        while client.read_exact(&mut head).await.is_ok() {
            let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
            bytes += client.read_exact(&mut payload).await.unwrap();
            if head[3] == PING {
                client.write_all(&frame(PING, 1, 0, &payload)).await.unwrap();
            }
        }
        bytes
    };
    let bytes = tokio::select! {
        bytes = within("the eviction", reads_to_end) => bytes,
        () = newcomers => unreachable!(),
    };
    assert!(bytes > 20_000, "{bytes}");
    for _ in 0..3 {
        client.write_all(&more_window(0)).await.expect("no reset");
        sleep(Duration::from_millis(50)).await;
    }
    drop(client);
    cluster.stop().await;
}
