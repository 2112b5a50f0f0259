//! Finds the answer of a database in the texts of an error.
//!
//! Only `Debug` shows the SQLSTATE of PostgreSQL, and diesel drops it. So the English messages of
//! the usual refusals stand for their codes. Any other message has no facts, and stays a failure.

use brama_core::report::meaning::{Facts, MAX_MEMBERS};

use super::{ends_in_string, is_known_code, specific_type};
use crate::outcome::search::{around, causes};

/// How the messages of PostgreSQL and MySQL begin, with their SQLSTATE.
const MESSAGES: [(&str, &str); 14] = [
    ("duplicate key value violates unique constraint", "23505"),
    ("insert or update on table \"", "23503"),
    ("update or delete on table \"", "23503"),
    ("null value in column \"", "23502"),
    ("new row for relation \"", "23514"),
    ("conflicting key value violates exclusion", "23P01"),
    ("invalid input syntax for type ", "22P02"),
    ("value too long for type ", "22001"),
    ("numeric field overflow", "22003"),
    ("canceling statement due to statement timeout", "57014"),
    ("Duplicate entry '", "23000"),
    ("Cannot add or update a child row", "23000"),
    ("Cannot delete or update a parent row", "23000"),
    ("Data too long for column '", "22001"),
];

/// How the texts of errors end that drivers make themselves, with the names of their variants.
#[rustfmt::skip]
const VARIANTS: [(&str, &str); 10] = [
    ("by a query that expected to return at least one row", "sqlx::Error::RowNotFound"),
    ("Record not found", "diesel::result::Error::NotFound"),
    ("Query returned no rows", "rusqlite::Error::QueryReturnedNoRows"),
    ("query returned an unexpected number of rows", "tokio_postgres::Error::RowCount"),
    ("None of the records are inserted", "sea_orm::DbErr::RecordNotInserted"),
    ("None of the records are updated", "sea_orm::DbErr::RecordNotUpdated"),
    ("\" (value was nil)", "redis::Value::Nil"),
    ("\" (response was nil)", "redis::Value::Nil"),
    ("Key was not found in the server.", "memcache::CommandError::KeyNotFound"),
    ("Key already exists in the server.", "memcache::CommandError::KeyExists"),
];

/// The program gives this variant a text of its own, which often has the missing key.
const RECORD_NOT_FOUND: &str = "sea_orm::DbErr::RecordNotFound";

/// In an error of Redis, keys or values follow these texts. Each has a byte that is rare in texts.
const REDIS_VALUES: [(&str, u8); 3] = [
    (", with args beginning with:", b','),
    (" (value was ", b'('),
    (" (response was ", b'('),
];

/// The severities of PostgreSQL that end the session.
const FATAL_SEVERITIES: [&str; 2] = ["FATAL", "PANIC"];

/// Whether `Debug` shows a severity that ends the session.
pub(super) fn is_fatal_in_fields(fields: &str) -> bool {
    around(fields, "severity: ", b'v')
        .filter(|(before, _)| !ends_in_string(before))
        .filter_map(|(_, value)| value.trim_start_matches("Some(").trim_start_matches('"').get(..5))
        .any(|value| {
            FATAL_SEVERITIES
                .iter()
                .any(|fatal| fatal.eq_ignore_ascii_case(value))
        })
}

/// The innermost SQLSTATE among the fields that `Debug` shows.
pub(super) fn sqlstate_in_fields(fields: &str) -> Option<&str> {
    let beside_severity = around(fields, " severity: ", b'v')
        .filter_map(|(before, after)| Some((before, after.split_once(" code: ")?.1)));
    (around(fields, " sqlstate: ", b'q').chain(beside_severity))
        .filter(|(before, _)| !ends_in_string(before))
        .filter_map(|(_, value)| {
            let wrappers = ["Some(", "SqlState(E", "SqlState(Other(", "\""];
            let value = wrappers.iter().fold(value, |value, wrapper| {
                value.strip_prefix(wrapper).unwrap_or(value)
            });
            value.split(['"', ')']).next().filter(|code| is_sqlstate(code))
        })
        .last()
}

/// The text before a database's answer, and the facts of that answer. The answer can quote the
/// program's data, so nothing else may be read from it.
pub(super) fn answer_in_text(text: &str) -> Option<(&str, Facts)> {
    let mut at = 0;
    for cause in causes(text) {
        let (before, rest) = text.split_at(at);
        if let Some(facts) = answer(cause, rest) {
            let fatal = causes(before).any(|cause| FATAL_SEVERITIES.contains(&cause));
            return Some((before, Facts { fatal, ..facts }));
        }
        at += cause.len() + ": ".len();
    }
    VARIANTS
        .iter()
        .find_map(|(end, name)| Some((text.strip_suffix(end)?, of_type(name, 0))))
}

