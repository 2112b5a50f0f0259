//! The stage on which a scenario plays: its processes, the terminal, and the steps that all
//! scenarios share.
//!
//! No wait has a timeout of its own. The runner limits the time of the whole scenario.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use brama_client::{Circuit, Client, Policy, Totals};
use tokio::sync::mpsc;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use crate::cluster::Cluster;
use crate::fleet::{Fleet, Guard, Plan};
use crate::messages::{CircuitEvent, Micros, now};
use crate::node_config::NodeConfig;
use crate::replica::CIRCUIT;
use crate::terminal::{Colour, Terminal};
use crate::updates::Update;

const STATUS_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of the runner's requests to the cluster. It outlasts elections on a busy machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Stage {
    pub(crate) terminal: Terminal,
    pub(crate) cluster: Cluster,
    /// In the order of their starts.
    pub(crate) fleets: Vec<Fleet>,
    /// Draws the status line.
    pub(crate) status_line: Option<fn(&Self) -> String>,
    /// What the scenario waits for, if it waits for a condition.
    pub(crate) awaited: Option<String>,
    circuit: Circuit,
    directory: PathBuf,
    update_sender: mpsc::Sender<Update>,
    updates: mpsc::Receiver<Update>,
    status_interval: Interval,
}

/// What the cluster knows after the last call.
pub(crate) struct Records {
    pub(crate) totals: Totals,
    /// The revision of the last event, which is the number of all events.
    pub(crate) last_revision: u64,
    /// The event log of each subscriber. A line is one event, and begins with its revision.
    pub(crate) logs: Vec<String>,
}

impl Stage {
    /// Starts the nodes, with their data and all logs in `directory`.
    pub(crate) fn new(brama: &Path, configs: &[NodeConfig], directory: &Path) -> anyhow::Result<Self> {
        let (update_sender, updates) = mpsc::channel(1000);
        let cluster = Cluster::start(brama, configs, directory, &update_sender)?;
        let client = Client::builder().standalone(false).endpoints(&cluster.endpoints);
        let client = client.timeout(REQUEST_TIMEOUT).connect_lazy()?;
        let mut status_interval = tokio::time::interval(STATUS_INTERVAL);
        status_interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(Self {
            terminal: Terminal::new(),
            cluster,
            fleets: Vec::new(),
            status_line: None,
            awaited: None,
            circuit: client.circuit(CIRCUIT),
            directory: directory.to_owned(),
            update_sender,
            updates,
            status_interval,
        })
    }

    /// Waits for a leader, registers the circuit, and starts the subscribers.
    pub(crate) async fn open(&mut self, policy: Policy) -> anyhow::Result<()> {
        let leader = self.wait_for("a leader", |stage| stage.cluster.leader).await?;
        let registered = self.circuit.register(policy).await;
        registered.context("cannot register the circuit")?;
        self.cluster.start_subscribers(&self.update_sender)?;
        let text = format!("three nodes are running, and node {} is the leader", leader + 1);
        self.terminal.print_step(Colour::Green, '▲', &text);
        Ok(())
    }

    /// Starts a fleet whose replicas share the circuit.
    pub(crate) async fn start_shared_fleet(&mut self, plan: Plan) -> anyhow::Result<()> {
        let endpoints = self.cluster.endpoints.clone();
        self.start_fleet(plan, Guard::Shared(&endpoints)).await
    }

    pub(crate) async fn start_fleet(&mut self, plan: Plan, guard: Guard<'_>) -> anyhow::Result<()> {
        let index = self.fleets.len();
        let fleet = Fleet::start(index, plan, guard, &self.directory, &self.update_sender).await?;
        self.fleets.push(fleet);
        Ok(())
    }

    /// Kills the leader, and waits for the next one. Returns the killed node and the time of its
    /// death. `occasion` ends the sentence that announces the kill.
    pub(crate) async fn kill_leader(&mut self, occasion: &str) -> anyhow::Result<(usize, Micros)> {
        let old = self.wait_for("a leader", |stage| stage.cluster.leader).await?;
        self.cluster.kill(old).await?;
        let killed_at = now();
        let text = format!("node {}, the leader, is killed (kill -9) {occasion}", old + 1);
        self.terminal.print_step(Colour::Red, '✝', &text);
        let successor = |stage: &Self| stage.cluster.leader.filter(|new| *new != old);
        let new = self.wait_for("a new leader", successor).await?;
        let time = seconds(killed_at, now());
        let text = format!("after {time:.1} s, node {} is the new leader", new + 1);
        self.terminal.print_step(Colour::Green, '▲', &text);
        Ok((old, killed_at))
    }

