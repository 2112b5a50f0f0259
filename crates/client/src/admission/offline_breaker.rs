//! The circuit breaker in this process, which decides while the cluster cannot.
//!
//! A client that cannot reach the cluster is *offline*, and must still stop calls to a dead
//! dependency. So it runs the *offline breaker*. That breaker also decides during a
//! [suspension](super::update), in which the cluster stops this client alone because only its calls
//! fail.
//!
//! The breaker is the cluster's state machine, [`Machine`], with a single circuit. So it has the
//! same policy and the same rules. It begins in the last known state, which it reaches by replaying
//! failures and openings. For example, five failures open the circuit, and the cluster had counted
//! two. Then three more open the breaker. The machine has a clock of its own, which advances with
//! the client's clock.
//!
//! If the cluster has not sent the circuit yet, the breaker uses the policy of the program. Options
//! that the program does not set have the cluster's defaults.
//!
//! Terms:
//!
//! - A *view* is the cluster's message about one circuit. It says whether to admit calls, and when
//!   to report them. It comes with a *status*, the full description of the circuit.
//! - A *mode* is an operator's order that overrules the policy, such as `forced_open`.
//! - A *probe* is a call that a half-open circuit admits to test the dependency. The machine gives
//!   each probe a *permit*, with which its outcome is reported.
//! - The *open period* is the time for which a circuit stays open before it admits a probe.
//! - A *generation* is a number that rises with each change of the circuit's state. A call belongs
//!   to the generation that has admitted it. Only calls of the current generation can change the
//!   state.
//! - The *window* of a policy is the recent calls that its rules for a rate or a number of failures
//!   look at. It is a time, such as 10 s, or a number of calls.
//! - A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
//!   enough to open the circuit.
//! - A *ramp* admits a rising share of the calls after the circuit has closed.
//!
//! A mode that the client has seen lasts until its end, also offline. During a mode, the breaker
//! still counts outcomes, and changes its *underlying* state. Calls obey that state again after the
//! mode.
//!
//! An opening is *inherited* if a view, a hold or a suspension has caused it, and not the failures
//! that the breaker has counted. If a probe fails after such an opening, the next open period can
//! be shorter than the policy says. The reason is that a breaker with only this client's calls
//! might probe sooner.

pub(super) mod policy;

use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::circuit::StateName;
use brama_core::command::query::{Availability, CircuitStatus};
use brama_core::command::reply::{Admission, Reply};
use brama_core::command::{
    Batch, Bootstrap, Caller, Command, Due, IfExists, PermitId, Register, ReportBatch, SetMode,
};
use brama_core::limits::{Limits, MAX_INACTIVE_THRESHOLD_MS, MAX_MODE_MS};
use brama_core::policy::{ClassRule, EffectivePolicy, Expiry, GlobalOptions, Policy, Window, relevance};
use brama_core::report::Summary;
use brama_core::status::mode::Mode;
use brama_core::{CircuitName, ClusterTime, FeatureLevel, Machine, Metadata, Refusal};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::offline_breaker::policy::{as_defaults, for_one_reporter, without_inheritance};
use super::outcomes::pending_item::PendingItem;
use super::outcomes::recorded::Outcomes;
use super::view::{CachedView, FORCED_OPEN, KnownStatus, ModeId, Ramp, underlying_reason};

/// The Raft term of all commands. The machine needs one, and here it never changes.
const TERM: u64 = 1;
/// The most openings in a row that a new breaker replays. They matter if the policy makes the open
/// period longer with each opening. After this many, the period hardly grows any more.
const MAX_OPENINGS: u32 = 16;
/// The machine's limits: one circuit, and few events, because the breaker reads no events.
const LIMITS: Limits = Limits {
    max_circuits: 1,
    max_sessions: 0,
    max_events: 8,
    max_event_bytes: 64 * 1024,
};

