//! The order of facts, the shared vectors, and the manual's tables.

use std::collections::BTreeSet;
use std::fmt::Display;

use serde_json::Value;

use super::answers::{
    ANSWERS, Answer, CONNECT_TYPES, MONGODB_TYPES, MYSQL_TYPES, SHARED_TYPES, SQL_SERVER_TYPES, SQLITE_TYPES,
    VAGUE_SQLSTATES,
};
use super::*;

/// `text`: a status, codes, `state=`, `type=`, `number=`, and the words `timeout`, `network`,
/// `fatal` and `retry`. Commas separate the members of a group.
fn facts(text: &str) -> Facts {
    let mut found = Facts::default();
    if text.contains(',') {
        found.members = text.split(',').map(facts).collect();
        return found;
    }
    for word in text.split_whitespace() {
        match word.split_once('=').unwrap_or((word, "")) {
            ("timeout", _) => found.timeout = true,
            ("network", _) => found.network = true,
            ("fatal", _) => found.fatal = true,
            ("retry", _) => found.retry_after_ms = Some(1000),
            ("state", state) => found.sqlstate = state.to_owned(),
            ("type", name) => found.types.push(name.to_owned()),
            ("number", number) => found.number = number.parse().unwrap(),
            _ => match word.parse() {
                Ok(status) => found.status = status,
                Err(_) => found.codes.push(word.to_owned()),
            },
        }
    }
    found
}

fn assert_judged(cases: &[(&str, &str)]) {
    for (text, expected) in cases {
        let Finding { meaning, code } = facts(text).judge();
        let found = format!("{} {}", meaning.name(), code.unwrap_or_default());
        assert_eq!(found.trim(), *expected, "{text}");
    }
}

