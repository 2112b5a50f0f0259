//! What the result of a call means: its outcome, class, reason and facts. This layer knows
//! neither circuits nor the network.

pub(crate) mod class;
pub(crate) mod classified;
pub(crate) mod classifier;
pub(crate) mod ending;
pub(crate) mod facts;
pub(crate) mod failure;
#[cfg(feature = "macros")]
pub(crate) mod macro_reason;
pub(crate) mod origin;
pub(crate) mod reason;
#[cfg(feature = "tower")]
pub(crate) mod retry_after;
mod search;
pub(crate) mod secrets;
pub(crate) mod type_reason;
pub(crate) mod url_secrets;
