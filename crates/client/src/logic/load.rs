//! Counts and times the calls of an adaptive circuit, and obeys its limit of running calls.

use std::time::{Duration, Instant};

use brama_core::report::Load;
use brama_proto::v1::RunningLimit;
use rand::Rng;

/// `max_call_ms` while there is no limit.
const MAX_CALL: Duration = Duration::from_secs(600);
/// Without a limit, the calls beyond this number between two reports may take the fast path.
const MEASURED_CALLS: u32 = 256;

#[derive(Debug, Default)]
pub(super) struct LoadMeter {
    /// The running calls of this turn and of the one before, by its parity. Older calls have given
    /// their places back.
    running: [u32; 2],
    turn: u32,
    turned_at: Option<Instant>,
    /// The calls since the last report.
    measured: u32,
    success: Duration,
    time_limit: Option<Duration>,
    timed_out_after: Duration,
    /// Decides whether the fraction of the limit gives a place.
    draw: f64,
    /// The tokens, and when they were counted. `None`: no rate applies.
    bucket: Option<(f64, Instant)>,
}

impl LoadMeter {
    /// Whether a call passes the limit. If so, it has taken its token.
    pub(super) fn admits(&mut self, limit: &RunningLimit, random: &mut impl Rng, now: Instant) -> bool {
        self.take_turns(Duration::from_millis(limit.max_call_ms), now);
        let places = (limit.running + self.draw).floor().max(1.0);
        if random.random::<f64>() >= limit.share || f64::from(self.running()) >= places {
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

    /// Counts an admitted call. Returns the turn for its end.
    pub(super) fn begin(&mut self) -> u32 {
        self.measured = self.measured.saturating_add(1);
        self.running[self.turn as usize % 2] += 1;
        self.turn
    }

    pub(super) fn end(&mut self, turn: u32, random: &mut impl Rng) {
        if self.turn.wrapping_sub(turn) < 2 {
            let running = &mut self.running[turn as usize % 2];
            *running = running.saturating_sub(1);
        }
        self.draw = random.random();
    }

    pub(super) fn on_success(&mut self, took: Option<Duration>) {
        self.success = took.unwrap_or(self.success);
    }

    pub(super) fn on_timeout(&mut self, took: Option<Duration>) {
        self.timed_out_after = took.unwrap_or(self.timed_out_after);
    }

    pub(super) fn on_time_limit(&mut self, limit: Option<Duration>) {
        self.time_limit = limit.or(self.time_limit);
    }

    /// Whether the next report needs more measured calls.
    pub(super) fn needs_calls(&self) -> bool {
        self.measured < MEASURED_CALLS
    }

    /// The load for a report.
    pub(super) fn report(&mut self, now: Instant) -> Load {
        self.take_turns(MAX_CALL, now);
        self.measured = 0;
        Load {
            running: self.running(),
            success_us: self.success.as_nanos().div_ceil(1000) as u64,
            timeout_ms: self
                .time_limit
                .unwrap_or(self.timed_out_after)
                .min(MAX_CALL * 6)
                .as_millis() as u64,
        }
    }

    fn running(&self) -> u32 {
        self.running[0] + self.running[1]
    }

    fn take_turns(&mut self, max_call: Duration, now: Instant) {
        if now.saturating_duration_since(*self.turned_at.get_or_insert(now)) >= max_call {
            (self.turn, self.turned_at) = (self.turn.wrapping_add(1), Some(now));
            self.running[self.turn as usize % 2] = 0;
        }
    }
}
