//! A disk that loses unsynced data in a power cut: an in-memory file system, served through FUSE.
//!
//! ```text
//!   a node ── system calls ──► kernel ── FUSE ──► fuse ──► disk     power, slow or failing syncs
//!                                                           │
//!                                                         store     files, folders
//!                                                           │
//!                                                          loss     what a power cut leaves
//! ```
//!
//! All programs see writes, truncations and changed names immediately. These changes become durable
//! only after an `fsync` or `fdatasync` of the file, or of the folder that contains the name.
//! [`LossyDisk::cut`] cuts the power: all other changes are lost, or survive in part (see
//! [`loss`]). The power can also be cut directly before or after a sync ([`Trigger`]), and of
//! several disks at once.
//!
//! Other faults: a sync can fail once, after which the cache treats unwritten data as written, as
//! on Linux. Syncs and writes can be slow, and the disk can be full.
//!
//! This disk is stricter than the ext4 images of [`crate::disk`]: syncing a new file does not make
//! its name durable, nothing is written in the background, and a write can be torn at any sector.
//! It does not support what nodes do not need: links, memory maps and preallocation. Renames
//! between folders are durable immediately, and file times are never lost.
//!
//! It requires root and `/dev/fuse`.

mod disk;
mod file;
mod folder;
mod fuse;
pub mod loss;
mod mount;
mod store;

pub use disk::{Counts, Failing, LossyDisk, Moment, Trigger};
pub use loss::{Lost, Mode};
pub use mount::LossyMount;

/// The prefix of the files of a node's log. A node survives failed syncs of other files.
pub(crate) const JOURNAL: &str = "journal-";
