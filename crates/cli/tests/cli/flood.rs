//! Requests share one budget of memory: many expensive ones at once, and senders that stall.

mod shapes;

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use brama_client::{Client, Policy};
use brama_harness::size::size;
use brama_harness::within;
use brama_proto::json::POOL;
use brama_proto::v1;
use bytes::Bytes;
use futures::future::join_all;
use h2::client::{ResponseFuture, SendRequest};
use prost::Message as _;
use serde_json::Value;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use self::shapes::{GRPC, Request, TOML};
use crate::support::wire::framed;
use crate::support::{OneNode, http};

const AT_ONCE: usize = 200;
const REPLICAS: usize = 4;
const DIFF: &str = "/v1/policies/diff";
const STREAM: &str = "/brama.v1.Circuits/ReportStream";

/// A connection of HTTP/2, whose requests have no `Content-Length`. Dropping it ends them.
struct Connection {
    client: SendRequest<Bytes>,
    _task: JoinSet<Result<(), h2::Error>>,
}

impl Connection {
    async fn to(endpoint: &str) -> Self {
        let stream = tokio::net::TcpStream::connect(endpoint).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let (client, connection) = h2::client::handshake(stream).await.unwrap();
        Self {
            _task: JoinSet::from_iter([connection]),
            client: client.ready().await.unwrap(),
        }
    }

    fn begin(&mut self, request: &Request, is_whole: bool) -> (ResponseFuture, h2::SendStream<Bytes>) {
        let head = ::http::Request::builder()
            .method(request.verb.as_str())
            .uri(format!("http://localhost{}", request.path))
            .header("content-type", request.content_type);
        let (response, mut body) = self.client.send_request(head.body(()).unwrap(), false).unwrap();
        body.send_data(request.body.clone(), is_whole).unwrap();
        (response, body)
    }

    /// Returns the status, or `overloaded` for a refusal that says when to retry.
    async fn send(mut self, request: &Request) -> String {
        let (response, _body) = self.begin(request, true);
        let (head, mut body) = response.await.unwrap().into_parts();
        if request.path == STREAM
            && let Some(Ok(data)) = body.data().await
            && let Ok(response) = v1::ReportStreamResponse::decode(&data[5..])
            && let Some(v1::report_stream_response::Result::Error(error)) = response.result
        {
            return error.reason.to_lowercase();
        }
        match tonic::Status::from_header_map(&head.headers) {
            Some(status) if status.code() == tonic::Code::ResourceExhausted => {
                match tonic_types::StatusExt::get_details_retry_info(&status) {
                    Some(_) => "overloaded".to_owned(),
                    None => "at a limit".to_owned(),
                }
            }
            Some(status) => format!("{:?}", status.code()),
            None if head.status == 429 && head.headers.contains_key("retry-after") => "overloaded".to_owned(),
            None => head.status.as_str().to_owned(),
        }
    }
}

/// Sends 200 of these requests at once, in turns. Returns how often each result came.
async fn flood(endpoint: &str, requests: &[&Request]) -> BTreeMap<String, usize> {
    let began = Instant::now();
    let connections = join_all((0..AT_ONCE).map(|_| Connection::to(endpoint))).await;
    let sent = std::iter::zip(connections, requests.iter().cycle());
    let mut results = BTreeMap::new();
    // A busy machine takes long for all of them, so each response has its own timeout.
    let mut sent: futures::stream::FuturesUnordered<_> = sent
        .map(|(connection, request)| connection.send(request))
        .collect();
    while let Some(result) = within("a response", futures::StreamExt::next(&mut sent)).await {
        *results.entry(result).or_default() += 1;
    }
    let (first, time) = (requests[0], began.elapsed());
    println!(
        "{}, {} routes from {:.40}: {results:?} in {time:.1?}",
        first.shape,
        requests.len(),
        first.path
    );
    assert!(!results.contains_key("500"), "{results:?}");
    results
}

/// One flood for each request. In the small size, the routes share one for each shape, and only the
/// route with the largest requests also gets its own.
fn floods(requests: &[Request]) -> Vec<Vec<&Request>> {
    let has_own = |request: &&Request| match request.shape {
        "largest message" => request.path.ends_with("/Diff"),
        "largest JSON" => request.path == DIFF,
        _ => request.path == DIFF && request.content_type == TOML,
    };
    let mut by_shape: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for request in requests.iter().filter(|request| request.content_type != TOML) {
        by_shape.entry(request.shape).or_default().push(request);
    }
    let own = requests.iter().filter(|request| size(has_own(request), true));
    own.map(|request| vec![request])
        .chain(by_shape.into_values())
        .collect()
}

