//! Which nodes are members of the cluster, and where they are.
//!
//! [`bootstrap`] creates or joins a cluster. [`changes`] adds, promotes and removes members.
//! [`peer_discovery`] finds members that have moved.

pub(crate) mod bootstrap;
pub(crate) mod change_logger;
pub(crate) mod changes;
pub(crate) mod old_members;
pub(crate) mod peer_discovery;
pub(crate) mod survey;

/// Why a removed node cannot continue.
pub(crate) const REMOVED: &str =
    "this node was removed from the cluster; to come back, it needs an empty data directory and a new id";
