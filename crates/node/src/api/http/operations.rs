//! HTTP routes for operators and their tools: `/metrics`, `/metrics/circuits`, `/livez`, `/readyz`.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use brama_core::access::Rights;

use super::json;
use crate::access;
use crate::metrics::{Format, Metrics};
use crate::monitor::health::Health;

/// The timeout of a scrape, including the wait for earlier ones.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);
/// The circuits at `/metrics/circuits`.
const DEFAULT_CIRCUITS: usize = 1000;
const MAX_CIRCUITS: usize = 10_000;
const PLAIN_TEXT: &str = "text/plain; charset=utf-8";

/// The state of the routes. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Operations {
    health: Arc<Health>,
    metrics: Arc<Metrics>,
    /// Allows one scrape at a time, so that scrapes use at most one thread.
    scraping: Arc<Semaphore>,
    /// Allows one scrape of the metrics of circuits at a time. Such a scrape can take longer.
    scraping_circuits: Arc<Semaphore>,
}

impl Operations {
    pub(crate) fn new(health: Arc<Health>, metrics: Arc<Metrics>) -> Self {
        Self {
            health,
            metrics,
            scraping: Arc::new(Semaphore::new(1)),
            scraping_circuits: Arc::new(Semaphore::new(1)),
        }
    }

    /// Adds the routes to `router`.
    pub(crate) fn merge_into(self, router: Router) -> Router {
        let routes = Router::new()
            .route("/metrics", get(metrics))
            .route("/metrics/circuits", get(circuit_metrics))
            // The health checks of HAProxy use OPTIONS by default.
            .route("/livez", get(livez).options(livez))
            .route("/readyz", get(readyz).options(readyz))
            .with_state(self);
        router.merge(routes).fallback(not_found)
    }
}

async fn metrics(State(operations): State<Operations>, headers: HeaderMap) -> Response {
    let format = format(&headers);
    // Blocking: it reads files in /proc, and the position of every subscriber.
    scrape(operations.scraping, format, move || {
        operations.metrics.render(format)
    })
    .await
}

async fn circuit_metrics(
    State(operations): State<Operations>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    let limit = match circuit_limit(query.as_deref().unwrap_or_default()) {
        Ok(limit) => limit,
        Err(problem) => return error_response(StatusCode::BAD_REQUEST, &problem),
    };
    let replica = operations.health.replica.clone();
    if !replica.is_recovered() {
        // An old state would end alerts, and look like a reset of the counters.
        return error_response(
            StatusCode::SERVICE_UNAVAILABLE,
            "this node is recovering its state",
        );
    }
    let (format, rights) = (format(&headers), access::limited_rights().unwrap_or(Rights::ALL));
    scrape(operations.scraping_circuits, format, move || {
        operations
            .metrics
            .render_circuits(&replica, rights, limit, format)
    })
    .await
}

/// The number of circuits that a query asks for: `limit=N`.
fn circuit_limit(query: &str) -> Result<usize, String> {
    form_urlencoded::parse(query.as_bytes()).try_fold(DEFAULT_CIRCUITS, |_, (key, value)| {
        match (&*key, value.parse()) {
            ("limit", Ok(limit @ 1..=MAX_CIRCUITS)) => Ok(limit),
            ("limit", _) => Err(format!("limit must be a number from 1 to {MAX_CIRCUITS}")),
            _ => Err(format!("unknown parameter {key:?}; available parameters: limit")),
        }
    })
}

/// Renders a page on a thread for blocking work, when it is its turn.
async fn scrape(
    turns: Arc<Semaphore>,
    format: Format,
    render: impl FnOnce() -> Result<String, std::fmt::Error> + Send + 'static,
) -> Response {
    let scrape = async {
        let permit = turns.acquire_owned().await;
        let page = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            render()
        });
        page.await
    };
    match timeout(SCRAPE_TIMEOUT, scrape).await {
        Ok(Ok(Ok(page))) => response(StatusCode::OK, format.content_type(), page),
        Ok(Ok(Err(error))) => error_response(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
        Ok(Err(panic)) => error_response(StatusCode::INTERNAL_SERVER_ERROR, &panic.to_string()),
        Err(_) => error_response(
            StatusCode::SERVICE_UNAVAILABLE,
            "collecting the metrics took too long: too many scrapes, or this machine is overloaded",
        ),
    }
}

async fn livez(State(operations): State<Operations>, RawQuery(query): RawQuery) -> Response {
    checks(&operations.health, "livez", true, query.as_deref())
}

async fn readyz(State(operations): State<Operations>, RawQuery(query): RawQuery) -> Response {
    checks(&operations.health, "readyz", false, query.as_deref())
}

fn checks(health: &Health, name: &str, only_liveness: bool, query: Option<&str>) -> Response {
    let excluded = match excluded(query.unwrap_or_default()) {
        Ok(excluded) => excluded,
        Err(problem) => return error_response(StatusCode::BAD_REQUEST, &problem),
    };
    match health.page(name, only_liveness, &excluded) {
        Ok(result) if result.passed => response(StatusCode::OK, PLAIN_TEXT, result.text),
        Ok(result) => response(StatusCode::SERVICE_UNAVAILABLE, PLAIN_TEXT, result.text),
        Err(unknown) => error_response(StatusCode::BAD_REQUEST, &unknown.to_string()),
    }
}

