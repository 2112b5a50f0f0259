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
use crate::types::call_error::Rejection;

type OnCall = dyn Fn(&CircuitName, CallOutcome, Duration) + Send + Sync;
type DescribeFailure = dyn Fn(&CircuitName, Failure) -> Failure + Send + Sync;

/// Exports calls as metrics, and marks their spans. No lock is held while its methods run.
pub(crate) trait Telemetry: std::fmt::Debug + Send + Sync {
    /// A copy for one call, which marks the span that is current now.
    fn in_current_span(&self) -> Box<dyn Telemetry>;
    fn on_end(&self, circuit: &CircuitName, outcome: CallOutcome, duration: Duration);
    fn on_rejection(&self, circuit: &CircuitName, rejection: &Rejection);
    fn on_connectivity(&self, is_online: bool);
}

#[derive(Clone, Default)]
pub(crate) struct Hooks {
    pub(crate) on_call: Option<Arc<OnCall>>,
    pub(crate) on_connectivity: Option<Arc<dyn Fn(bool) + Send + Sync>>,
    pub(crate) describe_failure: Option<Arc<DescribeFailure>>,
    pub(crate) telemetry: Option<Arc<dyn Telemetry>>,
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
            unread_fields: None,
            origin: None,
            ..failure
        };
        let Some(mut described) = catch("describe_failure", || hook(circuit, failure)) else {
            return without_reason;
        };
        described.origin = origin.filter(|_| Fingerprint::of(&described.reason) == given);
        described
    }

    /// Passes `changes` to the telemetry and to `on_connectivity`, in order. Never ends.
    pub(crate) async fn run(&self, mut changes: broadcast::Receiver<bool>) {
        loop {
            match changes.recv().await {
                Ok(is_online) => {
                    if let Some(telemetry) = &self.telemetry {
                        telemetry.on_connectivity(is_online);
                    }
                    let Some(hook) = self.on_connectivity.clone() else {
                        continue;
                    };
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
