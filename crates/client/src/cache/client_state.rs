//! What the circuits and the background tasks of one client share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use brama_core::ClusterTime;
use brama_core::command::Caller;
use brama_core::policy::EffectivePolicy;
use brama_proto::v1;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::pace::Pace;
use super::pending_outcomes::Recorded;
use super::rate_sample::ShortInterval;
use super::slow_calls::SlowCallTimers;
use super::{CachedCircuit, ClusterClock};
use crate::connectivity::{Connectivity, OnUnreachable};
use crate::hooks::Hooks;
use crate::outcome::failure::Reasons;
use crate::reports::session::SessionIds;
use crate::stalls::Stalls;
use crate::standalone;

#[derive(Debug)]
pub(crate) struct ClientState {
    pub(crate) on_unreachable: OnUnreachable,
    /// For circuits without a limit of their own.
    pub(crate) drop_limit: Option<Duration>,
    /// Who sends the requests, for events.
    pub(crate) caller: Caller,
    pub(crate) info: v1::ClientInfo,
    pub(crate) acquire_timeout: Duration,
    /// The longest wait for the first view of a circuit.
    pub(crate) view_timeout: Duration,
    /// Whether the client neither shortens waits nor ignores timeouts. So the tests of programs
    /// count the same on a busy machine.
    pub(crate) is_patient: bool,
    pub(crate) stalls: Stalls,
    pub(crate) hooks: Hooks,
    pub(crate) reasons: Reasons,
    /// Set if the client has no cluster.
    pub(crate) standalone: Option<standalone::Warnings>,
    pub(crate) pace: Pace,
    /// Whether the views of the cluster have holds. Set by the pool of connections.
    pub(crate) has_holds: Arc<AtomicBool>,
    /// Whether the node must not delay the next batch.
    pub(crate) cannot_wait: AtomicBool,
    pub(crate) connectivity: Connectivity,
    /// Whether the log says that the client decides without the cluster.
    pub(super) decides_alone: AtomicBool,
    /// Circuits with outcomes that are reported at once.
    urgent: Mutex<Vec<Arc<CachedCircuit>>>,
    /// Notified when a circuit is added to `urgent`.
    pub(crate) urgent_added: Notify,
    /// Notified when a registration of the program got no answer.
    pub(crate) registration_unanswered: Notify,
    pub(crate) reports: ReportCounters,
    /// For circuits that need regular reports more often than the others.
    pub(crate) short_interval: ShortInterval,
    /// Of the reports of all circuits.
    pub(crate) sessions: Arc<SessionIds>,
    pub(crate) slow_call_timers: SlowCallTimers,
    /// The cluster whose circuits are cached, and its default policy.
    cluster: Mutex<ClusterInfo>,
    /// `None` until the first message with a time has arrived.
    clock: Mutex<Option<ClusterClock>>,
    known_revision: AtomicU64,
}

/// What the client knows of its cluster, beside the circuits.
#[derive(Debug, Default)]
struct ClusterInfo {
    /// Empty before the first snapshot.
    id: String,
    defaults: Option<Arc<EffectivePolicy>>,
}

/// Counts outcomes by what happened to them.
#[derive(Debug, Default)]
pub(crate) struct ReportCounters {
    /// All outcomes, including those below.
    pub(crate) counted: AtomicU64,
    pub(crate) acknowledged: AtomicU64,
    pub(crate) dropped: AtomicU64,
    pub(crate) unknown: AtomicU64,
    pub(crate) refused: AtomicU64,
    pub(crate) not_found: AtomicU64,
    /// `counted` when the client last gave up. Those of them that still wait count as dropped.
    pub(crate) given_up_at: AtomicU64,
    /// Acknowledged batches.
    pub(crate) batches: AtomicU64,
}

