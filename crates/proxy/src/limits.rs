//! The limits that no setting changes, and the count of running calls.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The largest head of a request or a response, and the size of each buffer for a body.
pub(crate) const MAX_HEAD_BYTES: usize = 32 * 1024;
/// The most headers of a message. It is also hyper's limit, unless that allocates for each message.
pub(crate) const MAX_HEADERS: usize = 100;
/// The longest time from the first byte of a request's head to its last.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The start of an error's body, or of a server-sent event, in which the provider's code is sought.
pub(crate) const MAX_ERROR_BYTES: usize = 4096;

/// A caller that leaves within this time has changed its mind, and has not waited in vain.
pub(crate) const EARLY_LEAVE: Duration = Duration::from_millis(250);
/// A caller that closes its direction during a response has left, if the response pauses this long.
pub(crate) const UNSURE_END: Duration = Duration::from_millis(250);
/// A failed status waits this long for its body.
pub(crate) const URGENT_OUTCOME: Duration = Duration::from_secs(1);
/// The body of a request with `Expect: 100-continue` waits this long for the upstream's consent.
pub(crate) const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);
/// The life of an unused connection to an upstream that announces none. gunicorn closes its own
/// after 2 s, others after 1 s, and a request that meets that moment fails.
pub(crate) const POOL_IDLE: Duration = Duration::from_millis(750);
/// Its longest life. A balancer can close sooner than the server behind it announces.
pub(crate) const MAX_POOL_IDLE: Duration = Duration::from_secs(4);
/// While the proxy stops, an unused connection stays this long. A request can be on its way.
pub(crate) const DRAIN_IDLE: Duration = Duration::from_millis(250);
/// After its last response, the proxy discards the rest of an upload for this long.
pub(crate) const LINGER: Duration = Duration::from_secs(30);
/// A pause of this length ends that earlier.
pub(crate) const LINGER_PAUSE: Duration = Duration::from_secs(2);

/// The running calls of a dependency. Clones share the count, so it outlasts a reload.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunningCalls(Arc<AtomicUsize>);

/// One of the [`RunningCalls`], until it is dropped.
#[derive(Debug)]
pub(crate) struct CallSlot(RunningCalls);

impl RunningCalls {
    /// `None`: `cap` calls are running.
    pub(crate) fn begin(&self, cap: Option<usize>) -> Option<CallSlot> {
        let one_more = |running| cap.is_none_or(|cap| running < cap).then_some(running + 1);
        self.0.try_update(Relaxed, Relaxed, one_more).ok()?;
        Some(CallSlot(self.clone()))
    }
}

impl Drop for CallSlot {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Relaxed);
    }
}
