//! What a circuit remembers of its deciding clients, to tell a sick client from a dead dependency.
//!
//! [`super::closed`] has the rules that use it. A client is known by its session.
//! Each table here has a fixed limit, and a report costs O(log n) in the size of the table.

use serde::{Deserialize, Serialize};

use super::adaptive::Adaptive;
use super::callers::Callers;
use super::doubts::Doubts;
use super::own_runs::OwnRuns;
use super::stops::Stops;
use crate::circuit::fleet::{self, Controlled};
use crate::limits::SESSION_IDLE_MS;
use crate::types::time::{ClusterTime, OptionalTime};

/// The most clients of a circuit that have a run of their own, and the most that are stopped.
pub(super) const MAX_CLIENTS: usize = 4096;
/// The time between two searches for clients that have left, in milliseconds.
const SWEEP_MS: u64 = 10_000;
/// The lease of a shedding that the controller takes over, in milliseconds.
const HANDOVER_MS: u64 = 10_000;
/// The stopped clients that stay doubtful after an opening, of those that no success of another
/// client has followed. In a total outage, many are stopped just before the circuit opens.
const FIRST_TO_FAIL: usize = 3;

/// The state of the rules for fleets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Fleet {
    /// The last report of a deciding client.
    pub(crate) reported_at: OptionalTime,
    swept_at: ClusterTime,
    pub(crate) callers: Callers,
    /// Counts the items of sessions that ended with a success. If it differs from an earlier
    /// value, a client has succeeded since.
    pub(crate) successes: u64,
    pub(crate) own_runs: OwnRuns,
    pub(crate) stops: Stops,
    /// The clients with failures since the last success, apart from stopped ones.
    pub(crate) recent_clients: Vec<u128>,
    /// When the first of them reported.
    pub(crate) run_began_at: ClusterTime,
    pub(crate) wait: Option<Wait>,
    pub(crate) grace: Option<Grace>,
    pub(crate) doubts: Doubts,
    /// Only with the option `adaptive`.
    pub(crate) adaptive: Option<Box<Adaptive>>,
}

/// A run of failures has reached its limit, and the circuit waits for the outcomes of others.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Wait {
    pub(crate) began_at: ClusterTime,
    /// The circuit opens then, unless a success ends the run.
    pub(crate) ends_at: ClusterTime,
}

/// The time after a probe has closed the circuit, in which the first successes are on their way.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Grace {
    pub(crate) ends_at: ClusterTime,
    /// Whether successes take so long that the window has too few of them.
    pub(crate) is_long: bool,
    pub(crate) has_success: bool,
}

impl Fleet {
    /// What the controller takes over when the cluster has left level 8.
    pub(crate) fn to_controlled(&self, now: ClusterTime) -> Controlled {
        let stops = self.stops.iter();
        let shed = self.adaptive.as_ref().and_then(|adaptive| adaptive.to_shed());
        Controlled {
            suspended: stops
                .map(|(client, stop)| (client, stop.suspended.clone()))
                .collect(),
            wait: self.wait.map(|wait| fleet::Wait {
                began_at: wait.began_at,
                ends_at: wait.ends_at,
                window_rule: None,
            }),
            grace: self.grace.map(|grace| fleet::Grace {
                ends_at: grace.ends_at,
                has_success: grace.has_success,
            }),
            adaptive_at: self.adaptive.as_ref().and(self.reported_at.get()),
            shed: shed.map(|shed| Box::new((shed, now.plus_ms(HANDOVER_MS)))),
            ..Controlled::default()
        }
    }

    /// Whether deciding clients use the circuit. If not, only [`Fleet::stops`] has an effect.
    pub(crate) fn is_active(&self, now: ClusterTime) -> bool {
        let reported_at = self.reported_at.get();
        reported_at.is_some_and(|at| now < at.plus_ms(SESSION_IDLE_MS))
    }

    /// Whether clients other than `reporter` make many calls, and are not known to fail.
    pub(crate) fn others_are_busy(&self, reporter: u128, now: ClusterTime) -> bool {
        let is_other =
            |client| client != reporter && !self.stops.contains(client) && !self.own_runs.is_failing(client);
        self.callers.are_busy(now, is_other)
    }

    /// When the state changes without a report.
    pub(crate) fn due_at(&self) -> Option<ClusterTime> {
        // A wait never ends before the grace period.
        let of_grace = self.grace.map(|grace| grace.ends_at);
        let of_runs = of_grace.or(self.wait.map(|wait| wait.ends_at));
        let of_adaptive = self.adaptive.as_ref().and_then(|adaptive| adaptive.due_at());
        of_runs.into_iter().chain(of_adaptive).min()
    }

    /// Forgets the clients that have left.
    pub(crate) fn sweep(&mut self, now: ClusterTime) {
        if now >= self.swept_at.plus_ms(SWEEP_MS) {
            self.swept_at = now;
            self.own_runs.sweep(now);
            self.stops.sweep(now);
        }
    }

    /// The circuit has opened, or half-opened. Clients that failed by themselves become doubtful.
    pub(crate) fn on_outage(&mut self) {
        let (mut first, confirmed): (Vec<_>, Vec<_>) = self
            .stops
            .iter()
            .partition(|(_, stop)| stop.successes == Some(self.successes));
        first.sort_by_key(|(_, stop)| stop.since);
        first.truncate(FIRST_TO_FAIL);
        let stopped = confirmed.into_iter().chain(first).map(|(client, _)| client);
        self.doubts.on_outage(stopped.chain(self.own_runs.longest()));
        self.end_state();
    }

    /// The circuit has closed, or was reset.
    pub(crate) fn on_closed(&mut self) {
        self.doubts = Doubts::default();
        self.end_state();
    }

    fn end_state(&mut self) {
        self.adaptive.as_mut().and_then(|adaptive| adaptive.end_episode());
        self.end_generation();
    }

    /// Clients end their runs and suspensions when they see another generation.
    pub(crate) fn end_generation(&mut self) {
        self.own_runs = OwnRuns::default();
        self.stops = Stops::default();
        self.recent_clients.clear();
        (self.wait, self.grace) = (None, None);
    }

    /// A summary for the state hash. The tables can be too large to hash them for each report, but
    /// they follow from the reports, and each stop has an event.
    pub(crate) fn digest_words(&self) -> [u64; 4] {
        let sizes = [
            self.own_runs.len(),
            self.stops.len(),
            self.recent_clients.len(),
            self.doubts.len(),
        ];
        [
            sizes.into_iter().fold(0, |word, size| word << 16 | size as u64),
            self.successes,
            self.callers.weight(),
            self.due_at().map_or(0, ClusterTime::as_micros),
        ]
    }
}
