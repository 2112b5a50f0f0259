//! Makes new calls wait while the cluster decides whether this client's failures open the circuit.
//!
//! Only the cluster opens a circuit, and a report takes a round trip, in which a busy process could
//! send thousands of calls to a dead dependency. The wait is called a hold. The fake cluster asks
//! for no holds, so that a program's tests can predict the number of calls. See "Hold" in
//! docs/internals/protocol.md.

use std::sync::Arc;
use std::time::Instant;

#[derive(Debug)]
pub(super) struct Hold {
    /// From this time on, the client decides without the answer.
    pub(super) until: Instant,
    /// The reason of the last failure.
    pub(super) reason: Arc<str>,
    /// Whether the failures are in the batch in flight.
    pub(super) is_sent: bool,
}
