//! Errors, requests and items, and their conversions from and to the messages of a node.

pub(crate) mod call_error;
pub(crate) mod cursor;
pub(crate) mod displayed;
pub(crate) mod error;
pub(crate) mod origins;
pub(crate) mod requests;
