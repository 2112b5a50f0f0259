//! Tests G16: a node falls behind because of its disk or its links, while a circuit is opened and
//! closed again and again. Its clients obey each change in time. The node says that it is behind,
//! and still serves local reads and subscriptions.

mod clients;

use std::cell::Cell;
use std::sync::Arc;

use brama_client::StateName;
use brama_proto::v1::fleet_client::FleetClient;
use tokio_util::sync::CancellationToken;

use self::clients::Watchers;
use crate::check::freshness;
use crate::claims;
use crate::cluster::status;
use crate::disk::DiskFault;
use crate::hosts::Hosts;
use crate::links::Shape;
use crate::toolkit::*;

/// From the commit of a change until all clients obey it.
const MAX_DELAY: Micros = 5_000_000;
/// Three voters and a learner.
const NODES: usize = 4;
const LEARNER: usize = 3;
/// The circuit that changes. The one before it gets the ballast.
const CIRCUIT: usize = 1;
const LOGGED: [&str; 2] = ["this node is behind the cluster, and", "this node has caught up"];

/// Let a node fall behind by a full disk, a hanging disk or a thin link: its clients leave it
#[derive(Args, Debug)]
pub struct Arguments {
    /// Clients on the node
    #[arg(long, default_value_t = 100)]
    clients: usize,
    /// Only one cause for each role
    #[arg(long)]
    short: bool,
    /// Only this cause
    #[arg(long)]
    cause: Option<Cause>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Leader,
    Follower,
    Learner,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Cause {
    FullDisk,
    HungDisk,
    /// Heartbeats pass, and entries are late.
    ThinLink,
    /// Heartbeats are late too.
    ChokedLink,
}

/// The first three are the short size.
const STEPS: [(Role, Cause); 10] = [
    (Role::Follower, Cause::FullDisk),
    (Role::Learner, Cause::ThinLink),
    (Role::Leader, Cause::HungDisk),
    (Role::Follower, Cause::HungDisk),
    (Role::Follower, Cause::ThinLink),
    (Role::Follower, Cause::ChokedLink),
    (Role::Learner, Cause::FullDisk),
    (Role::Learner, Cause::HungDisk),
    (Role::Learner, Cause::ChokedLink),
    (Role::Leader, Cause::FullDisk),
];

pub(super) async fn run(arguments: Arguments) -> Result<Findings> {
    let Arguments { clients, short, .. } = arguments;
    let mut chosen = STEPS[..if short { 3 } else { STEPS.len() }].to_vec();
    chosen.retain(|(_, cause)| arguments.cause.is_none_or(|only| only == *cause));
    let hosts = Arc::new(Hosts::make(NODES as u64)?);
    // With the short log, a node that was behind needs a snapshot.
    let mut setup = Setup::plain(2)
        .disks(128)
        .set("limits", "min_free_bytes", 16 * 1024 * 1024)
        .short_log(50, 20);
    (setup.nodes.hosts, setup.nodes.proxies) = (Some(hosts.clone()), true);
    let mut cluster = setup.start().await?;
    cluster.join_as_learner().await?;
    let (host, stop) = (ClientHost::new(&hosts)?, CancellationToken::new());
    let mut findings = Findings::default();
    let steps = async {
        let _stop = stop.drop_guard_ref();
        for (role, cause) in chosen {
            cluster.wait_until_ready().await?;
            let step = Step::new(&cluster, &host, role, cause).await?;
            if let Err(error) = step.play(clients, &mut findings).await? {
                findings.broken("G16", format!("{role:?} with {cause:?}: {error:#}"));
                return Ok(());
            }
        }
        cluster.wait_until_ready().await
    };
    let record = claims::record(cluster.connections.clone(), cluster.clock, stop.clone());
    let (played, claims) = tokio::join!(steps, record);
    played?;
    let events = cluster.ledger.events();
    findings.merge(freshness::check(&events, &claims, freshness::max_age()));
    if findings.verdict() == Verdict::Broken {
        return cluster.close(findings);
    }
    cluster.finish(findings).await
}

/// One fault of one node.
struct Step<'a> {
    cluster: &'a TestCluster,
    host: &'a ClientHost,
    role: Role,
    cause: Cause,
    node: usize,
    /// Takes the writes.
    healthy: usize,
}

impl<'a> Step<'a> {
    async fn new(cluster: &'a TestCluster, host: &'a ClientHost, role: Role, cause: Cause) -> Result<Self> {
        let leader = cluster.leader().await?;
        let [follower, healthy] = others(leader);
        let node = match role {
            Role::Leader => leader,
            Role::Follower => follower,
            Role::Learner => LEARNER,
        };
        Ok(Self {
            cluster,
            host,
            role,
            cause,
            node,
            healthy,
        })
    }

