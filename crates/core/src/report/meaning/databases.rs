//! Looks up the facts of a database's error in the table of answers.

use super::answers::{
    ANSWERS, Answer, INVALID_VALUE, MONGODB_TYPES, MYSQL_TYPES, SHARED_TYPES, SQLITE_TYPES, VAGUE_SQLSTATES,
};
use super::{Facts, Finding, Meaning};
use crate::types::ids::Name;

/// A database that numbers its errors.
#[derive(Clone, Copy)]
enum Database {
    MySql,
    Sqlite,
    MongoDb,
}

impl Database {
    /// The database whose number the facts have.
    fn of(facts: &Facts) -> Option<Self> {
        if facts.number == 0 {
            return None;
        }
        let is_vague = VAGUE_SQLSTATES.contains(&facts.sqlstate.as_str());
        // The errors of `node:sqlite` have no type, so their code stands for one.
        facts.type_names().chain(facts.code_names()).find_map(|name| {
            if MYSQL_TYPES.contains(&name) || (is_vague && SHARED_TYPES.contains(&name)) {
                Some(Self::MySql)
            } else if SQLITE_TYPES.contains(&name) {
                Some(Self::Sqlite)
            } else {
                MONGODB_TYPES.contains(&name).then_some(Self::MongoDb)
            }
        })
    }

    fn answer(self, number: u32) -> Option<&'static Answer> {
        ANSWERS.iter().find(|answer| match self {
            Self::MySql => answer.mysql.contains(&number),
            // The low byte of an extended result code is the primary one.
            Self::Sqlite => answer.sqlite.contains(&(number & 0xff)),
            Self::MongoDb => answer.mongodb.contains(&number),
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

/// The finding for a known code.
pub(super) fn find_code(code: &str) -> Option<Finding> {
    let is_extended = code.starts_with("SQLITE_CONSTRAINT_");
    let code = if is_extended { "SQLITE_CONSTRAINT" } else { code };
    ANSWERS.iter().find_map(|answer| {
        let known = answer.codes.iter().find(|known| **known == code)?;
        Some(Finding::named(answer.meaning, known))
    })
}

/// The finding for a known type.
pub(super) fn find_type(name: &str) -> Option<Finding> {
    ANSWERS
        .iter()
        .find(|answer| answer.types.contains(&name))
        .map(finding)
}

/// Whether the code of a wrong request is that of a database, and says more than "invalid value".
pub(super) fn is_routine(code: &str) -> bool {
    let has_code = |answer: &&Answer| {
        answer.name == Some(code)
            || answer.codes.contains(&code)
            || (code.len() == 5 && answer.sqlstates.iter().any(|start| code.starts_with(start)))
    };
    (ANSWERS.iter().find(has_code)).is_some_and(|answer| answer.name != INVALID_VALUE.name)
}

fn finding(answer: &Answer) -> Finding {
    Finding {
        meaning: answer.meaning,
        code: answer.name.map(Name::new_static),
    }
}
