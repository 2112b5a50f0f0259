//! Records that the cluster takes writes again after a [stall](crate::types::stalls).

use std::sync::Arc;

use super::Machine;
use crate::command::Command;
use crate::limits::SESSION_IDLE_MS;
use crate::types::stalls::{MIN_STALL_MS, Stalls};
use crate::types::time::ClusterTime;

impl Machine {
    /// The times in which clients could not report.
    pub fn stalls(&self) -> &Stalls {
        &self.state.stalls
    }

    /// The command with which a leader must begin an entry of the time `now`. `None`: the cluster
    /// has not stalled. An election is a stall of any length, because clients lose their node.
    pub fn resumption(&self, now: ClusterTime, is_new_leader: bool) -> Option<Command> {
        let since = self.state.time;
        let has_stalled = is_new_leader || since.plus_ms(MIN_STALL_MS) < now;
        (has_stalled && self.state.feature_level.records_stalls() && !self.circuits.is_empty())
            .then_some(Command::Resume { since })
    }

    pub(super) fn resume(&mut self, since: ClusterTime) {
        let now = self.state.time;
        Arc::make_mut(&mut self.state.stalls).add(since, now);
        let stalled_ms = since.ms_until(now);
        if stalled_ms >= SESSION_IDLE_MS / 2 {
            self.postpone_callers(stalled_ms);
        }
    }

    /// Keeps fleets from forgetting their callers, or the first one to return would open its
    /// circuit without a wait. O(n).
    fn postpone_callers(&mut self, ms: u64) {
        let now = self.state.time;
        let fleets = (self.circuits.iter()).filter(|(_, circuit)| circuit.controlled().is_some());
        for id in fleets.map(|(id, _)| id).collect::<Vec<_>>() {
            self.circuits
                .change(id, |circuit| circuit.postpone_callers(ms, now));
        }
    }
}
