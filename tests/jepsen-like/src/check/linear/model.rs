//! The sequential model of one circuit: the effect and the answer of each operation.
//!
//! It is written from the documentation alone and shares no code with the product on purpose: an
//! error in the product's state machine cannot repeat itself here. Where several behaviours are
//! possible, the documented one applies (docs and golden scripts):
//!
//! - A failed probe raises `failure_count` by one.
//! - Opening an open circuit begins a new generation, but does not count as another opening in a
//!   row.
//! - Closing a closed circuit changes nothing. Resetting a closed circuit begins a new generation
//!   only if it has failures or openings to forget.
//! - The outcomes of an item count one by one. Outcomes after a transition count in the new state,
//!   unless the item names a generation.
//! - An expired permit frees its place. The first outcome of its probe counts if it is a success.
//!
//! The circuit opens only by `max_attempts`, and has no option that needs feature level 3.
//!
//! **Modes.** The circuit underneath a mode goes on as without one, except that no call needs a
//! permit. Only what the answers show differs: the state that clients obey. While the circuit is
//! open underneath and all calls pass, the answers to reports have no failures, because no outcome
//! counts.
//!
//! **Profiles.** What a circuit inherits changes at once, but the length of its current opening
//! only with a later step of the leader, at the latest when the opening ends.
//!
//! **Feature levels.** At the first level a failed probe does not change `failure_count`, and an
//! opening keeps its end when its policy changes. Below the third level, events name no rules.
//! Below the seventh, a replaced mode does not return. Below the ninth, no outcome of an expired
//! permit counts.
//!
//! **Time.** No operation moves the clock. The event of the end of a mode says where it is in the
//! log; the model checks that it is not early. The end of an opening and the expiry of a permit are
//! steps that the model may take before an operation, once they can be due: the earliest time at
//! which their cause can have taken effect, plus the length, minus the tolerance. So an early end
//! has no explanation. A late end has one, because `timing` measures delays. These times come from
//! the harness's clock, never from the event log.
//!
//! **Revisions.** Each answer names the revision at which it was given. The state has a lower limit
//! for the revision of the log, so an answer with an older revision does not fit. The revisions of
//! unanswered operations and of timers are unknown. They do not change the limit, so their order
//! relative to other operations only matters if an answer shows it.

use std::collections::BTreeSet;

use brama_proto::v1;

use super::entry::{CircuitView, Input, Item, Known, ModeView, Output, Position, ReasonId};
use crate::check::levels::FeatureLevel;
use crate::controls::{BulkChange, Mode, Selection};
use crate::history::Totals;
use crate::rules::{OptionName, Options, Rules};
use crate::time::Micros;

mod report;

/// Cluster time may run this much faster than the harness's clock: 0.1 % (in millionths).
const FASTER_PER_MILLION: u64 = 1000;

/// Everything that determines the behaviour and the answers of one circuit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct State {
    /// `None` if the circuit is not registered.
    pub(super) circuit: Option<Circuit>,
    /// The lowest generation for a new registration: above all generations that the name has had.
    pub(super) next_generation: u64,
    /// The global options.
    pub(super) global: Options,
    /// What the circuit inherits from profiles; `None` if it inherits nothing.
    pub(super) profile: Option<Box<Options>>,
    /// The feature level of the cluster.
    pub(super) level: FeatureLevel,
    /// The lower limit of the log's revision.
    pub(super) revision: u64,
    /// The lower limit of the current time.
    pub(super) now: Micros,
}

/// A registered circuit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Circuit {
    pub(super) phase: Phase,
    pub(super) generation: u64,
    /// Whether `generation` is only a lower limit, because no answer has shown it since the
    /// registration.
    pub(super) generation_is_minimum: bool,
    /// Consecutive failures.
    pub(super) failures: u32,
    pub(super) openings: u32,
    pub(super) own: Options,
    pub(super) totals: Totals,
    pub(super) reason: Option<ReasonId>,
    /// The total of failures when `reason` was set.
    failures_at_reason: u64,
    /// `None` if the mode is normal.
    pub(super) mode: Option<Box<ModeSetting>>,
}

