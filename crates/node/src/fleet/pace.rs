//! Slows clients down as their number and the load of this node grow.

use std::time::Duration;

use tokio::time::Instant;

use brama_core::command::{ReportBatch, ReportItem};
use brama_proto::v1;

use super::SMALL_FLEET;
use super::sampling::{NODE_PICKS, Rate};

/// What a node wants to handle in a second, and the longest interval that it asks for to stay
/// within that. With more clients, the cost grows in proportion to them.
struct Budget {
    per_second: usize,
    max_ms: usize,
}

const REGULAR_REPORTS: Budget = Budget {
    per_second: 50,
    max_ms: 20_000,
};
const HEARTBEATS: Budget = Budget {
    per_second: 100,
    max_ms: 5000,
};
const RECONNECTS: Budget = Budget {
    per_second: 1000,
    max_ms: 4000,
};
const PERMIT_REQUESTS: Budget = Budget {
    per_second: 200,
    max_ms: 5000,
};
const MIN_PERMIT_PAUSE_MS: u32 = 20;
/// Longer than an election.
const MAX_QUORUM_GRACE: Duration = Duration::from_secs(5);
/// With fewer reports a second, each is proposed at once.
const MIN_HELD_RATE: f64 = 40.0;
/// A report is held this long for each client and each report a second, up to [`MAX_HOLD`].
const HOLD_STEP: Duration = Duration::from_micros(200);
const MAX_HOLD: Duration = Duration::from_millis(100);
/// If reports take longer, the interval of regular ones grows in proportion.
const SLOW_REPORT: Duration = Duration::from_millis(200);
const MAX_SLOWDOWN: f64 = 4.0;
/// After a flood of picks, `max_share` applies until heartbeats have brought the new shares.
const FLOOD_TIME: Duration = Duration::from_secs(4);

/// The clients and the load of this node.
#[derive(Debug)]
pub(super) struct Pace {
    /// The number of streams.
    pub(super) clients: usize,
    /// The reports that can wait, those of them with picked calls, and their calls.
    reports: Rate,
    picks: Rate,
    calls: Rate,
    flood_until: Instant,
    /// A moving average of the time that reports take.
    latency: Duration,
}

impl Pace {
    pub(super) fn new(now: Instant) -> Self {
        let rate = Rate::new(Duration::from_millis(200), now);
        Self {
            clients: 0,
            reports: rate,
            picks: rate,
            calls: rate,
            flood_until: now,
            latency: Duration::ZERO,
        }
    }

    /// Counts a report that can wait, and returns for how long. `calls`: those that it stands for.
    pub(super) fn count_report(&mut self, batch: &ReportBatch, calls: f64, now: Instant) -> Duration {
        self.reports.add(1.0, now);
        self.calls.add(calls, now);
        let mut picked = batch.items.iter().filter_map(ReportItem::picked);
        if picked.any(|calls| calls.calls() > 0) {
            self.picks.add(1.0, now);
            if self.picks.at(now) > 3.0 * NODE_PICKS {
                self.flood_until = now + FLOOD_TIME;
            }
        }
        match self.reports.at(now) {
            rate if rate < MIN_HELD_RATE => Duration::ZERO,
            rate => HOLD_STEP.mul_f64(rate + self.clients as f64).min(MAX_HOLD),
        }
    }

    pub(super) fn count_latency(&mut self, took: Duration) {
        self.latency = (self.latency * 63 + took) / 64;
    }

    /// Whether reports arrive, and take long.
    pub(super) fn is_slow(&self, now: Instant) -> bool {
        self.latency > SLOW_REPORT.mul_f64(MAX_SLOWDOWN) && self.reports.at(now) >= 1.0
    }

    /// `heartbeat_ms`: what the client wants.
    pub(super) fn message(&self, heartbeat_ms: u32, now: Instant) -> v1::Pace {
        let slowdown = self.latency.div_duration_f64(SLOW_REPORT).min(MAX_SLOWDOWN);
        let mut report_ms = self.interval_ms(&REGULAR_REPORTS);
        if slowdown > 1.0 && report_ms > 0 {
            report_ms = (f64::from(report_ms.max(1000)) * slowdown) as u32;
        }
        // A power of two, so that it rarely changes.
        let in_flood = || {
            (NODE_PICKS / self.calls.at(now).max(NODE_PICKS))
                .log2()
                .ceil()
                .exp2()
        };
        v1::Pace {
            report_ms,
            max_share: if now < self.flood_until { in_flood() } else { 1.0 },
            heartbeat_ms: heartbeat_ms.max(self.interval_ms(&HEARTBEATS)),
            spread_ms: self.interval_ms(&RECONNECTS),
        }
    }

    pub(super) fn permit_pause_ms(&self) -> u32 {
        self.interval_ms(&PERMIT_REQUESTS).max(MIN_PERMIT_PAUSE_MS)
    }

    /// How long streams do not say that the quorum is lost. Otherwise thousands of clients would
    /// change their nodes in each election.
    pub(super) fn quorum_grace(&self) -> Duration {
        (Duration::from_millis(self.interval_ms(&RECONNECTS).into()) * 10).min(MAX_QUORUM_GRACE)
    }

    /// 0 for a small fleet.
    fn interval_ms(&self, budget: &Budget) -> u32 {
        if self.clients <= SMALL_FLEET {
            return 0;
        }
        (self.clients * 1000 / budget.per_second).min(budget.max_ms) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regular_reports_slow_down_with_clients_and_with_load() {
        let now = Instant::now();
        let report_ms = |clients, latency_ms| {
            let pace = Pace {
                clients,
                latency: Duration::from_millis(latency_ms),
                ..Pace::new(now)
            };
            pace.message(0, now).report_ms
        };
        assert_eq!(
            [3, 300, 30_000].map(|clients| report_ms(clients, 5)),
            [0, 6000, 20_000]
        );
        assert_eq!(
            [400, 9000].map(|latency| report_ms(300, latency)),
            [12_000, 24_000]
        );
    }
}
