//! Logs the responses 502 and 504 of one circuit, at a bounded rate.

use std::time::Duration;

use brama_client::CircuitName;
use http::StatusCode;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::problem::Problem;

const PERIOD: Duration = Duration::from_secs(10);
const MAX_LINES: u32 = 20;

#[derive(Debug, Default)]
pub(crate) struct ErrorLog(Mutex<Period>);

#[derive(Debug, Default)]
struct Period {
    until: Option<Instant>,
    /// The lines that this period can still have.
    room: u32,
    /// The errors without a line since the last one that had one.
    left_out: u64,
}

impl ErrorLog {
    /// The sentence of a problem has no path and no header.
    pub(crate) fn add(&self, circuit: &CircuitName, problem: &Problem) {
        let (status, code) = problem.kind.status_and_code();
        if ![StatusCode::BAD_GATEWAY, StatusCode::GATEWAY_TIMEOUT].contains(&status) {
            return;
        }
        let Some(left_out) = self.0.lock().take_line(Instant::now()) else {
            return;
        };
        tracing::warn!(
            circuit = circuit.to_string(),
            status = status.as_u16(),
            code,
            left_out = (left_out > 0).then_some(left_out),
            "{}",
            problem.sentence
        );
    }
}

impl Period {
    /// Returns how many errors before this one have no line. `None`: it has none either.
    fn take_line(&mut self, now: Instant) -> Option<u64> {
        if self.until.is_none_or(|until| until <= now) {
            (self.until, self.room) = (Some(now + PERIOD), MAX_LINES);
        }
        if self.room == 0 {
            self.left_out += 1;
            return None;
        }
        self.room -= 1;
        Some(std::mem::take(&mut self.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_line_counts_the_errors_without_one() {
        let (mut period, now) = (Period::default(), Instant::now());
        assert_eq!((0..100).filter_map(|_| period.take_line(now)).count(), 20);
        assert_eq!(
            [(); 2].map(|()| period.take_line(now + PERIOD)),
            [Some(80), Some(0)]
        );
    }
}
