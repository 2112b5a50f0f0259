//! Detects resources that grow over time.
//!
//! After its start, a process first fills its buffers. Then its memory and disk space follow a
//! sawtooth: they increase with the log and drop with each snapshot. Neither the slope within a
//! tooth nor the mean over several teeth shows growth reliably. So two lines are examined after a
//! process has filled up: the peaks and the troughs of the sawtooth. At each moment they are the
//! 95th and the 5th percentile of the recent samples, over the length of several teeth.
//!
//! - A leak raises both lines.
//! - A busier machine raises the peaks for a while, but not the troughs. Peaks have a separate
//!   limit.
//! - An allocator that keeps freed memory for the next tooth raises the troughs, but not the peaks.
//!
//! The growth is therefore the slope of the line that rises less. The slope is the median of all
//! pairs of points (the Theil-Sen estimator), which single outliers do not affect. Only processes
//! that ran for most of the time are examined, because extrapolating a short run would also
//! multiply its noise. The soak keeps some processes running for this purpose (see `restarts`).
//!
//! The growth over the examined time is too much if it exceeds both a share of the level and an
//! absolute amount.

use std::time::Duration;

use crate::figures::median;

/// One sample of one node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Point {
    /// The time since the soak began.
    pub(super) at: Duration,
    /// The number of the process: 0, 1, ...
    pub(super) life: u32,
    /// The time since this process started.
    pub(super) age: Duration,
    pub(super) value: f64,
}

/// The limits for growth. Both must be exceeded.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bound {
    /// As a share of the level.
    pub(super) part: f64,
    /// In the unit of the quantity.
    pub(super) amount: f64,
}

/// The result for one quantity of one node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Growth {
    /// The quantity did not grow. `by` is the change over the examined time.
    Flat {
        by: f64,
        level: f64,
    },
    Grows {
        by: f64,
        level: f64,
    },
    /// There are too few samples.
    Unknown,
}

/// A process of this age has filled its buffers. The slowest is the table of the circuits that each
/// client uses: it has 256,000 entries, and gets about 800 a second at the default rate.
pub(super) const FILLED: Duration = Duration::from_secs(360);
/// The window for the quantiles. Teeth up to about this length are smoothed.
const TOOTH: Duration = Duration::from_secs(120);
/// The quantiles for the troughs and the peaks.
const ENDS: [f64; 2] = [0.05, 0.95];
/// Pairs of points that are closer than this contain more noise than growth.
const APART: Duration = Duration::from_secs(30);
/// A process is examined if it has points for at least this share of the examined time.
const LONG: f64 = 0.5;

/// Examines the samples from `from` on.
pub(super) fn judge(points: &[Point], from: Duration, bound: Bound) -> Growth {
    let judged: Vec<_> = points.iter().filter(|point| point.at >= from).collect();
    let (Some(first), Some(last)) = (judged.first(), judged.last()) else {
        return Growth::Unknown;
    };
    let window = (last.at - first.at).as_secs_f64();
    let mut slopes = [Vec::new(), Vec::new()];
    for life in judged.chunk_by(|a, b| a.life == b.life) {
        let teeth = teeth(life);
        let (Some(begin), Some(end)) = (teeth.first(), teeth.last()) else {
            continue;
        };
        if end.at - begin.at < LONG * window {
            continue;
        }
        for (line, slopes) in slopes.iter_mut().enumerate() {
            for (i, a) in teeth.iter().enumerate() {
                let later = teeth[i + 1..]
                    .iter()
                    .filter(|b| b.at - a.at >= APART.as_secs_f64());
                slopes.extend(later.map(|b| (b.ends[line] - a.ends[line]) / (b.at - a.at)));
            }
        }
    }
    if slopes.iter().any(Vec::is_empty) {
        return Growth::Unknown;
    }
    let level = median(judged.iter().map(|point| point.value).collect());
    let by = slopes.map(median).into_iter().fold(f64::MAX, f64::min) * window;
    if by > bound.amount && by > bound.part * level {
        Growth::Grows { by, level }
    } else {
        Growth::Flat { by, level }
    }
}

/// The trough and the peak of the sawtooth in the window that ends at this moment.
struct Teeth {
    /// In seconds.
    at: f64,
    ends: [f64; 2],
}

