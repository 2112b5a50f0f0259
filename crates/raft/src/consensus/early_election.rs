//! Replaces a leader whose process has ended, without waiting for an election timeout.
//!
//! "Early elections" in docs/internals/elections.md has the signs by which a voter takes its leader
//! for gone, and explains why a wrong sign cannot make a read stale.
//!
//! openraft can also end the lease on one follower, but for the rest of the term. After one wrong
//! sign, that follower would help any other to depose the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use brama_proto::internal as pb;

use super::leader::LeaderWatch;
use crate::context::NodeContext;
use crate::environment::inbound::InboundConnections;
use crate::network::convert::{log_id_from_pb, log_id_to_pb, vote_from_pb, vote_to_pb};
use crate::network::peers::{ChannelKind, RECONNECT_PAUSE};
use crate::types::{LogId, Member, StoredMembership, Vote};

/// Round trips until a new connection has carried a request: for TCP, for TLS, and for the request.
const CONNECT_ROUND_TRIPS: u32 = 3;
/// The pause between two measurements of the round trip doubles from the first to the second value.
/// The first measurement is too high, because it includes a handshake.
const MIN_MEASURE_PAUSE: Duration = Duration::from_millis(50);
const MAX_MEASURE_PAUSE: Duration = Duration::from_secs(4);
/// The time for a response, in addition to its round trips.
const RESPONSE_TIME: Duration = Duration::from_millis(100);
/// Pause before the voters are asked again. They see the sign at nearly the same moment.
const ASK_PAUSE: Duration = Duration::from_millis(10);

/// Watches the leader, and tells other voters what it sees.
pub(crate) struct EarlyElection {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) leader: LeaderWatch,
    pub(crate) inbound: InboundConnections,
    /// The leader that this node takes for gone.
    pub(crate) gone: Mutex<Option<u64>>,
}

impl EarlyElection {
    /// Runs until the node stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut known = self.leader.subscribe();
        loop {
            let leader = known.borrow_and_update().clone();
            let watch = async {
                match leader.filter(|(id, _)| *id != self.node.id()) {
                    Some((id, member)) => self.watch(id, &member).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = self.node.stop.cancelled() => return,
                _ = known.changed() => {}
                () = watch => {}
            }
            *self.gone.lock() = None;
        }
    }

    /// This node's vote. `None` if consensus has stopped.
    pub(crate) async fn vote(&self) -> Option<Vote> {
        // openraft's `with_raft_state` logs an error if its caller has stopped waiting.
        let (sender, receiver) = oneshot::channel();
        let asked = self
            .node
            .raft
            .external_request(|state| _ = sender.send(*state.vote_ref()));
        asked.await.ok()?;
        receiver.await.ok()
    }

    /// What this node sees. `None` if consensus has stopped.
    pub(crate) async fn view(&self) -> Option<View> {
        let vote = self.vote().await?;
        let leader = vote.leader_id.voted_for;
        let is_gone = *self.gone.lock() == Some(leader) && !self.inbound.is_connected(leader);
        Some(View {
            vote,
            leader_is_gone: vote.committed && is_gone,
            last_log_id: self.node.raft.data_metrics().borrow_watched().last_log,
            may_lead: self.node.raft.runtime_config().is_elect_enabled() && !self.node.rejects_requests(),
        })
    }

    /// Returns when the leader has closed its connections, and the attempt to replace it is over.
    async fn watch(&self, id: u64, member: &Member) {
        self.inbound.connected(id).await;
        let mut round_trip = None;
        tokio::select! {
            biased;
            () = self.inbound.disconnected(id) => {}
            () = self.measure(id, member, &mut round_trip) => {}
        }
        let Some(round_trip) = round_trip else { return };
        // After the lease, the election timeouts begin to end. A further candidate could split the
        // vote then.
        let lease = self.node.options.timing.lease();
        tokio::select! {
            biased;
            () = self.inbound.connected(id) => {}
            _ = timeout(lease, self.replace(id, member, round_trip)) => {}
        }
    }

    /// Keeps `round_trip` current while this node is a voter. Never returns. A refusal would not
    /// show the round trip: it can come from a firewall nearby.
    async fn measure(&self, id: u64, member: &Member, round_trip: &mut Option<Duration>) {
        let mut pause = MIN_MEASURE_PAUSE;
        loop {
            if self.membership().voter_ids().any(|voter| voter == self.node.id()) {
                let began = Instant::now();
                if self.probe(id, member).await == Probe::Answered {
                    *round_trip = Some(began.elapsed());
                }
            }
            sleep(pause).await;
            pause = MAX_MEASURE_PAUSE.min(2 * pause);
        }
    }

