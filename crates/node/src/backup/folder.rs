//! Lists a folder of backups, and chooses the newest sound one.
//!
//! Names and times of files say nothing here: people copy and rename them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use brama_core::ClusterTime;
use brama_core::command::ClusterId;

use super::{Backup, BackupError, Origin, draft, restore::time_text};
use crate::config::Config;

pub(crate) const EXTENSION: &str = ".backup";

/// The result of [`newest_sound`].
#[derive(Debug)]
pub struct Chosen {
    /// The file. It was verified.
    pub path: PathBuf,
    /// What is wrong with the files that are newer, or may be.
    pub skipped: Vec<BackupError>,
}

/// How backups of one cluster are ordered: the greatest is the best one to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    revision: u64,
    time: ClusterTime,
}

/// The files in a folder that begin like a backup or end with `.backup`, sorted by name. Drafts and
/// subfolders are left out. Blocks.
pub fn backups_in(folder: &Path) -> Result<Vec<PathBuf>, BackupError> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder).map_err(BackupError::io("list", folder))? {
        let path = entry.map_err(BackupError::io("list", folder))?.path();
        let has_suffix = |suffix: &str| path.as_os_str().as_bytes().ends_with(suffix.as_bytes());
        if path.is_file() && !has_suffix(draft::SUFFIX) && (has_suffix(EXTENSION) || origin_of(&path).is_ok())
        {
            paths.push(path);
        }
    }
    paths.sort_unstable();
    Ok(paths)
}

/// The backup with the newest state among those in a folder that pass verification. `cluster`: the
/// start of the id of the cluster whose backups count. Blocks.
///
/// # Errors
/// If there is none, or if the backups are of several clusters.
pub fn newest_sound(folder: &Path, cluster: Option<&str>) -> Result<Chosen, BackupError> {
    let mut clusters: BTreeMap<String, Vec<(Rank, PathBuf)>> = BTreeMap::new();
    let mut skipped = Vec::new();
    for path in backups_in(folder)? {
        match rank(&path) {
            Ok((id, rank)) => clusters.entry(id).or_default().push((rank, path)),
            Err(error) => skipped.push(error),
        }
    }
    clusters.retain(|id, _| id.starts_with(cluster.unwrap_or_default()));
    if clusters.len() > 1 {
        let described = clusters.iter().map(|(id, backups)| {
            let newest = backups
                .iter()
                .map(|(rank, _)| rank.time)
                .max()
                .unwrap_or_default();
            format!("{id} up to {}", time_text(newest))
        });
        return Err(BackupError::SeveralClusters {
            path: folder.to_owned(),
            clusters: described.collect(),
        });
    }
    let mut backups = clusters.into_values().next().unwrap_or_default();
    backups.sort_unstable();
    while let Some((_, path)) = backups.pop() {
        match Backup::read(&path, &mut |_| {}) {
            Ok(_) => return Ok(Chosen { path, skipped }),
            Err(error) => skipped.push(error),
        }
    }
    Err(BackupError::NoneSound {
        path: folder.to_owned(),
        of_cluster: cluster.map(str::to_owned),
    })
}

fn origin_of(path: &Path) -> Result<Origin, BackupError> {
    Origin::read(File::open(path).map_err(BackupError::io("open", path))?, path)
}

/// The cluster of which a file is a backup. `None`: it is no backup, or cannot be read. Blocks.
pub(super) fn cluster_of(path: &Path) -> Option<ClusterId> {
    let (id, _) = rank(path).ok()?;
    u128::from_str_radix(&id, 16).ok().map(ClusterId)
}

/// The cluster id and the rank. Only a backup of Brama 0.7 must be read for them.
fn rank(path: &Path) -> Result<(String, Rank), BackupError> {
    let origin = origin_of(path)?;
    if let (Some(id), Some(revision)) = (origin.cluster_id, origin.revision) {
        let time = ClusterTime::from_micros(origin.time_us);
        return Ok((id, Rank { revision, time }));
    }
    let backup = Backup::read(path, &mut |_| {})?;
    let machine = backup.state.reader();
    let rank = Rank {
        revision: machine.revision(),
        time: backup.time(),
    };
    Ok((machine.cluster_id().unwrap_or_default().to_string(), rank))
}

/// If the node has no data, and `backup.dir` has backups of a cluster with its name or cannot be
/// listed: that fact, and the commands for both decisions. For people.
pub(crate) async fn found_without_data(config: &Config) -> Option<String> {
    let folder = config.backup.dir.clone()?;
    let (data_dir, name) = (config.node.data_dir.clone(), config.cluster.name.clone());
    let look = move || {
        let count = (!brama_raft::has_cluster(&data_dir)).then(|| count_backups(&folder, &name))?;
        let folder = std::path::absolute(&folder).unwrap_or(folder);
        let folder = folder.display();
        match count {
            Ok(0) => None,
            Ok(count) => Some(format!(
                "the data directory is empty, but {folder} has backups of the cluster {name:?} ({count}), so no empty cluster is \
                 created. Stop one node, run one of these commands with its --config, and start it again. To continue from the \
                 newest backup: `brama restore {folder}`. To begin again with nothing: `brama restore --empty`. If a node still \
                 has its data, see docs/operate/backup.md instead"
            )),
            Err(error) => Some(format!(
                "the data directory is empty, and backup.dir can have backups of an earlier cluster ({error}), so no empty \
                 cluster is created. Let this node read the folder, or correct backup.dir, and start the node again"
            )),
        }
    };
    tokio::task::spawn_blocking(look).await.ok()?
}

/// A regular backup that this process may not read, or cannot read, counts too: it can be sound.
fn count_backups(folder: &Path, cluster_name: &str) -> Result<usize, BackupError> {
    use io::ErrorKind::{NotADirectory, NotFound};
    let paths = match backups_in(folder) {
        Err(BackupError::Io { source, .. }) if matches!(source.kind(), NotFound | NotADirectory) => {
            return Ok(0);
        }
        paths => paths?,
    };
    let is_evidence = |path: &&PathBuf| match origin_of(path) {
        Ok(origin) => origin.cluster_name == cluster_name,
        Err(BackupError::Io { .. } | BackupError::Newer { .. }) => path
            .file_name()
            .is_some_and(|name| name.as_bytes().starts_with(b"brama-")),
        Err(_) => false,
    };
    Ok(paths.iter().filter(is_evidence).count())
}
