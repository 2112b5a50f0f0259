//! Limits the share of connections that long-lived streams can take, so that some are left for
//! reports.
//!
//! A connection with a stream is never idle, so it keeps its slot for good. With HTTP/1.1 it can
//! carry nothing else, so a client with a stream of views reports on another one. If streams took
//! all slots, these clients would be connected, and a dead dependency would stay healthy. So each
//! such stream reserves a fifth of a slot, and any stream that needs a reserved slot is refused.
//!
//! With HTTP/2, one connection carries the stream and the reports. It reserves nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use parking_lot::Mutex;

/// So many streams of views with HTTP/1.1 reserve one slot for reports.
const STREAMS_PER_RESERVED_SLOT: u32 = 5;

/// The connections of a node that have a stream.
#[derive(Debug)]
pub(crate) struct StreamShare {
    max_connections: u32,
    held: Mutex<Held>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Held {
    all: u32,
    reserving: u32,
}

/// The number of streams of one connection. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnStreams(Arc<AtomicU32>);

/// A stream counts until this is dropped.
#[derive(Debug)]
pub(crate) struct StreamGuard {
    share: Arc<StreamShare>,
    own: OwnStreams,
    reserves: bool,
}

impl StreamShare {
    pub(crate) fn new(max_connections: u32) -> Self {
        Self {
            max_connections,
            held: Mutex::default(),
        }
    }

    /// Counts a new stream of a connection. `reserves`: whether its client needs another
    /// connection for reports. `None`: it would take a slot that reports need.
    pub(crate) fn admit(self: &Arc<Self>, own: &OwnStreams, reserves: bool) -> Option<StreamGuard> {
        let mut held = self.held.lock();
        if own.0.load(Relaxed) == 0 {
            let after = Held {
                all: held.all + 1,
                reserving: held.reserving + u32::from(reserves),
            };
            let reserved = after.reserving.div_ceil(STREAMS_PER_RESERVED_SLOT);
            if reserved > 0 && after.all + reserved > self.max_connections {
                return None;
            }
            *held = after;
        }
        own.0.fetch_add(1, Relaxed);
        Some(StreamGuard {
            share: self.clone(),
            own: own.clone(),
            reserves,
        })
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        let mut held = self.share.held.lock();
        if self.own.0.fetch_sub(1, Relaxed) == 1 {
            held.all -= 1;
            held.reserving -= u32::from(self.reserves);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_streams_of_http1_reserve_slots() {
        let share = Arc::new(StreamShare::new(8));
        let fill = |reserves| -> Vec<_> {
            (0..20)
                .filter_map(|_| share.admit(&OwnStreams::default(), reserves))
                .collect()
        };
        assert_eq!(fill(true).len(), 6);
        assert_eq!(fill(false).len(), 20, "the limit of connections applies to these");

        let (one, own) = (share.admit(&OwnStreams::default(), true), OwnStreams::default());
        let (first, others) = (share.admit(&own, false), fill(false));
        assert!(one.is_some() && first.is_some() && others.len() == 5);
        assert!(
            share.admit(&own, false).is_some(),
            "its connection counts already"
        );
    }
}
