//! `[backup]`: regular backups.

use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;

use super::raw::RawDuration;
use super::validate::Validator;
use super::{ConfigError, HistoryConfig};

/// `[backup]`: regular backups of this node.
#[derive(Clone, Debug)]
pub struct BackupConfig {
    /// Their folder. `None`: the node writes none.
    pub dir: Option<PathBuf>,
    /// The time between two backups.
    pub every: Duration,
    /// The number of backups that are kept.
    pub keep: u32,
    /// Whether they include the history.
    pub history: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawBackup {
    dir: Option<PathBuf>,
    every: Option<RawDuration>,
    keep: Option<u32>,
    history: Option<bool>,
}

impl Validator<'_> {
    pub(super) fn backup(
        &self,
        raw: RawBackup,
        history: &HistoryConfig,
    ) -> Result<BackupConfig, ConfigError> {
        if raw.dir.is_none() && (raw.every.is_some() || raw.keep.is_some() || raw.history.is_some()) {
            return Err(self.invalid("backup.dir", "is missing: without it, the node writes no backups"));
        }
        let config = BackupConfig {
            dir: raw.dir,
            every: raw
                .every
                .map_or(Duration::from_secs(3600), |RawDuration(every)| every),
            keep: raw.keep.unwrap_or(24),
            history: raw.history.unwrap_or(false),
        };
        if config.dir.as_ref().is_some_and(|dir| dir.as_os_str().is_empty()) {
            return Err(self.invalid("backup.dir", "must not be empty"));
        }
        if !(Duration::from_secs(1)..=Duration::from_secs(30 * 24 * 3600)).contains(&config.every) {
            return Err(self.invalid("backup.every", "must be between 1s and 30days"));
        }
        if config.keep == 0 {
            return Err(self.invalid("backup.keep", "must be at least 1"));
        }
        if config.history && history.keep.is_none() {
            return Err(self.invalid("backup.history", "is true, but history.keep is \"off\""));
        }
        Ok(config)
    }
}
