//! The replicated state of this node, and its snapshots.
//!
//! The state is in memory. After a restart, the newest snapshot is loaded, and openraft applies the
//! committed entries after it. A snapshot is built from a frozen copy of the state, which takes
//! O(1), and written by another thread while entries are applied: to a temporary file, which is
//! synced and renamed, and then the folder is synced. Only after that openraft learns of the
//! snapshot and purges the log that it covers.

mod snapshot_file;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::{Duration, Instant};

use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use brama_core::command::ClusterId;
use brama_core::{FeatureLevel, Machine};

use crate::consistency::{HashHistory, StateHashes};
use crate::environment::Environment;
use crate::failpoints::{self, Point};
use crate::stats::StateStats;
use crate::status::Applied;
use crate::time::cluster_clock::ClusterClock;
use crate::types::{Answers, LogId, Member, SnapshotMeta, StoredMembership, TypeConfig};

pub use snapshot_file::SnapshotFileError;
pub(crate) use snapshot_file::{IncomingSnapshot, SnapshotFile};

/// Pause between two attempts to write a snapshot on a full disk.
const RETRY_EVERY: Duration = Duration::from_secs(1);

/// A snapshot, as openraft uses it.
pub(crate) type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotFile>;

/// Size of the log that triggers a snapshot before the number of entries does. The log must also be
/// longer than the last snapshot. An entry can contain thousands of commands, and a restart has to
/// apply them all.
const SNAPSHOT_LOG_BYTES: u64 = 16 * 1024 * 1024;
/// An entry that takes longer while a snapshot is built counts as delayed.
const DELAYED_APPLY: Duration = Duration::from_millis(20);
/// An entry that takes longer is logged.
const SLOW_APPLY: Duration = Duration::from_millis(50);

/// The header of a snapshot.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotHead {
    pub(crate) meta: SnapshotMeta,
    /// The ids of all nodes that were ever members. Ids are never reused.
    pub(crate) ever_members: BTreeSet<u64>,
}

/// The state, shared between the task that applies entries and all readers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct SharedState {
    state: Arc<RwLock<AppliedState>>,
    applied: watch::Sender<Applied>,
    /// Number of installed snapshots since the start.
    installed: watch::Sender<u64>,
    state_hashes: StateHashes,
    stats: Arc<StateStats>,
    /// Bytes of entries since the last snapshot began. A restart has to apply them again.
    log_bytes: Arc<AtomicU64>,
    /// A copy, so that reading it does not wait for an entry that is being applied.
    feature_level: Arc<AtomicU32>,
}

/// Whether a node is a member: see [`SharedState::membership_status`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MembershipStatus {
    /// A voter or learner.
    Member(Member),
    /// It was a member. Its id is never used again.
    Removed,
    /// It was never a member, as far as the applied entries show.
    Unknown,
}

struct AppliedState {
    machine: Machine,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    ever_members: BTreeSet<u64>,
    history: HashHistory,
}

impl AppliedState {
    /// Call when an entry was applied.
    fn advance_to(&mut self, log_id: LogId) {
        self.last_applied = Some(log_id);
        self.history.record(log_id.index, self.machine.state_hash());
    }
}

impl SharedState {
    /// Reads the state. No entry is applied meanwhile.
    pub(crate) fn read<T>(&self, f: impl FnOnce(&Machine) -> T) -> T {
        f(&self.state.read().machine)
    }

    /// Whether the log since the last snapshot is so large that a new one should be taken now.
    /// Returns true once per snapshot.
    pub(crate) fn wants_snapshot(&self) -> bool {
        let much = self.stats.snapshot_bytes.load(Relaxed).max(SNAPSHOT_LOG_BYTES);
        let is_much = |bytes: u64| (bytes >= much).then_some(0);
        self.log_bytes.fetch_update(Relaxed, Relaxed, is_much).is_ok()
    }

    /// Changes after applied entries.
    pub(crate) fn applied(&self) -> watch::Receiver<Applied> {
        self.applied.subscribe()
    }

    pub(crate) fn stats(&self) -> &StateStats {
        &self.stats
    }

