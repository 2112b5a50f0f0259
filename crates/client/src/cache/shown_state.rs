//! Shows the state by which this client decides about a circuit, in the log and as a metric.
//!
//! That is usually the state in the cluster. While the client is offline, it is the state of the
//! local breaker.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use brama_core::circuit::StateName;
use brama_proto::convert::escaped;
use parking_lot::MutexGuard;

use super::packed_state::Tag;
use super::{CachedCircuit, LockedState};

#[derive(Debug, Default)]
pub(super) struct ShownState {
    /// Written while the circuit is locked.
    current: AtomicU8,
    /// The last one that was shown.
    shown: AtomicU8,
    /// Whether the log says that the circuit is open.
    is_logged_as_open: AtomicBool,
}

/// A state as a number: the value of the metric, plus one. 0: not known, or not registered.
fn number(state: Option<StateName>) -> u8 {
    match state {
        None => 0,
        Some(StateName::Closed) => 1,
        Some(StateName::HalfOpen) => 2,
        Some(StateName::Open) => 3,
    }
}

/// The lock of a circuit whose state may change. The state is shown after the lock is released, so
/// that a slow log delays no other call.
pub(super) struct Locked<'a> {
    // Fields are dropped in this order.
    state: MutexGuard<'a, LockedState>,
    _show: ShowOnDrop<'a>,
}

struct ShowOnDrop<'a>(&'a CachedCircuit);

impl Drop for ShowOnDrop<'_> {
    fn drop(&mut self) {
        self.0.show_state();
    }
}

impl Deref for Locked<'_> {
    type Target = LockedState;

    fn deref(&self) -> &LockedState {
        &self.state
    }
}

impl DerefMut for Locked<'_> {
    fn deref_mut(&mut self) -> &mut LockedState {
        &mut self.state
    }
}

impl CachedCircuit {
    /// Locks the circuit in order to change its state.
    pub(super) fn lock_to_change(&self) -> Locked<'_> {
        Locked {
            state: self.locked.lock(),
            _show: ShowOnDrop(self),
        }
    }

    /// Sets the state to show. The caller holds the lock.
    pub(super) fn set_shown_state(&self, state: Option<StateName>) {
        self.shown_state.current.store(number(state), Ordering::Relaxed);
    }

    /// Logs the first decision without the cluster. Once the cluster has sent a state, the next one
    /// is logged again.
    pub(crate) fn log_decision_alone(&self) {
        let decides_alone = &self.client.decides_alone;
        if !decides_alone.load(Ordering::Relaxed) && !decides_alone.swap(true, Ordering::Relaxed) {
            let on_unreachable = self.client.on_unreachable;
            tracing::warn!(
                ?on_unreachable,
                "this client decides about calls without the cluster"
            );
        }
    }

    fn show_state(&self) {
        let state = &self.shown_state;
        let current = state.current.load(Ordering::Relaxed);
        if state.shown.swap(current, Ordering::Relaxed) != current {
            self.log_state(current);
            #[cfg(feature = "metrics")]
            self.export_state();
        }
    }

    /// Logs once that the circuit is open, and once that it is not any more. Probes that fail
    /// meanwhile are no news. Reasons are not logged: they come from other programs, too.
    #[cold]
    fn log_state(&self, current: u8) {
        let is_open = current == number(Some(StateName::Open));
        let is_over = current <= number(Some(StateName::Closed));
        if !is_open && !is_over {
            return;
        }
        let was_open = self
            .shown_state
            .is_logged_as_open
            .swap(is_open, Ordering::Relaxed);
        let circuit = || escaped(&self.name);
        let decided_by = match self.packed_state().tag() {
            Tag::Degraded => "this client",
            // It is suspended, see `closed_limit`.
            Tag::Closed if is_open => "this client",
            _ if self.details.load().has_mode => "an operator",
            _ => "the cluster",
        };
        match (was_open, is_open) {
            (false, true) => {
                tracing::warn!(
                    circuit = circuit(),
                    decided_by,
                    "a circuit is open: calls are rejected"
                );
            }
            (true, false) if current == 0 => {
                tracing::info!(
                    circuit = circuit(),
                    "a circuit that was open is not registered any more"
                );
            }
            (true, false) => {
                tracing::info!(circuit = circuit(), decided_by, "a circuit is closed again");
            }
            _ => {}
        }
    }

    /// Sets the metric, unless the circuit has never had a state.
    #[cfg(feature = "metrics")]
    pub(crate) fn export_state(&self) {
        let state = self.shown_state.current.load(Ordering::Relaxed);
        crate::metrics::set_state(&self.name, state.saturating_sub(1));
    }
}

/// A recorder keeps the last value for ever.
#[cfg(feature = "metrics")]
impl Drop for CachedCircuit {
    fn drop(&mut self) {
        if self.shown_state.current.load(Ordering::Relaxed) > number(Some(StateName::Closed)) {
            crate::metrics::set_state(&self.name, 0);
        }
    }
}
