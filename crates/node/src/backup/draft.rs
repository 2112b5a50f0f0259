//! Replaces a file only with a complete backup.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use super::{BackupError, Verified};

/// The end of the name of a draft. It begins with the name of the backup.
pub(crate) const SUFFIX: &str = ".partial";

/// A backup that is being written, with mode 0600. Dropping it deletes it. All methods block.
#[derive(Debug)]
pub struct Draft {
    file: NamedTempFile,
    target: PathBuf,
}

impl Draft {
    /// Creates a file beside `target`.
    ///
    /// # Errors
    /// If that fails, or if `target` exists and is not a regular file.
    pub fn beside(target: &Path) -> Result<Self, BackupError> {
        let create = || {
            // Through a symbolic link.
            let target = fs::canonicalize(target).or_else(|_| std::path::absolute(target))?;
            let (Some(folder), Some(name), true) = (
                target.parent(),
                target.file_name(),
                target.is_file() || !target.exists(),
            ) else {
                return Err(io::Error::other("it is not a regular file"));
            };
            let mut prefix = name.to_owned();
            prefix.push(".");
            let file = tempfile::Builder::new()
                .prefix(&prefix)
                .suffix(SUFFIX)
                .tempfile_in(folder)?;
            Ok(Self { file, target })
        };
        create().map_err(BackupError::io("create", target))
    }

    /// Verifies the backup, and gives it its name durably.
    ///
    /// # Errors
    /// If the backup is incomplete, or cannot be stored. An earlier file with the name stays then.
    pub fn publish(self) -> Result<Verified, BackupError> {
        let failed = BackupError::io("write", &self.target);
        self.file.as_file().sync_all().map_err(&failed)?;
        let backup = Verified::read(self.file.path(), &mut |_| {}).map_err(|mut error| {
            // The draft is gone when somebody reads the message.
            if let BackupError::NoBackup { path }
            | BackupError::Damaged { path, .. }
            | BackupError::Newer { path, .. } = &mut error
            {
                *path = "(the new one)".into();
            }
            error
        })?;
        self.file
            .persist(&self.target)
            .map_err(|error| failed(error.error))?;
        let folder = self.target.parent().unwrap_or(&self.target);
        File::open(folder)
            .and_then(|folder| folder.sync_all())
            .map_err(&failed)?;
        Ok(backup)
    }
}

impl Write for Draft {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.as_file_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
