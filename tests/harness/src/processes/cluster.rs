//! A cluster of processes, for tests without a tokio runtime.

use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tokio::runtime::Runtime;
use tonic::transport::{Channel, Endpoint};

use super::{Node, PortTaken, START_ATTEMPTS, wait_until_ready};
use crate::TIMEOUT;
use crate::ports::Port;
use crate::spec::{ElectionTimeout, NodeSpec, Origin};

/// How long a cluster may take to start, and a node to write a line of its log.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a condition is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The options of a cluster.
#[derive(Clone, Debug)]
pub struct Options {
    /// The path of `brama`.
    pub binary: PathBuf,
    /// The number of nodes.
    pub nodes: u64,
    /// Overrides the timeouts in `file`.
    pub election_timeout: ElectionTimeout,
    /// The text of a configuration file for all nodes, e.g. `limits.max_events = 5`. The sections
    /// `node` and `cluster` are completed for each node.
    pub file: String,
    /// Peer addresses of a cluster that the nodes join. Without any, the nodes create a cluster.
    pub join: Vec<SocketAddr>,
}

impl Options {
    /// Writes the configuration of a node.
    fn node(&self, spec: NodeSpec, origin: &Origin) -> Node {
        let mut file = self.file.parse().expect("a valid file");
        self.election_timeout.apply(&mut file);
        spec.write_config(origin, &file).expect("a file");
        Node::new(self.binary.clone(), spec)
    }
}

/// Nodes with temporary data, each a process of `brama serve`. Dropping it kills them. The indexes
/// of nodes begin with 0, their ids with 1.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    ports: Vec<[Port; 2]>,
    runtime: Runtime,
    /// Removed after the nodes have ended.
    folder: TempDir,
}

/// All methods panic if what they need does not happen in time.
impl Cluster {
    /// Starts all nodes, and waits until they follow the same leader.
    pub fn start(options: &Options) -> Self {
        for _ in 0..START_ATTEMPTS {
            let cluster = Self::prepare(options);
            for i in 0..cluster.nodes.len() {
                cluster.start_node(i);
            }
            match cluster.ready() {
                Ok(()) => return cluster,
                Err(error) if error.is::<PortTaken>() => eprintln!("retrying with other ports: {error}"),
                Err(error) => panic!("{error:#}"),
            }
        }
        panic!("another process took a port, {START_ATTEMPTS} times");
    }

    /// Writes the configurations. Starts no node.
    pub fn prepare(options: &Options) -> Self {
        let folder = tempfile::tempdir().expect("a directory");
        let (specs, ports): (Vec<_>, Vec<_>) = (1..=options.nodes)
            .map(|id| NodeSpec::on_loopback(id, folder.path()).expect("free ports"))
            .unzip();
        let origin = match &options.join[..] {
            [] => Origin::members(&specs),
            seeds => Origin::Join(seeds.to_vec()),
        };
        let node = |spec| options.node(spec, &origin);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Self {
            nodes: specs.into_iter().map(node).collect(),
            ports,
            runtime: runtime.expect("a runtime"),
            folder,
        }
    }

    /// Starts another node as a learner, and waits until it follows the leader.
    pub fn add_learner(&mut self, options: &Options) {
        let id = self.nodes.len() as u64 + 1;
        let (spec, ports) = NodeSpec::on_loopback(id, self.folder.path()).expect("free ports");
        let origin = Origin::join(self.nodes.iter().map(|node| &node.spec));
        self.nodes.push(options.node(spec, &origin));
        self.ports.push(ports);
        self.start_node(self.nodes.len() - 1);
        self.wait_until_ready();
    }

    /// Waits until all running nodes follow the same leader.
    #[track_caller]
    pub fn wait_until_ready(&self) {
        if let Err(error) = self.ready() {
            panic!("{error:#}");
        }
    }

    fn ready(&self) -> anyhow::Result<()> {
        self.runtime.block_on(async {
            let channel =
                |address| anyhow::Ok(Endpoint::from_shared(format!("http://{address}"))?.connect_lazy());
            let channels: Vec<Channel> = self.endpoints().iter().map(channel).collect::<Result<_, _>>()?;
            wait_until_ready(&self.nodes, &channels, READY_TIMEOUT).await
        })
    }

    /// A node, running or not.
    pub fn node(&self, i: usize) -> &Node {
        &self.nodes[i]
    }

    /// The addresses for clients, as `host:port`.
    pub fn endpoints(&self) -> Vec<String> {
        let specs = self.nodes.iter().map(|node| &node.spec);
        specs.map(|spec| spec.client.to_string()).collect()
    }

    /// Starts a node with the data that it has. Does not wait for it.
    pub fn start_node(&self, i: usize) {
        self.nodes[i].start().expect("brama starts");
    }

    /// Waits until a node accepts connections of clients. It may have no leader.
    #[track_caller]
    pub fn wait_until_listening(&self, i: usize) {
        let node = &self.nodes[i];
        self.poll(i, "listen for clients", READY_TIMEOUT, || {
            node.check().expect("the node runs");
            TcpStream::connect(node.spec.client).ok()
        });
    }

    /// Waits until a node has logged a line with this text, and returns the line.
    #[track_caller]
    pub fn wait_for_log(&self, i: usize, text: &str) -> String {
        self.poll(i, &format!("log {text:?}"), READY_TIMEOUT, || {
            let log = self.nodes[i].log_tail(usize::MAX);
            let line = log.lines().find(|line| line.contains(text));
            line.map(str::to_owned)
        })
    }

    /// Stops a node with SIGTERM.
    pub fn stop_node(&self, i: usize) -> ExitStatus {
        let stopped = self.runtime.block_on(self.nodes[i].stop(TIMEOUT));
        stopped.expect("the node stops")
    }

    /// Kills a node with SIGKILL.
    pub fn kill_node(&self, i: usize) {
        let killed = self.runtime.block_on(self.nodes[i].kill());
        killed.expect("the node ends");
    }

    /// Waits until a node has ended by itself.
    #[track_caller]
    pub fn wait_for_exit(&self, i: usize) -> ExitStatus {
        self.poll(i, "exit", TIMEOUT, || {
            self.nodes[i].exit_status().expect("a child")
        })
    }

    #[track_caller]
    fn poll<T>(&self, i: usize, what: &str, within: Duration, attempt: impl Fn() -> Option<T>) -> T {
        let deadline = Instant::now() + within;
        loop {
            if let Some(done) = attempt() {
                return done;
            }
            assert!(
                Instant::now() < deadline,
                "node {} did not {what} within {within:?}:\n{}",
                i + 1,
                self.nodes[i].log_tail(usize::MAX)
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
