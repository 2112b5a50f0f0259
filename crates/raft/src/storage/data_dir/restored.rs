//! `restored.state`: the state with which a node creates its cluster, instead of an empty one.
//!
//! A restore creates the file under another name first, and renames it last. A node does not start
//! while that name exists, so an interrupted restore never creates an empty cluster. The node
//! removes the file when the state is in a snapshot: see `membership::bootstrap`.

use std::fs::{self, File};
use std::io::{BufReader, BufWriter, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use brama_core::ClusterTime;
use brama_core::command::ClusterId;
use brama_core::format::snapshot::Frozen;

use super::{
    DataDir, DataDirError, Identity, LOCK_FILE, LOST_AND_FOUND, complete, create, discard, durable_dir,
    exists, failed, has_cluster, is_data_dir, lock, private, read_short, sync_folder, write_identity,
    write_json,
};

const FILE: &str = "restored.state";
const DRAFT: &str = "restored.state.new";
const PLAN_FILE: &str = "restored.json";
const BUFFER_BYTES: usize = 1024 * 1024;

/// A member of the cluster that a restored state is from. Backups store it as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldMember {
    /// The member's node id.
    pub id: u64,
    /// The member's address for other nodes, `host:port`.
    pub peer_address: String,
    /// False for a learner.
    pub is_voter: bool,
}

/// What a node needs to know about a restored state when it creates the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePlan {
    /// The text of the event in the audit.
    pub reason: String,
    /// Up to when the state is complete, in microseconds since 1970. `None`: it is a new one.
    pub lost_after_us: Option<u64>,
    /// The number of its feature level.
    pub feature_level: u32,
    /// The members of its cluster. Empty if they are unknown.
    pub members: Vec<OldMember>,
}

/// The data directory of the first node of a restored cluster. If it is dropped before
/// [`NewDataDir::finish`], it is empty again. All methods block.
#[derive(Debug)]
pub struct NewDataDir {
    path: PathBuf,
    cluster: ClusterId,
    is_finished: bool,
    _lock: File,
}

impl NewDataDir {
    /// Creates the directory if necessary, and chooses a new cluster id. The directory of a stopped
    /// node that has never belonged to a cluster counts as empty.
    ///
    /// # Errors
    /// When the directory is not empty, or cannot be written.
    pub fn create(path: &Path, node_id: u64, cluster_name: &str) -> Result<Self, DataDirError> {
        durable_dir::create(path, sync_folder)?;
        if is_data_dir(path) && !has_cluster(path) {
            let _lock = lock(path)?;
            if !has_cluster(path) {
                discard::remove_content(path)?;
            }
        }
        // Before the lock, which is a file. After it, because another process may have been faster.
        check_empty(path)?;
        let lock = lock(path)?;
        check_empty(path)?;
        let new = Self {
            path: path.to_owned(),
            cluster: ClusterId(rand::random()),
            is_finished: false,
            _lock: lock,
        };
        let draft = path.join(DRAFT);
        File::create(&draft).map_err(failed("create", &draft))?;
        sync_folder(path)?;
        let identity = Identity {
            cluster_id: Some(new.cluster),
            ..create(path, node_id, cluster_name)?
        };
        write_identity(path, &identity)?;
        complete(path)?;
        private::exclude_others(path);
        Ok(new)
    }

    /// The id of the new cluster.
    pub fn cluster_id(&self) -> ClusterId {
        self.cluster
    }

    /// Stores the state durably. A node can start with the directory then. `now`: the wall clock.
    ///
    /// # Errors
    /// When the state cannot be written.
    pub fn finish(mut self, state: Frozen, plan: &RestorePlan, now: ClusterTime) -> Result<(), DataDirError> {
        write_json(&self.path, PLAN_FILE, plan)?;
        let (state, draft) = (state.restored(self.cluster, now), self.path.join(DRAFT));
        let write = || {
            let mut out = BufWriter::with_capacity(BUFFER_BYTES, File::create(&draft)?);
            state.write_to(&mut out)?;
            out.flush()?;
            out.get_ref().sync_all()
        };
        write().map_err(failed("write", &draft))?;
        fs::rename(&draft, self.path.join(FILE)).map_err(failed("rename", &draft))?;
        sync_folder(&self.path)?;
        self.is_finished = true;
        Ok(())
    }
}

impl Drop for NewDataDir {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }
        let mut paths = content(&self.path).unwrap_or_default();
        paths.push(self.path.join(LOCK_FILE));
        paths.sort_by_key(|path| path.ends_with(DRAFT) || path.ends_with(FILE));
        // The draft is last. After an error it stays, and keeps a node from starting.
        let _ = paths.into_iter().try_for_each(|path| match path.is_dir() {
            true => fs::remove_dir_all(path),
            false => fs::remove_file(path),
        });
    }
}

impl DataDir {
    /// Whether a restored state waits for its cluster. Blocks.
    pub(crate) fn is_restored(&self) -> Result<bool, DataDirError> {
        exists(&self.path.join(FILE))
    }

    /// Reads that state. Blocks.
    pub(crate) fn restored_state(&self) -> Result<Option<Frozen>, DataDirError> {
        read(&self.path)
    }

    /// Reads where that state is from. Blocks.
    pub(crate) fn restore_plan(&self) -> Result<RestorePlan, DataDirError> {
        let path = self.path.join(PLAN_FILE);
        if let Some(json) = read_short(&path)? {
            return serde_json::from_slice(&json).map_err(|error| failed("read", &path)(error.into()));
        }
        // Brama 0.7 has restored the state.
        let state = self.restored_state()?.map(|state| state.reader());
        Ok(RestorePlan {
            reason: "restored from an earlier state".to_owned(),
            lost_after_us: state.as_ref().map(|state| state.time().as_micros()),
            feature_level: state.map_or(1, |state| state.feature_level().number()),
            members: Vec::new(),
        })
    }

    /// Removes that state. Call when a snapshot has it. Blocks.
    pub(crate) fn remove_restored_state(&self) -> Result<(), DataDirError> {
        let path = self.path.join(FILE);
        fs::remove_file(&path).map_err(failed("remove", &path))?;
        // Without the state, nothing reads the plan.
        let _ = fs::remove_file(self.path.join(PLAN_FILE));
        Ok(())
    }
}

pub(super) fn read(folder: &Path) -> Result<Option<Frozen>, DataDirError> {
    let path = folder.join(FILE);
    let file = match File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file.map_err(failed("open", &path))?,
    };
    let state = Frozen::read_from(&mut BufReader::with_capacity(BUFFER_BYTES, file));
    state
        .map(Some)
        .map_err(|source| DataDirError::DamagedRestore { path, source })
}

pub(super) fn check_finished(folder: &Path) -> Result<(), DataDirError> {
    match exists(&folder.join(DRAFT))? {
        true => Err(DataDirError::RestoreUnfinished {
            path: folder.to_owned(),
        }),
        false => Ok(()),
    }
}

fn check_empty(folder: &Path) -> Result<(), DataDirError> {
    check_finished(folder)?;
    match content(folder)?.iter().min().and_then(|path| path.file_name()) {
        Some(found) => Err(DataDirError::NotEmpty {
            path: folder.to_owned(),
            found: found.into(),
        }),
        None => Ok(()),
    }
}

/// The files and folders that are data.
fn content(folder: &Path) -> Result<Vec<PathBuf>, DataDirError> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed("list", folder))? {
        let path = entry.map_err(failed("list", folder))?.path();
        if !path.ends_with(LOCK_FILE) && !path.ends_with(LOST_AND_FOUND) {
            paths.push(path);
        }
    }
    Ok(paths)
}
