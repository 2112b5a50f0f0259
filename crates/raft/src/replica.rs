//! The node's view of consensus.

mod disk_monitor;
mod freshness;
mod monitor;
mod peer_history;
mod start;
mod supervision;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{LogIdOptionExt, ServerState};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use brama_core::command::eviction::EvictionCandidates;
use brama_core::command::reply::Reply;
use brama_core::command::{ClusterId, Due};
use brama_core::controller::decision::Decision;
use brama_core::mutants::{self, Mutant};
use brama_core::{ClusterTime, Command, FeatureLevel, Machine};
use brama_proto::internal as pb;
use pb::membership_change::Kind;

use self::supervision::Supervisor;
use crate::consensus::leader::LeaderWatch;
use crate::consensus::liveness::LastResponse;
use crate::consensus::proposer::Proposer;
use crate::consensus::quorum::Quorum;
use crate::consistency::checker::ConsistencyChecker;
use crate::context::NodeContext;
use crate::errors::{AdminError, ProposeError, ReadError, StartError};
use crate::membership::changes::ClusterAdmin;
use crate::options::Options;
use crate::rpc::history_service::HistoryHandler;
use crate::stats::{LeaderStats, NodeStats};
use crate::status::{Agreement, Applied, ClusterStatus, DiskState, Leadership, MemberStatus, Role};
use crate::storage::log_store::errors::LogError;
use brama_core::access::TokenId;

/// A node's part in the cluster's consensus. Cheap to clone.
#[derive(Clone)]
pub struct Replica {
    parts: Arc<Parts>,
    /// See [`Replica::with_token`].
    token: Option<TokenId>,
}

struct Parts {
    node: Arc<NodeContext>,
    supervisor: Supervisor,
    quorum: Quorum,
    leader: LeaderWatch,
    /// Kept so that tasks that follow the leadership outlive the task that sets it. If that one
    /// fails, the node reports it, and not one of the others.
    leadership: watch::Sender<Leadership>,
    proposer: Proposer,
    admin: Arc<ClusterAdmin>,
    checker: Arc<ConsistencyChecker>,
    recovered: watch::Sender<bool>,
    disk: watch::Sender<DiskState>,
    leader_stats: Arc<LeaderStats>,
    last_response: Arc<LastResponse>,
    /// Answers requests for this node's history. Not set: it has none.
    history: Arc<OnceLock<HistoryHandler>>,
}

impl Replica {
    /// Opens the data directory, listens for other nodes, and creates or joins the cluster in the
    /// background.
    ///
    /// # Errors
    /// [`StartError`]. Nothing is running then.
    pub async fn start(options: Options) -> Result<Self, StartError> {
        start::start(options).await
    }

    /// Hands over leadership, rejects new proposals, waits for those in flight, writes the log to
    /// disk, and stops. What is not done by `deadline` is cut off. A second call does nothing.
    pub async fn stop(&self, deadline: Instant) {
        let parts = &self.parts;
        let node = &parts.node;
        if node.closing.is_cancelled() {
            return;
        }
        if parts.leader.is_self() {
            let hand_over_by = deadline - (deadline - Instant::now()) / 3;
            let hand_over = parts.admin.transfers.transfer(None);
            match tokio::time::timeout_at(hand_over_by, hand_over).await {
                Ok(Ok(leader)) => tracing::info!(leader, "transferred leadership"),
                Ok(Err(error)) => tracing::info!(%error, "leadership was not handed over"),
                Err(_) => tracing::warn!("no node took over leadership in time"),
            }
        }
        node.closing.cancel();
        node.stop.cancel();
        node.log.cancel_waits();
        node.tasks.close();
        if tokio::time::timeout_at(deadline, node.raft.shutdown())
            .await
            .is_err()
        {
            tracing::warn!("consensus did not stop in time");
        }
        if tokio::time::timeout_at(deadline, node.tasks.wait())
            .await
            .is_err()
        {
            tracing::warn!("some tasks did not stop in time");
        }
        match tokio::time::timeout_at(deadline, node.log.close()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!(%error, "the log was not closed properly"),
            Err(_) => tracing::warn!("the log was not closed in time"),
        }
        node.data_dir.close();
    }