/// The offline breaker, and why it decides.
#[derive(Debug, Default)]
pub(super) struct Offline {
    /// The breaker exists only while it decides:
    ///
    /// - while the client is offline, from the first call on;
    /// - after a hold has got no answer in time;
    /// - during a suspension;
    /// - while the cluster answers no request for a probe.
    breaker: Option<Box<OfflineBreaker>>,
    /// Incremented for each breaker, so that an outcome is reported only to the one that admitted
    /// its call.
    pub(super) number: u64,
    /// Whether this client is suspended. The breaker then decides although the cluster is
    /// reachable.
    pub(super) is_suspended: bool,
    /// The position of this client's last suspension in the cluster's log. By it, the client obeys
    /// each suspension only once.
    pub(super) suspended_at: u64,
}

/// A breaker of one circuit.
#[derive(Debug)]
pub(super) struct OfflineBreaker {
    machine: Machine,
    name: CircuitName,
    random: SmallRng,
    /// The time at which the methods act. [`Offline::breaker`] sets it.
    now: Instant,
    started_at: Instant,
    /// The machine's time at `started_at`.
    start_time: ClusterTime,
    /// The underlying state. During a mode, calls do not obey it.
    underlying: StateName,
    /// Whether a mode applies.
    pub(super) has_mode: bool,
    /// The last mode that the breaker was given. That mode may have ended.
    mode_id: Option<ModeId>,
    /// Whether a view, a hold or a suspension has opened the breaker, and it has not closed since.
    is_inherited: bool,
    /// Set while the circuit is closed and has no mode. Calls are then admitted from this copy,
    /// without asking the machine.
    closed: Option<Closed>,
}

/// A copy of what a closed circuit needs to admit calls.
#[derive(Debug)]
struct Closed {
    generation: u64,
    /// Whether no success can change a decision now, so that the machine need not count successes.
    skips_successes: bool,
    ramp: Option<Ramp>,
    /// When the machine's next timer is due. That timer can open the circuit.
    due_at: Option<ClusterTime>,
}

/// How an outcome changed the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transition {
    None,
    Opened,
    /// Probes succeeded: the dependency works again.
    Closed,
}

impl Offline {
    /// Returns the breaker, if there is one, and sets its clock to `now`.
    pub(super) fn breaker(&mut self, now: Instant) -> Option<&mut OfflineBreaker> {
        let breaker = self.breaker.as_deref_mut()?;
        breaker.now = now;
        Some(breaker)
    }

    pub(super) fn has_breaker(&self) -> bool {
        self.breaker.is_some()
    }

    pub(super) fn set_breaker(&mut self, breaker: OfflineBreaker) {
        self.number += 1;
        self.breaker = Some(Box::new(breaker));
    }

    pub(super) fn drop_breaker(&mut self) {
        self.breaker = None;
    }
}

impl OfflineBreaker {
    /// Creates a breaker in the state that `view` has. `own` is the program's policy, and
    /// `defaults` fills its unset options. Without `own`, the breaker uses the policy in `view`, or
    /// only `defaults` if the view has none.
    pub(super) fn new(
        name: &CircuitName,
        view: &CachedView,
        own: Option<&Policy>,
        defaults: Option<&EffectivePolicy>,
        seed: u64,
        now: Instant,
    ) -> Self {
        let (own, inherited) = match (own, view.policy()) {
            (Some(own), _) => (own.clone(), defaults),
            // This policy gets a value for each option, so it needs no defaults.
            (None, Some(known)) => (without_inheritance(known), None),
            (None, None) => (Policy::default(), defaults),
        };
        let mut breaker = Self {
            machine: Machine::new(),
            name: name.clone(),
            random: SmallRng::seed_from_u64(seed),
            now,
            started_at: now,
            start_time: ClusterTime::from_micros(1),
            underlying: StateName::Closed,
            has_mode: false,
            mode_id: None,
            is_inherited: false,
            closed: None,
        };
        // `Bootstrap` is the first command of a new cluster, and gives the machine its settings.
        breaker.apply(Command::Bootstrap(Box::new(Bootstrap {
            defaults: inherited.map(as_defaults).unwrap_or_default(),
            limits: LIMITS,
            // The machine has a timer that removes idle circuits, and the breaker never fires it.
            // Once due, it would stay the next timer, and hide the others. So it is set as late as
            // possible.
            global_defaults: GlobalOptions {
                inactive_threshold_ms: Some(MAX_INACTIVE_THRESHOLD_MS),
                ..GlobalOptions::default()
            },
            // The version of the rules. No other node has to agree, so it is the newest.
            feature_level: FeatureLevel::NEWEST,
            ..Bootstrap::default()
        })));
        // The failures that `restore` replays happened earlier, so they must not count in the
        // window. The rules that use the window are therefore off during the replay.
        breaker.set_policy(&Policy {
            failure_rate_threshold: Some(0.0),
            failure_count_threshold: Some(0),
            slow_call_duration_ms: Some(0),
            ..own.clone()
        });
        if let Some(status) = &view.status {
            breaker.restore(status, view);
        }
        breaker.set_policy(&own);
        breaker.follow_mode(view.status.as_ref());
        breaker.is_inherited = !breaker.is_closed();
        breaker
    }

