//! Signs a request, and makes one attempt to send it. It follows no redirect, and reads no body.

use std::io::ErrorKind;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_TYPE, DATE, HOST, RETRY_AFTER, USER_AGENT};
use http::response::Parts;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use ring::hmac;
use tokio::time::{Instant, timeout_at};

use brama_core::webhook::Receiver;

use super::connect::{Connector, Stream};
use super::target::{FORBIDDEN, Target};

/// Why a message was not delivered. It keeps no causes: their texts can name the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Problem {
    #[error("the URL is not valid")]
    Url,
    #[error("the name of the host cannot be resolved")]
    Unresolved,
    #[error("the host has a link-local address, or that of a cloud's metadata service")]
    Forbidden,
    #[error("cannot connect: {0}")]
    Connect(ErrorKind),
    #[error("the name of the proxy in webhooks.https_proxy cannot be resolved")]
    ProxyUnresolved,
    #[error("cannot connect to the proxy in webhooks.https_proxy: {0}")]
    ProxyConnect(ErrorKind),
    #[error("the proxy in webhooks.https_proxy {0}")]
    Tunnel(brama_tunnel::TunnelError),
    #[error("the node finds no trusted CAs: install those of the system, or set SSL_CERT_FILE")]
    NoRoots,
    #[error("the certificate of the receiver is not trusted, has expired, or is for another host")]
    Certificate,
    #[error("the TLS handshake failed")]
    Handshake,
    #[error("the receiver sent no HTTP response")]
    NoResponse,
    #[error("the receiver did not answer in time")]
    TimedOut,
    #[error("the receiver answered with the status {}, and redirects are not followed", .0.as_u16())]
    Redirect(StatusCode),
    #[error("the receiver answered with the status {}", .0.as_u16())]
    Status(StatusCode),
    #[error("the receiver answered with the status 410, which says that it is gone")]
    Gone,
}

/// A failed attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failure {
    pub(super) problem: Problem,
    /// How long the receiver asks to wait.
    pub(super) retry_after: Option<Duration>,
}

impl Problem {
    /// Whether PagerDuty will never accept this event.
    pub(super) fn is_final_for_pagerduty(self) -> bool {
        matches!(
            self,
            Self::Status(StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE)
        )
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self {
            problem,
            retry_after: None,
        }
    }
}

pub(super) async fn post(
    connector: &Connector,
    receiver: &Receiver,
    id: &str,
    body: String,
    deadline: Instant,
) -> Result<(), Failure> {
    let attempt = async {
        let target = Target::parse(&receiver.url).map_err(|problem| match problem {
            FORBIDDEN => Problem::Forbidden,
            _ => Problem::Url,
        })?;
        let stream = connector.connect(&target).await?;
        let seconds = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs();
        let request = Request::post(&target.path)
            .header(HOST, &target.authority)
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, concat!("brama/", env!("CARGO_PKG_VERSION")))
            .header(CONNECTION, "close")
            .header("webhook-id", id)
            .header("webhook-timestamp", seconds)
            .header("webhook-signature", signature(&receiver.key, id, seconds, &body))
            .body(Full::new(Bytes::from(body)))
            .map_err(|_| Problem::Url)?;
        exchange(stream, request).await
    };
    let response = timeout_at(deadline, attempt)
        .await
        .map_err(|_| Problem::TimedOut)??;
    let problem = match response.status {
        status if status.is_success() => return Ok(()),
        status if status.is_redirection() => Problem::Redirect(status),
        StatusCode::GONE => Problem::Gone,
        status => Problem::Status(status),
    };
    Err(Failure {
        problem,
        retry_after: retry_after(&response.headers, SystemTime::now()),
    })
}

/// See <https://www.standardwebhooks.com>.
fn signature(key: &[u8], id: &str, seconds: u64, body: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    let tag = hmac::sign(&key, format!("{id}.{seconds}.{body}").as_bytes());
    format!("v1,{}", STANDARD.encode(tag))
}

async fn exchange(stream: impl Stream, request: Request<Full<Bytes>>) -> Result<Parts, Problem> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|_| Problem::NoResponse)?;
    let response = drive(connection, sender.send_request(request)).await;
    response
        .map(|response| response.into_parts().0)
        .map_err(|_| Problem::NoResponse)
}

/// Runs a connection of hyper until it has the result of a request.
async fn drive<T>(connection: impl Future, request: impl Future<Output = T>) -> T {
    let mut request = std::pin::pin!(request);
    tokio::select! {
        result = &mut request => result,
        // The connection hands over the response or its error when it ends.
        _ = connection => request.await,
    }
}

/// The wait that a response asks for, in seconds or until a date. A date counts from the `Date` of
/// the response if it has one, because the clocks can differ.
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = |name| Some(headers.get(name)?.to_str().ok()?.trim());
    let date = |text| httpdate::parse_http_date(text).ok();
    let asked = text(RETRY_AFTER)?;
    if let Ok(seconds) = asked.parse::<f64>() {
        return (seconds >= 0.0).then(|| Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX));
    }
    let now = text(DATE).and_then(date).unwrap_or(now);
    Some(date(asked)?.duration_since(now).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        let now = httpdate::parse_http_date("Sun, 06 Nov 1994 08:49:00 GMT").unwrap();
        let seconds = |asked: &str, date: Option<&str>| {
            let mut headers = HeaderMap::from_iter([(RETRY_AFTER, asked.parse().unwrap())]);
            headers.extend(date.map(|date| (DATE, date.parse::<http::HeaderValue>().unwrap())));
            retry_after(&headers, now).map(|wait| wait.as_secs())
        };
        let later = "Sun, 06 Nov 1994 08:49:37 GMT";
        assert_eq!(seconds("30", None), Some(30));
        assert_eq!(seconds(&"9".repeat(30), None), Some(u64::MAX));
        assert_eq!(seconds(later, None), Some(37));
        assert_eq!(seconds(later, Some("Sun, 06 Nov 1994 08:49:30 GMT")), Some(7));
        assert_eq!(seconds("Sun, 06 Nov 1994 08:00:00 GMT", None), Some(0));
        for asked in ["", "-1", "soon", "NaN"] {
            assert_eq!(seconds(asked, None), None, "{asked}");
        }
    }

    /// The expected value is from the Python package `standardwebhooks`.
    #[test]
    fn the_signature_is_that_of_standard_webhooks() {
        let signature = signature(&[7; 32], "msg_1", 1_700_000_000, r#"{"text":"é"}"#);
        assert_eq!(signature, "v1,JdyYSdGiQhXeqR4hB2+J2trz9wT0awal8UzkcYvyImM=");
    }
}