    /// Returns when the leader responds, or when this node has started an election.
    async fn replace(&self, id: u64, member: &Member, round_trip: Duration) {
        let connect = CONNECT_ROUND_TRIPS * round_trip;
        sleep(self.node.options.timing.heartbeat + RECONNECT_PAUSE + connect).await;
        loop {
            let probe = self.probe(id, member).await;
            *self.gone.lock() = (probe == Probe::Refused).then_some(id);
            match probe {
                Probe::Answered => return,
                Probe::Refused if self.try_election(id, RESPONSE_TIME + connect).await => return,
                Probe::Refused | Probe::Failed => sleep(ASK_PAUSE).await,
            }
        }
    }

    /// Asks the other voters, and starts an election if this node is the successor.
    async fn try_election(&self, leader: u64, patience: Duration) -> bool {
        let me = self.node.id();
        let membership = self.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let others = membership
            .nodes()
            .filter(|(id, _)| voters.contains(*id) && ![me, leader].contains(*id));
        let requests = others.map(|(id, member)| async move {
            let mut client = self.node.peers.client(*id, member, ChannelKind::Heartbeat).ok()?;
            let response = timeout(patience, client.leader_view(pb::LeaderViewRequest {}));
            Some((*id, View::from_pb(response.await.ok()?.ok()?.into_inner())?))
        });
        let responses = futures::future::join_all(requests).await;
        let mut views: BTreeMap<u64, View> = responses.into_iter().flatten().collect();
        let Some(own) = self.view().await else {
            return false;
        };
        views.insert(me, own);
        if !is_successor(me, &views, membership.membership().get_joint_config()) {
            return false;
        }
        tracing::info!(
            leader,
            "the leader has closed its connections to a majority, and refuses new ones: starting an election"
        );
        // Does nothing if this node has voted again meanwhile.
        let transfer = TransferLeaderRequest::new(own.vote, me, None);
        matches!(self.node.raft.handle_transfer_leader(transfer).await, Ok(Ok(())))
    }

    async fn probe(&self, id: u64, member: &Member) -> Probe {
        let Ok(mut client) = self.node.peers.client(id, member, ChannelKind::Heartbeat) else {
            return Probe::Failed;
        };
        let patience = self.node.options.timing.election_max;
        match timeout(patience, client.fitness(pb::FitnessRequest {})).await {
            Ok(Ok(_)) => Probe::Answered,
            Ok(Err(status)) if is_refusal(&status) => Probe::Refused,
            Ok(Err(_)) | Err(_) => Probe::Failed,
        }
    }

    /// The newest membership in the log. It decides elections, even before it is committed.
    fn membership(&self) -> Arc<StoredMembership> {
        let metrics = self.node.raft.server_metrics();
        metrics.borrow_watched().membership_config.clone()
    }
}

/// The result of a request to the leader.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Probe {
    Answered,
    /// Nothing listens on its port.
    Refused,
    /// A timeout, a reset or another error. A running leader can cause these too.
    Failed,
}