    /// Replaces the options that the program sets. The state stays.
    pub(super) fn set_policy(&mut self, policy: &Policy) {
        // A policy can demand failures from several clients, which one process could never have.
        // `for_one_reporter` lowers that number to 1.
        let (register, without_options) = (
            self.register(for_one_reporter(policy)),
            self.register(for_one_reporter(&Policy::default())),
        );
        // The machine refuses options that conflict with the defaults, as the cluster does. If it
        // has no circuit yet, register one with the defaults alone.
        if self.apply(register).is_none() && self.machine.status(&self.name).is_none() {
            self.apply(without_options);
        }
        self.update_closed();
    }

    /// Fails if the machine refuses this policy.
    pub(super) fn check(&mut self, policy: &Policy) -> Result<(), Refusal> {
        self.try_apply(self.time(), self.register(policy.clone()))
            .transpose()
            .map(drop)
    }

    /// The breaker's own status, with the circuit's *condition*, such as `failing` or `down`.
    pub(super) fn status(&mut self) -> Option<CircuitStatus> {
        if self.fire_timers() {
            self.update_closed();
        }
        let (mut status, health) = self
            .machine
            .status(&self.name)
            .zip(self.machine.health(&self.name))?;
        status.condition = Some(health.condition(self.time(), health.failure_count() > 0));
        Some(status)
    }

    /// The command that creates the machine's circuit with this policy, or updates it.
    fn register(&self, policy: Policy) -> Command {
        Command::Register(Box::new(Register {
            registrant: Default::default(),
            name: self.name.clone(),
            policy,
            metadata: Metadata::new(),
            if_exists: IfExists::Update,
            knows_added_options: true,
            is_restricted: false,
            caller: Caller::default(),
        }))
    }

    /// Replaces the breaker's mode by that in `status`. Returns whether the mode has changed.
    ///
    /// When a mode with an end expires, the mode that it has replaced applies again. So those
    /// earlier modes are set first.
    pub(super) fn follow_mode(&mut self, status: Option<&KnownStatus>) -> bool {
        let id = status.and_then(KnownStatus::mode_id);
        if std::mem::replace(&mut self.mode_id, id) == id {
            return false;
        }
        if self.has_mode {
            self.set_mode(Mode::Normal, None, None);
        }
        if let Some(status) = status
            && let Some(mode) = &status.circuit.mode
        {
            let instant = |at: Option<ClusterTime>| at.map(|at| status.instant(at));
            for replaced in mode.replaced.iter().rev() {
                self.set_mode(replaced.mode, instant(replaced.ends_at), replaced.reason.clone());
            }
            self.set_mode(mode.mode, instant(mode.ends_at), mode.reason.clone());
        }
        true
    }

