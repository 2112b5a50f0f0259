//! Closes a connection without cutting a response: when it is [evicted](super::eviction), or when
//! the node stops.
//!
//! hyper then finishes the responses that it has begun. With HTTP/2, it also sends GOAWAY, so the
//! client knows that it can send further requests on a new connection.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use hyper_util::server::graceful::{GracefulConnection, Watcher};
use pin_project_lite::pin_project;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::connection::idle::Exchanges;

pin_project! {
    /// Serves a connection until it ends.
    pub(crate) struct Graceful<C> {
        #[pin]
        connection: C,
        exchanges: Arc<Exchanges>,
        #[pin]
        stopping: WaitForCancellationFutureOwned,
        is_closing: bool,
        // The node waits for the connection for as long as this exists.
        _tracked: Watcher,
    }
}

impl<C> Graceful<C> {
    pub(crate) fn new(
        connection: C,
        exchanges: Arc<Exchanges>,
        stopping: &CancellationToken,
        tracked: Watcher,
    ) -> Self {
        Self {
            connection,
            exchanges,
            // A token of its own, because each poll locks it.
            stopping: stopping.child_token().cancelled_owned(),
            is_closing: false,
            _tracked: tracked,
        }
    }
}

impl<C: GracefulConnection> Future for Graceful<C> {
    type Output = C::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        // A read of the connection decides on its eviction.
        let polled = this.connection.as_mut().poll(cx);
        if polled.is_ready() || *this.is_closing {
            return polled;
        }
        if !this.exchanges.is_evicted() && this.stopping.poll(cx).is_pending() {
            return Poll::Pending;
        }
        *this.is_closing = true;
        this.connection.as_mut().graceful_shutdown();
        this.connection.poll(cx)
    }
}
