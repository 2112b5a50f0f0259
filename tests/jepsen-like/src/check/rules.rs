//! Checks what events say about the rules of a policy: a circuit opens only by a rule that its
//! policy has, and whose threshold was reached. Ramps and half-open states are as long as the
//! policy says.
//!
//! `linear` checks the figures themselves, and that no rule was overlooked.

use brama_proto::v1::{Cause, Event, EventType, RuleKind, State};

use super::levels::{FeatureLevel, Levels};
use super::policies::{Policies, PolicyPart};
use super::{Evidence, show};
use crate::circuits::CircuitIndex;
use crate::findings::Findings;
use crate::rules::{AddedRules, Class, ClassRule, Rules, Window};
use crate::time::{Micros, of_timestamp};

pub(super) fn check(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
    let levels = Levels::of(evidence);
    let policies = Policies::of(evidence);
    let (mut decided, mut ended) = (0, 0);
    for (circuit, events) in evidence.by_circuit() {
        let mut half_open_at = 0;
        for event in events.into_iter().map(|seen| &*seen.event) {
            let check = Check {
                policies: &policies,
                circuit,
                event,
            };
            match (event.r#type(), event.cause()) {
                (EventType::CircuitOpened | EventType::ReporterSuspect, Cause::Threshold)
                    if levels.at(event.revision) >= FeatureLevel::Third =>
                {
                    decided += 1;
                    check.rule(&mut findings);
                }
                (EventType::CircuitHalfOpened, _) => half_open_at = time(event),
                (EventType::CircuitOpened | EventType::CircuitClosed, Cause::Expiry) => {
                    ended += 1;
                    check.half_open(half_open_at, &mut findings);
                }
                _ => {}
            }
            if event.r#type() == EventType::CircuitClosed {
                check.ramp(&mut findings);
            }
        }
    }
    findings.checked(
        "G9",
        format!("{decided} openings by a rule that holds, and {ended} half-open states that ended on time"),
    );
    findings
}

/// An event of a circuit, with the policies that the circuit can have.
struct Check<'a> {
    policies: &'a Policies,
    circuit: CircuitIndex,
    event: &'a Event,
}

impl Check<'_> {
    /// Checks that `holds` for one of the possible policies.
    fn require(&self, part: PolicyPart, holds: impl Fn(&Rules) -> bool, what: &str, findings: &mut Findings) {
        match self.policies.at(self.circuit, self.event.revision, part) {
            Some(rules) => findings.require(rules.iter().any(holds), "G9", || {
                format!("{}: {what}, which no possible policy allows", show(self.event))
            }),
            None => findings.inconclusive(format!(
                "cannot determine the policy of the circuit at {}",
                show(self.event)
            )),
        }
    }

    fn rule(&self, findings: &mut Findings) {
        let event = self.event;
        let Some(rule) = &event.rule else {
            findings.broken("G9", format!("{} names no rule", show(event)));
            return;
        };
        let kind = rule.kind();
        let holds = |rules: &Rules| {
            let added = &rules.added;
            let threshold = match kind {
                RuleKind::ClassMaxAttempts => class_threshold(added, rule.class.as_deref()),
                RuleKind::MaxAttempts => Some(rules.max_attempts.into()),
                RuleKind::FailureCount => Some(added.failure_count.into()),
                RuleKind::FailureRate => Some(f64::from(added.failure_rate) / 1000.0),
                RuleKind::SlowCallRate => Some(f64::from(added.slow_call_rate) / 1000.0),
                // `timing` checks the time. It can be more than the policy allows.
                RuleKind::RetryAfter => added.honor_retry_after.then_some(rule.threshold),
                _ => None,
            };
            let is_rate = matches!(kind, RuleKind::FailureRate | RuleKind::SlowCallRate);
            let enough = event.reporters >= added.min_reporters || added.min_reporters == 1;
            threshold == Some(rule.threshold)
                && (rule.figure >= rule.threshold || kind == RuleKind::RetryAfter)
                && (!is_rate || rule.calls >= minimum_calls(added))
                && enough == (event.r#type() == EventType::CircuitOpened)
        };
        let what = format!("{rule:?} holds for {} reporters", event.reporters);
        self.require(PolicyPart::Rule(kind), holds, &what, findings);
    }

    /// The half-open state began at this cluster time, and ends with the event.
    fn half_open(&self, since: Micros, findings: &mut Findings) {
        let lasted = time(self.event).saturating_sub(since);
        let closes = self.event.new_state() == State::Closed;
        let holds = |rules: &Rules| {
            let limit = rules.added.half_open_timeout_ms * 1000;
            limit > 0 && lasted >= limit && closes == rules.added.half_open_timeout_closes
        };
        let what = format!("it was half-open for {lasted} us");
        self.require(PolicyPart::HalfOpen, holds, &what, findings);
    }

    fn ramp(&self, findings: &mut Findings) {
        let ends_at = self.event.ramp_ends_at.as_ref().map(of_timestamp);
        let lasts = ends_at.map_or(0, |ends_at| ends_at.saturating_sub(time(self.event)));
        let by_hand = self.event.cause() == Cause::Manual;
        let holds = |rules: &Rules| lasts == if by_hand { 0 } else { rules.added.ramp_ms * 1000 };
        let what = format!("its ramp lasts {lasts} us");
        self.require(PolicyPart::Ramp, holds, &what, findings);
    }
}

/// The number of failures of a class that opens the circuit.
fn class_threshold(rules: &AddedRules, class: Option<&str>) -> Option<f64> {
    let class = Class::ALL.into_iter().find(|known| Some(known.name()) == class)?;
    match rules.classes.get(class)? {
        ClassRule::MaxAttempts(max) => Some(max.into()),
        ClassRule::Ignored => None,
    }
}

