//! Prepares a node that has won an election, before it accepts its first command.
//!
//! 1. It waits until it has applied all entries of earlier terms.
//! 2. It sets its clock, as described below.
//! 3. If the log is new, it writes the cluster's first command.
//!
//! Only then is the node published as leader. Proposals, timers and clock entries wait for that.
//!
//! Usually the node knows cluster time already, because it has received entries from an earlier
//! leader since its start. It then asks the other nodes only whether they know a later time.
//!
//! If no node of a majority knows cluster time, each estimates it from its wall clock (see
//! [`crate::cluster_clock`]). The leader takes the median, but at least the newest time in the log,
//! so a single wrong wall clock never ends a timer early.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use tokio::sync::watch;
use tokio::time::Instant;

use brama_core::format::codec;
use brama_core::{ClusterTime, Command};
use brama_proto::internal as pb;

use super::feature_level;
use crate::context::NodeContext;
use crate::network::peers::ChannelKind;
use crate::options::Origin;
use crate::status::Leadership;
use crate::types::{Answers, Payload, TypeConfig};

/// How long a new leader with a running clock waits for a later time from the others.
const CLOCK_WAIT: Duration = Duration::from_millis(100);
/// Timeout of the requests for other nodes' clocks.
const CLOCK_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause before a failed step is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

pub(crate) struct LeaderSetup {
    pub(crate) node: Arc<NodeContext>,
}

impl LeaderSetup {
    /// Follows elections until the node stops, and publishes the term in which this node leads.
    pub(crate) async fn run(self, leadership: watch::Sender<Leadership>) {
        let mut metrics = self.node.raft.server_metrics();
        loop {
            let won = {
                let metrics = metrics.borrow_and_update();
                let leads = metrics.state == openraft::ServerState::Leader && metrics.vote.committed;
                leads.then_some(metrics.vote.leader_id.term)
            };
            if leadership.borrow().term != won {
                leadership.send_replace(Leadership { term: None });
                if let Some(term) = won {
                    tracing::info!(term, "elected");
                    tokio::select! {
                        biased;
                        () = self.node.stop.cancelled() => break,
                        changed = leadership_lost(&mut metrics, term) => {
                            if changed.is_err() { break }
                            continue;
                        }
                        () = self.establish_leadership(term) => {
                            tracing::info!(term, time = %self.node.clock.now(), "leading");
                            leadership.send_replace(Leadership { term: Some(term) });
                        }
                    }
                }
            }
            tokio::select! {
                () = self.node.stop.cancelled() => break,
                changed = metrics.changed() => if changed.is_err() { break },
            }
        }
        leadership.send_replace(Leadership { term: None });
        // If consensus has ended, its monitor fails the node with the cause. The end of this task
        // would hide that cause.
        self.node.stop.cancelled().await;
    }

