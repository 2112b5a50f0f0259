//! Errors as problem details (RFC 9457), with the reasons of the gRPC errors.

use std::collections::BTreeMap;

use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use prost::Message as _;
use serde_json::{Value, json};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use brama_proto::json::{JsonError, MessageType};
use brama_proto::reason::ErrorReason;

use brama_proto::status;

/// An error as HTTP shows it.
#[derive(Debug)]
pub struct Problem {
    status: StatusCode,
    detail: String,
    /// A name of [`ErrorReason`]. Errors of HTTP itself, such as an unknown path, have none.
    reason: Option<String>,
    /// The metadata of the reason, such as `field` or `limit`.
    metadata: BTreeMap<String, String>,
    /// The existing circuit, if the reason is `ALREADY_REGISTERED`.
    circuit: Option<Value>,
    /// Whether the request can be sent again at once.
    is_retryable: bool,
}

impl Problem {
    /// An error of HTTP itself.
    pub fn new(status: StatusCode, detail: impl Into<String>) -> Self {
        Self {
            status,
            detail: detail.into(),
            reason: None,
            metadata: BTreeMap::new(),
            circuit: None,
            is_retryable: false,
        }
    }

    /// What is wrong, for people.
    pub fn detail(&self) -> &str {
        &self.detail
    }

    /// This problem with another text, and with further metadata.
    pub fn explained(
        mut self,
        detail: String,
        metadata: impl Iterator<Item = (&'static str, String)>,
    ) -> Self {
        self.metadata
            .extend(metadata.map(|(key, value)| (key.to_owned(), value)));
        Self { detail, ..self }
    }

    /// The JSON object.
    pub fn json(&self) -> Value {
        let mut object = json!({
            "type": "about:blank",
            "title": self.status.canonical_reason().unwrap_or("Error"),
            "status": self.status.as_u16(),
            "detail": self.detail,
        });
        if let Some(reason) = &self.reason {
            object["reason"] = json!(reason);
        }
        if !self.metadata.is_empty() {
            object["metadata"] = json!(self.metadata);
        }
        if let Some(circuit) = &self.circuit {
            object["circuit"] = circuit.clone();
        }
        object
    }
}

impl From<Status> for Problem {
    fn from(status: Status) -> Self {
        let info = status.get_details_error_info();
        let is_retryable = status.get_details_retry_info().is_some();
        let (reason, metadata) = match info {
            Some(info) => (Some(info.reason), info.metadata.into_iter().collect()),
            None => (None, BTreeMap::new()),
        };
        Self {
            status: http_status(status.code(), reason.as_deref()),
            detail: status.message().to_owned(),
            reason,
            metadata,
            circuit: attached_circuit(&status),
            is_retryable,
        }
    }
}

impl From<JsonError> for Problem {
    fn from(error: JsonError) -> Self {
        let field = if error.field.is_empty() {
            "the body"
        } else {
            &error.field
        };
        status::invalid(field, &error.problem).into()
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let headers = [
            (CONTENT_TYPE, "application/problem+json"),
            (CACHE_CONTROL, "no-store"),
        ];
        let mut response = (self.status, headers, format!("{}\n", self.json())).into_response();
        if self.is_retryable {
            // In whole seconds.
            response
                .headers_mut()
                .insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if self.status == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static("Bearer realm=\"brama\"");
            response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

/// Whether the scripts of the dashboard have sent a request.
pub fn is_of_dashboard(headers: &HeaderMap) -> bool {
    const HEADER: HeaderName = HeaderName::from_static("brama-dashboard");
    headers.contains_key(HEADER)
}

/// Replaces the status 401 with 403, for the dashboard, which reads the reason in the body. After a
/// 401, a browser forgets the password for a proxy with Basic authentication.
pub fn without_challenge<B>(mut response: Response<B>) -> Response<B> {
    if response.status() == StatusCode::UNAUTHORIZED {
        *response.status_mut() = StatusCode::FORBIDDEN;
        response.headers_mut().remove(WWW_AUTHENTICATE);
    }
    response
}

fn http_status(code: Code, reason: Option<&str>) -> StatusCode {
    if reason == Some(ErrorReason::RequestTooLarge.as_str_name()) {
        return StatusCode::PAYLOAD_TOO_LARGE;
    }
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::FailedPrecondition | Code::Aborted => StatusCode::CONFLICT,
        Code::OutOfRange if reason == Some(ErrorReason::EventsCompacted.as_str_name()) => StatusCode::GONE,
        // tonic refuses a message that is too large with this code.
        Code::OutOfRange => StatusCode::PAYLOAD_TOO_LARGE,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable | Code::Cancelled => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// The circuit that is a detail of the error beside its reason.
fn attached_circuit(status: &Status) -> Option<Value> {
    let details = tonic_types::pb::Status::decode(status.details()).ok()?.details;
    let name = "brama.v1.Circuit";
    let circuit = details.iter().find(|detail| detail.type_url.ends_with(name))?;
    let mut json = Vec::new();
    MessageType::named(name)?.write(&circuit.value, &mut json).ok()?;
    serde_json::from_slice(&json).ok()
}
