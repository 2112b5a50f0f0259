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
use tonic::Status;
use tonic::codegen::Service as _;

use brama_core::limits::MAX_REQUEST_BYTES;
use brama_proto::VOCABULARY as NEWEST_VOCABULARY;
use brama_proto::json::{MessageType, Repairs};
use brama_proto::reason::ErrorReason;
use brama_raft::Replica;

use super::request::RequestJson;
use super::route::{Route, VOCABULARY};
use super::{idempotency, policy_files, stream};
use crate::access::AccessControl;
use crate::api::http::guard::Guard;
use crate::errors;
use crate::errors::problem::Problem;
use crate::server::request_stats::{RequestStats, TrackedResponse};

/// Of a body that is too large, the node skips this much, because many clients read the response
/// only after they have sent everything.
const MAX_SKIPPED_BYTES: usize = 8 * MAX_REQUEST_BYTES;
/// A larger message becomes JSON on a thread for blocking work.
const MAX_INLINE_BYTES: usize = 64 * 1024;
/// The bytes before each message of gRPC: whether it is compressed, and its length.
pub(super) const PREFIX_BYTES: usize = 5;

/// What all routes share. Cheap to clone.
#[derive(Clone)]
pub(super) struct Calls {
    services: Router,
    replica: Replica,
    stats: Arc<RequestStats>,
    guard: Guard,
    access: Option<Arc<AccessControl>>,
}

impl Calls {
    pub(super) fn new(
        services: Router,
        replica: Replica,
        stats: Arc<RequestStats>,
        guard: Guard,
        access: Option<Arc<AccessControl>>,
    ) -> Self {
        Self {
            services,
            replica,
            stats,
            guard,
            access,
        }
    }

    /// Responds to a request of this route.
    pub(super) async fn respond(&self, route: &Route, request: Request) -> Response {
        let response = self.try_respond(route, request).await;
        response.unwrap_or_else(|problem| problem.into_response())
    }

    async fn try_respond(&self, route: &Route, request: Request) -> Result<Response, Problem> {
        // Before the body is read.
        if let Some(access) = &self.access {
            access.check_method(&method_path(route))?;
        }
        let call = |message: Vec<u8>| async move {
            let response = self.call(route, &message, Repairs::default()).await?;
            single_message(response.into_body()).await
        };
        if policy_files::is_sent(route, request.headers()) {
            let (parts, body) = request.into_parts();
            self.guard.check_origin(&parts.uri, &parts.headers)?;
            let (query, body) = (
                parts.uri.query().unwrap_or_default(),
                read_body(body, route.input).await?,
            );
            return as_json(
                route.output,
                policy_files::send(&self.replica, route, query, body, call).await?,
            )
            .await;
        }
        let wants_file = policy_files::is_wanted(route, request.headers());
        let (message, repairs) = self.message(route, request).await?;
        if wants_file {
            return policy_files::export(&message, call).await;
        }
        let response = self.call(route, &message, repairs).await?;
        if route.is_file() {
            return Ok(stream::respond_with_file(response.into_body()));
        }
        if route.is_stream() {
            return Ok(stream::respond(route, response.into_body()));
        }
        as_json(route.output, single_message(response.into_body()).await?).await
    }

    /// The message that path, query, headers and body describe, and what was removed from it.
    async fn message(&self, route: &Route, request: Request) -> Result<(Vec<u8>, Repairs), Problem> {
        let (mut parts, body) = request.into_parts();
        if route.verb != Method::GET {
            self.guard.check_origin(&parts.uri, &parts.headers)?;
        }
        if route.body.is_some() {
            check_content_type(route, &parts.headers)?;
        }
        let body = match route.verb {
            Method::GET => Bytes::new(),
            _ => read_body(body, route.input).await?,
        };
        let mut json = RequestJson::from_body(route, &body)?;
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
        if route.method.input().get_field_by_name(VOCABULARY).is_some() {
            json.fields
                .insert(VOCABULARY.to_owned(), NEWEST_VOCABULARY.into());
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
        let mut request = Request::post(method_path(route))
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

/// The path of the method in gRPC.
fn method_path(route: &Route) -> String {
    let method = &route.method;
    format!("/{}/{}", method.parent_service().full_name(), method.name())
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

async fn read_body(mut body: Body, input: &MessageType) -> Result<Bytes, Problem> {
    let max_bytes = input.max_body_bytes();
    let (mut read, mut length) = (BytesMut::new(), 0);
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(unreadable)?;
        let Ok(data) = frame.into_data() else { continue };
        length += data.len();
        if length <= max_bytes {
            read.extend_from_slice(&data);
        } else if length > MAX_SKIPPED_BYTES.max(2 * max_bytes) {
            break;
        }
    }
    if length > max_bytes {
        let advice = input.advice();
        let text = format!("the body is too large, at most {max_bytes} bytes are allowed{advice}");
        return Err(errors::limit_reached(ErrorReason::RequestTooLarge, max_bytes as u64, text).into());
    }
    Ok(read.freeze())
}

fn unreadable(error: axum::Error) -> Problem {
    let status = Status::from_error(error.into_inner());
    match status.code() {
        tonic::Code::DeadlineExceeded => {
            Problem::new(StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time")
        }
        _ => Problem::new(StatusCode::BAD_REQUEST, status.message()),
    }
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

async fn as_json(output: &'static MessageType, message: Bytes) -> Result<Response, Problem> {
    let json = if message.len() > MAX_INLINE_BYTES {
        let written = tokio::task::spawn_blocking(move || write(output, &message)).await;
        written.map_err(|panic| internal(panic.to_string()))??
    } else {
        write(output, &message)?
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
