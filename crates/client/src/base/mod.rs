//! What the client takes from its process: time, randomness, its name, and the program's hooks.

pub(crate) mod age;
pub(crate) mod caller;
pub(crate) mod clock;
pub(crate) mod lost_time;
#[cfg(feature = "metrics")]
pub(crate) mod metrics;
pub(crate) mod random;
pub(crate) mod stalls;
pub(crate) mod wire;
