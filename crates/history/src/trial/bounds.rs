//! A number of which only bounds are known.

/// From `lo` to `hi`, including both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Bounds {
    pub(super) lo: u64,
    pub(super) hi: u64,
}

impl Bounds {
    pub(super) const ZERO: Self = Self::exact(0);

    pub(super) const fn new(lo: u64, hi: u64) -> Self {
        Self { lo, hi }
    }

    pub(super) const fn exact(value: u64) -> Self {
        Self::new(value, value)
    }

    /// One of both numbers.
    pub(super) fn or(self, other: Self) -> Self {
        Self::new(self.lo.min(other.lo), self.hi.max(other.hi))
    }

    /// `None`: no number is within both bounds.
    pub(super) fn and(self, other: Self) -> Option<Self> {
        Some(Self::new(self.lo.max(other.lo), self.hi.min(other.hi))).filter(|both| both.lo <= both.hi)
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self::new(self.lo.saturating_add(other.lo), self.hi.saturating_add(other.hi))
    }

    /// Any part of the number.
    pub(super) fn part(self) -> Self {
        Self::new(0, self.hi)
    }
}
