//! Defines [`Gate`], which holds everything that one client knows about one circuit. The other
//! modules add its methods. See "Gates and views" in docs/internals/protocol.md.

use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::CircuitName;
use brama_core::circuit::StateName;
use brama_core::policy::EffectivePolicy;
use brama_proto::v1;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::backlog::Backlog;
use super::hold::Hold;
use super::last_known_mode::LastKnownMode;
use super::load::LoadMeter;
use super::offline_breaker::Offline;
use super::outcomes::PendingOutcomes;
use super::probes::Probes;
use super::ready::Backoff;
use super::recorder::consecutive_failures::Streak;
use super::recorder::rate_alarm::RateAlarm;
use super::recorder::report_buffer::Counted;
use super::recorder::sampler::Sampler;
use super::registration::Registration;
use super::retry_delay::RetryDelay;
use super::schedule::Urgency;
use super::shadow_breaker::ShadowBreaker;
use super::ticket::WatchedCalls;
use super::unanswered::UnansweredCalls;
use super::view::CachedView;

/// How a client decides while the cluster is unreachable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnUnreachable {
    /// The client uses a circuit breaker of its own, which starts with the last known state and has
    /// the same policy. It uses this process's monotonic clock and shares nothing with other
    /// replicas, so each replica has `half_open_max_probes` permits.
    #[default]
    LocalBreaker,
    /// Allow every call.
    Allow,
    /// Reject every call.
    Reject,
}

/// What the program has chosen for a circuit.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// How to decide without the cluster.
    pub on_unreachable: OnUnreachable,
    /// The longest time that a call waits for a permit, or for the end of a hold.
    pub acquire_timeout: Duration,
    /// The longest wait for the first view.
    pub view_timeout: Duration,
    /// After this time without an answer about permits, the circuit is offline.
    pub unreachable_after: Duration,
    /// A call that is cancelled after this time is a failure, and before it ignored. `None`: all
    /// are ignored, and the throttle guards against a hang.
    pub drop_limit: Option<Duration>,
    /// For programs' tests on a busy machine: a call's timeout shortens no wait, and a wait excuses
    /// no timeout.
    pub ignores_deadlines: bool,
    /// Whether the client has no cluster, so that the offline breaker makes all decisions.
    pub is_standalone: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            on_unreachable: OnUnreachable::default(),
            acquire_timeout: Duration::from_secs(1),
            view_timeout: Duration::from_secs(1),
            unreachable_after: Duration::from_secs(3),
            drop_limit: None,
            ignores_deadlines: false,
            is_standalone: false,
        }
    }
}

/// What the owner of a gate must do, and the numbers that it adds to its metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct Effects {
    /// Set if an outcome needs an early report. The value says how urgent that report is.
    pub report: Option<Urgency>,
    /// Waiting calls must be [polled](Gate::poll) again.
    pub wakes: bool,
    /// A registration waits to be sent.
    pub registers: bool,
    /// A request for a permit waits to be [sent](Gate::request_in_background).
    pub wants_permit: bool,
    /// Set if a call needs a view. The value is the longest time that the call can wait for it.
    pub needs_view: Option<Duration>,
    /// A view has arrived, so the cluster decides.
    pub has_view: bool,
    /// A call was decided without the cluster.
    pub decided_alone: bool,
    /// The number of new outcomes, including the dropped ones.
    pub outcomes: u64,
    /// The number of outcomes that were dropped because too many waited.
    pub dropped: u64,
}

/// What decides about the next call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The cluster has not sent the state yet.
    Unknown,
    /// The cluster does not have the circuit.
    NotRegistered,
    Closed,
    Open,
    HalfOpen,
    /// The cluster is unreachable: this client decides alone.
    Offline,
}

/// One circuit in one client: see [the module](super).
#[derive(Debug)]
pub struct Gate {
    pub(super) name: CircuitName,
    pub(crate) settings: Settings,
    /// The default policy of the cluster. `None`: it is not known yet.
    pub(crate) defaults: Option<Arc<EffectivePolicy>>,
    pub(super) random: SmallRng,
    pub(super) effects: Effects,

