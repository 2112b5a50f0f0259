//! The client port of a node: accepts connections, and passes gRPC and HTTP requests to
//! [`Services`].
//!
//! This crate protects a node from its clients. It limits connections, memory and concurrent calls,
//! and ends streams that nobody reads. It knows the paths of the API, but nothing about circuits or
//! Raft. The node supplies the services, and its access control through [`Access`].
//!
//! tonic's own server sends every request through a router, which boxes the request and the
//! response several times. For small calls such as reports this is a tenth of their cost. So the
//! calls of two services, the most frequent ones, bypass the router.

pub mod accept;
mod backpressure;
pub mod batches;
pub mod blocking;
pub mod budget;
mod connection;
pub mod connection_limit;
pub mod cost;
mod large_response;
mod load_limit;
pub mod messages;
pub mod overloaded;
pub mod problem;
pub mod request_body;
pub mod request_stats;
mod stream_share;
pub mod test_timers;
pub mod upload;

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::response::IntoResponse as _;
use brama_proto::reason::ErrorReason;
use brama_proto::status;
use brama_proto::v1::fleet_server;
use brama_tls::Identity;
use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt, TryFutureExt};
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, Version};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::server::graceful::GracefulShutdown;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::Service as TowerService;
use tonic::server::NamedService;

use self::backpressure::{CallExecutor, StreamKind};
use self::batches::Intake;
use self::connection::Connection;
use self::connection::graceful::Graceful;
use self::connection::idle::Exchanges;
use self::connection::spare::Spare;
use self::connection::write_coalescing::{CoalescedWrites, PendingCall, PendingCalls};
use self::connection_limit::ConnectionLimit;
use self::messages::Messages;
use self::problem::Problem;
use self::request_body::{RequestBody, Timeout};
use self::request_stats::{RequestStats, TrackedResponse};
use self::stream_share::OwnStreams;

/// The response to a request. Errors are responses, too.
pub type ResponseFuture = BoxFuture<'static, Result<Response<Body>, Infallible>>;

/// The other end of a connection.
#[derive(Debug)]
pub struct Remote {
    /// The address of the client, or of a proxy in front of it.
    pub address: IpAddr,
    /// Whom its certificate names, if it has shown one.
    pub identity: Option<Identity>,
    /// Whether the connection uses TLS.
    pub is_encrypted: bool,
}

/// Decides who may send a request.
pub trait Access: Send + Sync + 'static {
    /// The state for one connection, which is dropped when the connection ends.
    type Peer: From<Remote> + Send + Sync;

    /// Either refuses a request, or runs `respond` on behalf of its caller.
    fn respond(
        &self,
        peer: &Arc<Self::Peer>,
        request: Request<Incoming>,
        respond: impl FnOnce(Request<Incoming>) -> ResponseFuture + Send + 'static,
    ) -> ResponseFuture;

    /// Whether the caller of the running request is an operator, whom even a full node serves.
    fn may_operate() -> bool;
}

/// A generated gRPC service, which can be called without a router.
pub trait GrpcService:
    TowerService<Request<Body>, Response = Response<Body>, Error = Infallible, Future = ResponseFuture>
    + NamedService
    + Clone
    + Send
    + Sync
    + 'static
{
}

impl<S> GrpcService for S where
    S: TowerService<Request<Body>, Response = Response<Body>, Error = Infallible, Future = ResponseFuture>
        + NamedService
        + Clone
        + Send
        + Sync
        + 'static
{
}

/// What the client port serves.
pub struct Services<S, A> {
    /// The service with the most frequent calls. It bypasses the router.
    pub frequent: S,
    /// The service `brama.v1.Fleet`, which also bypasses the router.
    pub fleet: Box<dyn Fn(Request<Body>) -> ResponseFuture + Send + Sync>,
    /// Everything else.
    pub router: Router,
    /// Counts and limits the calls of each method.
    pub stats: Arc<RequestStats>,
    /// Checks each request before it is read.
    pub access: A,
}

/// Handles the requests of one connection. A node may have ten thousand of them, so it is small.
struct ConnectionService<S, A: Access> {
    services: Arc<Services<S, A>>,
    pending_calls: PendingCalls,
    exchanges: Arc<Exchanges>,
    peer: Arc<A::Peer>,
    spare: Option<Arc<Spare>>,
    limit: Arc<ConnectionLimit>,
    streams: OwnStreams,
}

