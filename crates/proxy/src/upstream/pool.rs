//! Sends requests, and keeps unused connections for a short time.
//!
//! A connection is opened only while none is free. So there are at most as many as of callers.

use std::collections::VecDeque;
use std::error::Error;

use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{Request, Response, Uri};
use http_body::Body;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::POOL_IDLE;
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

    /// Sends a request with this path and query, and waits for the head of the response. The caller
    /// limits the time. The request goes to another connection only if no byte of it was written.
    pub(crate) async fn send(
        &self,
        mut request: Request<B>,
        target: Bytes,
    ) -> Result<(Response<Incoming>, Link<B>), Problem> {
        let path = PathAndQuery::from_maybe_shared(target.clone()).ok();
        let path = path.filter(|path| path.as_str().len() == target.len());
        // hyper then writes the target `/`, which the splice replaces with the method.
        let line = path
            .is_none()
            .then(|| [request.method().as_str().as_bytes(), b" ", &target].concat());
        let replaced = request.method().as_str().len() + " /".len();
        *request.uri_mut() = path.map_or_else(Uri::default, Uri::from);
        loop {
            let (mut link, was_free) = match self.take() {
                Some(link) => (link, true),
                // Boxed, so that the future of each request is small.
                None => (Box::pin(self.connector.connect()).await?, false),
            };
            if let Some(line) = &line {
                link.splice.lock().replace(replaced, line);
            }
            let mut failed = match link.sender.try_send_request(request).await {
                Ok(response) => return Ok((response, link)),
                Err(failed) => failed,
            };
            request = match failed.take_message() {
                Some(unwritten) if was_free => unwritten,
                _ => return Err(no_response(&failed.into_error())),
            };
        }
    }

    /// Keeps a connection whose request and response have ended.
    pub(crate) fn give_back(&self, link: Link<B>, now: Instant) {
        self.free.lock().push_back((link, now + POOL_IDLE));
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
        newest_first.find_map(|(link, until)| (now < until && link.sender.is_ready()).then_some(link))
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
