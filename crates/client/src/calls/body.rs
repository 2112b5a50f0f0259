//! Guarded HTTP calls that end with the body of their response.
//!
//! Watching a body changes the type of the response, so [`Circuit::call`] and [`Circuit::layer`]
//! cannot do it: they return the type that they are given.

use std::error::Error;
use std::fmt::Display;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use http::Response;
use http_body::{Body, Frame, SizeHint};
use tower_layer::{Layer, layer_fn};
use tower_service::Service;

use crate::calls::layer::{HttpStatus, ending_by};
use crate::calls::stream::GuardedStream;
use crate::calls::within::WithinError;
use crate::client::circuit::Circuit;
use crate::outcome::classified::Classified;
use crate::outcome::ending::Ending;
use crate::types::call_error::CallError;

type BoxError = Box<dyn Error + Send + Sync>;

/// An HTTP service whose calls end with their bodies; see [`Circuit::http_layer`].
#[derive(Clone, Debug)]
pub struct GuardedHttp<S> {
    service: S,
    circuit: Circuit,
    stream_timeout: Option<Duration>,
}

impl Circuit {
    /// As [`Circuit::call_stream`], for an HTTP request. The items are the frames of the body.
    ///
    /// A status from 400 counts at once, as with [`HttpStatus`]. Any other response is a success
    /// if you drop its body without reading it.
    ///
    /// # Errors
    /// As [`Circuit::call_within`].
    pub async fn call_http<B: Body, E: Display>(
        &self,
        stream_timeout: impl Into<Option<Duration>>,
        send: impl Future<Output = Result<Response<B>, E>>,
    ) -> Result<Response<GuardedStream<B>>, CallError<WithinError<E>>> {
        let judge = |result: &Result<Response<B>, E>| match (ending_by(&HttpStatus, result), result) {
            (Ending::Success, Ok(response)) if !response.body().is_end_stream() => None,
            (ending, _) => Some(ending),
        };
        let mut call = self.begin_stream(stream_timeout.into()).await?;
        let response = call.open(send, judge).await.map_err(CallError::Inner)?;
        Ok(response.map(|body| call.watch(body, Ending::Success)))
    }

    /// A layer that runs each request of an HTTP service through [`Circuit::call_http`].
    pub fn http_layer<S>(
        &self,
        stream_timeout: Option<Duration>,
    ) -> impl Layer<S, Service = GuardedHttp<S>> + Clone + use<S> {
        let circuit = self.clone();
        layer_fn(move |service| GuardedHttp {
            service,
            circuit: circuit.clone(),
            stream_timeout,
        })
    }
}

impl<S, Q, B> Service<Q> for GuardedHttp<S>
where
    S: Service<Q, Response = Response<B>, Error: Display + Send, Future: Send> + Clone + Send + 'static,
    Q: Send + 'static,
    B: Body + Send + 'static,
{
    type Response = Response<GuardedStream<B>>;
    type Error = CallError<WithinError<S::Error>>;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        (self.service.poll_ready(context)).map_err(|error| CallError::Inner(WithinError::Inner(error)))
    }

    fn call(&mut self, request: Q) -> Self::Future {
        // The service that is ready now handles this request. Its clone takes the next ones.
        let Self {
            mut service,
            circuit,
            stream_timeout,
        } = std::mem::replace(self, self.clone());
        let send = async move { service.call(request).await };
        async move { circuit.call_http(stream_timeout, send).await }.boxed()
    }
}

impl<B: Body<Error: Into<BoxError>>> Body for GuardedStream<B> {
    type Data = B::Data;
    /// The error of `B`, or [`Elapsed`](crate::Elapsed).
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, BoxError>>> {
        let judge = |error: &BoxError| Classified::from_error(&**error).ending_of(&Err::<(), _>(error));
        let frame = self.poll_item(
            context,
            |body, context| body.poll_frame(context).map_err(Into::into),
            judge,
        );
        frame.map_err(WithinError::flatten)
    }

    fn is_end_stream(&self) -> bool {
        self.source.as_ref().is_none_or(B::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.source.as_ref().map(B::size_hint).unwrap_or_default()
    }
}