impl ClientState {
    pub(crate) fn new(on_unreachable: OnUnreachable) -> Self {
        Self {
            on_unreachable,
            drop_limit: None,
            caller: Caller::default(),
            info: v1::ClientInfo::default(),
            acquire_timeout: Duration::from_secs(1),
            view_timeout: Duration::from_secs(1),
            is_patient: false,
            stalls: Stalls::default(),
            hooks: Hooks::default(),
            reasons: Reasons::default(),
            standalone: None,
            pace: Pace::default(),
            has_holds: Arc::default(),
            cannot_wait: AtomicBool::new(false),
            connectivity: Connectivity::new(),
            decides_alone: AtomicBool::new(false),
            urgent: Mutex::default(),
            urgent_added: Notify::new(),
            registration_unanswered: Notify::new(),
            reports: ReportCounters::default(),
            short_interval: ShortInterval::default(),
            sessions: Arc::default(),
            slow_call_timers: SlowCallTimers::default(),
            cluster: Mutex::default(),
            clock: Mutex::new(None),
            known_revision: AtomicU64::new(0),
        }
    }

    /// The client has no cluster: the local breakers decide from the start.
    pub(crate) fn set_standalone(&mut self) {
        self.on_unreachable = OnUnreachable::LocalBreaker;
        self.standalone = Some(standalone::Warnings::default());
        *self.decides_alone.get_mut() = true;
        self.connectivity.enter_standalone();
    }

    /// The client has every event of its circuits up to this revision.
    pub(crate) fn advance_revision(&self, revision: u64) {
        self.known_revision.fetch_max(revision, Ordering::Release);
    }

    pub(crate) fn known_revision(&self) -> u64 {
        self.known_revision.load(Ordering::Acquire)
    }

    /// The id of the cluster whose circuits are cached. Empty before the first snapshot.
    pub(crate) fn cluster_id(&self) -> String {
        self.cluster.lock().id.clone()
    }

    /// From now on the circuits of this cluster are cached. Forgets the revision and the clock of
    /// the one before.
    pub(crate) fn set_cluster(&self, id: String) {
        self.known_revision.store(0, Ordering::Release);
        *self.clock.lock() = None;
        *self.cluster.lock() = ClusterInfo { id, defaults: None };
    }

    /// The default policy of the cluster. `None` if it is not known yet.
    pub(crate) fn defaults(&self) -> Option<Arc<EffectivePolicy>> {
        self.cluster.lock().defaults.clone()
    }

    pub(crate) fn set_defaults(&self, defaults: Arc<EffectivePolicy>) {
        self.cluster.lock().defaults = Some(defaults);
    }

    /// Updates the clock with the time of a message that arrived now.
    pub(crate) fn observe_time(&self, time: ClusterTime) -> ClusterClock {
        let mut clock = self.clock.lock();
        let clock = clock.get_or_insert_with(|| ClusterClock::new(time));
        clock.observe(time);
        *clock
    }

    /// The cluster time, as far as the client knows it.
    #[cfg(feature = "testing")]
    pub(crate) fn cluster_time(&self) -> ClusterTime {
        let clock = *self.clock.lock();
        clock.map_or(ClusterTime::ZERO, |clock| {
            clock.time_at(std::time::Instant::now())
        })
    }

    /// Tells the report task to report the outcomes of this circuit at once.
    pub(crate) fn add_urgent(&self, circuit: Arc<CachedCircuit>) {
        self.urgent.lock().push(circuit);
        self.urgent_added.notify_one();
    }

    pub(crate) fn take_urgent(&self) -> Vec<Arc<CachedCircuit>> {
        std::mem::take(&mut *self.urgent.lock())
    }

    pub(crate) fn has_urgent(&self) -> bool {
        !self.urgent.lock().is_empty()
    }
}

impl ReportCounters {
    pub(crate) fn add_recorded(&self, recorded: Recorded) {
        self.counted
            .fetch_add(recorded.kept + recorded.dropped, Ordering::Relaxed);
        if recorded.dropped > 0 {
            self.dropped.fetch_add(recorded.dropped, Ordering::Relaxed);
        }
    }
}
