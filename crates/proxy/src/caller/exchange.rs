//! Answers one request: with a refusal, a rejection, or the response of the upstream.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use http::header::{self, HeaderMap, HeaderValue};
use http::{Request, Response, StatusCode, Version};
use http_body::Body;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::caller::Shared;
use crate::caller::bodies::{Download, Relay, Source, Upload};
use crate::caller::state::{Phase, State, Uploaded};
use crate::fallback;
use crate::limits::{CONTINUE_TIMEOUT, MAX_HEAD_BYTES};
use crate::message::division::HeadStart;
use crate::message::location::Location;
use crate::message::{cookies, head, headers, responses};
use crate::problem::{Kind, Problem};

/// The connection polls this again when it has set [`State::expired`].
///
/// hyper moves the future, so the request is boxed before it begins.
pub(super) fn respond(
    state: Arc<Mutex<State>>,
    request: Request<Incoming>,
) -> impl Future<Output = Result<Response<Download>, Infallible>> {
    // hyper reads the rest of a small body with a length, but no further chunks.
    let is_chunked = request.body().size_hint().exact().is_none();
    let (shared, start) = {
        let mut state = state.lock();
        (state.shared.clone(), begin(&mut state, &request))
    };
    let request = Box::new(for_upstream(&state, request));
    async move {
        let result = {
            let mut work = pin!(forward(&shared, &state, &start, request));
            poll_fn(|cx| match work.as_mut().poll(cx) {
                Poll::Pending => (state.lock().expired.take().map(Err)).map_or(Poll::Pending, Poll::Ready),
                result => result,
            })
            .await
        };
        Ok(for_caller(
            &shared,
            state,
            start.as_ref().ok(),
            result,
            is_chunked,
        ))
    }
}

