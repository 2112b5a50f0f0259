//! A cluster of real `brama` processes, with its files in a temporary folder.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use brama_harness::certificates::Certificates;
use brama_harness::ports::Port;
use brama_harness::processes::{self, Host, Node, PortTaken, START_ATTEMPTS, find_binary};
use brama_harness::spec::{self, NodeSpec, Origin};
use brama_proto::authorization::{Authorized, BearerToken};
use brama_proto::v1;
use brama_proto::v1::access_client::AccessClient;
use brama_tls::ClientTls;
use tempfile::TempDir;
use tokio::time::Instant;
use tonic::Code;

use crate::disk::Disk;
use crate::hosts::{self, Hosts, socket_address};
use crate::links::{Links, Shape};
use crate::lossy::{LossyDisk, LossyMount};
use crate::rpc::Nodes;

/// `cluster.name`.
pub(crate) const CLUSTER_NAME: &str = "faults";
/// The name in the certificate of the harness.
const CLIENT: &str = "faults";

/// A setting that replaces a default: section, key, value.
pub type Setting = (&'static str, &'static str, toml::Value);

/// The options of a cluster.
#[derive(Clone, Debug, Default)]
pub struct ClusterOptions {
    /// The binary of all nodes; `None`: [`find_binary`].
    pub binary: Option<PathBuf>,
    /// Settings in the configuration of every node.
    pub settings: Vec<Setting>,
    /// Environment variables of single nodes, by id.
    pub env: Vec<(u64, Vec<(String, String)>)>,
    /// The size in MiB of a separate [`Disk`] for each node; `None`: no separate disks. Requires
    /// root.
    pub disk_mib: Option<u32>,
    /// The size in MiB of a separate [`LossyDisk`] for each node; `None`: no separate disks.
    /// Requires root.
    pub lossy_mib: Option<u64>,
    /// The number of nodes; `None`: three.
    pub nodes: Option<u64>,
    /// The hosts of the nodes; `None`: all nodes run on loopback.
    pub hosts: Option<Arc<Hosts>>,
    /// Whether each link between hosts goes through a proxy.
    pub proxies: bool,
    /// The behaviour of these proxies from the first start of the nodes.
    pub link_shape: Shape,
    /// Whether the nodes have the default timing of Raft even if speed is not judged.
    pub default_timing: bool,
    /// Whether the nodes have `[security]`.
    pub secure: bool,
}

/// The moment of a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PowerCut {
    /// The processes are stopped first (SIGSTOP), so no write is in progress.
    BetweenWrites,
    /// The disks lose power first, in the middle of any write. The processes continue until they
    /// are killed.
    InTheMiddle,
}

/// A cluster with the nodes 1, 2, 3 and possibly more. Dropping it kills the nodes and removes the
/// folder, unless the folder is kept.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    /// By position; empty if the data is in the folder. After `nodes`, so that the nodes are killed
    /// before their disks are removed.
    disks: Vec<Disk>,
    disk_mib: Option<u32>,
    /// By position, like `disks`.
    lossy: Vec<LossyMount>,
    /// Reserves the ports of the nodes, if they run on loopback.
    ports: Vec<[Port; 2]>,
    folder: TempDir,
    binary: PathBuf,
    settings: Vec<Setting>,
    default_timing: bool,
    links: Option<Links>,
    security: Option<Security>,
    /// Removed last, after everything that runs on the hosts.
    hosts: Option<Arc<Hosts>>,
}

/// The certificates of a cluster with `[security]`, and how the harness connects to it.
#[derive(Debug)]
struct Security {
    certificates: Certificates,
    tls: ClientTls,
}

impl Cluster {
    /// Starts the nodes, and waits until all of them follow the same leader.
    ///
    /// # Errors
    /// If there is no binary, or if the cluster is not ready in time.
    pub async fn start(options: ClusterOptions) -> anyhow::Result<Self> {
        Self::start_in(&std::env::temp_dir(), options).await
    }