    /// Starts the killed node again.
    pub(crate) fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        self.cluster.restart(node)?;
        let number = node + 1;
        let text = format!("node {number} is started again, and its subscriber resumes where it stopped");
        self.terminal.print_step(Colour::Green, '↺', &text);
        Ok(())
    }

    /// Stops the replicas, removes the circuit, and stops the subscribers after the last event.
    pub(crate) async fn close(&mut self) -> anyhow::Result<Records> {
        self.status_line = None;
        self.terminal.clear_status();
        self.fleets.iter_mut().for_each(Fleet::request_stop);
        let have_stopped = |stage: &Self| stage.fleets.iter().all(Fleet::has_stopped);
        self.wait_until("the end of all replicas", have_stopped).await?;
        let totals = self.circuit.status().await?.totals;
        // This makes the last event. Subscribers that have received it have received all events.
        self.circuit.unregister(Some("the demo is over")).await?;
        let last_revision = self.next_event(0, "connection_unregistered").await?.revision;
        self.wait_until("the last event at all subscribers", |stage| {
            let revisions = stage.cluster.newest_revisions;
            revisions.iter().all(|&newest| newest == last_revision)
        })
        .await?;
        Ok(Records {
            totals,
            last_revision,
            logs: self.cluster.stop_subscribers().await?,
        })
    }

    /// Handles updates until `find` returns a value. `awaited` describes that value in errors.
    pub(crate) async fn wait_for<T>(
        &mut self,
        awaited: &str,
        find: impl Fn(&Self) -> Option<T>,
    ) -> anyhow::Result<T> {
        self.awaited = Some(awaited.to_owned());
        loop {
            if let Some(found) = find(self) {
                self.awaited = None;
                return Ok(found);
            }
            self.handle_updates().await?;
        }
    }

    /// Handles updates until the condition is met. `awaited` describes the condition in errors.
    pub(crate) async fn wait_until(
        &mut self,
        awaited: &str,
        condition: impl Fn(&Self) -> bool,
    ) -> anyhow::Result<()> {
        self.wait_for(awaited, |stage| condition(stage).then_some(()))
            .await
    }

    /// Handles updates for this time.
    pub(crate) async fn wait(&mut self, time: Duration) -> anyhow::Result<()> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.handle_updates().await?;
        }
        Ok(())
    }

    /// Waits for the first event with this name after a revision.
    pub(crate) async fn next_event(&mut self, after: u64, name: &str) -> anyhow::Result<CircuitEvent> {
        self.wait_for(&format!("the event {name}"), |stage| {
            let mut newer = stage.cluster.events.range(after + 1..).map(|(_, event)| event);
            newer.find(|event| event.name == name).cloned()
        })
        .await
    }

    /// Handles updates until the next status is due, and then refreshes the status line.
    async fn handle_updates(&mut self) -> anyhow::Result<()> {
        loop {
            tokio::select! {
                Some(update) = self.updates.recv() => self.apply(update)?,
                _ = self.status_interval.tick() => break,
            }
        }
        self.cluster.check_processes()?;
        self.fleets.iter_mut().try_for_each(Fleet::check_processes)?;
        if let Some(draw) = self.status_line
            && self.terminal.has_status_line()
        {
            let line = draw(self);
            self.terminal.set_status(line);
        }
        Ok(())
    }

    fn apply(&mut self, update: Update) -> anyhow::Result<()> {
        match update {
            Update::Event(node, event) => self.cluster.record(node, event),
            Update::Replica {
                fleet,
                replica,
                message,
            } => self.fleets[fleet].record(replica, message),
            Update::Leader(leader) => self.cluster.leader = leader,
            Update::Error(text) => bail!(text),
        }
        Ok(())
    }
}

/// The seconds between two times; 0 if `to` is the earlier one.
pub(crate) fn seconds(from: Micros, to: Micros) -> f64 {
    to.saturating_sub(from) as f64 / 1e6
}
