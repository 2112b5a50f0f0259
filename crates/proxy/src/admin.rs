//! The health check and the metrics, on an address of their own.
//!
//! The status of the health check says only that the proxy runs. A restart would help neither an
//! open circuit, nor a refused one, nor an unreachable cluster.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use brama_client::{CircuitName, Client, Mode};
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::limits::MAX_HEAD_BYTES;
use crate::metrics::{self, Shown};

/// A further connection closes the oldest one, so idle ones cannot fail a health check.
pub(crate) const MAX_CONNECTIONS: usize = 32;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn serve(
    stream: TcpStream,
    circuits: impl Fn() -> BTreeMap<CircuitName, Shown>,
    client: Client,
) {
    let service = service_fn(|request| {
        std::future::ready(Ok::<_, Infallible>(respond(&request, &circuits(), &client)))
    });
    let connection = Builder::new()
        .keep_alive(false)
        .half_close(true)
        .max_buf_size(MAX_HEAD_BYTES)
        .header_read_timeout(None)
        .serve_connection(TokioIo::new(stream), service);
    // The error of a scraper is not the proxy's.
    let _ = timeout(CONNECTION_TIMEOUT, connection).await;
}

fn respond(
    request: &Request<Incoming>,
    circuits: &BTreeMap<CircuitName, Shown>,
    client: &Client,
) -> Response<String> {
    let reads = [Method::GET, Method::HEAD].contains(request.method());
    let (status, text) = match request.uri().path() {
        "/healthz" if reads => (StatusCode::OK, health(circuits)),
        "/metrics" if reads => {
            let is_connected = client.health().mode == Mode::Connected;
            (StatusCode::OK, metrics::page(circuits, is_connected))
        }
        _ => (
            StatusCode::NOT_FOUND,
            "this address has GET /healthz and GET /metrics\n".to_owned(),
        ),
    };
    let mut response = Response::new(text);
    *response.status_mut() = status;
    let format = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, format);
    response
}

fn health(circuits: &BTreeMap<CircuitName, Shown>) -> String {
    let refused = circuits.iter().filter(|(_, shown)| shown.is_refused);
    refused.fold("ok\n".to_owned(), |text, (circuit, _)| {
        text + &format!("the cluster has refused the circuit {circuit}, so this proxy decides alone\n")
    })
}
