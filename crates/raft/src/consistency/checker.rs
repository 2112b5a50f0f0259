//! Compares this node's state with those of the other members.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use brama_core::Machine;
use brama_proto::internal as pb;

use super::comparison::{Comparison, compare_hashes};
use super::quarantine::Quarantine;
use super::results::CheckResults;
use crate::context::NodeContext;
use crate::membership::REMOVED;
use crate::network::peers::ChannelKind;
use crate::storage::state_store::MembershipStatus;
use crate::types::Member;

/// Intervals between two hashes of the whole state.
pub(crate) const PERIOD: u32 = 6;
/// How long the other nodes may take to apply the compared entry. A short interval shortens it.
const MAX_SETTLE_TIME: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// What a hash covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HashKind {
    /// The rolling hash.
    Applied,
    /// The content hash.
    WholeState,
}

impl fmt::Display for HashKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Applied => "what was applied",
            Self::WholeState => "the whole state",
        })
    }
}

/// A hash of this node after the entry at `index`.
#[derive(Clone, Copy, Debug)]
pub(super) struct OwnHash {
    pub(super) kind: HashKind,
    pub(super) index: u64,
    pub(super) hash: u64,
}

impl OwnHash {
    fn to_pb(self) -> pb::StateHash {
        pb::StateHash {
            log_index: self.index,
            hash: self.hash,
        }
    }

    /// The hash of the same kind in a response.
    fn in_response(self, response: &pb::CompareResponse) -> Option<u64> {
        match self.kind {
            HashKind::Applied => response.applied,
            HashKind::WholeState => response.content,
        }
    }
}

pub(crate) struct ConsistencyChecker {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) results: CheckResults,
    pub(crate) quarantine: Arc<Quarantine>,
}

impl ConsistencyChecker {
    /// Compares regularly until the node stops. A node in quarantine does not compare.
    pub(crate) async fn run(self: Arc<Self>) {
        let interval = self.node.options.compare_interval;
        let mut installed = self.node.state.installed();
        // A random start, so that nodes which start together do not compare at the same time.
        let mut next = Instant::now() + interval.mul_f64(rand::random());
        while self.quarantine.reason().is_none() {
            tokio::select! {
                () = self.node.stop.cancelled() => return,
                () = tokio::time::sleep_until(next) => {}
                changed = installed.changed() => if changed.is_err() { return },
            }
            next = Instant::now() + interval;
            if self.node.stop.run_until_cancelled(self.compare()).await.is_none() {
                return;
            }
        }
        // The node fails with the reason of its quarantine when the data directory is marked.
        self.node.stop.cancelled().await;
    }

    /// Compares once with all other members.
    async fn compare(&self) {
        let me = self.node.id();
        let state = &self.node.state;
        let conditions = || (state.membership(), *state.installed().borrow());
        let before = conditions();
        let membership = before.0.membership();
        let (index, hash) = state.hash();
        if membership.get_node(&me).is_none() || index == 0 {
            return;
        }
        let kind = HashKind::Applied;
        let applied = OwnHash { kind, index, hash };
        let kind = HashKind::WholeState;
        let content = state.state_hashes().newest();
        let content = content.map(|(index, hash)| OwnHash { kind, index, hash });
        tokio::time::sleep(MAX_SETTLE_TIME.min(self.node.options.compare_interval / 4)).await;
        let request = pb::CompareRequest {
            scheme: self.node.state.read(Machine::hash_scheme),
            applied: Some(applied.to_pb()),
            content: content.map(OwnHash::to_pb),
        };
        let others = membership.nodes().filter(|(id, _)| **id != me);
        let requests = others.map(|(id, member)| self.request(*id, member, request));
        let responses: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
        if let Some((id, _)) = responses.iter().find(|(_, response)| response.removed) {
            // Ids are never reused, so this stays true.
            self.node.fail(format!("node {id} reports: {REMOVED}"));
            return;
        }
        if conditions() != before {
            tracing::debug!("ignoring a comparison: the membership or the state was replaced meanwhile");
            return;
        }
        self.results
            .retain_members(|id| membership.get_node(&id).is_some());
        self.results
            .forget_equal(|id| !responses.iter().any(|(member, _)| *member == id));
        for own in [Some(applied), content].into_iter().flatten() {
            let theirs = responses
                .iter()
                .filter_map(|(id, response)| Some((*id, own.in_response(response)?)));
            let theirs: BTreeMap<u64, u64> = theirs.collect();
            for (id, hash) in &theirs {
                self.results.record(*id, own, *hash, self.node.clock.now());
            }
            match compare_hashes(me, own.hash, &theirs, membership.get_joint_config()) {
                Comparison::Equal => {}
                Comparison::OthersDiffer(differing) => log_differences(
                    own,
                    &differing,
                    &theirs,
                    "this node agrees with the majority, and the other one will take itself out of service",
                ),
                Comparison::Undecided(differing) => log_differences(
                    own,
                    &differing,
                    &theirs,
                    "without a majority it is unknown which one is wrong: start the voters that are down, they decide",
                ),
                Comparison::ThisDiffers { right, majority } => {
                    self.leave(own, right, &majority).await;
                    return;
                }
            }
        }
    }

