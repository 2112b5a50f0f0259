//! Counts of circuits by state, kept up to date with each change, so that reading them is O(1).

use crate::circuit::{Circuit, State};
use crate::status::condition::Condition;
use crate::status::mode::Mode;
use crate::status::state::StateName;

/// Circuits by the state that clients obey and by mode, and the permits in use. Derived from the
/// state: not in snapshots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CircuitCounts {
    /// Closed circuits: all calls pass.
    pub closed: u64,
    /// Open circuits: no call passes.
    pub open: u64,
    /// Half-open circuits: only probes pass.
    pub half_open: u64,
    /// Permits of probes that were neither reported nor expired.
    pub permits: u64,
    /// Circuits with the mode [`Mode::ForcedOpen`]. They are part of the open ones.
    pub forced_open: u64,
    /// Circuits with the mode [`Mode::ForcedClosed`]. They are part of the closed ones.
    pub forced_closed: u64,
    /// Circuits with the mode [`Mode::MetricsOnly`]. They are part of the closed ones.
    pub metrics_only: u64,
    /// Adaptive circuits that admit only a share of the calls. They are part of the closed ones.
    pub shedding: u64,
    /// Circuits with the condition [`Condition::Down`].
    pub down: u64,
    /// Circuits with the condition [`Condition::Limited`], without those that have only a ramp.
    pub limited: u64,
}

impl CircuitCounts {
    /// Adds a circuit in its current state.
    pub(crate) fn add(&mut self, circuit: &Circuit) {
        self.change(circuit, |count, n| *count += n);
    }

    /// Removes a circuit from the counts. Call before changing it.
    pub(crate) fn remove(&mut self, circuit: &Circuit) {
        self.change(circuit, |count, n| *count -= n);
    }

    /// Calls `change` for each count that the circuit is part of.
    fn change(&mut self, circuit: &Circuit, change: impl Fn(&mut u64, u64)) {
        let signs = circuit.signs();
        let state = match signs.state {
            StateName::Closed => &mut self.closed,
            StateName::Open => &mut self.open,
            StateName::HalfOpen => &mut self.half_open,
        };
        change(state, 1);
        if let State::HalfOpen { probes, .. } = &circuit.state {
            change(&mut self.permits, probes.permits.len() as u64);
        }
        match Condition::of(signs) {
            Condition::Down => change(&mut self.down, 1),
            Condition::Limited => change(&mut self.limited, 1),
            _ => {}
        }
        match signs.mode {
            Mode::Normal
                if signs.is_limited
                    && circuit
                        .shedding()
                        .is_some_and(|shedding| shedding.rejects_calls()) =>
            {
                change(&mut self.shedding, 1);
            }
            Mode::Normal => {}
            Mode::ForcedOpen => change(&mut self.forced_open, 1),
            Mode::ForcedClosed => change(&mut self.forced_closed, 1),
            Mode::MetricsOnly => change(&mut self.metrics_only, 1),
        }
    }
}
