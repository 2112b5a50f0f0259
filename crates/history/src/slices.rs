//! When the calls of a minute were reported. Only trials of policies need that.
//!
//! A tenth of a minute has up to [`MAX_PER_TENTH`] slices, and only one if hardly a call failed.
//! The buckets of a window of whole minutes begin at such tenths, so no slice is in two of them.

mod encoding;

use brama_core::report::{Sample, Summary};

const TENTH_MS: u16 = 6000;
const MAX_PER_TENTH: usize = 8;
/// A tenth is one slice if less than one of so many calls failed or was slow.
const CALM: u64 = 50;
/// Clients that call all the time report at least this often, in milliseconds.
const REPORT_INTERVAL_MS: u16 = 1000;

/// Consecutive reports.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Slice {
    /// When the first report was applied, in milliseconds since the start of the minute.
    pub(crate) first_ms: u16,
    /// When the last one was applied.
    pub(crate) last_ms: u16,
    /// The reports were applied at some times between these two.
    pub(crate) is_rounded: bool,
    /// It has more than one report.
    pub(crate) is_merged: bool,
    /// What the failure rules count: each call when it ends. Slow calls here have no known end.
    pub(crate) ended: Summary,
    /// What that adds to the rates.
    pub(crate) ended_sample: Sample,
    /// The calls that count for consecutive failures, if clients have picked them.
    pub(crate) picked: Option<Summary>,
    /// Each call once: a slow call when it exceeds the limit.
    pub(crate) calls: Sample,
    /// What that adds to the rates.
    pub(crate) calls_sample: Sample,
    /// Calls that began before a transition of the recorded circuit.
    pub(crate) late: Sample,
    /// The longest time after which the dependency asked to try again. 0: it did not.
    pub(crate) retry_after_ms: u64,
}

impl Slice {
    /// The calls that count for consecutive failures.
    pub(crate) fn consecutive(&self) -> &Summary {
        self.picked.as_ref().unwrap_or(&self.ended)
    }

    fn then(&self, next: &Self) -> Self {
        Self {
            first_ms: self.first_ms,
            last_ms: next.last_ms,
            is_rounded: self.is_rounded || next.is_rounded,
            is_merged: true,
            ended: self.ended.then(&next.ended),
            picked: self
                .picked
                .or(next.picked)
                .map(|_| self.consecutive().then(next.consecutive())),
            ended_sample: self.ended_sample.plus(&next.ended_sample),
            calls: self.calls.plus(&next.calls),
            calls_sample: self.calls_sample.plus(&next.calls_sample),
            late: self.late.plus(&next.late),
            retry_after_ms: self.retry_after_ms.max(next.retry_after_ms),
        }
    }

    /// Failed, slow and late calls, by the count that has the most.
    fn notable(&self) -> u64 {
        let counts = [
            self.ended.sample(),
            self.ended_sample,
            self.calls,
            self.calls_sample,
        ];
        let counts = counts
            .into_iter()
            .map(|calls| calls.failures.saturating_add(calls.slow));
        counts.fold(self.late.calls, u64::max)
    }

    /// How much is lost if both become one. The order of different outcomes counts most.
    fn loss(&self, next: &Self) -> u32 {
        let length = u32::from(next.last_ms.saturating_sub(self.first_ms));
        let only_fail = self.ended.successes == 0 && next.ended.successes == 0;
        if only_fail { length } else { 2 * length + 500 }
    }

    fn tenth(&self) -> u16 {
        self.last_ms / TENTH_MS
    }
}

/// The slices of [`Outcomes`](crate::Outcomes). Minutes that version 0.6 recorded have none.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Slices {
    /// In their encoding, which is much smaller.
    earlier: Vec<u8>,
    /// Those of the newest tenth, while they are recorded.
    current: Vec<Slice>,
}

impl Slices {
    pub(crate) fn from_bytes(bytes: &[u8]) -> Self {
        Self {
            earlier: bytes.to_vec(),
            current: Vec::new(),
        }
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = self.earlier.clone();
        self.current
            .iter()
            .for_each(|slice| encoding::write(slice, &mut bytes));
        bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.earlier.is_empty() && self.current.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Slice> {
        let mut rest = self.earlier.as_slice();
        std::iter::from_fn(move || encoding::read(&mut rest)).chain(self.current.iter().copied())
    }

    /// Adds the next reports. `began_ms` is the time of the first slice.
    pub(crate) fn push(&mut self, next: Slice, began_ms: u16) {
        self.resume();
        if self
            .current
            .last()
            .is_some_and(|last| last.tenth() != next.tenth())
        {
            self.end_tenth(began_ms);
        }
        let current = &mut self.current;
        if let Some(last) = current
            .last_mut()
            .filter(|last| last.notable() == 0 && next.notable() == 0)
        {
            *last = last.then(&next);
            return;
        }
        // The newest report stays apart: it can be the one that opens the circuit.
        if current.len() >= MAX_PER_TENTH
            && let Some(i) = (1..current.len()).min_by_key(|i| current[i - 1].loss(&current[*i]))
        {
            let second = current.remove(i);
            current[i - 1] = current[i - 1].then(&second);
        }
        // Most circuits need space for only one.
        current.reserve_exact(1);
        current.push(next);
    }

    /// No further report belongs to the newest tenth.
    pub(crate) fn end_tenth(&mut self, began_ms: u16) {
        self.resume();
        let Some(mut all) = self.current.iter().copied().reduce(|all, next| all.then(&next)) else {
            return;
        };
        // After a pause, a window has so few calls that their order decides.
        let follows_pause = began_ms > REPORT_INTERVAL_MS && all.first_ms.saturating_sub(began_ms) < TENTH_MS;
        if all.notable() == 0 || (!follows_pause && all.notable() < all.calls.calls / CALM) {
            all.is_rounded = encoding::can_round(&all);
            self.current.clear();
            self.current.push(all);
        }
        self.current
            .drain(..)
            .for_each(|slice| encoding::write(&slice, &mut self.earlier));
    }

    /// After [`Slices::from_bytes`], continues as if there had been no restart.
    fn resume(&mut self) {
        if !self.current.is_empty() {
            return;
        }
        let all: Vec<_> = std::mem::take(self).iter().collect();
        for slice in &all {
            if all.last().is_some_and(|last| last.tenth() == slice.tenth()) {
                self.current.push(*slice);
            } else {
                encoding::write(slice, &mut self.earlier);
            }
        }
    }
}
