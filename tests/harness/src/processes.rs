//! Processes of the `brama` binary.

mod cluster;
mod node;
mod readiness;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

pub use cluster::{Cluster, Options};
pub use node::{Host, Node};
pub use readiness::{leader, status, wait_until_ready};

/// The path of the binary. Without it, the binary beside this program is used.
const BINARY_VARIABLE: &str = "BRAMA_BIN";
/// The variable that lets a node without `[security]` listen on a host of a test's own network.
pub const TRUSTED_NETWORK: (&str, &str) = ("BRAMA_TRUSTED_NETWORK", "true");
/// How often a cluster tries to start with other ports.
pub const START_ATTEMPTS: u32 = 3;

/// A node ended because another process listens at its address. The cluster can start with other
/// ports.
#[derive(Debug, thiserror::Error)]
#[error("another process uses a port of node {id}\n{log}")]
pub struct PortTaken {
    id: u64,
    log: String,
}

/// Creates a `brama` command. It removes all `BRAMA_` variables of the test, because the binary
/// would read them as settings.
pub fn command(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    for (key, _) in std::env::vars_os() {
        if key.to_string_lossy().starts_with("BRAMA_") {
            command.env_remove(key);
        }
    }
    command
}

/// Finds the binary for the nodes.
///
/// # Errors
/// If there is none.
pub fn find_binary() -> anyhow::Result<PathBuf> {
    if let Some(path) = std::env::var_os(BINARY_VARIABLE) {
        return Ok(path.into());
    }
    let me = std::env::current_exe()?;
    // The program is target/debug/brama-faults, or a test in target/debug/build/CRATE/HASH/out.
    let found = me
        .ancestors()
        .skip(1)
        .take(5)
        .map(|folder| folder.join("brama"))
        .find(|path| path.is_file());
    found.with_context(|| {
        format!(
            "no `brama` beside {}: build it with `cargo build -p brama-cli`, or set {BINARY_VARIABLE} to its path",
            me.display()
        )
    })
}
