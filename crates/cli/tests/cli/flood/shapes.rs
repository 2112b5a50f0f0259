//! The most expensive requests of each route in the OpenAPI document, in HTTP and in gRPC.

use brama_core::limits::{MAX_APPLY_BYTES, MAX_REQUEST_BYTES};
use brama_harness::size::size;
use brama_proto::json::POOL;
use bytes::Bytes;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use serde_json::Value;

use crate::support::wire::{field, framed};

pub(super) const GRPC: &str = "application/grpc";
pub(super) const JSON: &str = "application/json";
pub(super) const TOML: &str = "application/toml";
pub(super) const MAX_FILE_BYTES: usize = 2 * MAX_APPLY_BYTES;

#[derive(Clone)]
pub(super) struct Request {
    /// What is special about it.
    pub(super) shape: &'static str,
    pub(super) verb: String,
    pub(super) path: String,
    pub(super) content_type: &'static str,
    pub(super) body: Bytes,
}

impl Request {
    pub(super) fn post(shape: &'static str, path: &str, content_type: &'static str, body: Bytes) -> Self {
        Self {
            shape,
            verb: "POST".to_owned(),
            path: path.to_owned(),
            content_type,
            body,
        }
    }
}

/// The requests for all routes, and for the methods that only gRPC has.
pub(super) fn all(document: &Value) -> Vec<Request> {
    let (json, json_of_files, files) = (json(MAX_REQUEST_BYTES), json(MAX_FILE_BYTES), files());
    let mut methods = Vec::new();
    for service in POOL.services() {
        methods.extend(service.methods());
    }
    let mut requests = Vec::new();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (verb, operation) in operations.as_object().unwrap() {
            let id = operation["operationId"]
                .as_str()
                .unwrap()
                .trim_end_matches("_default");
            let full_name = format!("brama.v1.{}", id.replace('_', "."));
            assert!(
                methods.iter().any(|method| method.full_name() == full_name),
                "{id}"
            );
            let path = path.replace("{node_id}", "7").replace(['{', '}'], "");
            let mut add = |path: &str, content_type, bodies: &[(&'static str, Bytes)]| {
                requests.extend(bodies.iter().map(|(shape, body)| Request {
                    verb: verb.to_uppercase(),
                    ..Request::post(shape, path, content_type, body.clone())
                }));
            };
            if verb == "get" {
                add(&path, JSON, &[("no body", Bytes::new())]);
                let long = format!("{path}?scope={}", "%5B".repeat(5000));
                add(&long, JSON, &[("long query", Bytes::new())]);
            } else if operation["description"]
                .as_str()
                .is_some_and(|text| text.contains(TOML))
            {
                add(&path, JSON, &json_of_files);
                add(&path, TOML, &files);
            } else {
                add(&path, JSON, &json);
            }
        }
    }
    requests.extend(methods.iter().flat_map(grpc));
    requests
}

fn json(bytes: usize) -> [(&'static str, Bytes); 2] {
    let deep = format!("{}0{}", r#"{"":"#.repeat(120), "}".repeat(120));
    let deep = format!(r#"{{"circuits":[{}]}}"#, vec![deep; size(40, 120)].join(","));
    [
        ("deep JSON", deep.into()),
        (
            "largest JSON",
            format!(r#"{{"{}":0}}"#, "k".repeat(bytes - 6)).into(),
        ),
    ]
}

fn files() -> [(&'static str, Bytes); 4] {
    let keys = vec!["k"; 70].join(".");
    let deep = format!("{}0{}", format!("{keys}={{").repeat(70) + "k=", "}".repeat(70));
    [
        ("valid file", circuits(1000).into()),
        ("too many circuits", circuits(size(4000, 24_000)).into()),
        ("deep file", (deep + &" ".repeat(100_000)).into()),
        ("largest file", largest_file().into()),
    ]
}

/// A policy file with so many circuits.
pub(super) fn circuits(count: usize) -> String {
    let options = "max_attempts = 7\nexpiry = \"9s\"\nhalf_open_successes = 2\nhalf_open_max_probes = 2\n";
    let circuit = |number| format!("[[circuit]]\nname = \"c{number}\"\n{options}");
    "owner = \"o\"\n".to_owned() + &(0..count).map(circuit).collect::<String>()
}

/// A valid file of the largest size.
pub(super) fn largest_file() -> String {
    let file = circuits(1) + "#";
    let comment = "c".repeat(MAX_FILE_BYTES - file.len());
    file + &comment
}

fn grpc(method: &MethodDescriptor) -> [Request; 3] {
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let bytes = match method.input().get_field_by_name("prune") {
        Some(_) => MAX_APPLY_BYTES,
        None => MAX_REQUEST_BYTES,
    };
    let largest = framed(&field(1, &vec![b'x'; bytes - 5]));
    let mut compressed = framed(&field(1, &[b'x'; 10_000])).to_vec();
    compressed[0] = 1;
    [
        ("largest message", largest),
        ("fullest message", framed(&fullest(&method.input(), None))),
        ("compressed message", compressed.into()),
    ]
    .map(|(shape, body)| Request::post(shape, &path, GRPC, body))
}

/// A message with 1,000 entries in one of its lists, and with full maps. `entry`: its position, if
/// it is in such a list.
pub(super) fn fullest(message: &MessageDescriptor, entry: Option<usize>) -> Vec<u8> {
    let is_list = |each: &FieldDescriptor| each.is_list() && each.kind().as_message().is_some();
    let list = message.get_field_by_name("items").filter(is_list);
    let list = list
        .or_else(|| message.fields().find(is_list))
        .filter(|_| entry.is_none());
    let of_field = |each: FieldDescriptor| match each.kind() {
        Kind::Message(inner) if Some(&each) == list.as_ref() => (0..1000)
            .flat_map(|position| field(each.number(), &fullest(&inner, Some(position))))
            .collect(),
        Kind::Message(_) if each.is_map() && each.name() == "metadata" => (b'A'..b'A' + size(4, 32))
            .flat_map(|key| field(each.number(), &field(1, &[key])))
            .collect(),
        Kind::Message(inner) if inner.name() == "CircuitName" => {
            let identifier = inner.get_field_by_name("identifier").unwrap().number();
            let name = format!("c{}", entry.unwrap_or(0));
            field(each.number(), &field(identifier, name.as_bytes()))
        }
        Kind::Enum(_) if each.name() == "outcomes" => field(each.number(), &[1]),
        Kind::String if each.name() == "owner" => field(each.number(), b"o"),
        _ => Vec::new(),
    };
    message.fields().flat_map(of_field).collect()
}
