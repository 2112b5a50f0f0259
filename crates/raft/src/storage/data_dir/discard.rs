//! Recognizes a data directory, and deletes one.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use super::{DataDirError, IDENTITY_FILE, LOCK_FILE, failed, lock, read_identity};

/// What a node creates in its data directory, apart from the lock. Each can have a draft with
/// `.new`. The identity is last, so an interrupted removal can be repeated.
const CONTENT: [&str; 11] = [
    "log",
    "snapshots",
    "history",
    "history.old",
    "owner",
    "owner.token",
    "clock.json",
    "out-of-service.txt",
    "restored.json",
    "restored.state",
    IDENTITY_FILE,
];

/// The names in [`CONTENT`], each after that of its draft.
pub(super) fn content_names() -> impl Iterator<Item = String> {
    CONTENT
        .iter()
        .flat_map(|name| [format!("{name}.new"), (*name).to_owned()])
}

/// Whether a node has used this directory. Blocks.
pub fn is_data_dir(path: &Path) -> bool {
    path.join(IDENTITY_FILE).exists()
}

/// Whether the node of this directory belongs to a cluster, or has a restored state. A directory
/// that cannot be read counts as one that does. Blocks.
pub fn has_cluster(path: &Path) -> bool {
    let identity = read_identity(&path.join(IDENTITY_FILE));
    !identity.is_ok_and(|identity| identity.is_none_or(|identity| identity.cluster_id.is_none()))
}

/// Deletes the data of a stopped node, and its directory if that has nothing else. Blocks.
///
/// # Errors
/// If it is no data directory, its node runs, or a file cannot be removed.
pub fn discard(path: &Path) -> Result<(), DataDirError> {
    if !is_data_dir(path) {
        return Err(DataDirError::NoState {
            path: path.to_owned(),
        });
    }
    let _lock = lock(path)?;
    remove_content(path)?;
    remove(&path.join(LOCK_FILE))?;
    // It stays if it has other files, or is a mount point.
    let _ = fs::remove_dir(path);
    Ok(())
}

/// Call with the lock.
pub(super) fn remove_content(folder: &Path) -> Result<(), DataDirError> {
    content_names().try_for_each(|name| remove(&folder.join(name)))
}

fn remove(path: &Path) -> Result<(), DataDirError> {
    let removed = match path.is_dir() {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    };
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(failed("remove", path)),
    }
}
