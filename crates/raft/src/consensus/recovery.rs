//! Tells when a restarted node has recovered: its state again has every committed entry that its
//! disk knew of at the start.

use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::storage::state_store::RaftHandle;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

/// Sets `recovered` then.
pub(crate) async fn wait_for_recovery(
    raft: RaftHandle,
    recovered: watch::Sender<bool>,
    stop: CancellationToken,
) {
    loop {
        let attempt = raft.wait_for_recovery(Some(ATTEMPT_TIMEOUT));
        tokio::select! {
            () = stop.cancelled() => return,
            done = attempt => if done.is_ok() {
                recovered.send_replace(true);
                return;
            }
        }
    }
}
