//! An exact circuit breaker. It keeps every call, counts them again after each one, and knows
//! nothing of the product.

/// A call, and when it ends in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Call {
    pub(crate) ms: u64,
    pub(crate) fails: bool,
    pub(crate) is_slow: bool,
}

/// Rates are in percent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Rule {
    Failures(usize),
    FailureRate { percent: usize, minimum: usize },
    SlowRate { percent: usize, minimum: usize },
}

impl Rule {
    /// Whether the rule is met for the calls in a window that has room for `room` calls.
    pub(crate) fn holds(self, window: &[Call], room: usize) -> bool {
        let failures = window.iter().filter(|call| call.fails).count();
        let slow = window.iter().filter(|call| call.is_slow).count();
        let reaches = |part: usize, percent: usize, minimum: usize| {
            window.len() >= minimum.min(room) && part * 100 >= percent * window.len()
        };
        match self {
            Self::Failures(count) => failures >= count,
            Self::FailureRate { percent, minimum } => reaches(failures, percent, minimum),
            Self::SlowRate { percent, minimum } => reaches(slow, percent, minimum),
        }
    }

    /// The number of calls after which a breaker with a window of calls opens.
    pub(crate) fn opening_call(self, calls: &[Call], window: usize) -> Option<usize> {
        (1..=calls.len()).find(|&n| self.holds(&calls[n.saturating_sub(window)..n], window))
    }

    /// The time at which a breaker with a window of time opens.
    pub(crate) fn opening_ms(self, calls: &[Call], window_ms: u64) -> Option<u64> {
        let n = (1..=calls.len())
            .find(|&n| self.holds(&calls[first_within(&calls[..n], window_ms)..n], usize::MAX))?;
        Some(calls[n - 1].ms)
    }
}

/// The first call that is less than `window_ms` older than the last one.
pub(crate) fn first_within(calls: &[Call], window_ms: u64) -> usize {
    calls.partition_point(|call| call.ms + window_ms <= calls[calls.len() - 1].ms)
}
