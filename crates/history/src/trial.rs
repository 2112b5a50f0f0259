//! When would another policy have opened a circuit?
//!
//! The recorded outcomes are reported to a circuit with that policy, in a state machine of its own.
//! So the rules are those of the cluster. What the history does not say is answered twice:
//!
//! | not known | certain circuit | possible circuit |
//! | --- | --- | --- |
//! | how the outcomes are spread over a minute, for windows | evenly | all failures at once |
//! | calls that were not made, because the circuit was open | succeed | fail |
//! | from how many clients the failures came | too few | enough |
//!
//! If the certain circuit opens, the policy opens. If only the possible one does, it may open.

mod circuit;
mod in_force;

use brama_core::command::Command;
use brama_core::event::{Cause, Event};
use brama_core::limits::{MAX_OUTCOMES, WINDOW_MS};
use brama_core::policy::{ClassRule, EffectivePolicy, Expiry, Policy, Window};
use brama_core::report::{ReportDetails, Sample, Summary};
use brama_core::state::StateName;
use brama_core::{CircuitName, ClusterTime, FeatureLevel, Refusal};
use brama_proto::{convert, v1};

use self::circuit::TriedCircuit;
pub use self::in_force::policy_in_force;
use crate::outcomes::Outcomes;
use crate::time::MINUTE_MS;
use crate::timeline::Timeline;

/// Openings in a result. A circuit that opens more often is not worth a longer list.
const MAX_OPENINGS: usize = 2000;
/// Openings within this time are the same, in milliseconds.
const SAME_MS: u64 = MINUTE_MS;
/// Calls that were not made, in a circuit that was open.
const MANY: u64 = MAX_OUTCOMES / 1000;

/// What a policy does at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It opens the circuit.
    Opens,
    /// The history does not say enough to decide it.
    MayOpen,
    /// The circuit opened at that time, and with this policy it stays closed.
    StaysClosed,
}

/// An opening by the tried policy, or one that it avoids.
#[derive(Clone, Debug, PartialEq)]
pub struct Opening {
    /// What the policy does.
    pub verdict: Verdict,
    /// When the tried circuit opens. At most a minute off.
    pub at: ClusterTime,
    /// When it half-opens. `None`: only by hand.
    pub expires_at: Option<ClusterTime>,
    /// Why it opens, as in an event.
    pub event: v1::Event,
    /// Whether the circuit really opened at that time.
    pub recorded: bool,
}

/// The policy to try.
#[derive(Clone, Debug)]
pub struct Trial<'a> {
    /// The circuit.
    pub name: &'a CircuitName,
    /// All options that are not built in.
    pub policy: &'a Policy,
    /// The feature level of the cluster.
    pub level: FeatureLevel,
    /// Since when the circuit has this policy. `None`: it has another one. Then the recorded
    /// openings say what the policy did.
    pub in_force_since: Option<ClusterTime>,
}

impl Trial<'_> {
    /// Tries the policy on a timeline. Openings before `from` are left out: the timeline should
    /// begin earlier, so that the circuit has the failures of that time.
    ///
    /// # Errors
    /// If the policy is invalid.
    pub fn run(&self, timeline: &Timeline, from: ClusterTime) -> Result<Vec<Opening>, Refusal> {
        let begin = first_time(timeline).unwrap_or(from);
        let new = |policy: &Policy| TriedCircuit::new(self.name, policy, self.level, begin);
        // Says what is wrong with the options as they were entered.
        let entered = new(self.policy)?;
        let effective = EffectivePolicy::resolve_values(self.level, &[self.policy]);
        let certain = if needs_minutes(&effective) {
            new(&spread_evenly(self.policy, &effective)).unwrap_or(entered)
        } else {
            entered
        };
        let possible = new(&all_at_once(self.policy, &effective)).or_else(|_| new(self.policy))?;
        let mut run = Run {
            trial: self,
            effective,
            certain,
            possible,
            recorded: recorded_at_start(timeline),
            recorded_openings: Vec::new(),
            found: Vec::new(),
        };
        run.begin(timeline, begin);
        run.replay(timeline);
        Ok(run.finish(from))
    }
}