impl Circuit {
    fn set_reason(&mut self, reason: ReasonId) {
        (self.reason, self.failures_at_reason) = (Some(reason), self.totals.failures);
    }

    /// The first failure after a closing drops the reason. The cluster's times decide which one
    /// that is. This model lacks them, so it allows that for each failure.
    fn can_show(&self, reason: Option<ReasonId>) -> bool {
        reason == self.reason || (reason.is_none() && self.totals.failures > self.failures_at_reason)
    }
}

/// A mode that is not normal.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ModeSetting {
    pub(super) mode: Mode,
    /// `None` until another command.
    pub(super) lasts_ms: Option<u64>,
    /// The mode does not end before this time.
    pub(super) until: Micros,
    /// When it ends, by cluster time.
    pub(super) ends_at: Option<Micros>,
    pub(super) reason: ReasonId,
    /// The mode before this timed one.
    pub(super) replaced: Option<Box<Self>>,
}

/// The three states.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    Closed,
    Open {
        /// The opening did not begin before this time.
        began: Micros,
        /// In milliseconds; `None` if it only ends by a manual operation.
        lasts: Option<u64>,
        /// Whether the policy determines the end, also after it changes.
        follows_policy: bool,
    },
    HalfOpen {
        successes: u32,
        /// Sorted by permit, each with the time before which it does not expire.
        permits: Vec<(u128, Micros)>,
        /// The expired permits whose success would still count.
        overdue: BTreeSet<u128>,
    },
}

/// The time range in which an operation takes effect.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub(super) low: Micros,
    pub(super) high: Micros,
}

/// When an operation takes effect.
#[derive(Clone, Copy, Debug)]
struct Moment {
    /// Not before this time of the harness's clock.
    low: Micros,
    /// At this cluster time.
    cluster: Micros,
}

impl State {
    /// The possible states after `input` took effect in this window, as far as `known` allows them.
    pub(super) fn step(&self, input: &Input, known: Known<'_>, window: Window) -> Vec<Self> {
        let mut after = Vec::new();
        for before in self.after_timers(input, window) {
            let at = Moment {
                low: before.now.max(window.low),
                cluster: known.time,
            };
            before.apply(input, known, at, &mut after);
        }
        after
    }

    /// This state, and all states that timers can have led to before `input`. Expired permits are
    /// only considered if `input` depends on them.
    fn after_timers(&self, input: &Input, window: Window) -> Vec<Self> {
        let mut states = vec![self.clone()];
        // An opening ends by its current policy.
        let updated = self.with_current_expiry();
        states.extend(updated.as_ref().unwrap_or(self).after_expiry(window.high));
        if let Some(updated) = updated {
            // The least likely one comes first.
            states.insert(0, updated);
        }
        if let Some(Phase::HalfOpen { permits, .. }) = self.circuit.as_ref().map(|circuit| &circuit.phase)
            && input.looks_at_permits()
        {
            let due: Vec<_> = permits
                .iter()
                .filter(|(_, until)| *until <= window.high)
                .collect();
            for some in 1..1_u32 << due.len().min(10) {
                let mut state = self.clone();
                for (n, (permit, until)) in due.iter().enumerate() {
                    if some & (1 << n) != 0 {
                        state.expire(*permit, *until);
                    }
                }
                states.push(state);
            }
        }
        states
    }

    /// The state in which the current opening is as long as the current policy says; `None` if it
    /// is already.
    fn with_current_expiry(&self) -> Option<Self> {
        let circuit = self.circuit.as_ref()?;
        let Phase::Open {
            began,
            lasts,
            follows_policy: true,
        } = circuit.phase
        else {
            return None;
        };
        let now = self.rules()?.opening_ms(circuit.openings);
        (lasts != now).then(|| {
            let phase = Phase::Open {
                began,
                lasts: now,
                follows_policy: true,
            };
            let circuit = Circuit {
                phase,
                ..circuit.clone()
            };
            Self {
                circuit: Some(circuit),
                ..self.clone()
            }
        })
    }

