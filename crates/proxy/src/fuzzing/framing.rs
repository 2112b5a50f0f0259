//! Runs the screen and hyper together, in memory and without a runtime.
//!
//! If two parsers end a body at different bytes, a caller can hide a request in another one. So
//! hyper gets all bytes after a head here, and must stop where the screen does. Each whole request
//! then goes through the socket of an upstream, and must arrive there as exactly one request.

use std::convert::Infallible;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Wake, Waker, ready};

use bytes::{Buf, Bytes};
use http::{Request, Response, Version, header};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::client::conn::http1 as client;
use hyper::server::conn::http1 as server;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::limits::MAX_HEAD_BYTES;
use crate::message::division::{HeadStart, PLAIN_LINE};
use crate::message::screen::Screen;
use crate::upstream::socket::{Output, Socket};

/// One end of a connection. Each read and each write moves at most `step` bytes.
#[derive(Clone)]
struct Wire {
    input: Arc<Mutex<Bytes>>,
    output: Arc<Mutex<Vec<u8>>>,
    step: usize,
}

/// What hyper has made of a request.
#[derive(Debug)]
struct Parsed {
    head: Request<()>,
    size: SizeHint,
    frames: Vec<Frame<Bytes>>,
    end: End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// So many bytes of the input follow the request.
    Before(usize),
    Invalid,
    Missing,
}

/// A body that hyper has read before.
struct Replay(std::vec::IntoIter<Frame<Bytes>>, SizeHint);

/// A connection to an upstream, which takes all requests of an input.
struct Upstream {
    wire: Wire,
    output: Arc<Mutex<Output>>,
    sender: client::SendRequest<Replay>,
    connection: client::Connection<TokioIo<Socket<Wire>>, Replay>,
}

/// Checks the requests in the bytes of a caller. Returns how many have reached the upstream.
pub fn framing(bytes: &[u8], step: usize) -> usize {
    let origin = super::origin();
    let (mut screen, mut upstream, mut forwarded) = (Screen::default(), Upstream::new(step), 0);
    screen.push(bytes);
    while let Some(Ok(start)) = screen.next_request(super::door(&origin)) {
        let mut for_hyper = Vec::new();
        screen.take(usize::MAX, |part| for_hyper.extend(part));
        let rest = screen.waiting();
        for_hyper.extend(&bytes[bytes.len() - rest..]);
        let parsed = parse(for_hyper, step).expect("hyper accepts each head that the screen passes");
        match parsed.end {
            // hyper closes the connection, so nothing after this body is a request.
            End::Invalid => break,
            End::Missing => assert!(screen.is_in_request(), "only the screen has ended the body"),
            // hyper never gets the byte that the screen refuses.
            End::Before(after) if screen.is_broken() => assert!(after < rest, "hyper ends a broken body"),
            End::Before(after) => assert_eq!((after, screen.is_in_request()), (rest, false)),
        }
        if screen.is_in_request() {
            break;
        }
        upstream.forward(&start, parsed);
        forwarded += 1;
    }
    forwarded
}

/// Lets hyper read one request. `None`: it refuses the head.
fn parse(bytes: Vec<u8>, step: usize) -> Option<Parsed> {
    let (wire, request) = (Wire::new(bytes, step), Mutex::new(None));
    // Without a response, hyper begins no second request.
    let service = service_fn(|new: Request<Incoming>| {
        *request.lock() = Some(new);
        std::future::pending::<Result<Response<String>, Infallible>>()
    });
    let mut connection = server::Builder::new()
        .max_buf_size(MAX_HEAD_BYTES)
        .header_read_timeout(None)
        .serve_connection(TokioIo::new(wire.clone()), service);
    let mut has_ended = false;
    let mut drive = |cx: &mut Context<'_>| {
        has_ended = has_ended || connection.poll_without_shutdown(cx).is_ready();
    };
    let (head, mut body) = settle(|cx| {
        drive(cx);
        request.lock().take().map_or(Poll::Pending, Poll::Ready)
    })?
    .into_parts();
    let (size, mut frames) = (body.size_hint(), Vec::new());
    let is_valid = settle(|cx| {
        drive(cx);
        loop {
            match ready!(Pin::new(&mut body).poll_frame(cx)) {
                Some(Ok(frame)) => frames.push(frame),
                end => return Poll::Ready(end.is_none()),
            }
        }
    });
    let unread = connection.into_parts().read_buf.len() + wire.input.lock().len();
    Some(Parsed {
        head: Request::from_parts(head, ()),
        size,
        frames,
        end: match is_valid {
            Some(true) => End::Before(unread),
            Some(false) => End::Invalid,
            None => End::Missing,
        },
    })
}

