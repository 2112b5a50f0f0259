//! The deadlines of circuits, of their modes and of permits.
//!
//! They are derived from the circuits: not in snapshots, and built again when a state is restored.

use std::collections::BTreeSet;

use crate::circuit::{Circuit, State};
use crate::command::Due;
use crate::types::ids::{CircuitId, PermitId};
use crate::types::time::ClusterTime;

/// The deadlines of all circuits, sorted by time.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    deadlines: BTreeSet<Deadline>,
}

/// A deadline, what ends then, and the generation of the circuit.
type Deadline = (ClusterTime, CircuitId, Ending, u64);

/// What ends at a deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Ending {
    OpenPeriod,
    WaitForReporters,
    HalfOpen,
    Permit(PermitId),
    Mode,
    Ramp,
}

impl Timers {
    /// Adds the deadlines of a circuit.
    pub(crate) fn arm(&mut self, id: CircuitId, circuit: &Circuit) {
        each_deadline(id, circuit, |deadline| {
            self.deadlines.insert(deadline);
        });
    }

    /// Removes the deadlines of a circuit. Call it before the circuit changes.
    pub(crate) fn disarm(&mut self, id: CircuitId, circuit: &Circuit) {
        each_deadline(id, circuit, |deadline| {
            self.deadlines.remove(&deadline);
        });
    }

    /// The earliest deadline.
    pub(crate) fn next(&self) -> Option<ClusterTime> {
        self.deadlines.first().map(|(at, ..)| *at)
    }

    /// The timers that are due at `now`, sorted by deadline.
    pub(crate) fn due(&self, now: ClusterTime) -> impl Iterator<Item = Due> {
        self.deadlines.iter().take_while(move |(at, ..)| *at <= now).map(
            |&(_, circuit, ending, generation)| match ending {
                Ending::OpenPeriod | Ending::WaitForReporters => Due::Expiry { circuit, generation },
                Ending::HalfOpen => Due::HalfOpen { circuit, generation },
                Ending::Permit(permit) => Due::Probe {
                    circuit,
                    generation,
                    permit,
                },
                Ending::Mode => Due::ModeEnd { circuit },
                Ending::Ramp => Due::RampEnd { circuit },
            },
        )
    }
}

/// Calls `f` with each deadline of a circuit.
fn each_deadline(id: CircuitId, circuit: &Circuit, mut f: impl FnMut(Deadline)) {
    if let Some(ends_at) = circuit.mode_setting().and_then(|setting| setting.ends_at) {
        f((ends_at, id, Ending::Mode, 0));
    }
    match &circuit.state {
        State::Closed => {
            if let Some(at) = circuit.ramp_timer() {
                f((at, id, Ending::Ramp, 0));
            }
            if let Some(at) = circuit.rules_due_at() {
                f((at, id, Ending::WaitForReporters, circuit.generation));
            }
        }
        State::Open { expires_at, .. } => {
            if let Some(expires_at) = expires_at {
                f((*expires_at, id, Ending::OpenPeriod, circuit.generation));
            }
        }
        State::HalfOpen { probes, .. } => {
            if let Some(end_at) = probes.end_at {
                f((end_at, id, Ending::HalfOpen, circuit.generation));
            }
            for (permit, expires_at) in &probes.permits {
                f((*expires_at, id, Ending::Permit(*permit), circuit.generation));
            }
        }
    }
}
