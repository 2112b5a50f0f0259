//! One circuit: its states, and the transitions between them.
//!
//! ```text
//!              a rule of the policy holds, open_circuit
//!            ┌──────────────────────────────────────────────┐
//!            │                                              ▼
//!        ┌────────┐                                     ┌────────┐
//!        │ closed │                                     │  open  │◄──┐
//!        └────────┘                                     └────────┘   │ half_open_failures
//!            ▲                                              │        │ probes fail,
//!            │ half_open_successes probes succeed,          │ expiry │ half_open_timeout,
//!            │ close_circuit, reset_circuit                 ▼        │ open_circuit
//!            │                                        ┌───────────┐  │
//!            └────────────────────────────────────────│ half_open │──┘
//!                                                     └───────────┘
//! ```
//!
//! The functions here change the circuit and return [`Transition`]s, from which the machine creates
//! events. Each transition raises the generation. So a report of a call that was admitted before a
//! transition is recognised as late.
//!
//! [`counting`] counts outcomes, and [`rules`] applies the rules beyond `max_attempts`.
//! [`fleet`] lets the controller judge the circuit of a fleet.

pub mod circuit_counts;
pub(crate) mod controls;
mod counting;
pub(crate) mod fleet;
mod incidents;
mod layers;
pub(crate) mod level_8;
mod meanings;
mod policy_changes;
pub(crate) mod policy_source;
pub(crate) mod probe_rules;
pub mod rule_definitions;
mod rule_input;
pub(crate) mod rules;
mod shown;
mod window_rules;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use crate::status::state::StateName;

pub(crate) use self::counting::ReportEffect;
pub(crate) use self::rule_input::Reporter;
use self::rules::jitter::{Draw, lengthened};
use self::rules::rule_set::RuleSet;
use self::rules::rule_state::{Ramp, RuleState};
pub(crate) use self::rules::{MetRule, RuleEffect};
use crate::circuit::controls::Controls;
use crate::circuit::policy_source::PolicySource;
use crate::command::query::WindowFigures;
use crate::event::{Cause, EventKind};
use crate::feature_level::FeatureLevel;
use crate::policy::{EffectivePolicy, Expiry, Policy};
use crate::report::Totals;
use crate::types::ids::{CircuitName, PermitId};
use crate::types::shared_metadata::SharedMetadata;
use crate::types::time::{ClusterTime, OptionalTime};

/// The state of a circuit, with the data of the state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum State {
    Closed,
    Open {
        opened_at: ClusterTime,
        /// When the circuit half-opens. `None`: only a manual command ends the open period.
        expires_at: Option<ClusterTime>,
        reason: Option<Arc<str>>,
        /// Whether `expires_at` changes with the policy. False if the command that opened the
        /// circuit specified the expiry.
        #[serde(with = "crate::feature_level::since_2")]
        follows_policy: bool,
        /// The random part of the open period: see [`Draw::fraction`].
        #[serde(with = "crate::feature_level::since_3")]
        jitter: u32,
        #[serde(with = "crate::feature_level::since_7")]
        opened_by: OpenedBy,
    },
    HalfOpen {
        /// When the circuit opened.
        opened_at: ClusterTime,
        reason: Option<Arc<str>>,
        successes: u32,
        /// Boxed, because it would enlarge every circuit, and few circuits are half-open.
        probes: Box<Probes>,
    },
}

/// What began an open period. It decides what may change the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum OpenedBy {
    /// The circuit opened below feature level 7. It may have been an operator.
    #[default]
    Unknown,
    /// A rule, a probe or a deadline.
    Policy,
    /// A failure that said when to try again.
    RetryAfter,
    /// A manual command.
    Operator,
    /// A manual command, after which a service has registered a shorter expiry. The period follows
    /// the policy again when an operator changes the expiry of the circuit.
    OperatorBeforeUpdate,
}