    /// Like [`Cluster::start`], with the folder of the cluster in `under`. This selects the disk
    /// for the data.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub async fn start_in(under: &Path, options: ClusterOptions) -> anyhow::Result<Self> {
        let mut attempt = 1;
        loop {
            match Self::try_start(under, options.clone()).await {
                Err(error) if error.is::<PortTaken>() && attempt < START_ATTEMPTS => attempt += 1,
                result => return result,
            }
        }
    }

    async fn try_start(under: &Path, options: ClusterOptions) -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new()
            .prefix("brama-faults-")
            .tempdir_in(under)?;
        let security = options.secure.then(|| {
            let certificates = Certificates::of_cluster(CLUSTER_NAME, folder.path().join("certificates"));
            let tls = certificates.issue_client(CLIENT);
            Security { certificates, tls }
        });
        let mut cluster = Self {
            nodes: Vec::new(),
            disks: Vec::new(),
            disk_mib: options.disk_mib,
            lossy: Vec::new(),
            ports: Vec::new(),
            folder,
            binary: options.binary.map_or_else(find_binary, Ok)?,
            settings: options.settings,
            default_timing: options.default_timing,
            links: None,
            security,
            hosts: options.hosts,
        };
        if let (Some(hosts), true) = (&cluster.hosts, options.proxies) {
            cluster
                .links
                .insert(Links::start(hosts)?)
                .set_all(options.link_shape);
        }
        for id in 1..=options.nodes.unwrap_or(3) {
            let env = options.env.iter().find(|(of, _)| *of == id);
            cluster.define(id, env.map(|(_, env)| env.clone()).unwrap_or_default())?;
        }
        let origin = Origin::members(cluster.specs());
        if let Some(mib) = options.lossy_mib {
            for node in &cluster.nodes {
                cluster.lossy.push(LossyMount::new(&node.data_dir(), mib)?);
            }
        }
        for node in &cluster.nodes {
            cluster.configure(node, &origin)?;
            node.start()?;
        }
        if let Some(security) = &cluster.security {
            let admitted = security.admit(&cluster, Duration::from_secs(60)).await;
            admitted.with_context(|| cluster.tails())?;
        }
        cluster
            .wait_until_ready(Duration::from_secs(60))
            .await
            .with_context(|| cluster.tails())?;
        cluster.raise_level(Duration::from_secs(60)).await?;
        Ok(cluster)
    }

    /// A cluster starts with level 1 if one of its nodes is slow to respond.
    async fn raise_level(&self, within: Duration) -> anyhow::Result<()> {
        let (nodes, deadline) = (self.connect()?, Instant::now() + within);
        let mut raised = None;
        while Instant::now() < deadline {
            match status(&nodes, 0).await {
                Some(status) if status.feature_level >= status.newest_feature_level => return Ok(()),
                Some(_) => raised = Some(nodes.cluster(0).upgrade(v1::UpgradeRequest {}).await),
                None => {}
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        bail!("the cluster does not get the newest feature level: {raised:?}")
    }

    /// Adds and starts a node that joins through the running ones. Does not wait for it. Returns
    /// its position.
    ///
    /// # Errors
    /// If the node cannot be started.
    pub fn join(&mut self, id: u64) -> anyhow::Result<usize> {
        let origin = Origin::join(self.specs());
        self.define(id, Vec::new())?;
        let position = self.nodes.len() - 1;
        let node = &self.nodes[position];
        self.configure(node, &origin)?;
        node.start()?;
        Ok(position)
    }

    /// Cuts the power of these nodes and restores it. Their processes are killed, and everything
    /// that they had not synced is lost. The nodes are not started again.
    ///
    /// # Errors
    /// If the cut fails, for example because the nodes have no separate disks.
    pub async fn cut_power(&mut self, positions: &[usize], cut: PowerCut) -> anyhow::Result<()> {
        if self.disks.len() != self.nodes.len() {
            bail!("these nodes have no separate disks");
        }
        if cut == PowerCut::BetweenWrites {
            for position in positions {
                self.nodes[*position].pause()?;
            }
        }
        let disks: Vec<_> = positions.iter().map(|position| &self.disks[*position]).collect();
        tokio::task::block_in_place(|| Disk::cut(&disks))?;
        self.kill(positions).await?;
        for position in positions {
            let disk = &mut self.disks[*position];
            tokio::task::block_in_place(|| disk.power_up())?;
        }
        Ok(())
    }

    /// Kills these nodes at the same moment.
    pub(crate) async fn kill(&self, positions: &[usize]) -> anyhow::Result<()> {
        let nodes = || positions.iter().map(|position| &self.nodes[*position]);
        nodes().try_for_each(Node::send_kill)?;
        futures::future::try_join_all(nodes().map(Node::kill)).await?;
        Ok(())
    }

    /// Starts or resumes these nodes, unless they run. Does not wait for them.
    pub(crate) fn revive(&self, positions: &[usize]) -> anyhow::Result<()> {
        for node in positions.iter().map(|position| &self.nodes[*position]) {
            node.start()?;
            if !node.is_up() {
                node.resume()?;
            }
        }
        Ok(())
    }

    /// The addresses for clients as `host:port`, by position.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.specs().map(|spec| spec.client.to_string()).collect()
    }

    /// The settings of `crates/client` with the certificates that the nodes need. They have no
    /// endpoints.
    pub(crate) fn client_settings(&self) -> brama_client::ClientBuilder {
        let settings = brama_client::Client::builder();
        let Some(Security { certificates, .. }) = &self.security else {
            return settings;
        };
        let [certificate, key] = ["crt", "key"].map(|end| certificates.path(&format!("{CLIENT}.{end}")));
        settings
            .ca_file(certificates.path("ca.crt"))
            .certificate_files(certificate, key)
    }

    /// The disk of a node. The cluster must have [`ClusterOptions::disk_mib`].
    pub(crate) fn disk(&self, position: usize) -> &Disk {
        &self.disks[position]
    }

    /// The lossy disks by position; empty without [`ClusterOptions::lossy_mib`].
    pub fn lossy_disks(&self) -> Vec<LossyDisk> {
        self.lossy.iter().map(|mount| mount.disk().clone()).collect()
    }

    /// Ends the processes of these nodes after the power of their [`LossyDisk`]s was cut, and
    /// restores the power. The nodes are not started again.
    ///
    /// # Errors
    /// If a process does not end.
    pub async fn power_up(&self, positions: &[usize]) -> anyhow::Result<()> {
        for position in positions {
            self.nodes[*position].send_kill()?;
        }
        for position in positions {
            // A process that waits for a disk without power cannot end before the disk releases it.
            let disk = self.lossy.get(*position).map(LossyMount::disk);
            if let Some(disk) = disk {
                disk.release();
            }
            self.nodes[*position].kill().await?;
            if let Some(disk) = disk {
                disk.power_up();
            }
        }
        Ok(())
    }

    /// The nodes, ordered by id.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The folder of the cluster.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Keeps the folder when the cluster ends. The content of lossy disks is copied to it in its
    /// current state.
    pub fn keep_folder(&mut self) {
        self.folder.disable_cleanup(true);
        for (node, mount) in self.nodes.iter().zip(&self.lossy) {
            let copy = node.spec.folder.join("data-as-it-was");
            if let Err(error) = mount.disk().save(&copy) {
                eprintln!("cannot write {}: {error:#}", copy.display());
            }
        }
    }

    /// Creates new connections to all nodes.
    ///
    /// # Errors
    /// Never, because all addresses are valid.
    pub fn connect(&self) -> anyhow::Result<Nodes> {
        let host = self
            .hosts
            .as_ref()
            .map(|hosts| hosts.clients().clone() as Arc<dyn Host>);
        Nodes::connect(host, self.tls(), self.addresses())
    }

    /// Creates a connection to a node from its own host, so that network faults do not affect it.
    ///
    /// # Errors
    /// If there is no such host.
    pub fn connect_locally(&self, node: &Node) -> anyhow::Result<Nodes> {
        let host = self.hosts.as_ref().map(|hosts| hosts.node(node.spec.id));
        let host = host.transpose()?.map(|host| host.clone() as Arc<dyn Host>);
        Nodes::connect(host, self.tls(), [node.spec.client])
    }

    /// A token with all rights, if the nodes have `[security]`.
    pub fn token(&self) -> Option<&str> {
        Some(self.security.as_ref()?.certificates.first_token())
    }

    fn tls(&self) -> Option<&ClientTls> {
        self.security.as_ref().map(|security| &security.tls)
    }

    /// The proxies between the nodes, if the cluster has any.
    pub fn links(&self) -> Option<&Links> {
        self.links.as_ref()
    }

    /// The hosts of the nodes, if they do not run on loopback.
    pub fn hosts(&self) -> Option<&Arc<Hosts>> {
        self.hosts.as_ref()
    }

    /// The addresses for clients, by position.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.spec.client).collect()
    }

    /// The status of each node; `None` if a node does not answer.
    pub async fn statuses(&self, nodes: &Nodes) -> Vec<Option<v1::ClusterStatusResponse>> {
        let ask = (0..nodes.len()).map(|position| status(nodes, position));
        futures::future::join_all(ask).await
    }

    /// The position of the leader in the newest term; `None` if no node leads.
    pub async fn leader(&self, nodes: &Nodes) -> Option<usize> {
        processes::leader(&self.statuses(nodes).await)
    }

    /// Waits until the cluster has a leader.
    ///
    /// # Errors
    /// If it has none in time.
    pub async fn wait_for_leader(&self, nodes: &Nodes, within: Duration) -> anyhow::Result<usize> {
        let deadline = Instant::now() + within;
        loop {
            if let Some(position) = self.leader(nodes).await {
                return Ok(position);
            }
            if Instant::now() > deadline {
                bail!("no leader within {within:?}\n{}", self.tails());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until all running nodes follow the same leader and have applied everything that it had
    /// committed.
    ///
    /// # Errors
    /// If that takes too long.
    pub async fn wait_until_ready(&self, within: Duration) -> anyhow::Result<()> {
        processes::wait_until_ready(&self.nodes, self.connect()?.channels(), within).await
    }

    /// The last lines of each node's log.
    pub fn tails(&self) -> String {
        self.nodes.iter().map(Node::titled_log_tail).collect()
    }

    fn specs(&self) -> impl Iterator<Item = &NodeSpec> {
        self.nodes.iter().map(|node| &node.spec)
    }

    fn define(&mut self, id: u64, env: Vec<(String, String)>) -> anyhow::Result<()> {
        let node = |spec| Node::new(self.binary.clone(), spec).with_env(env);
        let node = match &self.hosts {
            Some(hosts) => {
                let folder = self.folder.path().join(format!("node{id}"));
                std::fs::create_dir_all(&folder)?;
                node(spec_on_host(id, folder, self.links.is_some())).on_host(hosts.node(id)?.clone())
            }
            None => {
                let (spec, ports) = NodeSpec::on_loopback(id, self.folder.path())?;
                self.ports.push(ports);
                node(spec)
            }
        };
        if let Some(mib) = self.disk_mib {
            let image = node.spec.folder.join("disk.image");
            let disk = tokio::task::block_in_place(|| Disk::make(&image, &node.data_dir(), mib))?;
            self.disks.push(disk);
        }
        self.nodes.push(node);
        Ok(())
    }

    fn configure(&self, node: &Node, origin: &Origin) -> anyhow::Result<()> {
        let mut file = toml::Table::new();
        spec::set(&mut file, "cluster", "name", CLUSTER_NAME);
        spec::set(&mut file, "log", "format", "json");
        spec::set(&mut file, "log", "level", "info");
        spec::set(&mut file, "events", "progress_interval", "500ms");
        if !self.default_timing && !crate::speed::is_judged() {
            // Requests between nodes have timeouts that follow from these. With the defaults, slow
            // nodes hold one election after the other.
            spec::set(&mut file, "raft", "heartbeat_interval", "400ms");
            spec::set(&mut file, "raft", "election_timeout_min", "1500ms");
            spec::set(&mut file, "raft", "election_timeout_max", "2s");
        }
        for (section, key, value) in &self.settings {
            spec::set(&mut file, section, key, value.clone());
        }
        if let Some(security) = &self.security {
            security.certificates.secure(&mut file, node.spec.id, "required");
        }
        Ok(node.spec.write_config(origin, &file)?)
    }
}

impl Security {
    /// Gives the certificate of the harness all rights.
    async fn admit(&self, cluster: &Cluster, within: Duration) -> anyhow::Result<()> {
        let token =
            BearerToken::new(self.certificates.first_token()).context("the first token is invalid")?;
        let request = v1::CreateTokenRequest {
            name: CLIENT.to_owned(),
            role: v1::AccessRole::Admin.into(),
            certificate: true,
            ..Default::default()
        };
        let nodes = cluster.connect()?;
        let deadline = Instant::now() + within;
        loop {
            let channel = Authorized::new(nodes.channels()[0].clone(), Some(token.clone()));
            match AccessClient::new(channel).create_token(request.clone()).await {
                Ok(_) => return Ok(()),
                // An earlier attempt succeeded.
                Err(status) if status.code() == Code::AlreadyExists => return Ok(()),
                Err(status) if Instant::now() > deadline => {
                    return Err(status).context("cannot create a token");
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    }
}

/// A node with the fixed addresses of its host.
fn spec_on_host(id: u64, folder: PathBuf, proxied: bool) -> NodeSpec {
    let own = hosts::address(id);
    let known = if proxied { hosts::proxy_address(id) } else { own };
    NodeSpec {
        id,
        client: socket_address(own, hosts::CLIENT_PORT),
        peer: socket_address(own, hosts::PEER_PORT),
        peer_address: socket_address(known, hosts::PEER_PORT),
        folder,
    }
}

/// The status of the node at `position`; `None` if it does not answer.
pub async fn status(nodes: &Nodes, position: usize) -> Option<v1::ClusterStatusResponse> {
    processes::status(&nodes.channels()[position]).await
}
