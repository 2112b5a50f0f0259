//! Sends the requests for which calls wait.

pub(crate) mod permits;
pub(crate) mod registration;
