//! All methods of `brama.v1` as HTTP/JSON.
//!
//! `http_rules.json` beside the `.proto` files defines the routes. Nothing here knows a single
//! method: a new one with a rule is a new route, and part of `/openapi.json`.
//!
//! ```text
//! path, query, body  ->  message  ->  gRPC service in this process  ->  message  ->  JSON
//!        [request]                            [call]                       [call], [stream]
//! ```
//!
//! So validation, limits, errors and metrics are those of gRPC. [`route`] reads the rules, and
//! [`openapi`] describes the routes. Only [`policy_files`] adds a second format for some methods.

mod body;
mod call;
mod failure;
mod file_thread;
mod idempotency;
mod nullable;
mod openapi;
mod policy_files;
mod request;
mod route;
mod schema;
mod stream;

use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::body::Bytes;
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::middleware::from_fn_with_state;
use axum::response::IntoResponse as _;
use axum::routing::{MethodFilter, get, on};
use brama_raft::Replica;
use brama_server::problem::Problem;
use brama_server::request_stats::RequestStats;

use self::call::Calls;
use super::guard::{Guard, check_host};
use crate::access::AccessControl;

/// The OpenAPI document. It is the same for all nodes of this version.
static DOCUMENT: LazyLock<Bytes> = LazyLock::new(|| openapi::document(&route::all()).to_string().into());

/// The routes of all methods. `services` has the gRPC services that they call.
pub(crate) fn router(
    services: Router,
    replica: Replica,
    stats: Arc<RequestStats>,
    guard: Guard,
    access: Option<Arc<AccessControl>>,
) -> Router {
    let routes = route::all();
    let calls = Calls {
        services,
        replica,
        stats,
        guard: guard.clone(),
        access,
        skipping: Arc::default(),
    };
    let document = async || ([(CONTENT_TYPE, "application/json")], DOCUMENT.clone());
    let mut router = Router::new().route("/openapi.json", get(document));
    for route in routes {
        let (path, method) = (route.path.clone(), filter(&route.verb));
        let (route, calls) = (Arc::new(route), calls.clone());
        let handler = move |request: Request| async move { calls.respond(&route, request).await };
        router = router.route(&path, on(method, handler));
    }
    router
        .method_not_allowed_fallback(async || {
            let text = "this path has other methods: see the header Allow, or /openapi.json";
            Problem::new(StatusCode::METHOD_NOT_ALLOWED, text).into_response()
        })
        .layer(from_fn_with_state(guard, check_host))
}

/// The response to an unknown path below `/v1/`.
pub(super) fn not_found(path: &str) -> Problem {
    Problem::new(
        StatusCode::NOT_FOUND,
        format!("there is nothing at {path}: /openapi.json lists all paths"),
    )
}

fn filter(method: &Method) -> MethodFilter {
    MethodFilter::try_from(method.clone()).expect("HTTP rules name common methods")
}
