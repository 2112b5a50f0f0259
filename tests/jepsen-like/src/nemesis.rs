//! Causes faults in a run, one or several at once.
//!
//! Faults are chosen in rounds, so that a long run leaves none out. Each round contains every
//! family once, and each family goes through all its faults. The seed determines the order. Faults
//! can overlap unless they need the same process, packets or link.
//!
//! Each fault is verified after it began ([`FaultRecord::proof`]), and network cuts also after they
//! ended. [`Span`]s record whether the cluster had a majority at each moment.

mod clock;
mod cluster_state;
mod fault;
mod part;
mod plan;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use brama_harness::processes::Node;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::hosts::Hosts;
use crate::links::{Counts, Link, Probes, Proxy};
use crate::lossy::LossyDisk;
use crate::rpc::Nodes;
use crate::time::{Clock, Micros, micros};

pub use clock::{ClockFault, FakeClock, UNTIL_NOTED, libfaketime};
use cluster_state::ClusterState;
pub use cluster_state::{Availability, Span};
pub use fault::{Family, Fault, FaultRecord};
pub use part::Part;
use plan::{Roles, plan};

/// How long a fault waits for a leader. Without one, it would hit a follower and be recorded as
/// another fault.
const LEADER: Duration = Duration::from_secs(5);
/// How often a fault that leaves a majority lasts long.
const LONG: f64 = 0.4;

/// The options of the nemesis.
#[derive(Clone, Debug)]
pub struct NemesisOptions {
    /// The chosen families.
    pub families: Vec<Family>,
    /// The clocks of the nodes by position; may be empty.
    pub clocks: Vec<FakeClock>,
    /// The length of the run. Short runs have no long faults.
    pub run: Duration,
}

/// Causes faults until it is stopped, and ends all of them.
#[derive(Debug)]
pub struct Nemesis {
    context: Arc<FaultContext>,
    rng: StdRng,
    families: Vec<Family>,
    /// The remaining faults of the current round, by position of the family.
    remaining: Vec<Vec<Fault>>,
    round: Vec<usize>,
    long: std::ops::RangeInclusive<u64>,
}

/// Everything that the faults act on.
#[derive(Debug)]
pub(crate) struct FaultContext {
    cluster: Arc<Cluster>,
    nodes: Nodes,
    clock: Clock,
    probes: Option<Probes>,
    clocks: Vec<FakeClock>,
    cluster_state: Mutex<ClusterState>,
    records: Mutex<Vec<FaultRecord>>,
    active: Mutex<Vec<(u64, Fault)>>,
    /// How long restarted nodes took until they served clients.
    starts: Mutex<Vec<Micros>>,
}

/// A fault that was chosen.
struct PlannedFault {
    number: u64,
    fault: Fault,
    after: Duration,
    hold: Duration,
    seed: u64,
}

impl Nemesis {
    /// Creates a nemesis. The seed determines its choices, together with who leads when.
    ///
    /// # Errors
    /// If it cannot test the network.
    pub fn new(
        cluster: Arc<Cluster>,
        options: NemesisOptions,
        clock: Clock,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let probes = match cluster.hosts() {
            Some(hosts) => Some(Probes::start(hosts.clone())?),
            None => None,
        };
        let ids = cluster.nodes().iter().map(|node| node.spec.id);
        let context = FaultContext {
            cluster_state: Mutex::new(ClusterState::new(ids, clock.now())),
            nodes: cluster.connect()?,
            cluster,
            clock,
            probes,
            clocks: options.clocks,
            records: Mutex::default(),
            active: Mutex::default(),
            starts: Mutex::default(),
        };
        let long = match options.run.as_secs() {
            0..30 => 5..=6,
            30..120 => 5..=8,
            _ => 5..=15,
        };
        Ok(Self {
            context: Arc::new(context),
            rng: StdRng::seed_from_u64(seed ^ 0xfa17),
            remaining: vec![Vec::new(); options.families.len()],
            families: options.families,
            round: Vec::new(),
            long,
        })
    }

    /// A record of the faults, which can be read while the nemesis runs.
    pub fn log(&self) -> FaultLog {
        FaultLog(self.context.clone())
    }

