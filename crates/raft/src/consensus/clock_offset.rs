//! Lets a cluster tell how long it was down as a whole. For that, each node stores the difference
//! between cluster time and its own wall clock: see [`cluster_clock`](crate::cluster_clock).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::consensus::leader::LeaderWatch;
use crate::context::NodeContext;
use crate::storage::data_dir::{DataDir, DataDirError, WriteError};

/// The time between two checks after a change of the leader, which can set the cluster time. It is
/// short, so that a cluster that fails again soon after a restart does not end openings early.
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// After so long with one leader, only a change of the wall clock changes the value.
const SETTLE_TIME: Duration = Duration::from_secs(3);
const SETTLED_CHECK_EVERY: Duration = Duration::from_millis(200);
/// Limits the writes if the wall clock runs at a wrong speed.
const PAUSE_AFTER_WRITE: Duration = Duration::from_millis(200);
/// Largest error of the stored value, in microseconds. A leader corrects its clock by at most 0.2
/// ms a second, so a node with a correct wall clock writes at most once a minute.
const TOLERANCE_US: i64 = 10_000;

/// The value that an earlier process stored, less the tolerance: cluster time may continue a little
/// late, but never early. Blocks.
///
/// # Errors
/// When the file is damaged, or cannot be read.
pub(crate) fn stored_us(data_dir: &DataDir) -> Result<i64, DataDirError> {
    let ahead = data_dir.ahead_of_wall_us()?;
    Ok(ahead.map_or(0, |ahead| ahead.saturating_sub(TOLERANCE_US)))
}

/// Keeps the stored value up to date until the node stops.
pub(crate) async fn run(node: Arc<NodeContext>, leader: LeaderWatch) {
    let mut stored: Option<i64> = None;
    let mut has_failed = false;
    let mut pause = CHECK_EVERY;
    let (mut leader, mut settles_at) = (leader.subscribe(), Instant::now() + SETTLE_TIME);
    loop {
        tokio::select! {
            () = node.stop.cancelled() => return,
            Ok(()) = leader.changed() => settles_at = Instant::now() + SETTLE_TIME,
            () = tokio::time::sleep(pause) => {}
        }
        let is_settled = stored.is_some() && Instant::now() >= settles_at;
        pause = if is_settled {
            SETTLED_CHECK_EVERY
        } else {
            CHECK_EVERY
        };
        let Some(ahead) = node.clock.ahead_of_wall_us() else {
            continue;
        };
        if stored.is_some_and(|stored| stored.abs_diff(ahead) <= TOLERANCE_US.unsigned_abs()) {
            continue;
        }
        pause = PAUSE_AFTER_WRITE;
        let write = node
            .data_dir
            .write(move |data_dir| data_dir.note_ahead_of_wall_us(ahead));
        match write.await {
            Ok(()) => {
                stored = Some(ahead);
                has_failed = false;
            }
            Err(WriteError::Closed) => return,
            // The process is ending.
            Err(WriteError::Unfinished(_)) => {}
            // The disk may be full. The next attempt follows, and only the first failure is logged.
            Err(WriteError::DataDir(error)) => {
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::warn!(%error, "could not store the difference between cluster time and the wall clock");
                }
            }
        }
    }
}
