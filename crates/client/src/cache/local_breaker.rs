//! This client's own circuit breaker. It decides while the client is offline or
//! [suspended](super::closed_limit).
//!
//! The breaker is the cluster's state machine, [`Machine`], with a single circuit. So it has the
//! same policy, the same rules and the same permits for probes. It begins in the last known state,
//! and takes its time from this process's monotonic clock.
//!
//! A mode that the client has seen lasts until its end. Underneath the mode, the breaker still
//! counts outcomes and changes its state.
//!
//! If the cluster has not sent the circuit yet, the breaker uses the policy of the program. Options
//! that the program does not set have the cluster's defaults.

use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::circuit::StateName;
use brama_core::command::{
    Batch, Bootstrap, Caller, Command, Due, IfExists, PermitId, Register, ReportBatch, SetMode,
};
use brama_core::limits::{Limits, MAX_INACTIVE_THRESHOLD_MS, MAX_MODE_MS};
use brama_core::mode::Mode;
use brama_core::policy::{ClassRule, EffectivePolicy, Expiry, GlobalOptions, Policy, Window};
use brama_core::query::CircuitStatus;
use brama_core::relevance;
use brama_core::reply::{Admission, Reply};
use brama_core::report::Summary;
use brama_core::{CircuitName, ClusterTime, FeatureLevel, Machine, Metadata, Refusal};

use super::admitted_call::{AdmittedCall, HeldPermit};
use super::closed_limit::Ramp;
use super::details::{FORCED_OPEN, KnownStatus, underlying_reason};
use super::local_policy::{as_defaults, for_one_reporter, without_inheritance};
use super::outcomes::Outcomes;
use super::packed_state::Tag;
use super::pending_item::PendingItem;
use super::{CachedCircuit, CircuitDetails, LockedState};
use crate::random;

/// The only term: there are no other leaders.
const TERM: u64 = 1;
/// How many openings in a row are repeated at the start. With more, the next opening is hardly
/// longer.
const MAX_OPENINGS: u32 = 16;
/// The limits for events are low, because the breaker does not use them.
const LIMITS: Limits = Limits {
    max_circuits: 1,
    max_sessions: 0,
    max_events: 8,
    max_event_bytes: 64 * 1024,
};

/// A breaker of one circuit.
#[derive(Debug)]
pub(crate) struct LocalBreaker {
    machine: Machine,
    name: CircuitName,
    /// By the clock of timeouts, which a test can pause.
    started_at: tokio::time::Instant,
    /// The machine's time at `started_at`.
    start_time: ClusterTime,
    /// The state by the policy. With a mode, calls do not obey it.
    underlying: StateName,
    /// What the next calls need, while the circuit is closed and has no mode. So they need not ask
    /// the machine.
    closed: Option<Closed>,
}

#[derive(Debug)]
struct Closed {
    generation: u64,
    /// A success cannot change a decision: the machine need not count it.
    skips_successes: bool,
    ramp: Option<Ramp>,
    /// The next timer of the machine. It can open the circuit.
    due_at: Option<ClusterTime>,
}

/// How an outcome changed the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transition {
    None,
    Opened,
    /// Probes succeeded: the dependency works again.
    Closed,
}

impl CachedCircuit {
    /// Asks the local breaker whether a call is allowed. The first call creates the breaker.
    ///
    /// # Errors
    /// The rejection.
    pub(crate) fn ask_local_breaker(&self) -> Result<AdmittedCall, Admission> {
        let asked = {
            let mut locked = self.lock_to_change();
            let has_breaker = locked.offline.breaker().is_some();
            let hold = locked.admission.hold().map(|hold| (None, hold.reason.clone()));
            if !has_breaker && hold.is_none() && self.packed_state().is_closed() {
                // The cluster decides again since a moment ago.
                None
            } else {
                if !has_breaker {
                    self.new_local_breaker(&mut locked, hold);
                }
                let admission = locked.offline.breaker().and_then(LocalBreaker::acquire);
                self.set_shown_state(admission.as_ref().map(|admission| admission.state));
                admission.map(|admission| (admission, locked.offline.number()))
            }
        };
        // The machine always answers. If it ever does not, the call is allowed.
        let Some((admission, number)) = asked else {
            return Ok(self.admit(self.packed_state()));
        };
        if !admission.admitted {
            // The machine's time means nothing to others.
            return Err(Admission {
                opened_at: None,
                ..admission
            });
        }
        let state = self.packed_state();
        if admission.state == StateName::Closed
            && state.tag() == Tag::Degraded
            // Without the cluster, nobody would raise the share of its shedding.
            && self.details.load().shedding.is_none()
            && let Some(rejection) = self.details.load().reject_by_ramp()
        {
            return Err(rejection);
        }
        let permit = HeldPermit::LocalBreaker {
            number,
            generation: admission.generation,
            permit: admission.permit.map(|(permit, _)| permit),
        };
        Ok(self.timed(AdmittedCall::new(state, permit)))
    }