    /// Causes faults until `stop`. All faults have ended when it returns.
    ///
    /// # Errors
    /// If a fault cannot begin or end, or has no effect although it should. Then the run proves
    /// nothing.
    pub async fn run(mut self, stop: CancellationToken) -> anyhow::Result<()> {
        let mut number = 0;
        while !stop.is_cancelled() {
            let together = match self.rng.random_range(0..10) {
                0..4 => 1,
                4..7 => 2,
                _ => 3,
            };
            let orders: Vec<PlannedFault> = (0..together)
                .map(|place| {
                    number += 1;
                    self.draw(number, place)
                })
                .collect();
            let strikes = orders.iter().map(|order| self.context.run_fault(order, &stop));
            let struck = futures::future::try_join_all(strikes).await?;
            for (order, struck) in orders.iter().zip(struck) {
                if !struck {
                    self.put_back(order.fault);
                }
            }
            let rest = Duration::from_millis(self.rng.random_range(300..1800));
            stop.run_until_cancelled(tokio::time::sleep(rest)).await;
        }
        Ok(())
    }

    fn draw(&mut self, number: u64, place: u32) -> PlannedFault {
        if self.round.is_empty() {
            self.round = (0..self.families.len()).collect();
            self.round.shuffle(&mut self.rng);
        }
        let family = self.round.pop().unwrap_or(0);
        let bag = &mut self.remaining[family];
        if bag.is_empty() {
            *bag = Fault::of(self.families[family], self.context.cluster.nodes().len());
            bag.shuffle(&mut self.rng);
        }
        let fault = bag.pop().unwrap_or(Fault::KillLeader);
        let after = if place == 0 {
            0
        } else {
            self.rng.random_range(0..1500)
        };
        let is_long = fault.leaves_majority() && self.rng.random_bool(LONG);
        let hold = if is_long {
            self.rng.random_range(self.long.clone()) * 1000
        } else {
            self.rng.random_range(300..2500)
        };
        PlannedFault {
            number,
            fault,
            after: Duration::from_millis(after),
            hold: Duration::from_millis(hold),
            seed: self.rng.random(),
        }
    }

    /// Adds a fault to the round again, because it did not happen.
    fn put_back(&mut self, fault: Fault) {
        let family = self.families.iter().position(|family| *family == fault.family());
        if let Some(family) = family {
            self.remaining[family].push(fault);
            self.round.push(family);
        }
    }
}

/// The faults of a nemesis, and the state of the cluster.
#[derive(Clone, Debug)]
pub struct FaultLog(Arc<FaultContext>);

impl FaultLog {
    /// All faults that have ended.
    pub fn records(&self) -> Vec<FaultRecord> {
        self.0.records.lock().clone()
    }

    /// The number of faults that have ended.
    pub fn count(&self) -> usize {
        self.0.records.lock().len()
    }

    /// The active faults.
    pub fn active(&self) -> Vec<Fault> {
        self.0.active.lock().iter().map(|(_, fault)| *fault).collect()
    }

    /// How long each restarted node took until it served clients.
    pub fn starts(&self) -> Vec<Micros> {
        self.0.starts.lock().clone()
    }

    /// All periods until now, with the state of the majority in each.
    pub fn spans(&self) -> Vec<Span> {
        self.0.cluster_state.lock().spans(self.0.clock.now())
    }
}

impl FaultContext {
    /// Runs a fault from its beginning to its end. Returns whether it had a visible effect. It does
    /// not happen if other faults use the same resources, or if there is no leader.
    async fn run_fault(&self, order: &PlannedFault, stop: &CancellationToken) -> anyhow::Result<bool> {
        if stop
            .run_until_cancelled(tokio::time::sleep(order.after))
            .await
            .is_none()
        {
            return Ok(false);
        }
        let Ok(leader) = self.cluster.wait_for_leader(&self.nodes, LEADER).await else {
            return Ok(false);
        };
        let leader = self.cluster.nodes()[leader].spec.id;
        let mut rng = StdRng::seed_from_u64(order.seed);
        let roles = Roles::new(self.ids(), leader, &mut rng);
        let parts = plan(order.fault, &roles, &mut rng);
        let resources = parts.iter().flat_map(Part::resources).collect();
        if stop.is_cancelled() || !self.cluster_state.lock().claim(&resources) {
            return Ok(false);
        }
        self.active.lock().push((order.number, order.fault));
        let record = self.install_and_remove(order, &parts, stop).await;
        self.active.lock().retain(|(number, _)| *number != order.number);
        if order.fault.family() == Family::Clock {
            tokio::time::sleep(UNTIL_NOTED).await;
        }
        self.cluster_state.lock().release(&resources);
        let record = record.with_context(|| format!("{:?}: {parts:?}", order.fault))?;
        let is_proven = record.proof.is_some();
        self.records.lock().push(record);
        Ok(is_proven)
    }