/// Whether rules look at a part of a minute, or at who reported.
fn needs_minutes(policy: &EffectivePolicy) -> bool {
    has_window_rules(policy) || policy.expiry_jitter > 0.0
}

fn has_window_rules(policy: &EffectivePolicy) -> bool {
    policy.failure_rate_threshold > 0.0
        || policy.failure_count_threshold > 0
        || policy.slow_call_duration_ms > 0
}

/// The policy for outcomes of whole minutes, if they are spread evenly. If a whole minute reaches a
/// rate, then a part of it does, too. A count must be larger in the same proportion as the window.
fn spread_evenly(policy: &Policy, effective: &EffectivePolicy) -> Policy {
    let mut spread = policy.clone();
    spread.expiry_jitter = effective_jitter(effective);
    match effective.window {
        Window::Ms(window) if window < MINUTE_MS => {
            let in_a_minute = |count: u32| {
                let count = (u64::from(count) * MINUTE_MS).div_ceil(window.max(1));
                u32::try_from(count).unwrap_or(u32::MAX)
            };
            spread.window = Some(Window::Ms(MINUTE_MS));
            spread.minimum_calls = Some(in_a_minute(effective.minimum_calls));
            if effective.failure_count_threshold > 0 {
                spread.failure_count_threshold = Some(in_a_minute(effective.failure_count_threshold));
            }
        }
        // How many failures are among so many calls is not known.
        Window::Calls(_) if effective.failure_count_threshold > 0 => spread.failure_count_threshold = Some(0),
        _ => {}
    }
    spread
}

/// The policy for outcomes of whole minutes, if all failures come together. Those of two minutes
/// can be in one window.
fn all_at_once(policy: &Policy, effective: &EffectivePolicy) -> Policy {
    let mut together = policy.clone();
    together.expiry_jitter = effective_jitter(effective);
    if effective.min_reporters > 1 {
        together.min_reporters = Some(1);
    }
    if let Window::Ms(window) = effective.window
        && has_window_rules(effective)
    {
        together.window = Some(Window::Ms((window + MINUTE_MS).min(*WINDOW_MS.end())));
    }
    together
}

/// Without a random part, each open period has its shortest length.
fn effective_jitter(effective: &EffectivePolicy) -> Option<f64> {
    (effective.expiry_jitter > 0.0).then_some(0.0)
}

/// A trial in progress.
struct Run<'a> {
    trial: &'a Trial<'a>,
    /// The values of the policy as it was entered.
    effective: EffectivePolicy,
    certain: TriedCircuit,
    possible: TriedCircuit,
    /// The state that the circuit really had by its policy.
    recorded: StateName,
    /// When the circuit really opened.
    recorded_openings: Vec<ClusterTime>,
    found: Vec<Opening>,
}

