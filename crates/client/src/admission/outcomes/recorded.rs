//! The outcome of a call, as the client records it.

use std::time::Duration;

use brama_core::Name;
use brama_core::report::meaning::Facts;
use brama_core::report::{Outcome, Summary};

use crate::outcome::secrets::{Reason, fitting_reason};

/// Outcomes of calls, with what the last failed call says.
#[derive(Clone, Debug, Default)]
pub struct Outcomes {
    pub(crate) summary: Summary,
    pub(crate) reason: Option<Reason>,
    pub(crate) class: Option<Name>,
    pub(crate) facts: Option<Box<Facts>>,
    pub(crate) retry_after_ms: Option<u64>,
    /// The failure has no class, but its text may be that of a timeout.
    pub(crate) may_be_timeout: bool,
    /// This is the result of a call that was counted as slow before.
    pub(crate) ends_slow_call: bool,
    /// The calls do not count for consecutive failures, see
    /// [`crate::admission::recorder::sampler`].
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
    /// A failed call whose reason has no secrets. An empty reason says nothing.
    pub fn failure(reason: &str, class: Option<Name>, retry_after: Option<Duration>) -> Self {
        Self {
            reason: (!reason.is_empty()).then(|| Reason::Public(fitting_reason(reason))),
            class,
            retry_after_ms: retry_after.map(|after| u64::try_from(after.as_millis()).unwrap_or(u64::MAX)),
            ..Outcome::Failure.into()
        }
    }

    /// A call that takes longer than this limit.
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
