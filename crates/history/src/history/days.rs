//! Opens and closes the databases of days.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Instant, SystemTime};

use parking_lot::Mutex;

use super::History;
use crate::day_index::DayIndex;
use crate::day_store::DayStore;
use crate::sled_store::open_database;
use crate::store::StoreError;
use crate::time::Day;

/// Past days whose databases stay open for the next question. Each takes tens of megabytes.
const MAX_OPEN_DAYS: usize = 3;

/// A day that has a folder.
pub(super) type Slot = Mutex<SlotState>;

#[derive(Default)]
pub(super) struct SlotState {
    pub(super) store: Option<Arc<DayStore>>,
    pub(super) used_at: Option<Instant>,
    /// From the checksum file. `None`: the day can still change.
    pub(super) index: Option<DayIndex>,
    pub(super) checked_at: Option<Instant>,
    /// The files after their last use. If they change meanwhile, somebody else has changed them.
    pub(super) files: Option<Files>,
}

/// The size and the newest change of a day's files.
pub(super) type Files = (u64, Option<SystemTime>);

impl History {
    pub(super) fn path(&self, day: Day) -> PathBuf {
        self.folder.join(day.to_string())
    }

    pub(super) fn slot(&self, day: Day) -> Option<Arc<Slot>> {
        self.days.lock().get(&day).cloned()
    }

    /// Uses the database of a day. `None`: there is none, and `create` is not set. After an error
    /// that means damage, the day has begun anew.
    pub(super) fn with_day<T>(
        &self,
        day: Day,
        create: bool,
        work: impl FnOnce(&Arc<DayStore>) -> Result<T, StoreError>,
    ) -> Result<Option<T>, StoreError> {
        if self.is_closed.load(Relaxed) {
            return Err(StoreError::Closed);
        }
        let slot = match self.slot(day) {
            Some(slot) => slot,
            None if create => self.days.lock().entry(day).or_default().clone(),
            None => return Ok(None),
        };
        let store = self.open_day(day, &slot);
        let result = store.and_then(|store| work(&store));
        self.close_unused();
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error) => {
                slot.lock().store = None;
                if error.means_damage() {
                    self.replace(day, &error);
                }
                Err(error)
            }
        }
    }

    /// Closes the days that nobody has used for longest.
    fn close_unused(&self) {
        let days: Vec<(Day, Arc<Slot>)> = self.all_days();
        let mut open: Vec<(Option<Instant>, Day, Arc<Slot>)> = Vec::new();
        for (day, slot) in days {
            // Somebody uses it otherwise.
            let used_at = slot.try_lock().and_then(|state| {
                let is_closable = state.index.is_some() && state.store.is_some();
                is_closable.then_some(state.used_at)
            });
            open.extend(used_at.map(|used_at| (used_at, day, slot)));
        }
        open.sort_unstable_by_key(|(used_at, day, _)| (*used_at, *day));
        let surplus = open.len().saturating_sub(MAX_OPEN_DAYS);
        for (_, day, slot) in open.into_iter().take(surplus) {
            let Some(mut state) = slot.try_lock() else {
                continue;
            };
            let is_used = |store: &Arc<DayStore>| Arc::strong_count(store) > 1;
            if !state.store.as_ref().is_some_and(is_used) {
                state.store = None;
                state.files = files(&self.path(day));
            }
        }
    }

    pub(super) fn all_days(&self) -> Vec<(Day, Arc<Slot>)> {
        let days = self.days.lock();
        days.iter().map(|(day, slot)| (*day, slot.clone())).collect()
    }

    pub(super) fn open_day(&self, day: Day, slot: &Slot) -> Result<Arc<DayStore>, StoreError> {
        let mut state = slot.lock();
        state.used_at = Some(Instant::now());
        if let Some(store) = &state.store {
            return Ok(store.clone());
        }
        if self.is_closed.load(Relaxed) {
            return Err(StoreError::Closed);
        }
        let store = Arc::new(DayStore::new(
            day,
            open_database(&self.folder, day)?,
            self.cluster,
        )?);
        if state.index.as_ref().is_some_and(|index| *index != store.index()) {
            return Err(StoreError::Damaged(
                "its minutes are not those of its checksum file".to_owned(),
            ));
        }
        state.store = Some(store.clone());
        state.files = files(&self.path(day));
        Ok(store)
    }
}

/// Repeats `work` once after an error that means damage, because the day has begun anew then.
pub(super) fn retry_after_damage<T>(
    mut work: impl FnMut() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    match work() {
        Err(error) if error.means_damage() => work(),
        result => result,
    }
}

/// `None`: the folder cannot be read.
pub(super) fn files(folder: &Path) -> Option<Files> {
    let mut found = (0, None);
    let mut folders = vec![folder.to_owned()];
    while let Some(next) = folders.pop() {
        let entries = match fs::read_dir(&next) {
            Ok(entries) => entries,
            Err(_) if next == folder => return None,
            Err(_) => continue,
        };
        for entry in entries.flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            if metadata.is_dir() {
                folders.push(entry.path());
            } else if !entry.file_name().to_string_lossy().starts_with("day.json") {
                found.0 += metadata.len();
                found.1 = found.1.max(metadata.modified().ok());
            }
        }
    }
    Some(found)
}
