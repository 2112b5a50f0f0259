//! A network namespace, with a thread in it.
//!
//! Sockets and processes stay in the namespace in which they are created. The harness itself does
//! not change its namespace, but requests all sockets on a host from the thread of that host.

use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::thread::JoinHandle;

use anyhow::{Context, bail};
use brama_harness::processes::Host;
use nix::sched::{CloneFlags, setns};
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// The maximum number of waiting connections of a listener.
const BACKLOG: u32 = 128;

type Job = Box<dyn FnOnce() + Send>;

/// A network namespace created by this process. Dropping it removes it.
#[derive(Debug)]
pub struct Namespace {
    name: String,
    jobs: Mutex<Option<std::sync::mpsc::Sender<Job>>>,
    thread: Option<JoinHandle<()>>,
}

impl Namespace {
    /// Creates an empty namespace.
    ///
    /// # Errors
    /// If the system refuses.
    pub(super) fn make(name: &str) -> anyhow::Result<Self> {
        output_of(Command::new("ip").args(["netns", "add", name]).output()?)
            .with_context(|| format!("cannot create the network namespace {name}"))?;
        // From here on, dropping `made` removes the namespace.
        let mut made = Self {
            name: name.to_owned(),
            jobs: Mutex::new(None),
            thread: None,
        };
        let file = File::open(made.path()).context("a new namespace has a file")?;
        let (jobs, inbox) = std::sync::mpsc::channel::<Job>();
        let (entered, has_entered) = std::sync::mpsc::sync_channel(1);
        let live = move || {
            let result = setns(file, CloneFlags::CLONE_NEWNET);
            let failed = result.is_err();
            let sent = entered.send(result);
            if failed || sent.is_err() {
                return;
            }
            while let Ok(job) = inbox.recv() {
                job();
            }
        };
        made.thread = Some(std::thread::Builder::new().name(name.to_owned()).spawn(live)?);
        *made.jobs.lock() = Some(jobs);
        has_entered
            .recv()
            .context("the thread of a namespace has ended")?
            .with_context(|| format!("cannot enter the network namespace {name}"))?;
        Ok(made)
    }

    /// The name, as shown by `ip netns`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Runs a short job on the thread in the namespace, and waits for it.
    ///
    /// # Errors
    /// If the thread has ended because of a panic.
    pub fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> anyhow::Result<T> {
        let (done, is_done) = std::sync::mpsc::sync_channel(1);
        let job = Box::new(move || {
            // The caller may have stopped waiting.
            let _ = done.send(job());
        });
        let sent = match &*self.jobs.lock() {
            Some(jobs) => jobs.send(job).is_ok(),
            None => false,
        };
        if !sent {
            bail!("the thread of the namespace {} has ended", self.name);
        }
        is_done
            .recv()
            .with_context(|| format!("a job in the namespace {} panicked", self.name))
    }

    /// Connects from this host.
    ///
    /// # Errors
    /// If the connection fails.
    pub async fn connect(&self, to: SocketAddr) -> anyhow::Result<TcpStream> {
        Ok(self.socket()?.connect(to).await?)
    }

    /// Listens on this host.
    ///
    /// # Errors
    /// If the address is in use, or does not belong to this host.
    pub fn listen(&self, at: SocketAddr) -> anyhow::Result<TcpListener> {
        let socket = self.socket()?;
        socket.set_reuseaddr(true)?;
        socket
            .bind(at)
            .with_context(|| format!("cannot listen at {at} in {}", self.name))?;
        Ok(socket.listen(BACKLOG)?)
    }

    /// Runs `ip` with these arguments on this host.
    ///
    /// # Errors
    /// If the command fails.
    pub fn ip(&self, arguments: &str) -> anyhow::Result<String> {
        let mut command = Command::new("ip");
        command.args(arguments.split_whitespace());
        let output = self.run(move || command.output())?;
        output_of(output?).with_context(|| format!("ip {arguments} (in {})", self.name))
    }

    /// Runs an `nft` script on this host. It takes effect completely or not at all.
    ///
    /// # Errors
    /// If the command fails.
    pub fn nft(&self, script: &str) -> anyhow::Result<()> {
        let owned = script.to_owned();
        let output = self.run(move || {
            let mut child = Command::new("nft")
                .args(["-f", "-"])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped())
                .spawn()?;
            if let Some(mut stdin) = child.stdin.take() {
                stdin.write_all(owned.as_bytes())?;
            }
            child.wait_with_output()
        })?;
        output_of(output?).with_context(|| format!("nft (in {}): {script}", self.name))?;
        Ok(())
    }

    /// The content of a chain in the `nft` table `brama`, as JSON.
    ///
    /// # Errors
    /// If the command fails.
    pub fn chain(&self, chain: &str) -> anyhow::Result<serde_json::Value> {
        let mut command = Command::new("nft");
        command.args(["-j", "list", "chain", "ip", "brama", chain]);
        let output = self.run(move || command.output())?;
        let listed = output_of(output?).with_context(|| format!("nft (in {}): list {chain}", self.name))?;
        Ok(serde_json::from_str(&listed)?)
    }

    fn path(&self) -> PathBuf {
        PathBuf::from("/run/netns").join(&self.name)
    }
}

impl Host for Namespace {
    fn socket(&self) -> anyhow::Result<TcpSocket> {
        Ok(self.run(TcpSocket::new_v4)??)
    }

    fn spawn(&self, mut command: Command) -> anyhow::Result<Child> {
        Ok(self.run(move || command.spawn())??)
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        self.jobs.lock().take();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            eprintln!("the thread of the namespace {} panicked", self.name);
        }
        super::leftovers::delete(&self.name);
    }
}

/// The output of a program, or an error with its error output.
fn output_of(output: Output) -> anyhow::Result<String> {
    if !output.status.success() {
        bail!("{}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
