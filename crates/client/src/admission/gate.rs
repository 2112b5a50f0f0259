//! The *gate*: all that one client knows about one circuit. It admits or rejects that circuit's
//! calls.
//!
//! A gate does no I/O and has no clock. Its *owner* is the client or a simulator. The owner calls
//! the gate's methods, and then does what the gate's [`Effects`] ask for. For example, the fifth
//! failure in a row sets `Effects::report`, and the owner sends a report at once. This file has the
//! gate's fields and simple questions about them. The neighbouring modules add the methods that
//! decide and count.
//!
//! Terms:
//!
//! - A *view* is the cluster's message about one circuit. It says whether to admit calls, and when
//!   to report them.
//! - A *stream* is a lasting request on which a node sends each changed view at once.
//! - A *revision* is a position in the cluster's log of events. Of two messages, the one with the
//!   higher revision is newer.
//! - A *registration* is the request that creates a circuit in the cluster, with the policy that
//!   the program declares.
//! - A *generation* is a number that rises with each change of the circuit's state. A call belongs
//!   to the generation that has admitted it, and only calls of the current one can change the
//!   state.
//! - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
//!   cluster's permission for one probe.
//! - A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
//!   enough to open the circuit.
//! - The *offline breaker* is a circuit breaker in this process. It decides while the client is
//!   *offline*, which means that it cannot reach a working cluster. It also decides during a
//!   *suspension*, in which the cluster stops this client alone because only its calls fail.
//! - A *ramp* admits a rising fraction of the calls after the circuit has closed.
//! - *Shedding* is how an adaptive circuit rejects calls without opening. It admits only a fraction
//!   of the calls, or limits how many run at a time.
//! - A *regular* report goes to the cluster about once a second. An *early* report goes at once,
//!   because one of its outcomes can change a decision.
//! - A large fleet cannot report every call at once. So each client chooses some calls at random,
//!   and reports those *sampled* calls at once. Only sampled calls then count for the rule about
//!   consecutive failures.
//! - The *fast path* admits and counts the calls of a healthy circuit without asking the gate. So
//!   these calls need not take the lock that the owner keeps around the gate.
//! - A call is *slow* from the moment at which it has run for the policy's `slow_call_duration`,
//!   even if it never ends.

use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::CircuitName;
use brama_core::circuit::StateName;
use brama_core::policy::EffectivePolicy;
use brama_proto::v1;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::advice::Advice;
use super::backlog::Backlog;
use super::heard_mode::HeardMode;
use super::hold::Holds;
use super::load::LoadMeter;
use super::offline_breaker::Offline;
use super::offline_calls::LastOfflineCalls;
use super::outcomes::PendingOutcomes;
use super::own_breaker::OwnBreaker;
use super::probes::Probes;
use super::ready::Backoff;
use super::recorder::Counted;
use super::recorder::own_rate::OwnRate;
use super::recorder::sampler::Sampler;
use super::registration::Registration;
use super::schedule::Urgency;
use super::ticket::WatchedCalls;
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
    /// If the requests for permits get no answer for this long, the client decides about this
    /// circuit as if it were offline.
    pub unreachable_after: Duration,
    /// If the program cancels a call that has run for this long, the call counts as a failure.
    /// Other cancelled calls are ignored.
    pub drop_limit: Option<Duration>,
    /// Turns off two rules that depend on timing, so that a program's tests give the same results
    /// on a busy machine. The client then does not shorten the wait of a call that has a timeout.
    /// And it does not ignore a timeout because the call has waited long for its admission.
    pub ignores_deadlines: bool,
    /// Whether the client runs without any cluster, as in tests. The offline breaker then makes all
    /// decisions.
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
    /// The view says that the circuit is closed.
    Closed,
    /// The view says that the circuit is open.
    Open,
    /// The view says that the circuit is half-open.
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
    /// What the owner must do. It gathers here until the owner takes it.
    pub(super) effects: Effects,

    pub(super) phase: Phase,
    /// The generation of new calls. 0: the cluster has not sent one yet.
    pub(super) generation: u64,
    /// The newest view.
    pub(super) view: CachedView,
    /// Whether a stream has sent a view of the circuit, and so keeps that view up to date.
    pub(super) is_watched: bool,
    /// When the first call began to wait for a view.
    pub(super) first_wait: Option<Instant>,
    /// The state that calls obey: that of the view, or that of the offline breaker.
    pub(super) obeyed_state: Option<StateName>,
    /// This client's consecutive failures, and the hold that they may have begun.
    pub(super) holds: Holds,
    /// This client's running probes, and its requests for permits.
    pub(super) probes: Probes,
    /// The offline breaker, and whether this client is suspended.
    pub(super) offline: Offline,
    /// An operator's order, such as `forced_open`, from a node that is cut off from the majority.
    /// The client obeys it only if it finds no working cluster.
    pub(super) heard_mode: HeardMode,
    /// What the calls have shown while the offline breaker decided.
    pub(super) offline_calls: LastOfflineCalls,
    /// A model of a breaker that knows only the calls of this process. The offline breaker can
    /// probe earlier if that model would.
    pub(super) own: OwnBreaker,
    /// How the program registers the circuit, and whether the cluster has answered.
    pub(crate) registration: Registration,

    /// The view's instructions on when and how to report outcomes. Their flag `next_success` asks
    /// for an early report of the next success. The gate clears the flag when that success comes.
    pub(super) reporting: v1::Reporting,
    /// Whether a call has failed since the last success, in the current generation.
    pub(super) has_failed: bool,
    /// Whether the next success ends consecutive failures, of this client or of others. Such a
    /// success can change a decision of the cluster.
    pub(super) success_matters: bool,
    /// Outcomes whose order does not matter, and that are only counted so far.
    pub(super) counted: Counted,
    /// Outcomes that wait for their report, in their order.
    pub(super) pending: PendingOutcomes,
    /// Chooses the sampled calls.
    pub(super) sampler: Sampler,
    /// The largest fraction of its calls that this client may sample. The node sets it.
    pub(super) max_share: f64,
    /// The failure rate of this client's own calls.
    pub(super) own_rate: OwnRate,
    /// Counts and limits the running calls of an adaptive circuit.
    pub(super) load: LoadMeter,
    /// Computes the `retry_after` of the calls that shedding rejects.
    pub(super) backlog: Backlog,
    /// Computes the `retry_after` of the calls that are rejected after the circuit's time to stay
    /// open has passed, while the fleet waits for a probe.
    pub(super) advice: Advice,
    /// How long a consumer of a queue should pause after the last rejection. [`Gate::ready_in`]
    /// returns the rest of that pause.
    pub(super) backoff: Option<Backoff>,
    /// The running calls that can become slow.
    pub(super) watched_calls: WatchedCalls,
}

