//! Calls that were admitted and have not ended.

use brama_core::command::PermitId;
use slab::Slab;

use super::CachedCircuit;
use super::call_time::StartTime;
use super::packed_state::PackedState;

/// What is needed to count the outcome of an admitted call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AdmittedCall {
    /// The circuit's state at admission, without the flag `success_matters`.
    pub(crate) state: PackedState,
    /// Set by [`CachedCircuit::timed`] if the circuit needs the time of its calls.
    pub(crate) started_at: Option<StartTime>,
    pub(crate) permit: HeldPermit,
}

/// Which permit an admitted call holds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HeldPermit {
    /// The circuit was closed, or [`OnUnreachable::Allow`](crate::OnUnreachable::Allow) applied.
    None,
    /// The cluster granted it: the call is a probe.
    Cluster(PermitId),
    /// The local breaker admitted the call.
    LocalBreaker {
        /// Which local breaker, see `OfflineState::number`.
        number: u64,
        /// The generation of that breaker.
        generation: u64,
        /// Set if the call is a probe.
        permit: Option<PermitId>,
    },
}

impl HeldPermit {
    pub(crate) fn is_probe(&self) -> bool {
        match self {
            Self::None => false,
            Self::Cluster(_) => true,
            Self::LocalBreaker { permit, .. } => permit.is_some(),
        }
    }
}

impl AdmittedCall {
    #[inline]
    pub(crate) fn without_permit(state: PackedState) -> Self {
        Self {
            state: state.with_success_matters(false),
            started_at: None,
            permit: HeldPermit::None,
        }
    }
}

impl CachedCircuit {
    /// Stores the call of a [`Permit`](crate::Permit) and returns its key. The call of a closed
    /// circuit needs no storage, unless it is timed: its key is the state itself.
    pub(crate) fn store_call(&self, call: AdmittedCall) -> PackedState {
        if matches!(call.permit, HeldPermit::None) && call.state.is_closed() && call.started_at.is_none() {
            return call.state;
        }
        // An index in memory fits into the 60 bits of a key.
        PackedState::from_call_key(self.locked.lock().admission.calls.insert(call) as u64)
    }

    /// Removes a stored call.
    pub(crate) fn take_call(&self, key: PackedState) -> AdmittedCall {
        self.find_call(key, |calls, index| calls.try_remove(index))
    }

    /// A stored call.
    pub(crate) fn stored_call(&self, key: PackedState) -> AdmittedCall {
        self.find_call(key, |calls, index| calls.get(index).copied())
    }

    fn find_call(
        &self,
        key: PackedState,
        find: impl FnOnce(&mut Slab<AdmittedCall>, usize) -> Option<AdmittedCall>,
    ) -> AdmittedCall {
        let Some(index) = key.call_key() else {
            return AdmittedCall::without_permit(key);
        };
        let found = usize::try_from(index)
            .ok()
            .and_then(|index| find(&mut self.locked.lock().admission.calls, index));
        // Only its permit has the key, and removes the call once, when it ends.
        found.unwrap_or_else(|| unreachable!("a call is stored as long as its permit lives"))
    }
}
