//! The small values that all parts use: names, ids, times, stalls, metadata and callers.

pub(crate) mod caller;
pub mod idempotency_key;
pub mod ids;
pub mod metadata;
pub(crate) mod named_enum;
pub(crate) mod shared_metadata;
pub mod stalls;
pub mod text;
pub mod time;