/// The troughs and peaks of a process, for each sample after it has filled up.
fn teeth(life: &[&Point]) -> Vec<Teeth> {
    let filled = &life[life.partition_point(|point| point.age < FILLED)..];
    let moments = filled
        .iter()
        .enumerate()
        .filter(|(_, end)| end.age >= FILLED + TOOTH);
    let teeth = moments.map(|(n, end)| {
        let recent = filled[..=n]
            .iter()
            .rev()
            .take_while(|point| end.at - point.at < TOOTH);
        let mut values: Vec<_> = recent.map(|point| point.value).collect();
        values.sort_by(f64::total_cmp);
        Teeth {
            at: end.at.as_secs_f64(),
            ends: ENDS.map(|part| values[((values.len() - 1) as f64 * part) as usize]),
        }
    });
    teeth.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUND: Bound = Bound {
        part: 0.05,
        amount: 8.0,
    };
    const SOAK: u64 = 1200;
    const EVERY: usize = 4;
    /// Longer than the soak.
    const LONG_LIFE: u64 = 10_000;

    /// Simulated samples of a node. `value` gets the time, the age and the number of the process.
    fn series(life: u64, value: impl Fn(f64, f64, u32) -> f64) -> Vec<Point> {
        let points = (0..SOAK).step_by(EVERY).map(|at| {
            let (nth, age) = ((at / life) as u32, at % life);
            // Noise that is the same in each run.
            let noise = f64::from((at as u32).wrapping_mul(2_654_435_761) >> 24) / 255.0 - 0.5;
            Point {
                at: Duration::from_secs(at),
                life: nth,
                age: Duration::from_secs(age),
                value: value(at as f64, age as f64, nth) + 4.0 * noise,
            }
        });
        points.collect()
    }

    fn verdict(points: &[Point]) -> Growth {
        judge(points, Duration::from_secs(SOAK / 3), BOUND)
    }

    #[track_caller]
    fn flat(points: &[Point]) {
        let verdict = verdict(points);
        assert!(matches!(verdict, Growth::Flat { .. }), "{verdict:?}");
    }

    #[track_caller]
    fn grows(points: &[Point]) {
        let verdict = verdict(points);
        assert!(matches!(verdict, Growth::Grows { .. }), "{verdict:?}");
    }

    #[track_caller]
    fn inconclusive(points: &[Point]) {
        assert_eq!(verdict(points), Growth::Unknown);
    }

    /// Fills up within 90 seconds.
    fn filling(age: f64) -> f64 {
        40.0 + 80.0 * (age / 90.0).min(1.0)
    }

    /// A sawtooth, as the log grows until the next snapshot.
    fn tooth(at: f64, tooth: f64) -> f64 {
        40.0 * (at % tooth) / tooth
    }

    #[test]
    fn constant_values_are_flat() {
        flat(&series(LONG_LIFE, |_, _, _| 200.0));
    }

    #[test]
    fn buffers_that_fill_after_a_start_are_flat() {
        flat(&series(LONG_LIFE, |_, age, _| filling(age)));
        // The process starts shortly before the examined time.
        let late = series(LONG_LIFE, |at, _, _| filling((at - 300.0).max(0.0)));
        let late = late.into_iter().map(|point| Point {
            age: point.at.saturating_sub(Duration::from_secs(300)),
            ..point
        });
        flat(&late.collect::<Vec<_>>());
    }

    #[test]
    fn short_processes_are_not_judged() {
        inconclusive(&series(150, |_, age, _| filling(age)));
        inconclusive(&series(300, |at, age, _| filling(age) + at / 10.0));
    }

    #[test]
    fn an_outlier_is_not_growth() {
        flat(&series(LONG_LIFE, |at, age, _| {
            filling(age) + if (900.0..960.0).contains(&at) { 300.0 } else { 0.0 }
        }));
    }

    #[test]
    fn shrinking_values_are_flat() {
        flat(&series(LONG_LIFE, |at, _, _| 300.0 - at / 10.0));
    }

    #[test]
    fn a_sawtooth_is_flat_but_a_leak_of_one_mebibyte_a_minute_is_found() {
        for length in [20.0, 40.0, 45.0, 61.0, 77.0, 100.0, 120.0] {
            flat(&series(LONG_LIFE, |at, age, _| filling(age) + tooth(at, length)));
            grows(&series(LONG_LIFE, |at, age, _| {
                filling(age) + tooth(at, length) + at / 60.0
            }));
        }
    }

    #[test]
    fn higher_peaks_on_a_busy_machine_are_flat() {
        flat(&series(LONG_LIFE, |at, age, _| {
            let busy = (750.0..930.0).contains(&at) || at > 1000.0;
            filling(age) + tooth(at, 45.0) * if busy { 1.6 } else { 1.0 }
        }));
    }

    #[test]
    fn higher_troughs_of_an_allocator_are_flat() {
        flat(&series(LONG_LIFE, |at, age, _| {
            let kept = 35.0 * (at / 900.0).min(1.0);
            filling(age) + tooth(at, 45.0).max(kept)
        }));
    }

    #[test]
    fn repeated_steps_are_growth_but_a_single_early_one_is_not() {
        grows(&series(LONG_LIFE, |at, _, _| 200.0 + 20.0 * (at / 200.0).floor()));
        flat(&series(LONG_LIFE, |at, _, _| {
            200.0 + if at > 300.0 { 50.0 } else { 0.0 }
        }));
    }

    #[test]
    fn growth_must_exceed_both_limits() {
        // 6 of 500, and a quarter of 20.
        flat(&series(LONG_LIFE, |at, _, _| 500.0 + at / 130.0));
        flat(&series(LONG_LIFE, |at, _, _| 20.0 + at / 160.0));
    }

    #[test]
    fn too_few_samples_are_not_judged() {
        assert_eq!(judge(&[], Duration::ZERO, BOUND), Growth::Unknown);
        let short: Vec<_> = series(LONG_LIFE, |_, _, _| 1.0).into_iter().take(20).collect();
        assert_eq!(judge(&short, Duration::ZERO, BOUND), Growth::Unknown);
    }
}
