//! Tells a consumer when to try its next call. [The gate](crate::admission) has the rule.

use std::time::Duration;

use crate::base::clock::{self, sleep_until};
use crate::client::circuit::Circuit;
use crate::session::cache::CachedCircuit;

impl Circuit {
    /// The time until this process should try its next call. Zero means now. A consumer of a queue
    /// pauses for this time, and asks again.
    ///
    /// It is above zero while the circuit would reject all calls, and for up to 5 s after a
    /// rejection by a stop or a half-open circuit. A time without an end counts as 5 s. A limit, a
    /// ramp and a hold are no pause.
    ///
    /// This is no call: it takes no permit, counts nothing and sends nothing. So the next call can
    /// still be rejected. For a closed circuit, it is one atomic read or a short lock.
    pub fn ready_in(&self) -> Duration {
        self.cached_if_known().map_or(Duration::ZERO, ready_in)
    }

    /// Waits until [`Circuit::ready_in`] is zero, and returns true. Returns false if the circuit is
    /// not ready after `timeout`, or when the client [is closed](crate::Client::close).
    ///
    /// The wait ends by a timer or by a new view, and needs no call. Drop the future to cancel it.
    pub async fn wait_ready(&self, timeout: Duration) -> bool {
        let Some(cached) = self.cached_if_known() else {
            return true;
        };
        if ready_in(cached).is_zero() {
            return true;
        }
        // The circuit may have been looked up outside of a runtime.
        self.client().start_tasks();
        let (deadline, closed) = (clock::now().checked_add(timeout), self.client().closed());
        loop {
            let changed = cached.changed.notified();
            let (left, now) = (ready_in(cached), clock::now());
            if left.is_zero() || closed.is_cancelled() || deadline.is_some_and(|at| at <= now) {
                return left.is_zero();
            }
            let until = now.checked_add(left).into_iter().chain(deadline).min();
            tokio::select! {
                () = changed => {}
                () = closed.cancelled() => {}
                () = sleep_until(until.map(Into::into)) => {}
            }
        }
    }

    /// `None`: the next call would ask a node, and a question must not do that.
    fn cached_if_known(&self) -> Option<&CachedCircuit> {
        if let Some(handle) = self.used() {
            return Some(&handle.0);
        }
        let client = self.client();
        let is_known =
            client.registry().get(self.name()).is_some() || client.state().connectivity.is_degraded();
        Some(is_known.then(|| self.cached())?.ok()?)
    }
}

fn ready_in(cached: &CachedCircuit) -> Duration {
    match cached.has_fast_path() {
        true => Duration::ZERO,
        false => cached.change(|gate, now| gate.ready_in(now)),
    }
}
