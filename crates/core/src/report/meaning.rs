//! What a failure says about the dependency.
//!
//! Clients report [`Facts`]. The node that takes a report gives them a [`Meaning`], and only that
//! enters the log. So the tables can change with any release. A stored code is a name from the
//! tables or a SQLSTATE, and never other text of a client.
//!
//! The state machine judges a failure without facts by [`Meaning::of_class`], which changes only
//! with a feature level.

mod answers;
mod codes;
mod databases;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

pub use self::codes::CODES;
use crate::types::ids::Name;
use crate::types::named_enum::named_enum;

/// The most entries of facts in a report item.
pub const MAX_FACTS: usize = 16;
/// The most codes in one entry.
pub const MAX_CODES: usize = 4;
/// The most names of types in one entry.
pub const MAX_TYPES: usize = 16;
/// The most members of a group of errors.
pub const MAX_MEMBERS: usize = 8;

named_enum! {
    /// What a failure says about the dependency.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[non_exhaustive]
    pub enum Meaning {
        /// It does not work, or refuses all requests.
        Failure = "failure",
        /// It works, and blames this one request.
        WrongRequest = "wrong_request",
        /// It asks for fewer calls.
        Throttled = "throttled",
        /// It has not answered in time.
        Timeout = "timeout",
    }
}

impl Meaning {
    /// The meaning of a failure of which only the class is known.
    pub fn of_class(class: &str) -> Self {
        match class {
            "timeout" => Self::Timeout,
            "RESOURCE_EXHAUSTED" => Self::Throttled,
            "ALREADY_EXISTS" | "FAILED_PRECONDITION" | "INVALID_ARGUMENT" | "NOT_FOUND" | "OUT_OF_RANGE" => {
                Self::WrongRequest
            }
            _ if class.len() == 3 => class.parse().map_or(Self::Failure, Self::of_status),
            _ => Self::Failure,
        }
    }

    /// Without facts, nothing tells a user's wrong password from a revoked key. So here a 401 or a
    /// 403 is a failure.
    fn of_status(status: u32) -> Self {
        match status {
            400 | 404..=406 | 409..=416 | 422 => Self::WrongRequest,
            429 => Self::Throttled,
            504 => Self::Timeout,
            _ => Self::Failure,
        }
    }
}

/// What a client has found in the error of a call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// The HTTP status. 0: there is none.
    pub status: u32,
    /// The provider's short error codes, the most specific first.
    pub codes: Vec<String>,
    /// Whether the error or one of its causes is a timeout.
    pub timeout: bool,
    /// Whether one of its causes is another error of the network.
    pub network: bool,
    /// The time to retry, in milliseconds.
    pub retry_after_ms: Option<u64>,
    /// The SQLSTATE. Empty: there is none.
    pub sqlstate: String,
    /// The qualified names of the errors' types, the innermost first, and each before its bases.
    pub types: Vec<String>,
    /// The driver's own number of the error. 0: there is none.
    pub number: u32,
    /// For a group of errors, the facts of each member. Members have no members.
    pub members: Vec<Facts>,
    /// How long the call ran, in milliseconds. 0: it is not known.
    pub duration_ms: u64,
    /// Whether the database has ended the session, as with PostgreSQL's severity `FATAL`.
    pub fatal: bool,
}

/// What the cluster makes of a failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// What the failure means.
    pub meaning: Meaning,
    /// Its code as the tables spell it, or its SQLSTATE.
    pub code: Option<Name>,
}

impl Finding {
    /// Whether it is a client error that a correct program can get for hours, as when it polls an
    /// empty queue: a missing row, a cache miss, a duplicate key or a taken lock.
    pub(crate) fn is_routine(&self, class: Option<&str>) -> bool {
        let code = self.code.as_deref();
        self.meaning == Meaning::WrongRequest
            && (code.is_some_and(databases::is_routine)
                || code
                    .into_iter()
                    .chain(class)
                    .any(|name| codes::ROUTINE.contains(&name)))
    }

    fn named(meaning: Meaning, code: &'static str) -> Self {
        Self {
            meaning,
            code: Some(Name::new_static(code)),
        }
    }

    pub(crate) fn unnamed(meaning: Meaning) -> Self {
        Self { meaning, code: None }
    }
}

/// The failures of a report item that have one class, and the same facts or the same finding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group<T> {
    /// The class under which the item counts them.
    pub class: Option<Name>,
    /// Their number.
    pub failures: u64,
    /// What they share.
    pub shared: T,
}

