//! Streams of events for programs.

pub(crate) mod subscribe;
pub(crate) mod watch;
