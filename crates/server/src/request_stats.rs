//! Counts gRPC calls by method and status code, their durations, and their errors by reason.
//! HTTP/JSON requests count as calls of their methods.
//!
//! The client port counts, so every service is included. The methods come from the descriptors of
//! the services and are looked up once a call: a search among two dozen paths, then a few atomic
//! additions.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Request, Response};
use http_body::{Frame, SizeHint};
use pin_project_lite::pin_project;
use prost::Message as _;
use prost_types::FileDescriptorSet;
use tonic::body::Body;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use brama_histogram::{Distribution, Histogram, SHORT_MICROS};
use brama_proto::json::MessageType;
use brama_proto::reason::ErrorReason;

use crate::budget::{Budget, Part, Reservation};
use crate::large_response;
use crate::load_limit::LoadLimit;
use crate::overloaded::Overloaded;

/// The names of status codes, by number.
const CODES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

/// Calls since the node started.
#[derive(Debug)]
pub struct RequestStats {
    /// Sorted by path. The last one counts calls with unknown paths.
    methods: Vec<MethodStats>,
    /// In the order of [`ErrorReason::ALL`]; the last one counts all other errors.
    errors: [AtomicU64; ErrorReason::ALL.len() + 1],
}

/// The calls of one method.
#[derive(Debug)]
pub struct MethodStats {
    path: String,
    service: String,
    name: String,
    /// Whether the response is a stream. The client decides how long a stream lasts, so the
    /// durations of streams are not recorded.
    is_stream: bool,
    /// Whether the request is a stream.
    pub(crate) is_client_stream: bool,
    /// The type of the request. `None`: it is no method of `brama.v1`.
    pub(crate) input: Option<&'static MessageType>,
    codes: [AtomicU64; CODES.len()],
    in_flight: AtomicU64,
    limit: Option<LoadLimit>,
    budget: Part,
    /// Whether it changes nothing, and has a single response.
    is_read: bool,
    durations: Histogram,
}

impl MethodStats {
    fn new(service: &str, name: &str, [is_client_stream, is_stream]: [bool; 2], budget: &Budget) -> Self {
        let path = format!("/{service}/{name}");
        Self {
            limit: LoadLimit::of(&path),
            budget: budget.part(&path),
            path,
            service: service.to_owned(),
            name: name.to_owned(),
            is_stream,
            is_client_stream,
            input: None,
            is_read: false,
            codes: Default::default(),
            in_flight: AtomicU64::new(0),
            durations: Histogram::new(SHORT_MICROS),
        }
    }

    /// The names of the service and of the method.
    pub fn labels(&self) -> [&str; 2] {
        [&self.service, &self.name]
    }

    /// Calls that have ended, by status code; codes without calls are left out.
    pub fn codes(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = self.codes.iter().map(|count| count.load(Relaxed));
        CODES.into_iter().zip(counts).filter(|(_, count)| *count > 0)
    }

    /// Calls that have not ended.
    pub fn in_flight(&self) -> u64 {
        self.in_flight.load(Relaxed)
    }

    /// How long calls took; `None` if the response is a stream.
    pub fn durations(&self) -> Option<Distribution> {
        (!self.is_stream).then(|| self.durations.read())
    }

    /// An empty reservation in the budget of memory, for a request of this method.
    pub fn reservation(&self) -> Reservation {
        self.budget.reservation()
    }

    /// Processes a call, unless the node gets too many. Its caller is known, and its request is
    /// complete.
    pub async fn under_limit<F, E>(&self, process: impl FnOnce() -> F) -> Result<Response<Body>, E>
    where
        F: Future<Output = Result<Response<Body>, E>>,
    {
        let running = match self.limit.as_ref().map(LoadLimit::admit) {
            Some(None) => return Ok(Overloaded.response()),
            admitted => admitted.flatten(),
        };
        let response = process().await?;
        if let Some(running) = running {
            running.end(response.headers());
        }
        if self.is_read {
            // Boxed, so that the future of a report stays small.
            return Ok(Box::pin(large_response::within_budget(response, &self.budget)).await);
        }
        Ok(response)
    }

    fn was_called(&self) -> bool {
        self.in_flight() > 0 || self.codes().next().is_some()
    }
}

impl RequestStats {
    /// Counts the methods of all services in these descriptor sets. `changes_nothing` says
    /// whether the method with a full name, such as `brama.v1.Circuits.List`, only reads.
    ///
    /// # Errors
    /// If a descriptor set cannot be decoded.
    pub fn new(descriptors: &[&[u8]], changes_nothing: fn(&str) -> bool) -> Result<Self, prost::DecodeError> {
        let (mut methods, budget) = (Vec::new(), Budget::default());
        for descriptors in descriptors {
            for file in FileDescriptorSet::decode(*descriptors)?.file {
                for service in &file.service {
                    let full_name = format!("{}.{}", file.package(), service.name());
                    methods.extend(service.method.iter().map(|method| {
                        let streams = [method.client_streaming(), method.server_streaming()];
                        MethodStats {
                            input: MessageType::named(method.input_type().trim_start_matches('.')),
                            is_read: !method.server_streaming()
                                && changes_nothing(&format!("{full_name}.{}", method.name())),
                            ..MethodStats::new(&full_name, method.name(), streams, &budget)
                        }
                    }));
                }
            }
        }
        methods.sort_by(|a, b| a.path.cmp(&b.path));
        // Its requests may be streams, e.g. those of reflection.
        methods.push(MethodStats::new("other", "other", [true, false], &budget));
        Ok(Self {
            methods,
            errors: Default::default(),
        })
    }

