//! What a call of a closed circuit needs to know, in 64 bits: so one atomic read is enough.
//!
//! ```text
//!  63  44 43         3        2                1           0
//! ┌──────┬────────────┬───────────────┬─────────────────┬─────┐
//! │      │ generation │ shares a slot │ success matters │  1  │  FastPath
//! │ tick │ generation │ shares a slot │        0        │  1  │  CallKey of such a call
//! │ flag │ index      │ shares a slot │ shares a permit │  0  │  CallKey of a stored call
//! └──────┴────────────┴───────────────┴─────────────────┴─────┘
//! ```
//! A call reads the state when it begins and again when it ends. If it has not changed, a success
//! cannot change a decision. The flag of a stored call says that further items do not matter.

use crate::admission::Inside;
use crate::base::stalls::Tick;

const IS_FAST: u64 = 1;
const FLAG: u64 = 2;
const SHARES: u64 = 4;
const SKIPS_ITEMS: u64 = 1 << 63;
const SHIFT: u32 = 3;
const STATE_BITS: u32 = u64::BITS - Tick::BITS;
const STATE: u64 = (1 << STATE_BITS) - 1;

/// See [`Gate::fast_path`](crate::admission::Gate::fast_path).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FastPath(pub(super) u64);

/// The key by which a permit finds its call. A call on the fast path is all in its key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallKey(u64);

/// Where the ticket of a call is kept.
pub(super) enum Location {
    /// The key is all there is: the call has this generation, and began after this tick.
    Key(u64, Tick),
    Stored(usize),
}

impl FastPath {
    /// All calls take the lock. No key has this state.
    pub(super) const OFF: Self = Self(!IS_FAST);

    /// `None`: a key has no room for the generation.
    pub(super) fn new(generation: u64, success_matters: bool, shares_slot: bool) -> Option<Self> {
        let flags = if success_matters { FLAG } else { 0 } | if shares_slot { SHARES } else { 0 };
        (generation <= STATE >> SHIFT).then_some(Self(generation << SHIFT | flags | IS_FAST))
    }

    /// Admits a call now, unless it needs the lock.
    #[inline]
    pub(super) fn admit(self) -> Option<CallKey> {
        if self.0 & IS_FAST == 0 {
            return None;
        }
        Some(CallKey(u64::from(Tick::last().0) << STATE_BITS | self.0 & !FLAG))
    }

    /// Whether the generation is that of the call, and its success does not matter.
    #[inline]
    pub(super) fn only_counts(self, key: CallKey) -> bool {
        self.0 == key.0 & STATE
    }
}

impl CallKey {
    /// An index in memory fits into a key.
    pub(super) fn of_stored(index: usize, shares: Inside, is_probe: bool) -> Self {
        let flags = match shares {
            Inside::Nothing => 0,
            Inside::Call => SHARES,
            Inside::Probe if is_probe => SHARES | FLAG,
            Inside::Probe => FLAG,
        };
        Self((index as u64) << SHIFT | flags)
    }

    /// For the key of a stored call.
    pub(super) fn skipping_items(self, skips: bool) -> Self {
        Self(self.0 | if skips { SKIPS_ITEMS } else { 0 })
    }

    /// See [`Ticket::needs_items`](crate::admission::Ticket::needs_items).
    #[inline]
    pub(crate) fn needs_items(self) -> bool {
        self.0 & (SKIPS_ITEMS | IS_FAST) != SKIPS_ITEMS
    }

    /// See [`Ticket::shares`](crate::admission::Ticket::shares).
    #[inline]
    pub(crate) fn shares(self) -> Inside {
        match self.0 & (SHARES | FLAG) {
            0 => Inside::Nothing,
            SHARES => Inside::Call,
            _ => Inside::Probe,
        }
    }

    #[inline]
    pub(crate) fn is_probe(self) -> bool {
        self.0 & (SHARES | FLAG) == SHARES | FLAG
    }

    pub(super) fn location(self) -> Location {
        let number = (self.0 & STATE) >> SHIFT;
        match self.0 & IS_FAST {
            0 => Location::Stored(number as usize),
            _ => Location::Key(number, Tick((self.0 >> STATE_BITS) as u32)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unchanged_state_lets_a_success_pass() {
        for generation in [0, 1, 77, STATE >> SHIFT] {
            let [quiet, failing] =
                [false, true].map(|matters| FastPath::new(generation, matters, true).unwrap());
            for key in [quiet, failing].map(|state| state.admit().unwrap()) {
                assert!(matches!(key.location(), Location::Key(own, _) if own == generation));
                assert!(quiet.only_counts(key) && key.shares() == Inside::Call);
                let others = [
                    failing,
                    FastPath::OFF,
                    FastPath::new(generation ^ 1, false, true).unwrap(),
                ];
                assert!(!others.iter().any(|state| state.only_counts(key)));
            }
            for shares in [Inside::Nothing, Inside::Call, Inside::Probe] {
                let key = CallKey::of_stored(generation as usize, shares, shares == Inside::Probe);
                assert!(matches!(key.location(), Location::Stored(index) if index == generation as usize));
                assert_eq!((key.shares(), key.is_probe()), (shares, shares == Inside::Probe));
                assert!(
                    ![quiet, failing, FastPath::OFF]
                        .iter()
                        .any(|state| state.only_counts(key))
                );
            }
        }
        assert!(FastPath::OFF.admit().is_none() && FastPath::new(1 << 41, false, false).is_none());
        assert_eq!(size_of::<crate::Permit<'_>>(), 2 * size_of::<u64>());
    }
}
