//! The outcome of a call, in the form in which the client records it for its next report.
//!
//! An [`Outcomes`] usually stands for one call. For example, a failure has the reason "HTTP 503",
//! the class `503`, and a time to retry of 2 s. One value can also stand for many calls that need
//! no details, such as 1,000 successes.
//!
//! Terms:
//!
//! - The *class* of a failure is a name such as `timeout` or `503`. A policy can have a *rule* for
//!   a class, which ignores its failures or counts them separately.
//! - The *facts* of a failure are what the client has read from its error, such as a status or a
//!   code. The cluster uses them to tell a wrong request, such as a 404, from an outage.
//! - A call is *slow* from the moment at which it passes the policy's `slow_call_duration`, even if
//!   it never ends.
//! - A large fleet cannot report every call at once. So each client chooses some calls at random,
//!   and reports those *sampled* calls at once. Only sampled calls then count for the rule about
//!   consecutive failures.

use std::time::Duration;

use brama_core::Name;
use brama_core::report::meaning::Facts;
use brama_core::report::{Outcome, Summary};

use crate::outcome::secrets::{Reason, fitting_reason};

/// The outcomes of one or more calls, with the details of the last failure.
#[derive(Clone, Debug, Default)]
pub struct Outcomes {
    /// The numbers of successes, failures and other outcomes.
    pub(crate) summary: Summary,
    /// The text that describes the failure. The whole fleet can read it.
    pub(crate) reason: Option<Reason>,
    pub(crate) class: Option<Name>,
    pub(crate) facts: Option<Box<Facts>>,
    /// The time to retry that the dependency has stated, as in `Retry-After`.
    pub(crate) retry_after_ms: Option<u64>,
    /// Whether the failure has no class, but an error text that may be that of a timeout.
    pub(crate) may_be_timeout: bool,
    /// Whether this is the end of a call that has already been counted as slow.
    pub(crate) ends_slow_call: bool,
    /// Whether these calls do not count as sampled, although the client samples calls. False if the
    /// client does not sample at all.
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
