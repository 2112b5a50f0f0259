//! The circuits that this process uses: their states as the cluster last sent them, and the
//! outcomes of calls that are not reported yet.
//!
//! ```text
//!  views ──► update ──► packed state, details ──► crate::calls::admission
//!
//!  successes that cannot matter ──► counters ─┐ collected
//!  all other outcomes ──────────────────► pending outcomes ──► crate::sync::report_task
//! ```
//!
//! While the client is connected, views decide: see docs/reference/protocol.md. The status in a
//! view is for the [local breaker](local_breaker), and for what programs are shown.
//!
//! # Order of outcomes
//! The cluster gets the outcomes of a circuit as one sequence, in an order that can have happened:
//! if one call ended because another had ended, its outcome comes later, on whatever threads they
//! ran.
//!
//! A success that cannot change a decision may stand anywhere between two failures, so it is only
//! counted ([`counters`]). A failure takes the lock, puts the successes counted so far in front of
//! itself, and sets the flag in the [`packed_state`]. A success that sees the flag takes the lock
//! too, and follows the failure. So only one success after each failure takes the lock.
//!
//! # Generations
//! An outcome belongs to the generation at which its call was admitted. Before the packed state
//! changes, the outcomes counted so far are collected under the old generation.

mod admission_state;
pub(crate) mod admitted_call;
mod call_time;
mod call_window;
pub(crate) mod client_state;
mod closed_limit;
mod cluster_clock;
mod counters;
pub(crate) mod details;
pub(crate) mod ending;
mod failure_rule;
mod hold;
mod local_breaker;
mod local_policy;
pub(crate) mod lost_time;
mod offline_state;
mod outcome_state;
pub(crate) mod outcomes;
mod own_rate;
mod pace;
pub(crate) mod packed_state;
mod pending_item;
mod pending_outcomes;
mod permit_backoff;
mod picker;
pub(crate) mod rate_sample;
pub(crate) mod registration;
pub(crate) mod registry;
mod shown_state;
mod slow_calls;
mod spare_permit;
#[cfg(test)]
pub(crate) mod tests;
mod update;

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use brama_core::CircuitName;
use brama_core::circuit::StateName;
use brama_core::command::Caller;
use crossbeam_utils::CachePadded;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::admission_state::AdmissionState;
use self::call_time::TimeLimits;
use self::call_window::CallWindow;
use self::client_state::ClientState;
#[cfg(feature = "testing")]
pub(crate) use self::closed_limit::Ramp;
pub(crate) use self::cluster_clock::ClusterClock;
use self::counters::ThreadCounters;
pub(crate) use self::details::CircuitDetails;
use self::offline_state::OfflineState;
use self::outcome_state::OutcomeState;
use self::packed_state::{PackedState, Tag};
use self::picker::Picker;
use self::registration::Registration;
use self::shown_state::ShownState;
pub(crate) use self::update::Source;
use crate::connectivity::OnUnreachable;

/// One circuit in the cache of a client.
#[derive(Debug)]
pub(crate) struct CachedCircuit {
    name: CircuitName,
    this: Weak<Self>,
    client: Arc<ClientState>,
    /// A [`PackedState`]. Written only by the holder of the lock `locked`.
    packed_state: CachePadded<AtomicU64>,
    counters: ThreadCounters,
    picker: Picker,
    details: ArcSwap<CircuitDetails>,
    locked: Mutex<LockedState>,
    /// Notified when the state of the circuit becomes known, and when a hold ends.
    became_known: Notify,
    /// Requests for a permit in progress.
    permit_requests: AtomicU32,
    time_limits: TimeLimits,
    /// Whether the circuit does not allow all calls while it is closed, see [`closed_limit`].
    allows_part: AtomicBool,
    call_window: CallWindow,
    shown_state: ShownState,
    /// Lets the calls of `#[circuit_breaker]` skip the lock.
    #[cfg(feature = "macros")]
    has_offer_to_follow: AtomicBool,
}

/// What calls of a closed circuit without failures do not need.
#[derive(Debug, Default)]
struct LockedState {
    admission: AdmissionState,
    outcomes: OutcomeState,
    offline: OfflineState,
    registration: Registration,
    /// Whether a stream of `brama.v1.Fleet` has sent a view of the circuit.
    is_watched: bool,
}