/// Polls until there is a result. `None`: nothing moves any more.
fn settle<T>(mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>) -> Option<T> {
    struct Flag(AtomicBool);
    impl Wake for Flag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Relaxed);
        }
    }
    let is_woken = Arc::new(Flag(true.into()));
    let waker = Waker::from(is_woken.clone());
    while is_woken.0.swap(false, Relaxed) {
        if let Poll::Ready(result) = poll(&mut Context::from_waker(&waker)) {
            return Some(result);
        }
    }
    None
}

impl Parsed {
    fn data(&self) -> Vec<u8> {
        let pieces = self.frames.iter().filter_map(Frame::data_ref);
        pieces.map(|piece| &piece[..]).collect::<Vec<_>>().concat()
    }
}

impl Upstream {
    fn new(step: usize) -> Self {
        let (wire, output) = (Wire::new(Vec::new(), step), Arc::<Mutex<Output>>::default());
        let socket = Socket {
            stream: wire.clone(),
            output: output.clone(),
        };
        let mut builder = client::Builder::new();
        let mut handshake = pin!(builder.title_case_headers(true).handshake(TokioIo::new(socket)));
        let handshake = settle(|cx| handshake.as_mut().poll(cx)).and_then(Result::ok);
        let (sender, connection) = handshake.expect("a handshake needs no bytes");
        Self {
            wire,
            output,
            sender,
            connection,
        }
    }

    /// Sends a request as the pool does, and checks what arrives.
    fn forward(&mut self, start: &HeadStart, request: Parsed) {
        let (data, method) = (request.data(), request.head.method().clone());
        let mut request = request
            .head
            .map(|()| Replay(request.frames.into_iter(), request.size));
        *request.version_mut() = Version::HTTP_11;
        request.headers_mut().remove(header::CONNECTION);
        let first_line = method.as_str().len() + PLAIN_LINE.len();
        self.output.lock().expect(first_line, &start.bytes);
        let mut response = pin!(self.sender.send_request(request));
        let mut drive = || assert!(settle(|cx| Pin::new(&mut self.connection).poll(cx)).is_none());
        drive();
        assert!(self.output.lock().is_written());
        let sent = std::mem::take(&mut *self.wire.output.lock());
        *self.wire.input.lock() = Bytes::from_static(b"HTTP/1.1 204 No Content\r\n\r\n");
        drive();
        assert!(settle(|cx| response.as_mut().poll(cx)).is_some_and(|response| response.is_ok()));

        // The screen passes targets that hyper refuses, and the proxy adds up to two headers.
        let rest = sent
            .strip_prefix(&start.bytes[..])
            .expect("the start of the head");
        let line = [method.as_str().as_bytes(), PLAIN_LINE].concat();
        let arrived = parse([&line, rest].concat(), MAX_HEAD_BYTES).expect("a valid head");
        assert_eq!((arrived.end, arrived.data()), (End::Before(0), data));
    }
}

impl Body for Replay {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.next().map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.1.exact().is_some() && self.0.len() == 0
    }

    fn size_hint(&self) -> SizeHint {
        self.1
    }
}

impl Wire {
    fn new(input: Vec<u8>, step: usize) -> Self {
        Self {
            input: Arc::new(Mutex::new(input.into())),
            output: Arc::default(),
            step: step.max(1),
        }
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut input = self.input.lock();
        let count = input.len().min(self.step).min(buffer.remaining());
        if count == 0 {
            return Poll::Pending;
        }
        buffer.put_slice(&input[..count]);
        input.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Wire {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let count = bytes.len().min(self.step);
        self.output.lock().extend(&bytes[..count]);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