    /// The state after the end of the opening; `None` if that cannot be due by `high`.
    fn after_expiry(&self, high: Micros) -> Option<Self> {
        let Phase::Open { began, lasts, .. } = self.phase()? else {
            return None;
        };
        let until = Some(began + at_least((*lasts)?)).filter(|until| *until <= high)?;
        let mut next = self.clone();
        next.now = next.now.max(until);
        let circuit = next.circuit.as_mut()?;
        circuit.generation += 1;
        circuit.phase = Phase::HalfOpen {
            successes: 0,
            permits: Vec::new(),
            overdue: BTreeSet::new(),
        };
        Some(next)
    }

    /// Advances the current time. Past times no longer matter, so they are replaced by the earliest
    /// one: states that differ only in them become equal.
    pub(super) fn forget_before(&mut self, low: Micros) {
        self.now = self.now.max(low);
        let Some(circuit) = &mut self.circuit else { return };
        if let Some(setting) = circuit.mode.as_mut().filter(|setting| setting.until < low) {
            setting.until = 0;
        }
        match &mut circuit.phase {
            Phase::Open {
                began,
                lasts: Some(lasts),
                ..
            } if *began + at_least(*lasts) < low => *began = 0,
            Phase::HalfOpen { permits, .. } => {
                for (_, until) in permits {
                    *until = (*until).max(low);
                }
            }
            _ => {}
        }
    }

    fn expire(&mut self, permit: u128, until: Micros) {
        self.now = self.now.max(until);
        if let Some(Circuit {
            phase: Phase::HalfOpen { permits, overdue, .. },
            ..
        }) = &mut self.circuit
        {
            permits.retain(|(id, _)| *id != permit);
            overdue.extend((self.level >= FeatureLevel::Ninth).then_some(permit));
        }
    }

    fn apply(mut self, input: &Input, known: Known<'_>, at: Moment, after: &mut Vec<Self>) {
        let output = known.output;
        if let Input::Report(items) = input {
            return self.report(items, known, at, after);
        }
        let fits = match (input, self.circuit.is_some()) {
            (Input::Register { policy, update }, _) => self.register(policy, *update, output),
            (Input::ConfigureAll { set, clear }, _) => {
                let before = self.global;
                self.global = before.configured(set, clear);
                let changed = before != self.global;
                let now = Rules::of(&Options::default(), &self.global);
                output.is_none_or(|output| {
                    matches!(output, Output::Configured { changed: answer, rules } if *answer == changed && *rules == now)
                })
            }
            (Input::RaiseLevel(level), _) => {
                self.level = *level;
                true
            }
            (Input::Inherit(options), _) => {
                self.profile = (*options != Options::default()).then(|| Box::new(*options));
                true
            }
            (Input::EndMode, _) => self.end_mode(at),
            (
                Input::Bulk {
                    selection,
                    change,
                    reason,
                },
                _,
            ) => {
                let changed = self.is_selected(selection) && self.bulk(change, *reason, at);
                output.is_none_or(
                    |output| matches!(output, Output::Bulk { changed: shown } if *shown == changed),
                )
            }
            (Input::Unregister, existed) => {
                self.unregister();
                output.is_none_or(
                    |output| matches!(output, Output::Unregistered { existed: answer } if *answer == existed),
                )
            }
            (_, false) => output.is_none_or(|output| *output == Output::Absent),
            (Input::Configure { set, clear }, true) => self.configure(set, clear, output),
            (Input::Acquire { permit }, true) => self.acquire(*permit, at, output),
            (Input::Open { lasts_ms, reason }, true) => {
                self.open(*lasts_ms, at);
                self.manual(*reason, output)
            }
            (Input::Close { reason }, true) => {
                self.close();
                self.manual(*reason, output)
            }
            (Input::Reset { reason }, true) => {
                self.reset();
                self.manual(*reason, output)
            }
            (
                Input::SetMode {
                    mode,
                    lasts_ms,
                    reason,
                },
                true,
            ) => {
                self.set_mode(*mode, *lasts_ms, *reason, at);
                match output {
                    None => true,
                    Some(Output::ModeSet(view)) => self.shows(view),
                    Some(_) => false,
                }
            }
            (Input::Read, true) => match output {
                None => true,
                Some(Output::Read(view)) => self.shows(view),
                Some(Output::Available {
                    available,
                    state,
                    generation,
                }) => {
                    self.is_available() == *available
                        && self.state() == Some(*state)
                        && self.has_generation(*generation)
                }
                Some(_) => false,
            },
            (Input::Report(_), true) => false,
        };
        if fits && self.advance_log(known.position) {
            after.push(self);
        }
    }

