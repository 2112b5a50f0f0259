//! Why a guarded call has no result.

use std::convert::{Infallible, identity};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use brama_core::ClusterTime;
use brama_core::circuit::StateName;
use brama_core::command::reply::Admission;
pub use brama_core::status::shedding::RejectionCause as SheddingRejectionCause;

use crate::types::displayed::NOT_MADE;
use crate::types::error::Error;

/// Why [`Circuit::call`](crate::Circuit::call) has no result.
///
/// If `E` is a `std::error::Error`, this is one too. For other errors, such as `anyhow::Error` and
/// `Box<dyn Error>`, there is [`CallError::flatten`].
#[derive(Debug, thiserror::Error)]
pub enum CallError<E> {
    /// The circuit rejected the call. The call was not made.
    #[error("{}", RejectionText(*state, *cause, message.as_deref()))]
    #[non_exhaustive]
    Rejected {
        /// Open, or half-open without a free permit. Closed: after the circuit closed, the policy
        /// (`ramp_duration`) or `adaptive` allows only a part of the calls.
        state: StateName,
        /// Why the circuit rejects calls: mostly the last failure.
        reason: Option<Arc<str>>,
        /// When to try again. `None`: the circuit stays open until somebody closes it.
        retry_after: Option<Duration>,
        /// When the current opening began. `None` if the client decided without the cluster.
        opened_at: Option<ClusterTime>,
        /// The circuit's generation.
        generation: u64,
        /// What has stopped the call.
        cause: RejectionCause,
        /// See [`Rejection::shedding_cause`].
        shedding_cause: Option<SheddingRejectionCause>,
        /// What the cluster says about a shedding or a suspension, for the text of the error.
        #[doc(hidden)]
        message: Option<Arc<str>>,
    },
    /// The call was made and failed with this error.
    #[error(transparent)]
    Inner(E),
    /// The client could not find out whether the call is allowed. The call was not made. The caller
    /// decides whether it is better to make the call or to leave it.
    #[error("the call was not made: {}", summary(.0))]
    Cluster(#[source] Error),
}

/// What has stopped a call. The state alone does not say that: a suspended client has the state
/// `Open`, although the circuit is closed for all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RejectionCause {
    /// The circuit is open.
    Open,
    /// The circuit is half-open, and the call has got no permit.
    HalfOpen,
    /// An operator has forced the circuit open.
    Forced,
    /// The cluster has suspended this client, because its calls fail.
    Suspended,
    /// An adaptive circuit admits only a share of the calls, or limits the running calls.
    Shedding,
    /// The circuit has just closed, and allows only a part of the calls.
    Ramp,
    /// The calls of this client have failed, and the cluster has not answered yet.
    Hold,
    /// This client decides without the cluster.
    Offline,
    /// The last calls of this client were all cancelled after the same wait, so it admits only one
    /// per wait.
    Unanswered,
}

impl RejectionCause {
    /// `open`, `half_open`, `forced`, `suspended`, `shedding`, `ramp`, `hold`, `offline` or
    /// `unanswered`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::HalfOpen => "half_open",
            Self::Forced => "forced",
            Self::Suspended => "suspended",
            Self::Shedding => "shedding",
            Self::Ramp => "ramp",
            Self::Hold => "hold",
            Self::Offline => "offline",
            Self::Unanswered => "unanswered",
        }
    }

    /// A sentence for errors and logs.
    pub(crate) fn explanation(self, message: Option<&str>) -> &str {
        match self {
            // Programs can rely on the first three texts.
            Self::Open => "the circuit is open",
            Self::HalfOpen => "the circuit is half_open",
            Self::Ramp => "the circuit has just closed, and allows only a part of the calls",
            Self::Forced => "an operator has forced the circuit open",
            Self::Suspended => {
                message.unwrap_or("the cluster has suspended this client, because its calls fail")
            }
            Self::Shedding => message.unwrap_or_default(),
            Self::Hold => "the calls of this client have failed, and the cluster has not answered yet",
            Self::Offline => "this client decides without the cluster",
            Self::Unanswered => {
                "the last calls of this client were cancelled after the same wait, without an answer; \
                 if they are long polls, exempt the circuit with `brama mode NAME forced_closed`"
            }
        }
    }
}