fn for_caller(
    shared: &Shared,
    state: Arc<Mutex<State>>,
    start: Option<&HeadStart>,
    result: Result<Response<Source>, Problem>,
    is_chunked: bool,
) -> Response<Download> {
    let mut locked = state.lock();
    let was_admitted = locked.call.is_some();
    let mut response = result.unwrap_or_else(|mut problem| {
        if locked.uploaded == Uploaded::Broken {
            problem = broken_upload();
        }
        match (&locked.call, start) {
            (Some(call), _) => call.guard.on_problem(&problem),
            (None, Some(start)) => shared.route(start).guard.on_problem(&problem),
            (None, None) => shared.metrics.count_error(problem.kind),
        }
        locked.fail(&problem);
        responses::of_problem(&problem).map(Source::Own)
    });
    if was_admitted && shared.settings.fallback.is_some() {
        let server = locked.fallback.as_deref().unwrap_or(shared);
        headers::insert_name(
            response.headers_mut(),
            headers::UPSTREAM,
            &server.settings.circuit,
        );
    }
    let has_rest = match locked.uploaded {
        Uploaded::All => false,
        Uploaded::Nothing if matches!(response.body(), Source::Own(_)) => {
            is_chunked || locked.screen.is_in_request()
        }
        Uploaded::Nothing | Uploaded::Part | Uploaded::Broken => true,
    };
    // For HTTP/1.0, only the end of the connection ends a body without a length.
    let ends_by_close =
        locked.is_http_10 && matches!(response.body(), Source::Upstream(relay) if !relay.has_length());
    if has_rest || ends_by_close || shared.stopping.is_cancelled() {
        if locked.is_http_10 {
            // Otherwise hyper adds `keep-alive`.
            *response.version_mut() = Version::HTTP_10;
        }
        response
            .headers_mut()
            .insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    let now = Instant::now();
    if let Some(call) = &mut locked.call {
        let has_length = matches!(response.body(), Source::Upstream(relay) if relay.has_length());
        call.on_head(response.status(), response.headers(), has_length, now);
    }
    (locked.phase, locked.moved_at) = (Phase::Responding, now);
    (locked.expired, locked.sent_to) = (None, None);
    drop(locked);
    response.map(|source| {
        let is_empty = matches!(&source, Source::Upstream(relay) if relay.body.is_end_stream());
        let mut download = Download { source, state };
        if is_empty {
            download.finish(Source::Ended);
        }
        download
    })
}

fn broken_upload() -> Problem {
    Kind::BadRequest.because("the request's body is incomplete, or its chunks are invalid")
}

async fn forward(
    shared: &Shared,
    state: &Mutex<State>,
    start: &Result<HeadStart, Problem>,
    mut request: Box<Request<Upload>>,
) -> Result<Response<Source>, Problem> {
    let start = start.as_ref().map_err(Problem::clone)?;
    let guard = &shared.route(start).guard;
    let (call, failover) = match guard.admit(shared.begin_call(), start.path_and_query()).await {
        Ok(call) => (call, None),
        // Boxed, so that the future of each request is small.
        Err(rejection) => match Box::pin(fallback::admit(shared, start, rejection)).await {
            Ok((call, failover)) => (call, Some(failover)),
            Err(rejection) => return Ok(responses::of_rejection(&rejection).map(Source::Own)),
        },
    };
    let (shared, start, own) = {
        let mut state = state.lock();
        state.call = Some(call);
        match &failover {
            Some(to) => {
                state.fail_over(&to.dependency, &to.start, Instant::now());
                (&*to.dependency, &to.start, None)
            }
            None => (shared, start, state.own_link.take()),
        }
    };
    let is_other_host = failover.as_ref().is_some_and(|to| to.is_other_host);
    if is_other_host {
        // Trailers can have signatures. hyper sends only those that this header announces.
        request.headers_mut().remove(header::TRAILER);
    }
    let on_socket = |output| state.lock().sent_to = Some(output);
    let (mut response, link) = shared.pool.send(request, start, own, on_socket).await?;
    let status = response.status();
    check_response(status, response.headers_mut())?;
    let keep_alive = headers::keep_alive(response.headers());
    handle_location(shared, state, start, is_other_host, &mut response);
    // A caller that names the upstream keeps its cookies under that name.
    if !start.is_absolute {
        cookies::add_receipts(response.headers_mut(), &shared.settings.upstream.cookie_owner);
    }
    headers::remove_private(response.headers_mut());
    *response.version_mut() = Version::HTTP_11;
    Ok(response.map(|body| {
        Source::Upstream(Relay {
            body,
            link,
            keep_alive,
            is_success: status.is_success(),
        })
    }))
}

/// Tells the call where a redirect leads, and rewrites the header for the caller.
fn handle_location(
    shared: &Shared,
    state: &Mutex<State>,
    start: &HeadStart,
    is_other_host: bool,
    response: &mut Response<Incoming>,
) {
    let is_redirect = matches!(response.status().as_u16(), 301..=303 | 307 | 308);
    let all = response.headers_mut();
    let Some(sent) = all.get(header::LOCATION).cloned() else {
        return;
    };
    let location = Location::resolve(&shared.settings.upstream, sent.as_bytes(), start.path_and_query());
    if is_redirect
        && let Some(target) = location.as_ref().and_then(Location::upstream_target)
        && let Some(call) = &mut state.lock().call
    {
        call.on_redirect(target);
    }
    // A caller that names the upstream resolves the header correctly, and comes back here.
    if !shared.settings.rewrites_redirects || start.is_absolute {
        return;
    }
    let rewritten = if is_other_host {
        // A caller that went around the proxy would take the keys of the first upstream along.
        all.remove(header::LOCATION);
        location.and_then(|location| location.through_proxy())
    } else {
        location.and_then(|location| location.for_caller(is_redirect))
    };
    if let Some(rewritten) = rewritten {
        all.insert(header::LOCATION, rewritten);
    }
}

fn begin(state: &mut State, request: &Request<Incoming>) -> Result<HeadStart, Problem> {
    state.is_http_10 = request.version() == Version::HTTP_10;
    if !request.body().is_end_stream() {
        state.uploaded = Uploaded::Nothing;
    }
    let start = state.verdict.take().unwrap_or_else(|| Err(head::not_http()))?;
    match state.screen.is_broken() {
        true => Err(broken_upload()),
        false => Ok(start),
    }
}

/// The request has the target `/`, and only the headers of its connection and its body.
fn for_upstream(state: &Arc<Mutex<State>>, request: Request<Incoming>) -> Request<Upload> {
    let (mut head, body) = request.into_parts();
    let is_http_11 = std::mem::replace(&mut head.version, Version::HTTP_11) == Version::HTTP_11;
    let all = &mut head.headers;
    all.remove(header::CONNECTION);
    let asks = is_http_11 && !body.is_end_stream() && headers::lists(all, header::EXPECT, "100-continue");
    let consent = (asks && state.lock().screen.is_in_request()).then(Arc::<Notify>::default);
    let upload = Upload {
        body,
        state: state.clone(),
        consent: consent.clone().map(|given| {
            let state = state.lock();
            let patience = CONTINUE_TIMEOUT.min(state.shared.settings.idle_timeout.min(state.timeout) / 2);
            Box::pin(async move { _ = timeout(patience, given.notified()).await }) as _
        }),
    };
    let mut request = Request::from_parts(head, upload);
    if is_http_11 {
        let state = state.clone();
        hyper::ext::on_informational(&mut request, move |interim| match &consent {
            _ if interim.status() != StatusCode::CONTINUE => {
                pass_interim(&mut state.lock(), interim.status(), interim.headers())
            }
            Some(consent) => consent.notify_one(),
            None => {}
        });
    }
    request
}

/// An interim response is only a hint, so it is dropped if the caller does not read.
fn pass_interim(state: &mut State, status: StatusCode, all: &HeaderMap) {
    if state.phase == Phase::Waiting && !state.has_output && state.splice.waiting() < MAX_HEAD_BYTES {
        let mut all = all.clone();
        headers::remove_private(&mut all);
        cookies::remove(&mut all);
        state
            .splice
            .replace(0, &headers::block(&format!("HTTP/1.1 {status}"), &all));
        state.wake();
    }
}

/// Refuses a response that the caller could not read as the upstream means it.
fn check_response(status: StatusCode, all: &mut HeaderMap) -> Result<(), Problem> {
    if status.is_informational() {
        return Err(Kind::UpstreamFailed.because("the upstream has switched to another protocol"));
    }
    let is_chunked = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"chunked");
    if !all.get_all(header::TRANSFER_ENCODING).iter().all(is_chunked) {
        return Err(Kind::UpstreamFailed.because("the upstream uses another transfer coding than chunked"));
    }
    // hyper accepts a length that is repeated, and writes it once if the header is missing.
    let mut lengths = all.get_all(header::CONTENT_LENGTH).iter();
    let is_list = lengths
        .next()
        .is_some_and(|first| first.as_bytes().contains(&b','));
    if is_list || lengths.next().is_some() {
        all.remove(header::CONTENT_LENGTH);
    }
    Ok(())
}
