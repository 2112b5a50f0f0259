//! Answers `brama try-policy`: when would another policy have opened a circuit?
//!
//! The history cannot always say. It lacks the order of the calls within a slice of time, and it
//! cannot know how the calls would have ended that the circuit rejected. It would not be enough to
//! try the best and the worst case, because a circuit that opens earlier also closes earlier.
//!
//! So a trial follows every state that the circuit can have, with bounds instead of exact numbers.
//! If all these states open, the answer is that the policy opens the circuit. If only some do, the
//! answer is that it may.
//!
//! ```text
//! timeline -> [recorded]: calls and commands -> [step] -> [circuit] -> [answer]
//!                                                            |
//!                                          [possibility], [rules], [window]
//! ```
//!
//! The thresholds, windows and open periods come from the core's
//! [definitions](brama_core::circuit::rule_definitions) and from the policy. This module adds only
//! the bounds, and the transitions between them. `tests/history/twins.rs` checks its verdicts
//! against a real state machine.
//!
//! Replaying a few chosen orders through the state machine would be no simpler. It also gives false
//! verdicts, and takes 2 to 15 times as long.

mod answer;
mod bounds;
mod circuit;
mod in_force;
mod possibility;
mod recorded;
mod rules;
mod step;
mod window;

use std::time::Instant;

use prost_types::Timestamp;

use brama_core::command::{Batch, Bootstrap, Command, IfExists, Register};
use brama_core::policy::{EffectivePolicy, Policy};
use brama_core::{ClusterTime, Machine, Refusal};
use brama_proto::convert;

use self::answer::Findings;
pub use self::answer::{Answer, Opening, Verdict};
use self::bounds::Bounds;
use self::circuit::TriedCircuit;
pub use self::in_force::{CurrentCircuit, policy_in_force};
use self::recorded::{Moment, Recorded};
use self::step::Step;
use crate::time::MINUTE_MS;
use crate::timeline::Timeline;

/// A policy is also tried on the time before, so that the circuit has the failures from then.
const WARM_UP_MS: u64 = 60 * MINUTE_MS;
/// How long after its deadline a timer of the tried circuit can fire.
const TIMER_DELAY_MS: u64 = 250;
/// Steps in the windows of a trial, of 64 bytes each.
const MAX_KEPT_STEPS: usize = 500_000;
/// A time that is never reached.
const NEVER: u64 = u64::MAX;

/// A policy to try.
#[derive(Clone, Debug)]
pub struct Trial<'a> {
    /// The recorded circuit.
    pub current: &'a CurrentCircuit,
    /// All options that are not built in.
    pub policy: &'a Policy,
    /// The start of the period.
    pub from: ClusterTime,
    /// The end of the period.
    pub to: ClusterTime,
    /// When the trial stops, and cuts its answer.
    pub deadline: Instant,
}

impl Trial<'_> {
    /// When the tried circuit begins, closed and without calls.
    pub fn warm_up_from(from: ClusterTime) -> ClusterTime {
        ClusterTime::from_micros(from.as_micros().saturating_sub(WARM_UP_MS * 1000))
    }

    /// Tries the policy. The timeline must reach from [`Trial::warm_up_from`] up to now: later
    /// events say whether the circuit had its current policy in the period.
    ///
    /// # Errors
    /// If the policy is invalid, or adaptive.
    pub fn run(&self, timeline: &Timeline) -> Result<Answer, Refusal> {
        self.validate()?;
        let resolved = |policy| EffectivePolicy::resolve_values(self.current.level, &[policy]);
        let (policy, current) = (resolved(self.policy), resolved(&self.current.policy));
        if policy.adaptive {
            return Err(Refusal::invalid(
                "policy.adaptive",
                "cannot be tried on past calls: it reacts to how the dependency answers the calls that it admits. \
                 Try it on live calls with the mode metrics_only, or try another policy with adaptive=false",
            ));
        }
        let has_same_periods = !self.current.level.has_controller()
            || self.policy.sets_open_periods() == self.current.policy.sets_open_periods();
        let in_force_since = if policy == current && has_same_periods {
            self.current.policy_since(timeline)
        } else {
            NEVER
        };
        let slow_limit_since = self.current.slow_limit_since(timeline);
        let end = in_force_since.min(ms(self.to) + 1);
        let findings = Findings::new(Bounds::new(ms(self.from), ms(self.to)));
        let mut circuit = TriedCircuit::new(&policy, self.current.level, findings);
        let mut moments = Recorded::new(self, timeline)
            .take_while(|moment| moment.begins() < end)
            .peekable();
        let cut_at = loop {
            let next_at = moments.peek().map_or(end, Moment::begins);
            if circuit.findings.is_full()
                || circuit.rules.kept_steps() > MAX_KEPT_STEPS
                || Instant::now() >= self.deadline
            {
                break Some(circuit.now);
            }
            if circuit.now < next_at {
                circuit.pass(next_at);
                continue;
            }
            match moments.next() {
                Some(Moment::Calls(calls)) => {
                    let slow_limit =
                        (calls.time.lo >= slow_limit_since).then_some(current.slow_call_duration_ms);
                    let mut step = Step::new(&calls, &policy, self.current.level, slow_limit);
                    step.next_at = moments.peek().map_or(end, Moment::begins);
                    step.calls_follow = matches!(moments.peek(), Some(Moment::Calls(_)));
                    circuit.report(step);
                }
                Some(Moment::Command(at, command)) => circuit.command(at, command),
                None => break None,
            }
        };
        Ok(circuit.findings.answer(&timeline.events, in_force_since, cut_at))
    }

    /// Registers the circuit in a state machine of its own, which checks what a cluster checks.
    fn validate(&self) -> Result<(), Refusal> {
        let bootstrap = Bootstrap {
            feature_level: self.current.level,
            ..Bootstrap::default()
        };
        let register = Register {
            policy: self.policy.clone(),
            if_exists: IfExists::Keep,
            ..Register::new(self.current.name.clone())
        };
        let mut machine = Machine::new();
        for command in [
            Command::Bootstrap(Box::new(bootstrap)),
            Command::Register(Box::new(register)),
        ] {
            let batch = Batch {
                time: self.from,
                random: 0,
                commands: vec![command],
            };
            machine
                .apply(1, &batch)
                .into_iter()
                .try_for_each(|answer| answer.map(drop))?;
        }
        Ok(())
    }
}

fn ms(time: ClusterTime) -> u64 {
    time.as_micros() / 1000
}

fn ms_of(time: Option<Timestamp>) -> u64 {
    time.map_or(NEVER, |time| ms(convert::cluster_time(&time)))
}
