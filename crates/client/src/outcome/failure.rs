//! What a program can say about a failed call.

use std::fmt::Debug;
use std::time::Duration;

use brama_core::Name;
use brama_proto::convert::class_name;

use crate::outcome::origin::Origin;
use crate::outcome::{class, facts};

/// What the fleet learns about an error; see
/// [`ClientBuilder::reasons`](crate::ClientBuilder::reasons).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reasons {
    /// The first line of an error's text, without the secrets that patterns can find.
    Text,
    /// The type of an error, with its status, SQLSTATE, code or errno. Its text stays in this
    /// process.
    #[default]
    Type,
}

/// A failed call: why it failed, and what that means for the circuit. For
/// [`Permit::failed`](crate::Permit::failed) and [`Classify::failure`](crate::Classify::failure).
///
/// ```
/// # use std::time::Duration;
/// use brama_client::Failure;
///
/// let failure = Failure::new("too many payments today")
///     .class("quota")
///     .retry_after(Duration::from_secs(60));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// Shown by the circuit. The whole fleet gets its first line, without the secrets that patterns
    /// can find, cut at 1 KiB.
    pub reason: String,
    /// The policy of the circuit can have a rule for failures of this class.
    pub class: Option<Name>,
    /// The time after which the dependency asks to try again. If the policy has
    /// `honor_retry_after`, the circuit opens at once for this time.
    pub retry_after: Option<Duration>,
    /// The type of the call's error, if it had one.
    pub(crate) error_type: Option<&'static str>,
    /// The `Debug` of that error, while its class and its facts are not read yet.
    pub(crate) unread_fields: Option<String>,
    /// Set if `reason` is the text of an error. `None`: the program has stated the reason.
    pub(crate) origin: Option<Origin>,
    /// The time to retry as a fact, which `honor_retry_after` does not read.
    pub(crate) retry_hint: Option<Duration>,
    /// The provider's error codes, the most specific first.
    pub(crate) codes: Vec<String>,
    /// Whether the call is a success unless the circuit is adaptive.
    pub(crate) only_if_adaptive: bool,
}

impl Failure {
    /// A failure with this reason, which the whole fleet gets. For an error, use
    /// [`Classified::from_error`](crate::Classified::from_error).
    ///
    /// It has the class that well-known texts have: `timeout`, the number of an HTTP status such as
    /// `503`, or a code of gRPC such as `UNAVAILABLE`.
    pub fn new(reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self {
            class: class::of_reason(&reason),
            reason,
            ..Self::default()
        }
    }

    /// The failure of a call with this error. `text` is what the error displays. Reading both texts
    /// takes much longer than making them, so it waits for [`Failure::read`].
    pub(crate) fn unread<E: Debug>(error: &E, text: String) -> Self {
        Self {
            reason: text,
            error_type: Some(std::any::type_name::<E>()),
            unread_fields: Some(facts::fields_of(error)),
            origin: Some(Origin::default()),
            ..Self::default()
        }
    }

    /// Finds the class and the facts of a failure from [`Failure::unread`].
    pub(crate) fn read(mut self) -> Self {
        if let Some((fields, error_type)) = self.unread_fields.take().zip(self.error_type) {
            self.class = class::of_reason(&self.reason);
            facts::remember(error_type, &fields, &self.reason);
        }
        self
    }

    pub(crate) fn of<T, E>(self, result: &Result<T, E>) -> Self {
        Self {
            error_type: result.is_err().then(std::any::type_name::<E>),
            ..self
        }
    }

    /// Sets the class: at most 64 bytes. Longer names are cut, and control characters are removed.
    #[must_use]
    pub fn class(mut self, class: impl AsRef<str>) -> Self {
        self.class = class_name(class.as_ref());
        self
    }

    /// Sets the time after which the dependency asks to try again.
    #[must_use]
    pub fn retry_after(mut self, after: Duration) -> Self {
        self.retry_after = Some(after);
        self
    }
}
