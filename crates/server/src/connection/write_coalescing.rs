//! Combines the responses of a connection into fewer writes.
//!
//! Reports of one log entry get their responses at the same time. But the first response wakes the
//! connection, and the runtime runs the task that was woken last before tasks that have waited
//! longer. So each response would be written on its own. To avoid this, a connection with other
//! pending calls first lets the tasks that are ready run once. A single call is not delayed.
//!
//! `brama-bench run report:64 local:64` measures the effect.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use pin_project_lite::pin_project;

/// Counts the calls of one connection that have no response yet. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingCalls {
    count: Arc<AtomicUsize>,
}

impl PendingCalls {
    /// Counts a call until it completes or is dropped.
    pub(crate) fn track<F>(&self, call: F) -> PendingCall<F> {
        self.count.fetch_add(1, Relaxed);
        let count = self.count.clone();
        PendingCall {
            call,
            guard: Some(PendingGuard { count }),
        }
    }

    fn any(&self) -> bool {
        self.count.load(Relaxed) > 0
    }
}

struct PendingGuard {
    count: Arc<AtomicUsize>,
}

impl Drop for PendingGuard {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Relaxed);
    }
}

pin_project! {
    /// A call that [`PendingCalls`] counts.
    pub(crate) struct PendingCall<F> {
        #[pin]
        call: F,
        guard: Option<PendingGuard>,
    }
}

impl<F: Future> Future for PendingCall<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let output = ready!(this.call.poll(cx));
        this.guard.take();
        Poll::Ready(output)
    }
}

pin_project! {
    /// A connection that combines its responses.
    pub(crate) struct CoalescedWrites<F> {
        #[pin]
        connection: F,
        pending_calls: PendingCalls,
        has_yielded: bool,
    }
}

impl<F> CoalescedWrites<F> {
    pub(crate) fn new(connection: F, pending_calls: PendingCalls) -> Self {
        Self {
            connection,
            pending_calls,
            has_yielded: false,
        }
    }
}

impl<F: Future> Future for CoalescedWrites<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        if !*this.has_yielded && this.pending_calls.any() {
            *this.has_yielded = true;
            // A task that wakes itself while it runs is queued behind all tasks that are ready.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        *this.has_yielded = false;
        this.connection.poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, poll_fn, ready};
    use std::sync::Mutex;

    use super::*;

    #[tokio::test]
    async fn a_connection_with_pending_calls_yields_once() {
        let order = Arc::new(Mutex::new(Vec::new()));
        let pending_calls = PendingCalls::default();
        let record = |name: &'static str| {
            let order = order.clone();
            async move { order.lock().expect("not poisoned").push(name) }
        };
        let call = pending_calls.track(pending::<()>());
        let first = tokio::spawn(CoalescedWrites::new(record("connection"), pending_calls.clone()));
        let second = tokio::spawn(record("other"));
        first.await.expect("no panic");
        second.await.expect("no panic");
        assert_eq!(*order.lock().expect("not poisoned"), ["other", "connection"]);

        drop(call);
        let first = tokio::spawn(CoalescedWrites::new(record("idle connection"), pending_calls));
        let second = tokio::spawn(record("another"));
        first.await.expect("no panic");
        second.await.expect("no panic");
        assert_eq!(
            order.lock().expect("not poisoned")[2..],
            ["idle connection", "another"]
        );
    }

    #[tokio::test]
    async fn a_call_is_pending_until_it_completes_or_is_dropped() {
        let pending_calls = PendingCalls::default();
        let mut completed = pending_calls.track(ready(7));
        let dropped = pending_calls.track(pending::<()>());
        assert!(pending_calls.any());
        let output = poll_fn(|cx| Pin::new(&mut completed).poll(cx)).await;
        assert_eq!(output, 7);
        assert!(pending_calls.any(), "one call is still pending");
        drop(dropped);
        assert!(!pending_calls.any());
    }
}
