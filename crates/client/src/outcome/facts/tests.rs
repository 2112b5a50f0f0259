use std::error::Error;
use std::io;

use serde_json::Value;

use super::*;
use crate::outcome::class;
use crate::outcome::classified::Classified;

fn remember<E: Debug>(error: &E, reason: &str) {
    super::remember(std::any::type_name::<E>(), &fields_of(error), reason);
}

#[test]
fn texts_give_their_status_and_codes() {
    for (text, status, codes) in [
        ("http status: 404", 404, ""),
        ("charge: 402 Payment Required", 402, ""),
        ("502 Bad Gateway: upstream: status code 429", 429, ""),
        (
            "requests: Slow down (code: rate_limit_exceeded)",
            0,
            "rate_limit_exceeded",
        ),
        (
            "service error: ThrottlingException: Rate exceeded",
            0,
            "ThrottlingException",
        ),
        (
            r#"HTTP 402: {"error":{"code":"expired_card","type":"card_error"}}"#,
            402,
            "expired_card card_error",
        ),
        ("order 404 of Zoë has failed: exit status: 127", 0, ""),
    ] {
        let facts = of_reason(text);
        assert_eq!(
            (facts.status, facts.codes.join(" ").as_str()),
            (status, codes),
            "{text}"
        );
    }
}

