//! Functions of the program that the client calls.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Duration;

use brama_core::CircuitName;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

use crate::outcome::ending::CallOutcome;
use crate::outcome::failure::Failure;
use crate::outcome::origin::Fingerprint;
use crate::outcome::reason::catch;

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

    /// The hook states a reason if it changes the text. After a panic the failure has no reason,
    /// because the hook may have been meant to hide it.
    pub(crate) fn describe(&self, circuit: &CircuitName, failure: Failure) -> Failure {
        let Some(hook) = &self.describe_failure else {
            return failure;
        };
        let (given, origin) = (Fingerprint::of(&failure.reason), failure.origin.clone());
        let without_reason = Failure {
            reason: String::new(),
            class: failure.class.clone(),
            codes: failure.codes.clone(),
            origin: None,
            ..failure
        };
        let Some(mut described) = catch("describe_failure", || hook(circuit, failure)) else {
            return without_reason;
        };
        described.origin = origin.filter(|_| Fingerprint::of(&described.reason) == given);
        described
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
