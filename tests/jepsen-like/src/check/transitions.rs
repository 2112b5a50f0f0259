//! Checks that the events of a circuit are a chain of valid transitions: each begins in the state
//! in which the one before ended. Modes are left out: see `underneath`.

use brama_proto::v1::{Cause, Condition, Event, EventType, State};

use super::levels::{FeatureLevel, Levels};
use super::policies::{Policies, PolicyPart};
use super::{Evidence, checked_type, show, updates_condition};
use crate::circuits::CircuitIndex;
use crate::controls::Mode;
use crate::findings::Findings;
use crate::time::{Micros, of_timestamp};

/// The state of a circuit after an event.
struct CircuitState {
    state: State,
    generation: u64,
    openings: u32,
    ramp: Option<Ramp>,
}

/// A ramp, as the event of its closing describes it.
#[derive(Clone, Copy)]
struct Ramp {
    revision: u64,
    began_at: Micros,
    ends_at: Micros,
    /// The openings in a row before it.
    openings: u32,
}

impl Ramp {
    /// The other ends that changes of policies before `revision` can have set. They have no event.
    fn changed_ends(
        &self,
        evidence: &Evidence,
        policies: &Policies,
        circuit: CircuitIndex,
        revision: u64,
    ) -> Vec<Micros> {
        let since = evidence
            .events
            .range(self.revision..revision)
            .map(|(_, seen)| &seen.event);
        since
            .filter(|event| {
                matches!(
                    checked_type(event),
                    EventType::Configured | EventType::ProfileChanged
                )
            })
            .filter_map(|event| policies.at(circuit, event.revision + 1, PolicyPart::Ramp))
            .flatten()
            .map(|rules| self.began_at + rules.ramp_ms * 1000)
            .collect()
    }
}

pub(super) fn check(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
    let mut time = 0;
    for seen in evidence.events.values() {
        let at = seen.event.time.as_ref().map_or(0, of_timestamp);
        findings.require(at >= time, "G4", || {
            format!(
                "{}: cluster time went back by {} us",
                show(&seen.event),
                time - at
            )
        });
        time = time.max(at);
    }
    let mut transitions = 0;
    let (levels, policies) = (Levels::of(evidence), Policies::of(evidence));
    for (index, events) in evidence.by_circuit() {
        let mut circuit: Option<CircuitState> = None;
        for seen in events {
            let event = &*seen.event;
            let changed_ends = |ramp: &Ramp| match levels.at(event.revision) {
                FeatureLevel::Seventh | FeatureLevel::Ninth => {
                    ramp.changed_ends(evidence, &policies, index, event.revision)
                }
                _ => Vec::new(),
            };
            if let Some(problem) = problem(circuit.as_ref(), event, changed_ends) {
                findings.broken("G9", format!("{}: {problem}", show(event)));
            }
            transitions += u32::from(event.previous_state != event.new_state);
            circuit = Some(CircuitState {
                ramp: ramp(circuit.as_ref(), event),
                // Unspecified: the circuit is not registered.
                state: event.new_state(),
                generation: event.generation,
                openings: event.openings_in_a_row,
            });
        }
    }
    findings.checked(
        "G9",
        format!("{transitions} transitions, each from the state in which the one before ended"),
    );
    findings
}

/// The ramp after an event. Openings, manual operations and another registration end it.
fn ramp(before: Option<&CircuitState>, event: &Event) -> Option<Ramp> {
    let before = before?;
    match event.r#type() {
        EventType::CircuitClosed => {
            let ends_at = event.ramp_ends_at.as_ref().map(of_timestamp)?;
            Some(Ramp {
                revision: event.revision,
                began_at: event.time.as_ref().map_or(0, of_timestamp),
                ends_at,
                openings: before.openings,
            })
        }
        EventType::CircuitOpened | EventType::CircuitReset | EventType::Registration => None,
        // After a mode that let all calls pass, the dependency has the full load already.
        EventType::ModeChanged if ends_full_load(event) => None,
        _ => before.ramp,
    }
}

/// Whether an event ends a mode that let all calls pass.
pub(super) fn ends_full_load(event: &Event) -> bool {
    let mode = |mode| Mode::of(mode).unwrap_or_default();
    let changed = event.mode.unwrap_or_default();
    mode(changed.previous).passes_all() && mode(changed.mode) == Mode::Normal
}