    /// The inner error is what the node or its clients did wrong.
    async fn play(&self, clients: usize, findings: &mut Findings) -> Result<Result<()>> {
        let Self { cluster, node, .. } = *self;
        let watchers = self.host.watch(cluster, node, &self.name()?, clients).await?;
        let lines = || LOGGED.map(|text| logged(cluster.node(node), text));
        let before = lines();
        let disk_fault = self.begin()?;
        let observed = self.observe(&watchers, before[0], findings).await;
        tokio::task::block_in_place(|| drop(disk_fault));
        self.shape_links(Shape::Clean)?;
        if observed.is_err() || !self.keeps_contact() {
            return Ok(observed);
        }
        Ok(wait(LOGGED[1], async || lines()[1] > before[1]).await)
    }

    fn begin(&self) -> Result<Option<DiskFault>> {
        let disk = self.cluster.processes.disk(self.node);
        let throttle = |bytes_per_second| self.shape_links(Shape::Throttled { bytes_per_second });
        tokio::task::block_in_place(|| match self.cause {
            Cause::FullDisk => disk.fill().map(Some),
            Cause::HungDisk => disk.freeze().map(Some),
            Cause::ThinLink => throttle(50_000).map(|()| None),
            Cause::ChokedLink => throttle(1000).map(|()| None),
        })
    }

    fn shape_links(&self, shape: Shape) -> Result<()> {
        let links = self.cluster.processes.links().context("no proxies")?;
        let id = self.node as u64 + 1;
        for other in (1..=NODES as u64).filter(|other| *other != id) {
            links.get((other, id))?.set(shape);
            links.get((id, other))?.set(shape);
        }
        Ok(())
    }

    /// Whether heartbeats are sure to reach the node, so that it knows that it alone is behind.
    fn keeps_contact(&self) -> bool {
        self.cause != Cause::ChokedLink
    }

    /// `warnings`: how often the node has logged before that it is behind.
    async fn observe(&self, watchers: &Watchers, warnings: usize, findings: &mut Findings) -> Result<()> {
        let Self { cluster, node, .. } = *self;
        let is_behind = Cell::new(false);
        let says_so = async {
            self.check_responses().await?;
            self.wait_for_gauge("brama_ready", 0.0).await?;
            if self.keeps_contact() {
                let has_logged = async || logged(cluster.node(node), LOGGED[0]) > warnings;
                wait(LOGGED[0], has_logged).await?;
                self.wait_for_gauge("brama_raft_is_behind", 1.0).await?;
            }
            is_behind.set(true);
            anyhow::Ok(())
        };
        // A node keeps up for as long as its journal, its memory or its link has room.
        let ballast = async {
            while !is_behind.get() {
                if status(&cluster.connections, node)
                    .await
                    .is_some_and(|status| status.has_quorum)
                {
                    cluster.calls.write_ballast_once(self.healthy).await;
                }
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        let changes = async {
            let (mut longest, mut is_last) = (0, false);
            while !is_last {
                is_last = is_behind.get();
                let expiry = Duration::from_secs(600);
                cluster.calls.open(self.healthy, CIRCUIT, expiry).await?;
                longest = longest.max(watchers.wait_for(StateName::Open).await?);
                cluster.calls.close(self.healthy, CIRCUIT).await?;
                longest = longest.max(watchers.wait_for(StateName::Closed).await?);
            }
            Ok(longest)
        };
        let ((), (), longest) = tokio::try_join!(says_so, ballast, changes)?;
        let what = format!("{:?} with {:?}: clients obey after", self.role, self.cause);
        findings.limit("G16", &what, longest, MAX_DELAY);
        Ok(())
    }

    /// Waits until `Sync`, local reads and subscriptions say that the node is behind.
    async fn check_responses(&self) -> Result<()> {
        let (nodes, node) = (&self.cluster.connections, self.node);
        let sync = async || {
            let client = FleetClient::new(nodes.channels()[node].clone());
            let response = call!(client, sync, v1::SyncRequest::default()).await;
            response.is_ok_and(|response| !response.has_quorum)
        };
        wait("`Sync` says that the node is behind", sync).await?;
        let request = v1::AvailableRequest {
            name: Some(self.name()?),
            consistency: None,
        };
        let read = async || {
            let response = call!(nodes.circuits(node), available, request.clone()).await;
            response.is_ok_and(|response| response.header.is_some_and(|header| header.stale()))
        };
        wait("a local read says that it is stale", read).await?;
        let subscribe = async || {
            let mut events = call!(nodes.events(node), subscribe, v1::SubscribeRequest::default())
                .await
                .ok()?;
            let first = tokio::time::timeout(CALL_TIMEOUT, events.message()).await;
            match first.ok()?.ok()??.message? {
                v1::subscribe_response::Message::Progress(progress) if !progress.has_quorum => Some(()),
                _ => None,
            }
        };
        wait_for("a subscription says that the node is behind", subscribe).await
    }

    async fn wait_for_gauge(&self, name: &str, value: f64) -> Result<()> {
        let node = self.cluster.node(self.node);
        let has_value = async || self.host.gauge(node, name).await == Some(value);
        wait(&format!("{name} is {value}"), has_value).await
    }

    fn name(&self) -> Result<v1::CircuitName> {
        let (_, spec) = self.cluster.circuits.iter().nth(CIRCUIT).context("no circuit")?;
        Ok(spec.name.clone())
    }
}
