//! Turns the events of the replicated log into minutes.
//!
//! Only complete minutes are recorded. If events are lost, because the log no longer has them, then
//! the minute in which the log continues is left out. The caller must add the events in order, and
//! says with [`Recorder::skip_to`] when some are missing.

use rustc_hash::FxHashMap;

use brama_core::event::{Event, EventKind};
use brama_core::{CircuitName, ClusterTime};
use brama_proto::v1;
use prost::Message as _;

use crate::audit::{AuditPage, AuditQuery, List, Source};
use crate::minute::{CircuitMinute, CircuitRecord, MinuteRecord, circuit_key, circuit_name};
use crate::outcomes::{Outcomes, Report};
use crate::records::MinuteHeader;
use crate::time::minute_of;

/// Outcomes of one circuit and minute that are stored apart. Each transition begins new ones.
const MAX_OUTCOMES: usize = 24;
/// Events of one circuit and minute that are stored, for each [`Source`].
const MAX_EVENTS: [u16; 4] = [60, 60, 1000, 600];
/// Events of the whole cluster that are stored for one minute, for each [`Source`].
const MAX_CLUSTER_EVENTS: u16 = 10_000;
/// A larger event is stored without its metadata.
const MAX_EVENT_BYTES: usize = 4 * 1024;

/// Collects the events of the current minute.
#[derive(Debug)]
pub struct Recorder {
    /// The revision of the last event that was added or skipped.
    position: u64,
    current: Current,
    /// The next event repeats outcomes of the last one.
    repetition: Option<Repetition>,
}

#[derive(Debug)]
enum Current {
    /// No event since the end of a minute.
    Nothing,
    /// Events before `position` are missing, and may belong to this minute. `None`: not known yet.
    Incomplete(Option<u32>),
    Minute(Running),
}

/// A minute that has not ended.
#[derive(Debug)]
struct Running {
    minute: u32,
    /// The last revision before it.
    after: u64,
    circuits: FxHashMap<CircuitName, RunningCircuit>,
    /// Events of the whole cluster.
    cluster: RunningCircuit,
    /// For each [`List`], the revisions and the circuits of its events, in their order.
    lists: [Vec<(u64, CircuitName)>; 2],
}

#[derive(Debug, Default)]
struct RunningCircuit {
    minute: CircuitMinute,
    events: Vec<(u64, Vec<u8>)>,
    /// The number of `events` of each [`Source`].
    stored: [u16; 4],
}

/// A report item with successes and failures has two events, and the first one says everything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Repetition {
    revision: u64,
    kind: EventKind,
    count: u64,
    failure_count: u32,
}

impl Recorder {
    /// Continues after the last complete minute, whose last revision is `position`. 0: nothing is
    /// recorded yet.
    pub fn after(position: u64) -> Self {
        Self {
            position,
            current: Current::Nothing,
            repetition: None,
        }
    }

    /// Continues a minute from [`Recorder::checkpoint`]. `None`: it is damaged.
    pub fn resume(record: &MinuteRecord) -> Option<Self> {
        let mut running = Running::new(record.header.minute, record.header.after);
        for circuit in &record.circuits {
            let mut stored = [0_u16; 4];
            for (_, event) in &circuit.events {
                stored[Source::of(event) as usize] += 1;
            }
            let content = RunningCircuit {
                stored,
                minute: CircuitMinute::decode(&circuit.cell)?,
                events: circuit.events.clone(),
            };
            match circuit_name(&circuit.key) {
                None => running.cluster = content,
                Some(name) => {
                    for event in &content.events {
                        add_to_lists(&mut running.lists, &name, event);
                    }
                    running.circuits.insert(name, content);
                }
            }
        }
        running.lists.iter_mut().for_each(|list| list.sort_unstable());
        Some(Self {
            position: record.header.last,
            current: Current::Minute(running),
            repetition: None,
        })
    }

    /// The revision after which events must be added.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The minute that has not ended, if something happened in it.
    pub fn minute(&self) -> Option<u32> {
        match &self.current {
            Current::Minute(running) => Some(running.minute),
            _ => None,
        }
    }

    /// The events up to `revision` are missing.
    pub fn skip_to(&mut self, revision: u64) {
        self.position = revision;
        self.current = Current::Incomplete(None);
        self.repetition = None;
    }

