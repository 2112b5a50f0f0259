//! What the result of a call means for its circuit.

use std::error::Error;
use std::fmt::Display;

use crate::outcome::classifier;
use crate::outcome::ending::Ending;
use crate::outcome::failure::Failure;
use crate::outcome::{facts, reason, url_secrets};

/// What the result of a call means for its circuit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Classified {
    /// The dependency works.
    Success,
    /// The dependency does not work. The text becomes [the reason](Failure::reason) that the
    /// circuit shows. The failure has the same class as [`Failure::new`] gives it.
    Failure(String),
    /// The result says nothing about the dependency, for example because the caller cancelled the
    /// call.
    Ignore,
}

impl Classified {
    /// A failure. Its reason is the text of the error and its causes, without the credentials,
    /// queries and fragments of URLs. Its status and its error code also come from its `Debug`.
    ///
    /// These errors are [`Classified::Ignore`]: the rejection by another circuit, a request that
    /// reqwest or hyper cannot build or read from the caller, a task that was aborted, and a
    /// semaphore of tokio without a free permit.
    pub fn from_error(error: &(impl Error + ?Sized)) -> Self {
        let text = classifier::text_if_blamed(|| reason::of_error(error));
        let reason = text.map(|text| url_secrets::removed(&text));
        (reason.inspect(|reason| facts::remember(error, reason))).map_or(Self::Ignore, Self::Failure)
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
            Err(error) => Self::of_text(&error),
        }
    }

    /// As [`Classified::from_error`], for an error that has only a text.
    pub(crate) fn of_text(error: &impl Display) -> Self {
        classifier::text_if_blamed(|| reason::of_text(error)).map_or(Self::Ignore, Self::Failure)
    }

    /// `failure` describes a failure with the given reason.
    #[inline]
    pub(crate) fn into_ending(self, failure: impl FnOnce(String) -> Failure) -> Ending {
        match self {
            Self::Success => Ending::Success,
            Self::Failure(reason) => Ending::Failure(failure(reason)),
            Self::Ignore if classifier::take_half_open_rejection() => Ending::Rejected,
            Self::Ignore => Ending::Ignored,
        }
    }

    /// The end of a call with this result.
    #[inline]
    pub(crate) fn ending_of<T, E>(self, result: &Result<T, E>) -> Ending {
        self.into_ending(|reason| Failure::new(reason).of(result))
    }
}