impl LockedState {
    /// Whether a hold or a suspension stops the calls of this client.
    fn stops_own_calls(&self) -> bool {
        self.admission.hold().is_some() || self.offline.is_suspended()
    }

    /// A success or another generation ends the consecutive failures of this client.
    fn end_own_runs(&mut self) {
        self.admission.end_runs();
        self.outcomes.end_run();
    }
}

impl CachedCircuit {
    pub(crate) fn new(name: CircuitName, client: Arc<ClientState>) -> Arc<Self> {
        let tag = if client.connectivity.is_degraded() {
            Tag::Degraded
        } else {
            Tag::Unknown
        };
        let time_limits = TimeLimits::new(client.drop_limit, client.hooks.on_call.is_some());
        Arc::new_cyclic(|this| Self {
            name,
            this: this.clone(),
            client,
            packed_state: CachePadded::new(AtomicU64::new(PackedState::new(tag, 0, false).bits())),
            counters: ThreadCounters::new(),
            picker: Picker::new(),
            details: ArcSwap::from_pointee(CircuitDetails::default()),
            locked: Mutex::default(),
            became_known: Notify::new(),
            permit_requests: AtomicU32::new(0),
            time_limits,
            allows_part: AtomicBool::new(false),
            call_window: CallWindow::default(),
            shown_state: ShownState::default(),
            #[cfg(feature = "macros")]
            has_offer_to_follow: AtomicBool::new(false),
        })
    }

    pub(crate) fn name(&self) -> &CircuitName {
        &self.name
    }

    pub(crate) fn on_unreachable(&self) -> OnUnreachable {
        self.client.on_unreachable
    }

    pub(crate) fn client(&self) -> &ClientState {
        &self.client
    }

    /// Who sends the requests of the client.
    pub(crate) fn caller(&self) -> &Caller {
        &self.client.caller
    }

    #[inline]
    pub(crate) fn packed_state(&self) -> PackedState {
        PackedState::from_bits(self.packed_state.load(Ordering::Acquire))
    }

    pub(crate) fn details(&self) -> Guard<Arc<CircuitDetails>> {
        self.details.load()
    }

    /// The state; `None` if the circuit is not registered or its state is not known yet. While
    /// the client is offline, it is the last known state.
    pub(crate) fn known_state(&self) -> Option<StateName> {
        match self.packed_state().tag() {
            // Decisions follow the packed state, and the details change a moment earlier.
            Tag::NotRegistered => None,
            Tag::Closed => Some(StateName::Closed),
            Tag::Open => Some(StateName::Open),
            Tag::HalfOpen => Some(StateName::HalfOpen),
            Tag::Degraded if self.client.standalone.is_some() => Some(self.local_status()?.state),
            Tag::Unknown | Tag::Degraded => self.details.load().state,
        }
    }

    /// Whether the cluster decides, and with `needs_stream` also keeps the view up to date.
    #[cfg(feature = "testing")]
    pub(crate) fn is_known(&self, needs_stream: bool) -> bool {
        !matches!(self.packed_state().tag(), Tag::Unknown | Tag::Degraded)
            && (!needs_stream || self.locked.lock().is_watched)
    }

    /// When the first call began to wait for the missing view. That is now if none did.
    pub(crate) fn first_wait_for_view(&self) -> Instant {
        *self
            .locked
            .lock()
            .admission
            .first_wait
            .get_or_insert_with(Instant::now)
    }

    /// Waits until the state is known.
    pub(crate) async fn wait_until_known(&self) {
        loop {
            let mut became_known = std::pin::pin!(self.became_known.notified());
            became_known.as_mut().enable();
            if self.packed_state().tag() != Tag::Unknown {
                return;
            }
            became_known.await;
        }
    }

    /// See [`Connectivity::log_if_stopped`](crate::connectivity::Connectivity::log_if_stopped).
    pub(crate) fn log_if_stopped(&self) {
        self.client.connectivity.log_if_stopped();
    }

    /// The longest interval of regular reports. `None`: any interval is good enough.
    pub(crate) fn report_interval(&self) -> Option<Duration> {
        self.locked.lock().outcomes.report_interval()
    }

    pub(crate) fn to_arc(&self) -> Arc<Self> {
        let this = self.this.upgrade();
        this.unwrap_or_else(|| unreachable!("`new` is the only constructor, and gives an `Arc`"))
    }
}
