//! The processes of the replicas, and what they have sent.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdout};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::replica::{Command, Message, Report, StreamKind};

/// The number of waiting messages.
const QUEUE_CAPACITY: usize = 10_000;
/// How much longer than its working time a replica may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// All replicas, by number. Dropping this kills them.
pub(super) struct Replicas {
    processes: BTreeMap<u32, Child>,
    messages: mpsc::Receiver<(u32, Message)>,
    /// The markers that each stream has delivered.
    delivered: BTreeSet<(u32, StreamKind, String)>,
    /// The errors of the streams that have ended.
    ended: BTreeMap<(u32, StreamKind), String>,
    /// The reports since the last command.
    reports: BTreeMap<u32, Report>,
    _readers: JoinSet<()>,
}

/// A stream that did not deliver an event.
#[derive(Debug)]
pub(super) struct DeadStream {
    pub(super) replica: u32,
    pub(super) stream: StreamKind,
    /// `None`: it has not ended.
    pub(super) error: Option<String>,
}

/// How the replicas ended.
#[derive(Debug)]
pub(super) struct Exits {
    /// `None`: the process did not end in time, and was killed.
    pub(super) statuses: BTreeMap<u32, Option<ExitStatus>>,
    /// The time from SIGTERM until all processes had ended.
    pub(super) took: Duration,
    pub(super) reports: BTreeMap<u32, Report>,
}

impl Replicas {
    /// Starts replicas with the numbers from 1 to `count`.
    pub(super) fn start(endpoints: &[String], count: u32) -> anyhow::Result<Self> {
        let (sender, messages) = mpsc::channel(QUEUE_CAPACITY);
        let (mut processes, mut readers) = (BTreeMap::new(), JoinSet::new());
        for number in 1..=count {
            let mut process = tokio::process::Command::new(std::env::current_exe()?)
                .arg("service-replica")
                .args(["--endpoints", &endpoints.join(",")])
                .args(["--number", &number.to_string()])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .kill_on_drop(true)
                .spawn()?;
            let output = process.stdout.take().context("a replica has no output")?;
            readers.spawn(read(number, output, sender.clone()));
            processes.insert(number, process);
        }
        Ok(Self {
            processes,
            messages,
            delivered: BTreeSet::new(),
            ended: BTreeMap::new(),
            reports: BTreeMap::new(),
            _readers: readers,
        })
    }

    /// Waits until all streams have delivered this marker. Returns those that have not done so in
    /// time.
    pub(super) async fn wait_for_marker(&mut self, marker: &str, within: Duration) -> Vec<DeadStream> {
        // A stream that has ended cannot deliver anything.
        let is_done = |replicas: &Self| {
            let mut missing = replicas.without_marker(marker);
            missing.all(|stream| replicas.ended.contains_key(&stream))
        };
        self.receive_until(Instant::now() + within, is_done).await;
        let dead = self.without_marker(marker).map(|(replica, stream)| DeadStream {
            replica,
            stream,
            error: self.ended.get(&(replica, stream)).cloned(),
        });
        dead.collect()
    }

    /// The streams that have not delivered this marker.
    fn without_marker(&self, marker: &str) -> impl Iterator<Item = (u32, StreamKind)> {
        let streams = self
            .processes
            .keys()
            .flat_map(|replica| StreamKind::ALL.map(|stream| (*replica, stream)));
        streams.filter(|(replica, stream)| {
            let delivered = (*replica, *stream, marker.to_owned());
            !self.delivered.contains(&delivered)
        })
    }

    /// Lets all replicas pause and report their outcomes. A replica without a response is missing
    /// in the result.
    pub(super) async fn pause(&mut self, flush_within: Duration) -> anyhow::Result<BTreeMap<u32, Report>> {
        self.reports.clear();
        self.send(&Command::Pause { flush_within }).await?;
        Ok(self.receive_reports(flush_within + RESPONSE_TIMEOUT).await)
    }

    pub(super) async fn resume(&mut self) -> anyhow::Result<()> {
        self.send(&Command::Resume).await
    }

    /// Ends all replicas with SIGTERM.
    pub(super) async fn terminate(&mut self, within: Duration) -> anyhow::Result<Exits> {
        self.reports.clear();
        let began = Instant::now();
        for process in self.processes.values() {
            let id = process.id().context("a replica has ended before SIGTERM")?;
            // The system does not reuse the id of a child before its exit status was read.
            kill(Pid::from_raw(i32::try_from(id)?), Signal::SIGTERM)?;
        }
        // First the last reports: `wait` closes the input of a process, which also ends it.
        let reports = self.receive_reports(within).await;
        let mut statuses = BTreeMap::new();
        for (number, process) in &mut self.processes {
            let ended = tokio::time::timeout_at(began + within, process.wait()).await;
            statuses.insert(*number, ended.ok().transpose()?);
        }
        Ok(Exits {
            statuses,
            took: began.elapsed(),
            reports,
        })
    }

    async fn receive_reports(&mut self, within: Duration) -> BTreeMap<u32, Report> {
        let has_all = |replicas: &Self| replicas.reports.len() == replicas.processes.len();
        self.receive_until(Instant::now() + within, has_all).await;
        std::mem::take(&mut self.reports)
    }

    async fn receive_until(&mut self, deadline: Instant, is_done: impl Fn(&Self) -> bool) {
        while !is_done(self) {
            match tokio::time::timeout_at(deadline, self.messages.recv()).await {
                Ok(Some((replica, message))) => self.record(replica, message),
                // Too late, or all replicas have ended.
                Ok(None) | Err(_) => return,
            }
        }
    }

    fn record(&mut self, replica: u32, message: Message) {
        match message {
            Message::Delivered { stream, marker } => {
                self.delivered.insert((replica, stream, marker));
            }
            Message::Ended { stream, error } => {
                self.ended.insert((replica, stream), error);
            }
            Message::Paused(report) => {
                self.reports.insert(replica, report);
            }
        }
    }

    async fn send(&mut self, command: &Command) -> anyhow::Result<()> {
        let mut line = serde_json::to_vec(command)?;
        line.push(b'\n');
        for (number, process) in &mut self.processes {
            let input = process.stdin.as_mut().context("a replica has no input")?;
            let sent = input.write_all(&line).await;
            sent.with_context(|| format!("replica {number} has ended"))?;
        }
        Ok(())
    }
}

async fn read(number: u32, output: ChildStdout, messages: mpsc::Sender<(u32, Message)>) {
    let mut lines = BufReader::new(output).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let message = match serde_json::from_str(&line) {
            Ok(message) => message,
            Err(error) => {
                eprintln!("  replica {number} wrote: {line} ({error})");
                continue;
            }
        };
        if messages.send((number, message)).await.is_err() {
            return;
        }
    }
}
