//! Limits the memory of all streams of a node together: `limits.max_watch_bytes`.
//!
//! A client chooses how many circuits its stream watches, so a stream first needs a [`Reservation`]
//! for the memory that grows with its request or its views. The memory that each stream needs
//! anyway is limited by the number of subscribers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The memory for streams is used up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the watched circuits of this node have reached its limit of {limit} bytes \
     (limits.max_watch_bytes): try another node, or watch fewer circuits"
)]
pub struct MemoryFull {
    /// The value of `limits.max_watch_bytes`, in bytes.
    pub limit: u64,
}

/// The bytes that streams may use, and the bytes that they use. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct MemoryLimit {
    limit: u64,
    used: Arc<AtomicU64>,
}

/// Bytes that count as used until the reservation is dropped.
#[derive(Debug)]
pub struct Reservation {
    memory: MemoryLimit,
    bytes: usize,
}

impl MemoryLimit {
    pub(crate) fn new(limit: u64) -> Self {
        Self {
            limit,
            used: Arc::default(),
        }
    }

    pub(crate) fn used(&self) -> u64 {
        self.used.load(Relaxed)
    }

    /// A reservation of no bytes.
    pub(crate) fn nothing(&self) -> Reservation {
        Reservation {
            memory: self.clone(),
            bytes: 0,
        }
    }

    pub(crate) fn reserve(&self, bytes: usize) -> Result<Reservation, MemoryFull> {
        let mut reservation = self.nothing();
        reservation.grow(bytes)?;
        Ok(reservation)
    }
}

impl Reservation {
    /// Adds `bytes` to the reservation. An error leaves the reservation unchanged.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<(), MemoryFull> {
        let MemoryLimit { limit, used } = &self.memory;
        let add = |used: u64| used.checked_add(bytes as u64).filter(|sum| sum <= limit);
        used.try_update(Relaxed, Relaxed, add)
            .map_err(|_| MemoryFull { limit: *limit })?;
        self.bytes += bytes;
        Ok(())
    }

    /// Grows the reservation to at least `bytes`.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), MemoryFull> {
        match bytes.saturating_sub(self.bytes) {
            0 => Ok(()),
            missing => self.grow(missing),
        }
    }

    pub(crate) fn shrink(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        self.memory.used.fetch_sub(bytes as u64, Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}