#[test]
fn no_word_of_a_message_is_a_fact() {
    for (text, fields) in [
        ("invalid key: sk_live_Ann", ""),
        ("refused for reason Ann", ""),
        ("failed", r#"E { reason: "Ann@example.com" }"#),
        ("failed", r##"E { reason: "#Ann" }"##),
        ("failed", r#"E { code: Some("Some Ann") }"#),
        ("failed", r#"E { message: "wrong { code: Ann }" }"#),
        ("failed", r#"E { body: "{\"type\":\"Ann\"}" }"#),
        ("no { code: Ann }", "no { code: Ann }"),
        (r#"no user: "ANN""#, ""),
        ("order: 1234 (ANN12)", ""),
    ] {
        remember(&format_args!("{fields}"), text);
        assert_eq!(of_reason(text), Facts::default(), "{text} {fields}");
    }
    remember(
        &format_args!(r#"E {{ status: 400, code: Some("own_code") }}"#),
        "failed",
    );
    assert_eq!(of_reason("failed").codes, ["own_code"]);
}

#[test]
fn the_network_counts_only_against_an_answer() {
    assert!(of_reason("404 Not Found: Connection refused (os error 111)").network);
    assert!(!are_worth_sending(&of_reason(
        "Connection refused (os error 111)"
    )));
}

#[test]
fn the_fields_of_an_error_belong_only_to_its_own_reason() {
    let error = format_args!(
        r#"E {{ status: StatusCode(403), "retry-after": H1("2"), {:9000} }}"#,
        ""
    );
    remember(&error, "service error");
    let facts = of_reason("service error");
    assert_eq!((facts.status, facts.retry_after_ms), (403, Some(2000)));
    remember(&error, "service error");
    assert_eq!(of_reason("another error"), Facts::default());
}

fn of_reason(reason: &str) -> Facts {
    of_failure(reason, class::of_reason(reason).as_deref(), None)
}

/// The meaning of an error with these texts, by the table of the nodes.
fn meaning(text: &str, fields: &str) -> &'static str {
    remember(&format_args!("{fields}"), text);
    of_reason(text).judge().meaning.name()
}

#[test]
fn a_url_has_no_facts() {
    for url in [
        "http://bank/status/412",
        "/status/412",
        "http://bank/?a=1&code=not_found",
        "/a?status=404",
    ] {
        let text = format!("HTTP status server error (503 Service Unavailable) for url ({url})");
        remember(
            &format_args!("Error {{ kind: Status(503), url: {url:?} }}"),
            &text,
        );
        assert_eq!(
            of_reason(&text),
            Facts {
                status: 503,
                ..Facts::default()
            },
            "{url}"
        );
    }
    assert_eq!(
        of_reason("http://bank/status/503: HTTP/1.1 412 Precondition Failed").status,
        412
    );
}

/// tests/integrations/sdks runs tokio-postgres and redis. The other texts follow the sources of
/// their crates.
#[test]
fn the_texts_of_drivers_have_their_meanings() {
    for text in [
        "db error: ERROR: duplicate key value violates unique constraint \"a\"\nDETAIL: Key (status)=(503)",
        "load: no rows returned by a query that expected to return at least one row",
        "Record not found",
        "Query returned no rows",
        "RecordNotFound Error: cake 7",
        "error returned from database: 1364 (HY000): Field 'a' doesn't have a default value",
        "Server error: `ERROR 1062 (23000): Duplicate entry'",
        "error returned from database: (code: 2067) UNIQUE constraint failed: a.b",
        "Kind: [E { index: 0, code: 11000, code_name: None }, E { code: 121, code_name: None }]",
        "Pipeline failure: [(Index 0, error: \"WRONGTYPE\": Operation)]",
        "WRONGTYPE: Operation against a key",
        "Key was not found in the server.",
        "Token error: 'Violation of PRIMARY KEY' on server a executing  on line 1 (code: 2627, state: 1, class: 14)",
    ] {
        assert_eq!(meaning(text, ""), "wrong_request", "{text}");
    }
    for text in [
        "db error",
        "db error: FATAL: invalid input syntax for type integer: \"a\"",
        "Token error: 'The log is full' on server a executing  on line 1 (code: 9002, state: 2, class: 17)",
        "Record not found: connection closed",
        "500 Internal Server Error: duplicate key value violates unique constraint",
        "Unknown: duplicate key value violates unique constraint",
        "400 Bad Request: error returned from database: 1040 (08004): Too many connections",
        "error returned from database: (code: 1) no such table: a",
        "Kind: [E { code: 11000, code_name: None }], WriteConcernError { code: 91, code_name: \"\" }",
        "Pipeline failures: [(Index 0, error: \"WRONGTYPE\": a), (Index 1, error: ReadOnly: b)]",
    ] {
        assert_eq!(meaning(text, ""), "failure", "{text}");
    }
    assert_eq!(
        meaning("Kind: Command failed: Error code 50 (MaxTimeMSExpired): late", ""),
        "timeout"
    );
}

#[test]
fn a_sqlstate_is_a_field_beside_a_severity() {
    let fields = r#"Database(PgDatabaseError { severity: Error, code: "22012", message: "" })"#;
    assert_eq!(meaning("failed", fields), "wrong_request");
    assert_eq!(meaning("failed", r#"E { code: "22012" }"#), "failure");
    let body = r#"E { status: 500, body: "DbError { severity: \"ERROR\", code: SqlState(E23505) }" }"#;
    assert_eq!(meaning("failed", body), "failure");
}

#[test]
fn the_severity_fatal_is_no_wrong_request() {
    for (fields, expected) in [
        (r#"PgDatabaseError { severity: Fatal, code: "22023" }"#, "failure"),
        (
            r#"DbError { severity: "ВАЖНО", parsed_severity: Some(Fatal), code: SqlState(E22023) }"#,
            "failure",
        ),
        (
            r#"DbError { severity: "ERROR", code: SqlState(E22023), message: "severity: FATAL" }"#,
            "wrong_request",
        ),
    ] {
        assert_eq!(meaning("failed", fields), expected, "{fields}");
    }
}

#[test]
fn a_number_of_sql_server_is_no_status() {
    let text = "Token error: 'conflict' on server a executing  on line 1 (code: 547, state: 0, class: 16)";
    assert_eq!(
        meaning(text, "Server(TokenError { code: 547, state: 0 })"),
        "wrong_request"
    );
}

#[test]
fn only_the_text_of_a_wrong_request_is_replaced() {
    for (text, expected) in [
        (
            "error returned from database: 1062 (23000): Duplicate entry 'ann'",
            Some("shop::Error: error 1062"),
        ),
        (
            "db error: ERROR: invalid input syntax for type integer: \"ann\"",
            Some("shop::Error: SQLSTATE 22P02"),
        ),
        (
            "Kind: [E { code: 91, code_name: None }, E { code: 11000, code_name: None }]",
            Some("shop::Error: error 11000"),
        ),
        (
            "RecordNotFound Error: ann",
            Some("sea_orm::DbErr::RecordNotFound"),
        ),
        (
            "error returned from database: 1040 (08004): Too many connections",
            None,
        ),
        (
            "error returned from database: 1146 (42S02): Table 'shop.orders' doesn't exist",
            None,
        ),
        ("Record not found", None),
    ] {
        let refusal = databases::refusal(&of_reason(text), Some("shop::Error"));
        assert_eq!(refusal.as_deref(), expected, "{text}");
    }
}

#[test]
fn types_name_the_variant_unless_there_is_a_status() {
    remember(&tokio::sync::TryAcquireError::Closed, "closed");
    let types = of_failure("closed", None, Some("shop::Error<u8>")).types;
    assert!(types[0].ends_with("::TryAcquireError::Closed"), "{types:?}");
    assert_eq!(types[1], "shop::Error");
    assert!(
        of_failure("status: 404", None, Some("shop::Error"))
            .types
            .is_empty()
    );
    assert!(of_failure("closed", None, Some("&str")).types.is_empty());
}

#[test]
fn a_reason_has_no_values_of_redis() {
    for (kept, values) in [
        ("unknown command 'PUT'", ", with args beginning with: 'key'"),
        (
            "Incompatible type - \"No number\"",
            " (value was bulk-string('\"key\"'))",
        ),
        ("Incompatible type - \"No number\" (value was nil)", ""),
        ("too large (value was 7)", ""),
    ] {
        assert_eq!(databases::without_values(&format!("{kept}{values}")), kept);
    }
}

type AnyError = Box<dyn Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
#[error("failed")]
struct Built {
    status: Option<u64>,
    code: Option<String>,
    retry_after: Option<u64>,
    severity: Option<String>,
    sqlstate: Option<String>,
    source: Option<AnyError>,
}

/// `None`: the tree has a group, which Rust lacks.
fn build(tree: &Value) -> Option<AnyError> {
    let source = match tree.get("cause") {
        Some(cause) => Some(build(cause)?),
        None => None,
    };
    Some(match tree["kind"].as_str()? {
        "group" => return None,
        "timeout" => io::Error::from(io::ErrorKind::TimedOut).into(),
        "network" => io::Error::from(io::ErrorKind::ConnectionRefused).into(),
        "grpc" => {
            let mut status = match tree["code"].as_str()? {
                "NOT_FOUND" => tonic::Status::not_found(""),
                _ => tonic::Status::unavailable(""),
            };
            if let Some(source) = source {
                status.set_source(source.into());
            }
            status.into()
        }
        _ => Box::new(Built {
            status: tree["status"].as_u64(),
            code: tree["code"].as_str().map(str::to_owned),
            retry_after: tree["retry_after_ms"].as_u64().map(|ms| ms / 1000),
            severity: tree["severity"].as_str().map(str::to_owned),
            sqlstate: tree["sqlstate"].as_str().map(str::to_owned),
            source,
        }),
    })
}

#[test]
fn the_trees_of_the_conformance_suite_have_their_facts() {
    let vectors = include_str!("../../../../../tests/conformance/facts.json");
    for vector in serde_json::from_str::<Vec<Value>>(vectors).unwrap() {
        let Some(error) = build(&vector["error"]) else {
            continue;
        };
        let Classified::Failure(reason) = Classified::from_error(&*error) else {
            panic!("{error} is no failure")
        };
        let facts = &vector["facts"];
        let expected = Facts {
            status: facts["status"].as_u64().unwrap_or(0).try_into().unwrap(),
            codes: serde_json::from_value(facts["codes"].clone()).unwrap_or_default(),
            sqlstate: facts["sqlstate"].as_str().unwrap_or_default().to_owned(),
            timeout: facts["timeout"] == true,
            network: facts["network"] == true,
            fatal: facts["fatal"] == true,
            retry_after_ms: facts["retry_after_ms"].as_u64(),
            ..Facts::default()
        };
        assert_eq!(of_reason(&reason), expected, "{}", vector["name"]);
    }
}
