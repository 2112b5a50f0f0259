//! Makes new calls wait while the cluster decides whether this client's failures open the circuit.
//!
//! Only the cluster opens a circuit, and a report takes a round trip, in which a busy process could
//! send thousands of calls to a dead dependency. The wait is called a hold. The fake cluster asks
//! for no holds, so that a program's tests can predict the number of calls. See "Hold" in
//! docs/internals/protocol.md.

use std::sync::Arc;
use std::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Holds {
    current: Option<Hold>,
}

#[derive(Debug)]
pub(super) struct Hold {
    /// From this time on, the client decides without the answer.
    pub(super) until: Instant,
    /// The reason of the last failure.
    pub(super) reason: Arc<str>,
    /// Whether the failures are in the batch in flight.
    is_sent: bool,
}

impl Holds {
    pub(super) fn current(&self) -> Option<&Hold> {
        self.current.as_ref()
    }

    pub(super) fn begin(&mut self, until: Instant, reason: Arc<str>) {
        self.current.get_or_insert(Hold {
            until,
            reason,
            is_sent: false,
        });
    }

    /// Notes that all outcomes so far are in the batch in flight.
    pub(super) fn on_sent(&mut self) {
        if let Some(hold) = &mut self.current {
            hold.is_sent = true;
        }
    }

    /// Notes that the cluster has answered the batch in flight. Returns whether that ends a hold.
    pub(super) fn on_answered(&mut self) -> bool {
        self.current.take_if(|hold| hold.is_sent).is_some()
    }

    pub(super) fn end(&mut self) {
        self.current = None;
    }
}
