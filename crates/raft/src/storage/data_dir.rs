//! The data directory of a node: which node it belongs to, and the lock that keeps other processes
//! out.
//!
//! docs/internals/storage.md lists its files.
//!
//! A node must remember its votes and acknowledgements. So an incomplete directory is never treated
//! as a new one: if a file is missing, damaged, or belongs to another node, the node does not
//! start, and the error says what to do.
//!
//! The first start creates an empty log under another name, then `snapshots/`, `identity.json`, and
//! the final name of the log. Each step is durable before the next one begins. So a first start can
//! be interrupted anywhere, and the next one continues it.

mod clock_file;
mod discard;
mod durable_dir;
mod handle;
mod out_of_service;
mod private;
mod restored;
mod stopped;

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use brama_core::command::ClusterId;

pub use self::discard::{discard, has_cluster, is_data_dir};
pub(crate) use self::handle::{DataDirHandle, WriteError};
pub use self::restored::{NewDataDir, OldMember, RestorePlan};
pub use self::stopped::StoppedNode;
use crate::storage::log_store::{self, LogIdentity, errors::LogError};
use crate::types::Incarnation;

/// Version of the directory's layout.
pub(crate) const FORMAT_VERSION: u32 = 1;

/// An open data directory. It is locked for other processes until this is dropped.
pub(crate) struct DataDir {
    path: PathBuf,
    identity: Mutex<Identity>,
    /// The operating system releases the lock with the descriptor, also when the process is killed.
    _lock: File,
}

/// Which node and cluster the data belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) node_id: u64,
    /// Random for each directory. It distinguishes a node that lost its data from the earlier one.
    pub(crate) incarnation: Incarnation,
    /// The log in this directory. A log of another directory is rejected.
    pub(crate) log: LogIdentity,
    /// The name in the configuration.
    pub(crate) cluster_name: String,
    /// `None` until the node belongs to a cluster.
    pub(crate) cluster_id: Option<ClusterId>,
}

/// Why a data directory cannot be used. Each message says what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DataDirError {
    /// Another process uses it.
    #[error("{} is in use by another process: stop that one, or give this node a directory of its own", .path.display())]
    Locked {
        /// The directory.
        path: PathBuf,
    },
    /// It belongs to another node.
    #[error("{} belongs to node {found}, but this is node {configured}: correct the node id or the data directory", .path.display())]
    OtherNode {
        /// The directory.
        path: PathBuf,
        /// The node that it belongs to.
        found: u64,
        /// The node in the configuration.
        configured: u64,
    },
    /// It belongs to a cluster with another name.
    #[error(
        "{} belongs to cluster {found:?}, but this node is configured for {configured:?}: correct the cluster name or the data directory",
        .path.display()
    )]
    OtherClusterName {
        /// The directory.
        path: PathBuf,
        /// The cluster that it belongs to.
        found: String,
        /// The cluster in the configuration.
        configured: String,
    },
    /// It belongs to a cluster with another id.
    #[error(
        "{} belongs to cluster {found}, but the node should join cluster {asked}: correct the addresses of the other nodes, \
         or join with a new data directory and a new node id",
        .path.display()
    )]
    OtherCluster {
        /// The directory.
        path: PathBuf,
        /// The cluster that it belongs to.
        found: ClusterId,
        /// The cluster that the node should join.
        asked: ClusterId,
    },
    /// A newer version of this program wrote it.
    #[error("{} has format {found}, but this version reads at most {FORMAT_VERSION}: start the newer version again", .path.display())]
    NewerFormat {
        /// The file with the version.
        path: PathBuf,
        /// The version.
        found: u32,
    },
    /// `identity.json` is damaged.
    #[error("{} is damaged ({what}): restore it from a copy, or {ADVICE}", .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What was found.
        what: String,
    },
    /// `clock.json` is damaged.
    #[error("{} is damaged ({what}): if this machine's wall clock is right, remove that file, and the node uses the clock; otherwise \
         restore the file from a copy", .path.display())]
    DamagedClock {
        /// The file.
        path: PathBuf,
        /// What was found.
        what: String,
    },
    /// A file or folder of every data directory is missing.
    #[error("{} is missing, although the directory was in use: {ADVICE}", .path.display())]
    Missing {
        /// The file or folder.
        path: PathBuf,
    },
    /// The directory contains data, but no identity.
    #[error("{} is missing, but {} is there: restore the file from a copy, or {ADVICE}", .identity.display(), .found.display())]
    Unidentified {
        /// The missing file.
        identity: PathBuf,
        /// The data.
        found: PathBuf,
    },
    /// The node took itself out of service. This directory must not be used again.
    #[error("{} says that this data must not be used any more: {why}. Remove the node from the cluster, if it is still a member \
         (`brama cluster remove`), then {ADVICE}", .path.display())]
    OutOfService {
        /// The file that says so.
        path: PathBuf,
        /// The reason.
        why: String,
    },
    /// A restore needs an empty directory.
    #[error("{} already has data ({}): move it away, or set another node.data_dir", .path.display(), .found.display())]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// The name of one of its files.
        found: PathBuf,
    },
    /// A restore was interrupted.
    #[error("{} has a part of a restored state: empty the directory, and run `brama restore` or `brama recover` again", .path.display())]
    RestoreUnfinished {
        /// The directory.
        path: PathBuf,
    },
    /// The restored state cannot be read.
    #[error("cannot read {}: {source}. Empty the directory, and run `brama restore` or `brama recover` again", .path.display())]
    DamagedRestore {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: brama_core::format::snapshot::SnapshotError,
    },
    /// There is no state to read.
    #[error("{} has no data of a cluster: give the node.data_dir of a node that was a member", .path.display())]
    NoState {
        /// The directory.
        path: PathBuf,
    },
    /// The operating system returned an error.
    #[error("could not {action} {}: {source}", .path.display())]
    Io {
        /// The action that failed.
        action: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The error of the system.
        #[source]
        source: io::Error,
    },
    /// An empty log could not be created.
    #[error(transparent)]
    Log(#[from] LogError),
}