    /// Completes when this node has failed for good, for example because of its disk, its identity
    /// or an entry that it cannot apply. The process must exit with the returned message.
    pub async fn failed(&self) -> String {
        let mut failure = self.parts.node.failure();
        // Ends the borrow before the next await, so that the future is `Send`.
        let message = failure
            .wait_for(Option::is_some)
            .await
            .map(|message| message.clone());
        match message {
            Ok(message) => message.unwrap_or_default(),
            // The sender lives as long as `self`.
            Err(_) => std::future::pending().await,
        }
    }

    /// Why this node has failed for good. `None` if it has not. See [`Replica::failed`].
    pub fn failure(&self) -> Option<String> {
        self.parts.node.failure().borrow().clone()
    }

    /// Whether this node has failed because it was removed from its cluster. No restart helps then.
    pub fn was_removed(&self) -> bool {
        self.failure()
            .is_some_and(|why| why.ends_with(crate::membership::REMOVED))
    }

    /// What keeps this node out of a cluster until an operator acts, and what to do. For people.
    pub fn obstacle(&self) -> Option<String> {
        self.parts.node.obstacle.lock().clone()
    }

    /// Wraps a task without which the node cannot work. If it ends before `stop` is cancelled, the
    /// node fails: see [`Replica::failed`].
    pub fn supervise<T: Future<Output = ()> + Send>(
        &self,
        name: &'static str,
        stop: CancellationToken,
        task: T,
    ) -> impl Future<Output = ()> + Send + use<T> {
        self.parts.supervisor.supervise(name, stop, task)
    }

