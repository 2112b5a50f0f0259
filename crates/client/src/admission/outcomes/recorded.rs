//! The outcome of a call, or of many without details, as the client records it. See "Items" in
//! docs/internals/protocol.md.

use std::time::Duration;

use brama_core::Name;
use brama_core::report::meaning::Facts;
use brama_core::report::{Outcome, Streams, Summary};

use crate::outcome::secrets::{Reason, fitting_reason};

/// The outcomes of one or more calls, with the details of the last failure.
#[derive(Clone, Debug, Default)]
pub struct Outcomes {
    pub(crate) summary: Summary,
    pub(crate) streams: Streams,
    pub(crate) reason: Option<Reason>,
    pub(crate) class: Option<Name>,
    pub(crate) facts: Option<Box<Facts>>,
    /// The status of a success that is a 4xx.
    pub(crate) client_error: Option<u16>,
    /// The time to retry that the dependency has stated, as in `Retry-After`.
    pub(crate) retry_after_ms: Option<u64>,
    /// Whether the failure has no class, but an error text that may be that of a timeout.
    pub(crate) may_be_timeout: bool,
    /// Whether the program has reported the failure in its own words, and not as an error.
    pub(crate) is_stated: bool,
    /// Whether the failure is a client error, which counts for no rule.
    pub(crate) is_spared: bool,
    /// Whether this is the end of a call that has already been counted as slow.
    pub(crate) ends_slow_call: bool,
    /// Whether the client samples calls, and has not chosen these.
    pub(crate) is_unsampled: bool,
}

impl From<Summary> for Outcomes {
    fn from(summary: Summary) -> Self {
        Self {
            summary,
            ..Self::default()
        }
    }
}

impl From<Outcome> for Outcomes {
    fn from(outcome: Outcome) -> Self {
        Summary::of(outcome).into()
    }
}

impl Outcomes {
    /// A failed call. `reason` must be free of secrets already. An empty one is left out.
    pub fn failure(reason: &str, class: Option<Name>, retry_after: Option<Duration>) -> Self {
        Self {
            reason: (!reason.is_empty()).then(|| Reason::Public(fitting_reason(reason))),
            class,
            retry_after_ms: retry_after.map(|after| u64::try_from(after.as_millis()).unwrap_or(u64::MAX)),
            ..Outcome::Failure.into()
        }
    }

    /// A call that has failed with an error that has this HTTP status.
    pub fn of_status(status: u16) -> Self {
        let facts = Facts {
            status: status.into(),
            ..Facts::default()
        };
        Self {
            facts: Some(Box::new(facts)),
            ..Self::failure("", Some(status.to_string().into()), None)
        }
    }

    /// A call that has become slow. `limit` is the policy's `slow_call_duration`.
    pub(in crate::admission) fn slow(limit: Duration) -> Self {
        let summary = Summary {
            slow: 1,
            ..Summary::default()
        };
        Self {
            reason: Some(Reason::Public(format!("took longer than {limit:?}").into())),
            ..summary.into()
        }
    }
}
