//! Functions of the program that the client calls.

use std::panic::{AssertUnwindSafe, RefUnwindSafe, UnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use brama_core::CircuitName;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

use crate::outcome::failure::Failure;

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

type OnCall = dyn Fn(&CircuitName, CallOutcome, Duration) + Send + Sync;
type DescribeFailure = dyn Fn(&CircuitName, Failure) -> Failure + Send + Sync;

#[derive(Clone, Default)]
pub(crate) struct Hooks {
    pub(crate) on_call: Option<Arc<OnCall>>,
    pub(crate) on_connectivity: Option<Arc<dyn Fn(bool) + Send + Sync>>,
    pub(crate) describe_failure: Option<Arc<DescribeFailure>>,
}

// The client catches their panics.
impl UnwindSafe for Hooks {}
impl RefUnwindSafe for Hooks {}

impl std::fmt::Debug for Hooks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Hooks").finish_non_exhaustive()
    }
}

impl Hooks {
    /// The caller holds no lock.
    pub(crate) fn on_call(&self, circuit: &CircuitName, outcome: CallOutcome, duration: Duration) {
        if let Some(hook) = &self.on_call {
            catch("on_call", || hook(circuit, outcome, duration));
        }
    }

    /// After a panic the failure has no reason, because the hook may have been meant to hide it.
    pub(crate) fn describe(&self, circuit: &CircuitName, failure: Failure) -> Failure {
        let Some(hook) = &self.describe_failure else {
            return failure;
        };
        let without_reason = Failure {
            reason: String::new(),
            class: failure.class.clone(),
            ..failure
        };
        catch("describe_failure", || hook(circuit, failure)).unwrap_or(without_reason)
    }

    /// Passes `changes` to `on_connectivity`, in order. Never ends.
    pub(crate) async fn run(&self, mut changes: broadcast::Receiver<bool>) {
        while let Some(hook) = self.on_connectivity.clone() {
            match changes.recv().await {
                Ok(is_online) => {
                    let call = move || catch("on_connectivity", || hook(is_online));
                    let _ = tokio::task::spawn_blocking(call).await;
                }
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => break,
            }
        }
        std::future::pending().await
    }
}

/// Runs code of the program. `None`: it has panicked.
pub(crate) fn catch<T>(function: &str, run: impl FnOnce() -> T) -> Option<T> {
    let result = catch_unwind(AssertUnwindSafe(run)).ok();
    if result.is_none() {
        tracing::error!(
            function,
            "a function of the program has panicked; the client continues"
        );
    }
    result
}