fn read(path: &str) -> String {
    std::fs::read_to_string(format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

#[test]
fn facts_decide_in_their_order() {
    assert_judged(&[
        ("404 timeout NOT_FOUND", "timeout"),
        ("404 network NOT_FOUND", "failure"),
        ("402 lost_card CardError", "wrong_request card_error"),
        ("402", "failure"),
        (
            "429 insufficient_quota RateLimitError retry",
            "failure insufficient_quota",
        ),
        ("400 ThrottlingException", "throttled ThrottlingException"),
        (
            "400 UnrecognizedClientException",
            "failure UnrecognizedClientException",
        ),
        ("401 invalid_request_error", "wrong_request"),
        ("400 account_4711", "wrong_request"),
        ("400 retry", "throttled"),
        ("403 retry", "throttled"),
        ("403", "wrong_request"),
        ("404 retry", "wrong_request"),
        ("0 not_found", "wrong_request NOT_FOUND"),
        ("0 ENOTFOUND", "failure"),
        ("0 a b c d not_found", "failure"),
        (
            "400 ConditionalCheckFailed ThrottlingError",
            "throttled ThrottlingError",
        ),
        ("400 ConditionalCheckFailed", "wrong_request"),
        ("200 user_not_found", "wrong_request user_not_found"),
        ("401 user_not_found", "wrong_request"),
        ("403 type=sql.ErrNoRows", "wrong_request"),
        ("400 state=53300 NOT_FOUND", "failure 53300"),
    ]);
}

#[test]
fn an_error_of_the_server_is_no_wrong_request() {
    assert_judged(&[
        ("503 model_not_found", "failure"),
        ("504 model_not_found", "timeout"),
        ("500 state=23505", "failure"),
        ("model_not_found Unavailable", "failure"),
        ("503 model_not_found SlowDown", "throttled SlowDown"),
        ("503 retry", "throttled"),
        ("404 model_not_found", "wrong_request model_not_found"),
    ]);
}

#[test]
fn a_sqlstate_decides_unless_it_is_vague_or_malformed() {
    assert_judged(&[
        ("state=23505", "wrong_request 23505"),
        ("state=2200H", "failure 2200H"),
        ("state=57014", "timeout 57014"),
        ("state=57P01", "failure 57P01"),
        ("state=08006 type=sql.ErrNoRows", "failure 08006"),
        ("state=HY000", "failure"),
        ("state=HY000 ER_QUERY_TIMEOUT", "timeout ER_QUERY_TIMEOUT"),
        ("state=23", "failure"),
        ("state=23abc", "failure"),
        ("state=2é50", "failure"),
    ]);
}

#[test]
fn a_number_counts_only_for_its_database() {
    assert_judged(&[
        ("number=1062", "failure"),
        (
            "number=1062 type=MyXQL.Error",
            "wrong_request violated_constraint",
        ),
        ("number=1062 type=Mongo.Error", "failure"),
        ("number=1146 type=MyXQL.Error state=42S02", "failure 42S02"),
        (
            "number=1205 type=MyXQL.Error state=40001",
            "timeout statement_timeout",
        ),
        (
            "number=1366 type=java.sql.SQLException state=HY000",
            "wrong_request invalid_value",
        ),
        (
            "number=1366 type=java.sql.SQLException state=72000",
            "failure 72000",
        ),
        (
            "number=2067 type=sqlite3.Error",
            "wrong_request violated_constraint",
        ),
        (
            "number=2067 ERR_SQLITE_ERROR",
            "wrong_request violated_constraint",
        ),
        ("number=13 type=sqlite3.Error", "failure"),
        ("number=18 type=sqlite3.Error", "wrong_request invalid_value"),
        ("number=18 type=Mongo.Error", "failure"),
        ("number=18 type=Mongo.Error type=Ecto.NoResultsError", "failure"),
    ]);
}

#[test]
fn no_outage_of_a_database_is_a_wrong_request() {
    const PG: &str = "state=22023 type=org.postgresql.util.PSQLException type=java.sql.SQLException";
    const MARIADB: &str =
        "state=HY000 type=java.sql.SQLTransientConnectionException type=java.sql.SQLException";
    assert_judged(&[
        ("state=22000", "failure"),
        (
            "state=22000 number=241 type=java.sql.SQLDataException type=java.sql.SQLException",
            "failure",
        ),
        ("state=22023 fatal type=psycopg.DataError", "failure"),
        ("400 fatal", "failure"),
        ("state=57P01 fatal", "failure 57P01"),
        ("state=25P04 fatal", "timeout 25P04"),
        ("state=23505, state=22023 fatal", "failure"),
        (
            "state=22023 type=pgconn.PgError type=pgconn.ConnectError",
            "failure",
        ),
        (
            &format!("{PG} type=java.sql.SQLTransientConnectionException"),
            "failure",
        ),
        (
            "state=22023 type=java.sql.SQLTransientConnectionException",
            "failure",
        ),
        // The opposite cases.
        (PG, "wrong_request 22023"),
        (
            "state=22000 type=asyncpg.exceptions.DataError",
            "wrong_request invalid_value",
        ),
        (
            "state=22000 number=1366 type=java.sql.SQLException",
            "wrong_request invalid_value",
        ),
        (&format!("{MARIADB} number=1364"), "wrong_request invalid_row"),
    ]);
    for sqlstate in ["22001", "22003", "22007", "22012", "22P02"] {
        assert_judged(&[(&format!("state={sqlstate}"), &format!("wrong_request {sqlstate}"))]);
    }
}

#[test]
fn each_driver_can_show_whose_number_it_has() {
    assert_judged(&[
        (
            "number=2627 type=pymssql.exceptions.Error",
            "wrong_request violated_constraint",
        ),
        ("number=547 EREQUEST", "wrong_request violated_constraint"),
        ("number=1205 type=mssql.Error", "wrong_request conflict"),
        ("number=9002 type=mssql.Error", "failure"),
        (
            "number=2628 state=S0001 type=java.sql.SQLException",
            "wrong_request invalid_value",
        ),
        (
            "number=9002 state=S0002 type=java.sql.SQLException",
            "failure S0002",
        ),
        (
            "number=1139 state=42000 ER_REGEXP_ERROR",
            "wrong_request invalid_value",
        ),
        (
            "number=1139 state=42000 type=java.sql.SQLException",
            "wrong_request invalid_value",
        ),
        (
            "number=1762 state=42000 type=java.sql.SQLException",
            "failure 42000",
        ),
        ("number=1644 state=45000 ER_SIGNAL_EXCEPTION", "failure 45000"),
        (
            "number=51091 type=MongoServerError",
            "wrong_request invalid_value",
        ),
        ("PGRST116", "wrong_request PGRST116"),
        ("PGRST001", "failure"),
    ]);
}

#[test]
fn only_wrong_requests_of_databases_can_quote_stored_values() {
    for (text, expected) in [
        ("state=22P02", true),
        ("number=1062 type=MyXQL.Error", true),
        ("number=11000 type=Mongo.Error, number=91 type=Mongo.Error", true),
        ("number=1040 type=MyXQL.Error", false),
        ("state=22023 fatal", false),
        ("404 NOT_FOUND", false),
    ] {
        assert_eq!(facts(text).has_wrong_request_of_database(), expected, "{text}");
    }
}

#[test]
fn clients_hide_the_texts_of_exactly_the_wrong_requests() {
    fn wrong<T: Display + 'static>(entries: fn(&Answer) -> &'static [T]) -> BTreeSet<String> {
        let answers = ANSWERS
            .iter()
            .filter(|answer| answer.meaning == Meaning::WrongRequest);
        answers.flat_map(entries).map(T::to_string).collect()
    }
    let shared: Value = serde_json::from_str(&read("tests/conformance/client-errors.json")).unwrap();
    let listed = |name: &str| -> BTreeSet<String> {
        let entries = shared[name].as_array().unwrap().iter();
        entries.map(|entry| entry.to_string().replace('"', "")).collect()
    };
    // For clients, a class and a primary code stand for their members.
    let (mut sqlstates, mut sqlite) = (wrong(|answer| answer.sqlstates), wrong(|answer| answer.sqlite));
    sqlstates.retain(|state| state.len() == 2 || !listed("sqlstates").contains(&state[..2]));
    sqlite = (sqlite.iter())
        .map(|code| (code.parse::<u32>().unwrap() & 0xff).to_string())
        .collect();
    assert_eq!(listed("sqlstates"), sqlstates);
    assert_eq!(listed("mysql"), wrong(|answer| answer.mysql));
    assert_eq!(listed("sqlite"), sqlite);
    assert_eq!(listed("mongodb"), wrong(|answer| answer.mongodb));
    assert_eq!(listed("sql_server"), wrong(|answer| answer.sql_server));
    for (list, meaning) in [
        ("grpc_codes", Meaning::WrongRequest),
        ("revoked_keys", Meaning::Failure),
    ] {
        for code in listed(list) {
            let finding = facts(&code).judge();
            assert_eq!(
                (finding.meaning, finding.code.is_some()),
                (meaning, true),
                "{code}"
            );
        }
    }
    for sqlstate in shared["other_sqlstates"].as_array().unwrap() {
        let text = format!("state={}", sqlstate.as_str().unwrap());
        assert_eq!(facts(&text).judge().meaning, Meaning::Failure);
    }
}

#[test]
fn a_duplicate_key_is_routine_and_an_invalid_row_is_not() {
    for (text, is_routine) in [
        ("state=23505", true),
        ("state=23503", true),
        ("number=1062 type=MyXQL.Error", true),
        ("number=2067 type=sqlite3.Error", true),
        ("SQLITE_CONSTRAINT_UNIQUE", true),
        ("state=23502", false),
        ("state=23514", false),
        ("number=1048 type=MyXQL.Error", false),
        ("number=1364 type=MyXQL.Error", false),
        ("number=1299 type=sqlite3.Error", false),
        ("SQLITE_CONSTRAINT_CHECK", false),
        ("number=121 type=Mongo.Error", false),
        ("P2011", false),
    ] {
        let finding = facts(text).judge();
        assert_eq!(
            (finding.meaning, finding.is_routine(None)),
            (Meaning::WrongRequest, is_routine),
            "{text}"
        );
    }
}

#[test]
fn codes_and_the_innermost_type_of_a_database_decide() {
    assert_judged(&[
        ("SQLITE_CONSTRAINT_UNIQUE", "wrong_request SQLITE_CONSTRAINT"),
        ("SQLITE_FULL", "failure"),
        ("OOM type=redis.exceptions.LockError", "failure OOM"),
        (
            "type=shop.NoUser type=peewee.DoesNotExist",
            "wrong_request missing_row",
        ),
        (
            "type=psycopg.OperationalError type=peewee.DoesNotExist",
            "failure",
        ),
        ("type=shop.DoesNotExist", "failure"),
    ]);
}

#[test]
fn facts_beyond_the_limits_make_no_wrong_request() {
    assert_judged(&[
        (&["404"; MAX_MEMBERS].join(","), "wrong_request"),
        (&["404"; MAX_MEMBERS + 1].join(","), "failure"),
        (&("type=a ".repeat(MAX_TYPES) + "type=redis.Nil"), "failure"),
    ]);
}

#[test]
fn the_tables_do_not_change_the_meaning_of_a_class() {
    for class in ["304", "ABORTED"] {
        assert_eq!(facts(class).judge().meaning, Meaning::WrongRequest);
        assert_eq!(Meaning::of_class(class), Meaning::Failure);
    }
}

#[test]
fn only_explicit_throttling_has_a_time() {
    for (text, expected) in [
        ("429", Some(0)),
        ("429 retry", Some(1000)),
        ("403 retry", Some(1000)),
        ("RESOURCE_EXHAUSTED retry", Some(1000)),
        ("503 SlowDown", Some(0)),
        ("503 retry", None),
        ("UNAVAILABLE retry", None),
        ("429 insufficient_quota retry", None),
        ("429 timeout", None),
        ("404 retry", None),
        ("404, 429 retry, 429", Some(1000)),
        ("429, 503 retry", None),
        ("429, 500", None),
    ] {
        assert_eq!(facts(text).throttled_for_ms(), expected, "{text}");
    }
}

#[test]
fn the_shared_vectors_have_their_meanings() {
    fn parse(json: &Value) -> Facts {
        let list = |field: &str| json[field].as_array().into_iter().flatten();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        Facts {
            status: json["status"].as_u64().unwrap_or(0).try_into().unwrap(),
            codes: list("codes").map(text).collect(),
            timeout: json["timeout"].as_bool().unwrap_or(false),
            network: json["network"].as_bool().unwrap_or(false),
            retry_after_ms: json["retry_after_ms"].as_u64(),
            fatal: json["fatal"].as_bool().unwrap_or(false),
            sqlstate: text(&json["sqlstate"]),
            members: list("members").map(parse).collect(),
            ..Facts::default()
        }
    }
    let vectors: Vec<Value> = serde_json::from_str(&read("tests/conformance/facts.json")).unwrap();
    for vector in vectors {
        let meaning = parse(&vector["facts"]).judge().meaning;
        assert_eq!(vector["meaning"], meaning.name(), "{}", vector["name"]);
    }
}

#[test]
fn no_entry_hides_another() {
    fn assert_distinct<T: Ord + Display + Copy>(entries: impl Iterator<Item = T>) {
        let mut seen = BTreeSet::new();
        for entry in entries {
            assert!(seen.insert(entry), "{entry}");
        }
    }
    let of_databases = ANSWERS.iter().map(|answer| (answer.meaning, answer.codes));
    for (meaning, codes) in of_databases
        .chain(CODES)
        .chain([(Meaning::WrongRequest, codes::SLACK)])
    {
        for code in codes {
            assert_eq!(facts(code).judge(), Finding::named(meaning, code));
        }
    }
    assert_distinct(ANSWERS.iter().flat_map(|answer| answer.sqlstates));
    assert_distinct(ANSWERS.iter().flat_map(|answer| answer.mysql));
    assert_distinct(ANSWERS.iter().flat_map(|answer| answer.sqlite));
    assert_distinct(ANSWERS.iter().flat_map(|answer| answer.mongodb));
    assert_distinct(ANSWERS.iter().flat_map(|answer| answer.sql_server));
    assert_distinct(ANSWERS.iter().flat_map(|answer| answer.types));
}

#[test]
fn the_manual_has_each_table() {
    fn cell(entries: &[impl Display]) -> String {
        let quoted: Vec<_> = entries.iter().map(|entry| format!("`{entry}`")).collect();
        quoted.join(", ")
    }
    let page = read("docs/reference/errors.md");
    let assert_row = |title: &str, cells: &[String]| {
        let row = format!("| {title} | {} |", cells.join(" | "));
        let is_empty = cells.iter().all(String::is_empty);
        assert!(is_empty || page.contains(&row), "the manual lacks:\n{row}");
    };
    for (meaning, codes) in CODES {
        assert_row(&cell(&[meaning.name()]), &[cell(codes)]);
    }
    assert_row("`wrong_request`", &[cell(codes::SLACK)]);
    for answer in ANSWERS {
        let name = answer.name.map_or("others".to_owned(), |name| cell(&[name]));
        assert_row(
            &name,
            &[
                cell(&[answer.meaning.name()]),
                cell(answer.sqlstates),
                cell(answer.codes),
            ],
        );
        assert_row(
            &name,
            &[answer.mysql, answer.sqlite, answer.mongodb, answer.sql_server].map(cell),
        );
        assert_row(&name, &[cell(answer.types)]);
    }
    assert_row("MySQL", &[cell(MYSQL_TYPES)]);
    assert_row("SQLite", &[cell(SQLITE_TYPES)]);
    assert_row("MongoDB", &[cell(MONGODB_TYPES)]);
    assert_row("SQL Server", &[cell(SQL_SERVER_TYPES)]);
    assert!(page.contains(&cell(SHARED_TYPES)));
    assert!(page.contains(&cell(CONNECT_TYPES)));
    assert!(page.contains(&cell(VAGUE_SQLSTATES)));
}
