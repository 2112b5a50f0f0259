//! What nodes copy from each other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use prost::Message as _;

use brama_core::ClusterTime;
use brama_proto::v1;

use super::History;
use crate::day_index::DayIndex;
use crate::day_store::MinuteCopy;
use crate::lost_time::LostTimes;
use crate::minute::circuit_name;
use crate::records::{CircuitRecords, MinuteHeader};
use crate::store::StoreError;
use crate::time::{Day, HOURS, minute_of};

/// Minutes that are copied from another node.
pub struct Copying {
    pub(super) day: Day,
    copy: MinuteCopy,
    lost: Arc<LostTimes>,
}

impl History {
    /// The complete minutes of each day: for each hour, a bit for each minute.
    pub fn minutes(&self) -> Vec<(Day, [u64; 24])> {
        let indexes = self.indexes().into_iter();
        indexes.map(|(day, index)| (day, index.minutes)).collect()
    }

    /// Which hours another node has more of, by its answer of [`History::minutes`]. Later minutes
    /// than the last recorded one are left out: this node will record them itself.
    pub fn missing(&self, theirs: &[(Day, [u64; 24])], now: ClusterTime, keep: Duration) -> Vec<(Day, u8)> {
        let own: BTreeMap<Day, [u64; 24]> = self.minutes().into_iter().collect();
        let (recorded_until, oldest) = {
            let recording = self.recording.lock();
            let current = recording.recorder.minute();
            let pending = recording.pending.front().map(|record| record.header.minute);
            let until = pending.or(current).unwrap_or_else(|| minute_of(now));
            (until, *self.oldest_allowed.lock())
        };
        let keep_micros = u64::try_from(keep.as_micros()).unwrap_or(u64::MAX);
        let kept_from = ClusterTime::from_micros(now.as_micros().saturating_sub(keep_micros));
        let oldest = oldest.max(Day::of(minute_of(kept_from)));
        let mut missing = Vec::new();
        for (day, hours) in theirs.iter().filter(|(day, _)| *day >= oldest) {
            let own = own.get(day).copied().unwrap_or_default();
            for (hour, (theirs, own)) in (0..HOURS).zip(hours.iter().zip(own)) {
                let before = recorded_until.saturating_sub(day.hour(hour)).min(60);
                let ended = 1_u64.checked_shl(before).map_or(u64::MAX, |bit| bit - 1);
                if theirs & !own & ended != 0 {
                    missing.push((*day, hour));
                }
            }
        }
        missing
    }

    /// The headers of the complete minutes of an hour.
    pub fn headers(&self, day: Day, hour: u8) -> Result<Vec<MinuteHeader>, StoreError> {
        let headers = self.with_day(day, false, |store| Ok(store.headers(hour)))?;
        Ok(headers.unwrap_or_default())
    }

    /// Calls `visit` with the records of all circuits of an hour.
    pub fn read_hour(
        &self,
        day: Day,
        hour: u8,
        visit: &mut dyn FnMut(CircuitRecords),
    ) -> Result<(), StoreError> {
        self.with_day(day, false, |store| store.read_hour(hour, visit))
            .map(drop)
    }

    /// Begins to copy minutes of an hour from another node.
    pub fn copy(&self, day: Day, headers: Vec<MinuteHeader>) -> Result<Copying, StoreError> {
        self.reopen(day)?;
        let copy = self.with_day(day, true, |store| Ok(store.copy(headers)))?;
        let copy = copy.ok_or_else(|| StoreError::Damaged("the day was removed".to_owned()))?;
        let lost = self.lost.clone();
        Ok(Copying { day, copy, lost })
    }

    /// A closed day changes, until [`History::maintain`] closes it again.
    pub(super) fn reopen(&self, day: Day) -> Result<(), StoreError> {
        if let Some(slot) = self.slot(day) {
            slot.lock().index = None;
        }
        DayIndex::remove(&self.path(day))
    }

    /// Completes the minutes of which all records have arrived. Returns their number.
    pub fn finish_copy(&self, copying: Copying) -> Result<u64, StoreError> {
        let Copying { day, copy, .. } = copying;
        self.reopen(day)?;
        let count = copy.finish()?;
        self.counters.copied.fetch_add(count, Relaxed);
        Ok(count)
    }
}

impl Copying {
    /// Adds the records of the next circuit.
    pub fn add(&mut self, records: CircuitRecords) -> Result<(), StoreError> {
        if circuit_name(&records.key).is_none() {
            let mut events = records
                .events
                .iter()
                .flat_map(|(.., event)| v1::Event::decode(&event[..]));
            events.try_for_each(|event| self.lost.note(&event))?;
        }
        self.copy.add(records)
    }
}
