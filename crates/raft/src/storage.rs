//! Everything that a node keeps on disk.
//!
//! [`data_dir`] is the directory. It holds the Raft log ([`log_store`]) and the snapshots of the
//! replicated state ([`state_store`]).

pub(crate) mod data_dir;
pub(crate) mod formats;
pub(crate) mod free_space;
pub(crate) mod log_store;
pub(crate) mod start_error;
pub(crate) mod state_store;
pub(crate) mod threads;
