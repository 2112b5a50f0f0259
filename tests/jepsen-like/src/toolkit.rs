//! What scenarios are made of. Each scenario imports all of it.
//!
//! | module | content |
//! | --- | --- |
//! | `setup` | describes nodes, circuits and load |
//! | `test_cluster` | runs them, records what happens, and checks it at the end |
//! | `plan`, `faults`, `checks` | a whole scenario as data |
//! | `node_control`, `membership` | stop, restart, add and remove nodes |
//! | `faulty_disks` | a fault of several disks at once |
//! | `caller`, `cursors` | single calls and subscriptions through a chosen node |
//! | `steady_writer`, `open_periods` | measure gaps between writes, and timers |
//! | `guarded_calls` | load through the client library |
//! | `service`, `dependency` | clients with default settings, and their recorded calls |
//! | `client_host` | runs such clients in a network namespace |
//! | `waiting`, `resources` | conditions, retries and tasks; memory, metrics and logs |

mod caller;
mod checks;
mod client_host;
mod cursors;
mod dependency;
mod faults;
mod faulty_disks;
mod guarded_calls;
mod membership;
mod node_control;
mod open_periods;
mod plan;
mod resources;
mod service;
mod setup;
mod steady_writer;
mod test_cluster;
mod waiting;

pub(crate) use std::time::Duration;

pub(crate) use anyhow::{Context, Result, bail, ensure};
pub(crate) use brama_harness::processes::Node;
pub(crate) use brama_proto::v1;
pub(crate) use clap::Args;
pub(crate) use rand::rngs::StdRng;
pub(crate) use rand::{RngExt, SeedableRng};
pub(crate) use tokio::time::{Instant, sleep};

pub(crate) use self::{
    caller::*, checks::*, client_host::*, cursors::*, dependency::*, faults::*, faulty_disks::*,
    guarded_calls::*, node_control::*, open_periods::*, plan::*, resources::*, service::*, setup::*,
    steady_writer::*, test_cluster::*, waiting::*,
};
pub(crate) use crate::findings::{Findings, Verdict};
pub(crate) use crate::progress;
pub(crate) use crate::speed::{SLOWDOWN, Speed, distribution};
pub(crate) use crate::time::{Micros, micros, percentile, show_ms};
pub(crate) use crate::workload::Mix;

/// The limit of G12 for the loss of a leader: four times the longest election timeout.
pub(crate) const FAILOVER: Micros = 4_000_000;
/// The limit for a planned change of the leader, which needs no election.
pub(crate) const HANDOVER: Micros = 1_000_000;
/// The positions of the first three nodes.
pub(crate) const ALL: [usize; 3] = [0, 1, 2];

/// The positions of the two other nodes.
pub(crate) fn others(position: usize) -> [usize; 2] {
    [(position + 1) % 3, (position + 2) % 3]
}
