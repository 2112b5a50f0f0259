//! The controls of a lossy disk: its power, and other faults.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fuser::ReplyEmpty;
use nix::errno::Errno;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::loss::{Lost, Mode};
use super::store::{Attributes, ROOT, Store};

/// A lossy disk, mounted or not. Cloning is cheap, and all clones control the same disk.
#[derive(Clone, Debug)]
pub struct LossyDisk {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Notified after each change, so that requests to a slow disk check its state again.
    switched: Condvar,
}

/// How a sync fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failing {
    /// The sync returns EIO and nothing is written. The kernel still treats the data as written.
    Unwritten,
    /// The sync returns EIO, although everything was written.
    Written,
}

/// The moment of a power cut, relative to a sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// Before anything is synced.
    BeforeSync,
    /// After the sync, but before its caller receives an answer.
    AfterSync,
    /// After the caller received the answer.
    AfterAnswer,
}

/// Cuts the power at a sync. Without `mode` the power stays on and only the answer is withheld, so
/// that a process can be killed at that moment.
#[derive(Clone, Debug)]
pub struct Trigger {
    /// The moment.
    pub moment: Moment,
    /// Counts the syncs that have data to write; 1 is the next one.
    pub sync: u32,
    /// What happens to data that is not synced; `None`: the power stays on.
    pub mode: Option<Mode>,
    /// Disks that lose power at the same moment.
    pub others: Vec<(LossyDisk, Mode)>,
}

/// Counts the events on a disk, as proof of its faults.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    /// Writes.
    pub writes: u64,
    /// Syncs that had data to write.
    pub syncs: u64,
    /// Files and folders whose sync failed because of a fault.
    pub failed: Vec<String>,
    /// Requests that were slow because of a fault.
    pub slowed: u64,
    /// Requests that failed because the disk was full.
    pub refused: u64,
    /// The data that each power cut removed.
    pub cuts: Vec<Lost>,
    /// Requests without power.
    pub unpowered: u64,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) store: Store,
    open: BTreeMap<u64, Open>,
    next_handle: u64,
    is_on: bool,
    faults: Faults,
    trigger: Option<Trigger>,
    /// Requests that never received an answer because of a power cut.
    held: Vec<ReplyEmpty>,
    pub(super) counts: Counts,
}

/// An open file, or an open folder with its names at that time.
#[derive(Debug)]
struct Open {
    number: u64,
    names: Arc<Vec<(OsString, Attributes)>>,
}

#[derive(Debug, Default)]
struct Faults {
    failing: Option<(u32, Failing)>,
    failing_prefix: &'static str,
    slow_sync: Option<Duration>,
    slow_write: Option<Duration>,
    is_full: bool,
    copies_on_write: bool,
}

impl LossyDisk {
    /// Creates an empty disk of this size.
    pub(super) fn new(bytes: u64) -> Self {
        let state = State {
            store: Store::new(bytes),
            open: BTreeMap::new(),
            next_handle: 1,
            is_on: true,
            faults: Faults::default(),
            trigger: None,
            held: Vec::new(),
            counts: Counts::default(),
        };
        Self {
            shared: Arc::new(Shared {
                state: Mutex::new(state),
                switched: Condvar::new(),
            }),
        }
    }

    /// Cuts the power: data that was not synced is lost, and all requests fail until
    /// [`LossyDisk::power_up`]. Returns what was lost, which is nothing if the power was already
    /// off.
    pub fn cut(&self) -> Lost {
        self.cut_as(Mode::Clear)
    }

    /// Like [`LossyDisk::cut`], but some of the unsynced data survives. The seed determines which.
    pub fn torn(&self, seed: u64) -> Lost {
        self.cut_as(Mode::Torn(seed))
    }

    /// Cuts the power with this mode.
    pub fn cut_as(&self, mode: Mode) -> Lost {
        let lost = self.lock().cut(mode);
        self.shared.switched.notify_all();
        lost
    }

    /// Plans a power cut, replacing the previous plan.
    pub fn cut_at(&self, trigger: Trigger) {
        self.lock().trigger = Some(trigger);
    }

    /// Cancels the planned power cut. Returns whether there was one.
    pub fn disarm(&self) -> bool {
        self.lock().trigger.take().is_some()
    }

    /// Whether a request waits for an answer that was withheld.
    pub fn holds(&self) -> bool {
        !self.lock().held.is_empty()
    }

    /// Whether the power is on.
    pub fn is_on(&self) -> bool {
        self.lock().is_on
    }

