//! Guarded calls that end with a stream, and the limit on the wait for its items.

use std::fmt::{Debug, Display};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::{FutureExt, Stream, TryStream};
use pin_project_lite::pin_project;
use tokio::time::{Instant, Sleep};

use crate::calls::permit::OwnedPermit;
use crate::calls::running::Running;
use crate::calls::unseen;
use crate::calls::within::{Elapsed, WithinError};
use crate::client::circuit::Circuit;
use crate::outcome::ending::Ending;
use crate::outcome::failure::Failure;
use crate::types::call_error::CallError;

pin_project! {
    /// The stream of [`Circuit::call_stream`], or the body of [`Circuit::call_http`]. It passes
    /// the items on without buffering, and reports the outcome of its call.
    pub struct GuardedStream<S> {
        // `None` after a timeout, which cancels the work by dropping it.
        #[pin]
        pub(super) source: Option<S>,
        call: StreamCall,
    }
}

/// An admitted call that waits for one item after another.
pub(crate) struct StreamCall {
    running: Running<OwnedPermit>,
    timeout: Option<Duration>,
    /// The part of the timeout that opening the stream has used, until the first item.
    used: Duration,
    /// It exists only while the reader waits, so that the reader's own time does not count.
    timer: Option<Pin<Box<Sleep>>>,
    /// How the call ends if it is dropped now. `None`: the reader is waiting, so it is cancelled.
    if_dropped: Option<Ending>,
}

impl Circuit {
    /// As [`Circuit::call`], for a call that returns a stream of results, as the SDKs of language
    /// models and the server streams of tonic do.
    ///
    /// The first item is the dependency's answer, and the first error makes the call a failure.
    /// Dropping the stream after an item is a success. Dropping it before the first one, or while
    /// waiting for one, counts as ignored.
    ///
    /// `stream_timeout` is a `Duration` or `None`: the longest wait for the first item, including
    /// `open`, and for each next one. The time between an item and the next poll does not count.
    /// After a timeout, the stream yields [`WithinError::Elapsed`] and ends.
    ///
    /// # Errors
    /// As [`Circuit::call_within`].
    pub async fn call_stream<S, E>(
        &self,
        stream_timeout: impl Into<Option<Duration>>,
        open: impl Future<Output = Result<S, E>>,
    ) -> Result<GuardedStream<S>, CallError<WithinError<E>>>
    where
        S: TryStream<Error: Display + Debug>,
        E: Display + Debug,
    {
        let mut call = self.begin_stream(stream_timeout.into()).await?;
        let source = call.open(open, |opened| opened.as_ref().err().map(judge)).await;
        Ok(call.watch(source.map_err(CallError::Inner)?, Ending::Ignored))
    }

    pub(super) async fn begin_stream<E>(
        &self,
        timeout: Option<Duration>,
    ) -> Result<StreamCall, CallError<E>> {
        let permit = self.try_acquire_within(timeout).await.map_err(CallError::widen)?;
        Ok(StreamCall::new(permit.into_owned(), timeout))
    }
}

fn judge<E: Display + Debug>(error: &E) -> Ending {
    unseen::ending_of::<(), E>(Err(error))
}

impl StreamCall {
    pub(crate) fn new(permit: OwnedPermit, timeout: Option<Duration>) -> Self {
        Self {
            running: Running::new(permit),
            timeout,
            used: Duration::ZERO,
            timer: None,
            if_dropped: None,
        }
    }

    /// Runs the future that opens the stream. `judge` returns `None` if the call goes on.
    pub(crate) async fn open<T, E>(
        &mut self,
        open: impl Future<Output = Result<T, E>>,
        judge: impl FnOnce(&Result<T, E>) -> Option<Ending>,
    ) -> Result<T, WithinError<E>> {
        let (mut open, began) = (pin!(open), Instant::now());
        let opened = poll_fn(|context| self.wait(context, |context| open.as_mut().poll(context))).await;
        let opened = opened.map_err(WithinError::Elapsed)?;
        self.used = began.elapsed();
        if let Some(ending) = judge(&opened) {
            self.running.permit.end(ending);
        }
        opened.map_err(WithinError::Inner)
    }

    /// `if_unread`: how the call ends if nobody polls the stream.
    pub(crate) fn watch<S>(mut self, source: S, if_unread: Ending) -> GuardedStream<S> {
        self.if_dropped = Some(if_unread);
        GuardedStream {
            source: Some(source),
            call: self,
        }
    }

    /// Polls the work before the timer, so that a late reader still gets what has arrived.
    fn wait<T>(
        &mut self,
        context: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<Result<T, Elapsed>> {
        self.if_dropped = None;
        if let Poll::Ready(value) = self.running.poll(|| poll(context)) {
            (self.timer, self.used) = (None, Duration::ZERO);
            return Poll::Ready(Ok(value));
        }
        let Some(limit) = self.timeout else {
            return Poll::Pending;
        };
        let sleep = || Box::pin(tokio::time::sleep(limit.saturating_sub(self.used)));
        ready!(self.timer.get_or_insert_with(sleep).poll_unpin(context));
        let elapsed = Elapsed { limit };
        (self.running.permit).end(Ending::Failure(Failure::new(elapsed.to_string())));
        Poll::Ready(Err(elapsed))
    }
}

impl Drop for StreamCall {
    fn drop(&mut self) {
        if let Some(ending) = self.if_dropped.take().filter(|_| !std::thread::panicking()) {
            self.running.permit.end(ending);
        }
    }
}

impl<S> GuardedStream<S> {
    /// Gets the next item with `poll`, and tells the circuit. `judge` says what an error means.
    pub(crate) fn poll_item<T, E>(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<Option<Result<T, E>>>,
        judge: impl FnOnce(&E) -> Ending,
    ) -> Poll<Option<Result<T, WithinError<E>>>> {
        let mut this = self.project();
        let Some(source) = this.source.as_mut().as_pin_mut() else {
            return Poll::Ready(None);
        };
        let item = match ready!(this.call.wait(context, |context| poll(source, context))) {
            Ok(item) => item,
            Err(elapsed) => {
                this.source.set(None);
                return Poll::Ready(Some(Err(WithinError::Elapsed(elapsed))));
            }
        };
        let permit = &mut this.call.running.permit;
        match &item {
            Some(Ok(_)) => permit.item(),
            Some(Err(error)) => _ = permit.end(judge(error)),
            None => _ = permit.end(Ending::Success),
        }
        this.call.if_dropped = Some(Ending::Success);
        Poll::Ready(item).map_err(WithinError::Inner)
    }
}

impl<S: TryStream<Error: Display + Debug>> Stream for GuardedStream<S> {
    type Item = Result<S::Ok, WithinError<S::Error>>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_item(context, S::try_poll_next, judge)
    }
}

impl<S> Debug for GuardedStream<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GuardedStream").finish_non_exhaustive()
    }
}
