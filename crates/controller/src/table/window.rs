//! The recent calls of each client, for the rules with a rate.
//!
//! An exact window for each client would take too much memory. So its calls decay exponentially
//! instead, while the window of the fleet moves on.

use std::collections::BTreeMap;

use brama_core::ClusterTime;
use brama_core::controller::observation::ReportedCalls;
use brama_core::policy::Window;

use super::client::Client;
use crate::Tuning;

/// A call has the weight `WINDOW_DECAY^windows` when the window has moved by `windows` lengths. So
/// a total outage reaches 50 % after half of a window, as it does in an exact one.
pub(crate) const WINDOW_DECAY: f64 = 0.25;
/// The present clients are counted again when the table has gained one row for this many rows. A
/// count reads all rows, so not every new client may cause one.
const ROWS_PER_RECOUNT: usize = 8;

/// How far the window of a circuit has moved.
#[derive(Debug, Default)]
pub(crate) struct WindowClock {
    /// The distance that the window has moved, in its lengths.
    windows: f64,
    moved_at: ClusterTime,
    pub(crate) clients: usize,
    /// The number of rows when `clients` was counted.
    counted_rows: usize,
    /// When `clients` was counted.
    counted_at: ClusterTime,
}

/// The calls of one client, with exponential decay.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RecentCalls {
    /// [`WindowClock::windows`] at the last change.
    windows: f64,
    pub(crate) calls: f64,
    pub(crate) failures: f64,
    pub(crate) slow: f64,
    /// The client's calls since the circuit closed, without decay.
    pub(crate) total: u64,
}

impl WindowClock {
    /// Keeps the number of clients by which a window of calls grows.
    pub(crate) fn count_clients(
        &mut self,
        clients: &BTreeMap<u128, Box<Client>>,
        calls: &ReportedCalls,
        tuning: &Tuning,
        at: ClusterTime,
    ) {
        let has_grown = clients.len() > self.counted_rows + self.counted_rows / ROWS_PER_RECOUNT;
        if !calls.window_per_client {
            self.clients = 1;
        } else if has_grown || at >= self.counted_at.plus_ms(tuning.min_silence_ms) {
            self.clients = clients
                .values()
                .filter(|client| at < client.reported_at.plus_ms(client.overdue_ms(tuning)))
                .count();
            self.counted_rows = clients.len();
            self.counted_at = at;
        }
    }

    pub(crate) fn count(&mut self, recent: &mut RecentCalls, calls: &ReportedCalls, at: ClusterTime) {
        let Some(window) = calls.window else { return };
        let summary = &calls.summary;
        let ended = summary.successes + summary.failures;
        self.windows += match window {
            Window::Ms(ms) => 1000.0 * at.since(self.moved_at).as_secs_f64() / ms as f64,
            Window::Calls(length) => ended as f64 / f64::from(length) / self.clients.max(1) as f64,
        };
        self.moved_at = at;
        *recent = self.decayed(recent);
        recent.calls += ended as f64;
        recent.failures += summary.failures as f64;
        recent.slow += summary.slow as f64;
        recent.total += ended.max(summary.slow);
    }

    pub(crate) fn decayed(&self, recent: &RecentCalls) -> RecentCalls {
        let weight = WINDOW_DECAY.powf(self.windows - recent.windows);
        RecentCalls {
            windows: self.windows,
            calls: weight * recent.calls,
            failures: weight * recent.failures,
            slow: weight * recent.slow,
            total: recent.total,
        }
    }
}

impl RecentCalls {
    pub(crate) fn has_any_bad(&self) -> bool {
        self.failures + self.slow > 0.0
    }

    pub(crate) fn has_bad_calls(&self, tuning: &Tuning) -> bool {
        self.failures + self.slow >= tuning.min_bad_calls as f64
    }
}
