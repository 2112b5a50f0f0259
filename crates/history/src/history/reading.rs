//! Answers what happened to a circuit.

use std::sync::Arc;

use brama_core::CircuitName;

use super::History;
use super::answers::Answer;
use super::days::retry_after_damage;
use crate::audit::AuditPage;
use crate::day_index::{DayIndex, Span, add_to_spans};
use crate::minute::{CircuitRecord, circuit_key};
use crate::records::{CircuitRecords, MinuteHeader};
use crate::store::StoreError;
use crate::time::Day;
use crate::timeline::Gap;

/// Days are opened by two threads: the first question about two weeks opens all of them.
const READERS: usize = 2;

/// What is stored of a circuit, and which minutes are complete.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StoredHistory {
    /// Minutes between which no event is missing: first and last minute, the last revision before
    /// them, and their last revision.
    pub spans: Vec<(u32, u32, u64, u64)>,
    /// The newest revision that the node has read for its history.
    pub position: u64,
    /// Records of the circuit.
    pub circuit: Vec<CircuitRecords>,
    /// Events of the whole cluster.
    pub cluster: Vec<CircuitRecords>,
    /// Only in the answer of [`History::audit`], which has no records.
    pub audit: AuditPage,
    /// The times that restores have lost, also outside of the period.
    pub lost: Vec<Gap>,
}

impl History {
    pub(super) fn indexes(&self) -> Vec<(Day, DayIndex)> {
        let mut indexes = Vec::new();
        for (day, slot) in self.all_days() {
            let known = {
                let state = slot.lock();
                let of_store = state.store.as_ref().map(|store| store.index());
                of_store.or_else(|| state.index.clone())
            };
            let index = match known {
                Some(index) => Some(index),
                // The day has no checksum file yet.
                None => self
                    .with_day(day, false, |store| Ok(store.index()))
                    .ok()
                    .flatten(),
            };
            indexes.extend(index.filter(|index| !index.is_empty()).map(|index| (day, index)));
        }
        indexes
    }

    pub(super) fn spans(&self) -> Vec<Span> {
        let mut spans = Vec::new();
        let indexes = self.indexes();
        let stored = indexes.iter().flat_map(|(_, index)| index.spans.iter().copied());
        stored.for_each(|span| add_to_spans(&mut spans, span));
        spans
    }

    /// See [`StoredHistory::spans`]. The unwritten minutes can have been written since.
    pub(super) fn spans_with(
        &self,
        unwritten: impl Iterator<Item = MinuteHeader>,
    ) -> Vec<(u32, u32, u64, u64)> {
        let mut spans = self.spans();
        for header in unwritten {
            if spans.last().is_none_or(|span| span.last_minute < header.minute) {
                add_to_spans(&mut spans, Span::from(&header));
            }
        }
        let numbers = |span: &Span| (span.first_minute, span.last_minute, span.after, span.last);
        spans.iter().map(numbers).collect()
    }

    /// What is stored of a circuit and of the cluster on a day. `None`: there is no such day.
    fn read_day(
        &self,
        day: Day,
        keys: &[String; 2],
        first: u32,
        last: u32,
    ) -> Result<Option<Answer>, StoreError> {
        let read = |first, last| {
            self.with_day(day, false, |store| {
                let of = |key: &str| store.read(key, first, last);
                Ok([of(&keys[0])?, of(&keys[1])?])
            })
        };
        let Some(slot) = self.slot(day) else {
            return Ok(None);
        };
        let hash_now = || slot.lock().index.as_ref().map(|index| index.hash);
        let Some(hash) = hash_now() else {
            // The day can still change.
            return read(first, last);
        };
        let question = (day, hash, keys[0].clone());
        if let Some(known) = self.answers.lock().get(&question) {
            return Ok(Some(between(&known, first, last)));
        }
        let Some(all) = read(day.first_minute(), day.end() - 1)? else {
            return Ok(None);
        };
        let answer = between(&all, first, last);
        if hash_now() == Some(hash) {
            self.answers.lock().add(question, Arc::new(all));
        }
        Ok(Some(answer))
    }

    /// What is stored of a circuit from the first to the last minute, and what is not yet on disk.
    pub fn read(&self, name: &CircuitName, first: u32, last: u32) -> Result<StoredHistory, StoreError> {
        // Before the disk: what is written meanwhile is there twice, and not missing.
        let (position, unwritten) = {
            let recording = self.recording.lock();
            (recording.recorder.position(), recording.unwritten(name))
        };
        let days: Vec<Day> = {
            let days = self.days.lock();
            days.range(Day::of(first)..=Day::of(last))
                .map(|(day, _)| *day)
                .collect()
        };
        let keys = [circuit_key(Some(name)), circuit_key(None)];
        let read_day = |day: &Day| retry_after_damage(|| self.read_day(*day, &keys, first, last));
        let read_days = &|days: &[Day]| days.iter().map(read_day).collect::<Result<Vec<_>, _>>();
        let mut results = Vec::new();
        std::thread::scope(|scope| {
            let chunks = days.chunks(days.len().div_ceil(READERS).max(1));
            let readers: Vec<_> = chunks.map(|days| scope.spawn(move || read_days(days))).collect();
            results.extend(readers.into_iter().map(|reader| {
                let panicked = |_| Err(StoreError::Panicked("while reading".to_owned()));
                reader.join().unwrap_or_else(panicked)
            }));
        });
        let mut history = StoredHistory {
            position,
            lost: self.lost.all(),
            ..StoredHistory::default()
        };
        for records in results {
            for [circuit, cluster] in records?.into_iter().flatten() {
                history.circuit.extend(circuit);
                history.cluster.extend(cluster);
            }
        }
        history.spans = self.spans_with(unwritten.iter().map(|(header, ..)| *header));
        for (header, circuit, cluster) in unwritten {
            if (first..=last).contains(&header.minute) {
                history.circuit.push(of_minute(header.minute, circuit));
                history.cluster.push(of_minute(header.minute, cluster));
            }
        }
        Ok(history)
    }
}

fn of_minute(minute: u32, record: CircuitRecord) -> CircuitRecords {
    let CircuitRecord { key, cell, events } = record;
    CircuitRecords {
        key,
        cells: Vec::from_iter((!cell.is_empty()).then_some((minute, cell))),
        events: events
            .into_iter()
            .map(|(revision, event)| (minute, revision, event))
            .collect(),
    }
}

/// The records from the first to the last minute.
fn between(answer: &Answer, first: u32, last: u32) -> Answer {
    let minutes = first..=last;
    answer.each_ref().map(|records| {
        let records = records.as_ref()?;
        let cells = records
            .cells
            .iter()
            .filter(|(minute, _)| minutes.contains(minute));
        let events = records
            .events
            .iter()
            .filter(|(minute, ..)| minutes.contains(minute));
        Some(CircuitRecords {
            key: records.key.clone(),
            cells: cells.cloned().collect(),
            events: events.cloned().collect(),
        })
    })
}
