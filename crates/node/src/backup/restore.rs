//! Prepares the data directory with which a node creates a new cluster.

use std::fs;
use std::io;
use std::path::Path;

use brama_core::ClusterTime;
use brama_core::command::ClusterId;
use brama_core::limits::NewLimits;
use brama_core::snapshot::Frozen;
use brama_history::{History, Import};
use brama_raft::{NewDataDir, StoppedNode, TimeSource as _};

use super::{Backup, BackupError};
use crate::config::{Config, OriginConfig};
use crate::history;
use crate::security::Security;
use crate::system_clock::SystemClock;

/// A copy of the history of the old node. sled changes the files that it reads.
const OLD_HISTORY: &str = "history.old";

/// A cluster that begins when its nodes start.
#[derive(Debug)]
pub struct NewCluster {
    /// Its id.
    pub id: ClusterId,
    /// The number of minutes in its history.
    pub history_minutes: u64,
}

/// Fills the empty data directory of `config` from a backup. The new cluster has the limits of the
/// backup, except those in `limits`. `progress` gets the share that is done, from 0 to 1. Blocks.
///
/// # Errors
/// [`BackupError`]. The data directory is as it was then.
pub fn restore(
    file: &Path,
    config: &Config,
    limits: NewLimits,
    progress: &mut dyn FnMut(f64),
) -> Result<(Backup, NewCluster), BackupError> {
    let mut target = Target::create(config)?;
    let backup = Backup::read_with_history(file, progress, &mut |part| Ok(target.history.add(part)?))?;
    let cluster = target.finish(backup.state.clone().with_limits(limits))?;
    Ok((backup, cluster))
}

/// As [`restore`], from the node whose data directory is `source`. That directory does not change.
///
/// # Errors
/// See [`restore`].
pub fn recover(
    source: &Path,
    node: &StoppedNode,
    with_history: bool,
    config: &Config,
    limits: NewLimits,
    progress: &mut dyn FnMut(f64),
) -> Result<NewCluster, BackupError> {
    let data_dir = &config.node.data_dir;
    check_apart(source, data_dir)?;
    let mut target = Target::create(config)?;
    let (original, copy) = (source.join(history::FOLDER), data_dir.join(OLD_HISTORY));
    if with_history && original.exists() {
        copy_folder(&original, &copy).map_err(BackupError::io("copy", &original))?;
        let old = History::open(&copy, node.cluster_id)?;
        // Replaces damaged days with their intact minutes.
        while old.check_next() {}
        let mut added = Ok(());
        old.export(node.state.reader().revision(), &mut |part, done| {
            progress(done);
            added = target.history.add(part);
            added.is_ok()
        })?;
        added?;
        drop(old);
        fs::remove_dir_all(&copy).map_err(BackupError::io("remove", &copy))?;
    }
    target.finish(node.state.clone().with_limits(limits))
}

/// The ids and peer addresses of the members of the old cluster that may be running. It connects
/// with the certificates in `config`.
///
/// # Errors
/// If these cannot be used.
pub async fn running_members(node: &StoppedNode, config: &Config) -> Result<Vec<(u64, String)>, BackupError> {
    let security = Security::new(config)
        .await
        .map_err(|error| BackupError::Security(error.into()))?;
    Ok(brama_raft::running_members(node, security.environment()).await)
}

/// A data directory that is being filled.
struct Target {
    /// First, so that its files are closed before a dropped directory removes them.
    history: Import,
    data_dir: NewDataDir,
}

impl Target {
    fn create(config: &Config) -> Result<Self, BackupError> {
        if let OriginConfig::Join(_) = config.cluster.origin {
            return Err(BackupError::Joins);
        }
        let node = &config.node;
        let data_dir = NewDataDir::create(&node.data_dir, node.id, &config.cluster.name)?;
        let history = History::open(&node.data_dir.join(history::FOLDER), data_dir.cluster_id())?;
        Ok(Self {
            history: history.import(),
            data_dir,
        })
    }

    fn finish(self, state: Frozen) -> Result<NewCluster, BackupError> {
        let cluster = NewCluster {
            id: self.data_dir.cluster_id(),
            history_minutes: self.history.finish()?,
        };
        let now = u64::try_from(SystemClock::new().wall().as_micros()).unwrap_or(u64::MAX);
        self.data_dir.finish(state, ClusterTime::from_micros(now))?;
        Ok(cluster)
    }
}

fn check_apart(source: &Path, target: &Path) -> Result<(), BackupError> {
    let real_source = source.canonicalize().map_err(BackupError::io("open", source))?;
    let target = std::path::absolute(target).map_err(BackupError::io("open", target))?;
    let existing = target.ancestors().find_map(|folder| folder.canonicalize().ok());
    match existing.is_some_and(|folder| folder.starts_with(real_source)) {
        true => Err(BackupError::SameDirectory {
            path: source.to_owned(),
        }),
        false => Ok(()),
    }
}

/// The copies are writable, also if the originals are not.
fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let copy = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &copy)?;
        } else {
            io::copy(&mut fs::File::open(entry.path())?, &mut fs::File::create(copy)?)?;
        }
    }
    Ok(())
}
