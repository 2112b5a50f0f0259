//! Report items, and the sessions that send them.

pub(crate) mod details;
pub(crate) mod item;
pub(crate) mod session;
