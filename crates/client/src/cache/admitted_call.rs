//! Calls that were admitted and have not ended.

use brama_core::command::PermitId;
use slab::Slab;

use super::CachedCircuit;
use super::call_time::StartTime;
use super::lost_time::Timing;
use super::packed_state::PackedState;
use crate::stalls::Tick;

/// What is needed to count the outcome of an admitted call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AdmittedCall {
    /// The circuit's state at admission, without the flag `success_matters`.
    pub(crate) state: PackedState,
    /// Set by [`CachedCircuit::timed`] if the circuit needs the time of its calls.
    pub(crate) started_at: Option<StartTime>,
    pub(crate) permit: HeldPermit,
    pub(crate) timing: Timing,
}

/// What a permit has of its call, in one word: the state of a closed circuit below the [`Tick`] of
/// the admission, or the index of a stored call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallKey(u64);

impl CallKey {
    const STATE_BITS: u32 = u64::BITS - Tick::BITS;

    /// Whether a key has room for this state. Calls of other states are checked and stored.
    pub(super) fn fits(state: PackedState) -> bool {
        state.bits() >> Self::STATE_BITS == 0
    }

    /// For a call that is admitted now. `state` is closed, unchecked and without `success_matters`.
    #[inline]
    pub(crate) fn of_closed(state: PackedState) -> Self {
        Self::new(state, Tick::last())
    }

    #[inline]
    fn new(state: PackedState, tick: Tick) -> Self {
        Self(u64::from(tick.0) << Self::STATE_BITS | state.bits())
    }

    /// Not that of a closed circuit if the call is stored.
    #[inline]
    pub(crate) fn state(self) -> PackedState {
        PackedState::from_bits(self.0 & (u64::MAX >> Tick::BITS))
    }

    fn tick(self) -> Tick {
        Tick((self.0 >> Self::STATE_BITS) as u32)
    }
}

/// Which permit an admitted call holds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HeldPermit {
    /// The circuit was closed, or [`OnUnreachable::Allow`](crate::OnUnreachable::Allow) applied.
    None,
    /// The cluster granted it: the call is a probe.
    Cluster(PermitId),
    /// The outcome changes no state: the call is inside a probe, or has run through a pause of
    /// the process.
    TotalsOnly,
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
            Self::None | Self::TotalsOnly => false,
            Self::Cluster(_) => true,
            Self::LocalBreaker { permit, .. } => permit.is_some(),
        }
    }
}

impl AdmittedCall {
    /// A call that is admitted now.
    #[inline]
    pub(crate) fn new(state: PackedState, permit: HeldPermit) -> Self {
        Self {
            state,
            started_at: None,
            permit,
            timing: Timing::at(Tick::last()),
        }
    }

    #[inline]
    pub(crate) fn without_permit(state: PackedState) -> Self {
        Self::new(state.with_success_matters(false), HeldPermit::None)
    }

    /// A call inside a probe of its circuit.
    pub(crate) fn nested() -> Self {
        Self {
            timing: Timing::after(std::time::Duration::ZERO),
            ..Self::new(PackedState::UNKNOWN, HeldPermit::TotalsOnly)
        }
    }
}

impl CachedCircuit {
    /// Stores the call of a [`Permit`](crate::Permit) and returns its key. The call of a closed
    /// circuit needs no storage, unless it is timed or has lost time.
    pub(crate) fn store_call(&self, call: AdmittedCall) -> CallKey {
        let is_plain = call.started_at.is_none() && call.timing.is_tick() && CallKey::fits(call.state);
        if matches!(call.permit, HeldPermit::None) && call.state.is_closed() && is_plain {
            return CallKey::new(call.state, call.timing.tick);
        }
        // An index in memory fits into the 40 bits of a key.
        let index = self.locked.lock().admission.calls.insert(call);
        CallKey::new(PackedState::from_call_key(index as u64), Tick(0))
    }

    #[inline]
    pub(crate) fn is_probe(&self, key: CallKey) -> bool {
        !key.state().is_closed() && self.stored_call(key).permit.is_probe()
    }

    /// Removes a stored call.
    pub(crate) fn take_call(&self, key: CallKey) -> AdmittedCall {
        self.find_call(key, |calls, index| calls.try_remove(index))
    }

    /// A stored call.
    pub(crate) fn stored_call(&self, key: CallKey) -> AdmittedCall {
        self.find_call(key, |calls, index| calls.get(index).copied())
    }

    fn find_call(
        &self,
        key: CallKey,
        find: impl FnOnce(&mut Slab<AdmittedCall>, usize) -> Option<AdmittedCall>,
    ) -> AdmittedCall {
        let Some(index) = key.state().call_key() else {
            return AdmittedCall {
                timing: Timing::at(key.tick()),
                ..AdmittedCall::without_permit(key.state())
            };
        };
        let found = usize::try_from(index)
            .ok()
            .and_then(|index| find(&mut self.locked.lock().admission.calls, index));
        // Only its permit has the key, and removes the call once, when it ends.
        found.unwrap_or_else(|| unreachable!("a call is stored as long as its permit lives"))
    }
}
