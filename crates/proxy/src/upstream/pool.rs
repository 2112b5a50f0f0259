//! Sends requests, and keeps unused connections for a short time.
//!
//! A connection is opened only while none is free. So there are at most as many as of callers.

use std::collections::VecDeque;
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::{MAX_POOL_IDLE, POOL_IDLE};
use crate::message::division::{HeadStart, PLAIN_LINE};
use crate::problem::{Kind, Problem};
use crate::upstream::connector::Connector;
use crate::upstream::encrypted::Renegotiation;
use crate::upstream::link::{Link, RequestBody};
use crate::upstream::socket::Output;

pub(crate) struct Pool<B> {
    connector: Connector,
    /// The unused connections with the times at which they expire. The last was used last.
    free: Mutex<VecDeque<(Link<B>, Instant)>>,
}

impl<B: RequestBody> Pool<B> {
    pub(crate) fn new(connector: Connector) -> Self {
        Self {
            connector,
            free: Mutex::default(),
        }
    }

    /// Sends a request whose head begins with `start`, and waits for the head of the response. The
    /// caller limits the time. The request takes another connection only if no byte was written.
    /// `own`: a connection that only this caller uses. `on_socket` gets each socket that is to
    /// write the request.
    pub(crate) async fn send(
        &self,
        mut request: Box<Request<B>>,
        start: &HeadStart,
        mut own: Option<Link<B>>,
        on_socket: impl Fn(Arc<Mutex<Output>>),
    ) -> Result<(Response<Incoming>, Link<B>), Problem> {
        let first_line = request.method().as_str().len() + PLAIN_LINE.len();
        loop {
            let (mut link, was_free) = match own.take().filter(is_free).or_else(|| self.take()) {
                Some(link) => (link, true),
                // Boxed, so that the future of each request is small.
                None => (Box::pin(self.connector.connect()).await?, false),
            };
            link.output.lock().expect(first_line, &start.bytes);
            on_socket(link.output.clone());
            let sent = link.sender.try_send_request(*request);
            let mut failed = match sent.await {
                Ok(response) => return Ok((response, link)),
                Err(failed) => failed,
            };
            request = match failed.take_message() {
                Some(unwritten) if was_free => Box::new(unwritten),
                _ => return Err(no_response(&failed.into_error())),
            };
        }
    }

    /// Keeps a connection whose request and response have ended.
    ///
    /// A request that meets the upstream's close fails, and cannot be repeated: the upstream may
    /// have read it. So the connection ends well before the time that the upstream has `announced`.
    pub(crate) fn give_back(&self, link: Link<B>, announced: Option<Duration>) {
        let life = announced.map_or(POOL_IDLE, |time| MAX_POOL_IDLE.min(time / 2));
        self.free.lock().push_back((link, Instant::now() + life));
    }

    pub(crate) fn close_expired(&self) {
        let now = Instant::now();
        self.free
            .lock()
            .retain(|(link, until)| now < *until && !link.sender.is_closed());
    }

    fn take(&self) -> Option<Link<B>> {
        let (now, mut free) = (Instant::now(), self.free.lock());
        let mut newest_first = std::iter::from_fn(|| free.pop_back());
        newest_first.find_map(|(link, until)| (now < until && is_free(&link)).then_some(link))
    }
}

fn is_free<B>(link: &Link<B>) -> bool {
    link.sender.is_ready() && link.output.lock().is_written()
}

fn no_response(error: &hyper::Error) -> Problem {
    let mut causes = std::iter::successors(error.source(), |error| (*error).source());
    let of_tls = causes.find_map(|cause| cause.downcast_ref::<io::Error>()?.get_ref());
    if of_tls.is_some_and(|cause| cause.is::<Renegotiation>()) {
        return Kind::UpstreamUnreachable.because(Renegotiation.to_string());
    }
    // With TLS 1.3, the upstream refuses a handshake only after the proxy has finished its part.
    if let Some(rustls::Error::AlertReceived(alert)) = of_tls.and_then(|cause| cause.downcast_ref()) {
        return Kind::UpstreamUnreachable.because(format!(
            "the upstream has ended TLS with the alert {alert:?}; it may want a client certificate, or another one"
        ));
    }
    Kind::UpstreamFailed.because(if error.is_parse_too_large() {
        "the head of the upstream's response is too large"
    } else if error.is_parse() {
        "the upstream's response is not valid HTTP/1.1"
    } else {
        "the upstream has closed the connection without a response"
    })
}
