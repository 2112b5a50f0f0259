//! A sled database for each day, in a folder with the name of the day.
//!
//! sled 0.34 can panic with damaged files, and can wait for a lock that a killed process held. So
//! every call is guarded, and opening has a deadline.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::store::{Database, StoreError, Visit, Write};
use crate::time::Day;

/// A day opens in a fraction of a second.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the lock of a killed process can remain.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
const LOCK_PAUSE: Duration = Duration::from_millis(50);
/// The operating system caches the files, too.
const CACHE_BYTES: u64 = 4 * 1024 * 1024;
/// One collection frees up to 512 objects, and a write replaces only a few.
const WRITES_PER_COLLECTION: usize = 16;

/// `None` only while it is dropped.
struct SledDatabase(Option<sled::Db>);

/// Opens the database of a day in this folder of days. Creates it if it does not exist.
pub(crate) fn open_database(folder: &Path, day: Day) -> Result<Arc<dyn Database>, StoreError> {
    let path = folder.join(day.to_string());
    let (send, opened) = mpsc::sync_channel(1);
    let opening = thread::Builder::new().name("history-open".into());
    let failed = StoreError::io("start a thread to open", path.clone());
    // If it never ends, only this thread is lost. The caller may have given up by its end.
    opening
        .spawn(move || _ = send.send(open(&path)))
        .map_err(failed)?;
    let database = opened
        .recv_timeout(OPEN_TIMEOUT)
        .map_err(|_| StoreError::TimedOut)??;
    Ok(Arc::new(SledDatabase(Some(database))))
}

fn open(path: &Path) -> Result<sled::Db, StoreError> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        let result = guarded(|| {
            sled::Config::new()
                .path(path)
                .cache_capacity(CACHE_BYTES)
                .flush_every_ms(None)
                .open()
        });
        match result {
            Err(StoreError::Database(error))
                if error.to_string().contains("lock") && Instant::now() < deadline =>
            {
                thread::sleep(LOCK_PAUSE);
            }
            result => return result,
        }
    }
}

impl SledDatabase {
    fn tree(&self) -> sled::Result<&sled::Db> {
        let closed = || sled::Error::Unsupported("the database is closed".to_owned());
        self.0.as_ref().ok_or_else(closed)
    }
}

/// A damaged database can also panic when it is closed.
impl Drop for SledDatabase {
    fn drop(&mut self) {
        let database = self.0.take();
        if let Err(error) = guarded(move || {
            drop(database);
            Ok(())
        }) {
            tracing::debug!(%error, "a database of history was not closed properly");
        }
    }
}

impl Database for SledDatabase {
    fn append(&self, writes: Vec<Write>) -> Result<(), StoreError> {
        let count = writes.len();
        let mut batch = sled::Batch::default();
        for (key, value) in writes {
            match value {
                Some(value) => batch.insert(key, value),
                None => batch.remove(key),
            }
        }
        guarded(|| {
            self.tree()?.apply_batch(batch)?;
            free_replaced_pages(count);
            Ok(())
        })
    }

    fn range_while(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        guarded(|| {
            for entry in self.tree()?.range(from..to) {
                let (key, value) = entry?;
                if visit(&key, &value).is_break() {
                    break;
                }
            }
            Ok(())
        })
    }

    fn flush(&self) -> Result<(), StoreError> {
        guarded(|| self.tree()?.flush()).map(drop)
    }
}

/// Frees the pages that so many writes have replaced.
///
/// For each write, sled copies a page, and queues the old one in `crossbeam_epoch`. That crate
/// frees a few pages after every 128 operations, but a whole batch counts as one operation. So the
/// queue would grow by kilobytes for each write: by 1.5 GiB in a minute with 600,000 events.
fn free_replaced_pages(writes: usize) {
    for _ in 0..writes.div_ceil(WRITES_PER_COLLECTION) {
        crossbeam_epoch::pin().flush();
    }
}

/// Calls sled. A database that panicked is not used again: see [`History`](crate::History).
fn guarded<T>(call: impl FnOnce() -> sled::Result<T>) -> Result<T, StoreError> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(result) => result.map_err(|error| StoreError::Database(Box::new(error))),
        Err(panic) => Err(StoreError::Panicked(panic_message(&*panic))),
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let message = panic.downcast_ref::<String>().map(String::as_str);
    let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
    message.unwrap_or("no message").to_owned()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn large_batches_leave_no_backlog_of_replaced_pages() {
        let folder = tempfile::tempdir().expect("a folder");
        let database = open_database(folder.path(), Day::of(0)).expect("opened");
        let write_batch = |batch: u32| {
            let keys = (0..1000).map(|key| (1000 * batch + key).to_be_bytes().to_vec());
            let writes = keys.map(|key| (key, Some(vec![0; 20])));
            database.append(writes.collect()).expect("written");
        };
        (0..100).for_each(write_batch);

        // The queue keeps its order. So this runs when the pages of those batches have been freed.
        static IS_FREED: AtomicBool = AtomicBool::new(false);
        crossbeam_epoch::pin().defer(|| IS_FREED.store(true, Ordering::SeqCst));
        let further = (100..110).take_while(|_| !IS_FREED.load(Ordering::SeqCst));
        further.for_each(write_batch);
        assert!(IS_FREED.load(Ordering::SeqCst));
    }
}
