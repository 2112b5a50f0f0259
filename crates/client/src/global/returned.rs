//! Judges the value that a function behind `#[circuit_breaker]` returns.
//!
//! As in [`crate::outcome::macro_reason`], `(&&&Returned(value)).ending()` calls the first of these
//! methods that the type supports.

use std::any::type_name;
use std::fmt::Debug;

use http::{HeaderMap, HeaderValue, StatusCode};

use crate::calls::classified::ending_of_response;
use crate::outcome::ending::Ending;
use crate::outcome::facts::debug_text;

/// Enough for the URL and the status of nearly all responses, and for a whole head.
const START_BYTES: usize = 256;
const MAX_HEAD_BYTES: usize = 256 * 1024;
/// The headers that say when to try again.
const HEADERS: [&str; 3] = ["retry-after", "retry-after-ms", "date"];

/// The `Ok` value of a guarded function.
#[derive(Clone, Copy, Debug)]
pub struct Returned<'a, T>(pub &'a T);

/// The first choice: a response of the crate `http`, which hyper, axum and ureq use.
pub trait EndingOfResponse {
    /// How the call ends.
    fn ending(&self) -> Ending;
}

/// The second choice, for the responses of reqwest.
pub trait EndingOfDebug {
    /// How the call ends.
    fn ending(&self) -> Ending;
}

/// The last choice.
pub trait EndingOfValue {
    /// How the call ends.
    #[inline]
    fn ending(&self) -> Ending {
        Ending::Success
    }
}

impl<B> EndingOfResponse for &&Returned<'_, http::Response<B>> {
    fn ending(&self) -> Ending {
        ending_of_response(self.0.status(), self.0.headers(), &[])
    }
}

/// Only `Debug` shows the head of every version of reqwest, without a dependency on one.
impl<T: Debug> EndingOfDebug for &Returned<'_, T> {
    #[inline]
    fn ending(&self) -> Ending {
        let name = type_name::<T>();
        let is_response = name.starts_with("reqwest::") && name.ends_with("::Response");
        let ending = is_response.then(|| of_reqwest(self.0)).flatten();
        ending.unwrap_or(Ending::Success)
    }
}

impl<T> EndingOfValue for Returned<'_, T> {}

/// Reads `Response { url: "..", status: 503, headers: {"retry-after": "2"} }`. A URL has no spaces,
/// and a quote in a header is escaped.
fn of_reqwest(response: &dyn Debug) -> Option<Ending> {
    let status_in = |text: &str| {
        text.split_once(", status: ")?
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