    /// Adds the next event. Returns the minute before, if the event begins another one.
    pub fn add(&mut self, event: &Event) -> Option<MinuteRecord> {
        let minute = minute_of(event.time);
        let complete = self.end_before(minute);
        if matches!(self.current, Current::Nothing) {
            self.current = Current::Minute(Running::new(minute, self.position));
        }
        self.position = event.revision;
        match &mut self.current {
            Current::Minute(running) => {
                let repetition = Repetition::by(event);
                let repeats = repetition.is_some() && repetition == self.repetition.take();
                if !repeats {
                    self.repetition = running.add(event);
                }
            }
            Current::Incomplete(incomplete) => *incomplete = Some(minute),
            Current::Nothing => {}
        }
        complete
    }

    /// All events up to this time were added. Returns the current minute if it has ended.
    pub fn advance(&mut self, time: ClusterTime) -> Option<MinuteRecord> {
        let minute = minute_of(time);
        if let Current::Incomplete(incomplete @ None) = &mut self.current {
            *incomplete = Some(minute);
        }
        self.end_before(minute)
    }

    /// Ends the current minute if it is before this one.
    fn end_before(&mut self, minute: u32) -> Option<MinuteRecord> {
        let has_ended = match &self.current {
            Current::Nothing | Current::Incomplete(None) => false,
            Current::Incomplete(Some(current)) => *current < minute,
            Current::Minute(running) => running.minute < minute,
        };
        if !has_ended {
            return None;
        }
        if let Current::Minute(running) = &mut self.current {
            running
                .circuits
                .values_mut()
                .for_each(|circuit| circuit.minute.end());
        }
        let record = self.checkpoint();
        self.current = Current::Nothing;
        self.repetition = None;
        record
    }

    /// The current minute as far as it is known, for [`Recorder::resume`].
    pub fn checkpoint(&self) -> Option<MinuteRecord> {
        let Current::Minute(running) = &self.current else {
            return None;
        };
        let of_circuits = running
            .circuits
            .iter()
            .map(|(name, content)| content.record(circuit_key(Some(name))));
        let of_cluster = running.cluster.record(circuit_key(None));
        let circuits: Vec<_> = of_circuits
            .chain([of_cluster])
            .filter(|record| !record.cell.is_empty() || !record.events.is_empty())
            .collect();
        let hash = circuits.iter().map(CircuitRecord::hash);
        let header = running.header(self.position, hash.fold(0, u64::wrapping_add));
        Some(MinuteRecord { header, circuits })
    }

    /// Adds the newest events of the current minute that a query selects. Returns which revisions
    /// that minute covers.
    pub(crate) fn search(&self, query: &AuditQuery, page: &mut AuditPage) -> Option<MinuteHeader> {
        let (header, cluster) = self.current(None)?;
        if let Current::Minute(running) = &self.current
            && !query.cluster_only
            && (minute_of(query.from)..=minute_of(query.to)).contains(&header.minute)
        {
            running.search(query, page);
        }
        for (revision, event) in cluster.events.iter().rev() {
            page.add_stored(query, None, *revision, event);
        }
        Some(header)
    }

    /// The current minute of one circuit, or of the cluster, with the revisions that it covers.
    pub(crate) fn current(&self, name: Option<&CircuitName>) -> Option<(MinuteHeader, CircuitRecord)> {
        let Current::Minute(running) = &self.current else {
            return None;
        };
        let content = match name {
            None => Some(&running.cluster),
            Some(name) => running.circuits.get(name),
        };
        let record = content.map(|content| content.record(circuit_key(name)));
        let record = record.unwrap_or_else(|| CircuitRecord::empty(circuit_key(name)));
        Some((running.header(self.position, 0), record))
    }
}

impl Running {
    fn new(minute: u32, after: u64) -> Self {
        Self {
            minute,
            after,
            circuits: FxHashMap::default(),
            cluster: RunningCircuit::default(),
            lists: Default::default(),
        }
    }

    fn header(&self, last: u64, hash: u64) -> MinuteHeader {
        MinuteHeader {
            minute: self.minute,
            after: self.after,
            last,
            hash,
        }
    }

