//! Slows clients down as their number and the load of this node grow.

use std::time::Duration;

use tokio::time::Instant;

use brama_core::command::ReportBatch;
use brama_proto::v1;

use crate::SMALL_FLEET;
use crate::clients::Crowd;
use crate::group::MAX_QUIET_DELAY;
use crate::sampling::{self, BUSY_PICKS, QUIET_PICKS, Rate};

/// What a node wants to handle in a second, and the longest interval that it asks for to stay
/// within that. With more clients, the cost grows in proportion to them.
struct Budget {
    per_second: usize,
    max_ms: usize,
}

const REGULAR_REPORTS: Budget = Budget {
    per_second: 25,
    max_ms: 20_000,
};
/// Of clients with a stream, while the node has calm circuits. A failure then waits for no report.
const CALM_REPORTS: Budget = Budget {
    per_second: 12,
    ..REGULAR_REPORTS
};
const HEARTBEATS: Budget = Budget {
    per_second: 100,
    max_ms: 5000,
};
const RECONNECTS: Budget = Budget {
    per_second: 1000,
    max_ms: 1600,
};
const PERMIT_REQUESTS: Budget = Budget {
    per_second: 200,
    max_ms: 5000,
};
/// A client adds circuits by replacing its stream, and names all of them again. This budget counts
/// those circuits. With its longest time, a client still obeys an opening within 5 s.
const REPLACED_CIRCUITS: Budget = Budget {
    per_second: 2000,
    max_ms: 3500,
};
/// Streams with up to this many circuits on average are cheap to replace.
const FEW_CIRCUITS: usize = 16;
const MIN_PERMIT_PAUSE_MS: u32 = 20;
/// So many clients learn at once that their node has no quorum.
const CLIENTS_WITHOUT_GRACE: usize = 100;
/// Each further client delays that by this time, up to a time that is longer than an election.
const GRACE_PER_CLIENT: Duration = Duration::from_millis(10);
const MAX_QUORUM_GRACE: Duration = Duration::from_secs(5);
/// For heartbeats and reconnections, so many streams count as at least one client.
const STREAMS_OF_CLIENT: usize = 8;
/// A client without a stream counts for this long after its next regular report was due.
const SYNCING_TIME: Duration = Duration::from_secs(5);
/// With fewer reports a second, each is proposed at once.
const MIN_DELAYED_RATE: f64 = 40.0;
/// A report is delayed this long for each client and each report a second, up to [`MAX_DELAY`].
const DELAY_STEP: Duration = Duration::from_micros(200);
pub(crate) const MAX_DELAY: Duration = Duration::from_millis(100);
/// If reports take longer, the interval of regular ones grows in proportion.
const SLOW_REPORT: Duration = Duration::from_millis(200);
const MAX_SLOWDOWN: f64 = 4.0;
/// After a flood of picks, `max_share` applies for this long.
const FLOOD_TIME: Duration = Duration::from_secs(4);

/// The clients and the load of this node.
#[derive(Debug)]
pub(crate) struct Pace {
    pub(crate) crowd: Crowd,
    /// The `max_share` during a flood of picks.
    pub(crate) flood_share: f64,
    /// Whether any circuit is [calm](crate::calm).
    pub(crate) has_calm: bool,
    /// The reports that can wait, and those of them with picked calls.
    reports: Rate,
    picks: Rate,
    flood_until: Instant,
    /// A moving average of the time that reports take.
    latency: Duration,
}

impl Pace {
    pub(crate) fn new(now: Instant) -> Self {
        let rate = Rate::new(Duration::from_millis(200), now);
        Self {
            crowd: Crowd::default(),
            flood_share: 1.0,
            has_calm: false,
            reports: rate,
            picks: rate,
            flood_until: now,
            latency: Duration::ZERO,
        }
    }

    /// Counts a report that can wait, and returns for how long. `is_quiet`: nothing waits for it.
    pub(crate) fn count_report(&mut self, batch: &ReportBatch, is_quiet: bool, now: Instant) -> Duration {
        self.reports.add(1.0, now);
        if batch.items.iter().any(sampling::has_picks) {
            self.picks.add(1.0, now);
            if self.picks.at(now) > BUSY_PICKS + QUIET_PICKS {
                self.flood_until = now + FLOOD_TIME;
            }
        } else if is_quiet && self.has_calm {
            // Without picks, these are too few for a delay below, and each would need a log entry.
            return MAX_QUIET_DELAY;
        }
        match self.reports.at(now) {
            rate if rate < MIN_DELAYED_RATE => Duration::ZERO,
            rate => DELAY_STEP.mul_f64(rate + self.reporters() as f64).min(MAX_DELAY),
        }
    }

    pub(crate) fn count_latency(&mut self, took: Duration) {
        self.latency = (self.latency * 63 + took) / 64;
    }

    /// Whether reports arrive, and take long.
    pub(crate) fn is_slow(&self, now: Instant) -> bool {
        self.latency > SLOW_REPORT.mul_f64(MAX_SLOWDOWN) && self.reports.at(now) >= 1.0
    }

