//! Applies each operation to the machine and to the reference model, and compares everything
//! visible.

mod control;
mod expected;
mod fleet;

use std::sync::Arc;

use brama_core::circuit::StateName;
use brama_core::command::query::CircuitStatus;
use brama_core::command::reply::{Answer, Refusal, Reply};
use brama_core::command::{Bootstrap, ClusterId, Command, Due, ReportBatch, ReportItem, SessionStamp};
use brama_core::controller::decision::Action;
use brama_core::event::incident::Trigger;
use brama_core::event::{Event, EventDetails, EventKind};
use brama_core::format::snapshot::Frozen;
use brama_core::limits::Limits;
use brama_core::policy::{Expiry, GlobalOptions, Policy};
use brama_core::status::shedding::SheddingCause;
use brama_core::{FeatureLevel, Machine, Summary};
use proptest::prelude::*;

use self::expected::metadata_of;
use crate::model::operation::{Generation, Item, NAMES, Operation};
use crate::model::reference_model::{ReferenceModel, kind_without_mode};
use crate::support::{Driver, TERM, name};

/// One less than the number of names, so that the limit is reached.
const MAX_CIRCUITS: u64 = 3;
/// The time between operations, and the cleanup interval. So a cleanup is possible at each
/// operation.
const STEP_MS: u64 = 10;

pub(crate) struct Pair {
    machine: Driver,
    model: ReferenceModel,
    /// The revision up to which events were compared.
    compared: u64,
    remembered: Vec<Due>,
}

impl Pair {
    pub(crate) fn new(level: FeatureLevel) -> Self {
        let mut machine = Driver::new();
        let defaults = Policy {
            max_attempts: Some(3),
            expiry: Some(Expiry::Ms(1000)),
            probe_timeout_ms: Some(2000),
            ..Policy::default()
        };
        machine.ok(Command::Bootstrap(Box::new(Bootstrap {
            first_token: None,
            cluster_id: ClusterId(1),
            defaults: defaults.clone(),
            global_defaults: GlobalOptions {
                inactive_threshold_ms: None,
                cleanup_interval_ms: Some(STEP_MS),
                configured_inactive_threshold_ms: None,
            },
            limits: Limits {
                max_circuits: MAX_CIRCUITS,
                ..Limits::default()
            },
            feature_level: level,
        })));
        let model = ReferenceModel::new(defaults, level);
        Self {
            machine,
            model,
            compared: 0,
            remembered: Vec::new(),
        }
    }

    pub(crate) fn events(&self) -> &[Event] {
        &self.model.events
    }

    /// The rules that have decided something which no event shows.
    pub(crate) fn reached(&self) -> &[&'static str] {
        &self.model.reached
    }

    /// Whether the tables of the machine have been exact so far.
    pub(crate) fn is_exact(&self) -> bool {
        !self.model.is_beyond_bounds
    }

    /// Replaces the machine by one that is read from its snapshot.
    pub(crate) fn restore(&mut self) {
        let mut bytes = Vec::new();
        self.machine.machine.freeze().write_to(&mut bytes).unwrap();
        self.machine.machine = Machine::thaw(Frozen::read_from(&mut &bytes[..]).unwrap());
    }

    /// Compares nothing once the machine only estimates.
    pub(crate) fn step(&mut self, operation: &Operation) -> Result<(), TestCaseError> {
        if !self.is_exact() {
            return Ok(());
        }
        let result = self.apply(operation);
        if self.is_exact() { result } else { Ok(()) }
    }

    fn apply(&mut self, operation: &Operation) -> Result<(), TestCaseError> {
        self.machine.advance(STEP_MS);
        if let (Operation::FireNext, Some(next)) = (operation, self.machine.machine.next_due()) {
            let wait = self.machine.now().ms_until(next);
            self.machine
                .advance(Some(wait).filter(|ms| *ms <= 10_000).unwrap_or(0));
        }
        self.model.now = self.machine.now();
        self.model.shown_at = self.machine.now();
        self.machine.random += 1;
        self.model.random = self.machine.random;
        match operation {
            Operation::Advance(ms) => {
                self.machine.advance(*ms);
                return Ok(());
            }
            Operation::FireDue | Operation::FireNext => self.fire_due()?,
            Operation::RememberDue => {
                self.remembered = self.machine.machine.due(self.machine.now(), usize::MAX)
            }
            Operation::FireRemembered { this_term } => self.fire_remembered(*this_term),
            Operation::Decide {
                action,
                this_term,
                this_generation,
            } => {
                let mut action = action.clone();
                // A lower level refuses the whole command, as a golden script shows.
                if let Action::Shed { shed, .. } = &mut action {
                    shed.division.take_if(|_| !self.model.has_level_14);
                }
                self.decide(&action, *this_term, *this_generation);
            }
            Operation::Report {
                session,
                is_deciding,
                items,
            } => self.report(*session, *is_deciding, items)?,
            other => {
                let (command, expected) = self.plain(other);
                self.check(command, expected)?;
            }
        }
        self.compare()?;
        self.compare_clients()
    }

