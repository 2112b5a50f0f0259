//! Makes clients send fewer messages as their number and the load of this node grow.
//!
//! The node has a [`Budget`] for each kind of message, and divides it among its clients. The
//! resulting intervals are the *pace*, which each response carries: see "The pace" in
//! docs/internals/load.md. A *regular report* has the summed outcomes of a client's calls. Outcomes
//! that can open a circuit are reported at once, whatever the pace.
//!
//! This module also chooses how long the node [delays](crate::group) a report.

use std::time::Duration;

use tokio::time::Instant;

use brama_core::ClusterTime;
use brama_core::command::ReportBatch;
use brama_proto::v1;

use crate::SMALL_FLEET;
use crate::clients::ClientCounts;
use crate::group::MAX_QUIET_DELAY;
use crate::sampling::{self, BUSY_SAMPLES, QUIET_SAMPLES, Rate};

/// A limit for one kind of load, which a node keeps by asking its clients for longer intervals.
struct Budget {
    /// The messages or circuits a second that a node wants to handle.
    per_second: usize,
    /// The longest interval that a node asks for, in milliseconds. Once the interval is that long,
    /// the load grows in proportion to the clients.
    max_ms: usize,
}

/// The budget for regular reports.
const REGULAR_REPORTS: Budget = Budget {
    per_second: 25,
    max_ms: 20_000,
};
/// The budget for the regular reports of clients with a stream, while the node has circuits with
/// reduced sampling. It can be lower, because the clients of a circuit with reduced sampling report
/// each failure at once anyway.
const REDUCED_REPORTS: Budget = Budget {
    per_second: 12,
    ..REGULAR_REPORTS
};
/// The circuits per second that the regular reports of one process should have. A process that uses
/// more circuits reports less often, so that its cost follows its calls and not its circuits.
const REPORTED_CIRCUITS: u32 = 200;
/// The longest interval of regular reports that [`REPORTED_CIRCUITS`] causes.
pub(crate) const MAX_CIRCUITS_INTERVAL: Duration = Duration::from_secs(5);
/// The budget for the heartbeats of streams.
const HEARTBEATS: Budget = Budget {
    per_second: 100,
    max_ms: 5000,
};
/// The budget for reconnections of streams.
const RECONNECTS: Budget = Budget {
    per_second: 1000,
    max_ms: 1600,
};
/// The budget for requests for permits.
const PERMIT_REQUESTS: Budget = Budget {
    per_second: 200,
    max_ms: 5000,
};
/// The budget for the circuits that clients name in new streams. To watch one more circuit, a
/// client must replace its stream, and name all its circuits again. So the pace tells it to keep
/// each stream for a while (`keep_ms`). Even with the longest interval, a client obeys the opening
/// of a new circuit within 5 s.
const REPLACED_CIRCUITS: Budget = Budget {
    per_second: 2000,
    max_ms: 3500,
};
/// If the streams have at most this many circuits on average, replacing them is cheap, and
/// [`REPLACED_CIRCUITS`] does not apply.
const FEW_CIRCUITS: usize = 16;
/// The shortest pause of a client that got no permit, in milliseconds.
const MIN_PERMIT_PAUSE_MS: u32 = 20;
/// A node with up to this many clients has no [grace time](Pace::quorum_grace).
const CLIENTS_WITHOUT_GRACE: usize = 100;
/// The grace time for each further client.
const GRACE_PER_CLIENT: Duration = Duration::from_millis(10);
/// The longest grace time. It is longer than the cluster needs to elect a new leading node.
const MAX_QUORUM_GRACE: Duration = Duration::from_secs(5);
/// For heartbeats and reconnections, this many streams count as at least one client. So one client
/// with very many streams slows the pace too.
const STREAMS_OF_CLIENT: usize = 8;
/// How long a client without a stream still counts after its next regular report was due.
const SYNCING_TIME: Duration = Duration::from_secs(5);
/// A node begins to delay reports when it gets this many a second.
const MIN_DELAYED_RATE: f64 = 40.0;
/// The delay of a report is `DELAY_STEP * (reports per second + clients)`, up to [`MAX_DELAY`].
const DELAY_STEP: Duration = Duration::from_micros(200);
/// The longest delay of a report that is not quiet.
pub(crate) const MAX_DELAY: Duration = Duration::from_millis(100);
/// If the cluster needs longer than this to answer a report, the interval of regular reports grows
/// in proportion. At 400 ms, it is twice as long.
const SLOW_REPORT: Duration = Duration::from_millis(200);
/// The largest factor by which slow reports lengthen the interval of regular reports.
const MAX_SLOWDOWN: f64 = 4.0;
/// How long `max_share` applies after a flood of samples.
const FLOOD_TIME: Duration = Duration::from_secs(4);

