//! Old names of public items: other crates may still use them.

use crate::Machine;
use crate::apply_counters::ApplyCounters;
use crate::circuit_counts::CircuitCounts;
use crate::event_log::KeptEvent;
use crate::ids::CircuitName;
use crate::machine::{CircuitHealth, SuspendedClient};
use crate::time::ClusterTime;

/// Now [`circuit_counts`](crate::circuit_counts).
pub mod census {
    pub use crate::circuit_counts::CircuitCounts as Census;
}

/// Now [`apply_counters`](crate::apply_counters).
pub mod tally {
    pub use crate::apply_counters::ApplyCounters as Tally;
}

#[doc(hidden)]
impl Machine {
    #[deprecated(note = "use `circuit_counts`")]
    pub fn census(&self) -> CircuitCounts {
        self.circuit_counts()
    }

    #[deprecated(note = "use `apply_counters`")]
    pub fn tally(&self) -> &ApplyCounters {
        self.apply_counters()
    }

    #[deprecated(note = "use `continue_apply_counters`")]
    pub fn continue_tally(&mut self, of: &Self) {
        self.continue_apply_counters(of);
    }

    #[deprecated(note = "use `expired_deadlines`")]
    pub fn deadlines_met(&self) -> &[ClusterTime] {
        self.expired_deadlines()
    }

    #[deprecated(note = "use `suspended_clients`")]
    pub fn stopped_clients(&self, name: &CircuitName, now: ClusterTime) -> Vec<SuspendedClient> {
        self.suspended_clients(name, now)
    }

    #[deprecated(note = "use `has_suspended_clients`")]
    pub fn has_stopped_clients(&self, name: &CircuitName) -> bool {
        self.has_suspended_clients(name)
    }
}

#[doc(hidden)]
impl CircuitHealth<'_> {
    #[deprecated(note = "use `suspended_clients`")]
    pub fn stopped_clients(self) -> usize {
        self.suspended_clients()
    }
}

#[doc(hidden)]
impl KeptEvent {
    #[deprecated(note = "use `detached`")]
    pub fn alone(&self) -> Self {
        self.detached()
    }
}
