//! The processes that the runner starts. Dropping a handle kills its process.

use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use anyhow::{Context, bail};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// A command that runs `brama`, without the variables that the user has set for other nodes.
pub(crate) fn brama_command(brama: &Path) -> Command {
    let mut command = Command::new(brama);
    for (key, _) in std::env::vars_os().filter(|(key, _)| key.to_string_lossy().starts_with("BRAMA_")) {
        command.env_remove(key);
    }
    command
}

/// A node, started as a user would: `brama serve --config config/nodeN.toml`.
pub(crate) struct NodeProcess {
    number: usize,
    child: Option<Child>,
    brama: PathBuf,
    config: PathBuf,
    directory: PathBuf,
}

impl NodeProcess {
    /// Does not start the node yet. It will run in `directory`, because the data directory in its
    /// configuration is relative.
    pub(crate) fn new(number: usize, brama: &Path, config: &Path, directory: &Path) -> Self {
        Self {
            number,
            child: None,
            brama: brama.to_owned(),
            config: config.to_owned(),
            directory: directory.to_owned(),
        }
    }

    /// Starts the node, or starts it again after [`Self::kill`].
    pub(crate) fn start(&mut self) -> anyhow::Result<()> {
        let path = self.directory.join(format!("node{}.log", self.number));
        let log = File::options().create(true).append(true).open(&path);
        let log = log.with_context(|| format!("cannot write {}", path.display()))?;
        let mut command = brama_command(&self.brama);
        command
            .arg("serve")
            .arg("--config")
            .arg(&self.config)
            .current_dir(&self.directory);
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true);
        let child = command
            .spawn()
            .with_context(|| format!("cannot run {}", self.brama.display()))?;
        self.child = Some(child);
        Ok(())
    }

    /// Kills the node with SIGKILL.
    pub(crate) async fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill().await.context("cannot kill a node")?;
        }
        Ok(())
    }

    /// Returns an error if the node has exited on its own.
    pub(crate) fn check(&mut self) -> anyhow::Result<()> {
        if let Some(child) = &mut self.child
            && let Some(status) = child.try_wait()?
        {
            let number = self.number;
            bail!("node {number} exited unexpectedly ({status}); see node{number}.log");
        }
        Ok(())
    }
}

/// A subcommand of this binary. It exits when its standard input is closed.
pub(crate) struct WorkerProcess {
    name: String,
    child: Child,
    input: Option<ChildStdin>,
}

impl WorkerProcess {
    /// Starts the process. The reader returns its messages.
    pub(crate) fn start(
        name: &str,
        args: &[impl AsRef<OsStr>],
        directory: &Path,
    ) -> anyhow::Result<(Self, MessageReader)> {
        let path = directory.join(format!("{name}.log"));
        let log = File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
        let mut child = Command::new(std::env::current_exe()?)
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start {name}"))?;
        let input = child.stdin.take();
        let output = child.stdout.take().context("no standard output")?;
        let messages = MessageReader {
            lines: BufReader::new(output).lines(),
        };
        let process = Self {
            name: name.to_owned(),
            child,
            input,
        };
        Ok((process, messages))
    }

    /// Asks the process to stop, without waiting for it.
    pub(crate) fn request_stop(&mut self) {
        self.input = None;
    }

    /// Stops the process and waits for its end.
    pub(crate) async fn stop(&mut self) -> anyhow::Result<()> {
        self.request_stop();
        let status = self.child.wait().await.context("cannot wait for a process")?;
        self.require_success(status)
    }

    /// Returns an error if the process has exited with one.
    pub(crate) fn check(&mut self) -> anyhow::Result<()> {
        match self.child.try_wait()? {
            Some(status) => self.require_success(status),
            None => Ok(()),
        }
    }

    fn require_success(&self, status: ExitStatus) -> anyhow::Result<()> {
        if !status.success() {
            bail!("{0} exited with {status}; see {0}.log", self.name);
        }
        Ok(())
    }
}

/// Reads the messages of a process.
pub(crate) struct MessageReader {
    lines: Lines<BufReader<ChildStdout>>,
}

impl MessageReader {
    /// The next message; `None` after the last one.
    pub(crate) async fn next<T: DeserializeOwned>(&mut self) -> anyhow::Result<Option<T>> {
        match self.lines.next_line().await? {
            Some(line) => serde_json::from_str(&line)
                .map(Some)
                .with_context(|| format!("invalid message: {line}")),
            None => Ok(None),
        }
    }
}