/// The probes of a half-open circuit, apart from the successful ones.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Probes {
    /// Permits in use, and when each expires.
    pub(crate) permits: BTreeMap<PermitId, ClusterTime>,
    /// The number of failed probes.
    #[serde(with = "crate::feature_level::since_3")]
    pub(crate) failures: u32,
    /// When `half_open_timeout` ends the state.
    #[serde(with = "crate::feature_level::since_3")]
    pub(crate) end_at: Option<ClusterTime>,
    /// Expired permits whose probes are not reported yet, and when each expired. The oldest is
    /// first.
    #[serde(with = "crate::feature_level::since_9")]
    pub(crate) overdue: Vec<(PermitId, ClusterTime)>,
    /// Permits whose clients have stopped waiting for them. The oldest is first.
    #[serde(with = "crate::feature_level::since_9")]
    pub(crate) returned: VecDeque<PermitId>,
    /// An offline probe counts if it began at this time or later: the end of the open period, or of
    /// a later failure. `None`: the state began below feature level 11.
    #[serde(with = "crate::feature_level::since_11")]
    pub(crate) offline_from: Option<ClusterTime>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Circuit {
    pub(crate) name: CircuitName,
    pub(crate) state: State,
    pub(crate) generation: u64,
    pub(crate) failure_count: u32,
    pub(crate) openings_in_a_row: u32,
    /// The options that are set on the circuit itself, and its profile. `None` if there are none.
    #[serde(with = "crate::circuit::policy_source::as_overrides")]
    pub(crate) policy_source: Option<Arc<PolicySource>>,
    pub(crate) metadata: SharedMetadata,
    pub(crate) totals: Totals,
    pub(crate) last_success_at: OptionalTime,
    pub(crate) last_failure_at: OptionalTime,
    pub(crate) last_reason: Option<Arc<str>>,
    pub(crate) registered_at: ClusterTime,
    pub(crate) changed_at: ClusterTime,
    /// The time of the last registration, report, configuration or manual command. From feature
    /// level 11 on, also of a request for a permit.
    pub(crate) active_at: ClusterTime,
    /// The revision of the circuit's last event.
    pub(crate) revision: u64,
    /// `None` if there is nothing to remember.
    #[serde(with = "crate::feature_level::since_3")]
    pub(crate) rule_state: Option<Box<RuleState>>,
    /// `None` if nothing is set.
    #[serde(with = "crate::feature_level::since_4")]
    pub(crate) controls: Option<Box<Controls>>,
}

/// What the effect of an outcome or a command depends on, besides the circuit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules<'a> {
    pub(crate) policy: &'a EffectivePolicy,
    pub(crate) rule_set: RuleSet,
    /// Whether no layer sets `expiry`, `initial_expiry` or the strategy. The controller can then
    /// choose the open periods.
    pub(crate) has_built_in_expiry: bool,
    /// Whether client errors do not count for `max_attempts`: the policy is adaptive, and no layer
    /// sets that option.
    pub(crate) spares_wrong_requests: bool,
    pub(crate) level: FeatureLevel,
    pub(crate) now: ClusterTime,
    pub(crate) draw: Draw,
    /// Whether `adaptive` decides in place of `max_attempts`. The circuit sets it.
    pub(crate) adapts: bool,
}

/// A change of a circuit's state, or only of its generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Transition {
    pub(crate) kind: EventKind,
    pub(crate) cause: Cause,
    pub(crate) previous: StateName,
    pub(crate) failure_count: u32,
    pub(crate) generation: u64,
    pub(crate) expires_at: Option<ClusterTime>,
    pub(crate) openings_in_a_row: u32,
    /// The end of the ramp that begins with the transition.
    pub(crate) ramp_ends_at: OptionalTime,
}

impl Circuit {
    pub(crate) fn state_name(&self) -> StateName {
        match self.state {
            State::Closed => StateName::Closed,
            State::Open { .. } => StateName::Open,
            State::HalfOpen { .. } => StateName::HalfOpen,
        }
    }

    /// The options that are set on the circuit itself. `None` if there are none.
    pub(crate) fn overrides(&self) -> Option<&Policy> {
        self.policy_source.as_ref().map(|source| &source.overrides)
    }

