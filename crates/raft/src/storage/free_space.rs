//! Free space on a file system.

use std::io;
use std::path::Path;

/// Bytes that an unprivileged process can still write to the file system of `path`. Blocks, on some
/// network file systems for a long time.
pub(crate) fn available(path: &Path) -> io::Result<u64> {
    let found = rustix::fs::statvfs(path)?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize))
}

/// Whether a write failed because the disk, or the user's quota, is full.
pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}