    /// Advances the log to the position in the answer. False if the log is already beyond it.
    fn advance_log(&mut self, position: Position) -> bool {
        if self.revision > position.most {
            return false;
        }
        self.revision = self.revision.max(position.least);
        true
    }

    fn register(&mut self, policy: &Options, update: bool, output: Option<&Output>) -> bool {
        let new = self.circuit.is_none();
        if new {
            self.circuit = Some(Circuit {
                phase: Phase::Closed,
                generation: self.next_generation.max(1),
                generation_is_minimum: true,
                failures: 0,
                openings: 0,
                own: *policy,
                totals: Totals::default(),
                reason: None,
                failures_at_reason: 0,
                mode: None,
            });
        } else if update {
            self.change_policy(*policy);
        }
        match output {
            None => true,
            Some(Output::Registered { created, view }) => *created == new && self.shows(view),
            Some(_) => false,
        }
    }

    fn unregister(&mut self) {
        if let Some(circuit) = self.circuit.take() {
            self.next_generation = self.next_generation.max(circuit.generation + 1);
        }
    }

    fn configure(&mut self, set: &Options, clear: &[OptionName], output: Option<&Output>) -> bool {
        let Some(before) = self.circuit.as_ref().map(|circuit| circuit.own) else {
            return false;
        };
        let own = before.configured(set, clear);
        self.change_policy(own);
        let (changed, now) = (before != own, self.rules());
        output.is_none_or(|output| {
            matches!(output, Output::Configured { changed: answer, rules } if *answer == changed && Some(*rules) == now)
        })
    }

    fn acquire(&mut self, permit: u128, at: Moment, output: Option<&Output>) -> bool {
        let Some(rules) = self.rules() else {
            return false;
        };
        let has_mode = self.mode() != Mode::Normal;
        let granted = match self.circuit.as_mut().map(|circuit| &mut circuit.phase) {
            Some(Phase::HalfOpen { permits, overdue, .. }) if !has_mode => {
                let is_out = permits.iter().any(|(id, _)| *id == permit);
                let is_new = !is_out && permits.len() < rules.probes as usize;
                if is_new {
                    overdue.remove(&permit);
                    permits.push((permit, at.low + at_least(rules.probe_timeout_ms)));
                    permits.sort_unstable();
                }
                is_out || is_new
            }
            _ => false,
        };
        let closed = self.state() == Some(v1::State::Closed.into());
        match output {
            None => true,
            Some(Output::Admission {
                admitted,
                state,
                generation,
                permit,
            }) => {
                *admitted == (granted || closed)
                    && *permit == granted
                    && self.state() == Some(*state)
                    && self.has_generation(*generation)
            }
            Some(_) => false,
        }
    }

    /// Opens the circuit, for the time of its policy unless `own` replaces it. `Some(None)` means:
    /// until a manual operation.
    fn open(&mut self, own: Option<Option<u64>>, at: Moment) {
        let Some(rules) = self.rules() else { return };
        let follows_policy = own.is_none() && self.level != FeatureLevel::First;
        if let Some(circuit) = &mut self.circuit {
            circuit.openings = match circuit.phase {
                Phase::Open { .. } => circuit.openings.max(1),
                Phase::Closed | Phase::HalfOpen { .. } => circuit.openings + 1,
            };
            circuit.phase = Phase::Open {
                began: at.low,
                lasts: own.unwrap_or_else(|| rules.opening_ms(circuit.openings)),
                follows_policy,
            };
            circuit.generation += 1;
        }
    }