    /// The newest applied log index, and the rolling hash of the state after it.
    pub(crate) fn hash(&self) -> (u64, u64) {
        let state = self.state.read();
        (
            state.last_applied.map_or(0, |log_id| log_id.index),
            state.machine.state_hash(),
        )
    }

    /// The rolling hash after the entry at `index`. `None` if the entry is not applied yet, or too
    /// old.
    pub(crate) fn hash_at(&self, index: u64) -> Option<u64> {
        self.state.read().history.at(index)
    }

    /// The cluster's feature level, after the applied entries.
    pub(crate) fn feature_level(&self) -> FeatureLevel {
        FeatureLevel::from_number(self.feature_level.load(Relaxed))
    }

    pub(crate) fn state_hashes(&self) -> &StateHashes {
        &self.state_hashes
    }

    /// Changes when a snapshot has replaced the state.
    pub(crate) fn installed(&self) -> watch::Receiver<u64> {
        self.installed.subscribe()
    }

    /// Whether this node is a member, after the applied entries. Uses one lock: between two, an
    /// entry could be applied.
    pub(crate) fn membership_status(&self, id: u64) -> MembershipStatus {
        let state = self.state.read();
        match state.membership.membership().get_node(&id) {
            Some(member) => MembershipStatus::Member(member.clone()),
            None if state.ever_members.contains(&id) => MembershipStatus::Removed,
            None => MembershipStatus::Unknown,
        }
    }

    /// Whether a node is in the newest applied membership.
    pub(crate) fn is_member(&self, id: u64) -> bool {
        self.state.read().membership.membership().get_node(&id).is_some()
    }

    /// The newest applied membership.
    pub(crate) fn membership(&self) -> StoredMembership {
        self.state.read().membership.clone()
    }

    /// A frozen copy of the state, with its header. O(1).
    fn freeze(&self) -> (SnapshotHead, brama_core::snapshot::Frozen) {
        let state = self.state.read();
        let head = SnapshotHead {
            meta: SnapshotMeta {
                last_log_id: state.last_applied,
                last_membership: state.membership.clone(),
            },
            ever_members: state.ever_members.clone(),
        };
        (head, state.machine.freeze())
    }

    fn publish(&self) {
        let state = self.state.read();
        let index = state.last_applied.map_or(0, |log_id| log_id.index);
        let now = Applied {
            index,
            revision: state.machine.revision(),
        };
        self.feature_level
            .store(state.machine.feature_level().number(), Relaxed);
        drop(state);
        self.applied.send_if_modified(|applied| {
            let changed = *applied != now;
            *applied = now;
            changed
        });
    }
}

/// The state machine of openraft.
pub(crate) struct StateStore {
    folder: PathBuf,
    shared: SharedState,
    clock: ClusterClock,
    apply_stats: Arc<ApplyStats>,
    current: Option<(SnapshotMeta, SnapshotFile)>,
    /// Cancelled when the node stops. Snapshots then no longer wait for space on the disk.
    stop: CancellationToken,
    environment: Arc<dyn Environment>,
    newest: watch::Receiver<Option<(SnapshotMeta, SnapshotFile)>>,
    publish_newest: watch::Sender<Option<(SnapshotMeta, SnapshotFile)>>,
}

/// Statistics of entries that are applied while a snapshot is built. They are logged with the
/// snapshot.
#[derive(Default)]
struct ApplyStats {
    building: AtomicBool,
    applies: AtomicU64,
    /// Number of entries that took longer than [`DELAYED_APPLY`].
    delayed: AtomicU64,
    slowest_us: AtomicU64,
}

impl ApplyStats {
    fn begin(&self) {
        self.applies.store(0, Relaxed);
        self.delayed.store(0, Relaxed);
        self.slowest_us.store(0, Relaxed);
        self.building.store(true, Relaxed);
    }

    fn applied(&self, took: Duration) {
        if self.building.load(Relaxed) {
            let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
            self.applies.fetch_add(1, Relaxed);
            self.delayed.fetch_add(u64::from(took > DELAYED_APPLY), Relaxed);
            self.slowest_us.fetch_max(us, Relaxed);
        }
    }
}

