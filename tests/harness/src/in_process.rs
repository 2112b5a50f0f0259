//! A cluster in the process of the test.
//!
//! The nodes run on the tokio runtime of the test, so they also end when the test panics.

use std::error::Error;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use brama_node::Node;
use brama_node::config::{Config, Override, Sources, load};
use brama_node::lifecycle::StartError;
use brama_node::tasks::controller::Tuning;
use tempfile::TempDir;

use crate::certificates::Certificates;
use crate::link::Link;
use crate::ports::Port;
use crate::spec::{ElectionTimeout, NodeSpec, Origin};
use crate::within;

/// The longest time for stopping a node.
pub const STOP_TIMEOUT: Duration = Duration::from_millis(4500);
/// How often a cluster tries to start with other ports.
const ATTEMPTS: u32 = 3;

/// The options of a cluster.
#[derive(Clone, Debug)]
pub struct Options {
    /// The number of nodes that create the cluster.
    pub nodes: u64,
    /// Overrides the timeouts in `file`.
    pub election_timeout: ElectionTimeout,
    /// The text of a configuration file for all nodes. The sections `node` and `cluster` are
    /// completed for each node.
    pub file: String,
    /// Settings that override the file, e.g. `("limits.max_events", "20")`.
    pub settings: Vec<(String, String)>,
    /// Whether clients connect through a [`Link`] to each node.
    pub links: bool,
    /// Whether nodes connect through a [`Link`] to each node that creates the cluster.
    pub peer_links: bool,
    /// `security.mode` of all nodes. `None`: they have no `[security]`.
    pub security: Option<&'static str>,
    /// The numbers of the controller. A test lengthens a timer that it would otherwise race.
    pub tuning: Tuning,
}

impl Default for Options {
    /// One node with default settings, but without elections.
    fn default() -> Self {
        Self {
            nodes: 1,
            election_timeout: ElectionTimeout::Long,
            file: String::new(),
            settings: Vec::new(),
            links: false,
            peer_links: false,
            security: None,
            tuning: Tuning::default(),
        }
    }
}

impl Options {
    /// These options with more settings.
    pub fn with(mut self, settings: &[(&str, &str)]) -> Self {
        let settings = settings.iter();
        self.settings
            .extend(settings.map(|(key, value)| (key.to_string(), value.to_string())));
        self
    }
}

/// Nodes with temporary data. The indexes of nodes begin with 0, their ids with 1.
pub struct Cluster {
    members: Vec<Member>,
    peer_links: Vec<Link>,
    options: Options,
    certificates: Certificates,
    data: TempDir,
}

struct Member {
    spec: NodeSpec,
    config: Config,
    node: Option<Node>,
    link: Option<Link>,
    _ports: [Port; 2],
}

/// All methods panic if what they need does not happen within [`TIMEOUT`](crate::TIMEOUT).
impl Cluster {
    /// Starts all nodes, and waits until they are ready and have a leader.
    pub async fn start(options: Options) -> Self {
        for _ in 0..ATTEMPTS {
            let mut cluster = Self::prepare(options.clone());
            match cluster.start_all().await {
                Ok(()) => {
                    cluster.ready().await;
                    return cluster;
                }
                Err(error) if is_port_taken(&error) => {
                    eprintln!("retrying with other ports: {error}");
                    cluster.stop().await;
                }
                Err(error) => panic!("a node does not start: {error}"),
            }
        }
        panic!("another process took a port, {ATTEMPTS} times");
    }

    /// Writes the configurations. Starts no node.
    pub fn prepare(options: Options) -> Self {
        let data = tempfile::tempdir().expect("a directory");
        let mut specs: Vec<_> = (1..=options.nodes)
            .map(|id| NodeSpec::on_loopback(id, data.path()).expect("free ports"))
            .collect();
        let mut peer_links = Vec::new();
        if options.peer_links {
            for (spec, _) in &mut specs {
                let link = Link::to(spec.peer);
                spec.peer_address = link.address();
                peer_links.push(link);
            }
        }
        let origin = Origin::members(specs.iter().map(|(spec, _)| spec));
        let certificates = Certificates::new(data.path().join("certificates"));
        let member = |(spec, ports)| Member::new(spec, ports, &origin, &options, &certificates);
        Self {
            members: specs.into_iter().map(member).collect(),
            peer_links,
            certificates,
            options,
            data,
        }
    }

    async fn start_all(&mut self) -> Result<(), StartError> {
        for member in &mut self.members {
            member.node = Some(Node::start(member.config.clone()).await?);
        }
        Ok(())
    }