impl Gate {
    /// Creates the gate of a circuit that has no view yet. Equal seeds and inputs give equal
    /// results.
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
            holds: Holds::default(),
            probes: Probes::default(),
            offline: Offline::default(),
            heard_mode: HeardMode::default(),
            offline_calls: LastOfflineCalls::default(),
            own: OwnBreaker::default(),
            registration: Registration::default(),
            // Without a view, failures are reported at once.
            reporting: v1::Reporting {
                failures: true,
                ..Default::default()
            },
            has_failed: false,
            success_matters: false,
            counted: Counted::default(),
            pending: PendingOutcomes::default(),
            load: LoadMeter::default(),
            backlog: Backlog::default(),
            advice: Advice::new(seed),
            backoff: None,
            own_rate: OwnRate::default(),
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

    /// The longest interval of regular reports that the view allows. `None`: the view sets no
    /// bound.
    pub fn report_interval(&self) -> Option<Duration> {
        let ms = self.reporting.every_ms;
        (ms > 0).then(|| Duration::from_millis(ms.into()))
    }

    /// Names the circuit in a request for its view. The request has the *tag* of the cached view,
    /// which is a fingerprint of its content. So the node can leave out a view that has not
    /// changed.
    pub fn wanted(&self) -> v1::WantedCircuit {
        v1::WantedCircuit {
            name: Some((&self.name).into()),
            tag: self.view.tag.clone(),
            // The last revision at which the client had the circuit. By it, the node can tell
            // whether somebody has unregistered the circuit since.
            seen: self.view.state.map_or(0, |_| self.view.revision),
            register: None,
        }
    }

    /// Says whether calls may take the fast path. They may while all calls pass, and none must be
    /// timed or counted singly. The result is then the generation of new calls, and whether the
    /// next success can change a decision.
    ///
    /// On the fast path, the owner [admits calls](super::Ticket::untimed) by itself. It counts the
    /// successes that can change no decision, and [adds their number](Gate::add_successes) later.
    pub(crate) fn fast_path(&self) -> Option<(u64, bool)> {
        // Four things need each call: the age of a cancelled call, the watch for slow calls, a
        // report after every so many calls, and the count of an adaptive circuit's running calls.
        let measures_calls = self.settings.drop_limit.is_some()
            || self.watched_calls.limit.is_some()
            || self.reporting.every_calls > 0
            || (self.reporting.load && self.load.needs_calls());
        (self.allows_all() && !measures_calls).then_some((self.generation, self.success_matters))
    }

    /// Whether the circuit counts its running calls, so that the cluster can limit them. Each
    /// running call then takes one *slot* of that limit.
    pub(crate) fn has_slots(&self) -> bool {
        self.reporting.load
    }

    /// Returns a copy of what chooses the sampled calls, for use on the fast path.
    pub(crate) fn sampler(&self) -> Sampler {
        self.sampler
    }

    /// The state in the last view. `None`: the circuit is not registered, or not known yet.
    pub(crate) fn known_state(&self) -> Option<StateName> {
        self.view.state
    }

    pub(crate) fn obeyed_state(&self) -> Option<StateName> {
        self.obeyed_state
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

    /// Whether calls wait for a view.
    pub(crate) fn awaits_view(&self) -> bool {
        self.phase == Phase::Unknown
    }

    /// Whether a stream has sent a view.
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

    /// Whether a hold or a suspension stops the calls of this client.
    pub(super) fn stops_own_calls(&self) -> bool {
        self.holds.current().is_some() || self.offline.is_suspended
    }

    /// The generation for a report of new calls.
    pub(super) fn reported_generation(&self) -> Option<u64> {
        reported(self.generation)
    }
}

/// Turns a generation into the form for a report. 0 means that the client had no view, and becomes
/// `None`. The cluster counts such outcomes in its current generation.
pub(super) fn reported(generation: u64) -> Option<u64> {
    (generation > 0).then_some(generation)
}