    pub(super) phase: Phase,
    /// The generation of new calls. 0: the cluster has not sent one yet.
    pub(super) generation: u64,
    pub(super) view: CachedView,
    /// Whether a stream has sent a view of the circuit, and so keeps that view up to date.
    pub(super) is_watched: bool,
    /// When the first call began to wait for a view.
    pub(super) first_wait: Option<Instant>,
    /// The state that calls obey: that of the view, or that of the offline breaker.
    pub(crate) obeyed_state: Option<StateName>,
    pub(super) hold: Option<Hold>,
    pub(super) probes: Probes,
    pub(super) offline: Offline,
    pub(super) last_known_mode: LastKnownMode,
    pub(super) shadow_breaker: ShadowBreaker,
    pub(crate) registration: Registration,

    /// How the view wants outcomes reported. The gate clears `next_success` at that success.
    pub(super) reporting: v1::Reporting,
    /// The consecutive failures of each rule, until a success or the start of a hold.
    pub(super) streaks: Vec<Streak>,
    /// Whether a call has failed since the last success, in the current generation.
    pub(super) has_failed: bool,
    /// Whether the next success ends consecutive failures, of this client or of others.
    pub(super) success_matters: bool,
    /// Outcomes whose order does not matter, and that are only counted so far.
    pub(super) counted: Counted,
    /// Outcomes that wait for their report, in their order.
    pub(super) pending: PendingOutcomes,
    pub(crate) sampler: Sampler,
    /// The largest fraction of its calls that this client may sample. The node sets it.
    pub(super) max_share: f64,
    pub(super) rate_alarm: RateAlarm,
    pub(super) load: LoadMeter,
    pub(super) backlog: Backlog,
    pub(super) retry_delay: RetryDelay,
    pub(super) unanswered: UnansweredCalls,
    /// The probes, or calls of a stop, that have returned a query that has not run, in a row.
    pub(super) unrun_probes: u8,
    /// The longest time from admission to failure of a broken stream. `None`: streams work.
    pub(super) longest_break: Option<Duration>,
    /// The pause of a consumer after the last rejection.
    pub(super) backoff: Option<Backoff>,
    pub(super) watched_calls: WatchedCalls,
}

impl Gate {
    /// A gate without a view. Equal seeds and inputs give equal results.
    pub fn new(name: CircuitName, settings: Settings, seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        Self {
            name,
            settings,
            defaults: None,
            sampler: Sampler::new(random.random()),
            random,
            max_share: 1.0,
            effects: Effects::default(),
            phase: Phase::Unknown,
            generation: 0,
            view: CachedView::default(),
            is_watched: false,
            first_wait: None,
            obeyed_state: None,
            hold: None,
            probes: Probes::default(),
            offline: Offline::default(),
            last_known_mode: LastKnownMode::default(),
            shadow_breaker: ShadowBreaker::default(),
            registration: Registration::default(),
            // Without a view, failures are reported at once.
            reporting: v1::Reporting {
                failures: true,
                ..Default::default()
            },
            streaks: Vec::new(),
            has_failed: false,
            success_matters: false,
            counted: Counted::default(),
            pending: PendingOutcomes::default(),
            load: LoadMeter::default(),
            backlog: Backlog::default(),
            retry_delay: RetryDelay::new(seed),
            unanswered: UnansweredCalls::default(),
            unrun_probes: 0,
            longest_break: None,
            backoff: None,
            rate_alarm: RateAlarm::default(),
            watched_calls: WatchedCalls::default(),
        }
    }

    /// Returns the effects that have gathered since this method was last called.
    pub fn take_effects(&mut self) -> Effects {
        std::mem::take(&mut self.effects)
    }

    /// When to call [`Gate::on_deadline`]. `None`: there is no need.
    pub fn deadline(&self) -> Option<Instant> {
        let deadlines = [self.watched_calls.check_at, self.probes.spare_until()];
        deadlines.into_iter().flatten().min()
    }