    fn report(
        &mut self,
        session: Option<(u128, i64)>,
        is_deciding: bool,
        items: &[Item],
    ) -> Result<(), TestCaseError> {
        let stamp = session.map(|(id, step)| {
            let newest = self.model.session(id).map_or(0, |session| session.newest);
            SessionStamp {
                id,
                sequence: newest.saturating_add_signed(step).max(1),
            }
        });
        let items: Vec<_> = items
            .iter()
            .map(|item| {
                let generation = match item.generation {
                    Generation::Unspecified => None,
                    Generation::Relative(by) => {
                        let status = self.model.status(&name(item.circuit));
                        Some(
                            status
                                .map_or(1, |status| status.generation)
                                .saturating_add_signed(by),
                        )
                    }
                };
                let summary = Summary {
                    rejected: item.rejected,
                    slow: item.slow,
                    ..Summary::of_all(item.outcomes.iter().copied())
                };
                let report = ReportItem {
                    name: name(item.circuit),
                    generation,
                    permit: item.permit,
                    summary,
                    reason: item.reason.map(Arc::from),
                    metadata: metadata_of(item.metadata),
                    details: item.details(),
                };
                (report, item)
            })
            .collect();
        let command = Command::Report(ReportBatch {
            session: stamp,
            items: items.iter().map(|(report, _)| report.clone()).collect(),
            is_deciding,
            client: None,
        });
        let expected = self.reported(stamp, is_deciding, &items);
        self.check(command, expected)
    }

    fn fire_due(&mut self) -> Result<(), TestCaseError> {
        let expected = self.model.due();
        let mut due = self.machine.fire_due();
        due.retain(|due| !matches!(due, Due::Sessions | Due::Cleanup | Due::Openings));
        prop_assert_eq!(&due, &expected, "what was due");
        for due in expected.iter().chain(&[Due::Sessions, Due::Cleanup]) {
            self.model.fire(due);
        }
        Ok(())
    }

    fn fire_remembered(&mut self, this_term: bool) {
        let due = std::mem::take(&mut self.remembered);
        if this_term {
            for due in &due {
                self.model.fire(due);
            }
        }
        let term = if this_term { TERM } else { TERM - 1 };
        self.machine.ok(Command::Fire { term, due });
    }

    fn check(&mut self, command: Command, expected: Answer) -> Result<(), TestCaseError> {
        let early = self.machine.machine.precheck_at(&command, self.machine.now());
        let mut answer = self.machine.apply(command);
        // The machine updates open circuits in steps, the model all at once.
        while self.machine.machine.due(self.machine.now(), 1) == [Due::Openings] {
            let due = vec![Due::Openings];
            self.machine.ok(Command::Fire { term: TERM, due });
        }
        if let Err(refusal) = early {
            prop_assert_eq!(
                &answer,
                &Err(refusal),
                "precheck refused a command that apply accepts"
            );
        }
        if let Ok(Reply::Registered { circuit, .. } | Reply::Changed { circuit })
        | Err(Refusal::AlreadyRegistered { circuit }) = &mut answer
        {
            self.check_incident(circuit)?;
        }
        // The model returns the field of an invalid argument, but no text.
        let without_text = |answer| match answer {
            Err(Refusal::InvalidArgument { field, .. }) => Err(Refusal::invalid(field, "")),
            other => other,
        };
        prop_assert_eq!(without_text(answer), without_text(expected));
        Ok(())
    }