    /// The names of the running supervised tasks.
    pub fn supervised_tasks(&self) -> Vec<&'static str> {
        self.parts.supervisor.names()
    }

    /// Ends a supervised task, as a defect in it would. For tests.
    pub fn abort_task(&self, name: &str) {
        self.parts.supervisor.abort(name);
    }

    /// This replica for a caller with a token. The leader accepts its commands and its changes of
    /// the cluster only while the token is valid.
    #[must_use]
    pub fn with_token(&self, token: Option<TokenId>) -> Self {
        Self {
            parts: self.parts.clone(),
            token,
        }
    }

    /// Proposes a command through the leader, which may be another node. Returns its reply and the
    /// state that contains it. Waits for a leader until `deadline`. If the outcome is unknown,
    /// commands that may be repeated (a report with a session, an acquire, a bulk command) are
    /// proposed again.
    ///
    /// # Errors
    /// [`ProposeError`]. Only after [`ProposeError::Unknown`] the command may still take effect.
    pub async fn propose(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<(Reply, Applied), ProposeError> {
        let mut results = self.propose_all(vec![command], deadline).await;
        let nothing = || Err(ProposeError::unknown("a command got no result"));
        results.pop().unwrap_or_else(nothing)
    }

    /// [`Replica::propose`] for several commands. They are sent to the leader together, and applied
    /// in this order. Returns one result per command, in the same order.
    pub async fn propose_all(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> Vec<Result<(Reply, Applied), ProposeError>> {
        self.parts
            .proposer
            .propose_all(commands, &[self.token], deadline)
            .await
    }

    /// As [`Replica::propose_all`], for commands of several callers. The leader checks the token of
    /// each.
    pub async fn propose_for_callers(
        &self,
        commands: Vec<(Command, Option<TokenId>)>,
        deadline: Instant,
    ) -> Vec<Result<(Reply, Applied), ProposeError>> {
        let (commands, tokens): (Vec<_>, Vec<_>) = commands.into_iter().unzip();
        self.parts.proposer.propose_all(commands, &tokens, deadline).await
    }

    /// Ends the timers in `due`. Only the leader of `term` can do this, and it is never rejected
    /// because of the load. Returns when the command is applied.
    ///
    /// # Errors
    /// [`ProposeError`]. The timers may have ended or not, so call this again with those that are
    /// due.
    pub async fn expire_timers(&self, term: u64, due: Vec<Due>) -> Result<(), ProposeError> {
        self.parts
            .proposer
            .propose_as_leader(term, Command::Fire { term, due })
            .await
    }

    /// Applies decisions of the controller, under the conditions of [`Replica::expire_timers`].
    ///
    /// # Errors
    /// [`ProposeError`]. They may be applied or not, so ask the controller again.
    pub async fn decide(&self, term: u64, decisions: Vec<Decision>) -> Result<(), ProposeError> {
        self.parts
            .proposer
            .propose_as_leader(term, Command::Decide { term, decisions })
            .await
    }

    /// Names the circuits that a full table gives up, under the conditions of
    /// [`Replica::expire_timers`].
    ///
    /// # Errors
    /// [`ProposeError`]. The list of candidates may be applied or not.
    pub async fn set_eviction_candidates(
        &self,
        term: u64,
        candidates: EvictionCandidates,
    ) -> Result<(), ProposeError> {
        let command = Command::SetEvictionCandidates(Box::new(candidates));
        self.parts.proposer.propose_as_leader(term, command).await
    }

    /// Waits until the local state contains everything that any node acknowledged before this call.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn linearize(&self, deadline: Instant) -> Result<(), ReadError> {
        let parts = &self.parts;
        if mutants::active(Mutant::FollowerReads) && !parts.leader.is_self() {
            return Ok(());
        }
        loop {
            if parts.node.rejects_requests() {
                return Err(ReadError::Stopping);
            }
            if !parts.disk.borrow().keeps_up() && !parts.leader.is_self() {
                return Err(ReadError::NoRoom);
            }
            match tokio::time::timeout_at(deadline, parts.proposer.read_index()).await {
                Ok(Some(index)) => {
                    let has_index = |applied: &Applied| applied.index >= index;
                    self.wait_for_state(has_index, deadline, || format!("log index {index}"))
                        .await?;
                    // Before its first command, a new cluster lacks its level and its defaults.
                    if self.read(|machine| machine.cluster_id().is_some()) {
                        return Ok(());
                    }
                }
                Ok(None) => {}
                Err(_) => return Err(ReadError::NoLeader),
            }
            if !parts.leader.wait_to_retry(&parts.node, deadline).await {
                return Err(ReadError::NoLeader);
            }
        }
    }

    /// Waits until local reads and subscribers may use the local state. After a restart it must
    /// first contain every committed entry that this node's disk knew of, because clients have seen
    /// them.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn recovered(&self, deadline: Instant) -> Result<(), ReadError> {
        let closing = &self.parts.node.closing;
        let is_recovered = self.is_recovered() || mutants::active(Mutant::ReadsBeforeRecovery);
        if is_recovered && !closing.is_cancelled() {
            return Ok(());
        }
        let mut recovered = self.parts.recovered.subscribe();
        let wait = recovered.wait_for(|recovered| *recovered);
        tokio::select! {
            () = closing.cancelled() => Err(ReadError::Stopping),
            done = tokio::time::timeout_at(deadline, wait) => match done {
                Ok(Ok(_)) => Ok(()),
                _ => Err(ReadError::TimedOut { waiting_for: "this node is recovering its state from the cluster".into() }),
            }
        }
    }

    /// Whether [`Replica::recovered`] would return at once.
    pub fn is_recovered(&self) -> bool {
        *self.parts.recovered.borrow()
    }

    /// Waits until the local state has applied the same entries as `applied`, but not longer than
    /// `timeout`.
    pub async fn catch_up(&self, applied: Applied, timeout: Duration) {
        let has_applied = |local: &Applied| local.index >= applied.index;
        // After the timeout the caller continues with an older state.
        let _ = self
            .wait_for_state(has_applied, Instant::now() + timeout, String::new)
            .await;
    }

    /// Waits until the local state has this revision.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn wait_for_revision(&self, revision: u64, deadline: Instant) -> Result<(), ReadError> {
        self.wait_for_state(
            |applied| applied.revision >= revision,
            deadline,
            || format!("revision {revision}"),
        )
        .await
    }

    /// `what` describes the expected state in the error.
    async fn wait_for_state(
        &self,
        mut is_reached: impl FnMut(&Applied) -> bool,
        deadline: Instant,
        what: impl Fn() -> String,
    ) -> Result<(), ReadError> {
        let closing = &self.parts.node.closing;
        let mut applied = self.parts.node.state.applied();
        if is_reached(&applied.borrow_and_update()) && !closing.is_cancelled() {
            return Ok(());
        }
        let wait = applied.wait_for(is_reached);
        tokio::select! {
            () = closing.cancelled() => Err(ReadError::Stopping),
            done = tokio::time::timeout_at(deadline, wait) => match done {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(_)) => Err(ReadError::Stopping),
                Err(_) => Err(ReadError::TimedOut { waiting_for: what() }),
            }
        }
    }

    /// Reads the local state. `read` must be short, because no entry is applied meanwhile.
    pub fn read<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        self.parts.node.state.read(read)
    }

    /// Changes after each batch of applied entries.
    pub fn applied(&self) -> watch::Receiver<Applied> {
        self.parts.node.state.applied()
    }

    /// Changes when this node becomes leader, or stops leading.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.parts.leader.leadership()
    }

    /// This node's estimate of cluster time.
    pub fn now(&self) -> ClusterTime {
        self.parts.node.clock.now()
    }

    /// Time until cluster time `at`, by this node's clock. Zero if it has passed.
    pub fn until(&self, at: ClusterTime) -> Duration {
        at.since(self.parts.node.clock.now())
    }

    /// The state of this node's disk. Updated several times a second.
    pub fn disk_state(&self) -> DiskState {
        *self.parts.disk.borrow()
    }

    /// This node's id.
    pub fn node_id(&self) -> u64 {
        self.parts.node.id()
    }

    /// The cluster's id. `None` until this node belongs to one.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.parts.node.peers.cluster()
    }

    /// What this node knows of the cluster.
    pub fn status(&self) -> ClusterStatus {
        let timeout = self.parts.node.options.timing.election_max;
        let silences: BTreeMap<u64, Duration> = self.peer_silence().into_iter().collect();
        let away_for = |id: &u64| silences.get(id).copied().filter(|silence| *silence > timeout);
        let metrics = self.parts.node.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: Vec<u64> = membership.voter_ids().collect();
        let members = membership
            .nodes()
            .map(|(id, member)| MemberStatus {
                node_id: *id,
                peer_address: member.peer_address.clone(),
                client_address: member.client_address.clone(),
                voter: voters.contains(id),
                away_for: away_for(id),
                matched_index: metrics.replication.as_ref().map(|all| match *id == metrics.id {
                    true => metrics.last_log_index.unwrap_or(0),
                    false => all.get(id).copied().flatten().index().unwrap_or(0),
                }),
            })
            .collect();
        let vote = self.parts.node.log.vote();
        let (voted_term, voted_for) =
            vote.map_or((0, 0), |vote| (vote.leader_id.term, vote.leader_id.voted_for));
        let vote_won = vote.is_some_and(|vote| vote.committed);
        ClusterStatus {
            role: match metrics.state {
                ServerState::Leader => Role::Leader,
                ServerState::Candidate => Role::Candidate,
                ServerState::Learner => Role::Learner,
                ServerState::Follower | ServerState::Shutdown => Role::Follower,
            },
            term: metrics.current_term,
            leader_id: metrics.current_leader,
            has_quorum: self.has_quorum(),
            last_log_index: metrics.last_log_index.unwrap_or(0),
            committed_index: metrics.local_committed.index().unwrap_or(0),
            applied_index: self.parts.node.state.applied().borrow().index,
            snapshot_index: metrics.snapshot.index().unwrap_or(0),
            purged_index: metrics.purged.index().unwrap_or(0),
            voted_term,
            voted_for,
            vote_won,
            members,
        }
    }

    /// Time since consensus and the task that applies entries last responded. They are probed twice
    /// a second.
    pub fn time_since_response(&self) -> Duration {
        self.parts.last_response.elapsed()
    }

    /// Whether the log can be written.
    ///
    /// # Errors
    /// Why it cannot.
    pub fn log_is_writable(&self) -> Result<(), LogError> {
        self.parts.node.log.check()
    }

    /// The statistics of this node, for metrics. Cheap: some hundred atomic loads, and no lock that
    /// delays entries.
    pub fn stats(&self) -> NodeStats {
        let (parts, node) = (&self.parts, &self.parts.node);
        let (log, state, leader) = (node.log.stats(), node.state.stats(), &parts.leader_stats);
        NodeStats {
            flush_micros: log.histograms().micros.read(),
            flush_entries: log.histograms().entries.read(),
            flush_bytes: log.histograms().bytes.read(),
            slow_flushes: log.slow(),
            apply_micros: state.apply_micros.read(),
            entry_commands: state.entry_commands.read(),
            slow_applies: state.slow_applies.load(Relaxed),
            timer_micros: state.timer_micros.read(),
            snapshots_built: state.built.read(),
            snapshots_installed: state.installed.read(),
            snapshot_bytes: state.snapshot_bytes.load(Relaxed),
            forwarded: parts.proposer.forwarded.read(),
            elections: leader.elections.load(Relaxed),
            leader_changes: leader.leader_changes.load(Relaxed),
            waiting_commands: parts.proposer.batcher.waiting() as u64,
            waiting_forwards: parts.proposer.forwarder.waiting() as u64,
            peer_silence: self.peer_silence(),
            peer_behind: leader.replication_lag.durations(),
        }
    }

    /// On the leader: the time since each other member last responded, or since this node was
    /// elected.
    fn peer_silence(&self) -> Vec<(u64, Duration)> {
        use openraft::Instant as _;
        let leading_for = self.parts.leader_stats.leading_for();
        let metrics = self.parts.node.raft.metrics();
        let metrics = metrics.borrow_watched();
        let heartbeat = metrics.heartbeat.iter().flatten();
        heartbeat
            .filter(|(id, _)| **id != metrics.id)
            .filter_map(|(id, acked)| {
                let responded = acked.as_ref().map(|acked| acked.elapsed());
                Some((*id, responded.or(leading_for)?))
            })
            .collect()
    }

    /// The newest applied log index, and the rolling hash of the state after it.
    pub fn state_hash(&self) -> (u64, u64) {
        self.parts.node.state.hash()
    }

    /// The results of comparing this node's state with those of the other members.
    pub fn agreement(&self) -> Agreement {
        self.parts.checker.results.summary()
    }

    /// Whether a node is a member, in the local state.
    pub fn is_member(&self, node_id: u64) -> bool {
        self.parts.node.state.is_member(node_id)
    }

    async fn change(&self, kind: Kind, node_id: u64, deadline: Instant) -> Result<u64, AdminError> {
        self.parts
            .admin
            .change_until(self.change_of(kind, node_id), deadline)
            .await
    }

    fn change_of(&self, kind: Kind, node_id: u64) -> pb::MembershipChange {
        pb::MembershipChange {
            kind: kind.into(),
            node_id,
            token: TokenId::to_wire(self.token),
            ..Default::default()
        }
    }

    /// Adds a node as a learner, after asking it for its identity. If the node is a member, this
    /// changes its addresses.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn add_learner(
        &self,
        node_id: u64,
        peer_address: String,
        client_address: String,
        deadline: Instant,
    ) -> Result<(), AdminError> {
        let mut change = self.change_of(Kind::AddLearner, node_id);
        (change.peer_address, change.client_address) = (peer_address, client_address);
        self.parts.admin.change_until(change, deadline).await.map(drop)
    }

    /// Makes a learner a voter, if its log is close to the leader's.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn promote(&self, node_id: u64, deadline: Instant) -> Result<(), AdminError> {
        self.change(Kind::Promote, node_id, deadline).await.map(drop)
    }

    /// Checks whether the cluster can do without a member, as this node sees it.
    ///
    /// # Errors
    /// [`AdminError::Refused`], as from [`Replica::remove`].
    pub async fn check_removal(&self, node_id: u64) -> Result<(), AdminError> {
        self.parts.admin.removal(node_id).await.map(drop)
    }

    /// Removes a member for good.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn remove(&self, node_id: u64, deadline: Instant) -> Result<(), AdminError> {
        self.change(Kind::Remove, node_id, deadline).await.map(drop)
    }

    /// Raises the cluster's feature level to the newest one that a member supports, if all members
    /// support it. Returns the level.
    ///
    /// # Errors
    /// [`AdminError`]. [`AdminError::Refused`] contains a member that does not support the level,
    /// or does not respond.
    pub async fn upgrade(&self, deadline: Instant) -> Result<FeatureLevel, AdminError> {
        let level = self.change(Kind::RaiseFeatureLevel, 0, deadline).await?;
        Ok(FeatureLevel::from_number(
            u32::try_from(level).unwrap_or(u32::MAX),
        ))
    }

    /// Hands leadership to a voter, by default to the one with the longest log. Returns the new
    /// leader.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn transfer_leader(&self, to: Option<u64>, deadline: Instant) -> Result<u64, AdminError> {
        self.change(Kind::TransferLeader, to.unwrap_or(0), deadline).await
    }
}
