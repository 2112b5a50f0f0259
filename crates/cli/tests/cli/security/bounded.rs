//! Requests that are small to send and large to decode, and requests that never end.

use std::cell::Cell;
use std::time::{Duration, Instant};

use brama_harness::size::size;
use brama_proto::json::{HTTP_RULES, POOL};
use brama_proto::v1;
use bytes::Bytes;
use futures::future::join_all;
use h2::client::SendRequest;
use prost::Message as _;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::Value;

use crate::security::site::Site;
use crate::support::wire::{field, framed};

/// Just within the size of a request.
const BYTES: usize = 1_040_000;
const GRPC: &str = "application/grpc";

/// A node for which no upload of a test is too slow, even on a busy machine.
fn plain_node() -> Site {
    let mut site = Site::init(1);
    site.timer_factor = 30;
    site.remove_security(1);
    site.sh("rm admin.token");
    site.start(&[1]);
    site.sh("brama register a");
    site
}

async fn connect(site: &Site) -> SendRequest<Bytes> {
    let stream = tokio::net::TcpStream::connect(site.address(1)).await.unwrap();
    stream.set_nodelay(true).unwrap();
    let (client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    client.ready().await.unwrap()
}

fn head(verb: &str, path: &str, content_type: &str) -> http::Request<()> {
    let request = http::Request::builder()
        .method(verb)
        .uri(format!("http://localhost{path}"));
    request.header("content-type", content_type).body(()).unwrap()
}

/// Returns the headers and the body of the response, as text.
async fn send(mut client: SendRequest<Bytes>, head: http::Request<()>, body: Bytes) -> String {
    let (response, mut request) = client.send_request(head, false).unwrap();
    request.send_data(body, true).unwrap();
    let (head, mut body) = response.await.unwrap().into_parts();
    let mut text = format!("{:?}", head.headers).replace("%20", " ");
    while let Some(Ok(data)) = body.data().await {
        text += &String::from_utf8_lossy(&data);
    }
    text
}

/// For each list and map within a message, a message that consists of its smallest entries.
fn worst_shapes(message: &MessageDescriptor) -> Vec<Vec<u8>> {
    let of_field = |each: FieldDescriptor| {
        let inner = each.kind().as_message().map(worst_shapes).unwrap_or_default();
        let mut shapes: Vec<_> = inner.iter().map(|shape| field(each.number(), shape)).collect();
        if each.is_list() || each.is_map() {
            let empty = field(each.number(), &[]);
            shapes.push(match each.kind() {
                Kind::Message(_) | Kind::String | Kind::Bytes => empty.repeat(BYTES / empty.len()),
                _ => field(each.number(), &vec![1; BYTES]),
            });
        }
        shapes
    };
    message.fields().flat_map(of_field).collect()
}

/// The processor time that the node has used. Other tests delay a response, but do not add to this.
fn time_used(site: &Site) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", site.pid("node1"))).unwrap();
    let ticks = stat
        .split(' ')
        .skip(13)
        .take(2)
        .map(|ticks| ticks.parse::<u64>().unwrap());
    Duration::from_millis(10 * ticks.sum::<u64>())
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs prlimit and /proc")]
async fn a_node_with_512_mib_refuses_the_worst_requests_of_each_method() {
    let site = plain_node();
    site.sh(&format!(
        "prlimit --pid {} --data={}",
        site.pid("node1"),
        512 << 20
    ));
    let requests = Cell::new(0);
    let refuses = async |head: http::Request<()>, body: Bytes, expected: &str| {
        // 11 has no factor in common with the cycles of shapes and content types below.
        let number = requests.replace(requests.get() + 1);
        let concurrent = if number % size(11, 1) == 0 { 20 } else { 1 };
        let (before, began) = (time_used(&site), Instant::now());
        let one = async |_| send(connect(&site).await, head.clone(), body.clone()).await;
        for response in join_all((0..concurrent).map(one)).await {
            assert!(response.contains(expected), "{head:?}: {response}");
        }
        let used = time_used(&site) - before;
        println!(
            "{}: {used:?} of the node, {:?} in all",
            head.uri(),
            began.elapsed()
        );
        assert!(used < Duration::from_secs(1), "{head:?}: {used:?}");
    };
    let too_large = framed(&b"\x12\x00".repeat(1_000_000));
    let too_large_files = framed(&b"\x12\x00".repeat(2_100_000));
    for service in POOL.services() {
        for method in service.methods() {
            let path = format!("/{}/{}", service.full_name(), method.name());
            let (body, limit) = match method.input().get_field_by_name("prune") {
                Some(_) => (too_large_files.clone(), "at most 4194304"),
                None => (too_large.clone(), "at most 1048576"),
            };
            refuses(head("POST", &path, GRPC), body, limit).await;
            for (shape, content_type) in worst_shapes(&method.input())
                .iter()
                .zip([GRPC, "text/plain"].iter().cycle())
            {
                refuses(
                    head("POST", &path, content_type),
                    framed(shape),
                    "too many entries",
                )
                .await;
            }
        }
    }
    refuses(
        head("POST", "/grpc.health.v1.Health/Check", GRPC),
        too_large,
        "at most 4096",
    )
    .await;

    // JSON is parsed before its fields are looked at, so the shapes are the same for all routes.
    let list = |entry: &str| {
        format!(
            r#"{{"items":[{}]}}"#,
            vec![entry; BYTES / (entry.len() + 1)].join(",")
        )
    };
    let deep = format!("{}0{}", r#"{"":"#.repeat(100), "}".repeat(100));
    let shapes = [list("{}"), list("0"), list(&deep)].map(Bytes::from);
    let mut shapes = shapes.iter().cycle();
    let rules: Value = serde_json::from_str(HTTP_RULES).unwrap();
    for rule in rules["http"]["rules"].as_array().unwrap() {
        for verb in ["post", "put", "patch"] {
            let Some(path) = rule[verb].as_str() else { continue };
            let head = head(
                &verb.to_uppercase(),
                &path.replace(['{', '}'], ""),
                "application/json",
            );
            refuses(head, shapes.next().unwrap().clone(), "too many entries").await;
        }
    }
    site.sh("brama failure a");
}

#[tokio::test]
async fn stalled_uploads_are_no_load() {
    let site = plain_node();
    let success = head("POST", "/brama.v1.Circuits/Success", GRPC);
    let name = v1::CircuitName {
        scope: None,
        identifier: "a".into(),
    };
    let message = framed(
        &v1::SuccessRequest {
            name: Some(name),
            ..Default::default()
        }
        .encode_to_vec(),
    );
    let client = connect(&site).await;
    let stall = |sent: usize| {
        let (response, mut request) = client.clone().send_request(success.clone(), false).unwrap();
        let mut rest = message.clone();
        request
            .send_data(rest.split_to(sent % (message.len() + 1)), false)
            .unwrap();
        (response, request, rest)
    };
    let _stalled: Vec<_> = (0..200).map(stall).collect();
    // The limit adapts within a few tenths of a second.
    for _ in 0..20 {
        let response = send(client.clone(), success.clone(), message.clone()).await;
        assert!(!response.contains("grpc-status"), "{response}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // A message can be split at any byte. These are new: the node ends uploads that stall for long.
    for sent in 0..=message.len() {
        let (response, mut request, rest) = stall(sent);
        // After this response, the node has the first part.
        send(client.clone(), success.clone(), message.clone()).await;
        request.send_data(rest, true).unwrap();
        assert_eq!(response.await.unwrap().headers().get("grpc-status"), None);
    }
}
