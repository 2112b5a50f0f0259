//! Runs the work of an admitted call: lends its place, and the permit of a probe, to the calls
//! inside it, and measures the stalls of the runtime.

use std::cell::RefCell;
use std::pin::Pin;
use std::task::Poll;
use std::time::Instant;

use crate::cache::CachedCircuit;
use crate::cache::fast_path::CallKey;
use crate::logic::Inside;

thread_local! {
    /// The calls that this thread is running now, innermost last: the address of the circuit, and
    /// what the call lends.
    static OUTER_CALLS: RefCell<Vec<(usize, Inside)>> = const { RefCell::new(Vec::new()) };
}

/// Inside what the current code runs, for a call of this circuit.
pub(crate) fn inside(cached: &CachedCircuit) -> Inside {
    let most = OUTER_CALLS.try_with(|calls| {
        let calls = calls.borrow();
        let own = calls.iter().filter(|(circuit, _)| *circuit == address(cached));
        own.map(|(_, lends)| *lends).max()
    });
    most.ok().flatten().unwrap_or(Inside::Nothing)
}

fn address(cached: &CachedCircuit) -> usize {
    std::ptr::from_ref(cached).addr()
}

/// An entry of [`OUTER_CALLS`].
struct Scope;

impl Scope {
    #[cold]
    fn enter(cached: &CachedCircuit, lends: Inside) -> Option<Self> {
        let entered = OUTER_CALLS.try_with(|calls| calls.borrow_mut().push((address(cached), lends)));
        entered.ok().map(|()| Self)
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        OUTER_CALLS.with_borrow_mut(Vec::pop);
    }
}

/// A permit.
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
    lends: Inside,
    pending_since: Option<Instant>,
}

impl<P: Admitted> Running<P> {
    #[inline]
    pub(crate) fn new(mut permit: P) -> Self {
        let lends = permit.call().map_or(Inside::Nothing, |(_, key)| key.lends());
        Self {
            permit,
            lends,
            pending_since: None,
        }
    }

    /// Runs code of the call.
    #[inline]
    pub(crate) fn enter<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let outer = self.permit.call().filter(|_| self.lends != Inside::Nothing);
        let _scope = outer.and_then(|(cached, _)| Scope::enter(cached, self.lends));
        work()
    }

    /// `poll` polls the future of the call.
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