impl StateStore {
    /// Reads the newest snapshot in `folder`, if one exists. Blocks.
    ///
    /// # Errors
    /// When the snapshot is damaged or cannot be read. The log that it covers was purged, so
    /// nothing can replace it.
    pub(crate) fn open(
        folder: PathBuf,
        clock: ClusterClock,
        state_hashes: StateHashes,
        stop: CancellationToken,
        environment: Arc<dyn Environment>,
    ) -> Result<Self, SnapshotFileError> {
        let mut state = AppliedState {
            machine: Machine::new(),
            last_applied: None,
            membership: StoredMembership::default(),
            ever_members: BTreeSet::new(),
            history: HashHistory::default(),
        };
        let mut current = None;
        if let Some(file) = snapshot_file::newest(&folder)? {
            let (head, frozen) = file.load()?;
            file.check_name(head.meta.last_log_id)?;
            state = AppliedState {
                machine: Machine::thaw(frozen),
                last_applied: head.meta.last_log_id,
                membership: head.meta.last_membership.clone(),
                ever_members: head.ever_members,
                history: HashHistory::default(),
            };
            if let Some(log_id) = state.last_applied {
                state.advance_to(log_id);
            }
            clock.advance_to(state.machine.time());
            current = Some((head.meta, file));
        }
        let (applied, _) = watch::channel(Applied::default());
        let shared = SharedState {
            state: Arc::new(RwLock::new(state)),
            applied,
            installed: watch::Sender::new(0),
            state_hashes,
            stats: Arc::default(),
            log_bytes: Arc::default(),
            feature_level: Arc::default(),
        };
        let bytes = current.as_ref().map_or(0, |(_, file)| file.bytes());
        shared.stats.snapshot_bytes.store(bytes, Relaxed);
        shared.publish();
        let (publish_newest, newest) = watch::channel(None);
        Ok(Self {
            folder,
            shared,
            clock,
            apply_stats: Arc::default(),
            current,
            stop,
            environment,
            newest,
            publish_newest,
        })
    }

    /// Checks that the snapshot belongs to this log and this cluster.
    ///
    /// # Errors
    /// When it does not cover the `purged` entries, because it was lost or is an older one, or when
    /// it belongs to another cluster.
    pub(crate) fn check(
        &self,
        purged: Option<LogId>,
        cluster: Option<ClusterId>,
    ) -> Result<(), SnapshotFileError> {
        let state = self.shared.state.read();
        if purged > state.last_applied {
            return Err(SnapshotFileError::Missing {
                path: self.folder.clone(),
                purged: purged.map_or(0, |purged| purged.index),
                found: state.last_applied.map(|last| last.index),
            });
        }
        let found = state.machine.cluster_id();
        if let (Some((_, file)), Some(cluster), Some(found)) = (&self.current, cluster, found)
            && cluster != found
        {
            return Err(file.damaged(format!(
                "it belongs to cluster {found}, but this node belongs to {cluster}"
            )));
        }
        Ok(())
    }

    pub(crate) fn shared(&self) -> SharedState {
        self.shared.clone()
    }

    /// The newest snapshot, which may be one that a builder has just finished.
    fn current(&mut self) -> Option<(SnapshotMeta, SnapshotFile)> {
        if let Some(built) = self.newest.borrow_and_update().clone()
            && self
                .current
                .as_ref()
                .is_none_or(|(meta, _)| meta.last_log_id < built.0.last_log_id)
        {
            self.current = Some(built);
        }
        self.current.clone()
    }

