//! Checks modes, bulk commands and profiles.

use std::collections::{BTreeMap, BTreeSet};

use brama_core::circuit::StateName;
use brama_core::command::bulk::BulkAction;
use brama_core::event::{Cause, Event, EventKind};
use brama_core::status::mode::Mode;

use super::{Period, Requested, by_reason};
use crate::circuits::{Circuits, name};
use crate::{Broken, Bulk, History, Nodes, ShownCircuit};

/// G13: a read shows the mode of a circuit, the state underneath, and the state that clients obey.
pub(super) fn reads(history: &History, circuits: &Circuits<'_>, broken: &mut Vec<Broken>) {
    for read in &history.reads {
        for (name, shown) in &read.circuits {
            let expected = circuits.at(name, read.revision);
            if expected != Some(*shown) {
                let what = format!(
                    "at revision {} ({} ms) {name} is {shown:?}, but by its events {expected:?}",
                    read.revision, read.invoked
                );
                broken.push(Broken::new("G13", what));
            }
        }
    }
}

/// A mode that a command sets.
#[derive(Clone, Copy)]
struct ModeRequest {
    mode: Mode,
    duration_ms: Option<u64>,
    invoked: u64,
}

impl ModeRequest {
    fn requested(self) -> Option<Requested> {
        Some(Requested {
            lasts_ms: self.duration_ms?,
            invoked: self.invoked,
        })
    }
}

