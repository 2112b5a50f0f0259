//! What the result of a call means for its circuit.

use std::error::Error;
use std::fmt::Display;

use crate::outcome::reason;

/// What the result of a call means for its circuit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Classified {
    /// The dependency works.
    Success,
    /// The dependency does not work. The text is the reason that the circuit shows, cut at 1 KiB.
    /// The whole fleet gets it as it is, so it must not have secrets. The failure has the same
    /// class as [`Failure::new`](crate::Failure::new) gives it.
    Failure(String),
    /// The result says nothing about the dependency, for example because the caller cancelled the
    /// call.
    Ignore,
}

impl Classified {
    /// A failure. Its reason is the text of the error and its causes, without the credentials,
    /// queries and fragments of URLs.
    pub fn from_error(error: &(impl Error + ?Sized)) -> Self {
        Self::Failure(reason::of_error(error))
    }

    /// `Ok` is a success, `Err` is a failure as in [`Classified::from_error`]. For
    /// [`Circuit::call_with`](crate::Circuit::call_with).
    pub fn from_result<T, E: Error>(result: &Result<T, E>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(error) => Self::from_error(error),
        }
    }

    /// The default: `Ok` is a success, `Err` is a failure with the error's text as reason. The type
    /// of the error need not give access to its causes.
    pub(crate) fn of<T, E: Display>(result: Result<T, E>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(error) => Self::Failure(reason::of_text(&error)),
        }
    }
}
