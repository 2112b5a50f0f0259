//! Looks up the facts of a database's error in the table of answers.

use super::answers::{
    ANSWERS, Answer, CONNECT_TYPES, INVALID_ROW, INVALID_VALUE, MONGODB_TYPES, MYSQL_TYPES, SHARED_TYPES,
    SQL_SERVER_TYPES, SQLITE_TYPES, VAGUE_SQLSTATES,
};
use super::{Facts, Finding, Meaning};
use crate::types::ids::Name;

/// MySQL gives an invalid regular expression the SQLSTATE of a syntax error.
const INVALID_PATTERN: (&str, u32) = ("42000", 1139);

/// A database that numbers its errors.
#[derive(Clone, Copy)]
enum Database {
    MySql,
    Sqlite,
    MongoDb,
    SqlServer,
}

impl Database {
    /// The database whose number the facts have.
    fn of(facts: &Facts) -> Option<Self> {
        if facts.number == 0 {
            return None;
        }
        // The errors of Node.js drivers can have no type, so their code stands for one.
        facts
            .type_names()
            .chain(facts.code_names())
            .find_map(|name| match name {
                _ if MYSQL_TYPES.contains(&name) || name.starts_with("ER_") => Some(Self::MySql),
                _ if SQLITE_TYPES.contains(&name) => Some(Self::Sqlite),
                _ if MONGODB_TYPES.contains(&name) => Some(Self::MongoDb),
                _ if SQL_SERVER_TYPES.contains(&name) => Some(Self::SqlServer),
                _ if SHARED_TYPES.contains(&name) => Self::of_shared_type(&facts.sqlstate, facts.number),
                _ => None,
            })
    }

    fn of_shared_type(sqlstate: &str, number: u32) -> Option<Self> {
        if VAGUE_SQLSTATES.contains(&sqlstate) || (sqlstate, number) == INVALID_PATTERN {
            Some(Self::MySql)
        } else {
            // SQL Server's driver writes the server's own state like this: `S0001`.
            sqlstate.starts_with("S0").then_some(Self::SqlServer)
        }
    }

    fn answer(self, number: u32) -> Option<&'static Answer> {
        ANSWERS.iter().find(|answer| match self {
            Self::MySql => answer.mysql.contains(&number),
            // The low byte of an extended result code is the primary one.
            Self::Sqlite => answer.sqlite.contains(&number) || answer.sqlite.contains(&(number & 0xff)),
            Self::MongoDb => answer.mongodb.contains(&number),
            Self::SqlServer => answer.sql_server.contains(&number),
        })
    }
}

/// The finding for a known database's number, or for a SQLSTATE. Both come from the server, so one
/// that is not listed is a failure, whichever type wraps it.
pub(super) fn find_reply(facts: &Facts) -> Option<Finding> {
    let database = Database::of(facts);
    database
        .and_then(|database| database.answer(facts.number))
        .map(finding)
        .or_else(|| find_sqlstate(&facts.sqlstate))
        .or_else(|| database.map(|_| Finding::unnamed(Meaning::Failure)))
}

/// Whether the database has refused or ended the session, so that no request can be to blame.
pub(super) fn has_no_session(facts: &Facts) -> bool {
    // MariaDB's driver gives a connection's type to each error that has no better one. So the
    // innermost type says less than a listed number.
    let has_listed_number =
        || Database::of(facts).is_some_and(|database| database.answer(facts.number).is_some());
    let at = facts.type_names().position(|name| CONNECT_TYPES.contains(&name));
    facts.fatal || at.is_some_and(|at| at > 0 || !has_listed_number())
}

fn find_sqlstate(sqlstate: &str) -> Option<Finding> {
    let is_valid = sqlstate.len() == 5
        && sqlstate
            .bytes()
            .all(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase());
    if !is_valid || VAGUE_SQLSTATES.contains(&sqlstate) {
        return None;
    }
    let answer = [sqlstate, &sqlstate[..2]]
        .into_iter()
        .find_map(|key| ANSWERS.iter().find(|answer| answer.sqlstates.contains(&key)));
    Some(Finding {
        meaning: answer.map_or(Meaning::Failure, |answer| answer.meaning),
        code: Some(Name::new(sqlstate)),
    })
}

pub(super) fn find_code(code: &str) -> Option<Finding> {
    let is_extended = code.starts_with("SQLITE_CONSTRAINT_") && !INVALID_ROW.codes.contains(&code);
    let code = if is_extended { "SQLITE_CONSTRAINT" } else { code };
    ANSWERS.iter().find_map(|answer| {
        let known = answer.codes.iter().find(|known| **known == code)?;
        Some(Finding::named(answer.meaning, known))
    })
}

pub(super) fn find_type(name: &str) -> Option<Finding> {
    ANSWERS
        .iter()
        .find(|answer| answer.types.contains(&name))
        .map(finding)
}

/// Whether the code of a finding is that of a database.
pub(super) fn knows(code: &str) -> bool {
    answer_with(code).is_some()
}

/// Whether the code of a client error is that of a database, and blames neither a value nor a row.
pub(super) fn is_routine(code: &str) -> bool {
    answer_with(code).is_some_and(|answer| ![INVALID_VALUE.name, INVALID_ROW.name].contains(&answer.name))
}

fn answer_with(code: &str) -> Option<&'static Answer> {
    ANSWERS.iter().find(|answer| {
        answer.name == Some(code)
            || answer.codes.contains(&code)
            || (code.len() == 5 && answer.sqlstates.iter().any(|start| code.starts_with(start)))
    })
}

fn finding(answer: &Answer) -> Finding {
    Finding {
        meaning: answer.meaning,
        code: answer.name.map(Name::new_static),
    }
}
