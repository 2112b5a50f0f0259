//! Permits: the right to make one call, and the duty to report its outcome.

use std::mem::ManuallyDrop;
use std::sync::Arc;

use brama_core::CircuitName;

use crate::cache::CachedCircuit;
use crate::cache::admitted_call::AdmittedCall;
use crate::cache::outcomes::Outcomes;
use crate::cache::packed_state::PackedState;
use crate::outcome::class;
use crate::outcome::classified::Classified;
use crate::outcome::failure::Failure;

/// Permission to make one call.
///
/// Report the outcome with [`success`](Permit::success), [`failure`](Permit::failure) or
/// [`ignore`](Permit::ignore). A permit that is dropped without it, because of a panic or a
/// cancelled future, counts as ignored, or as a failure after the
/// [`drop_limit`](crate::ClientBuilder::drop_limit). If it was a probe, the next caller can get its
/// place at once.
///
/// The outcome belongs to the generation in which the call was admitted, so a late result does not
/// change a circuit that has changed its state since.
// Two words, so that it stays in registers. With a third one, each call writes it to memory and
// reads it again.
#[derive(Debug)]
#[must_use = "a dropped permit counts as ignored"]
pub struct Permit<'a> {
    cached: &'a CachedCircuit,
    /// See [`CachedCircuit::store_call`].
    key: PackedState,
}

/// A [`Permit`] without a lifetime, for a call that ends in another task.
#[derive(Debug)]
#[must_use = "a dropped permit counts as ignored"]
pub struct OwnedPermit {
    cached: Arc<CachedCircuit>,
    /// See [`CachedCircuit::store_call`]. `None` once the outcome is reported.
    key: Option<PackedState>,
}

impl<'a> Permit<'a> {
    pub(crate) fn new(cached: &'a CachedCircuit, call: AdmittedCall) -> Self {
        let key = cached.store_call(call);
        Self { cached, key }
    }

    /// A permit of a closed circuit. `state` is without the flag `success_matters`.
    #[inline]
    pub(crate) fn of_closed(cached: &'a CachedCircuit, state: PackedState) -> Self {
        Self { cached, key: state }
    }

    /// The dependency works. This is wait-free and allocates nothing, unless the circuit has
    /// failures or has changed its state.
    #[inline]
    pub fn success(self) {
        if self.cached.count_success(self.key) {
            // The circuit was closed, so it stores nothing for this permit.
            std::mem::forget(self);
        } else {
            self.success_in_order();
        }
    }

    #[cold]
    fn success_in_order(self) {
        let (cached, call) = self.into_call();
        cached.success(call);
    }

    /// The dependency does not work. The reason is cut at 1 KiB, and can be empty. The whole fleet
    /// gets it as it is, so it must not have secrets.
    ///
    /// The failure has the same class as [`Failure::new`] gives it.
    pub fn failure(self, reason: impl AsRef<str>) {
        let (cached, call) = self.into_call();
        cached.failure(call, with_reason(reason.as_ref()));
    }

    /// As [`Permit::failure`], with a class of your own, or the time after which the dependency
    /// asks to try again.
    pub fn failed(self, failure: Failure) {
        let (cached, call) = self.into_call();
        cached.failure(call, failure.into());
    }

    /// The result says nothing about the dependency.
    pub fn ignore(self) {
        let (cached, call) = self.into_call();
        cached.ignored(call);
    }

    /// Reports what a classifier returned.
    pub fn complete(self, classified: Classified) {
        match classified {
            Classified::Success => self.success(),
            Classified::Failure(reason) => self.failure(reason),
            Classified::Ignore => self.ignore(),
        }
    }

    /// Whether the call is a probe of a half-open circuit.
    pub fn is_probe(&self) -> bool {
        self.cached.stored_call(self.key).permit.is_probe()
    }

    /// The circuit's generation when the call was admitted. 0 if the cluster had not sent one yet.
    pub fn generation(&self) -> u64 {
        self.cached.stored_call(self.key).state.generation()
    }

    /// The same permit without a lifetime.
    pub fn into_owned(self) -> OwnedPermit {
        let (cached, call) = self.into_call();
        OwnedPermit::new(cached.to_arc(), call)
    }

    /// Ends the permit without reporting an outcome.
    fn into_call(self) -> (&'a CachedCircuit, AdmittedCall) {
        let this = ManuallyDrop::new(self);
        (this.cached, this.cached.take_call(this.key))
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.cached.dropped(self.cached.take_call(self.key));
    }
}

impl OwnedPermit {
    #[inline]
    pub(crate) fn new(cached: Arc<CachedCircuit>, call: AdmittedCall) -> Self {
        let key = Some(cached.store_call(call));
        Self { cached, key }
    }

    /// As [`Permit::of_closed`].
    #[inline]
    pub(crate) fn of_closed(cached: Arc<CachedCircuit>, state: PackedState) -> Self {
        let key = Some(state);
        Self { cached, key }
    }

    /// As [`Permit::success`].
    #[inline]
    pub fn success(mut self) {
        if let Some(key) = self.key
            && self.cached.count_success(key)
        {
            // The circuit was closed, so it stores nothing for this permit.
            self.key = None;
        } else {
            self.success_in_order();
        }
    }

    #[cold]
    fn success_in_order(mut self) {
        if let Some(call) = self.take_call() {
            self.cached.success(call);
        }
    }

    /// As [`Permit::failure`].
    pub fn failure(mut self, reason: impl AsRef<str>) {
        if let Some(call) = self.take_call() {
            self.cached.failure(call, with_reason(reason.as_ref()));
        }
    }

    /// As [`Permit::failed`].
    pub fn failed(mut self, failure: Failure) {
        if let Some(call) = self.take_call() {
            self.cached.failure(call, failure.into());
        }
    }

    /// As [`Permit::ignore`].
    pub fn ignore(mut self) {
        if let Some(call) = self.take_call() {
            self.cached.ignored(call);
        }
    }

    /// As [`Permit::complete`].
    pub fn complete(self, classified: Classified) {
        match classified {
            Classified::Success => self.success(),
            Classified::Failure(reason) => self.failure(reason),
            Classified::Ignore => self.ignore(),
        }
    }

    /// As [`Permit::is_probe`].
    pub fn is_probe(&self) -> bool {
        self.key
            .is_some_and(|key| self.cached.stored_call(key).permit.is_probe())
    }

    /// As [`Permit::generation`].
    pub fn generation(&self) -> u64 {
        self.key
            .map_or(0, |key| self.cached.stored_call(key).state.generation())
    }

    /// The name of the circuit.
    pub fn circuit(&self) -> &CircuitName {
        self.cached.name()
    }

    fn take_call(&mut self) -> Option<AdmittedCall> {
        let key = self.key.take()?;
        Some(self.cached.take_call(key))
    }

    #[cold]
    fn drop_call(&mut self) {
        if let Some(call) = self.take_call() {
            self.cached.dropped(call);
        }
    }
}

impl Drop for OwnedPermit {
    #[inline]
    fn drop(&mut self) {
        if self.key.is_some() {
            self.drop_call();
        }
    }
}

fn with_reason(reason: &str) -> Outcomes {
    Outcomes::failure(reason, class::of_reason(reason), None)
}
