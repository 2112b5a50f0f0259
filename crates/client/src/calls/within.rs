//! Calls with a time limit.

use std::fmt::{Debug, Display};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use tokio::task::coop::{Unconstrained, unconstrained};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::calls::unseen;
use crate::client::circuit::Circuit;
use crate::outcome::ending::Ending;
use crate::outcome::failure::Failure;
use crate::types::call_error::{CallError, NotMade};

/// A call had no result within its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no result within {limit:?}")]
#[non_exhaustive]
pub struct Elapsed {
    /// The limit.
    pub limit: Duration,
}

impl From<Elapsed> for std::io::Error {
    fn from(elapsed: Elapsed) -> Self {
        Self::new(std::io::ErrorKind::TimedOut, elapsed)
    }
}

/// Why a call with a limit failed; see [`Circuit::call_within`].
#[derive(Debug, thiserror::Error)]
pub enum WithinError<E> {
    /// The call had no result within the limit, and was cancelled.
    #[error(transparent)]
    Elapsed(Elapsed),
    /// The call failed with this error.
    #[error(transparent)]
    Inner(E),
}

impl<E> WithinError<E> {
    /// The error of the call, or the one that `E` makes of [`Elapsed`].
    pub fn flatten(self) -> E
    where
        E: From<Elapsed>,
    {
        match self {
            Self::Elapsed(elapsed) => elapsed.into(),
            Self::Inner(error) => error,
        }
    }
}

/// [`CallError::flatten`] needs this conversion.
impl<E: From<NotMade>> From<NotMade> for WithinError<E> {
    fn from(not_made: NotMade) -> Self {
        Self::Inner(not_made.into())
    }
}

impl Circuit {
    /// As [`Circuit::call`], with a limit for the time of the call. A call without a result within
    /// the limit is cancelled, and counts as a failure.
    ///
    /// The limit begins with the admission. Before it, the call waits for the cluster for at most a
    /// tenth of the limit, or for a quarter if it needs a permit.
    ///
    /// With a timeout around [`Circuit::call`], the circuit only notices that the call was dropped,
    /// which may be the caller's decision. See
    /// [`ClientBuilder::drop_limit`](crate::ClientBuilder::drop_limit).
    ///
    /// If the call returns `anyhow::Error` or `Box<dyn Error>`, `?` needs
    /// `map_err(|error| error.flatten().flatten())`.
    ///
    /// # Errors
    /// As [`Circuit::call`], with [`WithinError::Elapsed`] after the limit.
    pub async fn call_within<T, E>(
        &self,
        limit: Duration,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, CallError<WithinError<E>>>
    where
        T: Debug,
        E: Display + Debug,
    {
        let work = async {
            match within(limit, work).await {
                Ok(result) => result.map_err(WithinError::Inner),
                Err(elapsed) => Err(WithinError::Elapsed(elapsed)),
            }
        };
        let ending = |result: &Result<T, WithinError<E>>| match result {
            Ok(value) => unseen::ending_of::<T, E>(Ok(value)),
            Err(WithinError::Elapsed(elapsed)) => Ending::Failure(Failure::new(elapsed.to_string())),
            Err(WithinError::Inner(error)) => unseen::ending_of::<T, E>(Err(error)),
        };
        self.call_and_complete(Some(limit), work, ending).await
    }
}

/// Cancels `work` if it has no result within `limit`. `#[circuit_breaker]` uses it, too.
///
/// # Errors
/// [`Elapsed`].
#[cfg_attr(
    not(feature = "macros"),
    allow(unreachable_pub, reason = "only the attribute exports it")
)]
pub async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Result<T, Elapsed> {
    let (began, mut work, mut timer) = (Instant::now(), pin!(work), pin!(None::<Unconstrained<Sleep>>));
    // Unlike with tokio's `timeout`, work that is ready at once creates no timer.
    let limited = poll_fn(|context| {
        if let Poll::Ready(result) = work.as_mut().poll(context) {
            return Poll::Ready(Ok(result));
        }
        if timer.is_none() {
            // The work can use up the task's budget in each poll, which must not stop the timer.
            timer.set(began.checked_add(limit).map(|at| unconstrained(sleep_until(at))));
        }
        let elapsed = (timer.as_mut().as_pin_mut()).map_or(Poll::Pending, |timer| timer.poll(context));
        elapsed.map(|()| Err(Elapsed { limit }))
    });
    limited.await
}

#[cfg(test)]
mod tests {
    use tokio::task::coop::consume_budget;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_work_that_outlasts_its_limit_is_cancelled() {
        let limit = Duration::from_secs(2);
        assert_eq!(within(Duration::ZERO, async { 7 }).await, Ok(7));
        assert_eq!(within(limit, sleep(limit / 2)).await, Ok(()));
        assert_eq!(within(Duration::MAX, sleep(limit)).await, Ok(()));
        let began = Instant::now();
        assert_eq!(within(limit, sleep(2 * limit)).await, Err(Elapsed { limit }));
        assert_eq!(began.elapsed(), limit);
    }

    #[tokio::test]
    async fn work_that_never_waits_is_cancelled_too() {
        let busy = async {
            loop {
                consume_budget().await;
            }
        };
        assert!(within(Duration::from_millis(10), busy).await.is_err());
    }
}
