//! Serves the dashboard: a single page of plain JavaScript modules, which calls the HTTP API.

mod files;

use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY};
use axum::http::{HeaderName, StatusCode};
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use brama_server::problem::Problem;

use super::guard::{Guard, check_host};
use super::session;
use crate::access::AccessControl;

/// The page uses nothing from other servers, runs no scripts in its HTML, and cannot be shown
/// inside of another page.
const SECURITY_POLICY: &str =
    "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; object-src 'none'";

/// `access`: `None` if nobody has to sign in.
pub(crate) fn router(guard: Guard, access: Option<Arc<AccessControl>>) -> Router {
    let page = async || {
        let headers = [
            (CONTENT_TYPE, "text/html; charset=utf-8"),
            (CACHE_CONTROL, "no-store"),
        ];
        (headers, files::page())
    };
    let mut router = Router::new()
        .route("/ui/{folder}/{*name}", get(file))
        .merge(session::router(guard.clone(), access));
    for path in files::PAGES {
        router = router.route(path, get(page));
    }
    router
        .layer(map_response(secured))
        .layer(from_fn_with_state(guard, check_host))
}

async fn file(Path((folder, name)): Path<(String, String)>) -> Response {
    let Some((content_type, content)) = files::file(&folder, &name) else {
        let text = "this node has another version of the dashboard: load the page again";
        return Problem::new(StatusCode::NOT_FOUND, text).into_response();
    };
    let headers = [
        (CONTENT_TYPE, content_type),
        (CACHE_CONTROL, "public, max-age=31536000, immutable"),
    ];
    (headers, content).into_response()
}

async fn secured(response: Response) -> Response {
    let headers = [
        (CONTENT_SECURITY_POLICY, SECURITY_POLICY),
        (REFERRER_POLICY, "no-referrer"),
        (HeaderName::from_static("x-content-type-options"), "nosniff"),
    ];
    (headers, response).into_response()
}
