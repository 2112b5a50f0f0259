//! One `brama serve` process. The harness starts, pauses and kills it, and notices when it ends by
//! itself.

use std::fmt::Debug;
use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{PortTaken, TRUSTED_NETWORK, command};
use crate::spec::NodeSpec;

/// How often the state of an ending process is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A killed process must be gone within this time.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// How long dropping a node waits for the end of its process. A process that waits for a broken
/// disk ends only after the disk is removed.
const DROP_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of lines of the log in an error.
const LOG_LINES: usize = 15;

/// Where the process of a node runs, if that is not where the test runs.
pub trait Host: Debug + Send + Sync {
    /// Starts a process there.
    ///
    /// # Errors
    /// If it cannot be started.
    fn spawn(&self, command: Command) -> anyhow::Result<Child>;

    /// Creates a socket there that is not connected.
    ///
    /// # Errors
    /// If the system refuses.
    fn socket(&self) -> anyhow::Result<tokio::net::TcpSocket>;
}

/// A node, running or not. Dropping it kills the process.
#[derive(Debug)]
pub struct Node {
    /// The configuration of its process.
    pub spec: NodeSpec,
    /// Environment variables, in addition to those of the test.
    env: Vec<(String, String)>,
    host: Option<Arc<dyn Host>>,
    /// The binary for the next start.
    binary: Mutex<PathBuf>,
    state: Mutex<State>,
}

#[derive(Debug)]
enum State {
    /// Killed by the harness, or not started yet.
    Down,
    Running(Child),
    /// Stopped with SIGSTOP.
    Paused(Child),
    /// Killed, but possibly not gone yet.
    Dying(Child),
    /// Asked to end.
    Stopping(Child),
    /// Ended by itself.
    Ended(ExitStatus),
}

impl Node {
    /// Creates a node without starting it.
    pub fn new(binary: PathBuf, spec: NodeSpec) -> Self {
        Self {
            spec,
            env: Vec::new(),
            host: None,
            binary: Mutex::new(binary),
            state: Mutex::new(State::Down),
        }
    }

    /// Sets environment variables of the process.
    pub fn with_env(mut self, env: Vec<(String, String)>) -> Self {
        self.env = env;
        self
    }

    /// Lets the process run on another host.
    pub fn on_host(mut self, host: Arc<dyn Host>) -> Self {
        self.host = Some(host);
        self
    }

    /// Sets the binary for the next start. A running process is not affected.
    pub fn install(&self, binary: &Path) {
        *self.binary.lock() = binary.to_owned();
    }

    /// The path of the configuration file.
    pub fn config_path(&self) -> PathBuf {
        self.spec.config_path()
    }

    /// The path of the log, which contains the standard error of all processes of this node.
    pub fn log_path(&self) -> PathBuf {
        self.spec.log_path()
    }

    /// `node.data_dir`.
    pub fn data_dir(&self) -> PathBuf {
        self.spec.data_dir()
    }

