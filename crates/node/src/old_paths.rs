//! Paths that earlier releases offered. Code of this project uses none of them.

pub use brama_filter as filter;
pub use brama_policy_file as policy_file;

pub use crate::config::logging;
pub use crate::security::token;
pub use crate::system_clock as clock_source;
pub use crate::tasks::{controller as control, timers};

/// Now [`brama_fleet`].
pub mod fleet {
    pub use brama_fleet::*;
}