/// What to do with a directory that must not be used again.
pub(crate) const ADVICE: &str = "move the whole data directory away and join the cluster again under a new node id \
     (the old id must not come back without its data: it could vote twice)";

impl DataDir {
    /// Opens the directory of this node, or creates it if it does not exist. Blocks.
    ///
    /// # Errors
    /// When it belongs to another node or cluster, is in use, or is incomplete.
    pub(crate) fn open(path: &Path, node_id: u64, cluster_name: &str) -> Result<Self, DataDirError> {
        durable_dir::create(path, sync_folder)?;
        let lock = lock(path)?;
        out_of_service::check(path)?;
        restored::check_finished(path)?;
        let identity = match read_identity(&path.join(IDENTITY_FILE))? {
            Some(identity) => {
                check_owner(path, &identity, node_id, cluster_name)?;
                identity
            }
            None => create(path, node_id, cluster_name)?,
        };
        complete(path)?;
        private::exclude_others(path);
        Ok(Self {
            path: path.to_path_buf(),
            identity: Mutex::new(identity),
            _lock: lock,
        })
    }

    pub(crate) fn identity(&self) -> Identity {
        self.identity.lock().clone()
    }

    pub(crate) fn log_path(&self) -> PathBuf {
        self.path.join(LOG_FOLDER)
    }

    pub(crate) fn snapshots_path(&self) -> PathBuf {
        self.path.join(SNAPSHOTS_FOLDER)
    }

    /// Stores, durably, that the node belongs to this cluster. Blocks.
    ///
    /// # Errors
    /// When the node belongs to another cluster.
    pub(crate) fn adopt_cluster(&self, cluster: ClusterId) -> Result<(), DataDirError> {
        let mut identity = self.identity.lock();
        match identity.cluster_id {
            Some(found) if found == cluster => Ok(()),
            Some(found) => Err(DataDirError::OtherCluster {
                path: self.path.clone(),
                found,
                asked: cluster,
            }),
            None => {
                let adopted = Identity {
                    cluster_id: Some(cluster),
                    ..identity.clone()
                };
                write_identity(&self.path, &adopted)?;
                *identity = adopted;
                Ok(())
            }
        }
    }

    /// The stored difference between cluster time and the wall clock, in microseconds. `None` if
    /// none was stored yet. Blocks.
    ///
    /// # Errors
    /// When the file is damaged, or cannot be read.
    pub(crate) fn ahead_of_wall_us(&self) -> Result<Option<i64>, DataDirError> {
        clock_file::read(&self.path, self.identity().incarnation)
    }

    /// Stores that difference durably. Blocks.
    ///
    /// # Errors
    /// When it cannot be written.
    pub(crate) fn note_ahead_of_wall_us(&self, ahead_us: i64) -> Result<(), DataDirError> {
        clock_file::write(&self.path, self.identity().incarnation, ahead_us)
    }