    /// Returns `None` if the member does not respond.
    async fn request(
        &self,
        id: u64,
        member: &Member,
        request: pb::CompareRequest,
    ) -> Option<(u64, pb::CompareResponse)> {
        // Not on the channel for heartbeats, which must not wait.
        let mut client = self.node.peers.client(id, member, ChannelKind::Forward).ok()?;
        let problem = match tokio::time::timeout(REQUEST_TIMEOUT, client.compare(request)).await {
            Ok(Ok(response)) => return Some((id, response.into_inner())),
            Ok(Err(status)) => status.to_string(),
            Err(_) => format!("no response within {REQUEST_TIMEOUT:?}"),
        };
        tracing::debug!(node = id, problem, "no comparison with this member");
        None
    }

    /// The response to the request of another member. Records a difference, as the sender does.
    pub(crate) fn respond(&self, from: u64, request: &pb::CompareRequest) -> pb::CompareResponse {
        let status = self.node.state.membership_status(from);
        if status == MembershipStatus::Removed {
            return pb::CompareResponse {
                removed: true,
                ..Default::default()
            };
        }
        if request.scheme != self.node.state.read(Machine::hash_scheme)
            || !matches!(status, MembershipStatus::Member(_))
        {
            return pb::CompareResponse::default();
        }
        let applied = request.applied.and_then(|theirs| {
            let (kind, index) = (HashKind::Applied, theirs.log_index);
            let hash = self.node.state.hash_at(index)?;
            Some((OwnHash { kind, index, hash }, theirs.hash))
        });
        let content = request.content.and_then(|theirs| {
            let (kind, index) = (HashKind::WholeState, theirs.log_index);
            let hash = self.node.state.state_hashes().at(index)?;
            Some((OwnHash { kind, index, hash }, theirs.hash))
        });
        for (own, theirs) in [applied, content].into_iter().flatten() {
            self.results.record(from, own, theirs, self.node.clock.now());
            if theirs != own.hash {
                let theirs = BTreeMap::from([(from, theirs)]);
                log_differences(own, &[from], &theirs, "the majority decides which one is wrong");
            }
        }
        pb::CompareResponse {
            applied: applied.map(|(own, _)| own.hash),
            content: content.map(|(own, _)| own.hash),
            removed: false,
        }
    }

    /// Takes this node out of service, because its state differs from that of the majority.
    async fn leave(&self, own: OwnHash, right: u64, majority: &[u64]) {
        self.quarantine.begin("its state differs from the majority's");
        let OwnHash { kind, index, hash } = own;
        let me = self.node.id();
        let nodes: Vec<String> = majority.iter().map(u64::to_string).collect();
        let reason = format!(
            "node {me} differs from the majority: its hash of {kind} at log index {index} is {hash:016x}, that of node {} is {right:016x}; \
             it took itself out of service for good",
            nodes.join(" and node ")
        );
        self.quarantine.complete(reason).await;
    }
}

fn log_differences(own: OwnHash, differing: &[u64], theirs: &BTreeMap<u64, u64>, outlook: &str) {
    let OwnHash { kind, index, hash } = own;
    for id in differing {
        let other = theirs.get(id).copied().unwrap_or_default();
        tracing::error!(
            "node {id} differs from this one: its hash of {kind} at log index {index} is {other:016x}, here it is {hash:016x}; {outlook}"
        );
    }
}