    /// The length of the longest current run of failures: of all failures, or of a class.
    pub(crate) fn longest_run(&self) -> u32 {
        let of_classes = self.rule_state.as_ref().map(|state| state.longest_class_run());
        of_classes.map_or(self.failure_count, |run| run.max(self.failure_count))
    }

    /// Whether a rule of its policy still counts failures of the closed circuit.
    pub(crate) fn has_failures(&self, policy: &EffectivePolicy, now: ClusterTime) -> bool {
        self.longest_run() > 0 || self.window_figures(policy, now).has_failures()
    }

    /// False: no rule of any policy counts failures. Most circuits can be examined without their
    /// policy.
    pub(crate) fn may_have_failures(&self, now: ClusterTime) -> bool {
        let state = self.rule_state.as_ref();
        let figures = state.and_then(|state| state.figures_at(now));
        self.longest_run() > 0 || figures.is_some_and(|figures| figures.has_failures())
    }

    fn window_figures(&self, policy: &EffectivePolicy, now: ClusterTime) -> WindowFigures {
        let state = self.rule_state.as_ref();
        state
            .and_then(|state| state.figures_of(policy, now))
            .unwrap_or_default()
    }

    /// Reads a part of each piece of memory that a report will read or write, so that the processor
    /// loads it into its caches. The returned value has no meaning.
    pub(crate) fn prefetch(&self) -> u64 {
        let overrides = self.overrides().map_or(0, |overrides| {
            u64::from(overrides.max_attempts.unwrap_or(0))
                ^ overrides.probe_timeout_ms.unwrap_or(0)
                ^ overrides.max_expiry_ms.unwrap_or(0)
        });
        [
            overrides,
            u64::from(matches!(self.state, State::Closed)),
            self.name.identifier.len() as u64,
            self.generation,
            u64::from(self.failure_count),
            self.totals.failures,
            self.last_failure_at.get().map_or(0, |at| at.as_micros()),
            self.revision,
            u64::from(self.metadata.is_empty()),
            self.policy_revision(),
        ]
        .into_iter()
        .fold(0, u64::wrapping_add)
    }

    /// Opens the circuit, for as long as `expiry` or else the policy says.
    pub(crate) fn open(
        &mut self,
        expiry: Option<Expiry>,
        reason: Option<Arc<str>>,
        cause: Cause,
        rules: Rules<'_>,
    ) -> Transition {
        let Rules {
            policy, level, now, ..
        } = rules;
        let previous = self.state_name();
        let ramp = self.rule_state.as_ref().and_then(|state| state.ramp_at(now));
        let before = ramp.map_or(0, |ramp| ramp.openings_before);
        self.openings_in_a_row = match previous {
            // Restarts the current open period.
            StateName::Open => self.openings_in_a_row.max(1),
            StateName::Closed | StateName::HalfOpen => self.openings_in_a_row.max(before).saturating_add(1),
        };
        let jitter = if !level.has_jitter() {
            0
        } else {
            rules.draw.fraction()
        };
        let short_ms = self.next_short_period(rules.has_built_in_expiry && cause != Cause::Manual);
        let duration_ms = match expiry {
            Some(Expiry::Ms(ms)) => Some(ms),
            Some(Expiry::Never) => None,
            None => match short_ms {
                Some(ms) => Some(lengthened(ms, policy.expiry_jitter, jitter)),
                None => self.period_ms(policy, jitter),
            },
        };
        let expires_at = duration_ms.map(|ms| now.plus_ms(ms));
        self.enter(
            State::Open {
                opened_at: now,
                expires_at,
                reason,
                follows_policy: expiry.is_none() && level.openings_follow_policy(),
                jitter,
                opened_by: match cause {
                    _ if !level.remembers_controls() => OpenedBy::Unknown,
                    Cause::Manual => OpenedBy::Operator,
                    _ if expiry.is_some() => OpenedBy::RetryAfter,
                    _ => OpenedBy::Policy,
                },
            },
            now,
        );
        self.transition(EventKind::CircuitOpened, cause, previous, expires_at)
    }

