//! What the cluster has decided in a run.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use brama_controller::{Explained, Rule};
use brama_core::Machine;
use brama_core::event::{Event, EventKind};

use super::network::CIRCUIT;

/// The default of a webhook's `resolve_after`, in seconds.
const RESOLVE_AFTER: f64 = 30.0;

/// How often the cluster has made each decision, and what that has cost.
#[derive(Clone, Copy, Debug, Default)]
pub struct Decisions {
    /// How often the closed circuit has opened.
    pub openings: u32,
    /// How often the circuit has half-opened.
    pub half_openings: u32,
    /// The permits that it has granted.
    pub probes: u32,
    /// How often an adaptive circuit has begun to shed calls.
    pub sheddings: u32,
    /// All events of shedding.
    pub shedding_events: u32,
    /// The requests that its nodes have got.
    pub requests: u32,
}

/// One decision, for a timeline.
#[derive(Clone, Debug, PartialEq)]
pub struct Note {
    /// Its time, in seconds.
    pub at: f64,
    /// What was decided.
    pub text: String,
    /// The process that the text ends with.
    pub process: Option<usize>,
}

/// The decisions of a run.
#[derive(Clone, Debug, Default)]
pub struct Journal {
    /// Their numbers.
    pub decisions: Decisions,
    /// Each of them, by its time.
    pub notes: Vec<Note>,
    /// When the circuit had an incident, in seconds. One that lasts has an infinite end.
    pub incidents: Vec<Range<f64>>,
    /// The nodes whose controller has a stop or a limit at the end of the run.
    pub limiting_nodes: usize,
    /// For each restart of all nodes during an incident, after which no client returns: its time in
    /// seconds, and how the incident then breaks its rule.
    pub restarts: Vec<(f64, Option<String>)>,
    /// How often the leader has decided by each rule.
    pub rules: BTreeMap<Rule, u32>,
    /// The process of each session.
    processes: BTreeMap<u128, usize>,
    /// The services that have yielded under a limit.
    pub yielded: BTreeSet<String>,
    /// The journal has the events up to this revision.
    revision: u64,
    /// The share of the calls that the circuit rejects by shedding.
    shed_share: f64,
}

impl Journal {
    /// A journal with only these incidents, for another guard than Brama.
    pub fn of_incidents(incidents: Vec<Range<f64>>) -> Self {
        Self {
            incidents,
            ..Self::default()
        }
    }

    /// How often PagerDuty would page. It takes incidents as one outage if they follow each other
    /// within [`RESOLVE_AFTER`].
    pub fn pages(&self) -> usize {
        let pairs = self.incidents.windows(2);
        let continued = pairs.filter(|pair| pair[1].start < pair[0].end + RESOLVE_AFTER);
        self.incidents.len() - continued.count()
    }

    pub(super) fn add_session(&mut self, session: u128, process: usize) {
        self.processes.insert(session, process);
    }

    /// Notes why the leader proposes a decision.
    pub(super) fn explain(&mut self, explained: &Explained, now: f64) {
        let rule = explained.reason.rule;
        *self.rules.entry(rule).or_default() += 1;
        if !matches!(rule, Rule::Adjust | Rule::Renew | Rule::NextPause) {
            self.note(format!("by {}", explained.reason), None, now);
        }
    }

    /// Reads what the last entry has changed.
    pub(super) fn follow(&mut self, machine: &Machine, now: f64) {
        let events = machine.kept_events_after(self.revision);
        for event in events.filter(|event| !event.is_report() && event.kind != EventKind::Registration) {
            self.add_event(event, now);
        }
        self.revision = machine.revision();
        let Some(circuit) = machine.health(&CIRCUIT) else {
            return;
        };
        let sides = circuit
            .division()
            .into_iter()
            .flat_map(|division| &division.yielding);
        for name in sides.flat_map(|side| &side.services) {
            if !self.yielded.contains(name.as_str()) {
                self.yielded.insert(name.to_string());
                self.note(format!("{name} yields"), None, now);
            }
        }
        let share = circuit.admitted_share();
        if std::mem::replace(&mut self.shed_share, 1.0 - share) != self.shed_share {
            self.note(format!("admits {:.2} % of the calls", 100.0 * share), None, now);
        }
        let lasting = self.incidents.last_mut().filter(|last| last.end.is_infinite());
        match (lasting, circuit.incident()) {
            (None, Some(_)) => self.incidents.push(now..f64::INFINITY),
            (Some(lasting), None) => lasting.end = now,
            _ => {}
        }
    }

    fn add_event(&mut self, event: &Event, now: f64) {
        let (decisions, details) = (&mut self.decisions, event.details.as_deref());
        let shedding = details.and_then(|details| details.shedding.as_deref());
        decisions.openings +=
            u32::from(event.kind == EventKind::CircuitOpened && event.openings_in_a_row == 1);
        decisions.half_openings += u32::from(event.kind == EventKind::CircuitHalfOpened);
        decisions.probes += u32::from(event.kind == EventKind::ProbeGranted);
        decisions.sheddings += u32::from(event.kind == EventKind::SheddingStarted);
        decisions.shedding_events += u32::from(shedding.is_some());

        let mut text = event.kind.name().to_owned();
        if let Some(shedding) = shedding {
            text += &format!(" ({})", shedding.cause.name());
        }
        if let Some(end) = event.expires_at {
            text += &format!(" for {:.1} s", end.since(event.time).as_secs_f64());
        }
        match details.map_or(&[][..], |details| &details.suspects) {
            [] => self.note(text, None, now),
            sessions => {
                for session in sessions {
                    self.note(format!("{text}:"), self.processes.get(session).copied(), now);
                }
            }
        }
    }

    fn note(&mut self, text: String, process: Option<usize>, at: f64) {
        self.notes.push(Note { at, text, process });
    }
}