/// The text may go to users. So it has only messages that Brama writes: reasons can come from
/// other programs.
struct RejectionText<'a>(StateName, RejectionCause, Option<&'a str>);

impl fmt::Display for RejectionText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(state, cause, reason) = *self;
        NOT_MADE.set(Some(state == StateName::HalfOpen));
        let (name, why) = (cause.name(), cause.explanation(reason));
        if matches!(
            cause,
            RejectionCause::Open | RejectionCause::HalfOpen | RejectionCause::Ramp
        ) {
            return f.write_str(why);
        }
        let separator = if why.is_empty() { "" } else { ": " };
        write!(f, "the circuit ({name}) rejected the call{separator}{why}")
    }
}

/// What is wrong. The error itself has the details.
fn summary(error: &Error) -> &'static str {
    NOT_MADE.set(Some(false));
    match error {
        Error::NoClient => "the program has no client",
        Error::NotFound { .. } => "its circuit is not registered",
        Error::InvalidArgument { .. } => "its circuit has an invalid name or policy",
        Error::LimitReached { .. } => "a limit is reached",
        _ => "could not find out whether it is allowed",
    }
}

/// Why a call was not made: [`CallError::Rejected`] or [`CallError::Cluster`].
///
/// The error of a function with `#[circuit_breaker]` implements `From<NotMade>`, unless the
/// function has a fallback.
pub type NotMade = CallError<Infallible>;

/// Why a call is not allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejection {
    /// See [`CallError::Rejected`].
    pub state: StateName,
    /// Why the circuit rejects calls: mostly the last failure.
    pub reason: Option<Arc<str>>,
    /// When to try again. `None`: the circuit stays open until somebody closes it.
    pub retry_after: Option<Duration>,
    /// When the current opening began.
    pub opened_at: Option<ClusterTime>,
    /// The circuit's generation.
    pub generation: u64,
    /// What has stopped the call.
    pub cause: RejectionCause,
    pub(crate) shedding_cause: Option<SheddingRejectionCause>,
    /// What the cluster says about a shedding or a suspension. Unlike `reason`, it has no text of
    /// another program.
    pub(crate) message: Option<Arc<str>>,
}

impl From<Admission> for Rejection {
    fn from(admission: Admission) -> Self {
        Self {
            state: admission.state,
            retry_after: admission.retry_after_ms.map(Duration::from_millis),
            reason: admission.reason,
            opened_at: admission.opened_at,
            generation: admission.generation,
            cause: match admission.state {
                StateName::Open => RejectionCause::Open,
                StateName::HalfOpen => RejectionCause::HalfOpen,
                StateName::Closed => RejectionCause::Ramp,
            },
            shedding_cause: None,
            message: None,
        }
    }
}

impl<E> From<Rejection> for CallError<E> {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected {
            state: rejection.state,
            retry_after: rejection.retry_after,
            reason: rejection.reason,
            opened_at: rejection.opened_at,
            generation: rejection.generation,
            cause: rejection.cause,
            shedding_cause: rejection.shedding_cause,
            message: rejection.message,
        }
    }
}

impl CallError<Infallible> {
    /// Converts this error into the error of a call that can also fail itself.
    pub fn widen<E>(self) -> CallError<E> {
        let Ok(error) = self.not_made();
        error
    }
}

impl<E> CallError<E> {
    /// This error with another type for the call's own error. `Err`: it is the call's own error.
    fn not_made<F>(self) -> Result<CallError<F>, E> {
        match self {
            Self::Rejected {
                state,
                reason,
                retry_after,
                opened_at,
                generation,
                cause,
                shedding_cause,
                message,
            } => Ok(CallError::Rejected {
                state,
                reason,
                retry_after,
                opened_at,
                generation,
                cause,
                shedding_cause,
                message,
            }),
            Self::Inner(error) => Err(error),
            Self::Cluster(error) => Ok(CallError::Cluster(error)),
        }
    }

    /// Whether the circuit rejected the call.
    pub fn is_rejected(&self) -> bool {
        matches!(self, Self::Rejected { .. })
    }

    /// As [`Rejection::shedding_cause`]. `None` if the call was not rejected.
    pub fn shedding_cause(&self) -> Option<SheddingRejectionCause> {
        match self {
            Self::Rejected { shedding_cause, .. } => *shedding_cause,
            Self::Inner(_) | Self::Cluster(_) => None,
        }
    }

