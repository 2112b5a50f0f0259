//! The circuit breaker in this process, which decides while the cluster cannot.
//!
//! In Rust, it is the cluster's state machine, [`Machine`], with a single circuit. So it has all
//! rules of the policy. It reaches the last known state by replaying failures and openings. The
//! machine has a clock of its own, which advances with that of the client.
//!
//! See "Offline breaker" in docs/internals/protocol.md.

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
use rand::{RngExt, SeedableRng};

use super::offline_breaker::policy::{as_defaults, for_one_reporter, without_inheritance};
use super::outcomes::pending_item::PendingItem;
use super::outcomes::recorded::Outcomes;
use super::view::{CachedView, FORCED_OPEN, KnownStatus, ModeId, Ramp, underlying_reason};

/// The Raft term of all commands. The machine needs one, and here it never changes.
const TERM: u64 = 1;
/// The most openings in a row that are replayed. After them, the open period hardly grows.
const MAX_OPENINGS: u32 = 16;
/// One circuit, and few events, because the breaker reads none.
const LIMITS: Limits = Limits {
    max_circuits: 1,
    max_sessions: 0,
    max_events: 8,
    max_event_bytes: 64 * 1024,
};

#[derive(Debug, Default)]
pub(super) struct Offline {
    /// It exists only while it decides.
    breaker: Option<Box<OfflineBreaker>>,
    /// Rises with each breaker, so that only the one that has admitted a call counts its outcome.
    pub(super) number: u64,
    /// The breaker then decides although the cluster is reachable.
    pub(super) is_suspended: bool,
    /// The revision of the last suspension, so that each one is obeyed once.
    pub(super) suspended_at: u64,
    /// What the cluster wants the rejections of that suspension to say.
    pub(super) suspension_message: Option<Arc<str>>,
}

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
    generation: u64,
    has_rates: bool,
    pub(super) has_mode: bool,
    /// The last mode that the breaker was given. That mode may have ended.
    mode_id: Option<ModeId>,
    /// Whether a view, a hold or a suspension has opened the breaker, and it has not closed since.
    is_inherited: bool,
    /// Set while the circuit is closed and has no mode, so that calls need not ask the machine.
    closed: Option<Closed>,
}

#[derive(Debug)]
struct Closed {
    generation: u64,
    /// Whether no success can change a decision now, so that the machine need not count successes.
    skips_successes: bool,
    ramp: Option<Ramp>,
    /// When the machine's next timer is due. That timer can open the circuit.
    due_at: Option<ClusterTime>,
}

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

    /// Whether the breaker, if there is one, has not changed its state since this generation.
    pub(super) fn is_current(&self, generation: u64) -> bool {
        self.breaker
            .as_ref()
            .is_none_or(|own| own.generation == generation)
    }

    pub(super) fn has_rates(&self) -> bool {
        self.breaker.as_ref().is_some_and(|breaker| breaker.has_rates)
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
    /// A breaker in the state of `view`. Its policy is `own` with `defaults`, or else that of
    /// `view`, or else `defaults` alone.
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
            generation: 0,
            has_rates: false,
            has_mode: false,
            mode_id: None,
            is_inherited: false,
            closed: None,
        };
        breaker.apply(Command::Bootstrap(Box::new(Bootstrap {
            defaults: inherited.map(as_defaults).unwrap_or_default(),
            limits: LIMITS,
            // The breaker never fires the cleanup. Once due, that timer would hide the others.
            global_defaults: GlobalOptions {
                inactive_threshold_ms: Some(MAX_INACTIVE_THRESHOLD_MS),
                ..GlobalOptions::default()
            },
            feature_level: FeatureLevel::NEWEST,
            ..Bootstrap::default()
        })));
        // The replayed failures are old, so the rules that use the window are off meanwhile.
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
        let register = self.register(for_one_reporter(policy));
        // The machine refuses options that conflict with the defaults. It still needs a circuit.
        if self.apply(register).is_none() && self.machine.status(&self.name).is_none() {
            self.apply(self.register(for_one_reporter(&Policy::default())));
        }
        self.update_closed();
    }

    /// Fails if the machine refuses this policy.
    pub(super) fn check(&mut self, policy: &Policy) -> Result<(), Refusal> {
        self.try_apply(self.time(), self.register(policy.clone()))
            .transpose()
            .map(drop)
    }

    /// The breaker's own status, with the circuit's condition.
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

    /// Takes the mode of `status`, and returns whether it is another. The modes that it has
    /// replaced are set first, because they apply again when it expires.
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

    /// Replays the failures and openings that have led to the circuit's underlying state.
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
            // The status does not say of which classes its failures were.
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
        // Each finished opening lasts for 1 ms, and the clock moves past it.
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

    /// Opens the circuit for a suspension or a hold: until `ends_at`, or for the open period.
    pub(super) fn suspend(&mut self, ends_at: Option<Instant>, reason: Arc<str>) {
        match ends_at {
            Some(at) => self.open_for(at.saturating_duration_since(self.now), Some(reason)),
            None => self.open(None, Some(reason)),
        }
        self.is_inherited = true;
        self.update_closed();
    }

    /// Shortens an inherited open period that has just begun. `pause` maps its length to a new one.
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

    /// What a call would find now. `None`: the circuit is closed, and has no mode.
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

    pub(super) fn state(&self) -> StateName {
        self.machine
            .available(&self.name, self.time())
            .map_or(StateName::Closed, |circuit| circuit.state)
    }

    pub(super) fn admits_all(&self) -> bool {
        match &self.closed {
            // Even the highest random number must pass the ramp.
            Some(closed) => closed.admit(1.0 - f64::EPSILON, self.time()).admitted,
            None => self.has_mode && self.state() == StateName::Closed,
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.underlying == StateName::Closed
    }

    pub(super) fn slow_call_duration(&self) -> Option<Duration> {
        let policy = self.machine.status(&self.name)?.policy;
        let ms = policy.slow_call_duration_ms;
        (ms > 0).then(|| Duration::from_millis(ms))
    }

    fn update_closed(&mut self) {
        let status = self.machine.status(&self.name);
        if let Some(circuit) = &status {
            (self.underlying, self.generation) = (circuit.underlying_state(), circuit.generation);
            self.has_rates = relevance::has_rate_rules(&circuit.policy);
        }
        self.is_inherited &= self.underlying != StateName::Closed;
        self.has_mode = status.as_ref().is_some_and(|circuit| circuit.mode.is_some());
        let closed = status.filter(|circuit| circuit.state == StateName::Closed && circuit.mode.is_none());
        self.closed = closed.map(|circuit| Closed {
            generation: circuit.generation,
            due_at: self.machine.next_due(),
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
            // The machine's shortest open period is 1 ms, which must not reject the next call.
            self.start_time = self.start_time.plus_ms(1);
        }
    }

    fn apply_report(&mut self, outcomes: Outcomes, generation: Option<u64>, permit: Option<PermitId>) {
        let items = vec![PendingItem::new(generation, permit, outcomes).into_item(&self.name)];
        self.apply(Command::Report(ReportBatch {
            items,
            ..ReportBatch::default()
        }));
    }

    /// Applies the timers that are due. Returns whether there were any.
    fn fire_timers(&mut self) -> bool {
        // Applying a timer may set another one. Three rounds are enough.
        for round in 0..3 {
            // The machine can delay an opening. That timer fires at its own time, however late this
            // call is, so that the open period counts from then.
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
    /// Admits a call unless the ramp rejects it; see [`Ramp::reject`].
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