impl Run<'_> {
    /// The circuit can be open when the timeline begins.
    fn begin(&mut self, timeline: &Timeline, at: ClusterTime) {
        if self.recorded == StateName::Closed {
            return;
        }
        let first = timeline.events.iter().find(|event| transition(event).is_some());
        let until = match first {
            Some(first) if self.recorded == StateName::Open => time_of(first),
            _ => at.plus_ms(1),
        };
        let expiry = Expiry::Ms((until.since(at).as_millis() as u64).max(1));
        for circuit in [&mut self.certain, &mut self.possible] {
            circuit.open(at, expiry);
            circuit.advance(until);
            circuit.take_openings();
        }
    }

    fn replay(&mut self, timeline: &Timeline) {
        let outcomes = timeline
            .minutes
            .iter()
            .flat_map(|(minute, content)| content.outcomes.iter().map(|outcomes| (*minute, outcomes)));
        let mut outcomes = outcomes.peekable();
        let mut gaps = timeline.gaps.iter().peekable();
        for event in &timeline.events {
            while let Some((minute, next)) =
                outcomes.next_if(|(minute, next)| is_before(*minute, next, event))
            {
                while gaps.next_if(|gap| gap.to <= next.last_at(minute)).is_some() {
                    self.unknown_calls_end(next.first_at(minute));
                }
                self.outcomes(minute, next);
            }
            while gaps.next_if(|gap| gap.to <= time_of(event)).is_some() {
                self.unknown_calls_end(time_of(event));
            }
            self.event(event);
        }
        for (minute, next) in outcomes {
            while gaps.next_if(|gap| gap.to <= next.last_at(minute)).is_some() {
                self.unknown_calls_end(next.first_at(minute));
            }
            self.outcomes(minute, next);
        }
    }

    /// Reports recorded outcomes to both circuits.
    fn outcomes(&mut self, minute: u32, outcomes: &Outcomes) {
        if self.recorded == StateName::Open {
            // Late answers to calls that began before the circuit opened.
            return;
        }
        let at = outcomes.last_at(minute);
        if outcomes.is_mixed {
            // The order is lost.
            self.certain.success(at);
            self.possible.fail_as_often_as_possible(at, &self.effective);
        } else {
            let has_window = has_window_rules(&self.effective);
            let details = ReportDetails {
                sample: None,
                classes: outcomes.classes.clone(),
                retry_after_ms: outcomes.retry_after_ms,
                order: Default::default(),
                results: None,
            };
            let sample = outcomes.sample;
            let together = fewest_calls(&sample, &self.effective);
            let successes = Summary {
                failures: 0,
                leading_failures: 0,
                longest_failures: 0,
                trailing_failures: 0,
                leading_successes: outcomes.summary.successes,
                ..outcomes.summary
            };
            let failures = Summary {
                successes: 0,
                leading_successes: 0,
                leading_failures: outcomes.summary.failures,
                longest_failures: outcomes.summary.failures,
                trailing_failures: outcomes.summary.failures,
                ..outcomes.summary
            };
            let is_mixed = successes.successes > 0 && failures.failures > 0;
            let circuits = [
                (&mut self.certain, sample, successes),
                (&mut self.possible, together, failures),
            ];
            for (circuit, sample, probes) in circuits {
                circuit.advance(at);
                // The tried circuit half-opened in the course of these outcomes. Which of them were
                // first after that is not known.
                let is_guess =
                    is_mixed && circuit.state() == StateName::HalfOpen && self.recorded == StateName::Closed;
                let summary = if is_guess { probes } else { outcomes.summary };
                if has_window {
                    circuit.report_sample(at, sample);
                    let details = ReportDetails {
                        sample: Some(Sample::default()),
                        ..details.clone()
                    };
                    circuit.report(at, summary, details);
                } else {
                    circuit.report(at, summary, details.clone());
                }
            }
        }
        self.collect(None);
    }

    /// Applies what people did, and notices what the circuit really did.
    fn event(&mut self, event: &v1::Event) {
        let at = time_of(event);
        let is_manual = event.cause() == v1::Cause::Manual;
        let Some(state) = transition(event) else {
            if matches!(
                event.r#type(),
                v1::EventType::Registration
                    | v1::EventType::ConnectionUnregistered
                    | v1::EventType::ConnectionRemoved
            ) {
                self.certain.register_anew(at);
                self.possible.register_anew(at);
                self.recorded = StateName::Closed;
            }
            return;
        };
        let before = std::mem::replace(&mut self.recorded, state);
        if state == StateName::Open {
            self.recorded_openings.push(at);
        }
        let expires_at = event.expires_at.as_ref().map(convert::cluster_time);
        let expiry = expires_at.map_or(Expiry::Never, |until| {
            Expiry::Ms((until.since(at).as_millis() as u64).max(1))
        });
        let is_reset = matches!(
            event.r#type(),
            v1::EventType::CircuitReset | v1::EventType::ShadowReset
        );
        for circuit in [&mut self.certain, &mut self.possible] {
            circuit.advance(at);
            match state {
                _ if !is_manual => {}
                StateName::Open => circuit.open(at, expiry),
                _ if is_reset => circuit.apply(at, |name| Command::Reset {
                    name,
                    reason: None,
                    caller: Default::default(),
                }),
                _ => circuit.apply(at, |name| Command::Close {
                    name,
                    reason: None,
                    caller: Default::default(),
                }),
            }
        }
        if is_manual {
            return self.collect(Some(event));
        }
        if state != StateName::Open {
            if before == StateName::Open {
                self.unknown_calls_end(at);
            }
            return self.collect(None);
        }
        self.collect(None);
        let in_force = self.trial.in_force_since.is_some_and(|since| since <= at);
        if in_force {
            // This policy did it.
            for circuit in [&mut self.certain, &mut self.possible] {
                if circuit.state() != StateName::Open {
                    circuit.open(at, expiry);
                }
            }
            return self.collect(Some(event));
        }
        // From now on, it is not known how calls would have ended.
        if self.possible.state() != StateName::Open {
            self.possible.fail_as_often_as_possible(at, &self.effective);
            self.collect(None);
        }
        let is_open = |circuit: &TriedCircuit| circuit.state() == StateName::Open;
        if !is_open(&self.certain) && !is_open(&self.possible) {
            self.found.push(Opening {
                verdict: Verdict::StaysClosed,
                at,
                expires_at: None,
                event: event.clone(),
                recorded: true,
            });
        }
    }

    /// Calls that nobody knows have ended. In the best case, they succeeded.
    fn unknown_calls_end(&mut self, at: ClusterTime) {
        if self.certain.state() == StateName::Closed {
            self.certain.success(at);
        }
    }

    /// Collects the new openings of both circuits. `cause` is the recorded event that opened them.
    fn collect(&mut self, cause: Option<&v1::Event>) {
        let opening = |event: Event, verdict| Opening {
            verdict,
            at: event.time,
            expires_at: event.expires_at,
            event: cause.map_or_else(|| (&event).into(), Clone::clone),
            recorded: false,
        };
        let certain = self.certain.take_openings();
        let possible = self.possible.take_openings();
        let opens = !certain.is_empty() || self.certain.state() == StateName::Open;
        let certain = certain.into_iter().map(|event| opening(event, Verdict::Opens));
        self.found.extend(certain);
        if !opens {
            // That it opens again after a probe follows from the first time.
            let by_rule = possible
                .into_iter()
                .filter(|event| event.cause == Cause::Threshold);
            self.found
                .extend(by_rule.map(|event| opening(event, Verdict::MayOpen)));
        }
    }

    fn finish(mut self, from: ClusterTime) -> Vec<Opening> {
        let is_near = |a: ClusterTime, b: ClusterTime| a.max(b) <= a.min(b).plus_ms(SAME_MS);
        self.found.sort_by_key(|opening| opening.at);
        let certain: Vec<ClusterTime> = self
            .found
            .iter()
            .filter(|opening| opening.verdict == Verdict::Opens)
            .map(|opening| opening.at)
            .collect();
        self.found.retain(|opening| {
            let is_certain = || certain.iter().any(|at| is_near(*at, opening.at));
            opening.at >= from && (opening.verdict != Verdict::MayOpen || !is_certain())
        });
        self.found.truncate(MAX_OPENINGS);
        for opening in &mut self.found {
            let mut recorded = self.recorded_openings.iter();
            opening.recorded |= recorded.any(|at| is_near(*at, opening.at));
        }
        self.found
    }
}

