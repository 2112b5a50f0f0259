//! Tests G8, G3 and G7: the power of all nodes or of a single node is cut while their disks are
//! working. No acknowledged write is lost.
//!
//! The data of each node is on its own disk: an ext4 image (see [`Disk`](crate::disk::Disk)), or
//! a [`LossyDisk`](crate::lossy::LossyDisk). The cuts are spread over several rounds with new
//! clusters and different settings, so that they hit appends, votes, snapshots, purges and new
//! files of the journal.
//!
//! | file | content |
//! | --- | --- |
//! | `cuts` | a single cut: its moment, its nodes, and the check afterwards |
//! | `first_start` | first starts that are interrupted at each of their syncs |
//! | `sum` | the totals of all rounds |

mod cuts;
pub(super) mod first_start;
mod sum;

use rand::seq::SliceRandom;

use self::cuts::Nodes;
use self::sum::Sum;
use super::Seed;
use crate::toolkit::*;

const CLIENTS: u32 = 6;
const CIRCUITS: usize = 20;
const DISK_MIB: u32 = 256;
/// Cuts of all nodes in one round.
const CUTS_PER_ROUND: u32 = 5;

/// The name of a round, and its nodes and clients.
fn variant(round: u32, seed: u64) -> (&'static str, Setup) {
    let with = |mix| Setup::random(CIRCUITS, seed).clients(CLIENTS, mix).writer();
    match round % 4 {
        0 => ("settings as by default", with(Mix::Reports)),
        1 => ("a snapshot every 40 entries", with(Mix::Reports).short_log(40, 5)),
        2 => ("long batches", with(Mix::LongReports(30))),
        _ => (
            "snapshots and long batches",
            with(Mix::LongReports(6)).short_log(150, 20),
        ),
    }
}

/// The kind of the disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskKind {
    Ext4,
    Lossy,
}

/// Cut the power of all nodes and of single nodes: no acknowledged write is lost (needs root)
#[derive(Args, Debug)]
pub struct Arguments {
    /// Cuts of all nodes at once
    #[arg(long, default_value_t = 50)]
    times: u32,
    /// Cuts of single nodes
    #[arg(long, default_value_t = 20)]
    singles: u32,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { times, singles, seed }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    rounds(DiskKind::Ext4, times, singles, seed.seed, &mut findings).await?;
    Ok(findings)
}

pub(super) async fn rounds(
    disk_kind: DiskKind,
    times: u32,
    singles: u32,
    seed: u64,
    findings: &mut Findings,
) -> Result<()> {
    let mut sum = Sum::default();
    let mut rng = StdRng::seed_from_u64(seed);
    let rounds = times
        .div_ceil(CUTS_PER_ROUND)
        .max(singles.div_ceil(CUTS_PER_ROUND))
        .max(1);
    for round in 0..rounds {
        let share = |of: u32| of / rounds + u32::from(round < of % rounds);
        let mut cuts = vec![Nodes::All; share(times) as usize];
        cuts.extend((0..share(singles)).map(|_| Nodes::One(rng.random_range(0..3))));
        cuts.shuffle(&mut rng);
        let found = play(disk_kind, round, &cuts, rng.random(), &mut sum).await?;
        let verdict = found.verdict();
        println!(
            "  round {} of {rounds} ({}): {verdict:?}",
            round + 1,
            variant(round, seed).0
        );
        findings.merge_failures(found);
        if verdict == Verdict::Broken {
            break;
        }
    }
    sum.report_lost_data(disk_kind, findings);
    sum.report(findings, times + singles);
    Ok(())
}

/// Plays these cuts on one cluster.
async fn play(disk_kind: DiskKind, round: u32, cuts: &[Nodes], seed: u64, sum: &mut Sum) -> Result<Findings> {
    let mut findings = Findings::default();
    let mut rng = StdRng::seed_from_u64(seed);
    let (name, setup) = variant(round, seed);
    let mut cluster = match disk_kind {
        DiskKind::Ext4 => setup.disks(DISK_MIB).start().await?,
        DiskKind::Lossy => setup.lossy_disks().start().await?,
    };
    for (number, nodes) in (1..).zip(cuts) {
        let delay = Duration::from_millis(rng.random_range(200..1200));
        sleep(delay).await;
        let cut = match disk_kind {
            DiskKind::Ext4 => cuts::Cut::ext4(*nodes, &mut rng),
            DiskKind::Lossy => cuts::Cut::lossy(*nodes, &mut rng),
        };
        let what = format!("cut {number} of round {} ({name}; {cut:?})", round + 1);
        if let Err(error) = cut.play(&mut cluster, sum).await {
            findings.broken("G8", format!("{what}: {error:#}"));
            return cluster.close(findings);
        }
    }

    sleep(Duration::from_millis(300)).await;
    cluster.load.stop().await;
    check_totals(&cluster, &mut findings).await?;
    sum.acknowledged += cluster.history.ops().iter().filter(|op| op.is_ok()).count();
    sum.events += cluster.ledger.events().len();
    cluster.finish(findings).await
}
