//! What a program can say about a failed call.

use std::time::Duration;

use brama_core::Name;
use brama_proto::convert::class_name;

use crate::cache::outcomes::Outcomes;
use crate::outcome::class;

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
    /// Shown by the circuit, cut at 1 KiB. The whole fleet gets it as it is, so it must not have
    /// secrets.
    pub reason: String,
    /// The policy of the circuit can have a rule for failures of this class.
    pub class: Option<Name>,
    /// The time after which the dependency asks to try again. If the policy has
    /// `honor_retry_after`, the circuit opens at once for this time.
    pub retry_after: Option<Duration>,
}

impl Failure {
    /// A failure with this reason. It has the class that well-known texts have: `timeout`, the
    /// number of an HTTP status such as `503`, or a code of gRPC such as `UNAVAILABLE`.
    pub fn new(reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self {
            class: class::of_reason(&reason),
            reason,
            retry_after: None,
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

impl From<Failure> for Outcomes {
    fn from(failure: Failure) -> Self {
        Self::failure(&failure.reason, failure.class, failure.retry_after)
    }
}
