//! Checks the behaviour of a simulated cluster. The simulation itself is in `tests/simulation`.
//!
//! The checks know the guarantees and the types of events, but not how a node works. [`Nodes`]
//! compares hashes, leaders and events of the nodes during the run. [`History`] records the
//! requests and answers of the clients, and [`judge()`] compares them with the events.

mod circuits;
mod history;
mod judge;
mod nodes;

pub use history::{
    Batch, Bulk, History, Manual, Position, Probe, ProfileChange, Read, SetMode, ShownCircuit,
};
pub use judge::{Settings, judge};
pub use nodes::{Nodes, SeenEvent};

/// Milliseconds of simulated time.
pub type Ms = u64;

/// A broken guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// The guarantee, as numbered in docs/concepts/guarantees.md.
    pub guarantee: &'static str,
    /// A description of the problem.
    pub what: String,
}

impl Broken {
    /// Creates a finding against a guarantee.
    pub fn new(guarantee: &'static str, what: impl Into<String>) -> Self {
        Self {
            guarantee,
            what: what.into(),
        }
    }
}

impl std::fmt::Display for Broken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.guarantee, self.what)
    }
}