    /// Returns when this node is ready to lead. The caller cancels it when the term is over.
    async fn establish_leadership(&self, term: u64) {
        loop {
            // After this, the state contains the newest time in the log.
            match self
                .node
                .raft
                .ensure_linearizable(openraft::ReadPolicy::ReadIndex)
                .await
            {
                Ok(_) => break,
                Err(error) => tracing::debug!(term, %error, "cannot lead yet"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        while !self.set_clock().await {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        while self.node.state.read(|machine| machine.cluster_id()).is_none() {
            if !self.write_bootstrap_command().await {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Returns false if too few nodes responded.
    async fn set_clock(&self) -> bool {
        let membership = self.node.state.membership();
        let voters: Vec<u64> = membership.membership().voter_ids().collect();
        let others = membership
            .nodes()
            .filter(|(id, _)| **id != self.node.id() && voters.contains(*id));
        let mut requests: FuturesUnordered<_> = others
            .filter_map(|(id, member)| self.node.peers.client(*id, member, ChannelKind::Heartbeat).ok())
            .map(|mut client| async move {
                tokio::time::timeout(CLOCK_TIMEOUT, client.clock(pb::ClockRequest {})).await
            })
            .collect();
        let majority = voters.len() / 2 + 1;
        let live = self.node.clock.is_live();
        let mut latest = live.then(|| self.node.clock.now());
        // With the moment of each response: they age while this node waits for the others.
        let mut wall_clocks = vec![(self.node.clock.wall(), Instant::now())];
        let deadline = Instant::now() + if live { CLOCK_WAIT } else { CLOCK_TIMEOUT };
        while wall_clocks.len() < majority || latest.is_none() {
            match tokio::time::timeout_at(deadline, requests.next()).await {
                Ok(Some(Ok(Ok(response)))) => {
                    let clock = response.into_inner();
                    wall_clocks.push((ClusterTime::from_micros(clock.wall_time_us), Instant::now()));
                    if clock.live {
                        latest = latest.max(Some(ClusterTime::from_micros(clock.cluster_time_us)));
                    }
                }
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => break,
            }
        }
        let applied = self.node.state.read(|machine| machine.time());
        match latest {
            Some(time) => self.node.clock.observe(time.max(applied)),
            None if wall_clocks.len() >= majority => {
                let aged = |(wall, at): &(ClusterTime, Instant)| {
                    ClusterTime::from_micros(wall.as_micros() + at.elapsed().as_micros() as u64)
                };
                let median = median(&mut wall_clocks.iter().map(aged).collect::<Vec<_>>());
                tracing::info!(
                    %applied, %median, clocks = wall_clocks.len(),
                    "no node has a running clock, because the cluster is new or was down as a whole: using the median of the wall clocks"
                );
                self.node.clock.observe(median.max(applied));
            }
            None => return false,
        }
        true
    }

    /// Returns whether the command was applied.
    async fn write_bootstrap_command(&self) -> bool {
        let (Origin::Bootstrap { first, .. }, Some(cluster_id)) =
            (&self.node.options.origin, self.node.peers.cluster())
        else {
            tracing::error!("the log has no first command, and this node's configuration has none to write");
            return false;
        };
        let mut first = first.clone();
        first.cluster_id = cluster_id;
        first.feature_level = feature_level::for_new_cluster(&self.node).await;
        let level = first.feature_level;
        let command = Command::Bootstrap(first);
        if let Err(error) = command.check_level(level) {
            tracing::error!(
                %error,
                "cannot create the cluster: a member has an older version, and [defaults] \
                 of this node's configuration has newer options"
            );
            return false;
        }
        let mut builder = codec::BatchBuilder::new(level);
        if builder.push(&codec::encode_command(level, &command)).is_err() {
            return false;
        }
        let payload = Payload(builder.finish(self.node.clock.stamp(), rand::random()).into());
        match self.node.raft.client_write(payload).await {
            Ok(response) => {
                matches!(&response.data, Answers { answers, .. } if answers.iter().all(Result::is_ok))
            }
            Err(error) => {
                tracing::warn!(%error, "could not write the cluster's first command");
                false
            }
        }
    }
}

/// Returns when this node no longer leads in `term`, or an error when consensus has stopped.
async fn leadership_lost(
    metrics: &mut WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    term: u64,
) -> Result<(), openraft::async_runtime::watch::RecvError> {
    loop {
        metrics.changed().await?;
        let metrics = metrics.borrow_and_update();
        if metrics.state != openraft::ServerState::Leader || metrics.vote.leader_id.term != term {
            return Ok(());
        }
    }
}

/// The lower median. Of two times it is the earlier one: timers may be late, but never early.
pub(crate) fn median(times: &mut [ClusterTime]) -> ClusterTime {
    times.sort_unstable();
    times[(times.len() - 1) / 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_wrong_clock_does_not_move_the_median() {
        let at = ClusterTime::from_micros;
        assert_eq!(median(&mut [at(100), at(90_000), at(101)]), at(101));
        assert_eq!(median(&mut [at(100), at(1), at(101)]), at(100));
        assert_eq!(median(&mut [at(90_000), at(100)]), at(100), "the earlier of two");
        assert_eq!(median(&mut [at(7)]), at(7));
    }
}