    /// Sets a mode of the cluster, unless it has ended.
    fn set_mode(&mut self, mode: Mode, ends_at: Option<Instant>, reason: Option<Arc<str>>) {
        let left = ends_at.map(|at| at.saturating_duration_since(self.now));
        if left.is_some_and(|left| left.is_zero()) {
            return;
        }
        let duration_ms = left.map(|left| {
            let ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
            ms.clamp(1, MAX_MODE_MS)
        });
        self.apply(Command::SetMode(Box::new(SetMode {
            name: self.name.clone(),
            mode,
            duration_ms,
            reason: reason.or_else(|| (mode == Mode::ForcedOpen).then(|| FORCED_OPEN.into())),
            caller: Caller::default(),
        })));
        self.update_closed();
    }

    /// Brings the new machine into the circuit's underlying state, by replaying the failures and
    /// openings that led to it.
    fn restore(&mut self, status: &KnownStatus, view: &CachedView) {
        let circuit = &status.circuit;
        let state = circuit.underlying_state();
        let (reason, half_opens_at) = match &circuit.mode {
            Some(mode) => (
                underlying_reason(circuit),
                mode.underlying.expires_at.map(|at| status.instant(at)),
            ),
            None => (view.reason.clone(), view.retry_at),
        };
        let policy = self.machine.status(&self.name).map(|circuit| circuit.policy);
        if state == StateName::Closed
            && let Some(policy) = policy
            // The status has one count of failures, and does not say of which kinds they were. So
            // they are replayed only if no class of failures, such as `timeout`, has a count of its
            // own.
            && !policy.classes.values().any(|rule| *rule != ClassRule::Ignored)
            && !view.rules.classes.values().any(|rule| rule.implied)
        {
            // Stay one failure below `max_attempts`, so that the replay cannot open the circuit.
            let failures = circuit.failure_count.min(policy.max_attempts.saturating_sub(1));
            let run = Summary::of_failures(failures.into());
            self.apply_report(run.into(), None, None);
        }
        let openings = match state {
            StateName::Open => circuit.openings_in_a_row.saturating_sub(1),
            StateName::HalfOpen => circuit.openings_in_a_row.max(1),
            StateName::Closed => 0,
        };
        // Replay each finished opening with an open period of 1 ms, and move the clock past it. The
        // machine is then half-open, and has counted the openings in a row.
        for _ in 0..openings.min(MAX_OPENINGS) {
            self.open(Some(Expiry::Ms(1)), reason.clone());
            self.start_time = self.start_time.plus_ms(1);
            self.fire_timers();
        }
        if state == StateName::Open {
            match half_opens_at {
                Some(at) => self.open_for(at.saturating_duration_since(self.now), reason),
                None => self.open(Some(Expiry::Never), reason),
            }
        }
    }

    /// Opens the circuit for a suspension or a hold. It stays open until `ends_at`, or without that
    /// for the policy's open period.
    pub(super) fn suspend(&mut self, ends_at: Option<Instant>, reason: Arc<str>) {
        match ends_at {
            Some(at) => self.open_for(at.saturating_duration_since(self.now), Some(reason)),
            None => self.open(None, Some(reason)),
        }
        self.is_inherited = true;
        self.update_closed();
    }

    /// Shortens the open period that has just begun, if the opening is inherited. `pause` gets the
    /// length of the period, and returns the new length. The period never gets longer.
    pub(super) fn shorten(&mut self, pause: impl FnOnce(Duration) -> Duration) {
        if self.is_inherited
            && !self.has_mode
            && let Some(circuit) = self.machine.status(&self.name)
            && let Some(ends_at) = circuit.expires_at
        {
            let period = ends_at.since(self.time());
            let pause = pause(period);
            if pause < period {
                self.open_for(pause, circuit.last_reason);
            }
        }
    }

    /// The state that a call would find now, with its time to retry. `None`: the circuit is closed,
    /// and has no mode.
    pub(super) fn unless_closed(&mut self) -> Option<Availability> {
        let now = self.catch_up();
        match self.closed {
            Some(_) => None,
            None => self.machine.available(&self.name, now),
        }
    }