/// What replaces the text of a client error, because a database quotes the values that it refuses.
/// `None`: the text can stay.
pub(crate) fn refusal(facts: &Facts, error_type: Option<&str>) -> Option<String> {
    let mut chains = facts.members.iter().chain([facts]);
    let wrong = chains.find(|chain| chain.has_wrong_request_of_database())?;
    let name = error_type.and_then(specific_type).unwrap_or("database error");
    if wrong.number != 0 {
        Some(format!("{name}: error {}", wrong.number))
    } else if !wrong.sqlstate.is_empty() {
        Some(format!("{name}: SQLSTATE {}", wrong.sqlstate))
    } else {
        // The other texts that drivers make themselves are constants.
        (wrong.types.iter())
            .find(|name| *name == RECORD_NOT_FOUND)
            .cloned()
    }
}

/// The text without the keys and values that an error of Redis quotes.
pub(crate) fn without_values(text: &str) -> &str {
    REDIS_VALUES.iter().fold(text, |text, (words, mark)| {
        let found = around(text, words, *mark).next();
        found
            .filter(|(before, after)| *after != "nil)" && before.ends_with(['"', '\'', '`']))
            .map_or(text, |(before, _)| before)
    })
}

/// `rest`: the text from the beginning of `cause`.
fn answer(cause: &str, rest: &str) -> Option<Facts> {
    match cause {
        "Kind" => mongodb(rest),
        "Pipeline failure" | "Pipeline failures" | "Transaction aborted" => group(
            around(rest, ", error: ", b',')
                .map(|(_, error)| causes(error).next().and_then(redis).unwrap_or_default()),
        ),
        "RecordNotFound Error" => Some(of_type(RECORD_NOT_FOUND, 0)),
        "Token error" => sql_server(rest),
        _ => mysql(cause)
            .or_else(|| sqlite(cause))
            .or_else(|| redis(cause))
            .or_else(|| {
                let (_, sqlstate) = MESSAGES.iter().find(|(start, _)| cause.starts_with(start))?;
                Some(Facts {
                    sqlstate: (*sqlstate).to_owned(),
                    ..Facts::default()
                })
            }),
    }
}

/// sqlx, mysql and mysql_async all write `1062 (23000)`, so they share one name.
fn mysql(cause: &str) -> Option<Facts> {
    let (before, sqlstate) = cause.strip_suffix(')')?.rsplit_once(" (")?;
    let number: u16 = before.rsplit("ERROR ").next()?.parse().ok()?;
    let is_of_mysql = sqlstate.starts_with(|first: char| first.is_ascii_digit())
        || ["HY", "XA"].iter().any(|class| sqlstate.starts_with(class));
    (number >= 1000 && is_sqlstate(sqlstate) && is_of_mysql).then(|| Facts {
        sqlstate: sqlstate.to_owned(),
        ..of_type("mysql::MySqlError", number.into())
    })
}

/// tiberius ends its text with `(code: 2627, state: 1, class: 14)`.
fn sql_server(text: &str) -> Option<Facts> {
    let (number, _) = text.rsplit_once(" (code: ")?.1.split_once(", state: ")?;
    Some(of_type("tiberius::TokenError", number.parse().ok()?))
}

fn sqlite(cause: &str) -> Option<Facts> {
    let kinds = ["UNIQUE", "FOREIGN KEY", "NOT NULL", "CHECK"];
    match cause.strip_suffix(" constraint failed") {
        Some(before) => kinds
            .iter()
            .any(|kind| before.ends_with(kind))
            .then(|| of_code("SQLITE_CONSTRAINT")),
        None => cause
            .ends_with("datatype mismatch")
            .then(|| of_code("SQLITE_MISMATCH")),
    }
}

/// The crate `redis` puts the first word of a refusal in quotes. Other texts quote private words.
fn redis(cause: &str) -> Option<Facts> {
    let word = cause.strip_prefix('"')?.strip_suffix('"')?;
    ((1..=16).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_uppercase())).then(|| {
        if is_known_code(word) {
            of_code(word)
        } else {
            Facts::default()
        }
    })
}

/// A command has one number. A write has one for each document, and one for its write concern.
fn mongodb(text: &str) -> Option<Facts> {
    let of_command = text
        .strip_prefix("Kind: Command failed: Error code ")
        .and_then(|rest| rest.split(' ').next());
    let of_writes = around(text, ", code_name: ", b'_').filter_map(|(before, _)| before.rsplit(' ').next());
    group(
        of_command
            .into_iter()
            .chain(of_writes)
            .map(|number| of_type("mongodb::error::Error", number.parse().unwrap_or(0))),
    )
}

/// Equal members count once, and one without facts stands for those that do not fit.
fn group(errors: impl Iterator<Item = Facts>) -> Option<Facts> {
    let mut members = Vec::new();
    for error in errors {
        if members.contains(&error) {
            continue;
        }
        if members.len() == MAX_MEMBERS {
            members[MAX_MEMBERS - 1] = Facts::default();
            break;
        }
        members.push(error);
    }
    match members.len() {
        0 | 1 => members.pop(),
        _ => Some(Facts {
            members,
            ..Facts::default()
        }),
    }
}

fn of_type(name: &str, number: u32) -> Facts {
    Facts {
        types: vec![name.to_owned()],
        number,
        ..Facts::default()
    }
}

fn of_code(code: &str) -> Facts {
    Facts {
        codes: vec![code.to_owned()],
        ..Facts::default()
    }
}

fn is_sqlstate(code: &str) -> bool {
    code.len() == 5
        && code
            .bytes()
            .all(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase())
}