    /// Adds the newest events of circuits that a query selects.
    fn search(&self, query: &AuditQuery, page: &mut AuditPage) {
        let events_of = |name: &CircuitName| {
            self.circuits
                .get(name)
                .map_or(&[][..], |circuit| &circuit.events[..])
        };
        if let Some(name) = query.only_name() {
            for (revision, event) in events_of(&name) {
                page.add_stored(query, Some(&name), *revision, event);
            }
            return;
        }
        let list = &self.lists[query.list() as usize];
        let end = list.partition_point(|(revision, _)| *revision < query.before_revision);
        for (revision, name) in list[..end].iter().rev() {
            if *revision < page.next_before_revision() {
                break;
            }
            let events = events_of(name);
            if let Ok(found) = events.binary_search_by_key(revision, |(revision, _)| *revision) {
                page.add_stored(query, Some(name), *revision, &events[found].1);
            }
        }
    }

    /// Returns the event that would repeat this one.
    fn add(&mut self, event: &Event) -> Option<Repetition> {
        let Some(name) = &event.name else {
            self.cluster.add_event(event);
            return None;
        };
        // Most events are about a known circuit. To clone its name would slow down the threads of
        // the node, which share it.
        let circuit = match self.circuits.get_mut(name) {
            Some(circuit) => circuit,
            None => self.circuits.entry(name.clone()).or_default(),
        };
        match event.kind {
            kind if kind.is_report() => {
                let report = Report::of(event)?;
                let repetition = Repetition::expected_after(event, &report);
                circuit.add_outcomes(&report);
                repetition
            }
            // Their outcome is a report, or nothing.
            EventKind::ProbeGranted | EventKind::ProbeExpired => None,
            _ => {
                if let Some(stored) = circuit.add_event(event) {
                    add_to_lists(&mut self.lists, name, stored);
                }
                None
            }
        }
    }
}

impl RunningCircuit {
    fn add_outcomes(&mut self, report: &Report<'_>) {
        let outcomes = &mut self.minute.outcomes;
        let count = outcomes.len();
        match outcomes.last_mut() {
            Some(last) if last.merges_exactly(report) => last.add(report),
            Some(last) if count >= MAX_OUTCOMES => last.add_inexactly(&Outcomes::new(report)),
            _ => {
                // Most circuits need space for only one.
                outcomes.reserve_exact(1);
                outcomes.push(Outcomes::new(report));
            }
        }
    }

    /// Returns the event as it is stored. `None`: it is left out.
    fn add_event(&mut self, event: &Event) -> Option<&(u64, Vec<u8>)> {
        let bytes = stored_event(event).encode_to_vec();
        let source = Source::of(&bytes) as usize;
        let limit = if event.name.is_some() {
            MAX_EVENTS[source]
        } else {
            MAX_CLUSTER_EVENTS
        };
        if self.stored[source] >= limit {
            self.minute.events_left_out += 1;
            return None;
        }
        self.stored[source] += 1;
        self.events.push((event.revision, bytes));
        self.events.last()
    }

    fn record(&self, key: String) -> CircuitRecord {
        CircuitRecord {
            key,
            cell: self.minute.encode(),
            events: self.events.clone(),
        }
    }
}

fn add_to_lists(
    lists: &mut [Vec<(u64, CircuitName)>; 2],
    name: &CircuitName,
    (revision, event): &(u64, Vec<u8>),
) {
    for list in List::ALL.into_iter().filter(|list| list.has(event)) {
        lists[list as usize].push((*revision, name.clone()));
    }
}

/// An event as it is stored, without its name.
pub(crate) fn stored_event(event: &Event) -> v1::Event {
    let mut message = v1::Event {
        name: None,
        ..event.into()
    };
    if message.encoded_len() > MAX_EVENT_BYTES {
        message.metadata.clear();
    }
    message
}

impl Repetition {
    /// What this event would repeat.
    fn by(event: &Event) -> Option<Self> {
        let has_outcomes = matches!(event.kind, EventKind::Success | EventKind::Failure);
        (has_outcomes && event.details.is_none()).then_some(Self {
            revision: event.revision,
            kind: event.kind,
            count: event.count,
            failure_count: event.failure_count,
        })
    }

    /// The second event of a report item. Below the third feature level, the first one does not
    /// have the outcomes of both. If the failures are ignored ones, there is no second event. What
    /// follows then has another failure count.
    fn expected_after(event: &Event, report: &Report<'_>) -> Option<Self> {
        event.details.as_ref()?.summary?;
        let (kind, count) = match event.kind {
            EventKind::Success => (EventKind::Failure, report.summary.failures),
            _ => (EventKind::Success, report.summary.successes),
        };
        (count > 0 && event.count > 0).then_some(Self {
            revision: event.revision + 1,
            kind,
            count,
            failure_count: event.failure_count,
        })
    }
}