    /// The length of the current open period by this policy, in milliseconds. `None`: only a manual
    /// command ends it.
    fn period_ms(&self, policy: &EffectivePolicy, jitter: u32) -> Option<u64> {
        let ms = policy.opening_ms(self.openings_in_a_row)?;
        Some(lengthened(ms, policy.expiry_jitter, jitter))
    }

    /// When an open circuit half-opens. `None`: it is not open, or only a manual command ends the
    /// open period.
    pub(crate) fn expires_at(&self) -> Option<ClusterTime> {
        match self.state {
            State::Open { expires_at, .. } => expires_at,
            _ => None,
        }
    }

    /// When `half_open_timeout` ends the half-open state.
    pub(crate) fn half_open_end(&self) -> Option<ClusterTime> {
        match &self.state {
            State::HalfOpen { probes, .. } => probes.end_at,
            _ => None,
        }
    }

    /// Why the half-open circuit had opened.
    pub(crate) fn half_open_reason(&self) -> Option<Arc<str>> {
        match &self.state {
            State::HalfOpen { reason, .. } => reason.clone(),
            _ => None,
        }
    }

    /// Changes when a half-open circuit ends this state.
    pub(crate) fn set_half_open_end(&mut self, end_at: Option<ClusterTime>) {
        if let State::HalfOpen { probes, .. } = &mut self.state {
            probes.end_at = end_at;
        }
    }

    /// Ends the half-open state if it has lasted for `half_open_timeout`.
    pub(crate) fn end_half_open(&mut self, rules: Rules<'_>) -> Option<Transition> {
        let State::HalfOpen { probes, reason, .. } = &self.state else {
            return None;
        };
        if probes.end_at.is_none_or(|end_at| end_at > rules.now) {
            return None;
        }
        let reason = reason.clone();
        Some(if rules.policy.half_open_timeout_to == StateName::Closed {
            self.close(Cause::Expiry, rules)
        } else {
            self.open(None, reason, Cause::Expiry, rules)
        })
    }

    /// Half-opens the circuit if its open period has ended.
    pub(crate) fn half_open(&mut self, rules: Rules<'_>) -> Option<Transition> {
        let State::Open {
            opened_at,
            expires_at: Some(expires_at),
            reason,
            ..
        } = &self.state
        else {
            return None;
        };
        if *expires_at > rules.now {
            return None;
        }
        let state = State::HalfOpen {
            opened_at: *opened_at,
            reason: reason.clone(),
            successes: 0,
            probes: Box::new(Probes {
                end_at: half_open_end(rules.policy, rules.now),
                offline_from: rules.level.counts_offline_probes().then_some(*expires_at),
                ..Probes::default()
            }),
        };
        self.enter(state, rules.now);
        Some(self.transition(EventKind::CircuitHalfOpened, Cause::Expiry, StateName::Open, None))
    }

    /// Closes the circuit after successful probes, or after `half_open_timeout`.
    fn close(&mut self, cause: Cause, rules: Rules<'_>) -> Transition {
        let previous = self.state_name();
        let openings = self.openings_in_a_row;
        self.failure_count = 0;
        self.openings_in_a_row = 0;
        self.enter(State::Closed, rules.now);
        let ramp_ms = rules.policy.ramp_duration_ms;
        let ramp = (ramp_ms > 0).then(|| Ramp {
            ends_at: rules.now.plus_ms(ramp_ms),
            openings_before: openings,
            has_timer: rules.level.records_all_conditions(),
        });
        if let Some(ramp) = ramp {
            self.rule_state.get_or_insert_default().ramp = Some(Box::new(ramp));
        }
        Transition {
            ramp_ends_at: ramp.map_or(OptionalTime::NONE, |ramp| ramp.ends_at.into()),
            ..self.transition(EventKind::CircuitClosed, cause, previous, None)
        }
    }

