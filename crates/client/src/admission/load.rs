//! Measures the concurrency and latency of an adaptive circuit's calls, and enforces its
//! concurrency limit.
//!
//! Measuring a call needs the circuit's lock and the clock. That cost matters only for very quick
//! calls, whose dependency is not overloaded. So while there is no limit, several such calls in a
//! row send the circuit back to the fast path until the next report. See "Limit" in
//! docs/internals/protocol.md.

use std::time::{Duration, Instant};

use brama_core::limits::MAX_CALL_MS;
use brama_core::report::Load;
use brama_proto::v1::RunningLimit;
use rand::RngExt;

/// The length of a period while there is no limit.
const MAX_CALL: Duration = Duration::from_secs(600);
/// A call that ends within this time is quick. Measuring adds less than 1 % to a longer call.
const QUICK: Duration = Duration::from_micros(100);
/// After so many quick calls in a row, calls are not measured until the next report.
const QUICK_CALLS: u32 = 256;
/// After that report, so many are enough to confirm that calls are still quick.
const CONFIRMING_CALLS: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct LoadMeter {
    /// The running calls of this period and of the one before, by the period's number modulo 2.
    running: [u32; 2],
    period: u32,
    period_began_at: Option<Instant>,
    began_at: Option<Instant>,
    /// The quick calls in a row, up to [`QUICK_CALLS`].
    quick: u32,
    /// Whether a call has ever run inside another one of this circuit.
    pub(super) has_nested: bool,
    success: Duration,
    /// The timeout of the last call whose timeout the client has known.
    time_limit: Option<Duration>,
    /// The duration of the last timeout, as a guess for `time_limit`. A longer success refutes it.
    timed_out_after: Duration,
    /// From 0 to 1. The slots are the limit's `running` plus this number, rounded down.
    draw: f64,
    /// The tokens in the bucket, and when they were counted. `None`: no rate applies.
    bucket: Option<(f64, Instant)>,
}

impl LoadMeter {
    /// Whether a call passes the limit's share, slots and rate. If so, it takes a token.
    pub(super) fn admits(&mut self, limit: &RunningLimit, random: &mut impl RngExt, now: Instant) -> bool {
        self.advance_periods(Duration::from_millis(limit.max_call_ms), now);
        let slots = (limit.running + self.draw).floor().max(1.0);
        if random.random::<f64>() >= limit.share || f64::from(self.running()) >= slots {
            return false;
        }
        self.refill(Some(limit), now);
        self.bucket.as_mut().is_none_or(|(tokens, _)| {
            let has_token = *tokens >= 1.0;
            *tokens -= f64::from(has_token);
            has_token
        })
    }

    /// Adds the tokens that the limit's rate has earned.
    pub(super) fn refill(&mut self, limit: Option<&RunningLimit>, now: Instant) {
        self.bucket = limit.filter(|limit| limit.rate > 0.0).map(|limit| {
            let (tokens, at) = self.bucket.unwrap_or((1.0, now));
            let added = limit.rate * now.saturating_duration_since(at).as_secs_f64();
            ((tokens + added).min(2.0 + limit.rate / 2.0), now)
        });
    }

    /// Counts a call as running. Returns the period for [`LoadMeter::end`].
    pub(super) fn begin(&mut self, now: Instant) -> u32 {
        self.began_at = Some(now);
        self.running[self.period as usize % 2] += 1;
        self.period
    }

    /// Frees the slot of a call that began in `period`, unless the call has lost it already.
    pub(super) fn end(&mut self, period: u32, took: Duration, random: &mut impl RngExt) {
        if self.needs_calls() {
            self.quick = if took < QUICK { self.quick + 1 } else { 0 };
        }
        if self.period.wrapping_sub(period) < 2 {
            let running = &mut self.running[period as usize % 2];
            *running = running.saturating_sub(1);
        }
        self.draw = random.random();
    }

    pub(super) fn on_success(&mut self, took: Duration) {
        self.success = took;
        if took > self.timed_out_after {
            self.timed_out_after = Duration::ZERO;
        }
    }

    pub(super) fn on_timeout(&mut self, took: Duration) {
        self.timed_out_after = took;
    }

    pub(super) fn on_time_limit(&mut self, limit: Option<Duration>) {
        self.time_limit = limit.or(self.time_limit);
    }

    pub(super) fn needs_calls(&self) -> bool {
        self.quick < QUICK_CALLS
    }

    /// Returns the load for a report. From then on, calls are measured again.
    pub(super) fn report(&mut self, now: Instant) -> Load {
        self.advance_periods(MAX_CALL, now);
        self.quick = if self.needs_calls() {
            0
        } else {
            QUICK_CALLS - CONFIRMING_CALLS
        };
        let timeout = self.time_limit.unwrap_or(self.timed_out_after);
        Load {
            running: self.running(),
            success_us: self.success.as_nanos().div_ceil(1000) as u64,
            timeout_ms: timeout.as_millis().min(MAX_CALL_MS.into()) as u64,
        }
    }

    fn running(&self) -> u32 {
        self.running[0] + self.running[1]
    }

    /// Begins a new period after `max_call`. If no call has begun for so long, both periods end.
    fn advance_periods(&mut self, max_call: Duration, now: Instant) {
        let is_over = |at| now.saturating_duration_since(at) >= max_call;
        // No timer advances the periods, so they stand still while nobody calls. Catch up here.
        let periods = if self.began_at.take_if(|at| is_over(*at)).is_some() {
            2
        } else {
            u32::from(is_over(*self.period_began_at.get_or_insert(now)))
        };
        for _ in 0..periods {
            (self.period, self.period_began_at) = (self.period.wrapping_add(1), Some(now));
            self.running[self.period as usize % 2] = 0;
        }
    }
}

#[cfg(test)]
mod tests;