    /// Starts a new node, which asks the others to join their cluster. Returns its index. Does not
    /// wait until it is a member.
    pub async fn join(&mut self) -> usize {
        let index = self.members.len();
        let (spec, ports) = NodeSpec::on_loopback(index as u64 + 1, self.data.path()).expect("free ports");
        let origin = Origin::join(self.members.iter().map(|member| &member.spec));
        self.members.push(Member::new(
            spec,
            ports,
            &origin,
            &self.options,
            &self.certificates,
        ));
        self.start_node(index).await;
        index
    }

    /// Waits until all running nodes are ready, and one of them is the leader.
    pub async fn ready(&self) {
        for node in self.running() {
            within("the node is ready", node.ready()).await;
        }
        self.leader().await;
    }

    /// Waits for a leader that has applied the entries of earlier terms. Returns its index.
    pub async fn leader(&self) -> usize {
        let leads = |node: &Node| node.replica().leadership().borrow().term.is_some();
        within("a node is the leader", async {
            loop {
                let mut members = self.members.iter();
                match members.position(|member| member.node.as_ref().is_some_and(leads)) {
                    Some(leader) => return leader,
                    None => tokio::time::sleep(Duration::from_millis(10)).await,
                }
            }
        })
        .await
    }

    /// A node that runs.
    pub fn node(&self, i: usize) -> &Node {
        self.members[i].node.as_ref().expect("the node runs")
    }

    /// The configuration of a node.
    pub fn config(&self, i: usize) -> &Config {
        &self.members[i].config
    }

    /// The certificates of nodes with `[security]`, and the first token.
    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// The address for clients: that of the link, if the cluster has links.
    pub fn address(&self, i: usize) -> SocketAddr {
        let member = &self.members[i];
        let link = member.link.as_ref().map(Link::address);
        link.unwrap_or(member.spec.client)
    }

    /// The link to a node. The cluster must have links.
    pub fn link(&self, i: usize) -> &Link {
        self.members[i].link.as_ref().expect("the cluster has links")
    }

    /// The only way from other nodes to a node. The cluster must have peer links.
    pub fn peer_link(&self, i: usize) -> &Link {
        &self.peer_links[i]
    }

    /// Starts a node with the data that it has.
    pub async fn start_node(&mut self, i: usize) {
        let member = &mut self.members[i];
        let started = Node::start(member.config.clone()).await;
        member.node = Some(started.unwrap_or_else(|error| panic!("node {i} does not start: {error}")));
    }

    /// Stops a node, if it runs.
    pub async fn stop_node(&mut self, i: usize) {
        if let Some(node) = self.members[i].node.take() {
            node.stop(STOP_TIMEOUT).await;
        }
    }

    /// Stops all nodes.
    pub async fn stop(self) {
        // At the same time, because the last node of a cluster has no other to transfer leadership
        // to.
        futures::future::join_all(self.running().map(|node| node.stop(STOP_TIMEOUT))).await;
    }

    fn running(&self) -> impl Iterator<Item = &Node> {
        self.members.iter().filter_map(|member| member.node.as_ref())
    }
}

impl Member {
    fn new(
        spec: NodeSpec,
        ports: [Port; 2],
        origin: &Origin,
        options: &Options,
        certificates: &Certificates,
    ) -> Self {
        let mut file = options.file.parse().expect("a valid file");
        options.election_timeout.apply(&mut file);
        if let Some(mode) = options.security {
            certificates.secure(&mut file, spec.id, mode);
        }
        spec.write_config(origin, &file).expect("a file");
        let flag = |(key, value): &(String, String)| Override {
            key: key.clone(),
            value: value.clone(),
            flag: "of the test".to_owned(),
        };
        let sources = Sources {
            file: Some(spec.config_path()),
            flags: options.settings.iter().map(flag).collect(),
            environment: Vec::new(),
        };
        let loaded = load(&sources).unwrap_or_else(|error| panic!("{error}"));
        Self {
            config: Config {
                tuning: options.tuning,
                ..loaded.config
            },
            node: None,
            link: options.links.then(|| Link::to(spec.client)),
            spec,
            _ports: ports,
        }
    }
}

/// Whether another process listens at an address of the node.
fn is_port_taken(error: &StartError) -> bool {
    let mut causes = std::iter::successors(Some(error as &dyn Error), |error| (*error).source());
    causes.any(|cause| {
        let cause = cause.downcast_ref::<std::io::Error>();
        cause.is_some_and(|cause| cause.kind() == ErrorKind::AddrInUse)
    })
}