    /// Closes the circuit on request. Keeps the failure count.
    pub(crate) fn close_manually(&mut self, now: ClusterTime) -> Transition {
        let previous = self.state_name();
        self.openings_in_a_row = 0;
        if previous != StateName::Closed || self.shedding().is_some() {
            self.close_for_all(now);
        } else {
            self.change_rule_state(|state| state.ramp = None);
            if let Some(fleet) = self.fleet_mut() {
                fleet.end_wait();
            }
        }
        self.transition(EventKind::CircuitClosed, Cause::Manual, previous, None)
    }

    /// Whether a manual close has no effect.
    pub(crate) fn is_closed_without_ramp(&self, now: ClusterTime) -> bool {
        self.state == State::Closed && !self.has_ramp(now) && self.shedding().is_none()
    }

    /// Whether a reset has no effect.
    pub(crate) fn is_fresh(&self, policy: &EffectivePolicy, now: ClusterTime) -> bool {
        self.is_closed_without_ramp(now)
            && self.longest_run() == 0
            && self.openings_in_a_row == 0
            && !self.has_suspensions(now)
            && self.window_figures(policy, now) == WindowFigures::default()
    }

    /// Closes the circuit on request, and resets its failure count.
    pub(crate) fn reset(&mut self, rules: Rules<'_>) -> Transition {
        let Rules { policy, now, .. } = rules;
        let previous = self.state_name();
        let is_fresh = self.is_fresh(policy, now);
        self.failure_count = 0;
        self.openings_in_a_row = 0;
        if !is_fresh {
            self.close_for_all(now);
        }
        self.transition(EventKind::CircuitReset, Cause::Manual, previous, None)
    }

    /// A manual command also ends the suspensions.
    fn close_for_all(&mut self, now: ClusterTime) {
        self.enter(State::Closed, now);
        if let Some(fleet) = self.fleet_mut() {
            fleet.end_suspensions();
        }
    }

    fn enter(&mut self, state: State, now: ClusterTime) {
        if std::mem::discriminant(&state) != std::mem::discriminant(&self.state) {
            self.changed_at = now;
        }
        self.end_fleet_state(state == State::Closed, now);
        self.state = state;
        self.generation += 1;
        self.change_rule_state(RuleState::on_transition);
    }

    /// Changes the rule state if there is one, and frees its memory if nothing is left.
    pub(crate) fn change_rule_state(&mut self, change: impl FnOnce(&mut RuleState)) {
        if let Some(state) = &mut self.rule_state {
            change(state);
            if state.is_empty() {
                self.rule_state = None;
            }
        }
    }

    fn transition(
        &self,
        kind: EventKind,
        cause: Cause,
        previous: StateName,
        expires_at: Option<ClusterTime>,
    ) -> Transition {
        Transition {
            kind,
            cause,
            previous,
            failure_count: self.longest_run(),
            generation: self.generation,
            expires_at,
            openings_in_a_row: self.openings_in_a_row,
            ramp_ends_at: OptionalTime::NONE,
        }
    }
}

/// When the policy ends a half-open state that began at this time. `None`: never.
fn half_open_end(policy: &EffectivePolicy, began_at: ClusterTime) -> Option<ClusterTime> {
    let ms = policy.half_open_timeout_ms;
    (ms > 0).then(|| began_at.plus_ms(ms))
}

/// A closed circuit without policy overrides.
#[cfg(test)]
pub(crate) fn sample(failure_count: u32) -> Circuit {
    let at = ClusterTime::from_micros;
    Circuit {
        name: CircuitName::new(None, "payments").expect("a name"),
        state: State::Closed,
        generation: 1,
        failure_count,
        openings_in_a_row: 3,
        policy_source: None,
        metadata: SharedMetadata::default(),
        totals: Totals::default(),
        last_success_at: OptionalTime::NONE,
        last_failure_at: OptionalTime::NONE,
        last_reason: None,
        registered_at: at(4),
        changed_at: at(5),
        active_at: at(6),
        revision: 7,
        rule_state: None,
        controls: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With the 16 bytes of an `Arc`. The allocator's next size after 256 bytes is 320.
    #[test]
    fn a_circuit_fits_in_256_bytes() {
        assert!(size_of::<Circuit>() <= 240, "{} bytes", size_of::<Circuit>());
    }
}
