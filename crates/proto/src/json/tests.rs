use prost_reflect::{Cardinality, DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value};
use prost_types::Timestamp;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::*;
use crate::v1;

#[allow(unreachable_pub, reason = "it is public in the harness")]
#[path = "../../../../tests/harness/src/size.rs"]
mod size;

fn message_type(name: &str) -> &'static MessageType {
    MessageType::named(&format!("brama.v1.{name}")).unwrap()
}

fn written(name: &str, message: &impl Message) -> String {
    let mut out = Vec::new();
    write_message(name, message, &mut out).unwrap();
    String::from_utf8(out).unwrap()
}

#[test]
fn the_format_is_stable() {
    let circuit = v1::Circuit {
        name: Some(v1::CircuitName {
            scope: None,
            identifier: "a \"b\"\n\u{1F600}".into(),
        }),
        state: v1::State::HalfOpen.into(),
        condition: v1::Condition::Down.into(),
        replicated_condition: v1::Condition::Down.into(),
        generation: u64::MAX,
        opened_at: Some(Timestamp {
            seconds: 45_296,
            nanos: 789_123_456,
        }),
        metadata: [("b".into(), "2".into()), ("a".into(), "1".into())].into(),
        totals: Some(v1::Totals::default()),
        ..Default::default()
    };
    let expected = concat!(
        r#"{"client_errors":{},"condition":"down","condition_incomplete":false,"#,
        r#""failure_count":0,"generation":18446744073709551615,"last_classes":{},"metadata":{"a":"1","b":"2"},"#,
        r#""name":{"identifier":"a \"b\"\n😀"},"opened_at":"1970-01-01T12:34:56.789123Z","#,
        r#""openings_in_a_row":0,"probe_failures":0,"probe_successes":0,"probes_in_flight":0,"#,
        r#""replicated_condition":"down","reporters":0,"#,
        r#""revision":0,"slow_calls":0,"slow_failures":0,"state":"half_open","#,
        r#""totals":{"failures":0,"ignored":0,"rejected":0,"successes":0},"wrong_requests":0}"#,
    );
    assert_eq!(written("Circuit", &circuit), expected);
    let acquired = v1::AcquireResponse {
        permit_id: vec![0, 0xab],
        state: 77,
        ..Default::default()
    };
    assert_eq!(
        written("AcquireResponse", &acquired),
        r#"{"admitted":false,"generation":0,"permit_id":"00ab","state":77}"#
    );
    assert_eq!(
        written("ClusterStatusRequest", &v1::ClusterStatusRequest {}),
        "{}"
    );
    let policy = v1::EffectivePolicy {
        backoff_factor: 2.0,
        own: vec!["expiry".into()],
        ..Default::default()
    };
    assert!(written("EffectivePolicy", &policy).contains(r#""backoff_factor":2.0,"#));
    assert!(written("EffectivePolicy", &policy).contains(r#""own":["expiry"]"#));
}

#[test]
fn a_number_is_whole_without_a_fraction() {
    let read = |json: serde_json::Value| message_type("ListRequest").read(&json);
    let expected = v1::ListRequest {
        page_size: 20,
        ..Default::default()
    };
    assert_eq!(
        read(json!({"page_size": 20.0})).unwrap(),
        expected.encode_to_vec()
    );
    assert_eq!(read(json!({"page_size": 2e1})).unwrap(), expected.encode_to_vec());
    assert!(read(json!({"page_size": 20.5})).is_err());
    assert!(read(json!({"page_size": 1e300})).is_err());
}

/// Random messages of every type. The seed is part of each failure.
#[test]
fn reading_is_the_inverse_of_writing() {
    let types = POOL
        .all_messages()
        .filter(|message| message.package_name() == "brama.v1" && !message.is_map_entry());
    for message_type in types {
        for seed in 0..size::size(30, 200) {
            let message = random_message(&message_type, &mut StdRng::seed_from_u64(seed));
            let json_type = MessageType::named(message_type.full_name()).unwrap();
            let mut json = Vec::new();
            json_type.write(&message.encode_to_vec(), &mut json).unwrap();
            let value = serde_json::from_slice(&json).unwrap();
            let read = json_type.read(&value).unwrap();
            // Without default values that are set: JSON has all of them.
            let compared = |encoded: &[u8]| {
                let message = DynamicMessage::decode(message_type.clone(), encoded).unwrap();
                DynamicMessage::decode(message_type.clone(), &*message.encode_to_vec()).unwrap()
            };
            assert_eq!(
                compared(&read),
                compared(&message.encode_to_vec()),
                "{} {seed}: {value}",
                message_type.full_name()
            );
        }
    }
}

fn random_message(message_type: &MessageDescriptor, random: &mut StdRng) -> DynamicMessage {
    let mut message = DynamicMessage::new(message_type.clone());
    if message_type.full_name() == "google.protobuf.Timestamp" {
        message.set_field_by_name("seconds", Value::I64(random.random_range(0..253_402_300_800)));
        message.set_field_by_name("nanos", Value::I32(random.random_range(0..1_000_000) * 1000));
        return message;
    }
    for field in message_type.fields() {
        if random.random_bool(0.3) {
            continue;
        }
        let number = random.random_range(0..4);
        let entry = field.kind().as_message().filter(|_| field.is_map()).cloned();
        let value = if let Some(entry) = entry {
            let key = |i: i32| {
                MapKey::String(format!(
                    "{}{i}",
                    random_text(&mut StdRng::seed_from_u64(i as u64))
                ))
            };
            let value = entry.map_entry_value_field();
            Value::Map(
                (0..number)
                    .map(|i| (key(i), random_value(&value, random)))
                    .collect(),
            )
        } else if field.cardinality() == Cardinality::Repeated {
            Value::List((0..number).map(|_| random_value(&field, random)).collect())
        } else {
            random_value(&field, random)
        };
        message.set_field(&field, value);
    }
    message
}

fn random_value(field: &FieldDescriptor, random: &mut StdRng) -> Value {
    // Small, large and negative numbers.
    let bits = random.random::<u64>() >> random.random_range(0..64);
    match field.kind() {
        Kind::Bool => Value::Bool(bits % 2 == 0),
        Kind::Int32 => Value::I32(bits as i32),
        Kind::Uint32 => Value::U32(bits as u32),
        Kind::Uint64 => Value::U64(bits),
        // Few digits: the reader may round the last of 17 differently.
        Kind::Double => Value::F64(f64::from(bits as i32) / 8.0),
        Kind::String => Value::String(random_text(random)),
        Kind::Bytes => Value::Bytes(bits.to_be_bytes()[..(bits % 8) as usize].to_vec().into()),
        // Also values that this version does not know.
        Kind::Enum(_) => Value::EnumNumber(random.random_range(-2..20)),
        Kind::Message(message) => Value::Message(random_message(&message, random)),
        other => panic!("{other:?}"),
    }
}

fn random_text(random: &mut StdRng) -> String {
    let letters = [
        'a',
        '"',
        '\\',
        '\n',
        '\u{0}',
        '\u{7f}',
        'é',
        '中',
        '\u{1F600}',
        '/',
        '\u{2028}',
    ];
    let length = random.random_range(0..6);
    (0..length)
        .map(|_| letters[random.random_range(0..letters.len())])
        .collect()
}

#[test]
fn errors_name_the_field() {
    let cases = [
        ("RegisterRequest", json!([]), "", "must be an object"),
        (
            "RegisterRequest",
            json!({"nme": 1}),
            "nme",
            "is unknown; available: actor, default_deployment, deployment, if_exists, metadata, name, origin, policy, vocabulary",
        ),
        (
            "RegisterRequest",
            json!({"name": null}),
            "name",
            "must not be null",
        ),
        (
            "RegisterRequest",
            json!({"name": {"identifier": 7}}),
            "name.identifier",
            "must be text",
        ),
        (
            "RegisterRequest",
            json!({"metadata": {"a": 1}}),
            "metadata[\"a\"]",
            "must be text",
        ),
        (
            "RegisterRequest",
            json!({"if_exists": "KEEP"}),
            "if_exists",
            "must be one of unspecified, keep, update",
        ),
        (
            "RegisterRequest",
            json!({"if_exists": 1}),
            "if_exists",
            "must be one of unspecified, keep, update",
        ),
        (
            "RegisterRequest",
            json!({"policy": {"max_attempts": -1}}),
            "policy.max_attempts",
            "must be a whole number from 0 to 4294967295",
        ),
        (
            "RegisterRequest",
            json!({"policy": {"max_attempts": "3"}}),
            "policy.max_attempts",
            "must be a whole number from 0 to 4294967295",
        ),
        (
            "RegisterRequest",
            json!({"policy": {"max_attempts": 1.5}}),
            "policy.max_attempts",
            "must be a whole number from 0 to 4294967295",
        ),
        (
            "RegisterRequest",
            json!({"policy": {"backoff_factor": "2"}}),
            "policy.backoff_factor",
            "must be a number",
        ),
        (
            "OpenCircuitRequest",
            json!({"expiry": {"ms": 1, "never": true}}),
            "expiry.never",
            "excludes ms: only one of them can be set",
        ),
        (
            "ReportRequest",
            json!({"items": [{}, {"permit_id": "0"}]}),
            "items[1].permit_id",
            "must be text with two hexadecimal digits for each byte",
        ),
        (
            "ReportRequest",
            json!({"items": [{"outcomes": ["success", 2]}]}),
            "items[0].outcomes[1]",
            "must be one of unspecified, success, failure, ignored, slow",
        ),
        ("ReportRequest", json!({"items": {}}), "items", "must be a list"),
        (
            "Progress",
            json!({"time": "yesterday"}),
            "time",
            "must be a time such as \"2026-12-17T14:03:22Z\"",
        ),
        (
            "ClusterStatusRequest",
            json!({"a": 1}),
            "a",
            "is unknown: there are no fields here",
        ),
    ];
    for (name, json, field, problem) in cases {
        let error = message_type(name).read(&json).unwrap_err();
        assert_eq!(
            (error.field.as_str(), error.problem.as_str()),
            (field, problem),
            "{json}"
        );
    }
}

#[test]
fn bytes_that_are_no_message_are_an_error() {
    let circuit = message_type("Circuit");
    for bytes in [
        &[0x0a, 9, 1][..],
        &[0x0a],
        &[0xff],
        &[0x10, 0x0a, 0x0b],
        &[0x0a, 2, 0x12, 0x05],
    ] {
        assert_eq!(circuit.write(bytes, &mut Vec::new()), Err(Malformed), "{bytes:?}");
    }
}
