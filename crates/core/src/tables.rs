//! The collections and indexes that hold the state of a machine.

pub(crate) mod answers_table;
pub(crate) mod bulk_queue;
pub(crate) mod candidates;
pub(crate) mod circuit_map;
pub(crate) mod circuit_table;
pub(crate) mod cluster_state;
pub(crate) mod entry_table;
pub(crate) mod idle_index;
pub(crate) mod kept_table;
pub(crate) mod name_index;
pub(crate) mod policy_interner;
pub(crate) mod profile_table;
pub(crate) mod scope_counts;
pub(crate) mod service_table;
pub(crate) mod session;
pub(crate) mod session_table;
pub(crate) mod timers;
