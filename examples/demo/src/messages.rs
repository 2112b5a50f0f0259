//! The messages between the runner and the other processes. Those to the runner are JSON on
//! standard output, one object per line.

use std::io::Write;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt;

/// Microseconds since the Unix epoch. All processes run on one machine and use its clock.
pub(crate) type Micros = u64;

pub(crate) fn now() -> Micros {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_micros()).unwrap_or(u64::MAX)
}

/// The first message of the upstream.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Listening {
    pub(crate) address: String,
}

/// A request that reached the upstream.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct UpstreamRequest {
    pub(crate) replica: usize,
    pub(crate) received_at: Micros,
    pub(crate) responded_at: Micros,
    pub(crate) failed: bool,
}

/// What is wrong with an upstream.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Fault {
    /// The calls of this replica get a 401.
    ExpiredKey { replica: usize },
    /// All calls get a 503.
    Outage,
    /// The work on a call takes this many times as long.
    Slow { factor: u32 },
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum ReplicaMessage {
    /// A request has ended.
    Ended(Call),
    /// The last message. The cluster will never acknowledge `lost_reports` of the reports.
    Stopped { lost_reports: u64 },
}

/// The guarded call that a replica has tried for one of its requests.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Call {
    /// When the request was due. On a busy machine, the call begins later.
    pub(crate) due_at: Micros,
    /// When the replica asked its guard.
    pub(crate) began_at: Micros,
    pub(crate) ended_at: Micros,
    pub(crate) outcome: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Answered,
    /// The upstream has returned an error, or no response in time.
    Failed,
    /// The guard has not admitted the call.
    Rejected,
}

/// An event that a subscriber received. Events of single successes and failures are not sent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CircuitEvent {
    pub(crate) revision: u64,
    /// Cluster time.
    pub(crate) time: Micros,
    /// Such as `circuit_opened` or `shedding_started`.
    pub(crate) name: String,
    pub(crate) expires_at: Option<Micros>,
    /// The hosts of the replicas that the event suspends.
    pub(crate) suspects: Vec<String>,
    /// Set if the event begins, changes or ends a shedding.
    pub(crate) shedding: Option<Shedding>,
}

/// How an adaptive circuit sheds calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Shedding {
    /// It has stopped the fleet for an outage.
    Stop,
    /// It limits the calls for an overload.
    Limit,
    /// It has ended both.
    Ended,
}

/// Sends a message to the runner. Ignores errors: if the runner has exited, it has also closed
/// standard input, which ends this process.
pub(crate) fn send(message: &impl Serialize) {
    if let Ok(text) = serde_json::to_string(message) {
        let mut out = std::io::stdout().lock();
        let _ = writeln!(out, "{text}").and_then(|()| out.flush());
    }
}

/// Waits until the runner exits, or closes standard input to stop this process.
pub(crate) async fn stdin_closed() {
    let mut input = tokio::io::stdin();
    let mut buffer = [0; 64];
    while matches!(input.read(&mut buffer).await, Ok(n) if n > 0) {}
}