    /// The status of the circuit in the local breaker, for a client without a cluster.
    pub(crate) fn local_status(&self) -> Option<CircuitStatus> {
        let mut locked = self.lock_to_change();
        if locked.offline.breaker().is_none() {
            self.new_local_breaker(&mut locked, None);
        }
        let breaker = locked.offline.breaker()?;
        if breaker.fire_timers() {
            breaker.update_closed();
        }
        breaker.machine.status(&self.name)
    }

    /// Fails if a cluster with the built-in defaults refuses this policy.
    pub(crate) fn check_local_policy(&self, policy: &Policy) -> Result<(), Refusal> {
        let mut breaker = LocalBreaker::new(&self.name, &CircuitDetails::default(), None, None);
        let register = breaker.register(policy.clone());
        breaker.try_apply(breaker.now(), register).transpose().map(drop)
    }

    /// Creates the local breaker with the last known state. `opening`: its end and its reason, if
    /// the breaker begins open; see [`LocalBreaker::suspend`].
    pub(super) fn new_local_breaker(
        &self,
        locked: &mut LockedState,
        opening: Option<(Option<Instant>, Arc<str>)>,
    ) {
        let details = self.details.load();
        let own = locked.registration.local_policy(details.state.is_some());
        let defaults = self.client.defaults();
        let mut breaker = LocalBreaker::new(&self.name, &details, own, defaults.as_deref());
        if let Some((ends_at, reason)) = opening {
            breaker.suspend(ends_at, reason);
        }
        self.set_slow_limit(&mut locked.outcomes, breaker.slow_call_duration());
        locked.offline.set_breaker(breaker);
    }
}

impl LocalBreaker {
    /// A breaker that starts with the given state. Its policy is `own` with `defaults`, or that in
    /// `details` if the program has none.
    pub(crate) fn new(
        name: &CircuitName,
        details: &CircuitDetails,
        own: Option<&Policy>,
        defaults: Option<&EffectivePolicy>,
    ) -> Self {
        let (own, inherited) = match (own, details.policy()) {
            (Some(own), _) => (own.clone(), defaults),
            (None, Some(known)) => (without_inheritance(known), None),
            (None, None) => (Policy::default(), defaults),
        };
        let mut breaker = Self {
            machine: Machine::new(),
            name: name.clone(),
            started_at: tokio::time::Instant::now(),
            start_time: ClusterTime::from_micros(1),
            underlying: StateName::Closed,
            closed: None,
        };
        breaker.apply(Command::Bootstrap(Box::new(Bootstrap {
            defaults: inherited.map(as_defaults).unwrap_or_default(),
            limits: LIMITS,
            // A cleanup that stays due would hide the time of the next timer.
            global_defaults: GlobalOptions {
                inactive_threshold_ms: Some(MAX_INACTIVE_THRESHOLD_MS),
                ..GlobalOptions::default()
            },
            feature_level: FeatureLevel::NEWEST,
            ..Bootstrap::default()
        })));
        // What is repeated now happened at other times, so it must not count in a window.
        breaker.set_policy(&Policy {
            failure_rate_threshold: Some(0.0),
            failure_count_threshold: Some(0),
            slow_call_duration_ms: Some(0),
            ..own.clone()
        });
        if let Some(status) = &details.status {
            breaker.restore(status, details);
        }
        breaker.set_policy(&own);
        if let Some(KnownStatus { circuit, clock }) = &details.status
            && let Some(mode) = &circuit.mode
        {
            let instant = |at: Option<ClusterTime>| at.map(|at| clock.to_instant(at));
            for replaced in mode.replaced.iter().rev() {
                breaker.set_mode(replaced.mode, instant(replaced.ends_at), replaced.reason.clone());
            }
            breaker.set_mode(mode.mode, instant(mode.ends_at), mode.reason.clone());
        }
        breaker
    }