impl Facts {
    /// Whether a database, or its driver, blames this one request. The text of such an error can
    /// quote the request's values. A group counts if one of its members does.
    pub fn has_wrong_request_of_database(&self) -> bool {
        let is_wrong = |finding: Finding| {
            finding.meaning == Meaning::WrongRequest
                && finding.code.is_some_and(|code| databases::knows(&code))
        };
        is_wrong(self.judge_chain()) || self.members.iter().map(Self::judge_chain).any(is_wrong)
    }

    /// What the failure means. A group has the finding of its first member of the gravest meaning,
    /// so it is a client error only if all members are.
    pub fn judge(&self) -> Finding {
        let unread = (self.members.len() > MAX_MEMBERS).then(|| Finding::unnamed(Meaning::Failure));
        let members = self.members.iter().take(MAX_MEMBERS).map(Self::judge_chain);
        let gravest = members.chain(unread).min_by_key(|finding| match finding.meaning {
            Meaning::Timeout => 0,
            Meaning::Failure => 1,
            Meaning::Throttled => 2,
            Meaning::WrongRequest => 3,
        });
        gravest.unwrap_or_else(|| self.judge_chain())
    }

    /// If the dependency throttles explicitly, the time that it states, or 0 if it states none.
    ///
    /// A server's error with a time to retry is [`Meaning::Throttled`] too, but it can be an
    /// outage. So it is explicit only with a throttling code. A group has its longest time.
    pub fn throttled_for_ms(&self) -> Option<u64> {
        let chains = match self.members.len() {
            0 => std::slice::from_ref(self),
            1..=MAX_MEMBERS => self.members.as_slice(),
            _ => return None,
        };
        let mut longest = None;
        for chain in chains {
            let Finding { meaning, code } = chain.judge_chain();
            match meaning {
                Meaning::WrongRequest => {}
                Meaning::Throttled if code.is_some() || !chain.is_server_error() => {
                    longest = longest.max(Some(chain.retry_after_ms.unwrap_or(0)));
                }
                _ => return None,
            }
        }
        longest
    }

    /// The first of these decides: a timeout, an error of the network, a database's number or
    /// SQLSTATE, a known code, the status, a known type, and a time to retry.
    fn judge_chain(&self) -> Finding {
        if self.timeout {
            return Finding::unnamed(Meaning::Timeout);
        }
        if self.network {
            return Finding::unnamed(Meaning::Failure);
        }
        let by_codes = self
            .code_names()
            .filter_map(|code| codes::find(code, self.status).or_else(|| databases::find_code(code)));
        let by_types = self
            .type_names()
            .filter(|_| self.status == 0)
            .filter_map(databases::find_type);
        let can_be_wrong = !self.is_server_error() && !databases::has_no_session(self);
        databases::find_reply(self)
            .into_iter()
            .chain(by_codes)
            .chain(by_types)
            .find(|finding| finding.meaning != Meaning::WrongRequest || can_be_wrong)
            .unwrap_or_else(|| match self.judge_status() {
                Meaning::WrongRequest if !can_be_wrong => Finding::unnamed(Meaning::Failure),
                meaning => Finding::unnamed(meaning),
            })
    }

    fn judge_status(&self) -> Meaning {
        let meaning = match self.status {
            // SDKs raise "not modified" as an error, although it is a proper answer.
            304 => Meaning::WrongRequest,
            // The credentials can be a user's. A revoked key of the service has a code that says
            // so, or else pages after a minute.
            401 | 403 => Meaning::WrongRequest,
            status => Meaning::of_status(status),
        };
        // Providers use these statuses for any refusal, so a time to retry says more.
        let is_vague = meaning == Meaning::Failure || matches!(self.status, 400 | 401 | 403);
        if is_vague && self.retry_after_ms.is_some() {
            Meaning::Throttled
        } else {
            meaning
        }
    }

    /// Whether the server blames itself, by its HTTP status or else by a gRPC code.
    fn is_server_error(&self) -> bool {
        match self.status {
            0 => self
                .code_names()
                .any(|code| codes::spells(code, "UNAVAILABLE") || codes::spells(code, "INTERNAL")),
            status => status >= 500,
        }
    }

    fn code_names(&self) -> impl Iterator<Item = &str> {
        self.codes.iter().take(MAX_CODES).map(String::as_str)
    }

    fn type_names(&self) -> impl Iterator<Item = &str> {
        self.types.iter().take(MAX_TYPES).map(String::as_str)
    }
}
