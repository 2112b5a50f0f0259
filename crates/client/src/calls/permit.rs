//! Permits: the right to make one call, and the duty to report its outcome.

use std::mem::ManuallyDrop;
use std::sync::Arc;

use brama_core::CircuitName;

use crate::calls::running::{self, Admitted};
use crate::outcome::classified::Classified;
use crate::outcome::ending::{CallOutcome, Ending};
use crate::outcome::failure::Failure;
use crate::session::cache::CachedCircuit;
use crate::session::cache::fast_path::CallKey;

/// Permission to make one call.
///
/// Report the outcome with [`success`](Permit::success), [`failure`](Permit::failure) or
/// [`ignore`](Permit::ignore). A permit that is dropped without it, because of a panic or a
/// cancelled future, counts as ignored, unless it was
/// [dropped late](crate::ClientBuilder::drop_limit). If it was a probe, the next caller can get its
/// slot at once.
///
/// The outcome belongs to the generation in which the call was admitted, so a late result does not
/// change a circuit that has changed its state since.
// Two words, so that it stays in registers. With a third one, each call writes it to memory and
// reads it again.
#[derive(Debug)]
#[must_use = "a dropped permit counts as ignored"]
pub struct Permit<'a> {
    cached: &'a CachedCircuit,
    key: CallKey,
}

/// A [`Permit`] without a lifetime, for a call that ends in another task.
#[derive(Debug)]
#[must_use = "a dropped permit counts as ignored"]
pub struct OwnedPermit {
    cached: Arc<CachedCircuit>,
    /// `None` once the outcome is reported.
    key: Option<CallKey>,
}

impl<'a> Permit<'a> {
    #[inline]
    pub(crate) fn new(cached: &'a CachedCircuit, key: CallKey) -> Self {
        Self { cached, key }
    }

    /// The call is a stream, and an item of it has arrived. Call this for each item, and report
    /// the outcome when the stream ends. [`Circuit::call_stream`](crate::Circuit::call_stream) does
    /// both for a `Stream`.
    ///
    /// The first item is the dependency's answer: it sets the call's latency, and frees its slot in
    /// a limit. Later items cost one comparison, unless the call tests for a recovery.
    #[inline]
    pub fn item(&mut self) {
        self.cached.on_item(&mut self.key);
    }

    /// The dependency works. This is wait-free and allocates nothing, unless the circuit has
    /// failures or has changed its state.
    #[inline]
    pub fn success(self) {
        if self.cached.count_success(self.key) {
            // The circuit was closed, so it stores nothing for this permit.
            std::mem::forget(self);
        } else {
            let this = ManuallyDrop::new(self);
            this.cached.end(this.key, Ending::Success);
        }
    }

    // If this is not inlined, each success is copied as if it had a failure's size.
    #[inline(always)]
    pub(crate) fn end(self, ending: Ending) {
        if matches!(ending, Ending::Success) {
            return self.success();
        }
        let this = ManuallyDrop::new(self);
        running::end(this.cached, this.key, ending);
    }

    /// The dependency does not work. The text becomes [the reason](Failure::reason), which the
    /// whole fleet gets, and can be empty. For an error, use [`Permit::complete`].
    ///
    /// The failure has the same class as [`Failure::new`] gives it.
    pub fn failure(self, reason: impl AsRef<str>) {
        self.failed(Failure::new(reason.as_ref()));
    }

    /// As [`Permit::failure`], with a class of your own, or the time after which the dependency
    /// asks to try again.
    pub fn failed(self, failure: Failure) {
        self.end(Ending::Failure(failure));
    }

    /// The result says nothing about the dependency.
    pub fn ignore(self) {
        self.end(Ending::Ignored);
    }

    /// Reports what a classifier such as [`Classified::from_error`] returned.
    pub fn complete(self, classified: Classified) {
        self.end(classified.into_ending(true, Failure::new));
    }

    /// Whether the call is a probe of a half-open circuit.
    pub fn is_probe(&self) -> bool {
        self.key.is_probe()
    }

    /// The circuit's generation when the call was admitted. 0 if the cluster had not sent one yet.
    pub fn generation(&self) -> u64 {
        self.cached.generation_of(self.key)
    }

    /// Converts this permit into one without a lifetime.
    pub fn into_owned(self) -> OwnedPermit {
        let this = ManuallyDrop::new(self);
        OwnedPermit::new(this.cached.to_arc(), this.key)
    }
}

impl Admitted for Permit<'_> {
    #[inline]
    fn call(&mut self) -> Option<(&CachedCircuit, &mut CallKey)> {
        Some((self.cached, &mut self.key))
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        running::end(self.cached, self.key, Ending::Dropped);
    }
}

impl OwnedPermit {
    #[inline]
    pub(crate) fn new(cached: Arc<CachedCircuit>, key: CallKey) -> Self {
        Self {
            cached,
            key: Some(key),
        }
    }

    /// As [`Permit::item`].
    #[inline]
    pub fn item(&mut self) {
        if let Some(key) = &mut self.key {
            self.cached.on_item(key);
        }
    }

    /// As [`Permit::success`].
    #[inline]
    pub fn success(mut self) {
        self.end(Ending::Success);
    }

    /// Returns how the call counts. Does nothing if it has ended.
    #[inline]
    pub(crate) fn end(&mut self, ending: Ending) -> CallOutcome {
        let Some(key) = self.key.take() else {
            return CallOutcome::Ignored;
        };
        // A closed circuit stores nothing for this permit.
        if matches!(ending, Ending::Success) && self.cached.count_success(key) {
            return CallOutcome::Success;
        }
        running::end(&self.cached, key, ending)
    }

    /// As [`Permit::failure`].
    pub fn failure(self, reason: impl AsRef<str>) {
        self.failed(Failure::new(reason.as_ref()));
    }

    /// As [`Permit::failed`].
    pub fn failed(mut self, failure: Failure) {
        self.end(Ending::Failure(failure));
    }

    /// As [`Permit::ignore`].
    pub fn ignore(mut self) {
        self.end(Ending::Ignored);
    }

    /// As [`Permit::complete`].
    pub fn complete(mut self, classified: Classified) {
        self.end(classified.into_ending(true, Failure::new));
    }

    /// Stops the call's clock before its first [item](OwnedPermit::item), as for a long poll.
    ///
    /// The time until now is the call's latency. Afterwards the call cannot become slow, and an
    /// adaptive circuit no longer counts it as running. Its outcome counts as usual, when it is
    /// reported. Dropping it is a timeout only by a `drop_limit`. A second use changes nothing.
    pub fn stop_timing(&mut self) {
        if let Some(key) = &mut self.key {
            self.cached.stop_timing(key);
        }
    }

    /// As [`Permit::is_probe`].
    pub fn is_probe(&self) -> bool {
        self.key.is_some_and(CallKey::is_probe)
    }

    /// As [`Permit::generation`].
    pub fn generation(&self) -> u64 {
        self.key.map_or(0, |key| self.cached.generation_of(key))
    }

    /// The name of the circuit.
    pub fn circuit(&self) -> &CircuitName {
        self.cached.name()
    }
}

impl Admitted for OwnedPermit {
    #[inline]
    fn call(&mut self) -> Option<(&CachedCircuit, &mut CallKey)> {
        Some((&self.cached, self.key.as_mut()?))
    }
}

impl Drop for OwnedPermit {
    #[inline]
    fn drop(&mut self) {
        if let Some(key) = self.key {
            running::end(&self.cached, key, Ending::Dropped);
        }
    }
}