    /// Replaces the options that the program sets. The state stays.
    pub(crate) fn set_policy(&mut self, policy: &Policy) {
        let (register, without_options) = (
            self.register(for_one_reporter(policy)),
            self.register(for_one_reporter(&Policy::default())),
        );
        // Options that do not fit the defaults are refused, also by the cluster.
        if self.apply(register).is_none() && self.machine.status(&self.name).is_none() {
            self.apply(without_options);
        }
        self.update_closed();
    }

    fn register(&self, policy: Policy) -> Command {
        Command::Register(Box::new(Register {
            name: self.name.clone(),
            policy,
            metadata: Metadata::new(),
            if_exists: IfExists::Update,
            knows_added_options: true,
            is_restricted: false,
            caller: Caller::default(),
        }))
    }

    /// Sets a mode of the cluster, unless it has ended.
    fn set_mode(&mut self, mode: Mode, ends_at: Option<Instant>, reason: Option<Arc<str>>) {
        let left = ends_at.map(|at| at.saturating_duration_since(Instant::now()));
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

    /// Repeats the failures and openings that led to the state that the circuit has by its policy.
    fn restore(&mut self, KnownStatus { circuit, clock }: &KnownStatus, details: &CircuitDetails) {
        let state = circuit.underlying_state();
        let (reason, half_opens_at) = match &circuit.mode {
            Some(mode) => (
                underlying_reason(circuit),
                mode.underlying.expires_at.map(|at| clock.to_instant(at)),
            ),
            None => (details.reason.clone(), details.retry_at),
        };
        let policy = self.machine.status(&self.name).map(|circuit| circuit.policy);
        if state == StateName::Closed
            && let Some(policy) = policy
            // The failures can be those of a class.
            && !policy.classes.values().any(|rule| *rule != ClassRule::Ignored)
        {
            let failures = circuit.failure_count.min(policy.max_attempts.saturating_sub(1));
            let run = Summary::of_failures(failures.into());
            self.apply_report(run.into(), None, None);
        }
        let openings = match state {
            StateName::Open => circuit.openings_in_a_row.saturating_sub(1),
            StateName::HalfOpen => circuit.openings_in_a_row.max(1),
            StateName::Closed => 0,
        };
        for _ in 0..openings.min(MAX_OPENINGS) {
            self.open(Some(Expiry::Ms(1)), reason.clone());
            self.start_time = self.start_time.plus_ms(1);
            self.fire_timers();
        }
        if state == StateName::Open {
            let left = half_opens_at.map(|at| at.saturating_duration_since(Instant::now()));
            let expiry = left.map_or(Expiry::Never, |left| {
                Expiry::Ms(u64::try_from(left.as_millis()).unwrap_or(u64::MAX).max(1))
            });
            self.open(Some(expiry), reason);
        }
    }

    /// Opens the circuit until `ends_at`, or for the expiry of the policy.
    fn suspend(&mut self, ends_at: Option<Instant>, reason: Arc<str>) {
        let left = ends_at.map(|at| at.saturating_duration_since(Instant::now()));
        let expiry = left.map(|left| Expiry::from(left.max(Duration::from_millis(1))));
        self.open(expiry, Some(reason));
        self.update_closed();
    }

    /// Asks whether a call is allowed. In half-open, an admitted call gets a permit.
    pub(crate) fn acquire(&mut self) -> Option<Admission> {
        let now = self.now();
        let may_be_due = |closed: &Closed| closed.due_at.is_some_and(|at| at <= now);
        if self.closed.as_ref().is_none_or(may_be_due) && self.fire_timers() {
            self.update_closed();
        }
        if let Some(closed) = &self.closed {
            return Some(closed.admit(now));
        }
        let permit = PermitId(random::random());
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

    /// Counts the outcome of a call that [`LocalBreaker::acquire`] admitted.
    pub(crate) fn report(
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
    pub(crate) fn state(&self) -> StateName {
        self.machine
            .available(&self.name, self.now())
            .map_or(StateName::Closed, |circuit| circuit.state)
    }

    /// Whether the circuit counts the failures of calls.
    pub(crate) fn is_closed(&self) -> bool {
        self.underlying == StateName::Closed
    }

    /// The `slow_call_duration` in effect.
    pub(super) fn slow_call_duration(&self) -> Option<Duration> {
        let policy = self.machine.status(&self.name)?.policy;
        let ms = policy.slow_call_duration_ms;
        (ms > 0).then(|| Duration::from_millis(ms))
    }

    fn update_closed(&mut self) {
        let status = self.machine.status(&self.name);
        self.underlying = status
            .as_ref()
            .map_or(StateName::Closed, CircuitStatus::underlying_state);
        let closed = status.filter(|circuit| circuit.state == StateName::Closed && circuit.mode.is_none());
        self.closed = closed.map(|circuit| Closed {
            generation: circuit.generation,
            due_at: self.machine.next_due(),
            skips_successes: !relevance::success_matters(circuit.failure_count)
                && !counts_successes(&circuit.policy),
            ramp: Ramp::of(&circuit),
        });
    }

    fn now(&self) -> ClusterTime {
        let passed = u64::try_from(self.started_at.elapsed().as_micros()).unwrap_or(u64::MAX);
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

    fn apply_report(&mut self, outcomes: Outcomes, generation: Option<u64>, permit: Option<PermitId>) {
        let items = vec![PendingItem::new(generation, permit, outcomes).into_item(&self.name)];
        self.apply(Command::Report(ReportBatch {
            session: None,
            items,
            is_deciding: false,
        }));
    }

    /// Applies the timers that are due. Returns whether there were any.
    fn fire_timers(&mut self) -> bool {
        // Applying a timer may set another one. Three rounds are enough.
        for round in 0..3 {
            // A burst opens the circuit at its deadline, also if the next call is much later.
            let now = self.now();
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
        self.apply_at(self.now(), command)
    }

    fn try_apply(&mut self, time: ClusterTime, command: Command) -> Option<Result<Reply, Refusal>> {
        let batch = Batch {
            time,
            commands: vec![command],
            random: random::random(),
        };
        self.machine.apply(TERM, &batch).pop()
    }

    fn apply_at(&mut self, time: ClusterTime, command: Command) -> Option<Reply> {
        self.try_apply(time, command)?
            .inspect_err(
                |refusal| tracing::error!(%refusal, name = %self.name, "the local breaker refused a command"),
            )
            .ok()
    }
}

impl Closed {
    fn admit(&self, now: ClusterTime) -> Admission {
        let rejection = self.ramp.and_then(|ramp| ramp.reject(now, self.generation));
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
mod tests {
    use brama_core::report::Outcome;

    use super::*;
    use crate::cache::tests::{status, view};

    fn known(state: StateName, policy: EffectivePolicy) -> CircuitStatus {
        CircuitStatus {
            policy,
            ..status(state, 7, 1)
        }
    }

    fn quick() -> EffectivePolicy {
        EffectivePolicy {
            max_attempts: 3,
            expiry: Expiry::Ms(40),
            initial_expiry_ms: Some(40),
            max_expiry_ms: Some(400),
            ..EffectivePolicy::default()
        }
    }

    fn local_breaker(status: &CircuitStatus) -> LocalBreaker {
        LocalBreaker::new(&status.name, &CircuitDetails::of(&view(status)), None, None)
    }

    #[tokio::test(start_paused = true)]
    async fn a_circuit_without_failures_for_days_still_opens() {
        let mut breaker = local_breaker(&known(StateName::Closed, quick()));
        breaker.start_time = breaker.start_time.plus_ms(3 * 24 * 3600 * 1000);
        for _ in 0..3 {
            let call = breaker.acquire().unwrap();
            breaker.report(Outcome::Failure.into(), call.generation, None);
        }
        assert_eq!(breaker.state(), StateName::Open);
    }

    #[tokio::test(start_paused = true)]
    async fn it_continues_from_the_last_known_state_and_recovers_by_its_own_clock() {
        let closed = CircuitStatus {
            failure_count: 2,
            ..known(StateName::Closed, quick())
        };
        let mut breaker = local_breaker(&closed);
        let call = breaker.acquire().unwrap();
        assert!(call.admitted);
        let transition = breaker.report(Outcomes::failure("boom", None, None), call.generation, None);
        assert_eq!(
            (transition, breaker.state()),
            (Transition::Opened, StateName::Open)
        );
        let rejected = breaker.acquire().unwrap();
        assert_eq!(
            (rejected.admitted, rejected.reason.as_deref()),
            (false, Some("boom"))
        );

        tokio::time::advance(Duration::from_millis(50)).await;
        let probe = breaker.acquire().unwrap();
        assert!(probe.admitted && probe.permit.is_some());
        assert!(!breaker.acquire().unwrap().admitted, "one probe at a time");
        // The late result of a call from before the opening changes nothing.
        assert_eq!(
            breaker.report(Outcome::Success.into(), call.generation, None),
            Transition::None
        );
        let permit = probe.permit.map(|(id, _)| id);
        let transition = breaker.report(Outcome::Success.into(), probe.generation, permit);
        assert_eq!(
            (transition, breaker.state()),
            (Transition::Closed, StateName::Closed)
        );
        assert!(breaker.closed.is_some_and(|closed| closed.skips_successes));
    }

    #[tokio::test(start_paused = true)]
    async fn an_opening_keeps_its_remaining_time() {
        let open = CircuitStatus {
            openings_in_a_row: 1,
            expires_at: Some(ClusterTime::from_micros(1_060_000)),
            last_reason: Some("open for long".into()),
            ..known(StateName::Open, quick())
        };
        let mut breaker = local_breaker(&open);
        let rejected = breaker.acquire().unwrap();
        assert_eq!(rejected.reason.as_deref(), Some("open for long"));
        assert!(rejected.retry_after_ms.unwrap() <= 60);
        tokio::time::advance(Duration::from_millis(70)).await;
        assert!(breaker.acquire().unwrap().admitted);

        let without_expiry = CircuitStatus {
            expires_at: None,
            ..known(StateName::Open, quick())
        };
        let rejected = local_breaker(&without_expiry).acquire().unwrap();
        assert_eq!((rejected.admitted, rejected.retry_after_ms), (false, None));

        let half_open = CircuitStatus {
            openings_in_a_row: 3,
            ..known(StateName::HalfOpen, quick())
        };
        let probe = local_breaker(&half_open).acquire().unwrap();
        assert!(probe.admitted && probe.permit.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn it_accepts_a_policy_of_feature_level_1() {
        let policy = EffectivePolicy {
            initial_expiry_ms: Some(900),
            max_expiry_ms: Some(400),
            ..quick()
        };
        let mut breaker = local_breaker(&known(StateName::Closed, policy));
        for expected in [StateName::Closed, StateName::Closed, StateName::Open] {
            let call = breaker.acquire().unwrap();
            breaker.report(Outcome::Failure.into(), call.generation, None);
            assert_eq!(breaker.state(), expected);
        }
    }

    #[test]
    fn irrelevant_successes_are_skipped_and_an_unknown_circuit_has_the_built_in_policy() {
        let mut breaker = LocalBreaker::new(
            &CircuitName::new(None, "alone").unwrap(),
            &CircuitDetails::default(),
            None,
            None,
        );
        let revision = breaker.machine.revision();
        for _ in 0..1000 {
            let call = breaker.acquire().unwrap();
            breaker.report(Outcome::Success.into(), call.generation, None);
        }
        assert_eq!(breaker.machine.revision(), revision, "no report");
        for _ in 0..5 {
            let call = breaker.acquire().unwrap();
            breaker.report(Outcome::Failure.into(), call.generation, None);
        }
        assert_eq!(breaker.state(), StateName::Open);
    }

    #[tokio::test(start_paused = true)]
    async fn the_policy_of_the_program_applies_with_the_defaults_of_the_cluster() {
        let own = Policy {
            max_attempts: Some(2),
            expiry: Some(Expiry::Ms(40)),
            ..Policy::default()
        };
        let defaults = EffectivePolicy {
            max_attempts: 9,
            half_open_successes: 2,
            ..EffectivePolicy::default()
        };
        let name = CircuitName::new(None, "alone").unwrap();
        let unknown = CircuitDetails::default();
        let breaker = LocalBreaker::new(&name, &unknown, Some(&own), Some(&defaults));
        let policy = breaker.machine.status(&name).unwrap().policy;
        assert_eq!((policy.max_attempts, policy.expiry), (2, Expiry::Ms(40)));
        assert_eq!(
            (policy.half_open_successes, policy.initial_expiry_ms),
            (2, Some(40))
        );

        // The program registers the circuit after it has used it: the state stays.
        let mut breaker = LocalBreaker::new(&name, &unknown, None, Some(&defaults));
        for _ in 0..2 {
            let call = breaker.acquire().unwrap();
            breaker.report(Outcome::Failure.into(), call.generation, None);
        }
        assert_eq!(breaker.state(), StateName::Closed);
        breaker.set_policy(&own);
        let call = breaker.acquire().unwrap();
        breaker.report(Outcome::Failure.into(), call.generation, None);
        assert_eq!(breaker.state(), StateName::Open);
    }

    /// Reports outcomes one by one, until the breaker opens. Returns how many it took.
    fn calls_until_open(breaker: &mut LocalBreaker, outcomes: impl IntoIterator<Item = Outcomes>) -> usize {
        for (n, outcomes) in outcomes.into_iter().enumerate() {
            let call = breaker.acquire().unwrap();
            if !call.admitted {
                return n;
            }
            breaker.report(outcomes, call.generation, None);
        }
        panic!("it is still closed")
    }

    #[tokio::test(start_paused = true)]
    async fn it_has_all_rules_of_the_cluster() {
        let only = |change: &dyn Fn(&mut EffectivePolicy)| {
            let mut policy = quick();
            policy.max_attempts = u32::MAX;
            (policy.expiry, policy.max_expiry_ms) = (Expiry::Ms(5000), Some(5000));
            // At the start of a window of time, rates decide nothing.
            policy.window = Window::Calls(100);
            // One process cannot have two reporters.
            policy.min_reporters = 2;
            change(&mut policy);
            local_breaker(&known(StateName::Closed, policy))
        };
        let every_second_fails = || {
            let outcomes = [Outcome::Success, Outcome::Failure].into_iter().cycle();
            outcomes.map(Outcomes::from)
        };
        let slow = || std::iter::repeat_with(|| Outcomes::slow(Duration::from_secs(1)));
        let mut rate = only(&|policy| policy.failure_rate_threshold = 0.5);
        assert_eq!(calls_until_open(&mut rate, every_second_fails()), 20);
        let mut count = only(&|policy| policy.failure_count_threshold = 7);
        assert_eq!(calls_until_open(&mut count, every_second_fails()), 14);
        let mut slow_rate = only(&|policy| policy.slow_call_duration_ms = 1000);
        assert_eq!(slow_rate.slow_call_duration(), Some(Duration::from_secs(1)));
        assert_eq!(calls_until_open(&mut slow_rate, slow()), 20);
        let mut class = only(&|policy| {
            policy.classes.insert("timeout".into(), ClassRule::MaxAttempts(3));
        });
        let failures = ["503", "timeout", "503", "timeout", "timeout"];
        let failures = failures.map(|class| Outcomes::failure("", Some(class.into()), None));
        let then_successes = std::iter::repeat_with(|| Outcome::Success.into());
        let outcomes = failures.into_iter().chain(then_successes);
        assert_eq!(calls_until_open(&mut class, outcomes), 5);
        let mut retry_after = only(&|policy| policy.honor_retry_after = true);
        let asks = Outcomes::failure("busy", None, Some(Duration::from_secs(4)));
        assert_eq!(
            calls_until_open(&mut retry_after, [asks, Outcome::Success.into()]),
            1
        );
        let rejected = retry_after.acquire().unwrap();
        assert!((3000..=4000).contains(&rejected.retry_after_ms.unwrap()));
    }

    #[tokio::test(start_paused = true)]
    async fn failures_before_degraded_mode_count_in_no_window() {
        let policy = EffectivePolicy {
            max_attempts: 50,
            failure_count_threshold: 20,
            failure_rate_threshold: 0.5,
            expiry: Expiry::Ms(5000),
            ..quick()
        };
        let closed = CircuitStatus {
            failure_count: 45,
            ..known(StateName::Closed, policy)
        };
        let failures = || std::iter::repeat_with(|| Outcome::Failure.into());
        assert_eq!(calls_until_open(&mut local_breaker(&closed), failures()), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn half_open_options_and_the_ramp_apply() {
        let policy = EffectivePolicy {
            half_open_failures: 2,
            half_open_timeout_ms: 40,
            half_open_timeout_to: StateName::Closed,
            ramp_duration_ms: 60_000,
            ramp_min: 0.001,
            ..quick()
        };
        let half_open = CircuitStatus {
            openings_in_a_row: 1,
            ..known(StateName::HalfOpen, policy)
        };
        let mut breaker = local_breaker(&half_open);
        let probe = breaker.acquire().unwrap();
        let permit = probe.permit.map(|(id, _)| id);
        breaker.report(Outcome::Failure.into(), probe.generation, permit);
        assert_eq!(breaker.state(), StateName::HalfOpen);
        tokio::time::advance(Duration::from_millis(50)).await;
        let admitted = (0..1000).filter(|_| breaker.acquire().unwrap().admitted).count();
        assert_eq!(breaker.state(), StateName::Closed);
        assert!(admitted < 50, "{admitted}");
    }
}
