//! Runs the connection of a caller to its end, with one timer for all its deadlines.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};

use crate::caller::socket::Socket;
use crate::caller::state::State;
use crate::caller::{Current, exchange, linger};
use crate::limits::MAX_HEAD_BYTES;
use crate::metrics::Metrics;

/// Dropping it reports the running call and closes the connection, also when its task is aborted.
struct Connection {
    stream: TcpStream,
    state: Arc<Mutex<State>>,
    current: Arc<Current>,
    /// Those that count this connection, also after a reload.
    metrics: Arc<Metrics>,
}

/// A connection, as its listener sees it.
pub(crate) struct Handle {
    pub(crate) task: AbortHandle,
    state: Weak<Mutex<State>>,
}

impl Handle {
    /// Since when the connection waits for a request. `None`: closing it would lose something.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        self.state.upgrade()?.lock().idle_since()
    }
}

/// Serves a connection in a new task of `tasks`.
// This is not generic, so all code of a request is optimized like this crate, and not for size like
// the command line.
#[inline(never)]
pub(crate) fn spawn(stream: TcpStream, current: Arc<Current>, tasks: &mut JoinSet<()>) -> Handle {
    let shared = current.load_full();
    shared.metrics.connections.fetch_add(1, Relaxed);
    // This fails only for a connection that is gone.
    let _ = stream.set_nodelay(true);
    let connection = Connection {
        stream,
        metrics: shared.metrics.clone(),
        state: Arc::new(Mutex::new(State::new(shared, Instant::now()))),
        current,
    };
    Handle {
        state: Arc::downgrade(&connection.state),
        task: tasks.spawn(connection.run()),
    }
}

impl Connection {
    async fn run(mut self) {
        if !self.serve().await {
            return;
        }
        let (last_upload, leaves_input, idle_timeout) = {
            let mut state = self.state.lock();
            state.left_at = Some(state.moved_at);
            (
                state.last_upload.take(),
                state.screen.leaves_input(),
                state.shared.settings.idle_timeout,
            )
        };
        if leaves_input {
            linger::close(&mut self.stream).await;
        } else if let Some(upload) = last_upload {
            linger::end_output(&mut self.stream).await;
            let _ = timeout(idle_timeout, upload).await;
        }
    }

    /// Returns whether the last response is written completely.
    async fn serve(&mut self) -> bool {
        let state = &self.state;
        let (reader, writer) = self.stream.split();
        let stream: &TcpStream = writer.as_ref();
        let socket = Socket {
            reader,
            stream,
            state,
            current: &self.current,
        };
        let service = service_fn(|request| exchange::respond(state.clone(), request));
        let mut http = Builder::new()
            .max_buf_size(MAX_HEAD_BYTES)
            .header_read_timeout(None)
            .title_case_headers(true)
            .serve_connection(TokioIo::new(socket), service);
        let mut reset = pin!(stream.ready(Interest::ERROR));
        let stopping = self.current.load().stopping.clone();
        let mut stopping = pin!(stopping.cancelled());
        let first_deadline = state.lock().deadline(false);
        let mut timer = pin!(sleep_until(first_deadline));
        let mut is_stopping = false;
        poll_fn(|cx| {
            loop {
                let ended = Pin::new(&mut http).poll(cx);
                is_stopping = is_stopping || stopping.as_mut().poll(cx).is_ready();
                let mut state = state.lock();
                state.report_answered();
                if matches!(ended, Poll::Ready(Ok(()))) && state.is_between_requests() {
                    return Poll::Ready(state.left_at.is_none());
                }
                let is_lost =
                    state.left_at.is_none() && (state.is_reset || reset.as_mut().poll(cx).is_ready());
                if ended.is_ready() || is_lost {
                    match state.on_caller_gone(Instant::now()) && ended.is_pending() {
                        // hyper may still wait for the socket.
                        true => continue,
                        false => return Poll::Ready(false),
                    }
                }
                if (state.is_cut && !state.has_output) || state.is_abandoned(is_stopping) {
                    return Poll::Ready(false);
                }
                state.waker.get_or_insert_with(|| cx.waker().clone());
                // A later deadline does not move the timer. So most requests never touch it.
                let deadline = state.deadline(is_stopping);
                if deadline < timer.deadline() || timer.is_elapsed() {
                    let now = Instant::now();
                    if deadline <= now {
                        match state.on_deadline(now) {
                            true => continue,
                            false => return Poll::Ready(false),
                        }
                    }
                    timer.as_mut().reset(deadline);
                }
                if timer.as_mut().poll(cx).is_pending() {
                    return Poll::Pending;
                }
            }
        })
        .await
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        // The task of an upload has the state too, so this breaks a circle.
        (state.call, state.last_upload, state.own_link, state.waker) = (None, None, None, None);
        // For HTTP/1.0, a plain close would be the proper end of a body without a length.
        if state.is_http_10 && (state.is_cut || state.has_output) {
            let _ = SockRef::from(&self.stream).set_linger(Some(Duration::ZERO));
        }
        self.metrics.connections.fetch_sub(1, Relaxed);
    }
}
