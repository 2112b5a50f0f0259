//! The replicated state of this node, and its snapshots.
//!
//! The state is in memory. After a restart, the newest snapshot is loaded, and openraft applies the
//! committed entries after it. A snapshot is built from a frozen copy of the state, which takes
//! O(1), and written by another thread while entries are applied: to a temporary file, which is
//! synced and renamed, and then the folder is synced. Only after that openraft learns of the
//! snapshot and purges the log that it covers.

mod applied_state;
pub(crate) mod hash_history;
mod shared_state;
mod snapshot_builder;
mod snapshot_file;
pub(crate) mod state_hash;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use brama_core::Machine;
use brama_core::command::ClusterId;

use self::state_hash::StateHashes;
use crate::cluster_clock::ClusterClock;
use crate::failpoints::{self, Point};
use crate::status::Applied;
use crate::storage::threads::Threads;
use crate::types::{Answers, LogId, SnapshotMeta, StoredMembership, TypeConfig};

pub(crate) use applied_state::AppliedState;
pub(crate) use shared_state::{MembershipStatus, SharedState};
use snapshot_builder::{ApplyStats, SnapshotBuilder, wait_for_space};
pub use snapshot_file::SnapshotFileError;
pub(crate) use snapshot_file::{IncomingSnapshot, SnapshotFile};

/// A snapshot, as openraft uses it.
pub(crate) type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotFile>;

/// An entry that takes longer is logged.
const SLOW_APPLY: Duration = Duration::from_millis(50);

/// The header of a snapshot.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotHead {
    pub(crate) meta: SnapshotMeta,
    /// The ids of all nodes that were ever members. Ids are never reused.
    pub(crate) ever_members: BTreeSet<u64>,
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
    threads: Arc<dyn Threads>,
    publish_newest: watch::Sender<Option<(SnapshotMeta, SnapshotFile)>>,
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
        threads: Arc<dyn Threads>,
    ) -> Result<Self, SnapshotFileError> {
        let file = snapshot_file::newest(&folder)?;
        let state = AppliedState::load(file.as_ref())?;
        clock.advance_to(state.machine.time());
        let current = file.map(|file| (state.meta(), file));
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
        Ok(Self {
            folder,
            shared,
            clock,
            apply_stats: Arc::default(),
            current,
            stop,
            threads,
            publish_newest: watch::Sender::new(None),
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
        let file = self.current.as_ref().map(|(_, file)| file);
        self.shared
            .state
            .read()
            .check(&self.folder, file, purged, cluster)
    }

    pub(crate) fn shared(&self) -> SharedState {
        self.shared.clone()
    }

    /// The newest snapshot, which may be one that a builder has just finished.
    fn current(&mut self) -> Option<(SnapshotMeta, SnapshotFile)> {
        if let Some(built) = self.publish_newest.borrow().clone()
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
                self.shared.state.write().set_membership(entry.log_id, membership);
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
            threads: self.threads.clone(),
            publish_newest: self.publish_newest.clone(),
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
            let kept = self.threads.blocking(move || {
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
        self.threads.spawn_blocking(Box::new(move || drop(before)));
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

#[cfg(feature = "mutants")]
fn without_newest_event(
    mut frozen: brama_core::format::snapshot::Frozen,
) -> brama_core::format::snapshot::Frozen {
    if brama_core::mutants::active(brama_core::mutants::Mutant::EventLostAtInstall) {
        frozen.lose_newest_event();
    }
    frozen
}

/// openraft, as this crate uses it. Cheap to clone.
pub(crate) type RaftHandle = openraft::Raft<TypeConfig, StateStore>;
