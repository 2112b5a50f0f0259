//! Keeps the other users of the machine out of a data directory, which has the secrets of webhooks.
//!
//! The umask of the process makes new files private. This module is for those that exist: a copy
//! or an earlier release can have left them readable. The rights of the group stay, because
//! Kubernetes gives a pod its volume through them.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use super::discard::content_names;
use super::{LOCK_FILE, LOST_AND_FOUND};

const RIGHTS_OF_OTHERS: u32 = 0o007;
/// The mark of a folder that all users share, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// Removes the rights of others from all that the node has created. The directory itself loses
/// them only if it has nothing else, because it can be a home folder. Blocks.
///
/// A failure does not stop the node: some file systems have no modes, and the files can belong to
/// another user of the node's group.
pub(super) fn exclude_others(folder: &Path) {
    let own: Vec<_> = content_names().chain([LOCK_FILE.to_owned()]).collect();
    for path in own
        .iter()
        .map(|name| folder.join(name))
        .filter(|path| path.exists())
    {
        if let Err(error) = restrict_tree(&path) {
            tracing::warn!(path = %path.display(), %error, "cannot remove the rights of other users: run `chmod -R o=` as the owner");
        }
    }
    let restrict_if_own = || {
        for entry in fs::read_dir(folder)? {
            let name = entry?.file_name();
            if name != LOST_AND_FOUND && !own.iter().any(|own| name == **own) {
                return Ok(());
            }
        }
        match fs::metadata(folder)?.permissions().mode() & STICKY {
            0 => restrict(folder),
            _ => Ok(()),
        }
    };
    // A mount point often belongs to root. It shows only names then.
    if let Err(error) = restrict_if_own() {
        tracing::debug!(%error, "the data directory keeps its mode");
    }
}

/// `path` can be a link to another disk. Links below it are not the node's.
fn restrict_tree(path: &Path) -> io::Result<()> {
    restrict(path)?;
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if !entry.file_type()?.is_symlink() {
                restrict_tree(&entry.path())?;
            }
        }
    }
    Ok(())
}

fn restrict(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    match mode & RIGHTS_OF_OTHERS {
        0 => Ok(()),
        _ => fs::set_permissions(path, Permissions::from_mode(mode & !RIGHTS_OF_OTHERS)),
    }
}
