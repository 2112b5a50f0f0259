//! The time that a call loses by stalls: "Lost time" in docs/internals/protocol.md.

use std::time::Duration;

/// Less lost time explains no timeout.
pub(crate) const MIN_LOST: Duration = Duration::from_millis(10);
/// A stall of the process that is this long is a pause: its connections may have broken.
pub(crate) const MIN_PAUSE: Duration = Duration::from_secs(3);

/// The time between two ticks of the process, by which calls of the fast path are timed.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// The stalls of the process during a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stalled {
    /// The sum of the stalls.
    pub total: Duration,
    /// The longest one.
    pub longest: Duration,
    /// About how long the call has run.
    pub span: Duration,
}
