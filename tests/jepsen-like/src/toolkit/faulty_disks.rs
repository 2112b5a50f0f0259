//! A fault of the lossy disks of several nodes at once.

use super::*;
use crate::lossy::LossyDisk;

/// Dropping this ends the fault, so that no process is left waiting for its disk.
pub(crate) struct FaultyDisks {
    /// Each with its hits before the fault.
    disks: Vec<(LossyDisk, u64)>,
}

impl FaultyDisks {
    /// The lossy disks of these nodes, if they have any. They have no fault yet.
    pub(crate) fn of(cluster: &TestCluster, positions: &[usize]) -> Self {
        let all = cluster.processes.lossy_disks();
        let disks = positions.iter().filter_map(|position| all.get(*position));
        Self {
            disks: disks.map(|disk| (disk.clone(), hits(disk))).collect(),
        }
    }

    pub(crate) fn each(&self, cause: impl Fn(&LossyDisk)) {
        self.disks.iter().for_each(|(disk, _)| cause(disk));
    }

    /// Lets each sync wait for the end of the fault.
    pub(crate) fn hang(&self) {
        self.each(|disk| disk.slow_fsync(Duration::from_secs(3600)));
    }

    /// The number of requests that the fault has refused or delayed, on the disk with the fewest.
    pub(crate) fn fewest_hits(&self) -> u64 {
        let each = self.disks.iter().map(|(disk, before)| hits(disk) - before);
        each.min().unwrap_or(0)
    }
}

impl Drop for FaultyDisks {
    fn drop(&mut self) {
        self.each(LossyDisk::heal);
    }
}

fn hits(disk: &LossyDisk) -> u64 {
    let counts = disk.counts();
    counts.refused + counts.slowed
}
