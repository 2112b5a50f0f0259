//! Whether clients can rely on the state of this node. [`crate::consensus::lag`] and
//! [`crate::consensus::progress`] have the rules.

use std::time::{Duration, Instant};

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use brama_core::mutants::{self, Mutant};
use brama_proto::internal as pb;
use pb::forward_request::Request;
use pb::forward_response::Response;

use super::Replica;
use crate::consensus::lag::{Lag, MAX_AGE, PROBE_EVERY};
use crate::consensus::leader::KnownLeader;
use crate::consensus::progress::{SAMPLE_EVERY, STALLED_SAMPLE_EVERY, Sample, Stall};
use crate::consensus::read_index::ReadIndex;
use crate::network::peers::ChannelKind;

/// The pause after a request without a read index.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Replica {
    /// Whether clients can rely on the local state: it [is current](Replica::is_current), and the
    /// cluster has no [stall](Replica::stall).
    pub fn has_quorum(&self) -> bool {
        self.is_current() && self.lack_of_progress().is_none()
    }

    /// Whether the local state has what the cluster has committed: this node reaches a majority, is
    /// not behind (see [`Replica::lag`]), and has not failed.
    pub fn is_current(&self) -> bool {
        self.reaches_majority() && !self.lag().is_behind && self.failure().is_none()
    }

    /// Why the cluster has not decided anything for 3 seconds, although this node
    /// [is current](Replica::is_current). `None` on a node that is not.
    pub fn stall(&self) -> Option<Stall> {
        self.lack_of_progress().filter(|_| self.is_current())
    }

    fn lack_of_progress(&self) -> Option<Stall> {
        let stall = self.parts.quorum.progress().stall(Instant::now());
        stall.filter(|_| !mutants::active(Mutant::StallUnnoticed))
    }

    /// Whether this node leads a majority, or follows a leader that does. Becomes false at the
    /// latest one (longest) election timeout after the contact was lost.
    pub fn reaches_majority(&self) -> bool {
        self.parts.quorum.has_it()
    }

    /// How old the local state can be. A node is behind if it may lack what was committed more than
    /// 2 seconds ago, or lacks an entry that its disk cannot take. The time also runs while
    /// consensus is stuck.
    pub fn lag(&self) -> Lag {
        let applied = self.parts.node.state.applied().borrow().index;
        let accepts_entries = self.disk_state().serves() || self.parts.node.log.has_capacity();
        let mut tracker = self.parts.quorum.lag();
        tracker.update(applied, accepts_entries, Instant::now())
    }

    /// Samples the log and the timers until the node stops.
    pub(super) async fn measure_progress(self) {
        let measure = async {
            loop {
                let sample = self.sample();
                self.parts.quorum.progress().record(sample, Instant::now());
                let pause = self
                    .lack_of_progress()
                    .map_or(SAMPLE_EVERY, |_| STALLED_SAMPLE_EVERY);
                tokio::time::sleep(pause).await;
            }
        };
        self.parts.node.stop.run_until_cancelled(measure).await;
    }

    fn sample(&self) -> Sample {
        let (timer_overdue, fired) = self.read(|machine| {
            let overdue = machine.next_due().map(|due| machine.time().since(due));
            (overdue, machine.apply_counters().timer_commands())
        });
        let applied = self.parts.node.state.applied().borrow().index;
        let last_index = self.parts.node.raft.metrics().borrow_watched().last_log_index;
        Sample {
            last_index: last_index.unwrap_or(0),
            applied,
            reaches_majority: self.reaches_majority(),
            timer_overdue,
            fired,
        }
    }

    /// Asks for the read index until the node stops. A new leader is asked at once.
    pub(super) async fn measure_lag(self) {
        let mut leader = self.parts.leader.subscribe();
        let measure = async {
            loop {
                let known = leader.borrow_and_update().clone();
                tokio::select! {
                    biased;
                    Ok(()) = leader.changed() => {}
                    () = self.probe_and_pause(known) => {}
                }
            }
        };
        self.parts.node.stop.run_until_cancelled(measure).await;
    }

    async fn probe_and_pause(&self, leader: KnownLeader) {
        let asked_at = Instant::now();
        let pause = match tokio::time::timeout(MAX_AGE, self.ask_for_read_index(leader)).await {
            Ok(Some(index)) => {
                self.parts.quorum.lag().record(asked_at, index);
                // The result must not depend on how often others ask for it.
                self.lag();
                // All nodes ask at the same cluster times, so that the leader wakes less often.
                let every_us = PROBE_EVERY.as_micros() as u64;
                let shared = Duration::from_micros(every_us - self.now().as_micros() % every_us);
                let latest = PROBE_EVERY.saturating_sub(asked_at.elapsed());
                if shared > RETRY_PAUSE {
                    shared.min(latest)
                } else {
                    latest
                }
            }
            Ok(None) | Err(_) => RETRY_PAUSE,
        };
        tokio::time::sleep(pause).await;
    }

    /// Uses the connection of heartbeats. In the forwarder, the request would wait behind commands,
    /// and a cluster that commits slowly would make all followers look behind.
    async fn ask_for_read_index(&self, leader: KnownLeader) -> ReadIndex {
        let (id, member) = leader?;
        if id == self.node_id() {
            return self.parts.proposer.read_index.get().await;
        }
        let client = self.parts.node.peers.client(id, &member, ChannelKind::Heartbeat);
        // The leader answers only while the stream is open, so `sender` lives to the end.
        let (sender, requests) = mpsc::channel(1);
        let request = Some(Request::ReadIndex(true));
        sender.try_send(pb::ForwardRequest { id: 1, request }).ok()?;
        let responses = client.ok()?.forward(ReceiverStream::new(requests)).await.ok()?;
        match responses.into_inner().message().await.ok()??.response? {
            Response::ReadIndex(index) => Some(index),
            _ => None,
        }
    }
}