fn is_refusal(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| (*error).source())
        .filter_map(|error| error.downcast_ref::<io::Error>())
        .any(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

/// What a voter sees: see `LeaderViewResponse`.
#[derive(Clone, Copy)]
pub(crate) struct View {
    vote: Vote,
    leader_is_gone: bool,
    last_log_id: Option<LogId>,
    may_lead: bool,
}

impl View {
    pub(crate) fn to_pb(self) -> pb::LeaderViewResponse {
        pb::LeaderViewResponse {
            vote: Some(vote_to_pb(&self.vote)),
            leader_is_gone: self.leader_is_gone,
            last_log_id: self.last_log_id.as_ref().map(log_id_to_pb),
            may_lead: self.may_lead,
        }
    }

    fn from_pb(view: pb::LeaderViewResponse) -> Option<Self> {
        Some(Self {
            vote: vote_from_pb(view.vote).ok()?,
            leader_is_gone: view.leader_is_gone,
            last_log_id: view.last_log_id.map(log_id_from_pb),
            may_lead: view.may_lead,
        })
    }
}

/// Whether node `me` starts the election. `views`: of the voters that have responded, and its own.
/// `voter_sets`: two while the voters change, and each needs a majority.
///
/// Voters with the same views choose the same successor, so the vote is not split. A voter that
/// does not see the sign can be that successor, because it may see it a moment later.
fn is_successor(me: u64, views: &BTreeMap<u64, View>, voter_sets: &[BTreeSet<u64>]) -> bool {
    let Some(own) = views.get(&me) else { return false };
    let candidates = views.iter().filter(|(_, view)| view.may_lead);
    let best = candidates.max_by_key(|(id, view)| (view.last_log_id, std::cmp::Reverse(**id)));
    let has_begun = |view: &View| view.vote.leader_id.term > own.vote.leader_id.term;
    let agrees = |id: &u64| {
        views.get(id).is_some_and(|view| {
            view.leader_is_gone && view.vote == own.vote && view.last_log_id <= own.last_log_id
        })
    };
    let has_majority =
        |voters: &BTreeSet<u64>| 2 * voters.iter().filter(|id| agrees(id)).count() > voters.len();
    own.leader_is_gone
        && best.is_some_and(|(id, _)| *id == me)
        && !views.values().any(has_begun)
        && voter_sets.iter().any(|voters| voters.contains(&me))
        && voter_sets.iter().all(has_majority)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id_from_pair;

    /// A follower of node 1 with this many entries, which takes it for gone.
    fn gone(entries: u64) -> View {
        View {
            vote: Vote::new_committed(7, 1),
            leader_is_gone: true,
            last_log_id: Some(log_id_from_pair(7, entries)),
            may_lead: true,
        }
    }

    fn not_gone(entries: u64) -> View {
        View {
            leader_is_gone: false,
            ..gone(entries)
        }
    }

    /// The nodes that start an election if each has these views.
    fn successors(views: &[(u64, View)], voter_sets: &[&[u64]]) -> Vec<u64> {
        let views: BTreeMap<_, _> = views.iter().copied().collect();
        let sets = voter_sets.iter().map(|voters| voters.iter().copied().collect());
        let sets: Vec<_> = sets.collect();
        let ids = views.keys().copied();
        ids.filter(|id| is_successor(*id, &views, &sets)).collect()
    }

    const THREE: &[&[u64]] = &[&[1, 2, 3]];
    const FIVE: &[&[u64]] = &[&[1, 2, 3, 4, 5]];

    #[test]
    fn only_the_voter_with_the_longest_log_and_the_lowest_id_stands() {
        assert_eq!(successors(&[(2, gone(9)), (3, gone(9))], THREE), [2]);
        assert_eq!(successors(&[(2, gone(8)), (3, gone(9))], THREE), [3]);
        let mut views = [(2, gone(8)), (3, gone(9)), (4, gone(9)), (5, gone(7))];
        assert_eq!(successors(&views, FIVE), [3]);
        // The others are a majority, but node 3 can stand a moment later.
        views[1].1 = not_gone(9);
        assert!(successors(&views, FIVE).is_empty());
    }

    #[test]
    fn nobody_stands_unless_a_majority_sees_the_sign_for_the_same_leader() {
        assert!(successors(&[(2, gone(9)), (3, not_gone(9))], THREE).is_empty());
        // An older version gives no view.
        assert!(successors(&[(2, gone(9))], THREE).is_empty());
        assert!(successors(&[(2, gone(9)), (3, gone(9))], FIVE).is_empty());
        let earlier = View {
            vote: Vote::new_committed(6, 1),
            ..gone(9)
        };
        assert!(successors(&[(2, gone(9)), (3, earlier)], THREE).is_empty());
        // Node 4 is a learner.
        assert!(successors(&[(2, gone(9)), (4, gone(9))], THREE).is_empty());
    }

    #[test]
    fn a_change_of_voters_needs_both_majorities() {
        let joint: &[&[u64]] = &[&[1, 2, 3], &[1, 2, 3, 4]];
        assert!(successors(&[(2, gone(9)), (3, gone(9))], joint).is_empty());
        assert_eq!(
            successors(&[(2, gone(9)), (3, gone(9)), (4, gone(9))], joint),
            [2]
        );
    }

    #[test]
    fn a_voter_that_may_not_lead_votes_for_a_log_as_long_as_its_own() {
        let full_disk = View {
            may_lead: false,
            ..gone(9)
        };
        assert_eq!(successors(&[(2, full_disk), (3, gone(9))], THREE), [3]);
        assert!(successors(&[(2, full_disk), (3, gone(8))], THREE).is_empty());
    }

    #[test]
    fn nobody_stands_once_an_election_has_begun() {
        let candidate = View {
            vote: Vote::new(8, 5),
            ..not_gone(9)
        };
        let views = [(2, gone(9)), (3, gone(9)), (4, gone(9)), (5, candidate)];
        assert!(successors(&views, FIVE).is_empty());
    }
}
