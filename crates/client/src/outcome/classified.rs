//! What the result of a call means for its circuit.

use std::any::type_name_of_val;
use std::cell::Cell;
use std::error::Error;
use std::fmt::Display;

use crate::outcome::classifier;
use crate::outcome::ending::Ending;
use crate::outcome::failure::Failure;
use crate::outcome::origin::{Fingerprint, Origin};
use crate::outcome::{facts, reason, url_secrets};

thread_local! {
    /// The 4xx that a classifier has just taken for a success. [`Classified`] has no room for it.
    static CLIENT_ERROR: Cell<Option<u16>> = const { Cell::new(None) };
}

/// Runs a classifier. A success keeps the 4xx that it stands for.
#[inline]
pub(crate) fn with_client_error(classify: impl FnOnce() -> Ending) -> Ending {
    CLIENT_ERROR.set(None);
    let ending = classify();
    match CLIENT_ERROR.get() {
        Some(status) if matches!(ending, Ending::Success) => Ending::ClientError(status),
        _ => ending,
    }
}

/// What the result of a call means for its circuit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Classified {
    /// The dependency works.
    Success,
    /// The dependency does not work. The failure has the class that [`Failure::new`] gives the
    /// text.
    ///
    /// For an `Ok` result, the text is [the reason](Failure::reason). For an `Err` and for
    /// [`Permit::complete`](crate::Permit::complete), it counts as the text of an error, which
    /// [stays in this process](crate::Reasons::Type).
    Failure(String),
    /// The result says nothing about the dependency, for example because the caller cancelled the
    /// call.
    Ignore,
}

impl Classified {
    /// A failure with the text of the error and its causes, without the credentials, queries and
    /// fragments of URLs. Its status and its error code also come from its `Debug`.
    ///
    /// These errors are [`Classified::Ignore`]: the rejection by another circuit, a request that
    /// reqwest or hyper cannot build or read from the caller, a task that was aborted, and a
    /// semaphore of tokio without a free permit.
    pub fn from_error(error: &(impl Error + ?Sized)) -> Self {
        let Some(text) = classifier::text_if_failure(|| reason::of_error(error)) else {
            return Self::Ignore;
        };
        let origin = Origin::of(error, &text);
        let text = url_secrets::removed(&text);
        origin.remember(&text);
        facts::remember(type_name_of_val(error), &facts::fields_of(error), &text);
        Self::Failure(text)
    }

    /// `Ok` is a success, `Err` is a failure as in [`Classified::from_error`]. For
    /// [`Circuit::call_with`](crate::Circuit::call_with).
    pub fn from_result<T, E: Error>(result: &Result<T, E>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(error) => Self::from_error(error),
        }
    }

    /// The success that a response with this status is.
    #[cfg(feature = "tower")]
    pub(crate) fn answered(status: http::StatusCode) -> Self {
        CLIENT_ERROR.set(status.is_client_error().then_some(status.as_u16()));
        Self::Success
    }

    /// As [`Classified::from_error`], for an error that has only a text.
    pub(crate) fn of_text(error: &impl Display) -> Self {
        classifier::text_if_failure(|| reason::of_text(error)).map_or(Self::Ignore, Self::Failure)
    }

    /// `failure` describes a failure with the given text, and states a reason if it changes that
    /// text. `may_be_of_error`: whether the program can have copied the text from an error.
    #[inline]
    pub(crate) fn into_ending(
        self,
        may_be_of_error: bool,
        failure: impl FnOnce(String) -> Failure,
    ) -> Ending {
        match self {
            Self::Success => Ending::Success,
            Self::Failure(text) => {
                let given = Fingerprint::of(&text);
                let origin = Origin::take(given).or_else(|| may_be_of_error.then(Origin::default));
                let mut failure = failure(text);
                failure.origin = origin.filter(|_| Fingerprint::of(&failure.reason) == given);
                Ending::Failure(failure)
            }
            Self::Ignore if classifier::take_half_open_rejection() => Ending::Rejected,
            Self::Ignore => Ending::Ignored,
        }
    }

    /// The end of a call with this result.
    #[inline]
    pub(crate) fn ending_of<T, E>(self, result: &Result<T, E>) -> Ending {
        self.into_ending(result.is_err(), |text| Failure::new(text).of(result))
    }
}
