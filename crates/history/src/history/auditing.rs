//! Records the changes that people make, and finds them in the audit files and in the minutes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use brama_core::event::Event;
use brama_proto::v1;

use super::days::retry_after_damage;
use super::{History, StoredHistory};
use crate::audit::{AuditPage, AuditQuery};
use crate::day_store::DayStore;
use crate::minute::{CircuitMinute, circuit_key, circuit_name};
use crate::revision_index::Entry;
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
    pub fn audit(&self, query: &AuditQuery, page_end: Instant) -> Result<StoredHistory, StoreError> {
        let mut audit = AuditPage::default();
        // Before the disk: what is written meanwhile is there twice, and not missing.
        let (position, pending, current) = {
            let recording = self.recording.lock();
            let current = recording.recorder.search(query, &mut audit);
            (recording.recorder.position(), recording.pending.clone(), current)
        };
        for circuit in pending.iter().rev().flat_map(|minute| &minute.circuits) {
            for (revision, event) in &circuit.events {
                audit.add_stored(query, circuit_name(&circuit.key).as_ref(), *revision, event);
            }
        }
        let indexes = self.indexes();
        let mut days: BTreeSet<Day> = self.audit_files.days()?.into_iter().collect();
        days.extend(self.days.lock().keys());
        days.retain(|day| (Day::of(minute_of(query.from))..=Day::of(minute_of(query.to))).contains(day));
        while let Some(day) = days.pop_last() {
            self.audit_files.search(day, query, &mut audit)?;
            let index = indexes.iter().find(|(of, _)| *of == day);
            let first = index.and_then(|(_, index)| Some(index.spans.first()?.after + 1));
            if first.is_some_and(|first| first >= query.before_revision) {
                continue;
            }
            retry_after_damage(|| self.with_day(day, false, |store| add_minutes(&mut audit, query, store)))?;
            if !days.is_empty() && Instant::now() >= page_end {
                audit.begin_at(first.unwrap_or_default());
            }
            if first.is_some_and(|first| first <= audit.next_before_revision()) {
                break;
            }
        }
        Ok(StoredHistory {
            spans: self.spans_with(pending.iter().map(|minute| minute.header).chain(current)),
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
        for (_, revision, event) in cluster.events.iter().rev() {
            page.add_stored(query, None, *revision, event);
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
    if let Some(name) = query.only_name() {
        let Some(number) = store.number(&circuit_key(Some(&name)))? else {
            return Ok(());
        };
        return store.events(number, first, last, &mut |_, revision, event| {
            page.add_stored(query, Some(&name), revision, event)
        });
    }
    let mut add = |(revision, key, event): Entry<'_>| {
        page.add_stored(query, circuit_name(key).as_ref(), revision, event);
        page.next_before_revision()
    };
    store.search(query.list(), first..=last, query.before_revision, &mut add)
}