    /// Changes the circuit's own options, and adjusts the length of its opening at once.
    fn change_policy(&mut self, own: Options) {
        if let Some(circuit) = &mut self.circuit {
            circuit.own = own;
        }
        if let Some(updated) = self.with_current_expiry() {
            *self = updated;
        }
    }

    fn close(&mut self) {
        if let Some(circuit) = &mut self.circuit {
            circuit.generation += u64::from(circuit.phase != Phase::Closed);
            circuit.phase = Phase::Closed;
            circuit.openings = 0;
        }
    }

    /// Whether a reset has nothing to forget.
    fn is_fresh(&self) -> bool {
        let circuit = self.circuit.as_ref();
        circuit.is_some_and(|circuit| {
            circuit.phase == Phase::Closed && circuit.failures == 0 && circuit.openings == 0
        })
    }

    fn reset(&mut self) {
        let is_fresh = self.is_fresh();
        if let Some(circuit) = &mut self.circuit {
            circuit.generation += u64::from(!is_fresh);
            circuit.phase = Phase::Closed;
            circuit.failures = 0;
            circuit.openings = 0;
        }
    }

    /// Sets or ends the mode. Returns whether the circuit had another one.
    fn set_mode(&mut self, mode: Mode, lasts_ms: Option<u64>, reason: ReasonId, at: Moment) -> bool {
        let before = self.mode();
        let Some(circuit) = &mut self.circuit else {
            return false;
        };
        let replaced = circuit
            .mode
            .take()
            .filter(|_| lasts_ms.is_some() && self.level >= FeatureLevel::Seventh);
        circuit.mode = (mode != Mode::Normal).then(|| {
            Box::new(ModeSetting {
                mode,
                lasts_ms,
                until: lasts_ms.map_or(0, |ms| at.low + at_least(ms)),
                ends_at: lasts_ms.map(|ms| at.cluster + ms * 1000),
                replaced,
                reason,
            })
        });
        // Each command has another reason.
        mode != Mode::Normal || before != Mode::Normal
    }

    /// Ends the mode because its time is over. False if there is none with an end.
    fn end_mode(&mut self, at: Moment) -> bool {
        let circuit = self.circuit.as_ref();
        let Some(setting) = circuit.and_then(|circuit| circuit.mode.as_deref()) else {
            return false;
        };
        let (until, reason) = (setting.until, setting.reason);
        if setting.lasts_ms.is_none() {
            return false;
        }
        let mut earlier = std::iter::successors(setting.replaced.as_ref(), |mode| mode.replaced.as_ref());
        let returning = earlier
            .find(|mode| mode.ends_at.is_none_or(|end| end > at.cluster))
            .cloned();
        // The search refuses a state that is later than possible.
        self.now = self.now.max(until);
        if returning.is_some()
            && let Some(circuit) = &mut self.circuit
        {
            circuit.mode = returning;
            return true;
        }
        self.set_mode(Mode::Normal, None, reason, at)
    }

    fn is_selected(&self, selection: &Selection) -> bool {
        let state = self.state();
        state.is_some_and(|state| selection.matches_state(state, self.mode()))
    }

    /// Applies a bulk command. Returns whether it changes the circuit.
    fn bulk(&mut self, change: &BulkChange, reason: ReasonId, at: Moment) -> bool {
        match change {
            BulkChange::Open { expiry_ms } => {
                self.open(expiry_ms.map(Some), at);
            }
            BulkChange::Close => {
                if self.phase() == Some(&Phase::Closed) {
                    return false;
                }
                self.close();
            }
            BulkChange::Reset => {
                if self.is_fresh() {
                    return false;
                }
                self.reset();
            }
            BulkChange::SetMode { mode, duration_ms } => {
                return self.set_mode(*mode, *duration_ms, reason, at);
            }
            BulkChange::Configure { set, clear } => {
                let Some(before) = self.circuit.as_ref().map(|circuit| circuit.own) else {
                    return false;
                };
                let own = before.configured(set, clear);
                self.change_policy(own);
                return before != own;
            }
        }
        if let Some(circuit) = &mut self.circuit {
            circuit.set_reason(reason);
        }
        true
    }

