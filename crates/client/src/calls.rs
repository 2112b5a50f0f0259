//! Guarded calls: admission, permits, and the ways to wrap a call.

pub(crate) mod admission;
#[cfg(feature = "tower")]
pub(crate) mod body;
#[cfg(feature = "tower")]
pub(crate) mod classified;
pub(crate) mod guarded;
#[cfg(feature = "tower")]
pub(crate) mod layer;
pub(crate) mod permit;
mod ready;
pub(crate) mod running;
pub(crate) mod stream;
pub(crate) mod unseen;
mod waiting;
pub(crate) mod within;