/// The calls that a window has at least, if all failures come together.
fn fewest_calls(sample: &Sample, policy: &EffectivePolicy) -> Sample {
    let is_spread = match policy.window {
        Window::Ms(window) => window < MINUTE_MS,
        Window::Calls(calls) => u64::from(calls) < sample.calls.saturating_mul(10),
    };
    let counted = sample.failures.saturating_add(sample.slow);
    if !is_spread || counted == 0 {
        return *sample;
    }
    Sample {
        calls: counted.max(u64::from(policy.minimum_calls).min(sample.calls)),
        ..*sample
    }
}

/// The state after an event that is a transition. With a mode, that underneath.
fn transition(event: &v1::Event) -> Option<StateName> {
    use v1::EventType as Type;
    match event.r#type() {
        Type::CircuitOpened | Type::ShadowOpened => Some(StateName::Open),
        Type::CircuitHalfOpened | Type::ShadowHalfOpened => Some(StateName::HalfOpen),
        Type::CircuitClosed | Type::CircuitReset | Type::ShadowClosed | Type::ShadowReset => {
            Some(StateName::Closed)
        }
        _ => None,
    }
}

/// The state by the policy when the timeline begins.
fn recorded_at_start(timeline: &Timeline) -> StateName {
    let first = timeline.events.iter().find(|event| transition(event).is_some());
    let before = first.map(|event| match &event.shadow {
        Some(shadow) => shadow.previous_state(),
        None => event.previous_state(),
    });
    match before {
        Some(v1::State::Open) => StateName::Open,
        Some(v1::State::HalfOpen) => StateName::HalfOpen,
        Some(_) => StateName::Closed,
        None => {
            let mut outcomes = timeline.minutes.iter().flat_map(|(_, minute)| &minute.outcomes);
            outcomes.next().map_or(StateName::Closed, |first| first.state)
        }
    }
}

