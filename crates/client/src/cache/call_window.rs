//! Makes a circuit with a window of calls report often enough.
//!
//! The cluster can only decide about calls that it has. So the client sends a regular report at the
//! latest after the view's `every_calls` calls. This also keeps one report of one client from
//! filling the whole window.
//!
//! Other circuits do not pay for this count: see [`PackedState::with_checked_calls`].
//!
//! [`PackedState::with_checked_calls`]: super::packed_state::PackedState::with_checked_calls

use std::sync::atomic::{AtomicU32, Ordering};

/// The calls since the last regular report.
#[derive(Debug, Default)]
pub(super) struct CallWindow {
    /// The most calls of a report. 0: any number.
    max_calls: AtomicU32,
    calls: AtomicU32,
}

impl CallWindow {
    pub(super) fn set_max_calls(&self, max_calls: u32) {
        self.max_calls.store(max_calls, Ordering::Relaxed);
    }

    /// Whether the calls of the circuit must be counted.
    pub(super) fn is_set(&self) -> bool {
        self.max_calls.load(Ordering::Relaxed) > 0
    }

    /// Counts a call. Returns whether a report is due since this call.
    pub(super) fn count(&self) -> bool {
        let max_calls = self.max_calls.load(Ordering::Relaxed);
        max_calls > 0 && self.calls.fetch_add(1, Ordering::Relaxed).saturating_add(1) == max_calls
    }

    /// Whether a regular report is due.
    pub(super) fn is_full(&self) -> bool {
        self.is_set() && self.calls.load(Ordering::Relaxed) >= self.max_calls.load(Ordering::Relaxed)
    }

    /// A regular report is sent.
    pub(super) fn clear(&self) {
        self.calls.store(0, Ordering::Relaxed);
    }
}
