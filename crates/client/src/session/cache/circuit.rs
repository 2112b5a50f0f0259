//! Runs the gate of one circuit for all threads of a process.
//!
//! Reading a clock takes longer than deciding about a call of a closed circuit. So such a call only
//! reads the [fast path](super::fast_path), and its success only increments a
//! [counter](super::counters). Everything else locks the gate. Before the lock is released, the
//! fast path is updated and the [effects](Effects) are passed on.
//!
//! # Order of outcomes
//! If one call ended because another had ended, the cluster gets its outcome later, on whatever
//! threads they ran. A failure puts the successes counted so far in front of itself, and sets the
//! flag of the fast path. A success that sees the flag takes the lock too, and follows the failure.
//! So only one success after each failure takes the lock.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use brama_core::circuit::StateName;
use brama_core::command::ReportItem;
use brama_core::command::query::CircuitStatus;
use brama_core::{CircuitName, ClusterTime};
use crossbeam_utils::CachePadded;
use http::StatusCode;
use parking_lot::Mutex;
use slab::Slab;
use tokio::sync::Notify;

use super::client_state::ClientState;
use super::counters::{Count, ThreadCounters};
use super::fast_path::{CallKey, FastPath, Location};
use super::rejection_log::Rejections;
use super::shown_state::ShownState;
use crate::admission::{
    Effects, Gate, ReportKind, Sampler, Source, Stalled, Ticket, Verdict, View, status_views,
};
use crate::base::lost_time::MIN_LOST;
use crate::base::stalls::Tick;
use crate::base::{clock, random};
use crate::outcome::ending::{CallOutcome, Ending};
use crate::outcome::failure::Failure;
use crate::session::hooks::Telemetry;
use crate::types::call_error::Rejection;

/// One circuit in the cache of a client.
#[derive(Debug)]
pub(crate) struct CachedCircuit {
    name: CircuitName,
    this: Weak<Self>,
    client: Arc<ClientState>,
    /// A [`FastPath`]. Only the holder of the lock writes it, and the threshold of the [`Sampler`].
    fast_path: CachePadded<AtomicU64>,
    sample_threshold: AtomicU32,
    sample_phase: u32,
    counters: ThreadCounters,
    state: Mutex<State>,
    /// Notified when waiting calls must be polled again.
    pub(crate) changed: Notify,
    pub(crate) shown: ShownState,
    /// For the [registry](super::registry): the handles of the program, the client's count of
    /// outcomes at the last one of this circuit, and whether it has removed the circuit.
    pub(super) handles: AtomicUsize,
    pub(super) used_at: AtomicU64,
    pub(super) is_evicted: AtomicBool,
    /// Lets the calls of `#[circuit_breaker]` skip the lock.
    #[cfg(feature = "macros")]
    pub(crate) has_offer_to_follow: AtomicBool,
}

#[derive(Debug)]
struct State {
    gate: Gate,
    /// The running calls that do not fit into their keys.
    calls: Slab<StoredCall>,
    /// The admissions and the successes of the fast path that the gate has, and the generation of
    /// further ones.
    admitted: u64,
    successes: u64,
    generation: u64,
    /// Whether the report task knows that this circuit has something to report.
    is_queued: bool,
    timer_at: Option<Instant>,
    /// The state that the metric has.
    shown: Option<StateName>,
    rejections: Rejections,
}

#[derive(Debug)]
struct StoredCall {
    call: Ticket,
    /// The last tick before the admission.
    tick: Tick,
    /// How long the runtime has stalled while the call was pending.
    runtime_stalled: Duration,
    /// It knows the span that was current at the admission.
    telemetry: Option<Box<dyn Telemetry>>,
}

impl State {
    fn store(&mut self, stored: StoredCall) -> CallKey {
        let call = stored.call;
        CallKey::of_stored(self.calls.insert(stored), call.shares(), call.is_probe())
            .skipping_items(!call.needs_items())
    }