/// The clients and the load of this node.
#[derive(Debug)]
pub(crate) struct Pace {
    pub(crate) counts: ClientCounts,
    /// The `max_share` during a flood of samples.
    pub(crate) flood_share: f64,
    /// Whether any circuit has [reduced sampling](crate::reduced_sampling) and is not adaptive.
    pub(crate) has_reduced_sampling: bool,
    /// The [spread of the cluster](crate::spread::of_cluster).
    pub(crate) spread: f64,
    /// How many reports a second arrive that the node may delay, as a moving average.
    reports: Rate,
    /// How many of these reports a second have samples, as a moving average.
    samples: Rate,
    /// Until when `flood_share` applies.
    flood_until: Instant,
    /// How long the cluster needs to answer a report, as an exponential moving average.
    latency: Duration,
}

impl Pace {
    pub(crate) fn new(now: Instant) -> Self {
        let rate = Rate::new(Duration::from_millis(200), now);
        Self {
            counts: ClientCounts::default(),
            flood_share: 1.0,
            has_reduced_sampling: false,
            spread: 1.0,
            reports: rate,
            samples: rate,
            flood_until: now,
            latency: Duration::ZERO,
        }
    }

    /// Counts a report that the node may delay, and returns its delay. `is_quiet` says that the
    /// report is quiet. `is_reduced` says that it is quiet, and that all its circuits have reduced
    /// sampling.
    pub(crate) fn count_report(
        &mut self,
        batch: &ReportBatch,
        is_quiet: bool,
        is_reduced: bool,
        now: Instant,
    ) -> Duration {
        self.reports.add(1.0, now);
        let has_samples = batch.items.iter().any(sampling::has_samples);
        if has_samples {
            self.samples.add(1.0, now);
            // The sum is the node's budget of samples a second for all circuits. More is a flood.
            if self.samples.at(now) * self.spread > BUSY_SAMPLES + QUIET_SAMPLES {
                self.flood_until = now + FLOOD_TIME;
            }
        }
        if is_reduced || (is_quiet && self.has_reduced_sampling && !has_samples) {
            // These reports are so rare that the formula below would give them no delay. Each would
            // then need a log entry of its own.
            return MAX_QUIET_DELAY;
        }
        match self.reports.at(now) * self.spread {
            rate if rate < MIN_DELAYED_RATE => Duration::ZERO,
            rate => DELAY_STEP
                .mul_f64(rate + self.reporters() as f64 * self.spread)
                .min(MAX_DELAY),
        }
    }

    /// Shortens a long delay, so that it ends at a multiple of [`MAX_DELAY`] in the cluster's time.
    /// The nodes of a large cluster then propose their groups at the same moments, and the groups
    /// share log entries. Each entry costs every node a message and a write to its disk.
    /// `None`: the delay is short, or the cluster small.
    pub(crate) fn aligned(&self, delay: Duration, now: impl FnOnce() -> ClusterTime) -> Option<Duration> {
        if self.spread == 1.0 || delay < MAX_DELAY {
            return None;
        }
        let ends_at = u128::from(now().as_micros()) + delay.as_micros();
        Some(delay - Duration::from_micros((ends_at % MAX_DELAY.as_micros()) as u64))
    }

    /// Counts how long the cluster took to answer a report.
    pub(crate) fn count_latency(&mut self, took: Duration) {
        // `latency += (took - latency) / 64`, so that one slow report changes little.
        self.latency = (self.latency * 63 + took) / 64;
    }

    /// Whether reports arrive, and their latency is above `MAX_SLOWDOWN * SLOW_REPORT`.
    pub(crate) fn is_slow(&self, now: Instant) -> bool {
        self.latency > SLOW_REPORT.mul_f64(MAX_SLOWDOWN) && self.reports.at(now) >= 1.0
    }

    /// The pace of a stream. `heartbeat_ms`: the shortest interval of heartbeats that its client
    /// wants.
    pub(crate) fn of_stream(&self, heartbeat_ms: u32, now: Instant) -> v1::Pace {
        let mut pace = self.message(now);
        pace.heartbeat_ms = pace.heartbeat_ms.max(heartbeat_ms);
        if self.has_reduced_sampling {
            pace.report_ms = self.report_ms(&REDUCED_REPORTS);
        }
        let ClientCounts { streams, watched, .. } = self.counts;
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
            // Clients spread their reconnections over this time.
            spread_ms: RECONNECTS.interval_ms(self.watchers()),
            keep_ms: 0,
        }
    }

    /// How long a client waits after it got no permit, in milliseconds.
    pub(crate) fn permit_pause_ms(&self) -> u32 {
        PERMIT_REQUESTS
            .interval_ms(self.reporters())
            .max(MIN_PERMIT_PAUSE_MS)
    }

    /// The grace time: how long the node waits before it tells its streams of a lost quorum. The
    /// quorum is lost for a moment in each election, and whenever a busy node is a little late.
    /// Without the wait, thousands of clients would move to other nodes each time.
    pub(crate) fn quorum_grace(&self) -> Duration {
        let counts = self.watchers().saturating_sub(CLIENTS_WITHOUT_GRACE);
        (GRACE_PER_CLIENT * counts as u32).min(MAX_QUORUM_GRACE)
    }

    /// How long a client without a stream counts after a report.
    pub(crate) fn syncing_time(&self) -> Duration {
        SYNCING_TIME + Duration::from_millis(self.report_ms(&REGULAR_REPORTS).into())
    }

    /// The interval of regular reports, in milliseconds. 0: the client chooses it.
    fn report_ms(&self, budget: &Budget) -> u32 {
        // An overloaded node asks for fewer reports, except from a small fleet.
        let slowdown = self.latency.div_duration_f64(SLOW_REPORT).min(MAX_SLOWDOWN);
        match budget.interval_ms(self.reporters()) {
            ms if slowdown > 1.0 && ms > 0 => (f64::from(ms.max(1000)) * slowdown) as u32,
            ms => ms,
        }
    }

    /// The number of all clients, with or without a stream. Each sends reports and asks for
    /// permits.
    fn reporters(&self) -> usize {
        self.counts.watching + self.counts.syncing
    }

    /// The number of clients that get heartbeats.
    fn watchers(&self) -> usize {
        self.counts.watching.max(self.counts.streams / STREAMS_OF_CLIENT)
    }
}