/// The events of modes agree with the commands, and no mode ends early.
pub(super) fn modes(history: &History, nodes: &Nodes, broken: &mut Vec<Broken>) {
    let requests = mode_requests(history);
    let request = |event: &Event| requests.get(event.reason.as_deref()?).copied();
    // The modes of each circuit that can return, and last the current one.
    let mut periods: BTreeMap<&str, Vec<(Mode, Period<'_>)>> = BTreeMap::new();
    for seen in nodes.events().values() {
        let event = &*seen.event;
        let change = event.details.as_deref().and_then(|details| details.mode);
        let (Some(name), Some(change)) = (name(event), change) else {
            continue;
        };
        let periods = periods.entry(name).or_default();
        if event.cause == Cause::Manual {
            let expected = request(event).map(|request| {
                let ends_at = request.duration_ms.map(|ms| event.time.plus_ms(ms));
                (request.mode, ends_at)
            });
            if expected != Some((change.mode, change.ends_at)) {
                let what = format!("{event:?} should set {expected:?}");
                broken.push(Broken::new("G9", what));
            }
            let period = Period {
                begun: seen,
                ends_at: change.ends_at,
            };
            periods.push((change.mode, period));
        } else if let Some((_, period)) = periods.pop() {
            let requested = request(&period.begun.event).and_then(ModeRequest::requested);
            period.check_end(seen, requested, broken);
            periods.retain(|(_, period)| period.ends_at.is_none_or(|end| end > event.time));
            let expected = periods
                .last()
                .map_or((Mode::Normal, None), |(mode, period)| (*mode, period.ends_at));
            if expected != (change.mode, change.ends_at) {
                broken.push(Broken::new(
                    "G13",
                    format!("{event:?} should return to {expected:?}"),
                ));
            }
        } else {
            broken.push(Broken::new("G9", format!("the circuit had no mode: {event:?}")));
        }
    }
    events_of_modes(history, nodes, broken);
}

fn mode_requests(history: &History) -> BTreeMap<&str, ModeRequest> {
    let single = history.modes.iter().map(|command| {
        let request = ModeRequest {
            mode: command.mode,
            duration_ms: command.duration_ms,
            invoked: command.invoked,
        };
        (command.reason.as_str(), request)
    });
    let in_bulk = history.bulk.iter().filter_map(|command| {
        let BulkAction::SetMode { mode, duration_ms } = command.action else {
            return None;
        };
        let request = ModeRequest {
            mode,
            duration_ms,
            invoked: command.invoked,
        };
        Some((command.reason.as_str(), request))
    });
    single.chain(in_bulk).collect()
}

/// An acknowledged command has one event. A refused one has none.
fn events_of_modes(history: &History, nodes: &Nodes, broken: &mut Vec<Broken>) {
    let seen = by_reason(nodes, |event| event.cause == Cause::Manual);
    for command in &history.modes {
        let found = seen.get(command.reason.as_str()).map_or(0, Vec::len);
        let right = match command.done {
            // The circuit may have had no mode.
            Some(_) if command.mode == Mode::Normal => found <= 1,
            Some(_) => found == 1,
            None => found <= usize::from(!command.refused),
        };
        if !right {
            broken.push(Broken::new("G3/G9", format!("{command:?} has {found} events")));
        }
    }
}

/// G14: a bulk command changes exactly the circuits that match, and each of them once.
///
/// These are so few that one step examines all of them.
pub(super) fn bulk(history: &History, nodes: &Nodes, circuits: &Circuits<'_>, broken: &mut Vec<Broken>) {
    let seen = by_reason(nodes, |event| event.cause == Cause::Manual);
    for command in &history.bulk {
        let found = seen.get(command.reason.as_str()).map_or(&[][..], Vec::as_slice);
        let changed: BTreeSet<&str> = found.iter().filter_map(|seen| name(&seen.event)).collect();
        let is_counted = |changed: u64| changed == found.len() as u64;
        let mut right = changed.len() == found.len()
            && command
                .done
                .is_none_or(|status| status.is_done && is_counted(status.changed));
        // Without an event, the moment of the step is unknown.
        if let Some(first) = found.first() {
            let before = first.event.revision - 1;
            let changes = |name: &&str| {
                let circuit = circuits.at(name, before);
                circuit.is_some_and(|circuit| is_changed_by(circuit, command))
            };
            let names = command.circuits.iter().map(String::as_str);
            let expected: BTreeSet<&str> = names.filter(changes).collect();
            right &= changed == expected;
        }
        if !right {
            let what = format!("{command:?} changed {changed:?}, with {} events", found.len());
            broken.push(Broken::new("G14", what));
        }
    }
}

fn is_changed_by(circuit: ShownCircuit, command: &Bulk) -> bool {
    let matches = (command.states.is_empty() || command.states.contains(&circuit.state))
        && (command.modes.is_empty() || command.modes.contains(&circuit.mode));
    matches
        && match command.action {
            BulkAction::Close => circuit.underlying != StateName::Closed,
            BulkAction::SetMode { mode, .. } => mode != Mode::Normal || circuit.mode != Mode::Normal,
            _ => true,
        }
}

/// The `expiry` of the profile, by the revisions of its changes.
pub(super) struct Profile(Vec<(u64, Option<u64>)>);

impl Profile {
    /// Finds the event of each change. Each has exactly one.
    pub(super) fn of(history: &History, nodes: &Nodes, broken: &mut Vec<Broken>) -> Self {
        let is_change = |event: &Event| event.kind == EventKind::ProfileChanged;
        let events = nodes.events().iter().filter(|(_, seen)| is_change(&seen.event));
        let revisions: Vec<u64> = events.map(|(revision, _)| *revision).collect();
        let changes = &history.profile;
        let fits = |(change, found): (&crate::ProfileChange, &u64)| {
            change.revision.is_none_or(|revision| revision == *found)
        };
        if revisions.len() != changes.len() || !changes.iter().zip(&revisions).all(fits) {
            let what = format!("the profile has events at {revisions:?}, but its changes are {changes:?}");
            broken.push(Broken::new("G3/G9", what));
        }
        let expiries = changes.iter().map(|change| change.expiry_ms);
        Self(revisions.into_iter().zip(expiries).collect())
    }

    /// The `expiry` of the profile at this revision. `None`: there is no profile.
    pub(super) fn expiry_ms(&self, revision: u64) -> Option<u64> {
        let known = self.0.partition_point(|(at, _)| *at <= revision);
        self.0.get(known.checked_sub(1)?)?.1
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may panic")]
mod tests {
    use brama_core::command::bulk::BulkStatus;
    use brama_core::event::{EventDetails, ModeChange, ShadowStates};
    use brama_core::policy::Expiry;
    use brama_core::{CircuitName, ClusterTime};

    use super::*;
    use crate::judge::{Settings, judge};
    use crate::{ProfileChange, Read, SetMode};

    const SETTINGS: Settings = Settings {
        max_probes: 1,
        probe_timeout_ms: 1000,
        expiry_ms: 500,
        inheriting: "a",
    };

    /// A history with two registered circuits, `a` and `b`.
    struct Sample {
        nodes: Nodes,
        history: History,
    }

    impl Sample {
        fn new() -> Self {
            let mut sample = Self {
                nodes: Nodes::default(),
                history: History::default(),
            };
            for name in ["a", "b"] {
                sample.history.registered.push((name.into(), 0));
                sample.event(name, 0, event(EventKind::Registration, Cause::Request, ""));
            }
            sample
        }

        /// Adds an event at this time, in milliseconds of both clocks.
        fn event(&mut self, name: &str, at: u64, event: Event) {
            let revision = self.nodes.events().len() as u64 + 1;
            let event = Event {
                revision,
                time: ms(at),
                name: (!name.is_empty()).then(|| CircuitName::new(None, name).unwrap()),
                new_state: event.new_state.or(Some(StateName::Closed)),
                ..event
            };
            self.nodes.show(at, event);
        }

        fn guarantees(&self) -> Vec<&'static str> {
            let broken = judge(&self.history, &self.nodes, &SETTINGS);
            broken.iter().map(|broken| broken.guarantee).collect()
        }
    }

    fn ms(ms: u64) -> ClusterTime {
        ClusterTime::from_micros(ms * 1000)
    }

    fn event(kind: EventKind, cause: Cause, reason: &str) -> Event {
        Event {
            kind,
            cause,
            reason: (!reason.is_empty()).then(|| reason.into()),
            ..Event::default()
        }
    }

    fn mode_changed(cause: Cause, reason: &str, mode: Mode, ends_at_ms: Option<u64>) -> Event {
        let change = ModeChange {
            previous: Mode::Normal,
            mode,
            ends_at: ends_at_ms.map(ms),
        };
        Event {
            details: Some(Box::new(EventDetails {
                mode: Some(change),
                ..EventDetails::default()
            })),
            ..event(EventKind::ModeChanged, cause, reason)
        }
    }

    fn opened(reason: &str, expires_at_ms: u64) -> Event {
        Event {
            new_state: Some(StateName::Open),
            expires_at: Some(ms(expires_at_ms)),
            ..event(EventKind::CircuitOpened, Cause::Manual, reason)
        }
    }

    fn set_mode(mode: Mode, duration_ms: Option<u64>) -> SetMode {
        SetMode {
            reason: "m".into(),
            circuit: "a".into(),
            mode,
            duration_ms,
            invoked: 10,
            done: Some(9),
            refused: false,
        }
    }

    #[test]
    fn a_mode_that_ends_early_is_refused() {
        let history = |ended_at| {
            let mut sample = Sample::new();
            sample.history.modes.push(set_mode(Mode::ForcedOpen, Some(100)));
            sample.event(
                "a",
                20,
                mode_changed(Cause::Manual, "m", Mode::ForcedOpen, Some(120)),
            );
            sample.event("a", ended_at, mode_changed(Cause::Expiry, "", Mode::Normal, None));
            sample
        };
        assert!(history(120).guarantees().is_empty());
        assert_eq!(history(119).guarantees(), ["G4"]);
        assert_eq!(history(60).guarantees(), ["G4", "G4"], "also in real time");

        let mut other = history(120);
        other.history.modes[0].mode = Mode::ForcedClosed;
        assert_eq!(other.guarantees(), ["G9"], "another mode than requested");
        let mut lost = history(120);
        lost.history.modes.push(SetMode {
            reason: "lost".into(),
            ..set_mode(Mode::MetricsOnly, None)
        });
        assert_eq!(lost.guarantees(), ["G3/G9"]);
    }

    #[test]
    fn a_read_that_does_not_show_the_mode_is_refused() {
        let mut sample = Sample::new();
        sample.history.modes.push(set_mode(Mode::ForcedClosed, None));
        sample.event(
            "a",
            20,
            mode_changed(Cause::Manual, "m", Mode::ForcedClosed, None),
        );
        let shadow = ShadowStates {
            previous_state: StateName::Closed,
            new_state: StateName::Open,
        };
        let shadow = Event {
            kind: EventKind::ShadowOpened,
            cause: Cause::Threshold,
            new_state: None,
            details: Some(Box::new(EventDetails {
                shadow: Some(shadow),
                ..EventDetails::default()
            })),
            ..opened("", 530)
        };
        sample.event("a", 30, shadow);
        let read = |state, underlying| Read {
            invoked: 50,
            revision: 4,
            totals: BTreeMap::new(),
            circuits: [(
                "a".to_owned(),
                ShownCircuit {
                    state,
                    mode: Mode::ForcedClosed,
                    underlying,
                },
            )]
            .into(),
        };
        for (state, underlying, right) in [
            (StateName::Closed, StateName::Open, true),
            (StateName::Open, StateName::Open, false),
            (StateName::Closed, StateName::Closed, false),
        ] {
            sample.history.reads = vec![read(state, underlying)];
            assert_eq!(sample.guarantees().is_empty(), right, "{state:?} {underlying:?}");
        }
    }

    #[test]
    fn a_bulk_command_that_changes_other_circuits_is_refused() {
        let history = |changed: &[&str], states: &[StateName]| {
            let mut sample = Sample::new();
            sample.history.bulk.push(Bulk {
                reason: "b".into(),
                circuits: vec!["a".into(), "b".into()],
                states: states.to_vec(),
                modes: Vec::new(),
                action: BulkAction::Open {
                    expiry: Some(Expiry::Ms(100)),
                },
                invoked: 10,
                done: Some(BulkStatus {
                    changed: changed.len() as u64,
                    is_done: true,
                    ..BulkStatus::default()
                }),
            });
            for name in changed {
                sample.event(name, 20, opened("b", 120));
            }
            sample
        };
        assert!(history(&["a", "b"], &[]).guarantees().is_empty());
        assert!(history(&[], &[StateName::Open]).guarantees().is_empty());
        assert_eq!(history(&["a"], &[]).guarantees(), ["G14"], "one is missing");
        assert_eq!(history(&["a", "b", "a"], &[]).guarantees(), ["G14"], "repeated");
        assert_eq!(
            history(&["a"], &[StateName::Open]).guarantees(),
            ["G14"],
            "it did not match"
        );
    }

    #[test]
    fn an_opening_without_the_expiry_of_the_profile_is_refused() {
        let history = |lasts_ms: u64| {
            let mut sample = Sample::new();
            sample.history.profile.push(ProfileChange {
                expiry_ms: Some(80),
                revision: Some(3),
            });
            let changed = Event {
                ..event(EventKind::ProfileChanged, Cause::Request, "")
            };
            sample.event("", 10, changed);
            sample.history.manual.push(crate::Manual {
                reason: "o".into(),
                kind: EventKind::CircuitOpened,
                circuit: "a".into(),
                expiry_ms: None,
                invoked: 10,
                done: Some(4),
                refused: false,
            });
            sample.event("a", 20, opened("o", 20 + lasts_ms));
            sample
        };
        assert!(history(80).guarantees().is_empty());
        assert_eq!(history(500).guarantees(), ["G4"]);
        let mut twice = history(80);
        twice.history.profile.push(ProfileChange {
            expiry_ms: None,
            revision: None,
        });
        assert_eq!(twice.guarantees(), ["G3/G9"], "a change without an event");
    }
}
