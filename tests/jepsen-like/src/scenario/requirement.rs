//! What scenarios need of the machine.

use anyhow::{Context, anyhow, ensure};
use brama_harness::processes::{command, find_binary};
use tempfile::TempDir;

use crate::disk::Disk;
use crate::lossy::LossyMount;

/// What a scenario needs beyond the `brama` binary. `scripts/faults` provides it, or skips the
/// scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// Nothing else.
    Nothing,
    /// Root, for network namespaces.
    Hosts,
    /// Root, for images of file systems.
    Disks,
    /// Both of these.
    DisksAndHosts,
    /// Root and `/dev/fuse`.
    LossyDisks,
    /// These, and network namespaces.
    LossyDisksAndHosts,
    /// Root, for limits of CPU time.
    ControlGroups,
    /// The library libfaketime.
    Libfaketime,
    /// A build of `brama` with failpoints and mutants.
    Failpoints,
    /// The `brama` binary of the previous release.
    OldRelease,
}

impl Requirement {
    /// Tries it out. Disks must lose unsynced data in a power cut, or a run would prove nothing.
    ///
    /// # Errors
    /// What this machine lacks.
    pub fn check(self) -> anyhow::Result<()> {
        let possible = |why: Option<String>| why.map_or(Ok(()), |why| Err(anyhow!(why)));
        let folder = TempDir::new()?;
        let mount = folder.path().join("disk");
        tokio::task::block_in_place(|| match self {
            Self::Nothing | Self::OldRelease => Ok(()),
            Self::Hosts => possible(crate::hosts::are_impossible()),
            Self::Disks => {
                possible(Disk::is_impossible())?;
                Disk::make(&mount.with_extension("image"), &mount, 32)?.proves_itself()
            }
            Self::DisksAndHosts => Self::Hosts.check().and_then(|()| Self::Disks.check()),
            Self::LossyDisks => {
                possible(LossyMount::is_impossible())?;
                LossyMount::new(&mount, 16)?.proves_itself()
            }
            Self::LossyDisksAndHosts => Self::Hosts.check().and_then(|()| Self::LossyDisks.check()),
            Self::ControlGroups => super::starved::can_starve(),
            Self::Libfaketime => crate::nemesis::libfaketime()
                .map(drop)
                .context("libfaketime is not installed (Debian: apt-get install faketime)"),
            Self::Failpoints => {
                let version = command(&find_binary()?).arg("--version").output()?.stdout;
                ensure!(
                    String::from_utf8_lossy(&version).contains("A BUILD FOR FAULT RUNS"),
                    "this `brama` has no failpoints and mutants: scripts/faults builds one with them"
                );
                Ok(())
            }
        })
    }
}