    /// Counts an error. `None`: it has no reason, or one that this version does not know.
    pub fn count_error(&self, reason: Option<ErrorReason>) {
        let index = ErrorReason::ALL.iter().position(|known| Some(*known) == reason);
        self.errors[index.unwrap_or(ErrorReason::ALL.len())].fetch_add(1, Relaxed);
    }

    /// Counts a call that begins; `None` if the request is not gRPC.
    pub fn start_call<B>(self: &Arc<Self>, request: &Request<B>) -> Option<Call> {
        let content_type = request.headers().get(CONTENT_TYPE)?;
        let is_grpc = content_type.as_bytes().starts_with(b"application/grpc");
        is_grpc.then(|| Call::start(self, request.uri().path()))
    }

    /// The methods that were called at least once.
    pub fn called_methods(&self) -> impl Iterator<Item = &MethodStats> {
        self.methods.iter().filter(|method| method.was_called())
    }

    /// Errors by reason, in the order of [`ErrorReason::ALL`], then `other`.
    pub fn errors(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let reasons = ErrorReason::ALL.iter().map(ErrorReason::as_str_name);
        let counts = self.errors.iter().map(|count| count.load(Relaxed));
        reasons.chain(["other"]).zip(counts)
    }

    /// The method with this path, or the one that stands for all others.
    pub fn method(&self, path: &str) -> &MethodStats {
        &self.methods[self.position(path)]
    }

    fn position(&self, path: &str) -> usize {
        let known = &self.methods[..self.methods.len() - 1];
        known
            .binary_search_by(|method| method.path.as_str().cmp(path))
            .unwrap_or(known.len())
    }
}

pin_project! {
    /// The response of a call, which is counted when it begins, or when it ends if it is a stream.
    pub struct TrackedResponse<F> {
        #[pin]
        response: F,
        call: Option<Call>,
    }
}

impl<F> TrackedResponse<F> {
    /// `call` is `None` for requests that are not counted.
    pub fn new(response: F, call: Option<Call>) -> Self {
        Self { response, call }
    }
}

impl<F, E> Future for TrackedResponse<F>
where
    F: Future<Output = Result<Response<Body>, E>>,
{
    type Output = Result<Response<Body>, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let response = ready!(this.response.poll(cx))?;
        Poll::Ready(Ok(match this.call.take() {
            Some(call) => call.on_response(response),
            None => response,
        }))
    }
}

/// A call that has not ended. If it is dropped before its end, it counts as cancelled.
pub struct Call {
    stats: Arc<RequestStats>,
    method: usize,
    started: Instant,
    has_ended: bool,
}

impl Call {
    fn start(stats: &Arc<RequestStats>, path: &str) -> Self {
        let method = stats.position(path);
        stats.methods[method].in_flight.fetch_add(1, Relaxed);
        Self {
            stats: stats.clone(),
            method,
            started: Instant::now(),
            has_ended: false,
        }
    }

    fn on_response(mut self, response: Response<Body>) -> Response<Body> {
        if response.extensions().get::<Overloaded>().is_some() {
            self.stats.count_error(Some(ErrorReason::Overloaded));
            self.end_with(Code::ResourceExhausted);
            return response;
        }
        let method = &self.stats.methods[self.method];
        if !method.is_stream {
            method.durations.observe_micros(self.started.elapsed());
        }
        // A response that consists of an error has its status in the headers.
        if let Some(status) = Status::from_header_map(response.headers()) {
            self.end(&status);
        } else if method.is_stream {
            return response.map(|body| Body::new(TrackedStream { body, call: self }));
        } else {
            self.end_with(Code::Ok);
        }
        response
    }

    fn end(&mut self, status: &Status) {
        if status.code() != Code::Ok
            && let Some(info) = status.get_details_error_info()
        {
            self.stats.count_error(ErrorReason::named(&info.reason));
        }
        self.end_with(status.code());
    }

    fn end_with(&mut self, code: Code) {
        if !std::mem::replace(&mut self.has_ended, true) {
            let method = &self.stats.methods[self.method];
            method.codes[code as usize].fetch_add(1, Relaxed);
            method.in_flight.fetch_sub(1, Relaxed);
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.end_with(Code::Cancelled);
    }
}

/// A streaming response. Its status comes in the trailers, after the last message.
struct TrackedStream {
    body: Body,
    call: Call,
}

impl http_body::Body for TrackedStream {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        match &frame {
            Some(Ok(frame)) => {
                if let Some(status) = frame.trailers_ref().and_then(Status::from_header_map) {
                    self.call.end(&status);
                }
            }
            Some(Err(status)) => self.call.end(status),
            None => self.call.end_with(Code::Ok),
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
