//! Signing in to the dashboard: a token is exchanged for a cookie that scripts cannot read.
//!
//! | `/ui/session` | effect |
//! | --- | --- |
//! | `GET` | says whether the browser is signed in, and the id and the end of its cookie |
//! | `POST` | sets it |
//! | `DELETE` | removes it |
//!
//! The parameter `path` is the folder of the dashboard as the browser sees it. Other programs
//! behind the same proxy then do not get the cookie.

use std::sync::Arc;

use axum::extract::{DefaultBodyLimit, FromRequest as _, Request, State};
use axum::http::header::{CACHE_CONTROL, ORIGIN, SET_COOKIE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Json, Router};
use brama_server::problem::Problem;
use brama_server::request_body::BODY_TIMEOUT;
use serde::Deserialize;
use serde_json::json;

use super::guard::Guard;
use crate::access::{self, AccessControl, SessionCookie};
use crate::errors;

/// Anybody may send the body, which has only a token.
const MAX_BODY_BYTES: usize = 4096;

#[derive(Clone)]
struct Sessions {
    guard: Guard,
    access: Option<Arc<AccessControl>>,
}

#[derive(Deserialize)]
struct SignIn {
    token: String,
}

/// `access`: `None` if nobody has to sign in.
pub(super) fn router(guard: Guard, access: Option<Arc<AccessControl>>) -> Router {
    let other = async || {
        Problem::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "this path has other methods: see the header Allow",
        )
    };
    Router::new()
        .route(
            "/ui/session",
            get(show).post(sign_in).delete(sign_out).fallback(other),
        )
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .with_state(Sessions { guard, access })
}

async fn show(State(sessions): State<Sessions>, headers: HeaderMap) -> Response {
    let access = sessions.access.as_deref();
    let cookie = access.and_then(|access| SessionCookie::in_headers(&headers, &access.cookie_name().ok()?));
    let session = json!({
        "signed_in": access.is_some_and(|access| access.has_session(&headers)),
        "id": cookie.map(SessionCookie::id),
        "ends_at_ms": cookie.and_then(SessionCookie::ends_at).map(|end| end.as_micros() / 1000),
    });
    ([(CACHE_CONTROL, "no-store")], Json(session)).into_response()
}

async fn sign_in(State(sessions): State<Sessions>, request: Request) -> Result<Response, Problem> {
    let access = sessions.access_for(&request)?;
    let attributes = attributes(&request)?;
    let body = tokio::time::timeout(BODY_TIMEOUT, Json::from_request(request, &())).await;
    let body =
        body.map_err(|_| Problem::new(StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time"))?;
    let Json(SignIn { token }) = body.map_err(|error| Problem::new(error.status(), error.body_text()))?;
    let (value, lifetime) = access.sign_in(&token).await?;
    let (name, seconds) = (access.cookie_name()?, lifetime.as_secs());
    let cookie = format!("{name}={value}; Max-Age={seconds}; {attributes}");
    Ok((StatusCode::NO_CONTENT, [(SET_COOKIE, cookie)]).into_response())
}

async fn sign_out(State(sessions): State<Sessions>, request: Request) -> Result<Response, Problem> {
    let name = sessions.access_for(&request)?.cookie_name()?;
    let cookie = format!("{name}=; Max-Age=0; {}", attributes(&request)?);
    Ok((StatusCode::NO_CONTENT, [(SET_COOKIE, cookie)]).into_response())
}

impl Sessions {
    /// The access control, for a change that comes from the dashboard's own page.
    fn access_for(&self, request: &Request) -> Result<&AccessControl, Problem> {
        self.guard.check_origin(request.uri(), request.headers())?;
        let text = "this node has no [security], so nobody signs in";
        self.access
            .as_deref()
            .ok_or_else(|| Problem::new(StatusCode::NOT_FOUND, text))
    }
}

/// The attributes of the cookie, without its lifetime.
fn attributes(request: &Request) -> Result<String, Problem> {
    let mut query = form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes());
    let path = query
        .find(|(name, _)| name == "path")
        .map_or("/".into(), |(_, path)| path);
    if !path.starts_with('/') || !path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b';') {
        return Err(errors::invalid("path", "must be the path of a URL, without a semicolon").into());
    }
    let origin = request.headers().get(ORIGIN);
    let is_encrypted = access::current().is_some_and(|caller| caller.is_encrypted)
        || origin.is_some_and(|origin| origin.as_bytes().starts_with(b"https://"));
    let secure = if is_encrypted { "; Secure" } else { "" };
    Ok(format!("Path={path}; HttpOnly; SameSite=Strict{secure}"))
}
