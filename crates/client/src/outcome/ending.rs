//! How a guarded call ends, and what it counts as.

use crate::outcome::failure::Failure;

/// What the holder of a permit says about its call.
#[derive(Debug)]
pub enum Ending<F = Failure> {
    /// The dependency works.
    Success,
    /// It has answered with this status from 400 to 499, which shows only that it is reachable.
    ClientError(u16),
    /// The call has returned a query that has not run.
    Unrun,
    /// The dependency does not work.
    Failure(F),
    /// The call says nothing about the dependency.
    Ignored,
    /// It says nothing, because a half-open circuit has rejected a call inside it.
    Rejected,
    /// Nobody waits for its result any more.
    Dropped,
}

impl<F> Ending<F> {
    pub(crate) fn map<G>(self, describe: impl FnOnce(F) -> G) -> Ending<G> {
        match self {
            Self::Success => Ending::Success,
            Self::ClientError(status) => Ending::ClientError(status),
            Self::Unrun => Ending::Unrun,
            Self::Failure(failure) => Ending::Failure(describe(failure)),
            Self::Ignored => Ending::Ignored,
            Self::Rejected => Ending::Rejected,
            Self::Dropped => Ending::Dropped,
        }
    }
}

/// How a guarded call has counted; see [`ClientBuilder::on_call`](crate::ClientBuilder::on_call).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CallOutcome {
    /// The dependency worked.
    Success,
    /// The dependency did not work.
    Failure,
    /// The call says nothing about the dependency.
    Ignored,
    /// The circuit did not allow the call.
    Rejected,
}

impl CallOutcome {
    /// `success`, `failure`, `ignored` or `rejected`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Success => "success",
            Self::Failure => "failure",
            Self::Ignored => "ignored",
            Self::Rejected => "rejected",
        }
    }
}