    /// Applies the timers that are due, and returns the machine's time.
    fn catch_up(&mut self) -> ClusterTime {
        let now = self.time();
        let may_be_due = |closed: &Closed| closed.due_at.is_some_and(|at| at <= now);
        if self.closed.as_ref().is_none_or(may_be_due) && self.fire_timers() {
            self.update_closed();
        }
        now
    }

    /// Asks whether a call is allowed. In half-open, an admitted call gets a permit.
    pub(super) fn acquire(&mut self) -> Option<Admission> {
        let now = self.catch_up();
        if let Some(closed) = &self.closed {
            return Some(closed.admit(self.random.random(), now));
        }
        let permit = PermitId(self.random.random());
        let name = self.name.clone();
        match self.apply(Command::Acquire {
            name,
            permit,
            session: None,
        }) {
            Some(Reply::Admission(admission)) => Some(admission),
            _ => None,
        }
    }

    /// Counts the outcome of a call that [`OfflineBreaker::acquire`] admitted.
    pub(super) fn report(
        &mut self,
        outcomes: Outcomes,
        generation: u64,
        permit: Option<PermitId>,
    ) -> Transition {
        let is_bad = outcomes.summary.failures > 0 || outcomes.summary.slow > 0;
        let skips_successes = self.closed.as_ref().is_some_and(|closed| closed.skips_successes);
        if skips_successes && !is_bad && permit.is_none() {
            return Transition::None;
        }
        let was_closed = self.is_closed();
        if self.fire_timers() {
            self.update_closed();
        }
        if was_closed && !self.is_closed() {
            return Transition::Opened;
        }
        let before = self.underlying;
        self.apply_report(outcomes, Some(generation), permit);
        self.update_closed();
        match (before, self.underlying) {
            (StateName::Closed | StateName::HalfOpen, StateName::Open) => Transition::Opened,
            (StateName::HalfOpen, StateName::Closed) => Transition::Closed,
            _ => Transition::None,
        }
    }

    /// The state that calls obey.
    pub(super) fn state(&self) -> StateName {
        self.machine
            .available(&self.name, self.time())
            .map_or(StateName::Closed, |circuit| circuit.state)
    }

    /// Whether no call would be rejected now.
    pub(super) fn admits_all(&self) -> bool {
        match &self.closed {
            // Even the highest random number must pass the ramp.
            Some(closed) => closed.admit(1.0 - f64::EPSILON, self.time()).admitted,
            None => self.has_mode && self.state() == StateName::Closed,
        }
    }

    /// Whether the underlying state is closed. Only then does the breaker count the failures of
    /// ordinary calls.
    pub(super) fn is_closed(&self) -> bool {
        self.underlying == StateName::Closed
    }

    /// The `slow_call_duration` in effect.
    pub(super) fn slow_call_duration(&self) -> Option<Duration> {
        let policy = self.machine.status(&self.name)?.policy;
        let ms = policy.slow_call_duration_ms;
        (ms > 0).then(|| Duration::from_millis(ms))
    }

    /// Copies the machine's state into the fields that cache it.
    fn update_closed(&mut self) {
        let status = self.machine.status(&self.name);
        self.underlying = status
            .as_ref()
            .map_or(StateName::Closed, CircuitStatus::underlying_state);
        self.is_inherited &= self.underlying != StateName::Closed;
        self.has_mode = status.as_ref().is_some_and(|circuit| circuit.mode.is_some());
        let closed = status.filter(|circuit| circuit.state == StateName::Closed && circuit.mode.is_none());
        self.closed = closed.map(|circuit| Closed {
            generation: circuit.generation,
            due_at: self.machine.next_due(),
            // A success matters if it ends failures in a row, or if a rule counts successes.
            skips_successes: !relevance::success_matters(circuit.failure_count)
                && !counts_successes(&circuit.policy),
            ramp: Ramp::of(&circuit),
        });
    }

