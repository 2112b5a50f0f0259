//! A [tower] layer that guards a service with a circuit.
//!
//! [tower]: https://docs.rs/tower
//!
//! The decision is made in `call`, not in `poll_ready`. So a service with an open circuit is ready,
//! and no permit is held while the service becomes ready.
//!
//! A timeout layer belongs inside of the circuit's layer, so that the circuit gets its error.

use std::error::Error;
use std::fmt::Display;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::FutureExt;
use futures::future::BoxFuture;
use pin_project_lite::pin_project;
use tower_layer::Layer;
use tower_service::Service;

use crate::calls::admission::Decision;
use crate::calls::permit::OwnedPermit;
use crate::calls::running::Running;
use crate::calls::unseen;
use crate::client::circuit::Circuit;
use crate::outcome::classified::{Classified, with_client_error};
use crate::outcome::ending::Ending;
use crate::outcome::failure::Failure;
use crate::outcome::origin::Origin;
use crate::outcome::{class, reason, retry_after, type_reason, url_secrets};
use crate::types::call_error::{CallError, NotMade};

/// The header with which `brama proxy` marks a request that it has not sent.
pub(crate) const REJECTED: &str = "brama-rejected";

/// Decides what the result of a call means for its circuit: for services, and for
/// [`Circuit::call_classified`]. Closures implement it too.
pub trait Classify<R, E> {
    /// What the result means.
    fn classify(&self, result: Result<&R, &E>) -> Classified;

    /// What a failure says beyond its reason: its class, and when to try again. Called with the
    /// result that [`Classify::classify`] has classified as a failure, and with its text. A failure
    /// with another text states its reason, which the whole fleet gets.
    fn failure(&self, _result: Result<&R, &E>, reason: String) -> Failure {
        Failure::new(reason)
    }

    /// The failure that a success is for an adaptive circuit.
    #[doc(hidden)]
    fn failure_if_adaptive(&self, _response: &R) -> Option<Failure> {
        None
    }
}

/// The end of a call with this result.
#[inline]
pub(crate) fn ending_by<R, E>(classifier: &impl Classify<R, E>, result: &Result<R, E>) -> Ending {
    with_client_error(|| classified_by(classifier, result))
}

#[inline]
fn classified_by<R, E>(classifier: &impl Classify<R, E>, result: &Result<R, E>) -> Ending {
    let classified = match classifier.classify(result.as_ref()) {
        // The `LoadShed` of tower has refused the call in this process.
        Classified::Failure(text) if result.is_err() && text == "service overloaded" => Classified::Ignore,
        Classified::Success => {
            let failure = result
                .as_ref()
                .ok()
                .and_then(|response| classifier.failure_if_adaptive(response));
            return failure.map_or(Ending::Success, Ending::Failure);
        }
        classified => classified,
    };
    classified.into_ending(result.is_err(), |reason| {
        classifier.failure(result.as_ref(), reason).of(result)
    })
}

/// The default: a response is a success, and an error is a failure.
#[derive(Clone, Copy, Debug, Default)]
pub struct ErrorIsFailure;

/// For services that return an `http::Response`. [`HttpStatus::by`] is for other responses, such as
/// those of `reqwest`.
///
/// An error, a status of 500 or above, and 429 (too many requests) are failures. With any other
/// status, the dependency works. The class of a failure is the number of the status, and its header
/// `Retry-After` applies if the policy has `honor_retry_after`. For an adaptive circuit, a 403 with
/// that header is a failure too.
///
/// The cluster learns the status of any other 4xx. It is a failure only if the policy has a number
/// for its class, such as `401 = 3`.
#[derive(Clone, Copy, Debug, Default)]
pub struct HttpStatus;

/// See [`HttpStatus::by`].
#[derive(Clone, Copy, Debug)]
pub struct HttpStatusBy<F>(F);

/// For services with [`tonic::Status`] as error.
///
/// `UNAVAILABLE`, `DEADLINE_EXCEEDED`, `INTERNAL`, `UNKNOWN`, `DATA_LOSS`, `RESOURCE_EXHAUSTED` and
/// `UNIMPLEMENTED` are failures. So is `CANCELLED`, unless the program itself has made that status:
/// then it is ignored. With any other code, the dependency works.
///
/// The class of a failure is its code, or `timeout` for `DEADLINE_EXCEEDED`. The `RetryInfo` in its
/// details applies if the policy has `honor_retry_after`.
#[derive(Clone, Copy, Debug, Default)]
pub struct GrpcStatus;

