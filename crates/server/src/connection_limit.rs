//! Limits the number of client connections, and counts them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::connection::spare::Spare;
use crate::stream_share::StreamShare;

/// Evicted connections can have one spare slot in this many. Health checks need the others.
const EVICTED_ONE_IN: usize = 4;

/// The limit, and the connections since the node started.
#[derive(Debug)]
pub struct ConnectionLimit {
    max: u32,
    /// Whether the descriptors allow less than `limits.max_connections`.
    is_lowered: bool,
    slots: Arc<Semaphore>,
    max_spare: usize,
    spare_slots: Arc<Semaphore>,
    /// Allows a part of the spare slots to evicted connections that have not ended yet.
    evicted_slots: Arc<Semaphore>,
    streams: Arc<StreamShare>,
    accepted: AtomicU64,
    rejected: AtomicU64,
    timed_out: AtomicU64,
    evicted: AtomicU64,
}

/// The slot of an open connection. It is free again when this is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    limit: Arc<ConnectionLimit>,
    /// Set if the connection is beyond the limit.
    pub(crate) spare: Option<Arc<Spare>>,
    permit: OwnedSemaphorePermit,
    /// Set if `permit` is a spare one, because the connection was evicted.
    evicted_permit: Option<OwnedSemaphorePermit>,
}

impl ConnectionLimit {
    /// Allows `max` connections, and `spare` more for health checks, metrics and operators.
    /// `is_lowered`: a lack of file descriptors has made `max` less than `limits.max_connections`.
    pub fn new(max: u32, spare: usize, is_lowered: bool) -> Self {
        Self {
            max,
            is_lowered,
            max_spare: spare,
            spare_slots: Arc::new(Semaphore::new(spare)),
            slots: Arc::new(Semaphore::new(max as usize)),
            evicted_slots: Arc::new(Semaphore::new(spare / EVICTED_ONE_IN)),
            streams: Arc::new(StreamShare::new(max)),
            evicted: AtomicU64::new(0),
            accepted: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
            timed_out: AtomicU64::new(0),
        }
    }

    /// Counts a new connection. `None`: the limit is reached, the connection must be closed.
    pub(crate) fn accept(self: &Arc<Self>) -> Option<ConnectionSlot> {
        let (permit, spare) = if let Ok(permit) = self.slots.clone().try_acquire_owned() {
            self.accepted.fetch_add(1, Relaxed);
            (permit, None)
        } else if let Ok(permit) = self.spare_slots.clone().try_acquire_owned() {
            (permit, Some(Arc::new(Spare::new(self.cause()))))
        } else {
            self.rejected.fetch_add(1, Relaxed);
            return None;
        };
        Some(ConnectionSlot {
            limit: self.clone(),
            spare,
            permit,
            evicted_permit: None,
        })
    }

    pub(crate) fn is_reached(&self) -> bool {
        self.slots.available_permits() == 0
    }

    /// Waits until the limit is no longer reached.
    pub(crate) async fn room(&self) {
        drop(self.slots.acquire().await);
    }

    /// Why there are no more slots, for the log and for refused callers.
    pub(crate) fn cause(&self) -> &'static str {
        match self.is_lowered {
            true => "the limit of open files allows no more; raise it (ulimit -n, LimitNOFILE)",
            false => "limits.max_connections is reached",
        }
    }

    /// The largest number of [spare](crate::connection::spare) connections.
    pub(crate) fn max_spare(&self) -> usize {
        self.max_spare
    }

    /// The largest number of open connections.
    pub fn max(&self) -> u32 {
        self.max
    }

    /// Open connections.
    pub fn open(&self) -> u64 {
        u64::from(self.max).saturating_sub(self.slots.available_permits() as u64)
    }

    /// Connections that were accepted.
    pub fn accepted(&self) -> u64 {
        self.accepted.load(Relaxed)
    }

    /// Connections that were closed because the limit was reached.
    pub fn rejected(&self) -> u64 {
        self.rejected.load(Relaxed)
    }

    /// Connections that were closed because the client was idle or read no response.
    pub fn timed_out(&self) -> u64 {
        self.timed_out.load(Relaxed)
    }

    /// Idle connections that were closed to make room for new ones.
    pub fn evicted(&self) -> u64 {
        self.evicted.load(Relaxed)
    }

    pub(crate) fn streams(&self) -> &Arc<StreamShare> {
        &self.streams
    }
}

impl ConnectionSlot {
    /// Counts the connection as closed for being idle.
    pub(crate) fn record_timeout(&self) {
        self.limit.timed_out.fetch_add(1, Relaxed);
    }

    /// Counts the connection as evicted. Returns whether its slot is free already, because a spare
    /// one lets it finish.
    pub(crate) fn evict(&mut self) -> bool {
        self.limit.evicted.fetch_add(1, Relaxed);
        let take = |slots: &Arc<Semaphore>| slots.clone().try_acquire_owned().ok();
        let Some((evicted, spare)) = take(&self.limit.evicted_slots).zip(take(&self.limit.spare_slots))
        else {
            return false;
        };
        (self.permit, self.evicted_permit) = (spare, Some(evicted));
        true
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        if self.spare.as_ref().is_some_and(|spare| !spare.has_served()) {
            self.limit.rejected.fetch_add(1, Relaxed);
        }
    }
}