    /// Ends the requests whose answers were withheld. Their processes must have been killed before,
    /// but cannot end while they wait.
    pub fn release(&self) {
        self.lock().held.clear();
    }

    /// Restores the power. No file may be open from before the cut.
    pub fn power_up(&self) {
        let mut state = self.lock();
        state.held.clear();
        state.trigger = None;
        state.is_on = true;
    }

    /// Makes the n-th sync with data to write fail, once. Only names with this prefix count.
    pub fn fail_fsync(&self, prefix: &'static str, nth: u32, failing: Failing) {
        let faults = &mut self.lock().faults;
        faults.failing = Some((nth, failing));
        faults.failing_prefix = prefix;
    }

    /// Delays each sync with data to write by this time.
    pub fn slow_fsync(&self, takes: Duration) {
        self.lock().faults.slow_sync = Some(takes);
    }

    /// Delays each write by this time.
    pub fn slow_writes(&self, takes: Duration) {
        self.lock().faults.slow_write = Some(takes);
    }

    /// Makes the disk full: all requests that need space fail.
    pub fn fill(&self) {
        self.lock().faults.is_full = true;
    }

    /// Like [`LossyDisk::fill`], on a file system that needs space even to overwrite data, as btrfs
    /// and ZFS do. So a preallocated file accepts nothing more.
    pub fn fill_copy_on_write(&self) {
        let faults = &mut self.lock().faults;
        (faults.is_full, faults.copies_on_write) = (true, true);
    }

    /// Ends all faults. Delayed requests continue immediately.
    pub fn heal(&self) {
        self.lock().faults = Faults::default();
        self.shared.switched.notify_all();
    }

    /// The events until now.
    pub fn counts(&self) -> Counts {
        self.lock().counts.clone()
    }

    /// Copies all files in their current state to another folder.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn save(&self, to: &Path) -> anyhow::Result<()> {
        self.save_folder(ROOT, to)
    }

    fn save_folder(&self, number: u64, to: &Path) -> anyhow::Result<()> {
        std::fs::create_dir_all(to)?;
        let names = self.lock().store.list(number)?;
        for (name, found) in names {
            let path = to.join(name);
            if found.is_folder {
                self.save_folder(found.number, &path)?;
            } else {
                let length = usize::try_from(found.size)?;
                std::fs::write(path, self.lock().store.read(found.number, 0, length)?)?;
            }
        }
        Ok(())
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock()
    }

    /// Syncs a file or folder and answers the request, with a delay if the disk is slow.
    pub(super) fn sync(&self, number: u64, reply: ReplyEmpty) {
        let mut state = self.lock();
        let slow = state.faults.slow_sync.filter(|_| state.store.is_unsynced(number));
        state.counts.slowed += u64::from(slow.is_some());
        drop(state);
        let this = self.clone();
        self.later(slow, move || this.sync_now(number, reply));
    }

    /// Writes data and passes the result to `done`, with a delay if the disk is slow.
    pub(super) fn write(
        &self,
        number: u64,
        at: u64,
        data: &[u8],
        done: impl FnOnce(Result<(), Errno>) + Send + 'static,
    ) {
        let mut state = self.lock();
        let slow = state.faults.slow_write;
        state.counts.slowed += u64::from(slow.is_some());
        if slow.is_none() {
            let outcome = state.write(number, at, data);
            drop(state);
            return done(outcome);
        }
        drop(state);
        let (this, data) = (self.clone(), data.to_vec());
        self.later(slow, move || {
            let outcome = this.lock().write(number, at, &data);
            done(outcome);
        });
    }

    /// Runs `then` immediately, or after a delay in which other requests are served.
    fn later(&self, takes: Option<Duration>, then: impl FnOnce() + Send + 'static) {
        let Some(takes) = takes else { return then() };
        let this = self.clone();
        std::thread::spawn(move || {
            let deadline = Instant::now() + takes;
            let mut state = this.lock();
            let is_slow = |state: &State| {
                state.is_on && (state.faults.slow_sync.is_some() || state.faults.slow_write.is_some())
            };
            while is_slow(&state) && Instant::now() < deadline {
                this.shared.switched.wait_until(&mut state, deadline);
            }
            drop(state);
            then();
        });
    }

    fn sync_now(&self, number: u64, reply: ReplyEmpty) {
        let mut state = self.lock();
        if let Err(error) = state.check() {
            return reply.error(to_fuse(error));
        }
        if !state.store.is_unsynced(number) {
            return reply.ok();
        }
        state.counts.syncs += 1;
        let name = state.store.name(number);
        if name.starts_with(state.faults.failing_prefix)
            && let Some(failing) = state.failing()
        {
            state.counts.failed.push(name);
            let outcome = match failing {
                Failing::Unwritten => state.store.fail_sync(number),
                Failing::Written => state.store.sync(number),
            };
            drop(state);
            return reply.error(to_fuse(outcome.err().unwrap_or(Errno::EIO)));
        }
        let Some(trigger) = state.trigger() else {
            let outcome = state.store.sync(number);
            state.collect();
            drop(state);
            return match outcome {
                Ok(_) => reply.ok(),
                Err(error) => reply.error(to_fuse(error)),
            };
        };
        if trigger.moment != Moment::BeforeSync
            && let Err(error) = state.store.sync(number)
        {
            return reply.error(to_fuse(error));
        }
        if trigger.moment == Moment::AfterAnswer {
            reply.ok();
        } else {
            state.held.push(reply);
        }
        if let Some(mode) = trigger.mode {
            state.cut(mode);
        }
        drop(state);
        for (disk, mode) in trigger.others {
            disk.cut_as(mode);
        }
        self.shared.switched.notify_all();
    }
}