impl<R, E: Display> Classify<R, E> for ErrorIsFailure {
    fn classify(&self, result: Result<&R, &E>) -> Classified {
        result.map_or_else(Classified::of_text, |_| Classified::Success)
    }
}

impl<B, E: Display> Classify<http::Response<B>, E> for HttpStatus {
    fn classify(&self, result: Result<&http::Response<B>, &E>) -> Classified {
        match result {
            Ok(response) => Self::of_response(response.status(), response.headers()),
            Err(error) => Classified::of_text(error),
        }
    }

    fn failure(&self, result: Result<&http::Response<B>, &E>, reason: String) -> Failure {
        with_headers(reason, result.ok().map(http::Response::headers))
    }

    fn failure_if_adaptive(&self, response: &http::Response<B>) -> Option<Failure> {
        forbidden_for_now(response.status(), || response.headers())
    }
}

impl<R, E: Display, F: Fn(&R) -> http::StatusCode> Classify<R, E> for HttpStatusBy<F> {
    fn classify(&self, result: Result<&R, &E>) -> Classified {
        match result {
            Ok(response) => HttpStatus::of((self.0)(response)),
            Err(error) => Classified::of_text(error),
        }
    }
}

impl HttpStatus {
    /// Classifies by HTTP status, for a service with any type of response. `status` returns the
    /// status of a response:
    ///
    /// ```
    /// # fn example(circuit: brama_client::Circuit) {
    /// use brama_client::HttpStatus;
    /// use reqwest::Response;
    ///
    /// let web = circuit.wrap(reqwest::Client::new()).classify(HttpStatus::by(Response::status));
    /// # }
    /// ```
    pub fn by<R, F: Fn(&R) -> http::StatusCode>(status: F) -> HttpStatusBy<F> {
        HttpStatusBy(status)
    }

    /// Classifies a result by the HTTP status of its response, for [`Circuit::call_with`]. An error
    /// counts as in [`Classified::from_error`].
    ///
    /// ```
    /// # async fn example(circuit: brama_client::Circuit, web: reqwest::Client)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// use brama_client::HttpStatus;
    /// use reqwest::Response;
    ///
    /// let request = web.get("http://10.0.0.9/stock/1").send();
    /// let response = circuit.call_with(request, HttpStatus::of_result(Response::status)).await?;
    /// # Ok(()) }
    /// ```
    pub fn of_result<R, E: Error>(
        status: impl Fn(&R) -> http::StatusCode,
    ) -> impl Fn(&Result<R, E>) -> Classified {
        move |result| match result {
            Ok(response) => Self::of(status(response)),
            Err(error) => Classified::from_error(error),
        }
    }

    /// As [`HttpStatus::of`]. The rejection by a proxy of Brama says nothing about the dependency.
    pub(crate) fn of_response(status: http::StatusCode, headers: &http::HeaderMap) -> Classified {
        match status.is_server_error() && headers.contains_key(REJECTED) {
            true => Classified::Ignore,
            false => Self::of(status),
        }
    }

    /// What this status means.
    pub fn of(status: http::StatusCode) -> Classified {
        if status.is_server_error() || status == http::StatusCode::TOO_MANY_REQUESTS {
            Classified::Failure(status.to_string())
        } else {
            Classified::answered(status)
        }
    }
}

impl<R> Classify<R, tonic::Status> for GrpcStatus {
    fn classify(&self, result: Result<&R, &tonic::Status>) -> Classified {
        match result {
            Ok(_) => Classified::Success,
            Err(status) => Self::of(status),
        }
    }

    fn failure(&self, result: Result<&R, &tonic::Status>, reason: String) -> Failure {
        Failure {
            retry_after: result.err().and_then(retry_after::of_grpc_status),
            ..Failure::new(reason)
        }
    }
}

/// A failure with the times to retry in these headers.
pub(crate) fn with_headers(reason: String, headers: Option<&http::HeaderMap>) -> Failure {
    Failure {
        retry_hint: headers.and_then(retry_after::hint),
        retry_after: headers.and_then(retry_after::of_headers),
        ..Failure::new(reason)
    }
}

