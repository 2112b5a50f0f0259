//! The commands that write backups, read them, and create a new cluster.

mod create;
mod discard;
mod inspect;
mod listing;
mod messages;
mod restore;
mod settings;
mod source;
mod summary;
mod trial;

pub(crate) use self::create::{Create, create};
pub(crate) use self::discard::{Discard, discard};
pub(crate) use self::inspect::{Inspect, inspect};
pub(crate) use self::restore::{Recover, Restore, recover, restore};
pub(crate) use self::trial::{TryBackup, try_backup};
