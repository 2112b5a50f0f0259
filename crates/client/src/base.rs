//! The clock, the stalls, the randomness and the name of the process, and the messages of the
//! protocol. This layer keeps no state of circuits.

pub(crate) mod age;
pub(crate) mod caller;
pub(crate) mod clock;
pub(crate) mod lost_time;
#[cfg(feature = "metrics")]
pub(crate) mod metrics;
pub(crate) mod random;
pub(crate) mod stalls;
pub(crate) mod wire;
