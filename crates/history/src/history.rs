//! The whole history of a node, which has one database for each day.
//!
//! If the database of a day is damaged, the day is set aside and begins anew with its intact
//! minutes; the others are copied from other nodes. Nothing here stops the node.

mod answers;
mod auditing;
mod backup;
mod days;
mod exchange;
mod maintenance;
mod reading;
mod recording;
mod rescue;

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;

use brama_core::command::ClusterId;

use self::answers::Answers;
pub use self::backup::{Import, Part};
use self::days::{Slot, SlotState};
pub use self::exchange::Copying;
pub use self::reading::StoredHistory;
use self::recording::Recording;
use crate::audit_files::AuditFiles;
use crate::day_index::DayIndex;
use crate::lost_time::LostTimes;
use crate::minute::MinuteRecord;
use crate::recorder::Recorder;
use crate::store::{StoreError, days_in};
use crate::time::Day;

/// The history of a node.
pub struct History {
    folder: PathBuf,
    cluster: ClusterId,
    days: Mutex<BTreeMap<Day, Arc<Slot>>>,
    recording: Mutex<Recording>,
    /// Days before this one are not copied, because there is no space for them.
    oldest_allowed: Mutex<Day>,
    answers: Mutex<Answers>,
    audit_files: AuditFiles,
    lost: Arc<LostTimes>,
    /// The newest revision in the audit files.
    audit_position: AtomicU64,
    /// The last day whose audit file had no space for an event.
    full_audit_day: Mutex<Option<Day>>,
    /// Locked while a damaged day is moved or read.
    rescuing: Mutex<()>,
    counters: Counters,
    is_closed: AtomicBool,
}

/// Counts since the start.
#[derive(Debug, Default)]
pub struct Counters {
    /// Minutes that this node recorded.
    pub recorded: AtomicU64,
    /// Minutes that were copied from other nodes.
    pub copied: AtomicU64,
    /// Days that were damaged or missing.
    pub damaged: AtomicU64,
}

/// What history uses now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of days.
    pub days: u64,
    /// The size of their files.
    pub bytes: u64,
    /// Periods of which events are missing.
    pub gaps: u64,
}

impl History {
    /// Opens the history in a folder, and creates it if it does not exist. Continues after what was
    /// recorded before.
    pub fn open(folder: &Path, cluster: ClusterId) -> Result<Self, StoreError> {
        fs::create_dir_all(folder).map_err(StoreError::io("create", folder))?;
        let mut days = BTreeMap::new();
        for day in days_in(folder)? {
            let state = SlotState {
                index: DayIndex::read(&folder.join(day.to_string())),
                ..SlotState::default()
            };
            days.insert(day, Arc::new(Mutex::new(state)));
        }
        let audit_files = AuditFiles::new(folder, cluster);
        let history = Self {
            audit_position: AtomicU64::new(audit_files.last_revision()?),
            audit_files,
            lost: Arc::new(LostTimes::open(folder)?),
            full_audit_day: Mutex::default(),
            rescuing: Mutex::default(),
            folder: folder.to_owned(),
            cluster,
            days: Mutex::new(days),
            recording: Mutex::new(Recording {
                recorder: Recorder::after(0),
                pending: VecDeque::new(),
                day: None,
                checkpoint: 0,
            }),
            oldest_allowed: Mutex::new(Day::from_number(0)),
            answers: Mutex::default(),
            counters: Counters::default(),
            is_closed: AtomicBool::new(false),
        };
        let recorder = history.last_recorder()?;
        let mut recording = history.recording.lock();
        recording.checkpoint = recorder.position();
        recording.recorder = recorder;
        drop(recording);
        Ok(history)
    }

    /// Continues where the last process stopped.
    fn last_recorder(&self) -> Result<Recorder, StoreError> {
        let newest: Vec<Day> = self.days.lock().keys().rev().copied().collect();
        for day in newest {
            // A damaged day is replaced, and can be empty then.
            let last = self.with_day(day, false, |store| Ok((store.last(), store.read_checkpoint()?)));
            let (last, checkpoint) = match last {
                Ok(Some(found)) => found,
                // On a full disk, history must open, so that it can remove old days.
                Err(error) if !error.means_damage() && !error.is_disk_full() => return Err(error),
                _ => continue,
            };
            let is_newer = |record: &MinuteRecord| last.is_none_or(|last| record.header.minute > last.minute);
            let resumed = checkpoint
                .filter(is_newer)
                .and_then(|record| Recorder::resume(&record));
            match (resumed, last) {
                (Some(recorder), _) => return Ok(recorder),
                (None, Some(last)) => return Ok(Recorder::after(last.last)),
                (None, None) => {}
            }
        }
        Ok(Recorder::after(0))
    }

    /// Closes all days. Everything fails from then on.
    pub fn close(&self) {
        self.is_closed.store(true, Relaxed);
        let days: Vec<Arc<Slot>> = self.days.lock().values().cloned().collect();
        for slot in days {
            slot.lock().store = None;
        }
    }

    /// Counts since the start.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }
}
