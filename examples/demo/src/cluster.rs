//! The three nodes, a subscriber on each of them, and what the runner knows of both.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use tokio::sync::mpsc;

use crate::messages::CircuitEvent;
use crate::node_config::NodeConfig;
use crate::processes::{NodeProcess, WorkerProcess};
use crate::updates::{Update, forward, watch_leader};

pub(crate) const NODES: usize = 3;

/// Nodes are numbered from 0 here, and from 1 in the output.
pub(crate) struct Cluster {
    pub(crate) endpoints: Vec<String>,
    pub(crate) leader: Option<usize>,
    pub(crate) killed: Option<usize>,
    /// The events that any subscriber has received, by revision. Reports are not among them.
    pub(crate) events: BTreeMap<u64, CircuitEvent>,
    /// The revision of the newest such event that each subscriber has received.
    pub(crate) newest_revisions: [u64; NODES],
    nodes: Vec<NodeProcess>,
    subscribers: Vec<WorkerProcess>,
    directory: PathBuf,
}

impl Cluster {
    /// Starts the nodes, and does not wait for a leader.
    pub(crate) fn start(
        brama: &Path,
        configs: &[NodeConfig],
        directory: &Path,
        updates: &mpsc::Sender<Update>,
    ) -> anyhow::Result<Self> {
        let mut nodes = Vec::new();
        for (node, config) in configs.iter().enumerate() {
            let mut process = NodeProcess::new(node + 1, brama, &config.file, directory);
            process.start()?;
            nodes.push(process);
        }
        let endpoints: Vec<String> = configs.iter().map(|config| config.client.to_string()).collect();
        tokio::spawn(watch_leader(endpoints.clone(), updates.clone()));
        Ok(Self {
            endpoints,
            leader: None,
            killed: None,
            events: BTreeMap::new(),
            newest_revisions: [0; NODES],
            nodes,
            subscribers: Vec::new(),
            directory: directory.to_owned(),
        })
    }

    /// Starts a subscriber on each node. It reads all events, from the first one on.
    pub(crate) fn start_subscribers(&mut self, updates: &mpsc::Sender<Update>) -> anyhow::Result<()> {
        for (node, endpoint) in self.endpoints.iter().enumerate() {
            let log = self.event_log(node).display().to_string();
            let args = ["subscriber", "--endpoint", endpoint, "--log", &log];
            let name = format!("subscriber{}", node + 1);
            let (process, messages) = WorkerProcess::start(&name, &args, &self.directory)?;
            let to_update = move |event| Update::Event(node, event);
            tokio::spawn(forward(messages, updates.clone(), to_update));
            self.subscribers.push(process);
        }
        Ok(())
    }

    /// Stops the subscribers, and returns the event log of each. A line is one event.
    pub(crate) async fn stop_subscribers(&mut self) -> anyhow::Result<Vec<String>> {
        let mut logs = Vec::new();
        for (node, mut subscriber) in std::mem::take(&mut self.subscribers).into_iter().enumerate() {
            subscriber.stop().await?;
            let path = self.event_log(node);
            let log = tokio::fs::read_to_string(&path).await;
            logs.push(log.with_context(|| format!("cannot read {}", path.display()))?);
        }
        Ok(logs)
    }

    /// Kills a node with SIGKILL.
    pub(crate) async fn kill(&mut self, node: usize) -> anyhow::Result<()> {
        self.killed = Some(node);
        self.nodes[node].kill().await
    }

    /// Starts the killed node again.
    pub(crate) fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        self.killed = None;
        self.nodes[node].start()
    }

    /// Returns an error if a node has exited on its own, or a subscriber with an error.
    pub(crate) fn check_processes(&mut self) -> anyhow::Result<()> {
        self.nodes.iter_mut().try_for_each(NodeProcess::check)?;
        self.subscribers.iter_mut().try_for_each(WorkerProcess::check)
    }

    /// Notes that the subscriber of `node` has received an event.
    pub(crate) fn record(&mut self, node: usize, event: CircuitEvent) {
        self.newest_revisions[node] = self.newest_revisions[node].max(event.revision);
        self.events.entry(event.revision).or_insert(event);
    }

    fn event_log(&self, node: usize) -> PathBuf {
        self.directory.join(format!("events{}.txt", node + 1))
    }
}