/// The checks that a query excludes: `exclude=NAME`, which can be repeated. `verbose` is accepted
/// for compatibility with other systems: every check is always listed.
fn excluded(query: &str) -> Result<Vec<String>, String> {
    let mut excluded = Vec::new();
    for (key, value) in form_urlencoded::parse(query.as_bytes()) {
        match &*key {
            "exclude" => excluded.push(value.into_owned()),
            "verbose" => {}
            _ => {
                return Err(format!(
                    "unknown parameter {key:?}; available parameters: exclude, verbose"
                ));
            }
        }
    }
    Ok(excluded)
}

/// Chooses the format by the `Accept` header: OpenMetrics if the client names it and prefers
/// nothing else, otherwise text. Clients that accept neither get text too, because many read it
/// anyway.
fn format(headers: &HeaderMap) -> Format {
    let accepted = headers.get_all(ACCEPT).iter();
    let accepted: Vec<_> = accepted
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(media_range)
        .collect();
    // If several ranges match, the most specific one applies.
    let weight = |ranges: [&str; 3]| {
        let weight_of = |range: &str| {
            let weights = accepted.iter().filter(|(name, _)| name == range);
            weights.map(|(_, weight)| *weight).reduce(f32::max)
        };
        ranges.into_iter().find_map(weight_of).unwrap_or(0.0)
    };
    let open_metrics = "application/openmetrics-text";
    let is_named = accepted.iter().any(|(name, _)| name == open_metrics);
    let wanted = weight([open_metrics, "application/*", "*/*"]);
    if is_named && wanted > 0.0 && wanted >= weight(["text/plain", "text/*", "*/*"]) {
        Format::OpenMetrics
    } else {
        Format::Text
    }
}

/// Parses an element of `Accept`: the media range, and its weight from 0 (not acceptable) to 1.
fn media_range(element: &str) -> (String, f32) {
    let mut parts = element.split(';').map(str::trim);
    let name = parts.next().unwrap_or_default().to_ascii_lowercase();
    let weight = parts.find_map(|parameter| {
        let (key, value) = parameter.split_once('=')?;
        let is_weight = key.trim().eq_ignore_ascii_case("q");
        is_weight.then(|| value.trim().parse().unwrap_or(0.0))
    });
    (name, weight.unwrap_or(1.0))
}

/// Responds to unknown paths with a gRPC status or an HTTP error, depending on the client.
async fn not_found(headers: HeaderMap, uri: Uri) -> Response {
    let grpc = headers
        .get(CONTENT_TYPE)
        .is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
    if grpc {
        let status = tonic::Status::unimplemented(format!("there is no service at {}", uri.path()));
        return status.into_http::<axum::body::Body>().into_response();
    }
    if uri.path().starts_with("/v1/") {
        return json::not_found(uri.path()).into_response();
    }
    let page = "not found; available: / (dashboard), /openapi.json, /metrics, /metrics/circuits, /livez, /readyz, and the gRPC services of brama.v1\n";
    response(StatusCode::NOT_FOUND, PLAIN_TEXT, page.into())
}

fn error_response(status: StatusCode, why: &str) -> Response {
    response(status, PLAIN_TEXT, format!("{why}\n"))
}

fn response(status: StatusCode, content_type: &'static str, page: String) -> Response {
    let headers = [(CONTENT_TYPE, content_type), (CACHE_CONTROL, "no-store")];
    (status, headers, page).into_response()
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn a_query_excludes_the_checks_that_it_names() {
        assert_eq!(excluded(""), Ok(vec![]));
        assert_eq!(
            excluded("exclude=quorum&verbose&exclude=log"),
            Ok(vec!["quorum".into(), "log".into()])
        );
        assert_eq!(excluded("exclude=a%20b"), Ok(vec!["a b".into()]));
        assert!(excluded("exlude=quorum").is_err(), "a typo must not be ignored");
    }

    #[test]
    fn openmetrics_is_sent_only_on_request() {
        let accepting = |value: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT, HeaderValue::from_static(value));
            format(&headers)
        };
        assert_eq!(format(&HeaderMap::new()), Format::Text);
        assert_eq!(accepting("*/*"), Format::Text);
        let prometheus = "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3";
        assert_eq!(accepting(prometheus), Format::OpenMetrics);
        for open_metrics in [
            "application/openmetrics-text",
            "Application/OpenMetrics-Text ; Q=0.001",
            "application/openmetrics-text;version=1.0.0;q=0.6,application/openmetrics-text;version=0.0.1;q=0.5,*/*;q=0.1",
            "text/plain, application/openmetrics-text",
        ] {
            assert_eq!(accepting(open_metrics), Format::OpenMetrics, "{open_metrics}");
        }
        for text in [
            "application/openmetrics-text;q=0",
            "application/openmetrics-text;version=1.0.0; q=0.000, */*",
            "application/openmetrics-text;q=0.3,text/plain;q=0.5",
            "application/openmetrics-text;q=0.3,text/*",
            "application/openmetrics-text;q=much",
            "application/*",
            "application/json",
            "",
        ] {
            assert_eq!(accepting(text), Format::Text, "{text}");
        }
    }
}
