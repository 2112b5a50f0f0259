//! Conversions between the messages of the protocol and the core's types.

pub(crate) mod from_proto;
pub(crate) mod selection;
pub(crate) mod to_proto;