/// Whether outcomes come before an event. Each transition begins another generation. Times alone do
/// not decide, because those of outcomes are rounded.
fn is_before(minute: u32, outcomes: &Outcomes, event: &v1::Event) -> bool {
    if event.name.is_none() {
        return outcomes.last_at(minute) <= time_of(event);
    }
    match outcomes.generation.cmp(&event.generation) {
        std::cmp::Ordering::Less => true,
        std::cmp::Ordering::Greater => false,
        std::cmp::Ordering::Equal => {
            let begins_generation = match &event.shadow {
                Some(shadow) => shadow.previous_state != shadow.new_state,
                None => event.previous_state != event.new_state,
            } && transition(event).is_some();
            !begins_generation && outcomes.last_at(minute) <= time_of(event)
        }
    }
}

fn time_of(event: &v1::Event) -> ClusterTime {
    event.time.as_ref().map(convert::cluster_time).unwrap_or_default()
}

fn first_time(timeline: &Timeline) -> Option<ClusterTime> {
    let of_outcomes = timeline
        .minutes
        .first()
        .map(|(minute, _)| crate::time::start_of(*minute));
    let of_events = timeline.events.first().map(time_of);
    of_outcomes.into_iter().chain(of_events).min()
}

impl TriedCircuit {
    /// One successful call, which ends a run of failures. Many, which lower every rate.
    fn success(&mut self, at: ClusterTime) {
        let summary = Summary {
            successes: MANY,
            leading_successes: MANY,
            ..Summary::default()
        };
        self.report(at, summary, ReportDetails::default());
    }

    /// So many failures that every rule holds that can hold.
    fn fail_as_often_as_possible(&mut self, at: ClusterTime, policy: &EffectivePolicy) {
        let classes = policy.classes.iter();
        let limited = classes.filter(|(_, rule)| matches!(rule, ClassRule::MaxAttempts(_)));
        let classes = limited.map(|(class, _)| vec![(class.clone(), MANY)]);
        let failures = Summary {
            failures: MANY,
            leading_failures: MANY,
            longest_failures: MANY,
            trailing_failures: MANY,
            slow: if policy.slow_call_duration_ms > 0 { MANY } else { 0 },
            ..Summary::default()
        };
        for classes in std::iter::once(Vec::new()).chain(classes) {
            if self.state() == StateName::Open {
                return;
            }
            let details = ReportDetails {
                sample: None,
                classes,
                retry_after_ms: policy.honor_retry_after.then_some(MINUTE_MS),
                order: Default::default(),
                results: None,
            };
            // Rates wait until all clients can have reported.
            self.report(at, failures, details.clone());
            if self.state() != StateName::Open && has_window_rules(policy) {
                self.report(at.plus_ms(1000), failures, details);
            }
        }
    }
}