    /// The longest interval of regular reports that the view allows, if it has one.
    pub fn report_interval(&self) -> Option<Duration> {
        let ms = self.reporting.every_ms;
        (ms > 0).then(|| Duration::from_millis(ms.into()))
    }

    /// Names the circuit in a request for its view, with the tag of the cached one.
    pub fn wanted(&self) -> v1::WantedCircuit {
        v1::WantedCircuit {
            name: Some((&self.name).into()),
            tag: self.view.tag.clone(),
            // By it, the node can tell whether somebody has unregistered the circuit since.
            seen: self.view.state.map_or(0, |_| self.view.revision),
            register: None,
        }
    }

    /// The generation of new calls and `success_matters`, if calls may take the fast path. The
    /// owner then [admits them](super::Ticket::untimed) and [counts successes](Gate::add_successes)
    /// itself.
    pub(crate) fn fast_path(&self) -> Option<(u64, bool)> {
        // These need the age or the number of each call.
        let measures_calls = self
            .settings
            .drop_limit
            .is_some_and(|limit| limit < Duration::MAX)
            || self.unanswered.throttle.needs_calls()
            || self.watched_calls.limit.is_some()
            || self.reporting.every_calls > 0
            || (self.reporting.load && self.load.needs_calls());
        (self.allows_all() && !measures_calls).then_some((self.generation, self.success_matters))
    }

    /// Whether the circuit counts its running calls, so that the cluster can limit them.
    pub(crate) fn has_slots(&self) -> bool {
        self.reporting.load
    }

    /// Whether calls of the fast path must let inner calls share their slots, in case a limit
    /// begins while they run. Measured calls always do, and so show whether the circuit nests.
    pub(crate) fn marks_fast_calls(&self) -> bool {
        self.has_slots() && self.load.has_nested
    }

    /// The state in the last view. `None`: the circuit is not registered, or not known yet.
    pub(crate) fn known_state(&self) -> Option<StateName> {
        self.view.state
    }

    /// Whether neither the cluster nor the offline breaker has the circuit.
    pub(crate) fn is_missing(&self) -> bool {
        self.phase == Phase::NotRegistered && !self.offline.has_breaker()
    }

    /// Whether no call would be rejected now, also if this client decides alone.
    pub(crate) fn admits_all(&mut self, now: Instant) -> bool {
        // A view also states shedding as a ramp, so this covers both.
        let has_ramp = self.view.running_ramp(now).is_some();
        match (self.phase, self.settings.on_unreachable) {
            _ if self.throttles() && !self.view.has_mode => false,
            (Phase::Closed, _) => !self.stops_own_calls() && !has_ramp,
            (Phase::Open | Phase::HalfOpen, _) | (_, OnUnreachable::Reject) => false,
            (_, OnUnreachable::Allow) => true,
            // A client that decides alone obeys a ramp, but no shedding.
            _ if has_ramp && self.view.shedding.is_none() => false,
            _ => self
                .offline
                .breaker(now)
                .is_some_and(|breaker| breaker.admits_all()),
        }
    }

    pub(crate) fn awaits_view(&self) -> bool {
        self.phase == Phase::Unknown
    }

    pub(crate) fn is_watched(&self) -> bool {
        self.is_watched
    }

    /// Whether the cluster decides about the circuit, and a stream keeps the view up to date.
    #[cfg(feature = "testing")]
    pub(crate) fn is_known(&self) -> bool {
        !matches!(self.phase, Phase::Unknown | Phase::Offline) && self.is_watched
    }

    /// Whether the circuit is closed, and no hold, suspension, ramp or shedding limits its calls.
    pub(crate) fn allows_all(&self) -> bool {
        self.phase == Phase::Closed && !self.stops_own_calls() && self.view.ramp.is_none()
    }

    pub(super) fn stops_own_calls(&self) -> bool {
        self.hold.is_some() || self.offline.is_suspended
    }

    pub(super) fn reported_generation(&self) -> Option<u64> {
        reported(self.generation)
    }
}

/// The generation for a report. `None`: the client had no view, so the cluster uses its current
/// one.
pub(super) fn reported(generation: u64) -> Option<u64> {
    (generation > 0).then_some(generation)
}
