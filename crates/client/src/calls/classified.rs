//! Calls whose classifier reads more than a reason: for HTTP responses that are no
//! `http::Response`, such as those of reqwest.

use std::any::type_name;
use std::error::Error;
use std::fmt::Debug;

use brama_core::report::meaning::{Facts, MAX_CODES, Meaning};
use http::{HeaderMap, HeaderValue, StatusCode};

use crate::calls::layer::{Classify, HttpStatus, REJECTED, ending_by, forbidden_for_now, with_headers};
use crate::calls::permit::OwnedPermit;
use crate::client::circuit::Circuit;
use crate::outcome::classified::Classified;
use crate::outcome::ending::{CallOutcome, Ending};
use crate::outcome::facts::{debug_text, is_known_code};
use crate::outcome::failure::Failure;
use crate::types::call_error::CallError;

/// Enough for the URL and the status of nearly all responses, and for a whole head.
const START_BYTES: usize = 256;
const MAX_HEAD_BYTES: usize = 256 * 1024;
/// The headers that change what a response means.
const HEADERS: [&str; 4] = [REJECTED, "retry-after", "retry-after-ms", "date"];

/// See [`HttpStatus::with_headers`].
#[derive(Clone, Copy, Debug)]
pub struct HttpStatusAndHeaders<S, H> {
    status: S,
    headers: H,
}

impl HttpStatus {
    /// Classifies any type of response by its HTTP status and its header `Retry-After`. For
    /// [`Circuit::call_classified`] and for services:
    ///
    /// ```
    /// # async fn example(circuit: brama_client::Circuit, web: reqwest::Client)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// use brama_client::HttpStatus;
    /// use reqwest::Response;
    ///
    /// let classifier = HttpStatus::with_headers(Response::status, Response::headers);
    /// let request = web.get("http://10.0.0.9/stock/1").send();
    /// let response = circuit.call_classified(request, classifier).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// An error counts as in [`Classified::from_error`].
    pub fn with_headers<R, S, H>(status: S, headers: H) -> HttpStatusAndHeaders<S, H>
    where
        S: Fn(&R) -> StatusCode,
        H: Fn(&R) -> &HeaderMap,
    {
        HttpStatusAndHeaders { status, headers }
    }

    /// The failure that an HTTP response is, for [`Permit::failed`](crate::Permit::failed).
    /// `None`: it is a success.
    ///
    /// The status and the headers count as for [`HttpStatus`]. `codes` are the provider's error
    /// codes from the body, the most specific first. Any other 4xx is a failure too if its code is
    /// known to mean throttling, as DynamoDB's `ThrottlingException` with a 400.
    ///
    /// The cluster gets the status, the time to retry, and the first four codes that have a known
    /// meaning: other words of a body can be private. The reason has only the status.
    pub fn failure_of(status: StatusCode, headers: &HeaderMap, codes: &[String]) -> Option<Failure> {
        let codes = codes.iter().filter(|code| is_known_code(code));
        let facts = Facts {
            codes: codes.take(MAX_CODES).cloned().collect(),
            ..Facts::default()
        };
        let is_throttled = status.is_client_error() && facts.judge().meaning == Meaning::Throttled;
        let failure = match is_throttled || Self::of(status) != Classified::Success {
            true => with_headers(status.to_string(), Some(headers)),
            false => forbidden_for_now(status, || headers)?,
        };
        Some(Failure {
            codes: facts.codes,
            ..failure
        })
    }
}

pub(crate) fn ending_of_response(status: StatusCode, headers: &HeaderMap, codes: &[String]) -> Ending {
    match HttpStatus::failure_of(status, headers, codes) {
        Some(_) if headers.contains_key(REJECTED) => Ending::Ignored,
        Some(failure) => Ending::Failure(failure),
        None if status.is_client_error() => Ending::ClientError(status.as_u16()),
        None => Ending::Success,
    }
}

/// The end of a call that has returned this value. Only `Debug` shows the head of a response in
/// generic code, and of every version of reqwest without a dependency on one.
#[inline]
pub(crate) fn ending_of_value<T: Debug>(value: &T) -> Ending {
    let name = type_name::<T>();
    let is_response = name.starts_with("http::response::Response<")
        || (name.starts_with("reqwest::") && name.ends_with("::Response"));
    (is_response.then(|| of_debug(value)).flatten()).unwrap_or(Ending::Success)
}

/// Reads `Response { url: "..", status: 503, headers: {"retry-after": "2"} }`. A URL has no spaces,
/// and a quote in a header or a body is escaped.
fn of_debug(response: &dyn Debug) -> Option<Ending> {
    let status_in = |text: &str| {
        text.split_once(" status: ")?
            .1
            .get(..3)?
            .parse::<StatusCode>()
            .ok()
    };
    if status_in(&debug_text(response, START_BYTES)).is_some_and(|status| status.as_u16() < 400) {
        return Some(Ending::Success);
    }
    let (head, mut headers) = (debug_text(response, MAX_HEAD_BYTES), HeaderMap::new());
    for name in HEADERS {
        let rest = head.split_once(&format!("\"{name}\": \"")).map(|(_, rest)| rest);
        if let Some(value) = rest.and_then(|rest| rest.split('"').next()?.parse::<HeaderValue>().ok()) {
            headers.insert(name, value);
        }
    }
    Some(ending_of_response(status_in(&head)?, &headers, &[]))
}

impl OwnedPermit {
    /// Reports a call that has got an HTTP response, as [`HttpStatus::failure_of`] judges it. The
    /// cluster also learns the status of a 4xx that is no failure. Returns how the call counts.
    pub fn responded(mut self, status: StatusCode, headers: &HeaderMap, codes: &[String]) -> CallOutcome {
        self.end(ending_of_response(status, headers, codes))
    }
}

impl<R, E, S, H> Classify<R, E> for HttpStatusAndHeaders<S, H>
where
    E: Error,
    S: Fn(&R) -> StatusCode,
    H: Fn(&R) -> &HeaderMap,
{
    fn classify(&self, result: Result<&R, &E>) -> Classified {
        match result {
            Ok(response) => HttpStatus::of_response((self.status)(response), (self.headers)(response)),
            Err(error) => Classified::from_error(error),
        }
    }

    fn failure(&self, result: Result<&R, &E>, reason: String) -> Failure {
        with_headers(reason, result.ok().map(&self.headers))
    }

    fn failure_if_adaptive(&self, response: &R) -> Option<Failure> {
        forbidden_for_now((self.status)(response), || (self.headers)(response))
    }
}

impl Circuit {
    /// As [`Circuit::call_with`], with a classifier that can also name the class of a failure, and
    /// the time after which the dependency asks to try again.
    ///
    /// # Errors
    /// As [`Circuit::call`].
    pub async fn call_classified<T, E>(
        &self,
        work: impl Future<Output = Result<T, E>>,
        classifier: impl Classify<T, E>,
    ) -> Result<T, CallError<E>> {
        let ending = move |result: &Result<T, E>| ending_by(&classifier, result);
        self.call_and_complete(None, work, ending).await
    }
}
