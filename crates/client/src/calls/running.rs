//! Runs the work of an admitted call: shares its slot, and the permit of a probe, to the calls
//! inside it, and measures the stalls of the runtime.

use std::cell::RefCell;
use std::pin::Pin;
use std::task::Poll;
use std::time::Instant;

use crate::admission::Inside;
use crate::outcome::ending::{CallOutcome, Ending};
use crate::session::cache::CachedCircuit;
use crate::session::cache::fast_path::CallKey;

/// A call that shares its slot or its permit.
struct OuterCall {
    /// The address of its circuit.
    circuit: usize,
    key: CallKey,
    /// The calls inside it that have failed.
    failures: u8,
}

thread_local! {
    /// The calls that this thread is running now, innermost last.
    static OUTER_CALLS: RefCell<Vec<OuterCall>> = const { RefCell::new(Vec::new()) };
}

/// Inside what the current code runs, for a call of this circuit. The caller holds no lock.
pub(crate) fn inside(cached: &CachedCircuit) -> Inside {
    let shares = |call: &&OuterCall| {
        let generation = cached.generation_of(call.key);
        call.key.shares() == Inside::Probe || cached.read(|gate| gate.shares_slot(generation, call.failures))
    };
    let most = OUTER_CALLS.try_with(|calls| {
        let calls = calls.borrow();
        let own = calls.iter().filter(|call| call.circuit == address(cached));
        own.filter(shares).map(|call| call.key.shares()).max()
    });
    most.ok().flatten().unwrap_or(Inside::Nothing)
}

/// Ends a call, and counts its failure for the calls around it.
#[cold]
pub(super) fn end(cached: &CachedCircuit, key: CallKey, ending: Ending) -> CallOutcome {
    let outcome = cached.end(key, ending);
    if outcome == CallOutcome::Failure {
        let _ = OUTER_CALLS.try_with(|calls| {
            for call in calls
                .borrow_mut()
                .iter_mut()
                .filter(|call| call.circuit == address(cached))
            {
                call.failures = call.failures.saturating_add(1);
            }
        });
    }
    outcome
}

fn address(cached: &CachedCircuit) -> usize {
    std::ptr::from_ref(cached).addr()
}

/// An entry of [`OUTER_CALLS`]. Its call keeps the failures between two polls.
struct Scope<'a>(&'a mut u8);

impl<'a> Scope<'a> {
    #[cold]
    fn enter(cached: &CachedCircuit, key: CallKey, failures: &'a mut u8) -> Option<Self> {
        let call = OuterCall {
            circuit: address(cached),
            key,
            failures: *failures,
        };
        OUTER_CALLS.try_with(|calls| calls.borrow_mut().push(call)).ok()?;
        Some(Self(failures))
    }
}

impl Drop for Scope<'_> {
    fn drop(&mut self) {
        *self.0 = OUTER_CALLS
            .with_borrow_mut(Vec::pop)
            .map_or(0, |call| call.failures);
    }
}

pub(crate) trait Admitted {
    /// `None`: the call has ended.
    fn call(&mut self) -> Option<(&CachedCircuit, &mut CallKey)>;
}

impl<P: Admitted> Admitted for &mut P {
    #[inline]
    fn call(&mut self) -> Option<(&CachedCircuit, &mut CallKey)> {
        P::call(self)
    }
}

/// A call whose work has begun. Work that is ready at its first poll reads no clock.
pub(crate) struct Running<P: Admitted> {
    pub(crate) permit: P,
    shares: Inside,
    inner_failures: u8,
    pending_since: Option<Instant>,
}

impl<P: Admitted> Running<P> {
    #[inline]
    pub(crate) fn new(mut permit: P) -> Self {
        let shares = permit.call().map_or(Inside::Nothing, |(_, key)| key.shares());
        Self {
            permit,
            shares,
            inner_failures: 0,
            pending_since: None,
        }
    }

    #[inline]
    pub(crate) fn enter<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let outer = self.permit.call().filter(|_| self.shares != Inside::Nothing);
        let _scope = outer.and_then(|(cached, key)| Scope::enter(cached, *key, &mut self.inner_failures));
        work()
    }

    #[inline]
    pub(crate) fn poll<T>(&mut self, poll: impl FnOnce() -> Poll<T>) -> Poll<T> {
        self.end_pending();
        let result = self.enter(poll);
        if result.is_pending() {
            self.pending_since = Some(Instant::now());
        }
        result
    }

    /// Runs the future of the call. It is pinned outside, so that it is stored only once.
    #[inline]
    pub(crate) fn run<F: Future>(mut self, mut work: Pin<&mut F>) -> impl Future<Output = F::Output> {
        std::future::poll_fn(move |context| self.poll(|| work.as_mut().poll(context)))
    }

    #[inline]
    fn end_pending(&mut self) {
        if let Some(since) = self.pending_since.take()
            && let Some((cached, key)) = self.permit.call()
        {
            cached.add_runtime_stalls(key, since);
        }
    }
}

impl<P: Admitted> Drop for Running<P> {
    #[inline]
    fn drop(&mut self) {
        self.end_pending();
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::sync::Arc;
    use std::time::Duration;

    use brama_core::policy::Policy;
    use parking_lot::Mutex;

    use super::*;
    use crate::base::lost_time::MIN_LOST;
    use crate::client::Client;

    /// A client that has only the stalls that the test supplies, and the outcomes of its calls.
    async fn without_stalls() -> (Client, Arc<Mutex<Vec<CallOutcome>>>) {
        let outcomes = Arc::new(Mutex::new(Vec::new()));
        let seen = outcomes.clone();
        // With a drop limit, the client measures each call with the paused clock.
        let mut settings = Client::builder()
            .standalone(true)
            .drop_limit(Duration::from_secs(3600))
            .on_call(move |_, outcome, _| seen.lock().push(outcome));
        settings.ignores_deadlines = true;
        let client = settings.connect().await.unwrap();
        client.circuit("bank").register(Policy::new()).await.unwrap();
        (client, outcomes)
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_counts_if_other_code_has_blocked_the_runtime_for_a_part_of_it() {
        for (ms, expected) in [(1400, CallOutcome::Failure), (1600, CallOutcome::Ignored)] {
            let (client, outcomes) = without_stalls().await;
            let circuit = client.circuit("bank");
            let call = circuit.call_within(Duration::from_secs(3), pending::<Result<(), String>>());
            let blocks = async {
                let from = Instant::now();
                // A call looks for stalls only if it was pending for so much real time.
                std::thread::sleep(MIN_LOST);
                client
                    .state()
                    .stalls
                    .supply(from, from + Duration::from_millis(ms));
            };
            let (result, ()) = tokio::join!(biased; call, blocks);
            result.unwrap_err();
            assert_eq!(*outcomes.lock(), [expected], "a stall of {ms} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_counts_if_the_call_itself_has_blocked_the_runtime() {
        let (client, outcomes) = without_stalls().await;
        let (circuit, limit) = (client.circuit("bank"), Duration::from_millis(50));
        let blocks = async {
            let from = Instant::now();
            std::thread::sleep(limit);
            client.state().stalls.supply(from, Instant::now());
            pending::<Result<(), String>>().await
        };
        // A call looks for stalls only if it was pending for so much real time.
        let delays = async { std::thread::sleep(MIN_LOST) };
        let (result, ()) = tokio::join!(biased; circuit.call_within(limit, blocks), delays);
        result.unwrap_err();
        assert_eq!(*outcomes.lock(), [CallOutcome::Failure]);
    }
}
