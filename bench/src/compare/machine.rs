//! Describes the machine of a measurement.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, bail};
use serde::Serialize;

/// The properties of the machine, as reported by the system.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Machine {
    pub(crate) cores: usize,
    pub(crate) processor: String,
    pub(crate) memory_gib: u64,
    pub(crate) kernel: String,
    /// The type and the device of the file system for the nodes' data.
    pub(crate) file_system: String,
    pub(crate) brama: String,
    pub(crate) etcd: String,
}

impl Machine {
    /// # Errors
    /// If one of the two systems is not installed.
    pub(crate) fn look(data: &Path) -> anyhow::Result<Self> {
        let brama = brama_harness::processes::find_binary()?;
        let etcd = first_line(Command::new("etcd").arg("--version"))
            .context("etcd is not on the PATH; scripts/bench builds it")?;
        let version = first_line(Command::new(&brama).arg("--version"))
            .with_context(|| format!("cannot run {}", brama.display()))?;
        // Only known in a checkout of the sources, as with scripts/bench.
        let describe = ["describe", "--always", "--dirty", "--abbrev=10"];
        let commit = first_line(Command::new("git").args(describe)).unwrap_or_default();
        Ok(Self {
            cores: std::thread::available_parallelism().map_or(0, usize::from),
            processor: field("/proc/cpuinfo", "model name").unwrap_or_default(),
            memory_gib: memory_gib().unwrap_or(0),
            kernel: fs::read_to_string("/proc/sys/kernel/osrelease")
                .unwrap_or_default()
                .trim()
                .to_owned(),
            file_system: file_system(data).unwrap_or_default(),
            brama: [version, commit].join(" ").trim().to_owned(),
            etcd: etcd.replace(" Version:", ""),
        })
    }
}

impl std::fmt::Display for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            cores,
            processor,
            memory_gib,
            kernel,
            file_system,
            brama,
            etcd,
        } = self;
        write!(
            f,
            "{cores} cores ({processor}), {memory_gib} GiB, Linux {kernel}, {file_system}; {brama}, {etcd}"
        )
    }
}

/// The value of the first line `name : value` in a file of `/proc`.
fn field(path: &str, name: &str) -> Option<String> {
    let text = fs::read_to_string(path).ok()?;
    let line = text.lines().find(|line| line.starts_with(name))?;
    Some(line.split_once(':')?.1.trim().to_owned())
}

fn memory_gib() -> Option<u64> {
    let kib: u64 = field("/proc/meminfo", "MemTotal")?
        .split_whitespace()
        .next()?
        .parse()
        .ok()?;
    // The total excludes memory that the kernel reserves, so it is rounded up.
    Some(kib.div_ceil(1 << 20))
}

fn file_system(data: &Path) -> Option<String> {
    let output = Command::new("df")
        .arg("--output=fstype,source")
        .arg(data)
        .output()
        .ok()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let words: Vec<_> = text.lines().nth(1)?.split_whitespace().collect();
    Some(words.join(" on "))
}

fn first_line(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output()?;
    if !output.status.success() {
        bail!("{}", String::from_utf8_lossy(&output.stderr).trim());
    }
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().next().unwrap_or_default().trim().to_owned())
}
