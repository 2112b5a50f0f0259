//! The responses that the proxy makes itself.

use brama_client::CircuitName;
use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use http::{Response, StatusCode};

use crate::message::headers;
use crate::problem::Problem;

/// The advice of a circuit that stays open until somebody closes it, as that of `ready_in`.
const WITHOUT_END_SECS: u64 = 5;
/// Programs sleep for the advice, and the early end of a long mode could not wake them.
const MAX_ADVICE_SECS: u64 = 60;

pub(crate) struct Rejection {
    pub(crate) circuit: CircuitName,
    pub(crate) cause: &'static str,
    pub(crate) shedding_cause: Option<&'static str>,
    pub(crate) why: String,
    pub(crate) retry_after_secs: Option<u64>,
    /// False if the upstream would have served the request, and only this caller has to wait.
    pub(crate) allows_fallback: bool,
}

/// Says that nothing was sent. Two of its headers keep the SDKs of OpenAI, Anthropic and Stripe
/// from sleeping for `Retry-After`.
pub(crate) fn of_rejection(rejection: &Rejection) -> Response<Bytes> {
    let (circuit, code) = (&rejection.circuit, rejection.cause);
    // SDKs show only the message, and a response to HEAD has only headers.
    let message = format!("{circuit}: {}", rejection.why);
    let status = StatusCode::SERVICE_UNAVAILABLE;
    let mut response = json_error(status, "brama_rejected", code, rejection.shedding_cause, &message);
    let seconds = (rejection.retry_after_secs.unwrap_or(WITHOUT_END_SECS)).clamp(1, MAX_ADVICE_SECS);
    let all = response.headers_mut();
    headers::insert_name(all, headers::CIRCUIT, circuit);
    all.insert(RETRY_AFTER, seconds.into());
    all.insert(headers::REJECTED, HeaderValue::from_static(code));
    if let Some(cause) = rejection.shedding_cause {
        all.insert(headers::SHEDDING_CAUSE, HeaderValue::from_static(cause));
    }
    for name in ["x-should-retry", "stripe-should-retry"] {
        all.insert(name, HeaderValue::from_static("false"));
    }
    response
}

pub(crate) fn of_problem(problem: &Problem) -> Response<Bytes> {
    let (status, code) = problem.kind.status_and_code();
    let mut response = json_error(status, "brama_proxy_error", code, None, &problem.sentence);
    response
        .headers_mut()
        .insert(headers::ERROR, HeaderValue::from_static(code));
    response
}

/// The bytes of the only response of a connection that hyper does not serve.
pub(crate) fn encoded(problem: &Problem) -> Vec<u8> {
    let (mut head, body) = of_problem(problem).into_parts();
    head.headers
        .insert(http::header::CONTENT_LENGTH, body.len().into());
    head.headers.insert(CONNECTION, HeaderValue::from_static("close"));
    [
        headers::block(&format!("HTTP/1.1 {}", head.status), &head.headers),
        body.into(),
    ]
    .concat()
}

fn json_error(
    status: StatusCode,
    kind: &str,
    code: &str,
    shedding_cause: Option<&str>,
    message: &str,
) -> Response<Bytes> {
    let more = shedding_cause.map_or_default(|cause| format!(",\"shedding_cause\":\"{cause}\""));
    let message = serde_json::Value::from(message);
    let body =
        format!("{{\"error\":{{\"type\":\"{kind}\",\"code\":\"{code}\"{more},\"message\":{message}}}}}\n");
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