impl<S: GrpcService, A: Access> Services<S, A> {
    /// Reads and answers a request whose caller may send it.
    fn respond(self: Arc<Self>, request: Request<Incoming>) -> ResponseFuture {
        if !is_grpc(request.uri().path()) {
            return self.route(request.map(|body| Body::new(RequestBody::new(body, Timeout::Whole))));
        }
        Box::pin(async move {
            let method = self.stats.method(request.uri().path());
            let is_stream = method.is_client_stream;
            let timeout = if is_stream {
                Timeout::None
            } else {
                Timeout::EachPart
            };
            let request = request.map(|body| Messages::new(RequestBody::new(body, timeout), method));
            if is_stream {
                let (request, intake) = Intake::begin(request);
                return self.route(request).await.map(|response| intake.follow(response));
            }
            let (head, messages) = request.into_parts();
            let (message, _until_response) = match messages.single().await {
                Ok((message, reservation)) => (Full::new(message), reservation),
                Err(status) => return Ok(status.into_http()),
            };
            method
                .under_limit(|| self.route(Request::from_parts(head, Body::new(message))))
                .await
        })
    }

    /// As [`Services::respond`], on a connection beyond the limit.
    fn respond_if_spared(self: Arc<Self>, spare: Arc<Spare>, request: Request<Incoming>) -> ResponseFuture {
        Box::pin(async move {
            match spare.refusal(&request, A::may_operate()) {
                Some(refusal) => Ok(refusal),
                None => self.respond(request).await,
            }
        })
    }

    fn route(&self, request: Request<Body>) -> ResponseFuture {
        // The router also checks whether a browser sends the request.
        let is_http2 = request.version() == Version::HTTP_2;
        if is_http2 && is_method_of(S::NAME, request.uri().path()) {
            self.frequent.clone().call(request)
        } else if is_http2 && is_method_of(fleet_server::SERVICE_NAME, request.uri().path()) {
            (self.fleet)(request)
        } else {
            let response = self.router.clone().call(request);
            async move { response.await.map(|response| response.map(Body::new)) }.boxed()
        }
    }
}

impl<S: GrpcService, A: Access> Service<Request<Incoming>> for ConnectionService<S, A> {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = PendingCall<TrackedResponse<ResponseFuture>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let call = self.services.stats.start_call(&request);
        let is_http1 = request.version() < Version::HTTP_2;
        let exchange = self.exchanges.begin();
        let stream = StreamKind::of(request.uri().path());
        let has_own_connection = is_http1 && stream == Some(StreamKind::Views);
        if has_own_connection {
            self.exchanges.expect_reads();
        }
        let (services, spare) = (self.services.clone(), self.spare.clone());
        spare.as_deref().inspect(|spare| spare.on_request(is_http1));
        let needs_share = stream.is_some() && spare.is_none();
        let held = needs_share
            .then(|| self.limit.streams().admit(&self.streams, has_own_connection))
            .flatten();
        let refusal = (needs_share && held.is_none()).then(|| self.refuse_stream(request.uri().path()));
        // The few slots that streams leave must serve the reports of all clients in turn.
        let takes_turns = is_http1 && self.limit.is_reached() && request.uri().path() == "/v1/client/sync";
        let respond = move |request| match (spare, refusal) {
            (None, None) => services.respond(request),
            (None, Some(refusal)) => std::future::ready(Ok(refusal)).boxed(),
            (Some(spare), _) => services.respond_if_spared(spare, request),
        };
        let response = self.services.access.respond(&self.peer, request, respond);
        let response = response.map_ok(move |response| {
            let mut response = match stream {
                None => response,
                Some(kind) => kind.limit(response, is_http1),
            };
            if takes_turns {
                response
                    .headers_mut()
                    .insert(CONNECTION, HeaderValue::from_static("close"));
            }
            response.map(|body| exchange.end_with(body, held))
        });
        let response = response.boxed();
        self.pending_calls.track(TrackedResponse::new(response, call))
    }
}

impl<S, A: Access> ConnectionService<S, A> {
    /// The response to a stream that would take a connection which reports need. The connection
    /// then closes, because its client would keep it in use with further attempts.
    fn refuse_stream(&self, path: &str) -> Response<Body> {
        self.exchanges.evict();
        let text = format!(
            "this node keeps its other connections for reports, because {}: try another node",
            self.limit.cause()
        );
        error_response(
            path,
            status::limit_reached(ErrorReason::TooManySubscribers, self.limit.max().into(), text),
        )
    }
}

