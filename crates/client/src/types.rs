//! The public errors, and the parameters and results of requests.

pub(crate) mod call_error;
pub(crate) mod cursor;
pub(crate) mod displayed;
pub(crate) mod error;
pub(crate) mod origins;
pub(crate) mod requests;