    /// The machine's time at `self.now`.
    fn time(&self) -> ClusterTime {
        let passed = u64::try_from(self.now.saturating_duration_since(self.started_at).as_micros())
            .unwrap_or(u64::MAX);
        ClusterTime::from_micros(self.start_time.as_micros().saturating_add(passed))
    }

    fn open(&mut self, expiry: Option<Expiry>, reason: Option<Arc<str>>) {
        let name = self.name.clone();
        self.apply(Command::Open {
            name,
            expiry,
            reason,
            caller: Caller::default(),
        });
    }

    fn open_for(&mut self, period: Duration, reason: Option<Arc<str>>) {
        let ms = u64::try_from(period.as_millis()).unwrap_or(u64::MAX);
        self.open(Some(Expiry::Ms(ms.max(1))), reason);
        if ms == 0 {
            // The machine's shortest open period is 1 ms. Move its clock past that, so that the
            // next call is not rejected.
            self.start_time = self.start_time.plus_ms(1);
        }
    }

    fn apply_report(&mut self, outcomes: Outcomes, generation: Option<u64>, permit: Option<PermitId>) {
        let items = vec![PendingItem::new(generation, permit, outcomes).into_item(&self.name)];
        self.apply(Command::Report(ReportBatch {
            session: None,
            items,
            is_deciding: false,
            client: None,
        }));
    }

    /// Applies the timers that are due. Returns whether there were any.
    fn fire_timers(&mut self) -> bool {
        // Applying a timer may set another one. Three rounds are enough.
        for round in 0..3 {
            // When a rule is met, the machine can wait a moment before it opens the circuit. Fire
            // that timer at the time for which it was set, even if this call is much later. The
            // open period then counts from that time.
            let now = self.time();
            let deadline = self.machine.next_due().filter(|_| round == 0 && self.is_closed());
            let time = deadline
                .filter(|at| (self.machine.time()..now).contains(at))
                .unwrap_or(now);
            let mut due = self.machine.due(time, 16);
            // Only the cluster removes idle circuits. Here, the circuit would be gone for good.
            due.retain(|due| *due != Due::Cleanup);
            if due.is_empty() {
                return round > 0;
            }
            self.apply_at(time, Command::Fire { term: TERM, due });
        }
        true
    }

    fn apply(&mut self, command: Command) -> Option<Reply> {
        self.apply_at(self.time(), command)
    }

    fn try_apply(&mut self, time: ClusterTime, command: Command) -> Option<Result<Reply, Refusal>> {
        let batch = Batch {
            time,
            commands: vec![command],
            random: self.random.random(),
        };
        self.machine.apply(TERM, &batch).pop()
    }

    fn apply_at(&mut self, time: ClusterTime, command: Command) -> Option<Reply> {
        self.try_apply(time, command)?
            .inspect_err(|refusal| {
                let name = &self.name;
                tracing::error!(%refusal, %name, "the local breaker refused a command");
            })
            .ok()
    }
}

impl Closed {
    /// Admits a call unless the ramp rejects it. `draw` is a random number from 0 to less than 1,
    /// and the call passes if it is below the ramp's current share.
    fn admit(&self, draw: f64, now: ClusterTime) -> Admission {
        let rejection = self.ramp.and_then(|ramp| ramp.reject(draw, now, self.generation));
        rejection.unwrap_or(Admission {
            admitted: true,
            state: StateName::Closed,
            generation: self.generation,
            permit: None,
            retry_after_ms: None,
            reason: None,
            opened_at: None,
        })
    }
}

/// Whether a rule of the policy counts the successful calls of a closed circuit.
fn counts_successes(policy: &EffectivePolicy) -> bool {
    let counts_failures = policy.failure_count_threshold > 0;
    relevance::has_rate_rules(policy) || (counts_failures && matches!(policy.window, Window::Calls(_)))
}

#[cfg(test)]
mod tests;
