//! Paths and names that earlier releases offered. Code of this project uses none of them.

#![allow(missing_docs)]

pub use crate::circuit::circuit_counts;
pub use crate::command::{bulk, query, reply};
pub use crate::controller::{decision, observation};
pub use crate::event::{cursor, event_log, incident};
pub use crate::format::{codec, restore, snapshot};
pub use crate::machine::apply_counters;
pub use crate::policy::{effects, entries, layers, profile};
pub use crate::status::{mode, ramp, shedding, state};
pub use crate::types::{idempotency_key, ids, metadata, time};

use crate::command::ReportItem;
use crate::machine::{CircuitHealth, SuspendedClient};
use crate::webhook::Webhook;
use crate::{CircuitName, ClusterTime, Machine, Summary};
use apply_counters::ApplyCounters;
use circuit_counts::CircuitCounts;
use event_log::KeptEvent;

pub mod deployment {
    pub use crate::command::Declare;
    pub use crate::policy::deployment::*;
}

pub mod name {
    pub use crate::types::text::cut;
    pub use crate::{CircuitName, Name, check_reason};
}

pub mod relevance {
    pub use crate::event::relevance::*;
    pub use crate::policy::relevance::*;
}

pub mod census {
    pub use crate::circuit::circuit_counts::CircuitCounts as Census;
}

pub mod tally {
    pub use crate::machine::apply_counters::ApplyCounters as Tally;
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

#[doc(hidden)]
impl ReportItem {
    #[deprecated(note = "use `sampled`")]
    pub fn picked(&self) -> Option<&Summary> {
        self.sampled()
    }
}

#[doc(hidden)]
impl Webhook {
    #[deprecated(note = "use `scan_at`")]
    pub fn release_at(&self) -> Option<ClusterTime> {
        self.scan_at()
    }
}
