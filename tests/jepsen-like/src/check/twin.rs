//! The breaker that a client would have without a cluster. It shares no code with the product.

use crate::time::Micros;

const MAX_FAILURES: u32 = 5;

/// Five failures in a row open it. The first call after the expiry is a probe.
pub(super) struct Twin {
    expiry: Micros,
    failures: u32,
    open_until: Micros,
}

impl Twin {
    pub(super) fn new(expiry: Micros) -> Self {
        Self {
            expiry,
            failures: 0,
            open_until: 0,
        }
    }

    /// Returns whether it makes the call, which takes no time.
    pub(super) fn attempt(&mut self, at: Micros, would_succeed: bool) -> bool {
        if at < self.open_until {
            return false;
        }
        self.failures = if would_succeed { 0 } else { self.failures + 1 };
        if self.failures >= MAX_FAILURES {
            self.open_until = at + self.expiry;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One attempt at each time from 0, `S` or `F`. The result has a dot for each rejected one.
    fn calls(outcomes: &str) -> String {
        let mut twin = Twin::new(3);
        let call = |(at, outcome)| {
            if twin.attempt(at, outcome == 'S') {
                outcome
            } else {
                '.'
            }
        };
        (0..).zip(outcomes.chars()).map(call).collect()
    }

    #[test]
    fn only_five_failures_in_a_row_open_it() {
        assert_eq!(calls("FFFFSFFFFS"), "FFFFSFFFFS");
        assert_eq!(calls("FFFFFSSSS"), "FFFFF..SS");
    }

    #[test]
    fn a_probe_opens_it_again_or_closes_it() {
        assert_eq!(calls("FFFFFFFFSSSFS"), "FFFFF..F..SFS");
    }
}
