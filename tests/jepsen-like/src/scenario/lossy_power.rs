//! Power cuts as in [`power`](super::power), on lossy disks.
//!
//! A [`LossyDisk`](crate::lossy::LossyDisk) tears what was not synced. Its power also fails just
//! before and just after syncs and acknowledgements. Before these cuts, first starts of a node are
//! cut short at their syncs.

use super::Seed;
use super::power::{DiskKind, first_start, rounds};
use crate::toolkit::*;

/// Like `power`, on disks that lose or tear what was not synced (needs root and /dev/fuse)
#[derive(Args, Debug)]
pub struct Arguments {
    /// Cuts of all nodes at once
    #[arg(long, default_value_t = 50)]
    times: u32,
    /// Cuts of single nodes
    #[arg(long, default_value_t = 20)]
    singles: u32,
    /// First starts are cut short at every n-th of their syncs
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    stride: u32,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(arguments: Arguments) -> Result<Findings> {
    let Arguments {
        times,
        singles,
        stride,
        seed: Seed { seed },
    } = arguments;
    let mut findings = Findings::default();
    first_start::cut_short(stride, seed, &mut findings).await?;
    if findings.verdict() != Verdict::Broken {
        rounds(DiskKind::Lossy, times, singles, seed, &mut findings).await?;
    }
    Ok(findings)
}
