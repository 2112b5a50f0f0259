//! The calls of a timeline as figures: for each period of a chart, and since when they fail.

use std::collections::BTreeMap;

use brama_core::ClusterTime;
use brama_core::report::Sample;
use brama_core::status::state::StateName;
use brama_core::types::stalls::Stalls;
use brama_proto::{convert, v1};

use crate::audit::has_ended_incident;
use crate::outcomes::Outcomes;
use crate::slices::Slice;
use crate::time::{MINUTE_MS, start_of, time_of};
use crate::timeline::Timeline;

/// The shortest period for which calls are recorded, in milliseconds.
pub const TENTH_MS: u64 = MINUTE_MS / TENTHS as u64;
const TENTHS: usize = 10;
/// The condition of a circuit follows its calls of so many milliseconds.
const RECENT_MS: u64 = 30_000;
/// Failures with a longer time between them do not belong together, even if no call has succeeded.
const MAX_PAUSE_MS: u64 = 60_000;
/// For so long after a transition, late failures are those of calls from before it.
const LATE_MS: u64 = 5000;
/// Failures below this part of the recent share do not count: most dependencies always have some.
const USUAL_PART: f64 = 0.25;

/// The start of the failures that go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailingSince {
    /// When the first one was reported.
    pub time: ClusterTime,
    /// They can have begun earlier, in a time that the timeline lacks.
    pub or_earlier: bool,
}

impl Timeline {
    /// The calls of each period of `step` minutes. All nodes begin the periods at the same times.
    pub fn periods(&self, step: u64) -> Vec<v1::HistoryPeriod> {
        added_up(self.each_outcomes().map(|(minute, outcomes)| {
            let first = u64::from(minute) / step * step;
            (start_of(first as u32), totals(outcomes))
        }))
    }

    /// The calls of each tenth of a minute. They add up to the [periods](Self::periods).
    pub fn tenths(&self) -> Vec<v1::HistoryPeriod> {
        let all: Vec<_> = self.each_outcomes().collect();
        let rejects = |index: Option<usize>| {
            let neighbour = index.and_then(|index| all.get(index));
            neighbour.is_none_or(|(_, outcomes)| outcomes.summary.rejected > 0)
        };
        let parts = all.iter().enumerate().flat_map(|(index, (minute, outcomes))| {
            let around = [index.checked_sub(1), Some(index + 1)].map(rejects);
            let starts = (0..).map(|tenth| start_of(*minute).plus_ms(tenth * TENTH_MS));
            starts.zip(by_tenth(outcomes, around))
        });
        added_up(parts.filter(|(_, counts)| *counts != Counts::default()))
    }

    /// Since when the calls fail or are slow. `None`: none has lately. The timeline covers `from`
    /// to `now`.
    ///
    /// The start is the report from which on the failures exceed their usual number by most. So it
    /// stays the same while they go on.
    pub fn failing_since(
        &self,
        (from, now): (ClusterTime, ClusterTime),
        stalls: &Stalls,
    ) -> Option<FailingSince> {
        let known_from = self.gaps.iter().map(|gap| gap.to).fold(from, ClusterTime::max);
        let change = self.events.iter().rev().find(|event| ends_failures(event));
        let changed_at = change.map_or(ClusterTime::ZERO, time_of);
        let generation = change.map_or(0, |event| event.generation);
        let newest_first = || {
            let current = self.each_outcomes().rev();
            let current = current.take_while(|(_, outcomes)| outcomes.generation >= generation);
            let slices = current.flat_map(|(minute, outcomes)| {
                let slices: Vec<_> = outcomes.each_slice().collect();
                let timed = move |slice| Reports::of(minute, &slice, changed_at);
                slices.into_iter().rev().map(timed)
            });
            // Slices have whole milliseconds.
            slices.take_while(|reports| reports.last.plus_ms(1) > changed_at.max(known_from))
        };
        let newest = newest_first().find(|reports| reports.bad > 0.0)?.last;
        let recent = newest_first().take_while(|reports| stalls.ms_between(reports.last, newest) < RECENT_MS);
        let (bad, calls) = recent.fold((0.0, 0.0), |sum, each| (sum.0 + each.bad, sum.1 + each.calls));
        let usual = USUAL_PART * bad / calls;

        let (mut start, mut most, mut excess) = (None, 0.0, 0.0);
        let (mut next_bad, mut has_succeeded) = (now, false);
        for reports in newest_first() {
            let pause_ms = stalls.ms_between(reports.last, next_bad);
            if pause_ms > if has_succeeded { RECENT_MS } else { MAX_PAUSE_MS } {
                break;
            }
            if reports.last <= newest {
                excess += reports.bad - usual * reports.calls;
            }
            if reports.bad == 0.0 {
                has_succeeded |= reports.calls > 0.0;
                continue;
            }
            (next_bad, has_succeeded) = (reports.first, false);
            if start.is_none() || excess > most {
                (start, most) = (Some(reports.first), excess);
            }
        }
        start.map(|time| FailingSince {
            time: time.max(changed_at),
            or_earlier: changed_at < known_from && known_from.ms_until(time) < RECENT_MS,
        })
    }

