//! The [entries](crate::layers::entries) of a cluster.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::layers::{Settings, Target};
use crate::types::ids::Name;

/// All entries. Its clone is O(1).
pub(crate) type EntryTable = OrdMap<Target, Arc<StoredEntry>>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredEntry {
    pub(crate) owner: Name,
    pub(crate) file: Settings,
    /// What is set by hand for a profile or the cluster. Without an entry, that is all they have.
    /// `None`: nothing, or the entry is for a circuit, which stores this itself.
    pub(crate) hand: Option<Box<Settings>>,
}