    async fn install_and_remove(
        &self,
        order: &PlannedFault,
        parts: &[Part],
        stop: &CancellationToken,
    ) -> anyhow::Result<FaultRecord> {
        let before = self.link_counts(parts)?;
        let from = self.clock.now();
        self.cluster_state.lock().begin_fault(parts, from);
        let mut proofs = Vec::new();
        for part in parts {
            proofs.extend(part.install(self).await?);
        }
        let installed = self.clock.now();
        let hold = async {
            stop.run_until_cancelled(tokio::time::sleep(order.hold)).await;
        };
        let keep = futures::future::try_join_all(parts.iter().map(|part| part.keep(self)));
        tokio::select! {
            () = hold => {}
            kept = keep => { kept?; }
        }
        proofs.extend(self.link_proof(parts, &before)?);
        let held_until = self.clock.now();
        for part in parts {
            part.remove(self).await?;
        }
        let until = self.clock.now();
        self.cluster_state.lock().end_fault(parts, until);
        let nodes: BTreeSet<u64> = parts.iter().flat_map(Part::nodes).collect();
        // These parts have ended when their installation returns, so they lasted from the
        // beginning.
        let at_once = parts
            .iter()
            .any(|part| matches!(part, Part::Transfer { .. } | Part::Restart { .. }));
        Ok(FaultRecord {
            fault: order.fault,
            family: order.fault.family(),
            nodes: nodes.into_iter().collect(),
            what: format!("{parts:?}"),
            from,
            held_from: if at_once { from } else { installed },
            held_until,
            until,
            proof: (!proofs.is_empty()).then(|| proofs.join("; ")),
        })
    }

    fn link_counts(&self, parts: &[Part]) -> anyhow::Result<Vec<(Link, Counts)>> {
        let links = parts.iter().flat_map(|part| match part {
            Part::Links { links, .. } => links.clone(),
            _ => Vec::new(),
        });
        links.map(|link| Ok((link, self.proxy(link)?.counts()))).collect()
    }

    /// The visible effect on the links, if any.
    fn link_proof(&self, parts: &[Part], before: &[(Link, Counts)]) -> anyhow::Result<Option<String>> {
        let mut felt = Vec::new();
        for part in parts {
            let Part::Links { shape, .. } = part else { continue };
            for ((from, to), before) in before {
                if let Some(proof) = self.proxy((*from, *to))?.counts().proof(before, *shape) {
                    felt.push(format!("{from}->{to}: {proof}"));
                }
            }
        }
        Ok((!felt.is_empty()).then(|| felt.join(", ")))
    }

    fn ids(&self) -> impl Iterator<Item = u64> {
        self.cluster.nodes().iter().map(|node| node.spec.id)
    }

    fn position(&self, id: u64) -> anyhow::Result<usize> {
        self.ids()
            .position(|each| each == id)
            .with_context(|| format!("node {id} does not exist"))
    }

    fn node(&self, id: u64) -> anyhow::Result<&Node> {
        Ok(&self.cluster.nodes()[self.position(id)?])
    }

    fn network(&self) -> anyhow::Result<(&Hosts, &Probes)> {
        let hosts = self.cluster.hosts().context("the nodes have no hosts")?;
        Ok((hosts, self.probes.as_ref().context("the cluster has no probes")?))
    }

    fn proxy(&self, link: Link) -> anyhow::Result<&Proxy> {
        self.cluster
            .links()
            .context("the cluster has no proxies")?
            .get(link)
    }

    fn disk(&self, id: u64) -> anyhow::Result<LossyDisk> {
        let disk = self.cluster.lossy_disks().into_iter().nth(self.position(id)?);
        disk.with_context(|| format!("node {id} has no lossy disk"))
    }

    fn fake_clock(&self, id: u64) -> anyhow::Result<&FakeClock> {
        let position = self.position(id)?;
        self.clocks
            .get(position)
            .with_context(|| format!("node {id} has no adjustable clock"))
    }

    fn note_start(&self, took: Duration) {
        self.starts.lock().push(micros(took));
    }

    fn set_down(&self, id: u64, is_down: bool) {
        let now: Micros = self.clock.now();
        self.cluster_state.lock().set_down(id, is_down, now);
    }
}

/// Creates an adjustable clock for each node, with the files in `folder`.
///
/// # Errors
/// If libfaketime is not installed, or a file cannot be written.
pub fn fake_clocks(folder: &std::path::Path, nodes: u64) -> anyhow::Result<Vec<FakeClock>> {
    let file = |id: u64| -> PathBuf { folder.join(format!("clock{id}")) };
    (1..=nodes).map(|id| FakeClock::make(file(id))).collect()
}
