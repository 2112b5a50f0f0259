//! Counts and times the calls of an adaptive circuit, and obeys its limit of running calls.
//!
//! The cluster protects an overloaded dependency with a *limit* on the calls that each client runs
//! at a time. Each running call takes one *slot*. To find the limit, the cluster needs each
//! client's *load*: its running calls, the duration of its last success, and the timeout of its
//! calls.
//!
//! A call must pass three checks of the limit:
//!
//! - `share` is the probability with which it passes.
//! - `running` is the number of slots, and can be a fraction. With 2.4, the client has three slots
//!   with a probability of 40 %, and otherwise two. It draws again only when a call ends, so asking
//!   again gains nothing. There is always at least one slot.
//! - `rate`, unless it is 0, is the calls a second. A token bucket enforces it.
//!
//! A call that never ends must not keep its slot. So calls are counted by *periods* of the limit's
//! `max_call_ms`, and only the last two periods count. With 2 s, a call that hangs loses its slot
//! after about 2 to 4 s.
//!
//! A call that is measured takes the circuit's lock and reads the clock. Only calls that end almost
//! at once would notice that, and those form no queue. So after 256 such *quick* calls in a row,
//! calls may go unmeasured until the next report. All other calls are counted exactly.

use std::time::{Duration, Instant};

use brama_core::limits::MAX_CALL_MS;
use brama_core::report::Load;
use brama_proto::v1::RunningLimit;
use rand::Rng;

/// `max_call_ms` while there is no limit.
const MAX_CALL: Duration = Duration::from_secs(600);
/// A call that ends within this time is quick. Measuring costs a longer one less than 1 %.
const QUICK: Duration = Duration::from_micros(100);
/// After so many quick calls in a row, calls are not measured until the next report.
const QUICK_CALLS: u32 = 256;

#[derive(Debug, Default)]
pub(super) struct LoadMeter {
    /// The running calls of this period and of the one before. The index is the period's number
    /// modulo 2. Older calls have lost their slots.
    running: [u32; 2],
    period: u32,
    period_began_at: Option<Instant>,
    /// The admission of the last call.
    began_at: Option<Instant>,
    /// The quick calls in a row since the last report, up to [`QUICK_CALLS`].
    quick: u32,
    /// How long the last success took.
    success: Duration,
    /// The last time limit of a call that the client has known.
    time_limit: Option<Duration>,
    /// How long the last call took that timed out. This is the guess for an unknown time limit,
    /// until a success takes longer.
    timed_out_after: Duration,
    /// A random number from 0 to 1 that rounds the limit to whole slots.
    draw: f64,
    /// The tokens, and when they were counted. `None`: no rate applies.
    bucket: Option<(f64, Instant)>,
}

impl LoadMeter {
    /// Whether a call passes the limit. If so, it has taken its token.
    pub(super) fn admits(&mut self, limit: &RunningLimit, random: &mut impl Rng, now: Instant) -> bool {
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

    /// Adds the tokens that a limit has given until now.
    pub(super) fn refill(&mut self, limit: Option<&RunningLimit>, now: Instant) {
        self.bucket = limit.filter(|limit| limit.rate > 0.0).map(|limit| {
            let (tokens, at) = self.bucket.unwrap_or((1.0, now));
            let added = limit.rate * now.saturating_duration_since(at).as_secs_f64();
            ((tokens + added).min(2.0 + limit.rate / 2.0), now)
        });
    }

    /// Counts an admitted call. Returns the period for its end.
    pub(super) fn begin(&mut self, now: Instant) -> u32 {
        self.began_at = Some(now);
        self.running[self.period as usize % 2] += 1;
        self.period
    }

    /// Frees the slot of a call that began in `period`, unless the call has lost it already.
    pub(super) fn end(&mut self, period: u32, took: Duration, random: &mut impl Rng) {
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

    /// Whether the next report needs more measured calls.
    pub(super) fn needs_calls(&self) -> bool {
        self.quick < QUICK_CALLS
    }

    /// The load for a report.
    pub(super) fn report(&mut self, now: Instant) -> Load {
        self.advance_periods(MAX_CALL, now);
        self.quick = 0;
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

    /// Begins a new period if the current one has lasted for `max_call`. If no call has begun for
    /// that long, the calls of both periods lose their slots.
    fn advance_periods(&mut self, max_call: Duration, now: Instant) {
        let is_over = |at| now.saturating_duration_since(at) >= max_call;
        // The periods do not advance while nobody calls.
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
