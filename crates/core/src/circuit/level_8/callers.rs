//! Estimates whether other clients make so many calls that a circuit should wait for their outcomes
//! before it opens. "Many" is about three calls a second, from one client or from several.
//!
//! Each of the last clients that reported has a weight. Its calls raise the weight, and fade within
//! two seconds. One report adds only a few calls, because it can describe a burst that is over.

use serde::{Deserialize, Serialize};

use crate::types::time::ClusterTime;

const MAX_CALLERS: usize = 8;
/// The most calls that one report adds to a weight.
const MAX_CALLS_OF_REPORT: u64 = 4;
/// The weight of one call.
const CALL: u64 = 1000;
/// The sum of weights that stands for many calls.
const MANY: u64 = 6 * CALL;
const FADE_MS: u64 = 2000;
/// Clients of a small fleet report once a second. One that has been silent for longer than this,
/// in milliseconds, makes no calls.
const SILENT_MS: u64 = 1500;

/// The clients that reported calls last, the newest at the end.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Callers(Vec<Caller>);

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Caller {
    client: u128,
    reported_at: ClusterTime,
    weight: u64,
}

impl Callers {
    /// Adds the calls of a report.
    pub(crate) fn add(&mut self, client: u128, calls: u64, now: ClusterTime) {
        if calls == 0 {
            return;
        }
        let known = self.0.iter().position(|caller| caller.client == client);
        let before = known.map(|index| self.0.remove(index)).map_or(0, |caller| {
            caller.weight * FADE_MS.saturating_sub(caller.reported_at.ms_until(now)) / FADE_MS
        });
        if self.0.len() == MAX_CALLERS {
            self.0.remove(0);
        }
        self.0.push(Caller {
            client,
            reported_at: now,
            weight: (before + calls.min(MAX_CALLS_OF_REPORT) * CALL).min(2 * MANY),
        });
    }

    /// Whether the selected clients make many calls now.
    pub(crate) fn are_busy(&self, now: ClusterTime, selects: impl Fn(u128) -> bool) -> bool {
        self.weight_of(|caller| now <= caller.reported_at.plus_ms(SILENT_MS) && selects(caller.client))
            >= MANY
    }

    /// Whether the selected clients have reported many calls after `time`.
    pub(crate) fn were_busy_after(&self, time: ClusterTime, selects: impl Fn(u128) -> bool) -> bool {
        self.weight_of(|caller| caller.reported_at > time && selects(caller.client)) >= MANY
    }

    /// Whether a selected client has reported a call after `time`.
    pub(crate) fn any_after(&self, time: ClusterTime, selects: impl Fn(u128) -> bool) -> bool {
        self.weight_of(|caller| caller.reported_at > time && selects(caller.client)) > 0
    }

    /// The sum of all weights.
    pub(super) fn weight(&self) -> u64 {
        self.weight_of(|_| true)
    }

    fn weight_of(&self, selects: impl Fn(&Caller) -> bool) -> u64 {
        let selected = self.0.iter().filter(|caller| selects(caller));
        selected.map(|caller| caller.weight).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether they are busy after each of `clients` has reported `calls` in each of `seconds`.
    fn are_busy(clients: u128, calls: u64, seconds: u64) -> bool {
        let at = |second| ClusterTime::ZERO.plus_ms(second * 1000);
        let mut callers = Callers::default();
        for second in 0..seconds {
            (0..clients).for_each(|client| callers.add(client, calls, at(second)));
        }
        assert!(!callers.are_busy(at(seconds + 1), |_| true), "after a silence");
        callers.are_busy(at(seconds), |_| true)
    }

    #[test]
    fn steady_calls_are_many_and_one_burst_is_not() {
        assert!(are_busy(1, 4, 2) && are_busy(2, 2, 3) && are_busy(3000, 1, 1));
        assert!(!are_busy(1, 1_000_000, 1) && !are_busy(1, 2, 60) && !are_busy(5, 1, 1));
    }
}
