//! Reads and writes the parts of HTTP messages. Nothing here has I/O or a clock.

pub(crate) mod chunks;
pub(crate) mod cookies;
pub(crate) mod division;
pub(crate) mod error_codes;
pub(crate) mod events;
pub(crate) mod head;
pub(crate) mod headers;
pub(crate) mod location;
pub(crate) mod origin;
pub(crate) mod pages;
pub(crate) mod responses;
pub(crate) mod screen;
pub(crate) mod splice;
