//! Guarded calls: asks for permission, makes the call, and reports its outcome.

use std::fmt::{Debug, Display};
use std::pin::pin;
use std::time::Duration;

use crate::calls::running::Running;
use crate::calls::unseen;
use crate::client::circuit::Circuit;
use crate::outcome::classified::{Classified, with_client_error};
use crate::outcome::ending::Ending;
use crate::types::call_error::CallError;
use crate::types::error::Error;

impl Circuit {
    /// Makes a call if the circuit allows it, and reports the outcome: `Ok` is a success, `Err` is
    /// a failure with [a reason](crate::Reasons). The errors that [`Classified::from_error`] names
    /// are ignored. [`Circuit::call_with`] has the details.
    ///
    /// Errors such as `anyhow::Error` add their causes to their text; for others use
    /// [`Classified::from_result`].
    ///
    /// A returned response of the crates `http` and reqwest counts by its status, as with
    /// `#[circuit_breaker]`. The status of a response and the code of an error are read from
    /// `Debug`. For types without it, use [`Circuit::call_with`].
    ///
    /// # Errors
    /// [`CallError::Inner`] if the call was made and failed. After every other error it was not
    /// made.
    // An `async fn` around `call_and_complete` would move the work and the result once more.
    #[inline]
    pub fn call<T, E>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> impl Future<Output = Result<T, CallError<E>>>
    where
        T: Debug,
        E: Display + Debug,
    {
        self.call_and_complete(None, work, |result| unseen::ending_of(result.as_ref()))
    }

    /// As [`Circuit::call`], with a closure that decides what the result means for the circuit.
    ///
    /// - The outcome is reported in the background, so the result does not wait for the cluster.
    ///   [`Client::report_stats`](crate::Client::report_stats) counts outcomes that were dropped
    ///   because too many waited.
    /// - A call that panics or is dropped before it has a result counts as ignored. If it was a
    ///   probe, the next caller can get its slot at once, and need not wait for the policy's
    ///   `probe_timeout`.
    /// - If calls keep being dropped after the same wait, the client throttles them: see
    ///   [`ClientBuilder::drop_limit`](crate::ClientBuilder::drop_limit).
    /// - A timeout counts as ignored if the call has lost over a tenth of its time by a wait for
    ///   the cluster, or over half of it by that and by stalls of the process or of its runtime.
    /// - A guarded call inside a probe of the same circuit, in the same task, needs no permit. Its
    ///   outcome counts in the totals only. Inside any other call of an adaptive circuit, it shares
    ///   the slot of that call, until the fleet stops or three such calls have failed.
    /// - The outcome belongs to the generation in which the call was admitted, so a late result
    ///   does not change a circuit that has changed its state since.
    ///
    /// # Errors
    /// As [`Circuit::call`].
    pub async fn call_with<T, E>(
        &self,
        work: impl Future<Output = Result<T, E>>,
        classify: impl FnOnce(&Result<T, E>) -> Classified,
    ) -> Result<T, CallError<E>> {
        self.call_and_complete(None, work, |result| {
            with_client_error(|| classify(result).ending_of(result))
        })
        .await
    }

    /// `limit`: the time after which `work` ends itself, if the client knows it.
    #[inline]
    pub(crate) async fn call_and_complete<T, E>(
        &self,
        limit: Option<Duration>,
        work: impl Future<Output = Result<T, E>>,
        ending: impl FnOnce(&Result<T, E>) -> Ending,
    ) -> Result<T, CallError<E>> {
        let guarded = async {
            // Without a second future, the permit of a closed circuit stays in registers.
            let mut permit = match self.permit_if_closed() {
                Some(permit) => permit,
                None => self.try_acquire_within(limit).await.map_err(CallError::widen)?,
            };
            let result = Running::new(&mut permit).run(pin!(work)).await;
            let ending = unseen::check::<T>(&mut permit, ending(&result));
            permit.end(ending);
            result.map_err(CallError::Inner)
        };
        #[cfg(feature = "spans")]
        let guarded = {
            use tracing::Instrument;
            guarded.instrument(tracing::info_span!("brama.call", circuit = %self.name()))
        };
        guarded.await
    }

    /// Sets the [`drop_limit`](crate::ClientBuilder::drop_limit) of this circuit, for all calls of
    /// this client and its clones. `None`: calls that are dropped always count as ignored.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the name is invalid, [`Error::LimitReached`] if the program
    /// has handles of too many circuits.
    pub fn set_drop_limit(&self, limit: Option<Duration>) -> Result<(), Error> {
        self.cached()?
            .change(|gate, _| gate.settings.drop_limit = limit.or(Some(Duration::MAX)));
        Ok(())
    }
}