    /// Starts the process, if it does not run. Does not wait until it serves clients.
    ///
    /// # Errors
    /// If the binary cannot be started, or the log cannot be written.
    pub fn start(&self) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        if matches!(
            *state,
            State::Running(_) | State::Paused(_) | State::Dying(_) | State::Stopping(_)
        ) {
            return Ok(());
        }
        let log = append_to(&self.log_path())?;
        let binary = self.binary.lock().clone();
        let mut command = command(&binary);
        command
            .arg("serve")
            .arg("--config")
            .arg(self.config_path())
            .envs(self.host.is_some().then_some(TRUSTED_NETWORK))
            .envs(self.env.iter().map(|(key, value)| (key, value)))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let child = match &self.host {
            None => command.spawn().map_err(anyhow::Error::from),
            Some(host) => host.spawn(command),
        };
        let child = child.with_context(|| format!("cannot start {}", binary.display()))?;
        *state = State::Running(child);
        Ok(())
    }

    /// Kills the process with SIGKILL, and waits until it is gone.
    ///
    /// # Errors
    /// If the process does not end.
    pub async fn kill(&self) -> anyhow::Result<()> {
        self.send_kill()?;
        let deadline = Instant::now() + KILL_TIMEOUT;
        while !self.is_gone()? {
            if Instant::now() > deadline {
                bail!("node {} is still running after SIGKILL", self.spec.id);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Sends SIGKILL without waiting, so that several nodes can be killed at the same time.
    /// [`Node::kill`] must follow.
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn send_kill(&self) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        match std::mem::replace(&mut *state, State::Down) {
            State::Running(mut child) | State::Paused(mut child) | State::Stopping(mut child) => {
                let sent = child.kill();
                *state = State::Dying(child);
                Ok(sent?)
            }
            other => {
                *state = other;
                Ok(())
            }
        }
    }

    /// Stops the process with SIGSTOP. Its connections stay open, but it does not answer.
    ///
    /// # Errors
    /// If the process does not run.
    pub fn pause(&self) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        match std::mem::replace(&mut *state, State::Down) {
            State::Running(child) => {
                let sent = signal(&child, Signal::SIGSTOP);
                *state = State::Paused(child);
                sent
            }
            other => {
                *state = other;
                bail!("node {} does not run, so it cannot be paused", self.spec.id)
            }
        }
    }

    /// Continues a paused process.
    ///
    /// # Errors
    /// If the process is not paused.
    pub fn resume(&self) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        match std::mem::replace(&mut *state, State::Down) {
            State::Paused(child) => {
                let sent = signal(&child, Signal::SIGCONT);
                *state = State::Running(child);
                sent
            }
            other => {
                *state = other;
                bail!("node {} is not paused", self.spec.id)
            }
        }
    }

    /// Sends SIGTERM to the process.
    ///
    /// # Errors
    /// If the process does not run.
    pub fn terminate(&self) -> anyhow::Result<()> {
        match &*self.state.lock() {
            State::Running(child) => signal(child, Signal::SIGTERM),
            _ => bail!("node {} does not run", self.spec.id),
        }
    }

    /// Sends SIGTERM to the process and waits until it has ended. This does not count as ending by
    /// itself.
    ///
    /// # Errors
    /// If the process does not run, or does not end in time. Then it is killed.
    pub async fn stop(&self, within: Duration) -> anyhow::Result<ExitStatus> {
        {
            let mut state = self.state.lock();
            match std::mem::replace(&mut *state, State::Down) {
                State::Running(child) => {
                    let sent = signal(&child, Signal::SIGTERM);
                    *state = State::Stopping(child);
                    sent?;
                }
                other => {
                    *state = other;
                    bail!("node {} does not run", self.spec.id);
                }
            }
        }
        self.end_expected(within).await
    }

    /// Declares that the process may end by itself from now on.
    ///
    /// # Errors
    /// If the process does not run.
    pub fn expect_end(&self) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        match std::mem::replace(&mut *state, State::Down) {
            State::Running(child) => {
                *state = State::Stopping(child);
                Ok(())
            }
            other => {
                *state = other;
                bail!("node {} does not run", self.spec.id)
            }
        }
    }

    /// Reverses [`Node::expect_end`].
    pub fn expect_nothing(&self) {
        let mut state = self.state.lock();
        *state = match std::mem::replace(&mut *state, State::Down) {
            State::Stopping(child) => State::Running(child),
            other => other,
        };
    }

    /// Waits for the end of a process that is expected to end.
    ///
    /// # Errors
    /// If it does not end within this time. Then it is killed.
    pub async fn end_expected(&self, within: Duration) -> anyhow::Result<ExitStatus> {
        let deadline = Instant::now() + within;
        loop {
            if let Some(status) = self.stopped()? {
                return Ok(status);
            }
            if Instant::now() > deadline {
                self.kill().await?;
                bail!("node {} did not end within {within:?}", self.spec.id);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn stopped(&self) -> anyhow::Result<Option<ExitStatus>> {
        let mut state = self.state.lock();
        let State::Stopping(child) = &mut *state else {
            bail!("node {} was killed while it ended", self.spec.id);
        };
        let status = child.try_wait()?;
        if status.is_some() {
            *state = State::Down;
        }
        Ok(status)
    }

    /// Waits until the process has ended by itself; `None` if it still runs after this time.
    ///
    /// # Errors
    /// If the system cannot report the state of the process.
    pub async fn ended(&self, within: Duration) -> anyhow::Result<Option<ExitStatus>> {
        let deadline = Instant::now() + within;
        loop {
            if let Some(status) = self.exit_status()? {
                return Ok(Some(status));
            }
            if Instant::now() > deadline {
                return Ok(None);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The exit status, if the process has ended without being killed by the harness.
    ///
    /// # Errors
    /// If the system cannot report the state of the process.
    pub fn exit_status(&self) -> anyhow::Result<Option<ExitStatus>> {
        let mut state = self.state.lock();
        if let State::Running(child) = &mut *state
            && let Some(status) = child.try_wait()?
        {
            *state = State::Ended(status);
        }
        Ok(match &*state {
            State::Ended(status) => Some(*status),
            State::Down | State::Running(_) | State::Paused(_) | State::Dying(_) | State::Stopping(_) => None,
        })
    }

    /// Returns an error if the process has ended by itself.
    ///
    /// # Errors
    /// [`PortTaken`] if another process uses its port, or an error with the end of the log.
    pub fn check(&self) -> anyhow::Result<()> {
        let Some(status) = self.exit_status()? else {
            return Ok(());
        };
        let (id, log) = (self.spec.id, self.log_tail(LOG_LINES));
        if log.contains("Address already in use") {
            bail!(PortTaken { id, log });
        }
        bail!("node {id} ended by itself: {status}\n{log}")
    }

    /// The id of the process, while it exists.
    pub fn pid(&self) -> Option<u32> {
        match &*self.state.lock() {
            State::Running(child) | State::Paused(child) | State::Dying(child) | State::Stopping(child) => {
                Some(child.id())
            }
            State::Down | State::Ended(_) => None,
        }
    }

    /// Whether the process runs and is not paused.
    pub fn is_up(&self) -> bool {
        matches!(*self.state.lock(), State::Running(_))
    }

    /// The last lines of the log.
    pub fn log_tail(&self, lines: usize) -> String {
        let text = std::fs::read(self.log_path()).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let all: Vec<_> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }

    /// The end of the log under a heading, for an error about several nodes.
    pub fn titled_log_tail(&self) -> String {
        format!("--- node {}\n{}\n", self.spec.id, self.log_tail(LOG_LINES))
    }

    /// Whether the process has ended after SIGKILL.
    fn is_gone(&self) -> anyhow::Result<bool> {
        let mut state = self.state.lock();
        let State::Dying(child) = &mut *state else {
            return Ok(true);
        };
        let gone = child.try_wait()?.is_some();
        if gone {
            *state = State::Down;
        }
        Ok(gone)
    }
}

impl Drop for Node {
    /// Kills the process. This also happens when a test panics.
    fn drop(&mut self) {
        let (State::Running(child) | State::Paused(child) | State::Dying(child) | State::Stopping(child)) =
            self.state.get_mut()
        else {
            return;
        };
        // An error means that it has ended.
        let _ = child.kill();
        let deadline = std::time::Instant::now() + DROP_TIMEOUT;
        while matches!(child.try_wait(), Ok(None)) && std::time::Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

fn signal(child: &Child, signal: Signal) -> anyhow::Result<()> {
    // The system does not reuse the id of a child before its exit status was read, so this cannot
    // signal another process.
    kill(Pid::from_raw(i32::try_from(child.id())?), signal).with_context(|| format!("cannot send {signal}"))
}

fn append_to(path: &Path) -> anyhow::Result<File> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .with_context(|| format!("cannot write {}", path.display()))
}
