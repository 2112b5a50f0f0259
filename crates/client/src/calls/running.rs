//! Runs the work of an admitted call: lends the permit of a probe to the calls inside it, and
//! measures the stalls of the runtime.

use std::cell::RefCell;
use std::pin::Pin;
use std::task::Poll;
use std::time::Instant;

use crate::cache::CachedCircuit;
use crate::cache::fast_path::CallKey;

thread_local! {
    /// The addresses of the circuits whose probes this thread is running now, innermost last.
    static PROBES: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
}

/// Whether the current code runs inside a probe of this circuit.
pub(crate) fn is_inside_probe(cached: &CachedCircuit) -> bool {
    let contains = |probes: &RefCell<Vec<usize>>| probes.borrow().contains(&address(cached));
    PROBES.try_with(contains).unwrap_or(false)
}

fn address(cached: &CachedCircuit) -> usize {
    std::ptr::from_ref(cached).addr()
}

/// An entry of [`PROBES`].
struct ProbeScope;

impl ProbeScope {
    #[cold]
    fn enter(cached: &CachedCircuit) -> Option<Self> {
        let entered = PROBES.try_with(|probes| probes.borrow_mut().push(address(cached)));
        entered.ok().map(|()| Self)
    }
}

impl Drop for ProbeScope {
    fn drop(&mut self) {
        PROBES.with_borrow_mut(Vec::pop);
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
    is_probe: bool,
    pending_since: Option<Instant>,
}

impl<P: Admitted> Running<P> {
    #[inline]
    pub(crate) fn new(mut permit: P) -> Self {
        let is_probe = permit.call().is_some_and(|(_, key)| key.is_probe());
        Self {
            permit,
            is_probe,
            pending_since: None,
        }
    }

    /// Runs code of the call.
    #[inline]
    pub(crate) fn enter<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let probe = self.permit.call().filter(|_| self.is_probe);
        let _scope = probe.and_then(|(cached, _)| ProbeScope::enter(cached));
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
