//! Tells systemd what a node does (`sd_notify`), if `NOTIFY_SOCKET` is set.
//!
//! | message | when |
//! | --- | --- |
//! | `READY=1` | every health check passes for the first time, or the node has waited too long |
//! | `STATUS=` | the node has gained or lost its majority |
//! | `WATCHDOG=1` | regularly, unless consensus hangs |
//! | `STOPPING=1` | the node begins to stop |

use std::convert::Infallible;
use std::time::Duration;

use brama_node::Node;
use futures::FutureExt as _;
use sd_notify::NotifyState;

/// The longest time between two looks at the node.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A node whose consensus has been silent for longer does not feed the watchdog. Consensus is
/// probed twice a second.
const MAX_SILENCE: Duration = Duration::from_secs(5);
/// A node that has no majority after this time reports that it has started. Otherwise the boot of
/// its machine would wait for other machines, or for an operator.
const WAIT_FOR_MAJORITY: Duration = Duration::from_secs(10);
/// A node that has a majority, and is still catching up after this time, reports that it has
/// started.
const WAIT_FOR_STATE: Duration = Duration::from_secs(300);
/// A service manager that reads no messages delays the stop of a node by at most this time.
const STOPPING_TIMEOUT: Duration = Duration::from_millis(100);

/// Reports readiness and status, and feeds the watchdog. Never completes.
pub(crate) async fn report(node: &Node) -> Infallible {
    if !is_supervised() {
        std::future::pending::<()>().await;
    }
    let watchdog = sd_notify::watchdog_enabled();
    let interval = watchdog.map_or(CHECK_INTERVAL, |limit| CHECK_INTERVAL.min(limit / 4));
    let mut ready = std::pin::pin!(node.ready().fuse());
    let (mut was_ready, mut reported_status, mut has_warned) = (false, "", false);
    let (began, mut has_started) = (tokio::time::Instant::now(), false);
    loop {
        let mut message = Vec::new();
        tokio::select! {
            () = &mut ready => was_ready = true,
            () = tokio::time::sleep(interval) => {}
        }
        let patience = if node.replica().reaches_majority() {
            WAIT_FOR_STATE
        } else {
            WAIT_FOR_MAJORITY
        };
        if (was_ready || began.elapsed() >= patience) && !std::mem::replace(&mut has_started, true) {
            message.push(NotifyState::Ready);
        }
        let status = match (was_ready, node.replica().has_quorum()) {
            (_, false) if node.replica().obstacle().is_some() => {
                "waiting for an operator: the log says what to do"
            }
            (false, _) => "waiting for a majority of the cluster",
            (true, true) => "serving",
            (true, false) if node.replica().stall().is_some() => {
                "the cluster is stalled: serving only local reads"
            }
            (true, false) => "no majority, or behind: serving only local reads",
        };
        if std::mem::replace(&mut reported_status, status) != status {
            message.push(NotifyState::Status(status));
        }
        if watchdog.is_some() && is_alive(node) {
            message.push(NotifyState::Watchdog);
        }
        if !message.is_empty()
            && let Err(error) = send(message).await
            && !std::mem::replace(&mut has_warned, true)
        {
            tracing::warn!(%error, "cannot notify the service manager; check NOTIFY_SOCKET");
        }
    }
}

/// Reports that the node stops.
pub(crate) async fn report_stopping() {
    if is_supervised() {
        let message = vec![NotifyState::Stopping, NotifyState::Status("stopping")];
        // Without this message, systemd still sees the process end.
        let _ = tokio::time::timeout(STOPPING_TIMEOUT, send(message)).await;
    }
}

fn is_supervised() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Like `/livez`: a restart helps neither a node without a majority nor one that waits for its
/// disk.
fn is_alive(node: &Node) -> bool {
    let replica = node.replica();
    replica.time_since_response() < MAX_SILENCE || !replica.disk_state().serves()
}

/// Sending blocks while the socket's queue is full.
async fn send(message: Vec<NotifyState<'static>>) -> std::io::Result<()> {
    tokio::task::spawn_blocking(move || sd_notify::notify(&message)).await?
}