/// The failure for a 403 with a time to retry, with which some APIs throttle.
#[inline]
pub(crate) fn forbidden_for_now<'a>(
    status: http::StatusCode,
    headers: impl FnOnce() -> &'a http::HeaderMap,
) -> Option<Failure> {
    let retry_hint = (status == http::StatusCode::FORBIDDEN)
        .then(headers)
        .and_then(retry_after::hint)?;
    Some(Failure {
        retry_hint: Some(retry_hint),
        only_if_adaptive: true,
        ..Failure::new(status.to_string())
    })
}

impl GrpcStatus {
    /// What this status means.
    pub fn of(status: &tonic::Status) -> Classified {
        use tonic::Code;
        match status.code() {
            Code::Cancelled if is_made_by_program(status) => Classified::Ignore,
            Code::Cancelled
            | Code::Unavailable
            | Code::DeadlineExceeded
            | Code::Internal
            | Code::Unknown
            | Code::DataLoss
            | Code::ResourceExhausted
            | Code::Unimplemented => {
                let text = url_secrets::removed(&format!("{:?}: {}", status.code(), status.message()));
                let causes = status.source().map(reason::of_error);
                let origin = Origin {
                    error_type: Some(std::any::type_name::<tonic::Status>()),
                    cause: None,
                    system_code: causes.and_then(|causes| type_reason::system_code(&causes, false)),
                };
                origin.remember(&text);
                Classified::Failure(text)
            }
            _ => Classified::Success,
        }
    }
}

/// The status of a server has the headers of its response, and that of a connection has a cause.
fn is_made_by_program(status: &tonic::Status) -> bool {
    status.metadata().is_empty() && status.source().is_none() && status.message() != class::TONIC_TIMEOUT
}

impl<R, E, F> Classify<R, E> for F
where
    F: Fn(Result<&R, &E>) -> Classified,
{
    fn classify(&self, result: Result<&R, &E>) -> Classified {
        self(result)
    }
}

/// Guards services with a circuit; see [`Circuit::layer`].
#[derive(Clone, Debug)]
pub struct CircuitLayer<C = ErrorIsFailure> {
    circuit: Circuit,
    classify: C,
}

/// A service that a circuit guards; see [`Circuit::wrap`].
#[derive(Clone, Debug)]
pub struct Guarded<S, C = ErrorIsFailure> {
    service: S,
    circuit: Circuit,
    classify: C,
}

impl Circuit {
    /// A layer that guards services with this circuit. Every error is a failure, unless
    /// [`CircuitLayer::classify`] sets another classifier.
    pub fn layer(&self) -> CircuitLayer {
        CircuitLayer {
            circuit: self.clone(),
            classify: ErrorIsFailure,
        }
    }

    /// Guards `service` with this circuit. Every error is a failure, unless [`Guarded::classify`]
    /// sets another classifier.
    pub fn wrap<S>(&self, service: S) -> Guarded<S> {
        self.layer().layer(service)
    }
}

impl CircuitLayer {
    /// Sets the classifier: [`HttpStatus`], [`HttpStatus::by`], [`GrpcStatus`], or a closure.
    pub fn classify<C>(self, classify: C) -> CircuitLayer<C> {
        CircuitLayer {
            circuit: self.circuit,
            classify,
        }
    }
}

impl<S> Guarded<S> {
    /// Sets the classifier: [`HttpStatus`], [`HttpStatus::by`], [`GrpcStatus`], or a closure.
    pub fn classify<C>(self, classify: C) -> Guarded<S, C> {
        Guarded {
            service: self.service,
            circuit: self.circuit,
            classify,
        }
    }
}

impl<S, C: Clone> Layer<S> for CircuitLayer<C> {
    type Service = Guarded<S, C>;

    fn layer(&self, service: S) -> Self::Service {
        Guarded {
            service,
            circuit: self.circuit.clone(),
            classify: self.classify.clone(),
        }
    }
}