    fn apply_one(&self, (entry, responder): EntryResponder<TypeConfig>) -> io::Result<()> {
        failpoints::pass(Point::ApplyBefore);
        let started = Instant::now();
        let term = entry.log_id.leader_id.term;
        let mut answers = Answers::default();
        let mut events = 0;
        match entry.payload {
            EntryPayload::Blank => self.shared.state.write().advance_to(entry.log_id),
            EntryPayload::Normal(payload) => {
                let bytes = payload.0.len() as u64;
                self.shared.log_bytes.fetch_add(bytes, Relaxed);
                let mut state = self.shared.state.write();
                let (before, seen) = (state.machine.time(), state.machine.revision());
                let applied = state.machine.apply_entry(term, &payload.0);
                // A majority has committed this entry. Without it, the state would differ from
                // theirs.
                answers.answers = applied.map_err(|error| {
                    io::Error::new(
                        io::ErrorKind::InvalidData,
                        format!("log entry {} is {error}", entry.log_id),
                    )
                })?;
                answers.revision = state.machine.revision();
                events = answers.revision - seen;
                state.advance_to(entry.log_id);
                // Only on the leader: elsewhere the delay of the entry would be included.
                if responder.is_some() {
                    self.record_timer_delays(&state.machine);
                }
                let time = state.machine.time();
                let state_hashes = &self.shared.state_hashes;
                let wanted = state_hashes.is_due(before, time) && state_hashes.is_ready();
                let frozen = wanted.then(|| state.machine.freeze());
                drop(state);
                if let Some(frozen) = frozen {
                    state_hashes.submit(entry.log_id.index, frozen);
                }
                self.clock.advance_to(time);
                let commands = answers.answers.len() as u64;
                self.shared.stats.entry_commands.observe(commands);
            }
            EntryPayload::Membership(membership) => {
                let mut state = self.shared.state.write();
                state.ever_members.extend(membership.nodes().map(|(id, _)| *id));
                state.membership = StoredMembership::new(Some(entry.log_id), membership);
                state.advance_to(entry.log_id);
            }
        }
        let took = started.elapsed();
        self.shared.stats.apply_micros.observe_micros(took);
        self.apply_stats.applied(took);
        if took > SLOW_APPLY {
            self.shared.stats.slow_applies.fetch_add(1, Relaxed);
            tracing::warn!(
                took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
                index = entry.log_id.index,
                commands = answers.answers.len(),
                events,
                "applying a log entry took long, and delayed reports and reads on this node: is the machine overloaded, or out of memory?"
            );
        }
        failpoints::pass(Point::ApplyAfter);
        if let Some(responder) = responder {
            // The caller may read the state at once, also with another call to this node.
            self.shared.publish();
            responder.send(answers);
        }
        Ok(())
    }