    fn take(&mut self, key: CallKey) -> StoredCall {
        match key.location() {
            Location::Key(generation, tick) => StoredCall::new(Ticket::untimed(generation), tick, None),
            // Only its permit has the key, and removes the call once, when it ends.
            Location::Stored(index) => self.calls.remove(index),
        }
    }
}

impl StoredCall {
    fn new(call: Ticket, tick: Tick, telemetry: Option<Box<dyn Telemetry>>) -> Self {
        Self {
            call,
            tick,
            runtime_stalled: Duration::ZERO,
            telemetry,
        }
    }
}

impl CachedCircuit {
    pub(super) fn new(name: CircuitName, client: Arc<ClientState>) -> Arc<Self> {
        let gate = Gate::new(name.clone(), client.settings, random::random());
        Arc::new_cyclic(|this| Self {
            shown: ShownState::new(name.clone()),
            name,
            this: this.clone(),
            fast_path: CachePadded::new(AtomicU64::new(FastPath::OFF.0)),
            sample_threshold: AtomicU32::new(0),
            sample_phase: gate.sampler.phase,
            counters: ThreadCounters::new(),
            state: Mutex::new(State {
                gate,
                calls: Slab::new(),
                admitted: 0,
                successes: 0,
                generation: 0,
                is_queued: false,
                timer_at: None,
                shown: None,
                rejections: Rejections::default(),
            }),
            changed: Notify::new(),
            handles: AtomicUsize::new(0),
            used_at: AtomicU64::new(client.reports.counted.load(Ordering::Relaxed)),
            is_evicted: AtomicBool::new(false),
            #[cfg(feature = "macros")]
            has_offer_to_follow: AtomicBool::new(false),
            client,
        })
    }

    pub(crate) fn name(&self) -> &CircuitName {
        &self.name
    }

    pub(crate) fn client(&self) -> &ClientState {
        &self.client
    }

    pub(crate) fn is_evicted(&self) -> bool {
        self.is_evicted.load(Ordering::Relaxed)
    }