/// Returns why `event` cannot follow; `None` if it can.
fn problem(
    before: Option<&CircuitState>,
    event: &Event,
    changed_ends: impl Fn(&Ramp) -> Vec<Micros>,
) -> Option<String> {
    let kind = checked_type(event);
    let (from, to) = (event.previous_state(), event.new_state());
    let is_gone = before.is_none_or(|before| before.state == State::Unspecified);
    if is_gone != (kind == EventType::Registration) {
        return Some(format!(
            "the circuit was {}registered",
            if is_gone { "not " } else { "" }
        ));
    }
    let before = before?;
    if is_gone {
        // A circuit that is registered again gets a generation that its name never had.
        return (event.generation <= before.generation || to != State::Closed)
            .then(|| format!("the name already had generation {}", before.generation));
    }
    if from != before.state {
        return Some(format!("the circuit was {}", before.state.as_str_name()));
    }
    let steps = event.generation.checked_sub(before.generation);
    let moved = from != to;
    // Opening an open circuit and resetting failures begin a new generation in the same state.
    let leaves = kind == EventType::ConnectionUnregistered;
    let may_step = moved && !leaves || matches!(kind, EventType::CircuitOpened | EventType::CircuitReset);
    if !matches!(
        (steps, moved && !leaves, may_step),
        (Some(1), _, true) | (Some(0), false, _)
    ) {
        return Some(format!("the generation was {}", before.generation));
    }
    let openings = match (kind, from) {
        (EventType::CircuitOpened, State::Open) => before.openings.max(1),
        (EventType::CircuitOpened, _) => {
            let at = event.time.as_ref().map_or(0, of_timestamp);
            before.ramp.map_or(before.openings + 1, |ramp| {
                // An opening during a ramp is the next one in a row.
                let with_end = |end| before.openings.max(if at < end { ramp.openings } else { 0 }) + 1;
                let mut changed = changed_ends(&ramp).into_iter().map(with_end);
                changed
                    .find(|openings| *openings == event.openings_in_a_row)
                    .unwrap_or(with_end(ramp.ends_at))
            })
        }
        (EventType::CircuitClosed | EventType::CircuitReset, _) => 0,
        _ => before.openings,
    };
    if event.openings_in_a_row != openings {
        return Some(format!(
            "the event says {} openings in a row, expected {openings}",
            event.openings_in_a_row
        ));
    }
    let possible = match (kind, event.cause()) {
        // Other events tell all conditions but those of a ramp, and that before a removal.
        (EventType::Configured, cause) if updates_condition(event) => match (event.condition(), cause) {
            (Condition::Limited, Cause::Request) => !moved && before.ramp.is_some(),
            (Condition::Healthy, Cause::Request | Cause::Expiry) => !moved,
            _ => false,
        },
        (EventType::CircuitOpened, Cause::Threshold) => from == State::Closed && to == State::Open,
        (EventType::CircuitOpened, Cause::Probe | Cause::Expiry) => {
            from == State::HalfOpen && to == State::Open
        }
        (EventType::CircuitOpened, Cause::Manual) => to == State::Open,
        (EventType::CircuitHalfOpened, Cause::Expiry) => from == State::Open && to == State::HalfOpen,
        (EventType::CircuitClosed, Cause::Probe | Cause::Expiry) => {
            from == State::HalfOpen && to == State::Closed
        }
        (EventType::CircuitClosed | EventType::CircuitReset, Cause::Manual) => to == State::Closed,
        (
            EventType::Success | EventType::Failure | EventType::CallsReported | EventType::Configured,
            Cause::Request,
        ) => !moved,
        (EventType::ModeChanged, Cause::Manual | Cause::Expiry) => !moved,
        (EventType::ReporterSuspect, Cause::Threshold) => !moved && to == State::Closed,
        (EventType::ExpiryChanged, Cause::Request) => !moved && to == State::Open,
        (EventType::ConnectionUnregistered, Cause::Manual) => to == State::Unspecified,
        (EventType::ProbeGranted, Cause::Request) | (EventType::ProbeExpired, Cause::Expiry) => {
            !moved && to == State::HalfOpen
        }
        _ => false,
    };
    (!possible).then(|| {
        format!(
            "this transition cannot have the cause {}",
            event.cause().as_str_name()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::samples::{Sample, at, half_opened, opened_by_hand};
    use crate::findings::Verdict;

    fn sample(events: impl IntoIterator<Item = Event>) -> Findings {
        let mut sample = Sample::new(1);
        sample.register(0);
        events.into_iter().for_each(|event| sample.event(event));
        check(&sample.evidence())
    }

    #[test]
    fn valid_transitions_are_accepted() {
        let findings = sample([opened_by_hand("a", 0, 1000), half_opened(1000)]);
        assert_eq!(findings.verdict(), Verdict::Holds);
    }

    #[test]
    fn a_skipped_state_or_generation_is_found() {
        assert_eq!(sample([half_opened(1000)]).count("G9"), 1, "it was closed");
        let skipped = Event {
            generation: 4,
            ..half_opened(1000)
        };
        assert_eq!(sample([opened_by_hand("a", 0, 1000), skipped]).count("G9"), 1);
    }

    #[test]
    fn an_opening_during_a_ramp_continues_those_before_it() {
        let openings = |ms, openings_in_a_row| {
            let closed = Event {
                r#type: EventType::CircuitClosed.into(),
                cause: Cause::Probe.into(),
                previous_state: State::HalfOpen.into(),
                new_state: State::Closed.into(),
                generation: 4,
                ramp_ends_at: at(1500).time,
                ..at(1000)
            };
            let opened = Event {
                generation: 5,
                openings_in_a_row,
                ..opened_by_hand("b", ms, 1000)
            };
            sample([opened_by_hand("a", 0, 1000), half_opened(1000), closed, opened]).count("G9")
        };
        assert_eq!((openings(1499, 2), openings(1500, 1)), (0, 0));
        assert_eq!((openings(1499, 1), openings(1500, 2)), (1, 1));
    }

    #[test]
    fn a_miscounted_opening_and_an_impossible_cause_are_found() {
        let second = Event {
            openings_in_a_row: 2,
            ..opened_by_hand("a", 0, 1000)
        };
        assert_eq!(sample([second]).count("G9"), 1);
        let causeless = Event {
            cause: Cause::Cleanup.into(),
            ..opened_by_hand("a", 0, 1000)
        };
        assert_eq!(sample([causeless]).count("G9"), 1);
    }

    #[test]
    fn a_condition_is_limited_only_by_a_ramp() {
        let found = |condition: Condition, new_state: State| {
            let updated = Event {
                r#type: EventType::ConditionUpdated.into(),
                subtype: Some("condition_updated".into()),
                cause: Cause::Request.into(),
                condition: Some(condition.into()),
                new_state: new_state.into(),
                ..gone(1)
            };
            sample([updated]).count("G9")
        };
        assert_eq!(found(Condition::Healthy, State::Closed), 0);
        assert_eq!(found(Condition::Limited, State::Closed), 1);
        assert_eq!(found(Condition::Healthy, State::Open), 1);
    }

    fn gone(generation: u64) -> Event {
        Event {
            r#type: EventType::ConnectionUnregistered.into(),
            cause: Cause::Manual.into(),
            previous_state: State::Closed.into(),
            generation,
            ..at(0)
        }
    }

    fn registered(generation: u64) -> Event {
        Event {
            r#type: EventType::Registration.into(),
            cause: Cause::Request.into(),
            new_state: State::Closed.into(),
            generation,
            ..at(0)
        }
    }

    #[test]
    fn a_new_registration_begins_with_a_new_generation() {
        assert_eq!(sample([gone(1), registered(2)]).verdict(), Verdict::Holds);
        assert_eq!(sample([gone(1), registered(7)]).verdict(), Verdict::Holds);
        assert_eq!(sample([gone(1), registered(1)]).count("G9"), 1, "used before");
        assert_eq!(sample([registered(2)]).count("G9"), 1, "it was there");
    }

    #[test]
    fn an_event_after_the_unregistration_is_found() {
        assert_eq!(sample([gone(1), opened_by_hand("a", 0, 1000)]).count("G9"), 1);
        assert_eq!(sample([gone(2)]).count("G9"), 1, "another generation");
    }

    #[test]
    fn time_that_goes_back_is_found() {
        let findings = sample([
            opened_by_hand("a", 500, 1000),
            Event {
                time: at(499).time,
                ..half_opened(0)
            },
        ]);
        assert_eq!(findings.count("G4"), 1);
    }
}
