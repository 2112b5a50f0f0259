//! The requests by which several commands find circuits and hosts.

pub(crate) mod hosts;
pub(crate) mod names;