    pub(crate) fn to_arc(&self) -> Arc<Self> {
        let this = self.this.upgrade();
        this.unwrap_or_else(|| unreachable!("`new` is the only constructor, and gives an `Arc`"))
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&Gate) -> T) -> T {
        read(&self.state.lock().gate)
    }

    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Gate, Instant) -> T) -> T {
        self.locked(true, |state, now| change(&mut state.gate, now))
    }

    /// Admits a call if it needs no lock. Wait-free and without allocation.
    #[inline]
    pub(crate) fn admit_if_closed(&self) -> Option<CallKey> {
        let key = FastPath(self.fast_path.load(Ordering::Acquire)).admit()?;
        self.counters.increment(Count::Admitted);
        Some(key)
    }

    /// Whether [`CachedCircuit::admit_if_closed`] would admit a call.
    pub(crate) fn has_fast_path(&self) -> bool {
        FastPath(self.fast_path.load(Ordering::Acquire)) != FastPath::OFF
    }

    /// Counts a success if it cannot change a decision, and returns whether it did. Wait-free and
    /// without allocation, unless the success is sampled.
    #[inline]
    pub(crate) fn count_success(&self, key: CallKey) -> bool {
        let only_counts = FastPath(self.fast_path.load(Ordering::Acquire)).only_counts(key);
        if only_counts {
            let number = self.counters.increment(Count::Successes);
            let sampler = Sampler {
                threshold: self.sample_threshold.load(Ordering::Relaxed),
                phase: self.sample_phase,
            };
            if sampler.samples_nth(number) {
                self.sample_success(key);
            }
        }
        only_counts
    }

    #[cold]
    fn sample_success(&self, key: CallKey) {
        self.change(|gate, now| gate.sample_success(self.generation_of(key), now));
    }

    /// Stores the call that `decide` admits, or tells the program's hook of its rejection.
    /// `Err`: what `decide` returns without a verdict.
    pub(crate) fn decide<E>(
        &self,
        decide: impl FnOnce(&mut Gate, Instant) -> Result<Verdict, E>,
    ) -> Result<Result<CallKey, Rejection>, E> {
        let hooks = &self.client.hooks;
        let mut telemetry = hooks.telemetry.as_ref().map(|all| all.in_current_span());
        let verdict = self.locked(false, |state, now| {
            let verdict =
                decide(&mut state.gate, now)?.inspect_err(|rejection| state.rejections.add(rejection));
            Ok(verdict.map(|call| state.store(StoredCall::new(call, Tick::last(), telemetry.take()))))
        })?;
        if let Err(rejection) = &verdict {
            if let Some(telemetry) = telemetry {
                telemetry.on_rejection(&self.name, rejection);
            }
            hooks.on_call(&self.name, CallOutcome::Rejected, Duration::ZERO);
        }
        Ok(verdict)
    }

    /// The circuit's generation when this running call was admitted.
    pub(crate) fn generation_of(&self, key: CallKey) -> u64 {
        match key.location() {
            Location::Key(generation, _) => generation,
            Location::Stored(index) => self.state.lock().calls[index].call.generation(),
        }
    }

    /// Adds the stalls of the runtime to a call that was pending from `since` until now. So the
    /// time for which the call itself blocks the runtime is left out.
    pub(crate) fn add_runtime_stalls(&self, key: &mut CallKey, since: Instant) {
        if since.elapsed() < MIN_LOST {
            return;
        }
        let stalled = self.client.stalls.of_runtime(since);
        if !stalled.is_zero() {
            let mut state = self.state.lock();
            let mut call = state.take(*key);
            call.runtime_stalled += stalled;
            *key = state.store(call);
        }
    }

    /// Records the outcome of the call with this key. The key is not valid afterwards.
    #[cold]
    pub(crate) fn end(&self, key: CallKey, ending: Ending) -> CallOutcome {
        let mut text = None;
        let ending = match self.by_policy(ending) {
            Ending::Dropped if std::thread::panicking() => Ending::Ignored,
            ending => ending.map(|failure| {
                let outcomes;
                (outcomes, text) = self.client.reported(&self.name, failure);
                outcomes
            }),
        };
        let needs_order = !matches!(ending, Ending::Success | Ending::Ignored | Ending::Unrun);
        let (outcome, duration, telemetry) = self.locked(needs_order, |state, now| {
            let stored = state.take(key);
            let (call, stalled) = (stored.call, || self.stalled(&stored));
            let outcome = state.gate.end(call, ending, stalled, now);
            if outcome == CallOutcome::Failure {
                state.rejections.on_failure(text, now);
            }
            (outcome, call.age(now).unwrap_or_default(), stored.telemetry)
        });
        if let Some(telemetry) = telemetry {
            telemetry.on_end(&self.name, outcome, duration);
        }
        self.client.hooks.on_call(&self.name, outcome, duration);
        outcome
    }

    /// The policy decides what a 4xx is.
    fn by_policy(&self, ending: Ending) -> Ending {
        let status = match ending {
            Ending::Failure(failure) if failure.only_if_adaptive && !self.read(Gate::has_slots) => {
                StatusCode::FORBIDDEN.as_u16()
            }
            Ending::ClientError(status) => status,
            ending => return ending,
        };
        match StatusCode::from_u16(status) {
            Ok(known) if self.read(|gate| gate.counts_client_error(status)) => {
                Ending::Failure(Failure::new(known.to_string()))
            }
            _ => Ending::ClientError(status),
        }
    }

    /// Changes the ticket of a running call, which gets another key.
    #[cold]
    fn change_call(
        &self,
        key: &mut CallKey,
        change: fn(&mut Gate, Ticket, &dyn Fn() -> Stalled, Instant) -> Ticket,
    ) {
        self.locked(true, |state, now| {
            let stored = state.take(*key);
            let call = change(&mut state.gate, stored.call, &|| self.stalled(&stored), now);
            *key = state.store(StoredCall { call, ..stored });
        });
    }

    pub(crate) fn stop_timing(&self, key: &mut CallKey) {
        self.change_call(key, |gate, call, stalled, now| {
            gate.stop_timing(call, stalled, now)
        });
    }

    /// As [`Gate::on_item`]. Most items after the first need no lock.
    #[inline]
    pub(crate) fn on_item(&self, key: &mut CallKey) {
        if key.needs_items() {
            self.change_call(key, |gate, call, stalled, now| gate.on_item(call, stalled, now));
        }
    }

    fn stalled(&self, call: &StoredCall) -> Stalled {
        // Stalls use the real clock. A test can pause the clock of the gate.
        let now = Instant::now();
        let stalled = self.client.stalls.of_process(call.tick.instant(now), now);
        // A stall of the process is one of the runtime, too.
        Stalled {
            total: stalled.total.max(call.runtime_stalled),
            ..stalled
        }
    }

    /// The timer that was set for `at` is due.
    pub(super) fn on_timer(&self, at: Instant) {
        // The most that a call in progress can have stalled.
        let stalled = |age| {
            let (stalls, now) = (&self.client.stalls, Instant::now());
            let start = now.checked_sub(age).unwrap_or(now);
            stalls.of_process(start, now).total.max(stalls.of_runtime(start))
        };
        self.locked(true, |state, now| {
            // Otherwise an earlier timer has replaced this one.
            if state.timer_at.take_if(|own| *own == at).is_some() {
                state.gate.on_deadline(stalled, now);
            }
        });
    }

    pub(crate) fn take_items(&self, kind: ReportKind, take: impl FnMut(ReportItem) -> bool) -> bool {
        self.locked(true, |state, now| {
            state.is_queued = !state.gate.take_items(kind, take, now);
            !state.is_queued
        })
    }

    pub(crate) fn update(&self, view: View, source: Source) {
        self.change(|gate, now| self.apply_view(gate, view, source, now));
    }

    /// Only a stream ends the offline state. Without one, nothing would follow a view that says
    /// `none`, so the offline breaker continues from it.
    fn apply_view(&self, gate: &mut Gate, view: View, source: Source, now: Instant) {
        gate.on_view(view, source, self.client.sessions.get(), now);
        if source != Source::Stream && self.client.connectivity.is_degraded() {
            gate.go_offline(now);
        }
    }

    /// Applies the view that `make` derives from a message without one.
    pub(crate) fn adapt(&self, make: impl FnOnce(&Gate) -> Option<View>) {
        self.change(|gate, now| {
            let Some(mut view) = make(gate) else { return };
            if !self.client.has_holds.load(Ordering::Relaxed) {
                status_views::remove_holds(&mut view.message);
            }
            self.apply_view(gate, view, Source::Adapter, now);
        });
    }

    /// Applies the circuit in a response, so that decisions need not wait for the stream.
    pub(crate) fn update_from_response(&self, status: &CircuitStatus) {
        if self.client.connectivity.has_stopped() {
            // Nothing would keep the state up to date.
            return;
        }
        // A response does not have the cluster time. It is at least that of the circuit's last
        // change.
        let latest = [status.opened_at, Some(status.changed_at), status.last_failure_at];
        let time = self
            .client
            .observe_time(latest.into_iter().flatten().max().unwrap_or(ClusterTime::ZERO));
        self.adapt(|_| Some(status_views::view_of(status.clone(), time)));
    }

    /// `collects`: whether the gate first gets the successes of the fast path.
    fn locked<T>(&self, collects: bool, change: impl FnOnce(&mut State, Instant) -> T) -> T {
        let mut guard = self.state.lock();
        let (state, now) = (&mut *guard, clock::now());
        if collects {
            let successes = self.counters.take(Count::Successes, &mut state.successes);
            state.gate.add_successes(successes, state.generation, now);
            state
                .gate
                .add_admitted(self.counters.take(Count::Admitted, &mut state.admitted));
        }
        let result = change(state, now);
        let log = &self.client.rejection_log;
        let has_lines = state.rejections.follow(&self.name, &mut state.gate, log, now);
        let effects = self.publish(state, now);
        let obeyed = state.gate.obeyed_state;
        let is_new_state = std::mem::replace(&mut state.shown, obeyed) != obeyed;
        if is_new_state {
            self.shown.set(obeyed);
        }
        // A slow log must delay no other call.
        drop(guard);
        if effects.wakes {
            self.changed.notify_waiters();
        }
        #[cfg(feature = "metrics")]
        if is_new_state {
            self.shown.export();
        }
        if has_lines {
            log.write();
        }
        if effects.decided_alone {
            self.client.log_decision_alone();
        }
        result
    }

    /// Updates the fast path, and tells the tasks of the client what the gate needs.
    fn publish(&self, state: &mut State, now: Instant) -> Effects {
        let (client, gate, is_evicted) = (&*self.client, &mut state.gate, self.is_evicted());
        // A hook needs the duration of each call, and no regular report has an evicted circuit.
        let fast_path = gate
            .fast_path()
            .filter(|_| client.hooks.on_call.is_none() && client.hooks.telemetry.is_none() && !is_evicted);
        state.generation = fast_path.map_or(state.generation, |(generation, _)| generation);
        let fast_path = fast_path
            .and_then(|(generation, matters)| FastPath::new(generation, matters, gate.marks_fast_calls()));
        let (fast_path, threshold) = (fast_path.unwrap_or(FastPath::OFF), gate.sampler.threshold);
        // A write would take them from the caches of all processors.
        if self.fast_path.load(Ordering::Relaxed) != fast_path.0 {
            self.fast_path.store(fast_path.0, Ordering::Release);
        }
        if self.sample_threshold.load(Ordering::Relaxed) != threshold {
            self.sample_threshold.store(threshold, Ordering::Relaxed);
        }

        let mut must_report = is_evicted && gate.collect(now);
        if must_report && !state.is_queued && !client.has_capacity_for_evicted() {
            gate.drop_items();
            must_report = false;
        }
        let effects = gate.take_effects();
        let reports = &client.reports;
        if effects.outcomes + effects.dropped > 0 {
            let counted = reports.counted.fetch_add(effects.outcomes, Ordering::Relaxed);
            self.used_at.store(counted + effects.outcomes, Ordering::Relaxed);
        }
        if effects.dropped > 0 {
            reports.dropped.fetch_add(effects.dropped, Ordering::Relaxed);
        }
        if let Some(urgency) = effects.report {
            must_report |= !is_evicted;
            if !urgency.can_wait(client.pace.report_interval()) {
                client.cannot_wait.store(true, Ordering::Relaxed);
            }
        }
        if must_report && !std::mem::replace(&mut state.is_queued, true) {
            client.add_urgent(self.to_arc());
        }
        let deadline = gate.deadline().into_iter().chain(state.rejections.check_at).min();
        if let Some(at) = deadline.filter(|at| state.timer_at.is_none_or(|set| *at < set)) {
            state.timer_at = Some(at);
            client.timers.add(at, self.this.clone());
        }
        if effects.registers {
            client.registration_unanswered.notify_one();
        }
        if effects.wants_permit {
            client.permit_wanted.notify_one();
        }
        if let Some(wait) = effects.needs_view {
            client.view_needs.on_waiting_call(wait);
        }
        if effects.has_view {
            client.decides_alone.store(false, Ordering::Relaxed);
            if let Some(interval) = gate.report_interval() {
                client.short_interval.shorten(interval);
            }
        }
        effects
    }
}
