//! The resources that processes use. A process that has ended counts as zero.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use procfs::process::{Process, Status};

/// The unit in which file systems report the size of a file.
const BLOCK_BYTES: u64 = 512;

/// The CPU time of these processes in user and kernel mode.
pub fn cpu_time(pids: &[u32]) -> Duration {
    let stats = pids.iter().filter_map(|pid| process(*pid)?.stat().ok());
    let ticks: u64 = stats.map(|stat| stat.utime + stat.stime).sum();
    Duration::from_millis(ticks * 1000 / procfs::ticks_per_second())
}

/// The resident memory of each process, in bytes.
pub fn resident_bytes(pids: &[u32]) -> Vec<u64> {
    bytes(pids, |status| status.vmrss)
}

/// The resident heap and stacks of a process, in bytes; 0 if it has ended. It leaves out the
/// pages of the executable, which the kernel loads and evicts at any time.
pub fn anonymous_bytes(pid: u32) -> u64 {
    bytes(&[pid], |status| status.rssanon)[0]
}

/// The peak resident memory of each process, in bytes.
pub fn peak_bytes(pids: &[u32]) -> Vec<u64> {
    bytes(pids, |status| status.vmhwm)
}

/// The number of open file descriptors; `None` if the process has ended.
pub fn descriptors(pid: u32) -> Option<usize> {
    process(pid)?.fd_count().ok()
}

/// The number of threads; `None` if the process has ended.
pub fn threads(pid: u32) -> Option<u64> {
    Some(process(pid)?.status().ok()?.threads)
}

/// Whether the kernel has stopped the process, as after SIGSTOP.
pub fn is_paused(pid: u32) -> bool {
    process(pid).is_some_and(|process| process.stat().is_ok_and(|stat| stat.state == 'T'))
}

/// The disk space that a folder uses, in bytes. Files that disappear meanwhile count as zero.
pub fn disk_bytes(folder: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else {
        return 0;
    };
    let bytes = entries
        .filter_map(Result::ok)
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => disk_bytes(&entry.path()),
            Ok(metadata) => metadata.blocks() * BLOCK_BYTES,
            Err(_) => 0,
        });
    bytes.sum()
}

fn bytes(pids: &[u32], kib: fn(Status) -> Option<u64>) -> Vec<u64> {
    let kib = |pid| kib(process(pid)?.status().ok()?);
    pids.iter().map(|pid| kib(*pid).unwrap_or(0) * 1024).collect()
}

fn process(pid: u32) -> Option<Process> {
    Process::new(pid.try_into().ok()?).ok()
}
