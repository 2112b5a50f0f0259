//! Shows the state by which this client decides about a circuit, in the log and as a metric.
//!
//! That is usually the state in the cluster. While the client is offline, it is the state of the
//! local breaker.

use std::sync::atomic::{AtomicU8, Ordering};

use brama_core::CircuitName;
use brama_core::circuit::StateName;
use brama_proto::convert::escaped;

use crate::logic::CircuitLogic;

/// The metric of a circuit.
#[derive(Debug)]
pub(crate) struct ShownState {
    name: CircuitName,
    /// 0: closed, or without a state. 1: half-open. 2: open.
    value: AtomicU8,
}

/// What was last shown of a circuit.
#[derive(Debug, Default)]
pub(super) struct StateLog {
    state: Option<StateName>,
    /// Whether the log says that the circuit is open.
    is_open: bool,
}

pub(super) struct Change {
    state: Option<StateName>,
    /// Set if the log needs it.
    decided_by: Option<&'static str>,
}

impl StateLog {
    /// The change since the last call. The log says once that the circuit is open, and once that it
    /// is not any more. Probes that fail meanwhile are no news.
    pub(super) fn follow(&mut self, logic: &CircuitLogic, shown: &ShownState) -> Option<Change> {
        let state = logic.obeyed_state();
        if std::mem::replace(&mut self.state, state) == state {
            return None;
        }
        let (value, is_open) = match state {
            None | Some(StateName::Closed) => (0, false),
            Some(StateName::HalfOpen) => (1, self.is_open),
            Some(StateName::Open) => (2, true),
        };
        shown.value.store(value, Ordering::Relaxed);
        let decided_by =
            (std::mem::replace(&mut self.is_open, is_open) != is_open).then(|| logic.decided_by());
        Some(Change { state, decided_by })
    }
}

impl Change {
    /// Reasons are not logged: they come from other programs, too.
    #[cold]
    pub(super) fn show(self, shown: &ShownState) {
        #[cfg(feature = "metrics")]
        shown.export();
        let Some(decided_by) = self.decided_by else { return };
        let circuit = escaped(&shown.name);
        match self.state {
            Some(StateName::Open) => {
                tracing::warn!(circuit, decided_by, "a circuit is open: calls are rejected")
            }
            Some(_) => tracing::info!(circuit, decided_by, "a circuit is closed again"),
            None => tracing::info!(circuit, "a circuit that was open is not registered any more"),
        }
    }
}

impl ShownState {
    pub(super) fn new(name: CircuitName) -> Self {
        Self {
            name,
            value: AtomicU8::new(0),
        }
    }

    #[cfg(feature = "metrics")]
    pub(crate) fn export(&self) {
        crate::process::metrics::set_state(&self.name, self.value.load(Ordering::Relaxed));
    }
}

/// A recorder keeps the last value for ever.
#[cfg(feature = "metrics")]
impl Drop for ShownState {
    fn drop(&mut self) {
        if std::mem::take(self.value.get_mut()) > 0 {
            self.export();
        }
    }
}
