//! The ways in which an HTTP/JSON request can fail.

use tonic::Status;

use brama_core::types::text::cut;
use brama_proto::json::JsonError;

use brama_server::budget::OverBudget;
use brama_server::problem::Problem;

/// An error repeats this much of the name of a field, which can be as long as its request.
pub(super) const MAX_FIELD_BYTES: usize = 1024;

pub(super) enum Failure {
    /// No service has seen the request, so the metrics have not counted its refusal.
    OverBudget,
    Problem(Problem),
}

impl From<OverBudget> for Failure {
    fn from(_: OverBudget) -> Self {
        Self::OverBudget
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self::Problem(problem)
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self::Problem(status.into())
    }
}

impl From<JsonError> for Failure {
    fn from(error: JsonError) -> Self {
        let field = cut(&error.field, MAX_FIELD_BYTES).to_owned();
        Self::Problem(JsonError { field, ..error }.into())
    }
}