    /// The pace of a stream. `heartbeat_ms`: what its client wants.
    pub(crate) fn of_stream(&self, heartbeat_ms: u32, now: Instant) -> v1::Pace {
        let mut pace = self.message(now);
        pace.heartbeat_ms = pace.heartbeat_ms.max(heartbeat_ms);
        if self.has_calm {
            pace.report_ms = self.report_ms(&CALM_REPORTS);
        }
        let Crowd { streams, watched, .. } = self.crowd;
        if self.watchers() > SMALL_FLEET && watched > streams * FEW_CIRCUITS {
            pace.keep_ms = REPLACED_CIRCUITS.interval_ms(watched);
        }
        pace
    }

    /// The pace in the response to a `Sync`.
    pub(crate) fn message(&self, now: Instant) -> v1::Pace {
        v1::Pace {
            report_ms: self.report_ms(&REGULAR_REPORTS),
            max_share: if now < self.flood_until {
                self.flood_share
            } else {
                1.0
            },
            heartbeat_ms: HEARTBEATS.interval_ms(self.watchers()),
            spread_ms: RECONNECTS.interval_ms(self.watchers()),
            keep_ms: 0,
        }
    }

    pub(crate) fn permit_pause_ms(&self) -> u32 {
        PERMIT_REQUESTS
            .interval_ms(self.reporters())
            .max(MIN_PERMIT_PAUSE_MS)
    }

    /// How long streams do not say that the quorum is lost. Otherwise thousands of clients would
    /// change their nodes in each election, and whenever a crowded node is a little late.
    pub(crate) fn quorum_grace(&self) -> Duration {
        let crowd = self.watchers().saturating_sub(CLIENTS_WITHOUT_GRACE);
        (GRACE_PER_CLIENT * crowd as u32).min(MAX_QUORUM_GRACE)
    }

    /// How long a client without a stream counts after a report.
    pub(crate) fn syncing_time(&self) -> Duration {
        SYNCING_TIME + Duration::from_millis(self.report_ms(&REGULAR_REPORTS).into())
    }

    fn report_ms(&self, budget: &Budget) -> u32 {
        let slowdown = self.latency.div_duration_f64(SLOW_REPORT).min(MAX_SLOWDOWN);
        match budget.interval_ms(self.reporters()) {
            ms if slowdown > 1.0 && ms > 0 => (f64::from(ms.max(1000)) * slowdown) as u32,
            ms => ms,
        }
    }

    /// The clients that send reports and ask for permits.
    fn reporters(&self) -> usize {
        self.crowd.watching + self.crowd.syncing
    }

    /// The clients that get heartbeats.
    fn watchers(&self) -> usize {
        self.crowd.watching.max(self.crowd.streams / STREAMS_OF_CLIENT)
    }
}

impl Budget {
    /// 0 for a small fleet.
    fn interval_ms(&self, clients: usize) -> u32 {
        if clients <= SMALL_FLEET {
            return 0;
        }
        (clients * 1000 / self.per_second).min(self.max_ms) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_crowded_node_delays_the_news_of_a_lost_quorum() {
        let grace_ms = |clients| {
            let mut pace = Pace::new(Instant::now());
            (pace.crowd.streams, pace.crowd.watching) = (clients, clients);
            pace.quorum_grace().as_millis()
        };
        assert_eq!([0, 100, 200, 5000].map(grace_ms), [0, 0, 1000, 5000]);
    }

    #[test]
    fn only_many_clients_with_many_circuits_keep_their_streams_for_longer() {
        let keep_ms = |(clients, circuits): (usize, usize)| {
            let now = Instant::now();
            let mut pace = Pace::new(now);
            (pace.crowd.streams, pace.crowd.watching) = (clients, clients);
            pace.crowd.watched = clients * circuits;
            pace.of_stream(0, now).keep_ms
        };
        let fleets = [(8, 1000), (5000, 16), (20, 50), (83, 200)];
        assert_eq!(fleets.map(keep_ms), [0, 0, 500, 3500]);
    }

    /// The reports of a client without a stream also fetch its views.
    #[test]
    fn a_calm_slows_down_only_the_clients_with_a_stream() {
        let now = Instant::now();
        let mut pace = Pace::new(now);
        (pace.crowd.watching, pace.has_calm) = (120, true);
        assert_eq!(
            (pace.of_stream(0, now).report_ms, pace.message(now).report_ms),
            (10_000, 4800)
        );
    }

    #[test]
    fn regular_reports_slow_down_with_clients_and_with_load() {
        let now = Instant::now();
        let report_ms = |clients, latency_ms| {
            let pace = Pace {
                crowd: Crowd {
                    streams: clients,
                    watching: clients,
                    ..Crowd::default()
                },
                latency: Duration::from_millis(latency_ms),
                ..Pace::new(now)
            };
            pace.message(now).report_ms
        };
        assert_eq!(
            [3, 300, 30_000].map(|clients| report_ms(clients, 5)),
            [0, 12_000, 20_000]
        );
        assert_eq!(
            [400, 9000].map(|latency| report_ms(300, latency)),
            [24_000, 48_000]
        );
    }
}