    /// Stores, durably, that this directory must never be used again, and why. It cannot be opened
    /// from then on. Blocks.
    ///
    /// # Errors
    /// When that cannot be written.
    pub(crate) fn take_out_of_service(&self, why: &str) -> Result<(), DataDirError> {
        out_of_service::write(&self.path, why)
    }
}

fn lock(path: &Path) -> Result<File, DataDirError> {
    let file_path = path.join(LOCK_FILE);
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&file_path);
    let file = file.map_err(failed("open", &file_path))?;
    check_locked(path, file.try_lock())?;
    Ok(file)
}

fn check_locked(path: &Path, attempt: Result<(), fs::TryLockError>) -> Result<(), DataDirError> {
    match attempt {
        Ok(()) => Ok(()),
        Err(fs::TryLockError::WouldBlock) => Err(DataDirError::Locked {
            path: path.to_path_buf(),
        }),
        Err(fs::TryLockError::Error(source)) => Err(failed("lock", &path.join(LOCK_FILE))(source)),
    }
}

fn check_owner(path: &Path, found: &Identity, node_id: u64, cluster_name: &str) -> Result<(), DataDirError> {
    let path = path.to_path_buf();
    if found.node_id != node_id {
        return Err(DataDirError::OtherNode {
            path,
            found: found.node_id,
            configured: node_id,
        });
    }
    if found.cluster_name != cluster_name {
        let (found, configured) = (found.cluster_name.clone(), cluster_name.to_owned());
        return Err(DataDirError::OtherClusterName {
            path,
            found,
            configured,
        });
    }
    Ok(())
}

/// The first start, up to the identity.
fn create(path: &Path, node_id: u64, cluster_name: &str) -> Result<Identity, DataDirError> {
    let (log, snapshots) = (path.join(LOG_FOLDER), path.join(SNAPSHOTS_FOLDER));
    let unidentified = |found| DataDirError::Unidentified {
        identity: path.join(IDENTITY_FILE),
        found,
    };
    if exists(&log)? {
        return Err(unidentified(log));
    }
    if exists(&snapshots)? {
        let mut files = fs::read_dir(&snapshots).map_err(failed("list", &snapshots))?;
        if files.next().is_some() {
            return Err(unidentified(snapshots));
        }
    }
    let new_log = path.join(NEW_LOG_FOLDER);
    if exists(&new_log)? {
        // Left by an interrupted first start. No node has used it.
        fs::remove_dir_all(&new_log).map_err(failed("remove", &new_log))?;
    }
    let log = log_store::create(&new_log)?;
    fs::create_dir_all(&snapshots).map_err(failed("create", &snapshots))?;
    sync_folder(path)?;
    let incarnation = Incarnation(rand::random());
    let identity = Identity {
        node_id,
        incarnation,
        log,
        cluster_name: cluster_name.to_owned(),
        cluster_id: None,
    };
    write_identity(path, &identity)?;
    Ok(identity)
}

/// The rest of the first start. On each start it checks that nothing is missing.
fn complete(path: &Path) -> Result<(), DataDirError> {
    let (log, new_log, snapshots) = (
        path.join(LOG_FOLDER),
        path.join(NEW_LOG_FOLDER),
        path.join(SNAPSHOTS_FOLDER),
    );
    if !exists(&log)? {
        if !exists(&new_log)? {
            return Err(DataDirError::Missing { path: log });
        }
        fs::rename(&new_log, &log).map_err(failed("rename", &new_log))?;
    }
    // The process that renamed a file may have been killed before it could sync the folder.
    sync_folder(path)?;
    if exists(&snapshots)? {
        Ok(())
    } else {
        Err(DataDirError::Missing { path: snapshots })
    }
}

/// `identity.json`. Numbers of 128 bits are hexadecimal strings, which every JSON reader can read.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityFile {
    format_version: u32,
    node_id: u64,
    incarnation: String,
    log: String,
    cluster_name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster_id: Option<String>,
    checksum: String,
}

/// Read first, while the version of the file is unknown.
#[derive(Deserialize)]
struct AnyVersion {
    format_version: u32,
}

