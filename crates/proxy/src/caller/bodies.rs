//! Passes the bodies on, each piece as soon as it arrives.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use parking_lot::Mutex;

use crate::caller::state::{Phase, State, Uploaded};
use crate::message::headers;
use crate::problem::Kind;
use crate::upstream::link::Link;

/// What hyper writes at the end of a chunked body without trailers.
const LAST_CHUNK: &str = "0\r\n\r\n";

/// The body of a request.
pub(crate) struct Upload {
    pub(super) body: Incoming,
    pub(super) state: Arc<Mutex<State>>,
    /// For `Expect: 100-continue`. hyper tells the caller to continue when the body is first read.
    pub(super) consent: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

/// The body of a response. Dropping it ends the request.
pub(super) struct Download {
    pub(super) source: Source,
    pub(super) state: Arc<Mutex<State>>,
}

pub(super) enum Source {
    Own(Bytes),
    Upstream(Relay),
    /// Only the trailers are left.
    Trailers(Vec<u8>),
    /// The connection is closed when hyper has written what came before the cut.
    Cut,
    Ended,
}

/// A response that the upstream is still sending.
pub(super) struct Relay {
    pub(super) body: Incoming,
    pub(super) link: Link<Upload>,
    /// How long the upstream says that it keeps the connection afterwards.
    pub(super) keep_alive: Option<Duration>,
    /// Whether the upstream has accepted the request, and so may want the rest of it.
    pub(super) is_success: bool,
}

impl Relay {
    pub(super) fn has_length(&self) -> bool {
        self.body.size_hint().exact().is_some()
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        if let Some(consent) = &mut self.consent {
            ready!(consent.as_mut().poll(cx));
            self.consent = None;
        }
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        self.state.lock().uploaded = match &frame {
            Poll::Ready(Some(Err(_))) => Uploaded::Broken,
            Poll::Ready(Some(Ok(frame))) if frame.is_data() && !self.body.is_end_stream() => Uploaded::Part,
            Poll::Ready(_) => Uploaded::All,
            Poll::Pending => Uploaded::Part,
        };
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Download {
    /// The upstream's response is complete: the call has ended, and its connection is free.
    pub(super) fn finish(&mut self, next: Source) {
        let Source::Upstream(relay) = std::mem::replace(&mut self.source, next) else {
            return;
        };
        let mut state = self.state.lock();
        state.answered = state.call.take();
        match state.uploaded {
            // The next request may go to the first upstream again, and no other caller may get it.
            Uploaded::All if state.has_login && state.fallback.is_some() => {}
            Uploaded::All if state.has_login => state.own_link = Some(relay.link),
            Uploaded::All => {
                let pool = &state.fallback.as_ref().unwrap_or(&state.shared).pool;
                pool.give_back(relay.link, relay.keep_alive);
            }
            Uploaded::Part if relay.is_success => state.last_upload = Some(relay.link.task),
            Uploaded::Nothing | Uploaded::Part | Uploaded::Broken => {}
        }
    }

    /// hyper would write only announced trailers, and only to a caller that has asked for them.
    fn on_trailers(&mut self, mut trailers: HeaderMap) {
        headers::remove_private(&mut trailers);
        self.finish(Source::Trailers(headers::block("0", &trailers)));
        // hyper may have buffered bytes that the socket has not seen yet.
        self.state.lock().has_output = true;
    }
}

impl Body for Download {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let this = self.get_mut();
        let data = loop {
            match &mut this.source {
                Source::Upstream(relay) => match ready!(Pin::new(&mut relay.body).poll_frame(cx)) {
                    Some(Ok(frame)) => match frame.into_data() {
                        Ok(data) => {
                            let is_last = relay.body.is_end_stream();
                            if let Some(call) = &mut this.state.lock().call {
                                call.on_data(&data, is_last);
                            }
                            if is_last {
                                this.finish(Source::Ended);
                            }
                            break data;
                        }
                        Err(frame) => this.on_trailers(frame.into_trailers().unwrap_or_default()),
                    },
                    Some(Err(_)) => {
                        this.source = Source::Cut;
                        let mut state = this.state.lock();
                        state.fail(&Kind::UpstreamFailed.because("the upstream has cut its response"));
                        state.is_cut = true;
                    }
                    None => this.finish(Source::Ended),
                },
                Source::Own(bytes) => {
                    let data = std::mem::take(bytes);
                    this.source = Source::Ended;
                    break data;
                }
                Source::Trailers(block) => {
                    let mut state = this.state.lock();
                    if state.has_output {
                        state.awaits_flush = true;
                        return Poll::Pending;
                    }
                    if !state.is_http_10 {
                        state.splice.replace(LAST_CHUNK.len(), block);
                    }
                    this.source = Source::Ended;
                }
                Source::Cut => return Poll::Pending,
                Source::Ended => return Poll::Ready(None),
            }
        };
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.source, Source::Ended)
    }

    fn size_hint(&self) -> SizeHint {
        match &self.source {
            Source::Own(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Source::Upstream(relay) => relay.body.size_hint(),
            Source::Trailers(_) | Source::Cut | Source::Ended => SizeHint::default(),
        }
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        (state.phase, state.call) = (Phase::Idle, None);
        state.is_cut |= matches!(self.source, Source::Upstream(_));
    }
}
