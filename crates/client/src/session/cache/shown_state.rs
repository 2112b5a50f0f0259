//! The state by which this client decides about a circuit, as a metric.
//!
//! That is usually the state in the cluster. While the client is offline, it is the state of the
//! offline breaker.

use std::sync::atomic::{AtomicU8, Ordering};

use brama_core::CircuitName;
use brama_core::circuit::StateName;

#[derive(Debug)]
pub(crate) struct ShownState {
    #[cfg_attr(
        not(feature = "metrics"),
        expect(dead_code, reason = "only the export reads it")
    )]
    name: CircuitName,
    /// 0: closed, or without a state. 1: half-open. 2: open.
    value: AtomicU8,
}

impl ShownState {
    pub(super) fn new(name: CircuitName) -> Self {
        Self {
            name,
            value: AtomicU8::new(0),
        }
    }

    /// Only the holder of the circuit's lock calls this.
    pub(super) fn set(&self, state: Option<StateName>) {
        let value = match state {
            None | Some(StateName::Closed) => 0,
            Some(StateName::HalfOpen) => 1,
            Some(StateName::Open) => 2,
        };
        self.value.store(value, Ordering::Relaxed);
    }

    #[cfg(feature = "metrics")]
    pub(crate) fn export(&self) {
        crate::base::metrics::set_state(&self.name, self.value.load(Ordering::Relaxed));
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