    fn manual(&mut self, reason: ReasonId, output: Option<&Output>) -> bool {
        if let Some(circuit) = &mut self.circuit {
            circuit.set_reason(reason);
        }
        match output {
            None => true,
            Some(Output::Changed(view)) => self.shows(view),
            Some(_) => false,
        }
    }

    /// Whether the current state fits this answer.
    fn shows(&mut self, view: &CircuitView) -> bool {
        let Some(rules) = self.rules() else {
            return false;
        };
        let Some(circuit) = &self.circuit else {
            return false;
        };
        let (permits, successes) = match &circuit.phase {
            Phase::Closed | Phase::Open { .. } => (0, 0),
            Phase::HalfOpen {
                successes, permits, ..
            } => (permits.len(), *successes),
        };
        let mode = circuit.mode.as_deref();
        let has_reason = match mode {
            // Clients say it to the callers that they reject.
            Some(setting) if setting.mode == Mode::ForcedOpen => view.reason == Some(setting.reason),
            _ => circuit.can_show(view.reason),
        };
        let mode = mode.map(|setting| ModeView {
            mode: setting.mode,
            lasts_us: setting.lasts_ms.map(|ms| ms * 1000),
            reason: Some(setting.reason),
            state: circuit.phase.number(),
        });
        let fits = Some(view.state) == self.state()
            && view.mode == mode
            && view.failures == circuit.failures
            && view.openings == circuit.openings
            && view.totals == circuit.totals
            && has_reason
            && view.permits as usize == permits
            && view.successes == successes
            && view.rules.is_none_or(|view| view == rules)
            && view.lasts_us == circuit.phase.lasts_us();
        fits && self.has_generation(view.generation)
    }

    /// Whether the circuit can have this generation. The first answer that shows a generation
    /// determines it.
    fn has_generation(&mut self, generation: u64) -> bool {
        let Some(circuit) = &mut self.circuit else {
            return false;
        };
        if circuit.generation_is_minimum && generation >= circuit.generation {
            circuit.generation = generation;
            circuit.generation_is_minimum = false;
        }
        circuit.generation == generation && !circuit.generation_is_minimum
    }

    fn is_available(&self) -> bool {
        match (self.phase(), self.rules()) {
            _ if self.mode() != Mode::Normal => self.mode().passes_all(),
            (Some(Phase::Closed), _) => true,
            (Some(Phase::HalfOpen { permits, .. }), Some(rules)) => permits.len() < rules.probes as usize,
            _ => false,
        }
    }

    /// The state that clients obey, as in `brama.v1.State`.
    fn state(&self) -> Option<i32> {
        Some(self.mode().obeyed(self.phase()?.number()))
    }

    fn phase(&self) -> Option<&Phase> {
        self.circuit.as_ref().map(|circuit| &circuit.phase)
    }

    fn mode(&self) -> Mode {
        let setting = self.circuit.as_ref().and_then(|circuit| circuit.mode.as_ref());
        setting.map_or(Mode::Normal, |setting| setting.mode)
    }

    fn rules(&self) -> Option<Rules> {
        let circuit = self.circuit.as_ref()?;
        Some(match &self.profile {
            Some(profile) => Rules::of(&circuit.own, &profile.over(&self.global)),
            None => Rules::of(&circuit.own, &self.global),
        })
    }
}

impl Phase {
    /// As in `brama.v1.State`.
    fn number(&self) -> i32 {
        let state = match self {
            Self::Closed => v1::State::Closed,
            Self::Open { .. } => v1::State::Open,
            Self::HalfOpen { .. } => v1::State::HalfOpen,
        };
        state.into()
    }

    /// How long the opening lasts; `None` if the circuit is not open, or open until a manual
    /// operation.
    pub(super) fn lasts_us(&self) -> Option<Micros> {
        match self {
            Self::Open { lasts, .. } => lasts.map(|ms| ms * 1000),
            Self::Closed | Self::HalfOpen { .. } => None,
        }
    }
}

/// The least time on the harness's clock in which this much cluster time can pass.
fn at_least(ms: u64) -> Micros {
    let us = ms * 1000;
    us - us * FASTER_PER_MILLION / 1_000_000
}
