//! Calls a gRPC service of this process, and converts its response.

use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::{RawPathParams, Request};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, TE};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::{RequestPartsExt as _, Router};
use bytes::{BufMut as _, BytesMut};
use futures::FutureExt as _;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tonic::Status;
use tonic::codegen::Service as _;

use brama_proto::json::{MessageType, Repairs};
use brama_proto::reason::ErrorReason;
use brama_raft::Replica;
use brama_server::budget::{OverBudget, Reservation};
use brama_server::problem::Problem;
use brama_server::request_stats::{RequestStats, TrackedResponse};
use brama_server::{blocking, cost};

use super::failure::Failure;
use super::request::RequestJson;
use super::route::Route;
use super::{body, idempotency, policy_files, stream};
use crate::access::AccessControl;
use crate::api::http::guard::Guard;

/// A larger message becomes JSON on a thread for blocking work.
const MAX_INLINE_BYTES: usize = 64 * 1024;
/// The bytes before each message of gRPC: whether it is compressed, and its length.
pub(super) const PREFIX_BYTES: usize = 5;

/// What all routes share. Cheap to clone.
#[derive(Clone)]
pub(super) struct Calls {
    pub(super) services: Router,
    pub(super) replica: Replica,
    pub(super) stats: Arc<RequestStats>,
    pub(super) guard: Guard,
    pub(super) access: Option<Arc<AccessControl>>,
    /// The tasks that skip the bodies of refused requests.
    pub(super) skipping: Arc<Mutex<JoinSet<()>>>,
}

impl Calls {
    pub(super) async fn respond(&self, route: &Route, request: Request) -> Response {
        match self.try_respond(route, request).await {
            Ok(response) => response,
            Err(Failure::Problem(problem)) => problem.into_response(),
            Err(Failure::OverBudget) => {
                self.stats.count_error(Some(ErrorReason::Overloaded));
                Problem::from(Status::from(OverBudget)).into_response()
            }
        }
    }

    async fn try_respond(&self, route: &Route, request: Request) -> Result<Response, Failure> {
        // Before the body is read.
        if let Some(access) = &self.access {
            access.check_method(&route.method_path)?;
        }
        let mut reservation = self.stats.method(&route.method_path).reservation();
        let call = |message: Vec<u8>| async move {
            let response = self.call(route, &message, Repairs::default()).await?;
            single_message(response.into_body()).await
        };
        if policy_files::is_sent(route, request.headers()) {
            let (parts, body) = request.into_parts();
            self.guard.check_origin(&parts.uri, &parts.headers)?;
            let query = parts.uri.query().unwrap_or_default();
            let body = body::read(body, route.input, &mut reservation, &self.skipping).await?;
            let response =
                policy_files::send(&self.replica, route, query, body, &mut reservation, call).await?;
            return Ok(as_json(route.output, response).await?);
        }
        let wants_file = policy_files::is_wanted(route, request.headers());
        let (message, repairs) = self.message(route, request, &mut reservation).await?;
        reservation.process(cost::of_message(&message))?;
        if wants_file {
            return Ok(policy_files::export(&message, call).await?);
        }
        let response = self.call(route, &message, repairs).await?;
        if route.is_file() {
            return Ok(stream::respond_with_file(response.into_body()));
        }
        if route.is_stream() {
            return Ok(stream::respond(route, response.into_body()));
        }
        Ok(as_json(route.output, single_message(response.into_body()).await?).await?)
    }

    /// The message that path, query, headers and body describe, and what was removed from it.
    async fn message(
        &self,
        route: &Route,
        request: Request,
        reservation: &mut Reservation,
    ) -> Result<(Vec<u8>, Repairs), Failure> {
        let (mut parts, body) = request.into_parts();
        if route.verb != Method::GET {
            self.guard.check_origin(&parts.uri, &parts.headers)?;
        }
        if route.body.is_some() {
            check_content_type(route, &parts.headers)?;
        }
        let body = match route.verb {
            Method::GET => Bytes::new(),
            _ => body::read(body, route.input, reservation, &self.skipping).await?,
        };
        let mut json =
            RequestJson::from_body(route, &body, || reservation.process(cost::of_text(body.len())))?;
        if !route.path_parameters.is_empty() {
            let texts = parts.extract::<RawPathParams>().await;
            let texts = texts.map_err(|error| Problem::new(StatusCode::BAD_REQUEST, error.body_text()))?;
            for (parameter, (_, text)) in route.path_parameters.iter().zip(&texts) {
                json.add(parameter, None, text)?;
            }
        }
        json.add_query(route, parts.uri.query().unwrap_or_default())?;
        if route.is_stream() && !route.is_file() {
            json.resume(route, &parts.headers);
        }
        if let Some(key) = parts.headers.get(idempotency::HEADER) {
            let session = idempotency::session(&self.replica, route, key, &parts.uri, &body)?;
            json.set_session(session)?;
        }
        let mut json = json.fields.into();
        let repairs = if route.is_of_fleet() {
            route.input.repair(&mut json)
        } else {
            route.input.remove_nulls(&mut json);
            Repairs::default()
        };
        Ok((route.input.read(&json)?, repairs))
    }

