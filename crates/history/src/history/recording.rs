//! Writes the minutes that the recorder completes, and ends each day.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use brama_core::event::Event;
use brama_core::{CircuitName, ClusterTime};

use super::History;
use super::days::retry_after_damage;
use crate::day_store::DayStore;
use crate::minute::{CircuitRecord, MinuteRecord, circuit_key};
use crate::recorder::Recorder;
use crate::records::MinuteHeader;
use crate::store::StoreError;
use crate::time::{Day, HOURS, hour_of};

/// Minutes that wait in memory while writing fails.
const MAX_PENDING: usize = 10;

/// What is not on disk yet.
pub(super) struct Recording {
    pub(super) recorder: Recorder,
    /// Minutes that have ended and are not written yet, in their order.
    pub(super) pending: VecDeque<Arc<MinuteRecord>>,
    /// The day of the last minute that was written.
    pub(super) day: Option<Day>,
    /// The revision of the last checkpoint.
    pub(super) checkpoint: u64,
}

impl History {
    /// The revision after which events must be added.
    pub fn position(&self) -> u64 {
        self.recording.lock().recorder.position()
    }

    /// The events up to `revision` are missing: the log no longer has them.
    pub fn skip_to(&self, revision: u64) {
        self.recording.lock().recorder.skip_to(revision);
    }

    /// Adds the next events, and writes the minutes that they complete.
    ///
    /// # Errors
    /// If a minute cannot be written. The next call tries it again.
    pub fn record<'a>(&self, events: impl IntoIterator<Item = &'a Event>) -> Result<(), StoreError> {
        let mut events = events.into_iter().peekable();
        while events.peek().is_some() {
            let mut recording = self.recording.lock();
            let complete = events.by_ref().find_map(|event| recording.recorder.add(event));
            recording.begin_write(complete);
            drop(recording);
            self.write_pending()?;
        }
        Ok(())
    }

    /// All events up to this time were added.
    pub fn advance(&self, time: ClusterTime) -> Result<(), StoreError> {
        let mut recording = self.recording.lock();
        let complete = recording.recorder.advance(time);
        recording.begin_write(complete);
        drop(recording);
        self.write_pending()
    }

    /// Stores the current minute, if that many revisions were added since the last time. Without
    /// this, a restart loses the minute when the log no longer has its events.
    pub fn checkpoint(&self, revisions: u64) -> Result<(), StoreError> {
        self.write_pending()?;
        let record = {
            let mut recording = self.recording.lock();
            let position = recording.recorder.position();
            if position < recording.checkpoint.saturating_add(revisions) {
                return Ok(());
            }
            recording.checkpoint = position;
            recording.recorder.checkpoint()
        };
        let Some(record) = record else { return Ok(()) };
        let day = Day::of(record.header.minute);
        self.end_day_before(day);
        self.with_day(day, true, |store| store.write_checkpoint(&record))
            .map(drop)
    }

    fn write_pending(&self) -> Result<(), StoreError> {
        loop {
            let Some(oldest) = self.recording.lock().pending.front().cloned() else {
                return Ok(());
            };
            self.write(&oldest)?;
            self.recording
                .lock()
                .pending
                .retain(|minute| minute.header != oldest.header);
        }
    }

    fn write(&self, record: &MinuteRecord) -> Result<(), StoreError> {
        let minute = record.header.minute;
        let day = Day::of(minute);
        self.end_day_before(day);
        let write = |store: &Arc<DayStore>| {
            store.pack_before(hour_of(minute))?;
            store.write_minute(record)
        };
        retry_after_damage(|| self.with_day(day, true, write))?;
        self.counters.recorded.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Ends the last day before the next one is opened. Otherwise a crash could leave a hole
    /// between them.
    fn end_day_before(&self, day: Day) {
        let last = self.recording.lock().day.replace(day);
        if let Some(last) = last.filter(|last| *last != day) {
            self.end_day(last);
        }
    }

    /// Packs a day that no longer changes, and writes its checksum file.
    pub(super) fn end_day(&self, day: Day) {
        let index = self.with_day(day, false, |store| {
            store.pack_before(HOURS)?;
            let index = store.index();
            index.write(&self.path(day))?;
            Ok(index)
        });
        match index {
            Ok(Some(index)) => {
                if let Some(slot) = self.slot(day) {
                    slot.lock().index = Some(index);
                }
            }
            Ok(None) => {}
            Err(error) => tracing::warn!(%day, %error, "a day of history could not be closed"),
        }
    }
}

impl Recording {
    /// Keeps a complete minute readable until it is written.
    fn begin_write(&mut self, complete: Option<MinuteRecord>) {
        self.pending.extend(complete.map(Arc::new));
        if self.pending.len() > MAX_PENDING {
            // It is a gap, until it is copied from another node.
            self.pending.pop_front();
        }
    }

    /// What is not on disk of a circuit and of the cluster, by minute.
    pub(super) fn unwritten(&self, name: &CircuitName) -> Vec<(MinuteHeader, CircuitRecord, CircuitRecord)> {
        let of_pending = self.pending.iter().map(|record| {
            let of = |key: String| {
                let found = record.circuits.iter().find(|circuit| circuit.key == key);
                found.cloned().unwrap_or(CircuitRecord::empty(key))
            };
            (record.header, of(circuit_key(Some(name))), of(circuit_key(None)))
        });
        let of_current = self
            .recorder
            .current(Some(name))
            .zip(self.recorder.current(None))
            .map(|((header, circuit), (_, cluster))| (header, circuit, cluster));
        of_pending.chain(of_current).collect()
    }
}