impl<S, C, Q> Service<Q> for Guarded<S, C>
where
    S: Service<Q> + Clone,
    C: Classify<S::Response, S::Error> + Clone,
{
    type Response = S::Response;
    type Error = CallError<S::Error>;
    type Future = GuardedFuture<S, C, Q>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.service.poll_ready(context).map_err(CallError::Inner)
    }

    fn call(&mut self, request: Q) -> Self::Future {
        let state = match self.circuit.decide() {
            Decision::Pass(permit) => State::calling(permit.into_owned(), || self.service.call(request)),
            Decision::Reject(rejection) => State::Rejected {
                error: Some(rejection.into()),
            },
            Decision::Ask => {
                // The service that is ready now handles this request. Its clone takes the next
                // ones.
                let next = self.service.clone();
                let service = std::mem::replace(&mut self.service, next);
                let circuit = self.circuit.clone();
                State::Acquiring {
                    permit: async move { circuit.try_acquire_owned().await }.boxed(),
                    call: Some((service, request)),
                }
            }
        };
        GuardedFuture {
            state,
            classify: self.classify.clone(),
        }
    }
}

pin_project! {
    /// The future of a [`Guarded`] service.
    pub struct GuardedFuture<S, C, Q>
    where
        S: Service<Q>,
    {
        #[pin]
        state: State<S, S::Future, Q, S::Error>,
        classify: C,
    }
}

type AcquirePermit = BoxFuture<'static, Result<OwnedPermit, NotMade>>;

pin_project! {
    #[project = StateProject]
    enum State<S, F, Q, E> {
        Rejected { error: Option<CallError<E>> },
        Acquiring { permit: AcquirePermit, call: Option<(S, Q)> },
        Calling { running: Running<OwnedPermit>, #[pin] call: F },
    }
}

impl<S, F, Q, E> State<S, F, Q, E> {
    fn calling(permit: OwnedPermit, call: impl FnOnce() -> F) -> Self {
        let mut running = Running::new(permit);
        let call = running.enter(call);
        Self::Calling { running, call }
    }
}

impl<S, C, Q> Future for GuardedFuture<S, C, Q>
where
    S: Service<Q>,
    C: Classify<S::Response, S::Error>,
{
    type Output = Result<S::Response, CallError<S::Error>>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        loop {
            let next = match this.state.as_mut().project() {
                StateProject::Rejected { error } => match error.take() {
                    Some(error) => return Poll::Ready(Err(error)),
                    None => panic!("polled after it was ready"),
                },
                StateProject::Acquiring { permit, call } => {
                    let acquired = ready!(permit.poll_unpin(context));
                    match (acquired, call.take()) {
                        (Ok(permit), Some((mut service, request))) => {
                            State::calling(permit, || service.call(request))
                        }
                        (Err(error), _) => return Poll::Ready(Err(error.widen())),
                        (Ok(_), None) => panic!("polled after it was ready"),
                    }
                }
                StateProject::Calling { running, call } => {
                    let result = ready!(running.poll(|| call.poll(context)));
                    let ending = ending_by(this.classify, &result);
                    let ending = unseen::check::<S::Response>(&mut running.permit, ending);
                    running.permit.end(ending);
                    return Poll::Ready(result.map_err(CallError::Inner));
                }
            };
            this.state.set(next);
        }
    }
}

impl<S: Service<Q>, C, Q> std::fmt::Debug for GuardedFuture<S, C, Q> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GuardedFuture").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_are_classified_by_what_they_say_about_the_dependency() {
        let http = |code: u16| HttpStatus::of(http::StatusCode::from_u16(code).unwrap());
        for success in [200, 304, 400, 404, 409] {
            assert_eq!(http(success), Classified::Success, "{success}");
        }
        for failure in [429, 500, 503] {
            assert!(matches!(http(failure), Classified::Failure(_)), "{failure}");
        }
        let grpc = |code| GrpcStatus::of(&tonic::Status::new(code, "why"));
        assert_eq!(grpc(tonic::Code::NotFound), Classified::Success);
        assert_eq!(grpc(tonic::Code::Cancelled), Classified::Ignore);
        let response = tonic::Status::cancelled("by a proxy").into_http::<()>();
        let received = tonic::Status::from_header_map(response.headers()).unwrap();
        let reset = tonic::Status::from_error(Box::new(h2::Error::from(h2::Reason::CANCEL)));
        for status in [received, reset] {
            assert_eq!(status.code(), tonic::Code::Cancelled);
            assert!(matches!(GrpcStatus::of(&status), Classified::Failure(_)));
        }
        let expired = tonic::Status::from_error(Box::new(tonic::TimeoutExpired(())));
        assert!(matches!(GrpcStatus::of(&expired), Classified::Failure(_)));
        assert_eq!(
            grpc(tonic::Code::Unavailable),
            Classified::Failure("Unavailable: why".to_owned())
        );
    }
}
