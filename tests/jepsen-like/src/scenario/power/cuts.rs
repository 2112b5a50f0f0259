//! A single power cut.

use super::sum::Sum;
use crate::cluster;
use crate::lossy::{LossyDisk, Mode, Moment, Trigger};
use crate::toolkit::*;

/// A sync or an acknowledgement happens within this time. Otherwise the power is cut without it.
const MAX_WAIT: Duration = Duration::from_secs(3);
/// The cut happens at one of the next syncs, up to this number: some tenths of a second under load.
const SYNCS: u32 = 30;
/// The same for a cut while nodes start: these syncs store votes and the first entry of a leader.
const FIRST_SYNCS: u32 = 5;

/// The nodes whose power is cut.
#[derive(Clone, Copy, Debug)]
pub(super) enum Nodes {
    All,
    One(usize),
}

/// The nodes, the moment, and the kind of a cut.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cut {
    nodes: Nodes,
    /// Before the cut, the process is killed at this sync. Its unsynced data stays in the page
    /// cache, and the next process reads it.
    killed: Option<(Moment, u32)>,
    when: When,
    /// A second cut while the nodes start.
    again: Option<When>,
}

#[derive(Clone, Copy, Debug)]
enum When {
    Ext4(cluster::PowerCut),
    Lossy(Timing, Torn),
}

/// The moment at which lossy disks lose power.
#[derive(Clone, Copy, Debug)]
enum Timing {
    Any,
    /// At the n-th sync of one disk. The first number chooses the disk among those that lose power.
    Sync(usize, Moment, u32),
    Acknowledged,
}

/// `None` loses all unsynced data. A seed chooses which parts survive.
type Torn = Option<u64>;

impl Cut {
    pub(super) fn ext4(nodes: Nodes, rng: &mut StdRng) -> Self {
        let when = if rng.random() {
            cluster::PowerCut::InTheMiddle
        } else {
            cluster::PowerCut::BetweenWrites
        };
        Self {
            nodes,
            killed: None,
            when: When::Ext4(when),
            again: None,
        }
    }

    pub(super) fn lossy(nodes: Nodes, rng: &mut StdRng) -> Self {
        let torn = |rng: &mut StdRng| rng.random_bool(0.6).then(|| u64::from(rng.random::<u32>()));
        let sync = |rng: &mut StdRng, most: u32| {
            let moments = [Moment::BeforeSync, Moment::AfterSync, Moment::AfterAnswer];
            Timing::Sync(
                rng.random_range(0..3),
                moments[rng.random_range(0..3)],
                rng.random_range(1..=most),
            )
        };
        let timing = match rng.random_range(0..6) {
            0 => Timing::Any,
            1 => Timing::Acknowledged,
            _ => sync(rng, SYNCS),
        };
        let when = When::Lossy(timing, torn(rng));
        let again = rng
            .random_bool(0.3)
            .then(|| When::Lossy(sync(rng, FIRST_SYNCS), torn(rng)));
        let killed = rng.random_bool(0.3).then(|| {
            let moments = [Moment::BeforeSync, Moment::AfterSync];
            (moments[rng.random_range(0..2)], rng.random_range(1..=SYNCS))
        });
        Self {
            nodes,
            killed,
            when,
            again,
        }
    }

    /// Cuts the power and starts the nodes.
    ///
    /// # Errors
    /// If not all nodes are back in time with all acknowledged writes.
    pub(super) async fn play(&self, cluster: &mut TestCluster, sum: &mut Sum) -> Result<()> {
        let positions = match self.nodes {
            Nodes::All => (0..cluster.connections.len()).collect(),
            Nodes::One(position) => vec![position],
        };
        if let Some((moment, sync)) = self.killed {
            kill_at(cluster, positions[0], moment, sync).await?;
        }
        let moment = self.when.cut(cluster, &positions, sum).await?;
        if let Some(again) = self.again {
            cluster.processes.revive(&positions)?;
            again.cut(cluster, &positions, sum).await?;
        }
        let started = cluster.clock.now();
        cluster.revive(&positions).await?;
        sum.back.push(cluster.clock.now() - started);
        sum.cuts += 1;
        sum.in_flight += pending_at(cluster, moment);
        Ok(())
    }
}

