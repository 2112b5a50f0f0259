//! Records the changes that people make, and finds them in the audit files and in the minutes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use prost::Message as _;

use brama_core::CircuitName;
use brama_core::event::Event;
use brama_proto::v1;

use super::{History, StoredHistory};
use crate::audit::{AuditPage, AuditQuery, ends_incident, is_audited};
use crate::day_store::DayStore;
use crate::minute::{CircuitMinute, circuit_key, circuit_name};
use crate::store::StoreError;
use crate::time::{Day, minute_of};

impl History {
    /// The revision after which [`History::record_audited`] needs events.
    pub fn audit_position(&self) -> u64 {
        self.audit_position.load(Relaxed)
    }

    /// Writes the next [audited](Event::is_audited) events durably.
    ///
    /// # Errors
    /// If they cannot be written. [`History::audit_position`] then stays before them.
    pub fn record_audited(&self, events: &[Arc<Event>]) -> Result<(), StoreError> {
        let mut of_cluster = events.iter().filter(|event| event.name.is_none());
        of_cluster.try_for_each(|event| self.lost.note(&v1::Event::from(&**event)))?;
        let day_of = |event: &Event| Day::of(minute_of(event.time));
        for events in events.chunk_by(|a, b| day_of(a) == day_of(b)) {
            let Some(last) = events.last() else { continue };
            let day = day_of(last);
            let left_out = self.audit_files.append(day, events)?;
            if left_out > 0 && self.full_audit_day.lock().replace(day) != Some(day) {
                tracing::warn!(%day, "the audit file is full: some further changes of this day are kept only within history.max_bytes");
            }
            self.audit_position.store(last.revision, Relaxed);
        }
        Ok(())
    }

    /// The newest changes that the query selects, in [`StoredHistory::audit`]. After `page_end`,
    /// older days are left to the next page.
    ///
    /// # Errors
    /// If a day cannot be read now.
    pub fn audit(&self, query: &AuditQuery, page_end: Instant) -> Result<StoredHistory, StoreError> {
        // Before the disk: what is written meanwhile is there twice, and not missing.
        let (position, unwritten) = {
            let recording = self.recording.lock();
            let mut minutes: Vec<_> = recording.pending.iter().cloned().collect();
            minutes.extend(recording.recorder.audited().map(Arc::new));
            (recording.recorder.position(), minutes)
        };
        let mut audit = AuditPage::default();
        for circuit in unwritten.iter().flat_map(|minute| &minute.circuits) {
            for (_, event) in &circuit.events {
                add_stored(&mut audit, query, circuit_name(&circuit.key).as_ref(), event);
            }
        }
        let indexes = self.indexes();
        let mut days: BTreeSet<Day> = self.audit_files.days()?.into_iter().collect();
        days.extend(self.days.lock().keys());
        days.retain(|day| (Day::of(minute_of(query.from))..=Day::of(minute_of(query.to))).contains(day));
        while let Some(day) = days.pop_last() {
            self.audit_files.read(day, &mut |event| audit.add(query, event))?;
            let index = indexes.iter().find(|(of, _)| *of == day);
            let first = index.and_then(|(_, index)| Some(index.spans.first()?.after + 1));
            if first.is_some_and(|first| first >= query.before_revision) {
                continue;
            }
            let mut read = || self.with_day(day, false, |store| add_minutes(&mut audit, query, store));
            match read() {
                // The day has begun anew.
                Err(error) if error.means_damage() => read(),
                result => result,
            }?;
            if !days.is_empty() && Instant::now() >= page_end {
                audit.begin_at(first.unwrap_or_default());
            }
            if first.is_some_and(|first| first <= audit.next_before_revision()) {
                break;
            }
        }
        Ok(StoredHistory {
            spans: self.spans_with(unwritten.iter().map(|minute| minute.header)),
            position,
            audit,
            lost: self.lost.all(),
            ..StoredHistory::default()
        })
    }
}

/// Minutes also have the events in data of format 6, and what was copied from other nodes.
fn add_minutes(page: &mut AuditPage, query: &AuditQuery, store: &DayStore) -> Result<(), StoreError> {
    let (first, last) = (minute_of(query.from), minute_of(query.to));
    if query.selects_cluster()
        && let Some(cluster) = store.read(&circuit_key(None), first, last)?
    {
        for (.., event) in &cluster.events {
            add_stored(page, query, None, event);
        }
        for (minute, cell) in &cluster.cells {
            if CircuitMinute::decode(cell).is_some_and(|cell| cell.events_left_out > 0) {
                page.overfull_minutes.insert(*minute);
            }
        }
    }
    if query.cluster_only {
        return Ok(());
    }
    for (number, key) in store.circuits()? {
        if let Some(name) = circuit_name(&key).filter(|name| query.selects_circuit(name)) {
            store.events(number, first, last, &mut |_, _, event| {
                add_stored(page, query, Some(&name), event)
            })?;
        }
    }
    Ok(())
}

fn add_stored(page: &mut AuditPage, query: &AuditQuery, name: Option<&CircuitName>, bytes: &[u8]) {
    let is_wanted = match query.incidents {
        Some(_) => ends_incident(bytes),
        None => name.is_none() || is_audited(bytes),
    };
    if is_wanted && let Ok(event) = v1::Event::decode(bytes) {
        let name = name.map(Into::into);
        page.add(query, v1::Event { name, ..event });
    }
}