/// Makes calls until `is_over`, and returns their number when all are reported.
async fn replica(endpoints: &[String], is_over: &AtomicBool) -> u64 {
    let builder = Client::builder().endpoints(endpoints.to_vec());
    let client = builder.timeout(brama_harness::TIMEOUT).connect().await.unwrap();
    let circuit = client.circuit("fleet");
    circuit.register(Policy::default()).await.unwrap();
    let mut calls = 0;
    while !is_over.load(Relaxed) {
        let call = circuit.call(async { Ok::<_, std::io::Error>(()) });
        calls += u64::from(call.await.is_ok());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(client.close().await);
    calls
}

fn get(endpoint: &str, path: &str) -> Value {
    serde_json::from_str(&http::request(endpoint, "GET", path, "").1).unwrap()
}

/// Sends a request until the node has room for it.
async fn until_accepted(endpoint: &str, request: &Request) -> String {
    let repeat = async {
        loop {
            match Connection::to(endpoint).await.send(request).await {
                result if result == "overloaded" => tokio::time::sleep(Duration::from_millis(250)).await,
                result => return result,
            }
        }
    };
    within("the node has room", repeat).await
}

#[test]
fn a_node_with_1_gib_survives_200_requests_at_once_on_each_route_and_loses_no_report() {
    let node = OneNode::start("");
    let (endpoint, pid) = (&node.endpoints[0], node.process.node(0).pid().unwrap());
    let limit = Command::new("prlimit")
        .args([format!("--pid={pid}"), format!("--data={}", 1 << 30)])
        .status();
    assert!(limit.unwrap().success());
    let requests = shapes::all(&get(endpoint, "/openapi.json"));
    let is_over = AtomicBool::new(false);
    let load = async {
        // Reads then have large responses, and reports have circuits.
        let file = Request::post("", "/v1/policies/apply", TOML, shapes::circuits(1000).into());
        assert_eq!(Connection::to(endpoint).await.send(&file).await, "200");
        let mut refused = 0;
        for requests in floods(&requests) {
            refused += flood(endpoint, &requests).await.get("overloaded").unwrap_or(&0);
        }
        assert!(refused > 0);
        is_over.store(true, Relaxed);
    };
    let fleet = join_all((0..REPLICAS).map(|_| replica(&node.endpoints, &is_over)));
    let ((), calls) = Runtime::new()
        .unwrap()
        .block_on(async { tokio::join!(load, fleet) });
    let calls: u64 = calls.iter().sum();
    let peak = brama_harness::process_stats::peak_bytes(&[pid])[0] >> 20;
    println!("{calls} calls, and a peak of {peak} MiB");
    assert!(calls > 0);
    let circuit = get(endpoint, "/v1/circuits/fleet");
    assert_eq!(circuit["circuit"]["totals"]["successes"], calls, "{circuit}");
}

#[test]
fn stalled_senders_delay_only_large_requests_and_not_for_long() {
    let node = OneNode::start("");
    let endpoint = &node.endpoints[0];
    let file = Request::post("", DIFF, TOML, shapes::largest_file().into());
    let small = Request::post("", DIFF, TOML, shapes::circuits(100).into());
    let report = POOL.get_message_by_name("brama.v1.ReportRequest").unwrap();
    let batch = Request::post("", STREAM, GRPC, framed(&shapes::fullest(&report, None)));
    let most_of_a_message = framed(&vec![0; 1 << 20]).slice(..1_000_000);
    Runtime::new().unwrap().block_on(async {
        assert_eq!(
            Connection::to(endpoint).await.send(&file).await,
            "200",
            "on an idle node"
        );
        // Together, these want more than there is. A stream has no timeout.
        let mut stalled = Vec::new();
        for path in ["/brama.v1.Policies/Diff", STREAM].repeat(40) {
            let mut connection = Connection::to(endpoint).await;
            let request = connection.begin(&Request::post("", path, GRPC, most_of_a_message.clone()), false);
            stalled.push((connection, request));
        }
        // Each of them has arrived, or is refused.
        for (_, (_, body)) in &mut stalled {
            body.reserve_capacity(1);
            within(
                "the part is sent",
                std::future::poll_fn(|cx| body.poll_capacity(cx)),
            )
            .await;
        }
        for request in [&small, &batch] {
            assert_eq!(Connection::to(endpoint).await.send(request).await, "200");
        }
        assert_eq!(until_accepted(endpoint, &file).await, "200");
        // A stream has an error for the message that has given way, and continues.
        let mut refusals = 0;
        for (_connection, (response, mut body)) in stalled.into_iter().skip(1).step_by(2) {
            let rest = vec![0; (1 << 20) + 5 - most_of_a_message.len()];
            body.send_data([rest, framed(&[]).to_vec()].concat().into(), true)
                .unwrap();
            let mut responses = within("a response", response).await.unwrap().into_body();
            let mut text = String::new();
            while let Some(data) = within("the end of the stream", responses.data()).await {
                text += &String::from_utf8_lossy(&data.unwrap());
            }
            if text.contains("OVERLOADED") {
                refusals += 1;
                let trailers = responses.trailers().await.unwrap().unwrap();
                assert_eq!(trailers["grpc-status"], "0", "{text}");
            }
        }
        assert!(refusals > 0);
    });
    let metrics = http::request(endpoint, "GET", "/metrics", "").1;
    assert!(!metrics.contains("brama_refusals_total{reason=\"OVERLOADED\"} 0\n"));
}