    /// Calls the service as a gRPC client does. The response is no error.
    async fn call(&self, route: &Route, message: &[u8], repairs: Repairs) -> Result<Response, Problem> {
        let mut framed = BytesMut::with_capacity(PREFIX_BYTES + message.len());
        framed.put_u8(0);
        // At most the size of a body, which fits.
        framed.put_u32(message.len() as u32);
        framed.put_slice(message);
        let mut request = Request::post(route.method_path.as_str())
            .header(CONTENT_TYPE, "application/grpc")
            .header(TE, "trailers")
            .body(Body::from(framed.freeze()))
            .map_err(|error| internal(error.to_string()))?;
        if repairs != Repairs::default() {
            request.extensions_mut().insert(repairs);
        }
        let call = self.stats.start_call(&request);
        let method = self.stats.method(request.uri().path());
        let response = method.under_limit(|| {
            let response = self.services.clone().call(request);
            response.map(|response| response.map(|response| response.map(tonic::body::Body::new)))
        });
        let Ok(response) = TrackedResponse::new(response, call).await;
        match Status::from_header_map(response.headers()) {
            Some(status) => Err(status.into()),
            None => Ok(response.map(Body::new)),
        }
    }
}

/// A form of another site can send other types without asking for permission.
fn check_content_type(route: &Route, headers: &HeaderMap) -> Result<(), Problem> {
    let given = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let media_type = given
        .and_then(|value| value.split(';').next())
        .unwrap_or_default();
    if media_type.trim().eq_ignore_ascii_case("application/json") {
        return Ok(());
    }
    let text = match policy_files::is_of_policies(route) {
        true => "set the header Content-Type to application/toml for a policy file, or to application/json",
        false => "the body must be JSON: set the header Content-Type to application/json",
    };
    Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, text))
}

/// The message of a response that is not a stream.
async fn single_message(body: Body) -> Result<Bytes, Problem> {
    let collected = body
        .collect()
        .await
        .map_err(|error| internal(error.to_string()))?;
    let status = collected.trailers().and_then(Status::from_header_map);
    if let Some(status) = status.filter(|status| status.code() != tonic::Code::Ok) {
        return Err(status.into());
    }
    let mut body = collected.to_bytes();
    if body.len() < PREFIX_BYTES {
        return Err(internal("the response has no message"));
    }
    Ok(body.split_off(PREFIX_BYTES))
}

/// A large response counts in the budget for as long as its message is kept.
struct LargeJson {
    json: Vec<u8>,
    _message: Bytes,
}

impl AsRef<[u8]> for LargeJson {
    fn as_ref(&self) -> &[u8] {
        &self.json
    }
}

async fn as_json(output: &'static MessageType, message: Bytes) -> Result<Response, Problem> {
    let json = if message.len() > MAX_INLINE_BYTES {
        let written = blocking::run(move || {
            let json = write(output, &message)?;
            Ok::<_, Problem>(Bytes::from_owner(LargeJson {
                json,
                _message: message,
            }))
        });
        written.await.map_err(|panic| internal(panic.to_string()))??
    } else {
        write(output, &message)?.into()
    };
    let headers = [(CONTENT_TYPE, "application/json"), (CACHE_CONTROL, "no-store")];
    Ok((headers, json).into_response())
}

fn write(message_type: &MessageType, message: &[u8]) -> Result<Vec<u8>, Problem> {
    let mut json = Vec::with_capacity(2 * message.len());
    let written = message_type.write(message, &mut json);
    written.map_err(|error| internal(error.to_string()))?;
    json.push(b'\n');
    Ok(json)
}

fn internal(text: impl Into<String>) -> Problem {
    Status::internal(text).into()
}
