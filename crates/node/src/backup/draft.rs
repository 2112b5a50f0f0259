//! Replaces a file only with a complete backup of the same cluster.
//!
//! Nodes that have lost all their disks form a new, empty cluster. Its first backup must not
//! destroy the last good one, and nobody reads the warnings of a nightly job. So any other file
//! gets a new name, and stays.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use brama_core::command::ClusterId;

use super::{BackupError, Verified, folder};

/// The end of the name of a draft. It begins with the name of the backup.
pub(crate) const SUFFIX: &str = ".partial";

/// A backup that is being written, with mode 0600. Dropping it deletes it. All methods block.
#[derive(Debug)]
pub struct Draft {
    file: NamedTempFile,
    target: PathBuf,
}

/// The result of [`Draft::publish`].
#[derive(Debug)]
pub struct Published {
    /// The new backup.
    pub backup: Verified,
    /// The file that had its name, unless that was a backup of the same cluster.
    pub kept: Option<Kept>,
}

/// A file that has made room for a backup.
#[derive(Debug)]
pub struct Kept {
    /// Its new name.
    pub path: PathBuf,
    /// The cluster of which it is a backup. `None`: it is no readable backup.
    pub cluster: Option<ClusterId>,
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
    pub fn publish(self) -> Result<Published, BackupError> {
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
        let kept = self
            .keep_other_file()
            .map_err(BackupError::io("rename", &self.target))?;
        if let Err(error) = self.file.persist(&self.target) {
            if let Some(kept) = &kept {
                fs::rename(&kept.path, &self.target).map_err(BackupError::io("rename", &kept.path))?;
            }
            return Err(failed(error.error));
        }
        let folder = self.target.parent().unwrap_or(&self.target);
        File::open(folder)
            .and_then(|folder| folder.sync_all())
            .map_err(&failed)?;
        Ok(Published { backup, kept })
    }

    /// Renames the target, unless it is empty or a backup of the draft's cluster.
    fn keep_other_file(&self) -> io::Result<Option<Kept>> {
        match fs::metadata(&self.target) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Ok(old) if old.len() == 0 => return Ok(None),
            old => old?,
        };
        let cluster = folder::cluster_of(&self.target);
        if cluster.is_some() && cluster == folder::cluster_of(self.file.path()) {
            return Ok(None);
        }
        let label = cluster.map_or_else(|| "unknown".to_owned(), |id| id.to_string());
        let path = reserve_name(&self.target, &label)?;
        fs::rename(&self.target, &path).inspect_err(|_| drop(fs::remove_file(&path)))?;
        Ok(Some(Kept { path, cluster }))
    }
}

/// Creates an empty file: `a.LABEL.backup` for `a.backup`, or else `a.LABEL-2.backup` and so on.
/// So a second job at the same time gets another name.
fn reserve_name(original: &Path, label: &str) -> io::Result<PathBuf> {
    let mut number = 1_u64;
    loop {
        let mut name = original.file_stem().unwrap_or_default().to_owned();
        name.push(format!(".{label}"));
        if number > 1 {
            name.push(format!("-{number}"));
        }
        if let Some(extension) = original.extension() {
            name.push(".");
            name.push(extension);
        }
        let path = original.with_file_name(name);
        match File::create_new(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            created => return created.map(|_| path),
        }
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
