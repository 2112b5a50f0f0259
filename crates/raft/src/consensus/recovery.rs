//! Tells when a restarted node has recovered: its state again has every committed entry that its
//! disk knew of at the start.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::context::NodeContext;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

/// Sets `recovered` when the node has recovered.
pub(crate) async fn wait_for_recovery(node: Arc<NodeContext>, recovered: watch::Sender<bool>) {
    loop {
        let attempt = node.raft.wait_for_recovery(Some(ATTEMPT_TIMEOUT));
        tokio::select! {
            () = node.stop.cancelled() => return,
            done = attempt => if done.is_ok() {
                recovered.send_replace(true);
                return;
            }
        }
    }
}
