//! A modelled dependency, and the recorded calls of one replica to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use brama_client::{CallError, Circuit, Client, RejectionCause};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::*;
use crate::check::resumption::{Attempt, Decision};
use crate::time::Clock;

/// It answers at once: with a success while it is up, and otherwise with a failure.
pub(crate) struct Dependency {
    /// The identifier of its circuit.
    pub(crate) circuit: &'static str,
    clock: Clock,
    /// `None` while it is down.
    up_since: Mutex<Option<Micros>>,
}

impl Dependency {
    pub(super) fn new(circuit: &'static str, clock: Clock) -> Self {
        Self {
            circuit,
            clock,
            up_since: Mutex::new(Some(clock.now())),
        }
    }

    pub(crate) fn fail(&self) {
        *self.up_since.lock() = None;
    }

    pub(crate) fn recover(&self) {
        *self.up_since.lock() = Some(self.clock.now());
    }

    pub(crate) fn up_since(&self) -> Option<Micros> {
        *self.up_since.lock()
    }
}

/// The calls of one replica to one dependency.
pub(crate) struct CallLoop {
    circuit: Circuit,
    dependency: Arc<Dependency>,
    runtime: Handle,
    is_paused: AtomicBool,
    attempts: Mutex<Vec<Attempt>>,
}

impl CallLoop {
    pub(super) fn new(replica: &Client, dependency: Arc<Dependency>, runtime: Handle) -> Self {
        Self {
            circuit: replica.circuit(dependency.circuit),
            dependency,
            runtime,
            is_paused: AtomicBool::new(false),
            attempts: Mutex::default(),
        }
    }

    pub(super) async fn run(self: Arc<Self>, interval: Duration) {
        // From now on the client watches the circuit, even if it makes no call.
        let _ = self.circuit.known_state();
        loop {
            sleep(interval).await;
            if !self.is_paused.load(Ordering::Relaxed) {
                self.attempt().await;
            }
        }
    }

    /// While it is paused, it calls only in [`CallLoop::attempt_once`].
    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Relaxed);
    }

    /// Returns when to try again; `None` if the call was made.
    pub(crate) async fn attempt_once(self: &Arc<Self>) -> Result<Option<Duration>> {
        let this = self.clone();
        Ok(self.runtime.spawn(async move { this.attempt().await }).await?)
    }

    /// All attempts until now, in order.
    pub(crate) fn attempts(&self) -> Vec<Attempt> {
        self.attempts.lock().clone()
    }

    async fn attempt(&self) -> Option<Duration> {
        let permit = self.circuit.try_acquire().await;
        let label = match &permit {
            Ok(permit) if permit.is_probe() => "probe".to_owned(),
            Ok(_) => "made".to_owned(),
            Err(CallError::Rejected { cause, state, .. }) => format!("{cause:?} ({state:?})"),
            Err(error) => error.to_string(),
        };
        let mut attempts = self.attempts.lock();
        let at = self.dependency.clock.now();
        let would_succeed = self.dependency.up_since().is_some();
        let (decision, retry_after) = match permit {
            Ok(permit) => {
                match would_succeed {
                    true => permit.success(),
                    false => permit.failure("the dependency is down"),
                }
                (Decision::Made, None)
            }
            Err(CallError::Rejected {
                cause,
                retry_after: Some(left),
                generation,
                ..
            }) => {
                let until = at + micros(left);
                match cause {
                    RejectionCause::Open => (Decision::Open { generation, until }, Some(left)),
                    _ => (Decision::Rejected, Some(left)),
                }
            }
            Err(_) => (Decision::Rejected, Some(Duration::ZERO)),
        };
        attempts.push(Attempt {
            at,
            would_succeed,
            decision,
            label,
        });
        retry_after
    }
}