/// Kills a node at a sync, and starts it again. The power stays on.
async fn kill_at(cluster: &TestCluster, position: usize, moment: Moment, sync: u32) -> Result<()> {
    let disk = &cluster.processes.lossy_disks()[position];
    disk.cut_at(Trigger {
        moment,
        sync,
        mode: None,
        others: Vec::new(),
    });
    let deadline = Instant::now() + MAX_WAIT;
    while !disk.holds() && Instant::now() < deadline {
        sleep(Duration::from_millis(1)).await;
    }
    disk.disarm();
    // This is no power cut, so the disk keeps unsynced data.
    cluster.processes.power_up(&[position]).await?;
    cluster.revive(&[position]).await.context("after a kill")
}

impl When {
    /// Cuts the power, ends the processes, and restores the power. Returns the time of the cut.
    async fn cut(self, cluster: &mut TestCluster, positions: &[usize], sum: &mut Sum) -> Result<u64> {
        let (timing, torn) = match self {
            Self::Ext4(cut) => {
                let name = match cut {
                    cluster::PowerCut::InTheMiddle => "in the middle of writes",
                    cluster::PowerCut::BetweenWrites => "between writes",
                };
                *sum.moments.entry(name).or_default() += 1;
                let moment = cluster.clock.now();
                cluster.processes.cut_power(positions, cut).await?;
                return Ok(moment);
            }
            Self::Lossy(timing, torn) => (timing, torn),
        };
        let disks = cluster.processes.lossy_disks();
        let disks: Vec<(LossyDisk, Mode)> = (0..)
            .zip(positions)
            .map(|(number, position)| {
                let mode = torn.map_or(Mode::Clear, |seed| Mode::Torn(seed.wrapping_add(number)));
                (disks[*position].clone(), mode)
            })
            .collect();
        let name = timing.arm(&cluster.writer, &disks);
        let deadline = Instant::now() + MAX_WAIT;
        let is_on = |disks: &[(LossyDisk, Mode)]| disks.iter().any(|(disk, _)| disk.is_on());
        while is_on(&disks) && Instant::now() < deadline {
            sleep(Duration::from_millis(1)).await;
        }
        cluster.writer.on_next_ack.lock().take();
        let name = if is_on(&disks) { "at any time" } else { name };
        *sum.moments.entry(name).or_default() += 1;
        for (disk, mode) in &disks {
            disk.disarm();
            disk.cut_as(*mode);
        }
        let moment = cluster.clock.now();
        cluster.processes.power_up(positions).await?;
        for (disk, _) in &disks {
            let counts = disk.counts();
            sum.lost.add(counts.cuts.last().copied().unwrap_or_default());
        }
        Ok(moment)
    }
}

impl Timing {
    /// Prepares the cut, and returns a name for its moment.
    fn arm(self, writer: &SteadyWriter, disks: &[(LossyDisk, Mode)]) -> &'static str {
        match self {
            Self::Any => {
                for (disk, mode) in disks {
                    disk.cut_as(*mode);
                }
                "at any time"
            }
            Self::Acknowledged => {
                let disks = disks.to_vec();
                *writer.on_next_ack.lock() = Some(Box::new(move || {
                    for (disk, mode) in &disks {
                        disk.cut_as(*mode);
                    }
                }));
                "just after an acknowledgement"
            }
            Self::Sync(which, moment, sync) => {
                let which = which % disks.len();
                let mut others = disks.to_vec();
                let (disk, mode) = others.swap_remove(which);
                disk.cut_at(Trigger {
                    moment,
                    sync,
                    mode: Some(mode),
                    others,
                });
                match moment {
                    Moment::BeforeSync => "just before a sync",
                    Moment::AfterSync => "just after a sync",
                    Moment::AfterAnswer => "just after a sync was answered",
                }
            }
        }
    }
}
