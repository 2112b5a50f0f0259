//! Finds the backup that a command should read, and warns if it may be the wrong one.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use brama_core::ClusterTime;
use brama_node::backup::{self, Origin, STANDARD_INPUT};
use clap::Args;

use super::messages::{failed, time_text};
use crate::exit::{CommandError, eprint_line};

/// How a backup is chosen from a folder.
#[derive(Args, Debug)]
pub(super) struct Choice {
    /// In a folder, use only backups of the cluster whose id begins with this
    #[arg(long, value_name = "ID")]
    cluster_id: Option<String>,
}

impl Choice {
    pub(super) fn is_set(&self) -> bool {
        self.cluster_id.is_some()
    }

    /// The newest sound backup if `path` is a folder. Otherwise `path`.
    pub(super) fn resolve(&self, path: &Path) -> Result<PathBuf, CommandError> {
        check_input(path)?;
        if is_standard_input(path) || !path.is_dir() {
            return match self.cluster_id {
                Some(_) => Err(CommandError::usage(
                    "--cluster-id chooses among the backups in a folder: give one",
                )),
                None => Ok(path.to_owned()),
            };
        }
        if backup::is_data_dir(path) {
            return Err(CommandError::usage(format!(
                "{} is a data directory, not a folder of backups",
                path.display()
            ))
            .with_hint("`brama recover` creates a cluster from it"));
        }
        let chosen = backup::newest_sound(path, self.cluster_id.as_deref()).map_err(failed)?;
        for error in &chosen.skipped {
            eprint_line(&format!("warning: skipping a file that can be newer: {error}"));
        }
        Ok(chosen.path)
    }
}

pub(super) fn is_standard_input(path: &Path) -> bool {
    path == Path::new(STANDARD_INPUT)
}

/// Refuses to wait for a backup from the keyboard.
pub(super) fn check_input(path: &Path) -> Result<(), CommandError> {
    match is_standard_input(path) && std::io::stdin().is_terminal() {
        true => Err(CommandError::usage(
            "a backup is not text: give a file, or redirect the input",
        )),
        false => Ok(()),
    }
}

/// Warns if no majority has confirmed the state of a backup.
pub(super) fn warn_without_majority(origin: &Origin) {
    if origin.had_majority == Some(false) {
        eprint_line(&format!(
            "warning: node {} had no majority, or was behind: the backup has the state of {}, and lacks all later changes",
            origin.node_id,
            time_text(ClusterTime::from_micros(origin.time_us))
        ));
    }
}
