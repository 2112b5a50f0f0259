//! Sends requests, and keeps unused connections for a short time.
//!
//! A connection is opened only while none is free. So there are at most as many as of callers.

use std::collections::VecDeque;
use std::error::Error;

use http::{Request, Response};
use http_body::Body;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::POOL_IDLE;
use crate::message::division::{HeadStart, PLAIN_LINE};
use crate::problem::{Kind, Problem};
use crate::upstream::connector::{Connector, Link};

pub(crate) struct Pool<B> {
    connector: Connector,
    /// The unused connections with the times at which they expire, the newest last.
    free: Mutex<VecDeque<(Link<B>, Instant)>>,
}

impl<B> Pool<B>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    pub(crate) fn new(connector: Connector) -> Self {
        Self {
            connector,
            free: Mutex::default(),
        }
    }

    /// Sends a request whose head begins with `start`, and waits for the head of the response. The
    /// caller limits the time. The request takes another connection only if no byte was written.
    pub(crate) async fn send(
        &self,
        mut request: Box<Request<B>>,
        start: &HeadStart,
    ) -> Result<(Response<Incoming>, Link<B>), Problem> {
        let first_line = request.method().as_str().len() + PLAIN_LINE.len();
        loop {
            let (mut link, was_free) = match self.take() {
                Some(link) => (link, true),
                // Boxed, so that the future of each request is small.
                None => (Box::pin(self.connector.connect()).await?, false),
            };
            link.output.lock().splice.replace(first_line, &start.0);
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
    pub(crate) fn give_back(&self, link: Link<B>) {
        self.free.lock().push_back((link, Instant::now() + POOL_IDLE));
    }

    /// Closes the connections that were unused for too long.
    pub(crate) fn close_expired(&self) {
        let now = Instant::now();
        self.free
            .lock()
            .retain(|(link, until)| now < *until && !link.sender.is_closed());
    }

    fn take(&self) -> Option<Link<B>> {
        let (now, mut free) = (Instant::now(), self.free.lock());
        let mut newest_first = std::iter::from_fn(|| free.pop_back());
        newest_first.find_map(|(link, until)| {
            let is_free = now < until && link.sender.is_ready() && link.output.lock().is_written();
            is_free.then_some(link)
        })
    }
}

fn no_response(error: &hyper::Error) -> Problem {
    Kind::UpstreamFailed.because(if error.is_parse_too_large() {
        "the head of the upstream's response is too large"
    } else if error.is_parse() {
        "the upstream's response is not valid HTTP/1.1"
    } else {
        "the upstream has closed the connection without a response"
    })
}
