//! The circuits that this process uses. Each runs its [gate](crate::admission) with the clock of
//! the process, and lets the calls of a closed circuit bypass it.

mod circuit;
pub(crate) mod client_state;
mod cluster_clock;
pub(crate) mod connectivity;
mod counters;
pub(crate) mod declared;
pub(crate) mod fast_path;
pub(crate) mod registry;
mod rejection_log;
mod short_interval;
mod shown_state;
#[cfg(test)]
mod tests;
mod timers;
pub(crate) mod view_needs;

pub(crate) use self::circuit::CachedCircuit;
