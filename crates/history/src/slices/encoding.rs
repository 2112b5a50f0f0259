//! The stored form of a slice: numbers of variable length.
//!
//! | first number | what follows |
//! | --- | --- |
//! | 0 to 9 | the number of calls in this tenth of the minute, which all succeeded |
//! | 10 + a bit for each field | the fields that are not 0 |
//!
//! A field that usually follows from others is stored as its XOR with the usual value.

use brama_core::report::{Sample, Summary};

use super::{Slice, TENTH_MS};

const TENTHS: u64 = 10;
/// In groups of three, the most frequent first.
type Fields = [[u64; 3]; 9];

/// Whether the slice loses only its exact times in the short form.
pub(super) fn can_round(slice: &Slice) -> bool {
    let short = rounded(slice.tenth(), slice.ended.successes);
    let with_times = Slice {
        first_ms: slice.first_ms,
        last_ms: slice.last_ms,
        ..short
    };
    slice.first_ms >= short.first_ms && fields(slice) == fields(&with_times)
}

pub(super) fn write(slice: &Slice, bytes: &mut Vec<u8>) {
    // A varint, as postcard reads it. Its serializer is slow for single numbers.
    let mut add = |mut number: u64| {
        while number >= 0x80 {
            bytes.push(number as u8 | 0x80);
            number >>= 7;
        }
        bytes.push(number as u8);
    };
    if slice.is_rounded && can_round(slice) {
        add(slice.tenth().into());
        return add(slice.ended.successes);
    }
    let fields = fields(slice);
    let fields = fields.as_flattened();
    let set = (fields.iter().rev()).fold(0, |set, field| set << 1 | u64::from(*field != 0));
    add(TENTHS + set);
    bits(set).for_each(|i| add(fields[i]));
}

/// The indexes of the fields whose bits are set.
fn bits(mut set: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let lowest = set.trailing_zeros() as usize;
        set &= set.wrapping_sub(1);
        (lowest < size_of::<Fields>() / size_of::<u64>()).then_some(lowest)
    })
}

/// `None`: there is no further slice.
pub(super) fn read(bytes: &mut &[u8]) -> Option<Slice> {
    let mut next = || {
        let (number, rest) = postcard::take_from_bytes::<u64>(bytes).ok()?;
        *bytes = rest;
        Some(number)
    };
    let first = next()?;
    let Some(set) = first.checked_sub(TENTHS) else {
        return Some(rounded(first as u16, next()?));
    };
    let mut fields = Fields::default();
    for i in bits(set) {
        fields.as_flattened_mut()[i] = next()?;
    }
    let [
        [first_ms, length, successes],
        [failures, leading_successes, slow],
        runs,
        ended_sample,
        calls,
        calls_sample,
        late,
        [retry_after_ms, sampled_successes, sampled_failures],
        sampled_runs,
    ] = fields;
    let [leading_failures, longest_failures, trailing_failures] = xor(runs, usual_runs(successes, failures));
    let ended = Summary {
        successes,
        failures,
        slow,
        leading_failures,
        longest_failures,
        trailing_failures,
        leading_successes: leading_successes ^ successes,
        ..Summary::default()
    };
    let ended_sample = xor(ended_sample, numbers(ended.sample()));
    let sample = |[calls, failures, slow]: [u64; 3]| Sample {
        calls,
        failures,
        slow,
    };
    Some(Slice {
        first_ms: first_ms.try_into().ok()?,
        last_ms: first_ms.checked_add(length.saturating_sub(1))?.try_into().ok()?,
        is_rounded: false,
        is_merged: length > 0,
        sampled: sampled_successes.checked_sub(1).map(|successes| {
            let [leading_failures, longest_failures, trailing_failures] = sampled_runs;
            Summary {
                successes,
                failures: sampled_failures,
                leading_failures,
                longest_failures,
                trailing_failures,
                ..Summary::default()
            }
        }),
        ended,
        ended_sample: sample(ended_sample),
        calls: sample(xor(calls, numbers(ended.sample()))),
        calls_sample: sample(xor(calls_sample, ended_sample)),
        late: sample(late),
        retry_after_ms,
    })
}

fn fields(slice: &Slice) -> Fields {
    let (ended, sampled) = (&slice.ended, slice.sampled.unwrap_or_default());
    let length = u64::from(slice.last_ms.saturating_sub(slice.first_ms)) + u64::from(slice.is_merged);
    [
        [slice.first_ms.into(), length, ended.successes],
        [
            ended.failures,
            ended.leading_successes ^ ended.successes,
            ended.slow,
        ],
        xor(failure_runs(ended), usual_runs(ended.successes, ended.failures)),
        xor(numbers(slice.ended_sample), numbers(ended.sample())),
        xor(numbers(slice.calls), numbers(ended.sample())),
        xor(numbers(slice.calls_sample), numbers(slice.ended_sample)),
        numbers(slice.late),
        [
            slice.retry_after_ms,
            slice
                .sampled
                .map_or(0, |sampled| sampled.successes.saturating_add(1)),
            sampled.failures,
        ],
        failure_runs(&sampled),
    ]
}

fn rounded(tenth: u16, successes: u64) -> Slice {
    let ended = Summary::of_successes(successes);
    Slice {
        first_ms: tenth * TENTH_MS,
        last_ms: (tenth * TENTH_MS).saturating_add(TENTH_MS - 1),
        is_rounded: true,
        is_merged: true,
        ended,
        ended_sample: ended.sample(),
        calls: ended.sample(),
        calls_sample: ended.sample(),
        ..Slice::default()
    }
}

/// The first, the longest and the last run of failures.
pub(crate) fn failure_runs(calls: &Summary) -> [u64; 3] {
    [
        calls.leading_failures,
        calls.longest_failures,
        calls.trailing_failures,
    ]
}

/// The runs that most calls with these counts have.
fn usual_runs(successes: u64, failures: u64) -> [u64; 3] {
    if successes == 0 {
        [failures; 3]
    } else {
        [0, failures.min(1), 0]
    }
}

fn numbers(sample: Sample) -> [u64; 3] {
    [sample.calls, sample.failures, sample.slow]
}

fn xor(a: [u64; 3], b: [u64; 3]) -> [u64; 3] {
    std::array::from_fn(|i| a[i] ^ b[i])
}