/// The interval of regular reports for a process that uses so many circuits, in milliseconds. 0: it
/// needs no longer interval than other processes. Whole seconds keep the pace stable.
pub(crate) fn report_ms_for(circuits: usize) -> u32 {
    match (circuits as u64).div_ceil(REPORTED_CIRCUITS.into()) {
        0 | 1 => 0,
        seconds => 1000 * seconds.min(MAX_CIRCUITS_INTERVAL.as_secs()) as u32,
    }
}

impl Budget {
    /// The interval that keeps `clients` within the budget, in milliseconds. 0 for a small fleet.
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
    fn only_a_busy_node_delays_the_news_of_a_lost_quorum() {
        let grace_ms = |clients| {
            let mut pace = Pace::new(Instant::now());
            (pace.counts.streams, pace.counts.watching) = (clients, clients);
            pace.quorum_grace().as_millis()
        };
        assert_eq!([0, 100, 200, 5000].map(grace_ms), [0, 0, 1000, 5000]);
    }

    #[test]
    fn only_many_clients_with_many_circuits_keep_their_streams_for_longer() {
        let keep_ms = |(clients, circuits): (usize, usize)| {
            let now = Instant::now();
            let mut pace = Pace::new(now);
            (pace.counts.streams, pace.counts.watching) = (clients, clients);
            pace.counts.watched = clients * circuits;
            pace.of_stream(0, now).keep_ms
        };
        // Each pair has the clients and the circuits of each. The first fleet is small, and the
        // second has few circuits. 20 * 50 circuits at 2,000 a second take 500 ms. The last fleet
        // gets the longest interval.
        let fleets = [(8, 1000), (5000, 16), (20, 50), (83, 200)];
        assert_eq!(fleets.map(keep_ms), [0, 0, 500, 3500]);
    }

    /// A client without a stream learns of changes only from the responses to its reports. So it
    /// must not report less often during reduced sampling.
    #[test]
    fn reduced_sampling_slows_down_only_the_clients_with_a_stream() {
        let now = Instant::now();
        let mut pace = Pace::new(now);
        // 120 clients at 12 reports a second give 10 s, and at 25 a second 4.8 s.
        (pace.counts.watching, pace.has_reduced_sampling) = (120, true);
        assert_eq!(
            (pace.of_stream(0, now).report_ms, pace.message(now).report_ms),
            (10_000, 4800)
        );
    }

    #[test]
    fn only_the_nodes_of_a_large_cluster_end_their_delays_together() {
        let ends_at_ms = |(spread, now_ms, delay_ms): (f64, u64, u64)| {
            let pace = Pace {
                spread,
                ..Pace::new(Instant::now())
            };
            let now = || ClusterTime::from_micros(now_ms * 1000);
            Some(now_ms + pace.aligned(Duration::from_millis(delay_ms), now)?.as_millis() as u64)
        };
        let long = [(4.0, 700, 100), (4.0, 730, 100), (4.0, 799, 100), (4.0, 730, 250)];
        assert_eq!(long.map(ends_at_ms), [800, 800, 800, 900].map(Some));
        let others = [(1.0, 730, 100), (4.0, 730, 40), (4.0, 730, 0)];
        assert_eq!(others.map(ends_at_ms), [None; 3]);
    }

    #[test]
    fn regular_reports_slow_down_with_clients_and_with_load() {
        let now = Instant::now();
        let report_ms = |clients, latency_ms| {
            let pace = Pace {
                counts: ClientCounts {
                    streams: clients,
                    watching: clients,
                    ..ClientCounts::default()
                },
                latency: Duration::from_millis(latency_ms),
                ..Pace::new(now)
            };
            pace.message(now).report_ms
        };
        // A small fleet gets no interval, 300 / 25 is 12 s, and 20 s is the longest interval.
        assert_eq!(
            [3, 300, 30_000].map(|clients| report_ms(clients, 5)),
            [0, 12_000, 20_000]
        );
        // A latency of 400 ms doubles the 12 s. The interval grows at most fourfold.
        assert_eq!(
            [400, 9000].map(|latency| report_ms(300, latency)),
            [24_000, 48_000]
        );
    }
}
