//! Starts clusters for tests, in one of two ways:
//!
//! - [`in_process::Cluster`]: nodes in the process of the test. A test can read their state, and
//!   break the connections of their clients.
//! - [`processes::Cluster`]: processes of the `brama` binary. A test can read their logs and exit
//!   codes, and kill them.
//!
//! Both use free ports, write a configuration file for each node, wait until the cluster is ready,
//! and end all nodes when the test ends or panics. The data is temporary.
//!
//! By default, a cluster has no election after the first: see [`spec::ElectionTimeout`].
//!
//! The fault suite (`tests/jepsen-like`) has its own cluster, with disks and network namespaces. It
//! consists of the same parts: [`ports`], [`spec`] and [`processes::Node`].
//!
//! Crates of the workspace name this crate in `[dev-dependencies]` with a path and no version, so
//! that `cargo package` leaves it out. Otherwise, `brama-node` could not be published before this
//! crate, which depends on it.

pub mod certificates;
pub mod closed_pipe;
pub mod findings;
pub mod in_process;
pub mod link;
pub mod metrics;
pub mod ports;
#[cfg(target_os = "linux")]
pub mod process_stats;
pub mod processes;
pub mod rpc;
pub mod size;
pub mod spec;
pub mod speed;

use std::fs::OpenOptions;
use std::io::Write;
use std::time::Duration;

/// The timeout for what takes milliseconds, or at most a few seconds, on an idle machine. It is
/// shorter than [`spec::ElectionTimeout::Long`], so no test passes by waiting for that election.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// The result of `future`. Panics if it is not ready within [`TIMEOUT`]. `what` describes it.
pub async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future)
        .await
        .unwrap_or_else(|_| panic!("timeout after {TIMEOUT:?}: {what}"))
}

/// Records that the current test checks nothing, or less than it could, because of `reason`.
///
/// Cargo hides the output of a test that passes. So this also appends the line `NAME<TAB>REASON` to
/// the file `$BRAMA_SKIPPED`, which `scripts/test` prints at its end. Call it on the thread of the
/// test, which has its name. Panics if the file cannot be written.
pub fn skip(reason: &str) {
    let line = format!(
        "{}\t{reason}\n",
        std::thread::current().name().unwrap_or("a test")
    );
    eprint!("SKIPPED: {line}");
    if let Some(path) = std::env::var_os("BRAMA_SKIPPED") {
        let file = OpenOptions::new().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(line.as_bytes()))
            .expect("$BRAMA_SKIPPED is writable");
    }
}
