//! Errors that come from the way to a node, and not from the node: connections and proxies.

use std::error::Error;
use std::pin::Pin;
use std::task::ready;

use tonic::codegen::http::{Response, StatusCode};
use tonic::codegen::{Context, Poll, Service};
use tonic::{Code, Status};

/// A channel on which a proxy's 502, 503 or 504 is the status UNAVAILABLE.
///
/// tonic decodes the error page of the proxy as a message, and reports a broken server.
#[derive(Clone, Debug)]
pub struct Proxied<S>(pub S);

impl<S, R, B> Service<R> for Proxied<S>
where
    S: Service<R, Response = Response<B>>,
    S::Future: Unpin,
{
    type Response = Response<B>;
    type Error = S::Error;
    type Future = ProxiedResponse<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: R) -> Self::Future {
        ProxiedResponse(self.0.call(request))
    }
}

/// The response of [`Proxied`].
#[derive(Debug)]
pub struct ProxiedResponse<F>(F);

impl<F, B, E> Future for ProxiedResponse<F>
where
    F: Future<Output = Result<Response<B>, E>> + Unpin,
{
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let mut response = ready!(Pin::new(&mut self.0).poll(cx))?;
        if let code @ (StatusCode::BAD_GATEWAY
        | StatusCode::SERVICE_UNAVAILABLE
        | StatusCode::GATEWAY_TIMEOUT) = response.status()
        {
            // It has no reason, because the node may have got the request.
            let status = Status::unavailable(format!("a proxy answered {code}"));
            *response.headers_mut() = status.into_http::<()>().into_parts().0.headers;
        }
        Poll::Ready(Ok(response))
    }
}

/// Whether the server has certainly not processed the request, so that it can be sent again.
pub fn was_never_sent(status: &Status) -> bool {
    // The generated code returns this if the task of the channel has ended, with its runtime.
    if status.code() == Code::Unknown && status.message().starts_with("Service was not ready") {
        return true;
    }
    // A server that stops names the last request that it processes. Later ones get this error.
    let is_too_late = |error: &h2::Error| {
        error.is_go_away() && error.is_remote() && error.reason() == Some(h2::Reason::NO_ERROR)
    };
    std::iter::successors(status.source(), |error| (*error).source()).any(|error| {
        error.is::<tonic::ConnectError>()
            // The connection has ended while the request waited for it.
            || error.downcast_ref().is_some_and(hyper::Error::is_canceled)
            || error.downcast_ref().is_some_and(is_too_late)
    })
}

/// Whether a node has closed the connection because it is not encrypted. It does so in HTTP/2, and
/// tonic makes this code of that. A response has no source.
pub fn needs_encryption(status: &Status) -> bool {
    status.code() == Code::PermissionDenied && status.source().is_some()
}

/// Whether a stream was reset, or has ended in the middle. The request may have been applied.
pub fn was_cut(status: &Status) -> bool {
    // tonic has only texts for these.
    let texts = ["Unexpected EOF", "Missing response message"];
    let ends_early =
        status.code() == Code::Internal && texts.iter().any(|text| status.message().starts_with(text));
    ends_early || (status.source().is_some() && !needs_encryption(status))
}
