//! Signs a message, and makes one attempt to send it.
//!
//! It connects to the addresses that it has checked, follows no redirect, and reads no body.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_TYPE, HOST, USER_AGENT};
use http::{Request, StatusCode};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use ring::hmac;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsConnector;

use brama_core::webhook::Receiver;

use super::target::{Target, are_allowed};

/// The time for one address, so that the next one has some left.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a message was not delivered. It keeps no causes: their texts can name the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Problem {
    #[error("the URL is not valid")]
    Url,
    #[error("the name of the host cannot be resolved")]
    Unresolved,
    #[error("the host has a link-local address")]
    LinkLocal,
    #[error("cannot connect: {0}")]
    Connect(ErrorKind),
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
}

pub(super) async fn post(
    receiver: &Receiver,
    id: &str,
    body: String,
    deadline: Instant,
) -> Result<(), Problem> {
    let attempt = async {
        let target = Target::parse(&receiver.url).map_err(|_| Problem::Url)?;
        let stream = connect(&target).await?;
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
        match target.is_encrypted {
            true => exchange(encrypt(stream, target.host).await?, request).await,
            false => exchange(stream, request).await,
        }
    };
    match timeout_at(deadline, attempt)
        .await
        .map_err(|_| Problem::TimedOut)??
    {
        status if status.is_success() => Ok(()),
        status if status.is_redirection() => Err(Problem::Redirect(status)),
        status => Err(Problem::Status(status)),
    }
}

/// See <https://www.standardwebhooks.com>.
fn signature(key: &[u8], id: &str, seconds: u64, body: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    let tag = hmac::sign(&key, format!("{id}.{seconds}.{body}").as_bytes());
    format!("v1,{}", STANDARD.encode(tag))
}

async fn connect(target: &Target) -> Result<TcpStream, Problem> {
    let resolved = lookup_host((target.host.as_str(), target.port)).await;
    let addresses: Vec<SocketAddr> = resolved.map_err(|_| Problem::Unresolved)?.collect();
    if !are_allowed(&addresses) {
        return Err(Problem::LinkLocal);
    }
    let mut problem = Problem::Unresolved;
    for address in addresses {
        problem = match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => Problem::Connect(error.kind()),
            Err(_) => Problem::Connect(ErrorKind::TimedOut),
        };
    }
    Err(problem)
}

async fn encrypt(stream: TcpStream, host: String) -> Result<impl AsyncRead + AsyncWrite + Unpin, Problem> {
    static CONFIG: OnceCell<Arc<ClientConfig>> = OnceCell::const_new();
    let load = async || {
        tokio::task::spawn_blocking(tls_config)
            .await
            .ok()
            .flatten()
            .ok_or(Problem::NoRoots)
    };
    let connector = TlsConnector::from(CONFIG.get_or_try_init(load).await?.clone());
    let name = ServerName::try_from(host).map_err(|_| Problem::Url)?;
    connector.connect(name, stream).await.map_err(|error| {
        match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(_)) => Problem::Certificate,
            _ => Problem::Handshake,
        }
    })
}

/// Trusts the CAs of the system. Reads files. `None`: it has none.
#[expect(deprecated, reason = "the alternative to ring needs CMake on some systems")]
fn tls_config() -> Option<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        return None;
    }
    let builder = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let builder = builder.with_safe_default_protocol_versions().ok()?;
    Some(builder.with_root_certificates(roots).with_no_client_auth().into())
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
) -> Result<StatusCode, Problem> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|_| Problem::NoResponse)?;
    let mut response = std::pin::pin!(sender.send_request(request));
    let response = tokio::select! {
        response = &mut response => response,
        // The connection hands over the response or its error when it ends.
        _ = connection => response.await,
    };
    response
        .map(|response| response.status())
        .map_err(|_| Problem::NoResponse)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected value is from the Python package `standardwebhooks`.
    #[test]
    fn the_signature_is_that_of_standard_webhooks() {
        let signature = signature(&[7; 32], "msg_1", 1_700_000_000, r#"{"text":"é"}"#);
        assert_eq!(signature, "v1,JdyYSdGiQhXeqR4hB2+J2trz9wT0awal8UzkcYvyImM=");
    }
}