    /// Takes the incident out of a status. The model has none, but its events say when one begins.
    fn check_incident(&self, status: &mut CircuitStatus) -> Result<(), TestCaseError> {
        // The event that begins it, and the one that says why.
        let mut start: Option<(&Event, &Event)> = None;
        let cause_in = |event: &Event| Some(event.details.as_ref()?.shedding.as_ref()?.cause);
        let events = self.model.events.iter();
        for event in events.filter(|event| event.name.as_ref() == Some(&status.name)) {
            match kind_without_mode(event) {
                EventKind::CircuitOpened | EventKind::SheddingStarted => {
                    start = start.or(Some((event, event)));
                }
                EventKind::SheddingChanged if self.model.has_level_14 => {
                    if let Some((_, why)) = &mut start
                        && cause_in(why) == Some(SheddingCause::Overload)
                        && cause_in(event) == Some(SheddingCause::Outage)
                    {
                        *why = event;
                    }
                }
                EventKind::CircuitClosed
                | EventKind::CircuitReset
                | EventKind::Registration
                | EventKind::SheddingEnded => start = None,
                _ => {}
            }
        }
        prop_assert!(start.is_some() || status.underlying_state() == StateName::Closed);
        let has_incidents = self.machine.machine.feature_level().has_incidents();
        let incident = status.incident.take().map(|incident| {
            let cause = match incident.trigger {
                Trigger::Shedding(shedding) => Some(shedding.cause),
                _ => None,
            };
            (incident.id, incident.started_at, incident.reason, cause)
        });
        prop_assert_eq!(
            incident,
            start.filter(|_| has_incidents).map(|(first, why)| (
                first.revision,
                first.time,
                why.reason.clone(),
                cause_in(why)
            ))
        );
        Ok(())
    }

    /// Compares the status of all circuits, the new events and the deadlines.
    fn compare(&mut self) -> Result<(), TestCaseError> {
        let machine = &self.machine.machine;
        self.model.shown_at = machine.time();
        for circuit in NAMES.map(name) {
            let mut status = machine.status(&circuit);
            if let Some(status) = &mut status {
                self.check_incident(status)?;
            }
            prop_assert_eq!(&status, &self.model.status(&circuit));
            let modelled = self
                .model
                .circuits
                .iter()
                .find(|each| each.status.name == circuit);
            prop_assert_eq!(
                machine.health(&circuit).and_then(|health| health.division()),
                modelled.and_then(|each| each.fleet.shed.as_ref()?.0.division.as_ref())
            );
            let (Some(status), Some(available)) = (status, machine.available(&circuit, self.machine.now()))
            else {
                continue;
            };
            // `available` must agree with what `acquire` would do.
            let expected = match status.state {
                StateName::Closed => true,
                StateName::Open => false,
                StateName::HalfOpen => status.probes_in_flight < status.policy.half_open_max_probes,
            };
            prop_assert_eq!(available.available, expected);
        }
        let events = machine.events_after(self.compared, usize::MAX).unwrap();
        let mut events: Vec<_> = events.iter().map(|event| without_incident(event)).collect();
        let is_below_15 = machine.feature_level() < FeatureLevel::FIFTEENTH;
        for event in &mut events {
            let has_legacy_kind = event.legacy_kind.take().is_some();
            prop_assert_eq!(has_legacy_kind, is_below_15 && event.kind.is_added());
        }
        prop_assert_eq!(&events[..], &self.model.events[self.compared as usize..]);
        self.compared = machine.revision();
        prop_assert_eq!(machine.circuit_count(), self.model.circuits.len() as u64);
        let mut profiles = self.model.profiles.clone();
        profiles.sort_by_key(|profile| profile.name.clone());
        prop_assert_eq!(machine.profiles(), profiles);

        // The next timer must not be later than any deadline.
        let next = machine.next_due();
        for circuit in &self.model.circuits {
            let deadlines = circuit
                .permits
                .iter()
                .map(|(_, until)| *until)
                .chain(circuit.mode.as_ref().and_then(|mode| mode.ends_at))
                .chain(circuit.fleet.shed.as_ref().map(|(_, end)| *end))
                .chain(circuit.status.expires_at)
                .chain(circuit.status.half_open_until);
            for deadline in deadlines {
                prop_assert!(next.is_some_and(|next| next <= deadline));
            }
        }
        Ok(())
    }
}

fn without_incident(event: &Event) -> Event {
    let mut event = event.clone();
    event
        .details
        .iter_mut()
        .for_each(|details| details.incident = None);
    event
        .details
        .take_if(|details| **details == EventDetails::default());
    event
}
