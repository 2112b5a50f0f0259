//! Writes backups regularly, and keeps the newest ones.
//!
//! The names begin with the cluster and the node. So nodes can share a folder, and a new cluster
//! never deletes the backups of an earlier one.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::time::Instant;

use brama_raft::Replica;

use crate::background;
use crate::backup::folder::EXTENSION;
use crate::backup::{BackupError, Draft, Source, draft};
use crate::config::BackupConfig;

/// The longest pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The regular backups of this node.
pub(crate) struct Schedule {
    config: BackupConfig,
    /// Seconds since 1970.
    last_success: AtomicU64,
    failures: AtomicU64,
    /// The error of the last attempt, if it has failed.
    problem: Mutex<Option<String>>,
}

impl Schedule {
    pub(crate) fn new(config: &BackupConfig) -> Arc<Self> {
        let schedule = Self {
            config: config.clone(),
            last_success: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            problem: Mutex::default(),
        };
        if config.dir.is_some() {
            schedule.succeeded_at(SystemTime::now());
        }
        Arc::new(schedule)
    }

    /// Zero without regular backups.
    pub(crate) fn interval(&self) -> Duration {
        self.config
            .dir
            .as_ref()
            .map_or(Duration::ZERO, |_| self.config.every)
    }

    /// The time of the newest backup, or else of the start, in seconds since 1970.
    pub(crate) fn last_success(&self) -> u64 {
        self.last_success.load(Relaxed)
    }

    pub(crate) fn failures(&self) -> u64 {
        self.failures.load(Relaxed)
    }

    /// Why the last attempt has failed. `None` after a success.
    pub(crate) fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    fn succeeded_at(&self, time: SystemTime) {
        let since_1970 = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        self.last_success.store(since_1970.as_secs(), Relaxed);
    }

    /// Runs until it is dropped. A restart neither delays a backup nor causes another one.
    pub(crate) async fn run(self: Arc<Self>, replica: Replica, source: Source) {
        let Some(dir) = self.config.dir.clone() else {
            return;
        };
        let cluster = loop {
            match replica.read(|machine| machine.cluster_id()) {
                Some(cluster) => break cluster.to_string(),
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        };
        let folder = Folder {
            dir,
            prefix: format!("brama-{cluster:.8}-node{}-", replica.node_id()),
        };
        let (listed, every) = (folder.clone(), self.config.every);
        if let Ok(Ok(Some(newest))) = background::run(move || listed.newest_time()).await {
            self.succeeded_at(newest);
            tokio::time::sleep(every.saturating_sub(newest.elapsed().unwrap_or(every))).await;
        }
        loop {
            let began = Instant::now();
            let written = self.write(&replica, &source, folder.clone()).await;
            *self.problem.lock() = written.as_ref().err().map(ToString::to_string);
            let pause = match written {
                Ok(path) => {
                    self.succeeded_at(SystemTime::now());
                    tracing::info!(path = %path.display(), took = ?began.elapsed(), "wrote a backup");
                    every
                }
                Err(error) => {
                    self.failures.fetch_add(1, Relaxed);
                    tracing::warn!(%error, "the regular backup has failed, and is tried again");
                    every.min(RETRY_PAUSE)
                }
            };
            tokio::time::sleep_until(began + pause).await;
        }
    }

    async fn write(&self, replica: &Replica, source: &Source, folder: Folder) -> Result<PathBuf, Failure> {
        // Without a majority the state may be old, and a new file would hide that.
        let asked_at = Instant::now();
        replica.linearize(asked_at + LEADER_TIMEOUT).await?;
        let message = |status: tonic::Status| status.message().to_owned();
        let mut chunks = source
            .begin(self.config.history, Some(asked_at))
            .map_err(message)?;
        let prepared = folder.clone();
        let (path, mut draft) = background::run(move || prepared.begin()).await??;
        while let Some(chunk) = chunks.next().await {
            let data = chunk.map_err(message)?.data;
            let written = tokio::task::spawn_blocking(move || draft.write_all(&data).map(|()| draft));
            draft = written.await?.map_err(BackupError::io("write", &path))?;
        }
        let keep = self.config.keep as usize;
        background::run(move || {
            draft.publish()?;
            folder
                .remove_older(&path, keep)
                .map_err(BackupError::io("remove old backups in", &folder.dir))?;
            Ok(path)
        })
        .await?
    }
}

/// The backups of this node in a folder. All methods block.
#[derive(Clone)]
struct Folder {
    dir: PathBuf,
    prefix: String,
}

impl Folder {
    /// Sorted by name, so the oldest is first.
    fn files(&self, suffix: &str) -> io::Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let name = entry.file_name();
            if name
                .to_str()
                .is_some_and(|name| name.starts_with(&self.prefix) && name.ends_with(suffix))
            {
                paths.push(entry.path());
            }
        }
        paths.sort_unstable();
        Ok(paths)
    }

    fn newest_time(&self) -> io::Result<Option<SystemTime>> {
        let newest = self.files(EXTENSION)?.pop();
        newest.map(|path| path.metadata()?.modified()).transpose()
    }

    /// Also removes the drafts of killed processes.
    fn begin(&self) -> Result<(PathBuf, Draft), BackupError> {
        let prepare = || {
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&self.dir)?;
            self.files(draft::SUFFIX)?.iter().try_for_each(fs::remove_file)
        };
        prepare().map_err(BackupError::io("use the folder", &self.dir))?;
        let time = humantime::format_rfc3339_seconds(SystemTime::now())
            .to_string()
            .replace(['-', ':'], "");
        let path = self.dir.join(format!("{}{time}{EXTENSION}", self.prefix));
        Draft::beside(&path).map(|draft| (path, draft))
    }

    /// `newest` stays, also if the wall clock has jumped back.
    fn remove_older(&self, newest: &Path, keep: usize) -> io::Result<()> {
        let files = self.files(EXTENSION)?;
        let others = files.iter().rev().filter(|path| *path != newest);
        others.skip(keep.saturating_sub(1)).try_for_each(fs::remove_file)
    }
}