/// The response with an error, in the protocol of a path.
fn error_response(path: &str, error: tonic::Status) -> Response<Body> {
    match is_grpc(path) {
        true => error.into_http(),
        false => Problem::from(error).into_response().map(Body::new),
    }
}

/// Whether a path leads to a gRPC service. These decode a request with any `Content-Type`.
fn is_grpc(path: &str) -> bool {
    path.starts_with("/brama.") || path.starts_with("/grpc.")
}

/// Whether a path, `/<service>/<method>`, belongs to this service.
fn is_method_of(service: &str, path: &str) -> bool {
    path.strip_prefix('/')
        .and_then(|path| path.strip_prefix(service))
        .is_some_and(|rest| rest.starts_with('/'))
}

/// Serves connections until `closing` is cancelled. Then it asks open connections to end, and
/// returns when all have ended.
pub async fn serve<S: GrpcService, A: Access>(
    incoming: impl Stream<Item = Connection>,
    limit: Arc<ConnectionLimit>,
    services: Services<S, A>,
    idle_timeout: Duration,
    closing: CancellationToken,
) {
    let builder = builder();
    let (graceful, stopping) = (GracefulShutdown::new(), CancellationToken::new());
    let services = Arc::new(services);
    {
        // The port is closed at the end of this block, so nobody connects to a node that is
        // stopping.
        let mut incoming = pin!(incoming.take_until(closing.cancelled_owned()));
        while let Some(mut connection) = incoming.next().await {
            let pending_calls = PendingCalls::default();
            let spare = connection.spare();
            connection.close_when_idle(idle_timeout);
            let exchanges = connection.exchanges().clone();
            let service = ConnectionService {
                exchanges: exchanges.clone(),
                limit: limit.clone(),
                streams: OwnStreams::default(),
                services: services.clone(),
                pending_calls: pending_calls.clone(),
                peer: Arc::new(connection.take_remote().into()),
                spare: spare.clone(),
            };
            let served = builder
                .serve_connection(TokioIo::new(Box::new(connection)), service)
                .into_owned();
            if let Some(spare) = spare {
                let (tracked, own) = (graceful.watcher(), GracefulShutdown::new());
                let served = CoalescedWrites::new(own.watch(served), pending_calls);
                tokio::spawn(async move {
                    spare.serve(served, own.shutdown()).await;
                    drop(tracked);
                });
                continue;
            }
            let served = Graceful::new(served, exchanges, &stopping, graceful.watcher());
            let served = CoalescedWrites::new(served, pending_calls);
            // `graceful` tracks the connection, so the task needs no handle. An async block would
            // take twice the memory: it stores the connection once as a capture and once for the
            // await.
            tokio::spawn(served.map(|ended| {
                if let Err(error) = ended {
                    tracing::debug!(error, "a client connection ended with an error");
                }
            }));
        }
    }
    stopping.cancel();
    graceful.shutdown().await;
}

fn builder() -> Builder<CallExecutor> {
    let mut builder = Builder::new(CallExecutor);
    builder
        .http2()
        .timer(TokioTimer::new())
        // Detects clients that disappeared without closing the connection, also while they wait for
        // events.
        .keep_alive_interval(Some(Duration::from_secs(10)))
        .keep_alive_timeout(Duration::from_secs(20))
        // Small windows for streams: a slow subscriber must not use up the window of its
        // connection.
        .initial_stream_window_size(64 * 1024)
        .initial_connection_window_size(4 * 1024 * 1024)
        .max_concurrent_streams(1024)
        .max_header_list_size(16 * 1024);
    // This timeout of hyper also runs between requests. The connection has its own.
    builder.http1().header_read_timeout(None);
    builder
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_of_a_service_match_it() {
        let service = "brama.v1.Circuits";
        assert!(is_method_of(service, "/brama.v1.Circuits/Report"));
        for other in [
            "/brama.v1.CircuitsX/Report",
            "brama.v1.Circuits/Report",
            "/brama.v1.Circuits",
            "/brama.v1.Events/Watch",
            "/",
            "",
        ] {
            assert!(!is_method_of(service, other), "{other:?}");
        }
    }
}