impl IdentityFile {
    fn expected_checksum(&self) -> String {
        let cluster = self.cluster_id.as_deref().unwrap_or("none");
        let Self {
            format_version,
            node_id,
            incarnation,
            log,
            cluster_name,
            ..
        } = self;
        let text = format!("{format_version}\n{node_id}\n{incarnation}\n{log}\n{cluster}\n{cluster_name}");
        format!("{:016x}", xxh3_64(text.as_bytes()))
    }
}

fn read_identity(path: &Path) -> Result<Option<Identity>, DataDirError> {
    let damaged = |what: String| DataDirError::Damaged {
        path: path.to_path_buf(),
        what,
    };
    let Some(text) = read_short(path)? else {
        return Ok(None);
    };
    let any: AnyVersion = serde_json::from_slice(&text).map_err(|e| damaged(e.to_string()))?;
    if any.format_version > FORMAT_VERSION {
        return Err(DataDirError::NewerFormat {
            path: path.to_path_buf(),
            found: any.format_version,
        });
    }
    let stored: IdentityFile = serde_json::from_slice(&text).map_err(|e| damaged(e.to_string()))?;
    if stored.checksum != stored.expected_checksum() {
        return Err(damaged("its checksum does not match: was it edited?".into()));
    }
    let number = |text: &str| u128::from_str_radix(text, 16).map_err(|e| damaged(format!("{text:?}: {e}")));
    Ok(Some(Identity {
        node_id: stored.node_id,
        incarnation: Incarnation(number(&stored.incarnation)?),
        log: number(&stored.log)?.to_be_bytes(),
        cluster_id: stored
            .cluster_id
            .as_deref()
            .map(number)
            .transpose()?
            .map(ClusterId),
        cluster_name: stored.cluster_name,
    }))
}

fn write_identity(folder: &Path, identity: &Identity) -> Result<(), DataDirError> {
    let mut stored = IdentityFile {
        format_version: FORMAT_VERSION,
        node_id: identity.node_id,
        incarnation: identity.incarnation.to_string(),
        log: hex::encode(identity.log),
        cluster_name: identity.cluster_name.clone(),
        cluster_id: identity.cluster_id.map(|id| id.to_string()),
        checksum: String::new(),
    };
    stored.checksum = stored.expected_checksum();
    write_json(folder, IDENTITY_FILE, &stored)
}

/// Writes a file durably and atomically, through a temporary one.
fn write_whole(folder: &Path, name: &str, text: &[u8]) -> Result<(), DataDirError> {
    let (path, draft) = (folder.join(name), folder.join(format!("{name}.new")));
    let mut file = File::create(&draft).map_err(failed("create", &draft))?;
    file.write_all(text)
        .and_then(|()| file.sync_all())
        .map_err(failed("write", &draft))?;
    fs::rename(&draft, &path).map_err(failed("rename", &draft))?;
    sync_folder(folder)
}

fn write_json(folder: &Path, name: &str, value: &impl Serialize) -> Result<(), DataDirError> {
    let json = serde_json::to_vec_pretty(value).map_err(|e| failed("write", &folder.join(name))(e.into()));
    let mut text = json?;
    text.push(b'\n');
    write_whole(folder, name, &text)
}

/// The content of a small file. `None` if it does not exist.
fn read_short(path: &Path) -> Result<Option<Vec<u8>>, DataDirError> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed("open", path)(error)),
    };
    let mut text = Vec::new();
    file.take(MAX_FILE_BYTES)
        .read_to_end(&mut text)
        .map_err(failed("read", path))?;
    Ok(Some(text))
}

fn exists(path: &Path) -> Result<bool, DataDirError> {
    path.try_exists().map_err(failed("access", path))
}

fn sync_folder(path: &Path) -> Result<(), DataDirError> {
    File::open(path)
        .and_then(|folder| folder.sync_all())
        .map_err(failed("sync", path))
}

fn failed(action: &'static str, path: &Path) -> impl Fn(io::Error) -> DataDirError {
    move |source| DataDirError::Io {
        action,
        path: path.to_path_buf(),
        source,
    }
}

const IDENTITY_FILE: &str = "identity.json";
const LOCK_FILE: &str = "lock";
const LOG_FOLDER: &str = "log";
/// A new file system has it.
const LOST_AND_FOUND: &str = "lost+found";
const NEW_LOG_FOLDER: &str = "log.new";
const SNAPSHOTS_FOLDER: &str = "snapshots";
/// Our files are smaller. More bytes are not read.
const MAX_FILE_BYTES: u64 = 64 * 1024;

#[cfg(test)]
mod tests;
