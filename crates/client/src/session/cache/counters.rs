//! Two counters that many threads increment without waiting for each other.
//!
//! Each thread has a slot of its own, as long as there are enough. No other thread writes to it, so
//! an increment is a load and a store instead of a locked instruction. Further threads share a few
//! slots and use `fetch_add`. Slots are never reset: the reader remembers the values that it has
//! read.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use crossbeam_utils::CachePadded;
use parking_lot::Mutex;

/// What is counted. A thread has both counts in one cache line.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Count {
    Admitted,
    Successes,
}

#[derive(Debug)]
pub(crate) struct ThreadCounters {
    /// One slot for each thread.
    own: Box<[CachePadded<[AtomicU64; 2]>]>,
    /// The slots of the threads that have none of their own.
    shared: Box<[CachePadded<[AtomicU64; 2]>]>,
}

/// Threads with a slot of their own: twice as many as processors, so that short-lived threads get
/// one too.
static OWN_SLOTS: LazyLock<usize> = LazyLock::new(|| {
    let processors = std::thread::available_parallelism().map_or(8, usize::from);
    (processors * 2).next_power_of_two().clamp(8, 128)
});

impl ThreadCounters {
    pub(crate) fn new() -> Self {
        let slots = |count| (0..count).map(|_| CachePadded::default()).collect();
        Self {
            own: slots(*OWN_SLOTS),
            shared: slots(*OWN_SLOTS / 4),
        }
    }

    /// Wait-free. Allocates nothing, except when a thread counts for the first time. Returns the
    /// count of its slot before.
    #[inline]
    pub(crate) fn increment(&self, which: Count) -> u64 {
        let thread = thread_number();
        if let Some(count) = self.own.get(thread).map(|slot| &slot[which as usize]) {
            // No other thread writes here, see `ThreadNumber`.
            let before = count.load(Ordering::Relaxed);
            count.store(before + 1, Ordering::Relaxed);
            before
        } else {
            self.increment_shared(thread, which)
        }
    }

    #[cold]
    fn increment_shared(&self, thread: usize, which: Count) -> u64 {
        self.shared[thread % self.shared.len()][which as usize].fetch_add(1, Ordering::Relaxed)
    }

    /// What was counted since the last call. `read`: the sum that the last call read.
    pub(crate) fn take(&self, which: Count, read: &mut u64) -> u64 {
        let slots = self.own.iter().chain(&self.shared);
        let sum = slots
            .map(|slot| slot[which as usize].load(Ordering::Relaxed))
            .sum();
        sum - std::mem::replace(read, sum)
    }
}

/// The number of a thread. No other living thread has it. A number passes to another thread only
/// through a lock, so the new owner sees what the last one counted.
struct ThreadNumber(usize);

struct Numbers {
    free: BinaryHeap<Reverse<usize>>,
    next: usize,
}

static NUMBERS: Mutex<Numbers> = Mutex::new(Numbers {
    free: BinaryHeap::new(),
    next: 0,
});

/// [`CACHED`] before the thread has a number.
const NOT_CACHED: usize = usize::MAX;
/// A number without a slot of its own.
const SHARED: usize = usize::MAX - 1;

thread_local! {
    static NUMBER: ThreadNumber = ThreadNumber::take();
    /// A copy of [`NUMBER`] without a destructor: it is faster to read.
    static CACHED: Cell<usize> = const { Cell::new(NOT_CACHED) };
}

#[inline]
fn thread_number() -> usize {
    let cached = CACHED.get();
    if cached == NOT_CACHED {
        first_thread_number()
    } else {
        cached
    }
}

#[cold]
fn first_thread_number() -> usize {
    // When a thread ends, another one may have its number already. Then it uses a shared slot.
    let number = NUMBER.try_with(|number| number.0).unwrap_or(SHARED);
    CACHED.set(number);
    number
}

impl ThreadNumber {
    fn take() -> Self {
        let mut numbers = NUMBERS.lock();
        let number = numbers.free.pop().map(|Reverse(number)| number);
        Self(number.unwrap_or_else(|| {
            numbers.next += 1;
            numbers.next - 1
        }))
    }
}

impl Drop for ThreadNumber {
    fn drop(&mut self) {
        CACHED.set(SHARED);
        NUMBERS.lock().free.push(Reverse(self.0));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn no_count_is_lost_when_threads_start_and_end() {
        const ROUNDS: u64 = 6;
        const EACH: u64 = 2000;
        let counters = Arc::new(ThreadCounters::new());
        let threads = 2 * (counters.own.len() + counters.shared.len()) as u64;
        let (mut read, mut sum) = (0, 0);
        for _ in 0..ROUNDS {
            let running: Vec<_> = (0..threads)
                .map(|_| {
                    let counters = counters.clone();
                    std::thread::spawn(move || {
                        (0..EACH).for_each(|_| _ = counters.increment(Count::Successes))
                    })
                })
                .collect();
            sum += counters.take(Count::Successes, &mut read);
            for thread in running {
                thread.join().unwrap();
            }
        }
        assert_eq!(
            sum + counters.take(Count::Successes, &mut read),
            ROUNDS * threads * EACH
        );
        assert_eq!(counters.take(Count::Successes, &mut read), 0);
    }
}
