//! Judges the value that a function behind `#[circuit_breaker]` returns.
//!
//! As in [`crate::outcome::macro_reason`], `(&&&Returned(value)).ending()` calls the first of these
//! methods that the type supports.

use std::fmt::Debug;

use crate::calls::classified::{ending_of_response, ending_of_value};
use crate::outcome::ending::Ending;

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

impl<T: Debug> EndingOfDebug for &Returned<'_, T> {
    #[inline]
    fn ending(&self) -> Ending {
        ending_of_value(self.0)
    }
}

impl<T> EndingOfValue for Returned<'_, T> {}