    /// When to try again, as the HTTP header `Retry-After` has it: in whole seconds, rounded up.
    /// `None` if the call was not rejected, or the circuit stays open until somebody closes it.
    pub fn retry_after_secs(&self) -> Option<u64> {
        match self {
            Self::Rejected { retry_after, .. } => retry_after.map(whole_secs),
            Self::Inner(_) | Self::Cluster(_) => None,
        }
    }

    /// The error of the call, or the one that `E` makes of [`NotMade`]. With it, `?` works in
    /// functions that return `anyhow::Error` or `Box<dyn Error>`:
    ///
    /// ```
    /// # async fn charge() -> anyhow::Result<u32> { Ok(1) }
    /// # async fn example(payments: brama_client::Circuit) -> anyhow::Result<()> {
    /// use brama_client::CallError;
    ///
    /// let receipt = payments.call(charge()).await.map_err(CallError::flatten)?;
    /// # Ok(()) }
    /// ```
    pub fn flatten(self) -> E
    where
        E: From<NotMade>,
    {
        self.not_made::<Infallible>().map_or_else(identity, E::from)
    }
}

impl Rejection {
    /// Why an adaptive circuit sheds calls: an outage, an overload, a quota, or because this
    /// service yields to others. `None` for other causes, and with nodes before 0.15.0.
    pub fn shedding_cause(&self) -> Option<SheddingRejectionCause> {
        self.shedding_cause
    }

    /// As [`CallError::retry_after_secs`].
    pub fn retry_after_secs(&self) -> Option<u64> {
        self.retry_after.map(whole_secs)
    }
}

fn whole_secs(duration: Duration) -> u64 {
    let part = u64::from(duration.subsec_nanos() > 0);
    duration.as_secs().saturating_add(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejection(retry_after: Option<Duration>) -> Rejection {
        Rejection {
            state: StateName::Open,
            reason: Some("http://other:replica@bank/".into()),
            retry_after,
            opened_at: None,
            generation: 2,
            cause: RejectionCause::Open,
            shedding_cause: None,
            message: None,
        }
    }

    #[test]
    fn retry_after_has_whole_seconds() {
        for (retry_after, expected) in [
            (Duration::ZERO, 0),
            (Duration::from_millis(1), 1),
            (Duration::from_secs(2), 2),
            (Duration::from_millis(2001), 3),
            (Duration::MAX, u64::MAX),
        ] {
            let rejection = rejection(Some(retry_after));
            assert_eq!(rejection.retry_after_secs(), Some(expected));
            assert_eq!(NotMade::from(rejection).retry_after_secs(), Some(expected));
        }
        assert_eq!(NotMade::from(rejection(None)).retry_after_secs(), None);
        assert_eq!(CallError::Inner("boom").retry_after_secs(), None);
    }

    #[test]
    fn no_text_is_printed_twice_or_comes_from_other_programs() {
        let shown = |error: CallError<std::io::Error>| format!("{:#}", anyhow::Error::from(error));
        assert_eq!(shown(CallError::Inner(std::io::Error::other("boom"))), "boom");
        assert_eq!(shown(rejection(None).into()), "the circuit is open");
        let not_found = Error::NotFound {
            message: "no circuit is registered as bank".to_owned(),
        };
        assert_eq!(
            shown(CallError::Cluster(not_found)),
            "the call was not made: its circuit is not registered: no circuit is registered as bank"
        );
    }

    #[test]
    fn an_error_of_any_type_is_flattened() {
        let failed = CallError::Inner(anyhow::anyhow!("boom").context("no money"));
        assert_eq!(format!("{:#}", failed.flatten()), "no money: boom");
        let rejected: CallError<anyhow::Error> = rejection(None).into();
        let error = rejected.flatten();
        assert!(error.downcast_ref::<NotMade>().is_some_and(NotMade::is_rejected));
        let not_made: CallError<Box<dyn std::error::Error + Send + Sync>> =
            CallError::Cluster(Error::NoClient);
        assert!(not_made.flatten().is::<NotMade>());
        let not_made: CallError<Box<dyn std::error::Error>> = CallError::Cluster(Error::NoClient);
        assert!(not_made.flatten().is::<NotMade>());
    }
}