fn minimum_calls(rules: &AddedRules) -> u64 {
    let calls = match rules.window {
        Window::Ms(_) => rules.minimum_calls,
        Window::Calls(calls) => rules.minimum_calls.min(calls),
    };
    calls.into()
}

fn time(event: &Event) -> Micros {
    event.time.as_ref().map_or(0, of_timestamp)
}

#[cfg(test)]
mod tests {
    use brama_proto::v1::DecidingRule;

    use super::*;
    use crate::check::samples::{Sample, at, half_opened, opened_by_hand};
    use crate::history::Action;
    use crate::rules::{AddedOptions, ClassRules};

    /// Checks these events of a circuit with these options.
    fn broken(options: AddedOptions, events: impl IntoIterator<Item = Event>) -> usize {
        let mut sample = Sample::new(1);
        sample.register(0);
        if let Action::Register { policy, .. } = &mut sample.last_op().action {
            policy.added = options.if_any();
        }
        events.into_iter().for_each(|event| sample.event(event));
        check(&sample.evidence()).count("G9")
    }

    fn opened_by(kind: RuleKind, figure: f64, threshold: f64, calls: u64) -> Event {
        Event {
            cause: Cause::Threshold.into(),
            reason: None,
            rule: Some(DecidingRule {
                kind: kind.into(),
                class: None,
                figure,
                threshold,
                calls,
            }),
            ..opened_by_hand("", 0, 1000)
        }
    }

    #[test]
    fn a_rule_must_be_in_the_policy_and_hold() {
        let rate = AddedOptions {
            failure_rate: Some(500),
            minimum_calls: Some(10),
            ..AddedOptions::default()
        };
        let opened = |figure, threshold, calls| {
            broken(rate, [opened_by(RuleKind::FailureRate, figure, threshold, calls)])
        };
        assert_eq!(opened(0.5, 0.5, 10), 0);
        assert_eq!(opened(0.4, 0.5, 10), 1, "below the threshold");
        assert_eq!(opened(0.5, 0.4, 10), 1, "another threshold");
        assert_eq!(opened(0.5, 0.5, 9), 1, "too few calls");
        let none = AddedOptions::default();
        let event = || opened_by(RuleKind::FailureRate, 0.5, 0.5, 10);
        assert_eq!(broken(none, [event()]), 1, "the policy has no such rule");
        let nameless = Event {
            rule: None,
            ..event()
        };
        assert_eq!(broken(rate, [nameless]), 1);
    }

    #[test]
    fn a_rule_of_a_class_has_the_threshold_of_the_class() {
        let classes = ClassRules::default().with(Class::Timeout, ClassRule::MaxAttempts(2));
        let options = AddedOptions {
            classes: Some(classes),
            ..AddedOptions::default()
        };
        let opened = |class: &str| {
            let mut event = opened_by(RuleKind::ClassMaxAttempts, 2.0, 2.0, 0);
            if let Some(rule) = &mut event.rule {
                rule.class = Some(class.to_owned());
            }
            broken(options, [event])
        };
        assert_eq!((opened("timeout"), opened("404")), (0, 1));
    }

    #[test]
    fn too_few_reporters_make_a_suspicion_and_no_opening() {
        let options = AddedOptions {
            min_reporters: Some(2),
            ..AddedOptions::default()
        };
        let found = |kind: EventType, reporters| {
            let event = Event {
                r#type: kind.into(),
                reporters,
                ..opened_by(RuleKind::MaxAttempts, 5.0, 5.0, 0)
            };
            broken(options, [event])
        };
        assert_eq!(found(EventType::CircuitOpened, 2), 0);
        assert_eq!(found(EventType::CircuitOpened, 1), 1);
        assert_eq!(found(EventType::ReporterSuspect, 1), 0);
        assert_eq!(found(EventType::ReporterSuspect, 2), 1);
    }

    fn closed(cause: Cause, ms: i64, ramp_ends_at: Option<i64>) -> Event {
        Event {
            r#type: EventType::CircuitClosed.into(),
            cause: cause.into(),
            previous_state: State::HalfOpen.into(),
            new_state: State::Closed.into(),
            ramp_ends_at: ramp_ends_at.and_then(|ms| at(ms).time),
            ..at(ms)
        }
    }

    #[test]
    fn a_ramp_is_as_long_as_the_policy_says() {
        let options = AddedOptions {
            ramp_ms: Some(300),
            ..AddedOptions::default()
        };
        let found = |cause, ends_at| broken(options, [closed(cause, 1000, ends_at)]);
        assert_eq!(found(Cause::Probe, Some(1300)), 0);
        assert_eq!(found(Cause::Probe, Some(1299)), 1);
        assert_eq!(found(Cause::Probe, None), 1);
        assert_eq!(found(Cause::Manual, None), 0);
    }

    #[test]
    fn a_half_open_state_ends_when_the_policy_says() {
        let options = |closes| AddedOptions {
            half_open_timeout_ms: Some(500),
            half_open_timeout_closes: Some(closes),
            ..AddedOptions::default()
        };
        let found = |closes, ms| {
            let events = [half_opened(1000), closed(Cause::Expiry, ms, None)];
            broken(options(closes), events)
        };
        assert_eq!(found(true, 1500), 0);
        assert_eq!(found(true, 1499), 1, "early");
        assert_eq!(found(false, 1500), 1, "it must open");
        let never = [half_opened(1000), closed(Cause::Expiry, 9000, None)];
        assert_eq!(broken(AddedOptions::default(), never), 1, "without a limit");
    }
}
