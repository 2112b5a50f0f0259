//! When the calls of a minute were reported. Only trials of policies need that.
//!
//! A tenth of a minute has up to [`MAX_PER_TENTH`] slices, and only one if hardly a call failed.
//! The buckets of a window of whole minutes begin at such tenths, so no slice is in two of them.

pub(crate) mod encoding;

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
    /// The calls that count for consecutive failures, if clients have sampled them.
    pub(crate) sampled: Option<Summary>,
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
        self.sampled.as_ref().unwrap_or(&self.ended)
    }

    fn then(&self, next: &Self) -> Self {
        Self {
            first_ms: self.first_ms,
            last_ms: next.last_ms,
            is_rounded: self.is_rounded || next.is_rounded,
            is_merged: true,
            ended: self.ended.then(&next.ended),
            sampled: self
                .sampled
                .or(next.sampled)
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

    fn tenth(&self) -> u16 {
        self.last_ms / TENTH_MS
    }
}

/// What decides whether a slice of the newest tenth is merged.
#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    /// The length of its encoding.
    bytes: u16,
    first_ms: u16,
    last_ms: u16,
    has_successes: bool,
    is_notable: bool,
}

impl Mark {
    /// Appends the encoding of the slice to `bytes`.
    fn write(slice: &Slice, bytes: &mut Vec<u8>) -> Self {
        let start = bytes.len();
        encoding::write(slice, bytes);
        Self {
            bytes: (bytes.len() - start) as u16,
            first_ms: slice.first_ms,
            last_ms: slice.last_ms,
            has_successes: slice.ended.successes > 0,
            is_notable: slice.notable() > 0,
        }
    }

    /// How much is lost if both become one. The order of different outcomes counts most.
    fn loss(self, next: Self) -> u32 {
        let length = u32::from(next.last_ms.saturating_sub(self.first_ms));
        let only_fail = !self.has_successes && !next.has_successes;
        if only_fail { length } else { 2 * length + 500 }
    }
}

/// The slices of [`Outcomes`](crate::Outcomes). The minutes in data of format 6 have none.
#[derive(Clone, Debug, Default)]
pub struct Slices {
    /// Their encoding. It is much smaller, so thousands of circuits fit into the processor's cache.
    bytes: Vec<u8>,
    /// The first `marked` of these describe the newest tenth, while it is recorded.
    marks: [Mark; MAX_PER_TENTH],
    marked: usize,
}

impl PartialEq for Slices {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Slices {
    pub(crate) fn from_bytes(bytes: &[u8]) -> Self {
        Self {
            bytes: bytes.to_vec(),
            ..Self::default()
        }
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Slice> {
        decoded(&self.bytes)
    }

    /// Adds the next reports. `began_ms` is the time of the first slice.
    pub(crate) fn push(&mut self, next: Slice, began_ms: u16) {
        self.resume();
        let is_past = |last: &Mark| last.last_ms / TENTH_MS != next.tenth();
        if self.current().last().is_some_and(is_past) {
            self.end_tenth(began_ms);
        }
        if next.notable() == 0 && self.current().last().is_some_and(|last| !last.is_notable) {
            let start = self.start_of(self.marked - 1);
            let merged = decoded(&self.bytes[start..]).fold(next, |next, last| last.then(&next));
            self.bytes.truncate(start);
            self.marked -= 1;
            return self.append(&merged);
        }
        self.append(&next);
    }

    /// No further report belongs to the newest tenth.
    pub(crate) fn end_tenth(&mut self, began_ms: u16) {
        self.resume();
        let start = self.start_of(0);
        self.marked = 0;
        let Some(mut all) = decoded(&self.bytes[start..]).reduce(|all, next| all.then(&next)) else {
            return;
        };
        // After a pause, a window has so few calls that their order decides.
        let follows_pause = began_ms > REPORT_INTERVAL_MS && all.first_ms.saturating_sub(began_ms) < TENTH_MS;
        if all.notable() == 0 || (!follows_pause && all.notable() < all.calls.calls / CALM) {
            all.is_rounded = encoding::can_round(&all);
            self.bytes.truncate(start);
            encoding::write(&all, &mut self.bytes);
        }
    }

    fn current(&self) -> &[Mark] {
        &self.marks[..self.marked]
    }

    /// The offset of this slice of the newest tenth.
    fn start_of(&self, index: usize) -> usize {
        let later = self.current()[index..].iter().map(|mark| usize::from(mark.bytes));
        self.bytes.len() - later.sum::<usize>()
    }

    /// The newest report stays apart: it can be the one that opens the circuit.
    fn append(&mut self, slice: &Slice) {
        if self.marked == MAX_PER_TENTH {
            self.merge_closest();
        }
        self.marks[self.marked] = Mark::write(slice, &mut self.bytes);
        self.marked += 1;
    }

    /// Merges the two neighbours of the newest tenth that lose the least by it.
    fn merge_closest(&mut self) {
        let loss = |i: &usize| self.marks[i - 1].loss(self.marks[*i]);
        let second = (1..self.marked).min_by_key(loss).unwrap_or(1);
        let pair = self.start_of(second - 1)..self.start_of(second + 1);
        let merged = decoded(&self.bytes[pair.clone()]).reduce(|first, second| first.then(&second));
        let mark = Mark::write(&merged.unwrap_or_default(), &mut self.bytes);
        self.bytes[pair.end..].rotate_right(mark.bytes.into());
        self.bytes.drain(pair);
        self.marks[second - 1] = mark;
        self.marks.copy_within(second + 1.., second);
        self.marked -= 1;
    }

    /// After [`Slices::from_bytes`], continues as if there had been no restart.
    fn resume(&mut self) {
        if self.marked > 0 {
            return;
        }
        let all: Vec<_> = std::mem::take(self).iter().collect();
        let newest = all.last().map(Slice::tenth);
        for slice in &all {
            if newest == Some(slice.tenth()) {
                self.append(slice);
            } else {
                self.marked = 0;
                encoding::write(slice, &mut self.bytes);
            }
        }
    }
}

fn decoded(mut bytes: &[u8]) -> impl Iterator<Item = Slice> {
    std::iter::from_fn(move || encoding::read(&mut bytes))
}