impl State {
    /// # Errors
    /// If the power is off.
    pub(super) fn check(&mut self) -> Result<(), Errno> {
        if self.is_on {
            return Ok(());
        }
        self.counts.unpowered += 1;
        Err(Errno::EIO)
    }

    /// Checks a request that needs more space.
    ///
    /// # Errors
    /// If the disk is full.
    pub(super) fn check_room(&mut self) -> Result<(), Errno> {
        if self.faults.is_full {
            self.counts.refused += 1;
            return Err(Errno::ENOSPC);
        }
        Ok(())
    }

    /// The total and the free number of pages.
    pub(super) fn room(&self) -> (u64, u64) {
        let (all, free) = self.store.room();
        (all, if self.faults.is_full { 0 } else { free })
    }

    pub(super) fn open(&mut self, number: u64, names: Vec<(OsString, Attributes)>) -> u64 {
        let handle = self.next_handle;
        self.next_handle += 1;
        let names = Arc::new(names);
        self.open.insert(handle, Open { number, names });
        handle
    }

    pub(super) fn names(&self, handle: u64) -> Result<Arc<Vec<(OsString, Attributes)>>, Errno> {
        Ok(self.open.get(&handle).ok_or(Errno::EIO)?.names.clone())
    }

    /// The file of a handle. Handles from before a power cut are invalid.
    pub(super) fn opened(&mut self, handle: u64) -> Result<u64, Errno> {
        self.check()?;
        Ok(self.open.get(&handle).ok_or(Errno::EIO)?.number)
    }

    pub(super) fn close(&mut self, handle: u64) {
        self.open.remove(&handle);
        self.collect();
    }

    pub(super) fn collect(&mut self) {
        let open: BTreeSet<u64> = self.open.values().map(|open| open.number).collect();
        self.store.collect(&open);
    }

    /// Removes a name.
    pub(super) fn remove(&mut self, folder: u64, name: &OsStr, is_folder: bool) -> Result<(), Errno> {
        self.check()?;
        self.store.remove(folder, name, is_folder)?;
        self.collect();
        Ok(())
    }

    fn write(&mut self, number: u64, at: u64, data: &[u8]) -> Result<(), Errno> {
        self.check()?;
        self.counts.writes += 1;
        if self.faults.copies_on_write || self.store.grows(number, at, data.len()) {
            self.check_room()?;
        }
        self.store.write(number, at, data)
    }

    fn cut(&mut self, mode: Mode) -> Lost {
        if !self.is_on {
            return Lost::default();
        }
        self.is_on = false;
        self.open.clear();
        self.trigger = None;
        let lost = self.store.cut(mode);
        self.counts.cuts.push(lost);
        lost
    }

    /// How this sync fails, if it should.
    fn failing(&mut self) -> Option<Failing> {
        let (left, failing) = self.faults.failing.as_mut()?;
        *left = left.saturating_sub(1);
        if *left > 0 {
            return None;
        }
        let failing = *failing;
        self.faults.failing = None;
        Some(failing)
    }

    /// The planned power cut, if it belongs to this sync.
    fn trigger(&mut self) -> Option<Trigger> {
        let trigger = self.trigger.as_mut()?;
        trigger.sync = trigger.sync.saturating_sub(1);
        if trigger.sync > 0 {
            return None;
        }
        self.trigger.take()
    }
}

pub(super) fn to_fuse(error: Errno) -> fuser::Errno {
    fuser::Errno::from_i32(error as i32)
}
