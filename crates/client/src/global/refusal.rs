//! Tells a circuit whether the `fallback` of `#[circuit_breaker]` answers a rejection. An answered
//! rejection cannot have cancelled a probe.

use std::time::Instant;

use brama_core::circuit::StateName;

use crate::client::circuit::Circuit;
use crate::types::call_error::{CallError, NotMade};

/// Why a guarded function does not run.
#[derive(Debug)]
pub struct Refusal(Box<(NotMade, Fallback)>);

/// The half-open circuit that has rejected a call, and the time at which that call began.
#[derive(Debug)]
pub struct Fallback(Option<(Circuit, Instant)>);

impl From<NotMade> for Refusal {
    fn from(not_made: NotMade) -> Self {
        Self(Box::new((not_made, Fallback(None))))
    }
}

impl Refusal {
    pub(super) fn new(not_made: NotMade, circuit: &Circuit, began: Instant) -> Self {
        let is_half_open = matches!(
            not_made,
            CallError::Rejected {
                state: StateName::HalfOpen,
                ..
            }
        );
        Self(Box::new((
            not_made,
            Fallback(is_half_open.then(|| (circuit.clone(), began))),
        )))
    }

    /// The error for a function without a fallback.
    pub fn into_error(self) -> NotMade {
        self.0.0
    }

    /// The error for the fallback, which runs next.
    pub fn begin_fallback(self) -> (NotMade, Fallback) {
        self.0.1.tell_circuit(false);
        *self.0
    }
}

impl Fallback {
    /// Passes the result of the fallback on.
    ///
    /// # Errors
    /// That of the fallback.
    pub fn end<T, E>(self, result: Result<T, E>) -> Result<T, E> {
        result.inspect_err(|_| self.tell_circuit(true))
    }

    fn tell_circuit(&self, has_failed: bool) {
        if let Some((circuit, began)) = &self.0
            && let Ok(cached) = circuit.cached()
        {
            cached.change(|gate, _| gate.on_fallback(*began, has_failed));
        }
    }
}