    /// The time of the last report with a failure between two times.
    pub(crate) fn last_failure_in(&self, from: ClusterTime, to: ClusterTime) -> Option<ClusterTime> {
        let first =
            (self.minutes).partition_point(|(minute, _)| start_of(*minute).plus_ms(MINUTE_MS) <= from);
        let minutes = self.minutes[first..].iter();
        let minutes = minutes.take_while(|(minute, _)| start_of(*minute) <= to);
        let reports = minutes.flat_map(|(minute, content)| {
            let slices = content.outcomes.iter().flat_map(Outcomes::each_slice);
            slices.map(|slice| Reports::of(*minute, &slice, ClusterTime::ZERO))
        });
        let failures =
            reports.filter(|reports| reports.bad > 0.0 && reports.last > from && reports.first <= to);
        failures.map(|reports| reports.last.min(to)).max()
    }

    fn each_outcomes(&self) -> impl DoubleEndedIterator<Item = (u32, &Outcomes)> {
        let minutes = self.minutes.iter();
        minutes.flat_map(|(minute, content)| content.outcomes.iter().map(|outcomes| (*minute, outcomes)))
    }
}

/// Whether the failures before an event are another story than those after it.
fn ends_failures(event: &v1::Event) -> bool {
    let is_transition =
        event.previous_state != event.new_state || event.r#type() == v1::EventType::CircuitReset;
    event.name.is_some() && (has_ended_incident(event) || is_transition)
}

/// Consecutive reports, with their times.
struct Reports {
    first: ClusterTime,
    last: ClusterTime,
    calls: f64,
    /// The calls that failed or were slow.
    bad: f64,
}

impl Reports {
    fn of(minute: u32, slice: &Slice, changed_at: ClusterTime) -> Self {
        let [first, last] = [slice.first_ms, slice.last_ms].map(|ms| start_of(minute).plus_ms(ms.into()));
        // The probes of a suspended client are late, too.
        let calls = match changed_at.ms_until(last) < LATE_MS {
            true => slice.calls,
            false => slice.calls.plus(&slice.late),
        };
        Self {
            first,
            last,
            calls: calls.calls as f64,
            bad: calls.failures.saturating_add(calls.slow) as f64,
        }
    }
}

/// Successful, failed, slow, ignored and rejected calls.
type Counts = [u64; 5];

fn totals(outcomes: &Outcomes) -> Counts {
    let (summary, late) = (&outcomes.summary, &outcomes.late);
    [
        summary.successes.saturating_add(late.successes),
        summary.failures.saturating_add(late.failures),
        summary.slow.saturating_add(late.slow),
        summary.ignored,
        summary.rejected,
    ]
}

/// Divides the totals among the tenths of their minute. The slices say when calls were made.
/// Ignored and rejected calls are not in them, and are spread evenly. `around`: whether the calls
/// before and after these had rejections.
fn by_tenth(outcomes: &Outcomes, around: [bool; 2]) -> [Counts; TENTHS] {
    let tenth = |ms: u16| (usize::from(ms) / TENTH_MS as usize).min(TENTHS - 1);
    let mut made = [Sample::default(); TENTHS];
    for slice in outcomes.each_slice() {
        let sum = &mut made[tenth(slice.last_ms)];
        *sum = sum.plus(&slice.calls).plus(&slice.late);
    }
    let (first_ms, end_ms) = (u64::from(outcomes.first_ms), u64::from(outcomes.last_ms) + 1);
    let time: [u64; TENTHS] = std::array::from_fn(|index| {
        let start = index as u64 * TENTH_MS;
        end_ms.min(start + TENTH_MS).saturating_sub(first_ms.max(start))
    });
    // A closed circuit begins to reject after a failure, and stops soon after the last one.
    let fails = |calls: &Sample| outcomes.state == StateName::Closed && calls.failures.max(calls.slow) > 0;
    let first = made.iter().position(fails).filter(|_| !around[0]).unwrap_or(0);
    let last = made
        .iter()
        .rposition(fails)
        .filter(|_| !around[1])
        .unwrap_or(TENTHS);
    let weights = [
        made.map(|calls| {
            calls
                .calls
                .saturating_sub(calls.failures)
                .saturating_sub(calls.slow)
        }),
        made.map(|calls| calls.failures),
        made.map(|calls| calls.slow),
        time,
        std::array::from_fn(|index| time[index] * u64::from((first..=last).contains(&index))),
    ];
    let mut counts = [Counts::default(); TENTHS];
    for (kind, (total, weights)) in totals(outcomes).into_iter().zip(weights).enumerate() {
        let weights = if weights == [0; TENTHS] { time } else { weights };
        let mut whole: u128 = weights.iter().copied().map(u128::from).sum();
        let mut left = total;
        for (counts, weight) in counts.iter_mut().zip(weights.map(u128::from)) {
            counts[kind] = (u128::from(left) * weight / whole.max(1)) as u64;
            (left, whole) = (left - counts[kind], whole - weight);
        }
    }
    counts
}

/// One period for each start, in their order.
fn added_up(parts: impl Iterator<Item = (ClusterTime, Counts)>) -> Vec<v1::HistoryPeriod> {
    let mut sums: BTreeMap<ClusterTime, Counts> = BTreeMap::new();
    for (from, counts) in parts {
        let sum = sums.entry(from).or_default();
        *sum = std::array::from_fn(|kind| sum[kind].saturating_add(counts[kind]));
    }
    let period = |(from, [successes, failures, slow, ignored, rejected]): (_, Counts)| v1::HistoryPeriod {
        from: Some(convert::timestamp(from)),
        successes,
        failures,
        slow,
        ignored,
        rejected,
    };
    sums.into_iter().map(period).collect()
}