    fn record_timer_delays(&self, machine: &Machine) {
        let met = machine.expired_deadlines();
        if !met.is_empty() {
            let now = self.clock.now();
            for deadline in met {
                self.shared
                    .stats
                    .timer_micros
                    .observe_micros(now.since(*deadline));
            }
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateStore {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let state = self.shared.state.read();
        Ok((state.last_applied, state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(entry) = entries.next().await {
            self.apply_one(entry?)?;
        }
        self.shared.publish();
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.apply_stats.begin();
        self.shared.log_bytes.store(0, Relaxed);
        SnapshotBuilder {
            folder: self.folder.clone(),
            apply_stats: self.apply_stats.clone(),
            state: Some(self.shared.freeze()),
            shared: self.shared.clone(),
            stop: self.stop.clone(),
            environment: self.environment.clone(),
            publish_newest: self.publish_newest.clone(),
            stats: self.shared.stats.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        failpoints::pass(Point::InstallBefore);
        let mut attempts = 0;
        let (file, head, mut machine, took) = loop {
            let started = Instant::now();
            let (folder, snapshot) = (self.folder.clone(), snapshot.clone());
            let kept = self.environment.blocking(move || {
                let (head, frozen) = snapshot.load()?;
                #[cfg(feature = "mutants")]
                let frozen = without_newest_event(frozen);
                let file = snapshot.publish(&folder, head.meta.last_log_id)?;
                Ok::<_, SnapshotFileError>((file, head, Machine::thaw(frozen)))
            });
            match kept.await.map_err(io::Error::other)? {
                Ok((file, head, machine)) => break (file, head, machine, started.elapsed()),
                Err(error) => wait_for_space(error, &mut attempts, &self.stop).await?,
            }
        };
        if head.meta != *meta {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the snapshot differs from the announced one",
            ));
        }
        let time = machine.time();
        let before = {
            let mut state = self.shared.state.write();
            machine.continue_apply_counters(&state.machine);
            let before = std::mem::replace(&mut state.machine, machine);
            state.last_applied = head.meta.last_log_id;
            state.membership = head.meta.last_membership.clone();
            state.ever_members.extend(head.ever_members);
            // The node no longer compares its earlier state.
            self.shared.state_hashes.clear();
            state.history.clear();
            if let Some(log_id) = state.last_applied {
                state.advance_to(log_id);
            }
            before
        };
        // Dropping a hundred thousand circuits takes a while, so another thread does it.
        self.environment.spawn_blocking(Box::new(move || drop(before)));
        self.clock.advance_to(time);
        self.shared.publish();
        self.shared.installed.send_modify(|installed| *installed += 1);
        let bytes = file.bytes();
        self.shared.stats.installed.record(took, bytes);
        self.shared.stats.snapshot_bytes.store(bytes, Relaxed);
        self.shared.log_bytes.store(0, Relaxed);
        tracing::info!(
            bytes,
            took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
            index = head.meta.last_log_id.map(|id| id.index),
            "installed a snapshot"
        );
        self.current = Some((head.meta, file));
        failpoints::pass(Point::InstallAfter);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.current().map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Writes a snapshot while entries are applied.
pub(crate) struct SnapshotBuilder {
    folder: PathBuf,
    apply_stats: Arc<ApplyStats>,
    state: Option<(SnapshotHead, brama_core::snapshot::Frozen)>,
    shared: SharedState,
    stop: CancellationToken,
    environment: Arc<dyn Environment>,
    publish_newest: watch::Sender<Option<(SnapshotMeta, SnapshotFile)>>,
    stats: Arc<StateStats>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let mut attempts = 0;
        let (meta, file) = loop {
            // After a wait for space, the current state is used. Keeping the old one would cost
            // memory.
            let (head, frozen) = self.state.take().unwrap_or_else(|| self.shared.freeze());
            let folder = self.folder.clone();
            let started = Instant::now();
            let written = self.environment.blocking(move || {
                let file = SnapshotFile::write(&folder, &head, &frozen)?;
                Ok::<_, SnapshotFileError>((head.meta, file))
            });
            match written.await.map_err(io::Error::other)? {
                Ok((meta, file)) => {
                    let (took, bytes) = (started.elapsed(), file.bytes());
                    self.stats.built.record(took, bytes);
                    self.stats.snapshot_bytes.store(bytes, Relaxed);
                    self.apply_stats.building.store(false, Relaxed);
                    tracing::info!(
                        bytes,
                        took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
                        index = meta.last_log_id.map(|id| id.index),
                        applies = self.apply_stats.applies.load(Relaxed),
                        applies_held_up = self.apply_stats.delayed.load(Relaxed),
                        slowest_apply_us = self.apply_stats.slowest_us.load(Relaxed),
                        "wrote a snapshot"
                    );
                    break (meta, file);
                }
                Err(error) => wait_for_space(error, &mut attempts, &self.stop).await?,
            }
        };
        self.publish_newest
            .send_replace(Some((meta.clone(), file.clone())));
        Ok(Snapshot { meta, snapshot: file })
    }
}

#[cfg(feature = "mutants")]
fn without_newest_event(mut frozen: brama_core::snapshot::Frozen) -> brama_core::snapshot::Frozen {
    if brama_core::mutants::active(brama_core::mutants::Mutant::EventLostAtInstall) {
        frozen.lose_newest_event();
    }
    frozen
}

/// Pauses after an error because of a full disk. Other errors are returned, and stop openraft.
///
/// # Errors
/// When the disk is not full, or the node stops.
async fn wait_for_space(
    error: SnapshotFileError,
    attempts: &mut u32,
    stop: &CancellationToken,
) -> Result<(), io::Error> {
    if !error.is_disk_full() || stop.is_cancelled() {
        return Err(io::Error::other(error));
    }
    if *attempts == 0 {
        tracing::warn!(%error, "the disk has no space for a snapshot; retrying every second");
    }
    *attempts = attempts.saturating_add(1);
    // When the node stops, the next attempt is the last one.
    let _ = tokio::time::timeout(RETRY_EVERY, stop.cancelled()).await;
    Ok(())
}
