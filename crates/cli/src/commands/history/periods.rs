//! Chooses the periods for which `history` adds up calls. The most recent ones are the shortest.

use brama_proto::v1;
use prost_types::Timestamp;

const MINUTE_MS: u64 = 60_000;
/// The lengths from which one is chosen, in minutes.
const STEPS: [u64; 14] = [1, 2, 5, 10, 15, 30, 60, 120, 240, 480, 720, 1440, 2880, 10_080];
/// Periods that are printed, unless --step sets their length.
pub(super) const PRINTED: u64 = 48;
/// Periods that a response can have.
pub(super) const READ: u64 = 19_000;
/// Periods up to this length are short enough for the recent time.
pub(super) const SHORT_MS: u64 = 5 * MINUTE_MS;
/// The calls of this time keep the periods of the response.
const RECENT_MS: u64 = 15 * MINUTE_MS;

/// The shortest step that divides this length into at most so many periods.
pub(super) fn step_ms(length_ms: u64, periods: u64) -> u64 {
    let fits = |step: &&u64| length_ms.div_ceil(**step * MINUTE_MS) <= periods;
    STEPS.iter().find(fits).unwrap_or(&STEPS[STEPS.len() - 1]) * MINUTE_MS
}

/// Joins the periods of a response into the longest ones that end before the recent time, up to
/// `step_ms`. Each comes with its length.
pub(super) fn joined(response: &v1::ReadHistoryResponse, step_ms: u64) -> Vec<(v1::HistoryPeriod, u64)> {
    let ms = |time: Option<Timestamp>| {
        u64::try_from(time.unwrap_or_default().seconds)
            .unwrap_or(0)
            .saturating_mul(1000)
    };
    let (shortest, recent) = (response.step_ms.max(1), ms(response.to).saturating_sub(RECENT_MS));
    // Each length divides the one before it, so that no periods overlap.
    let mut lengths = vec![step_ms.max(1)];
    for length in STEPS.iter().rev().map(|step| step * MINUTE_MS) {
        if lengths.last().is_some_and(|last| last.is_multiple_of(length)) && length.is_multiple_of(shortest) {
            lengths.push(length);
        }
    }
    let mut joined: Vec<(v1::HistoryPeriod, u64)> = Vec::new();
    for period in &response.periods {
        let at = ms(period.from);
        let is_over = |length: &u64| (at - at % length).saturating_add(*length) <= recent;
        let length = lengths.iter().copied().find(is_over).unwrap_or(shortest);
        let from = Some(Timestamp {
            seconds: ((at - at % length) / 1000).cast_signed(),
            nanos: 0,
        });
        match joined.last_mut() {
            Some((sum, _)) if sum.from == from => add(sum, period),
            _ => joined.push((v1::HistoryPeriod { from, ..*period }, length)),
        }
    }
    joined
}

pub(super) fn add(sum: &mut v1::HistoryPeriod, period: &v1::HistoryPeriod) {
    for (sum, count) in [
        (&mut sum.successes, period.successes),
        (&mut sum.failures, period.failures),
        (&mut sum.slow, period.slow),
        (&mut sum.ignored, period.ignored),
        (&mut sum.rejected, period.rejected),
    ] {
        *sum = sum.saturating_add(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_week_ends_with_single_minutes() {
        let minutes = 7 * 24 * 60 - 17;
        let at = |minute| {
            Some(Timestamp {
                seconds: minute * 60,
                nanos: 0,
            })
        };
        let period = |minute| v1::HistoryPeriod {
            from: at(minute),
            failures: 1,
            ..Default::default()
        };
        let week_ms = 7 * 24 * 60 * MINUTE_MS;
        let response = v1::ReadHistoryResponse {
            to: at(minutes),
            step_ms: step_ms(week_ms, READ),
            periods: (0..minutes).map(period).collect(),
            ..Default::default()
        };
        let joined = joined(&response, step_ms(week_ms, PRINTED));
        assert!(
            joined
                .iter()
                .all(|(period, length)| period.failures * MINUTE_MS == *length)
        );
        let lengths: Vec<_> = joined.iter().map(|(period, _)| period.failures).collect();
        assert_eq!(lengths.iter().sum::<u64>(), i64::cast_unsigned(minutes));
        assert!(
            lengths[0] == 240 && lengths.ends_with(&[1; 15]) && lengths.len() < 70,
            "{lengths:?}"
        );
    }
}
