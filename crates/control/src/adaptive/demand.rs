//! Knows what the clients ask for, and divides a rate among them by max-min fairness.
//!
//! All clients get the same limit. Those that want less leave the rest to the others, and wanting
//! more than the limit changes nothing.

use std::collections::BTreeMap;

use brama_core::observation::{AdaptiveCalls, ReportedCalls};
use brama_core::shedding::RunningLimit;

use super::seconds;
use super::traffic::Traffic;
use crate::judge::Judge;

/// The demand of a client is that of about this time, and of at least these calls.
const DEMAND_TIME: f64 = 1.0;
const DEMAND_CALLS: f64 = 8.0;
/// Clients whose demands differ by less than this factor form one group.
const GROUP: f64 = 1.5;
/// A client's tokens act too late below this rate. A share then sets the rate of the fleet, and the
/// tokens only hold a client that retries to this multiple of its part.
const MIN_TOKEN_RATE: f64 = 0.5;
const SPARE_TOKENS: f64 = 2.0;
/// The share of a trickle is meant for the clients with up to this multiple of the median demand.
const TYPICAL: f64 = 4.0;
/// The share during a pause. With 0 there would be no limit, and each client would get a new token.
const LEAST_SHARE: f64 = 1e-9;
/// A client has at most one place and this multiple of what the busiest one needs.
const SPARE_PLACES: f64 = 1.2;
/// The rates of the clients are their whole demand if at most this part of them has none yet.
const FEW_UNKNOWN: f64 = 0.125;
/// A client with fewer calls has no reliable gap between them.
const FEW_CALLS: f64 = 3.0;
/// The time after which a call gives its place back, while no client has stated a timeout.
const LONGEST_CALL: f64 = 30.0;

/// What one client asks of the dependency.
#[derive(Debug, Default)]
pub(crate) struct ClientLoad {
    /// Its recent calls, the rejected ones too, and their time.
    calls: f64,
    time: f64,
    running: u32,
    pub(super) timeout_ms: u64,
    /// The time of its last success. 0: it states none.
    pub(super) latency: f64,
}

impl ClientLoad {
    /// `gap`: the time since its last report. `None`: this is its first.
    pub(crate) fn count(&mut self, calls: &ReportedCalls, more: &AdaptiveCalls, gap: Option<f64>) {
        let load = more.load.unwrap_or_default();
        let begun = f64::from(load.running) - f64::from(self.running);
        (self.running, self.timeout_ms) = (load.running, load.timeout_ms);
        self.latency = load.success_us as f64 / 1e6;
        let Some(gap) = gap else { return };
        let all = &calls.summary;
        let added = (all.successes + all.failures + all.ignored + all.rejected) as f64 + begun;
        let expected = gap * self.calls / self.time.max(f64::MIN_POSITIVE);
        let kept = (-(gap / DEMAND_TIME).min(added.max(expected) / DEMAND_CALLS)).exp();
        (self.calls, self.time) = ((kept * self.calls + added).max(0.0), kept * self.time + gap);
    }
}

/// What the clients ask for that are present and not suspended.
pub(super) struct Demand {
    /// Groups of clients, the quietest first: their number, and the rate of each.
    groups: Vec<(f64, f64)>,
    pub(super) clients: f64,
    pub(super) total: f64,
    pub(super) running: f64,
    /// The median of their timeouts.
    pub(super) timeout: Option<f64>,
    /// The option `slow_call_duration`.
    pub(super) slow: Option<f64>,
    counted_share: f64,
    longest_call: f64,
}

impl Demand {
    pub(super) fn of(judge: &Judge, traffic: &Traffic) -> Self {
        let (mut groups, mut timeouts) = (BTreeMap::<i32, (f64, f64)>::new(), Vec::new());
        let (mut clients, mut unknown, mut running) = (0.0, 0.0, 0.0);
        let (usual, counted_share) = (traffic.usual_rate(), traffic.counted_share());
        // One short gap between two calls says little about a client that calls rarely.
        let usual_gap = (judge.table.clients.len() as f64 / usual.max(1.0)).max(DEMAND_TIME);
        for (id, client) in judge.clients().filter(|(_, client)| judge.is_present(client)) {
            let load = &client.load;
            clients += 1.0;
            timeouts.extend((load.timeout_ms > 0).then_some(load.timeout_ms));
            if judge.is_suspended(id) {
                continue;
            }
            if seconds(client.reported_at, judge.now) <= (2.0 * traffic.latency).max(DEMAND_TIME) {
                running += f64::from(load.running);
            }
            unknown += f64::from(load.time == 0.0);
            let least_time = if load.calls < FEW_CALLS {
                usual_gap
            } else {
                DEMAND_TIME / 2.0
            };
            let rate = counted_share * load.calls / load.time.max(least_time);
            if rate > 0.0 {
                let group = groups.entry(rate.log(GROUP).floor() as i32).or_default();
                *group = (group.0 + 1.0, group.1 + rate);
            }
        }
        let known: f64 = groups.values().map(|(_, sum)| sum).sum();
        // Thousands of clients, and short processes, report too seldom for a rate of their own.
        // A client that states no load hides the calls that wait in a queue.
        let is_complete = unknown < FEW_UNKNOWN * clients && known > 0.0 && traffic.latency > 0.0;
        let total = known
            .max(if is_complete { 0.0 } else { usual })
            .max(1.0 / LONGEST_CALL);
        let of_group = |(count, sum): (f64, f64)| (count * total / known, sum / count);
        let mut groups: Vec<_> = groups.into_values().map(of_group).collect();
        if groups.is_empty() {
            groups.push((f64::max(clients, 1.0), total / f64::max(clients, 1.0)));
        }
        timeouts.sort_unstable();
        let of_ms = |ms: u64| ms as f64 / 1000.0;
        let timeout = timeouts
            .get(timeouts.len().saturating_sub(1) / 2)
            .copied()
            .map(of_ms);
        let slow_ms = judge.circuit.policy.slow_call_duration_ms;
        Self {
            groups,
            clients,
            total,
            running,
            timeout,
            slow: (slow_ms > 0).then(|| of_ms(slow_ms)),
            counted_share,
            longest_call: timeout
                .map_or(LONGEST_CALL, |timeout| 2.0 * timeout)
                .max(4.0 * traffic.latency),
        }
    }

    /// The limit at which the fleet runs `total` calls that take `time` each. A client cannot run
    /// less than one call, so a larger fleet is held to `rate` instead.
    pub(super) fn running(&self, total: f64, time: f64, rate: f64) -> RunningLimit {
        let fleet = |places: f64| self.sum(|rate| used_places(rate * time, places));
        // More places than the busiest client needs would only let a burst in.
        let busiest = self.groups.last().map_or(0.0, |(_, rate)| rate * time);
        // Places act sooner than a rate does, so they stay while they are only a little too many.
        let (running, paced) = match fleet(1.0) <= total + total.sqrt() / 2.0 {
            true => (
                solve(
                    fleet,
                    total,
                    1.0,
                    (1.0 + SPARE_PLACES * busiest).min(total).max(1.0),
                ),
                self.unlimited(),
            ),
            false => (1.0, self.pace(rate, |rate| used_places(rate * time, 1.0) / time)),
        };
        RunningLimit {
            running,
            total,
            ..paced
        }
    }

    /// The limit at which the fleet begins `rate` calls that take `time` each.
    pub(super) fn rate(&self, rate: f64, time: f64) -> RunningLimit {
        let paced = self.pace(rate, |rate| rate);
        RunningLimit {
            running: SPARE_TOKENS * (1.0 + paced.rate * time),
            total: rate * time,
            ..paced
        }
    }

    /// The limit at which clients like the median one begin `rate` calls, and none makes more than
    /// its part of `most`.
    pub(super) fn trickle(&self, rate: f64, most: f64, time: f64) -> RunningLimit {
        let clients = self.sum(|_| 1.0);
        let mut below = 0.0;
        let median = self.groups.iter().find(|(count, _)| {
            below += count;
            2.0 * below >= clients
        });
        let level = self.level(most, |rate| rate);
        let typical = median.map_or(level, |(_, rate)| *rate);
        RunningLimit {
            running: SPARE_TOKENS * (1.0 + level * time),
            rate: level / self.counted_share,
            share: (rate / self.sum(|rate| rate.min(TYPICAL * typical))).clamp(LEAST_SHARE, 1.0),
            total: (rate * time).max(1.0),
            ..self.unlimited()
        }
    }

    /// The tokens and the share for a rate. `begun`: the calls of a client by those that it checks.
    fn pace(&self, rate: f64, begun: impl Fn(f64) -> f64) -> RunningLimit {
        let (mut level, mut share) = (self.level(rate, &begun), 1.0);
        if level < MIN_TOKEN_RATE {
            level *= SPARE_TOKENS;
            let fleet = |share: f64| self.sum(|rate| begun(share * rate).min(level));
            share = solve(fleet, rate, (rate / self.total).min(1.0) / 2.0, 1.0);
        }
        RunningLimit {
            rate: level / self.counted_share,
            share,
            ..self.unlimited()
        }
    }

    /// The most calls of one client at which the fleet makes `total`.
    fn level(&self, total: f64, begun: impl Fn(f64) -> f64) -> f64 {
        let fleet = |level: f64| self.sum(|rate| begun(rate).min(level));
        solve(fleet, total, total / self.sum(|_| 1.0), total)
    }

    fn unlimited(&self) -> RunningLimit {
        RunningLimit {
            share: 1.0,
            max_call_ms: (1000.0 * self.longest_call.max(DEMAND_TIME)) as u64,
            ..RunningLimit::default()
        }
    }

    fn sum(&self, of_client: impl Fn(f64) -> f64) -> f64 {
        self.groups
            .iter()
            .map(|(count, rate)| count * of_client(*rate))
            .sum()
    }
}

/// The mean running calls of a client with these places that would run `wanted` without a limit.
/// This is Erlang's loss formula within a few percent, also for a fraction of a place.
fn used_places(wanted: f64, places: f64) -> f64 {
    let (least, sharpness) = (wanted.min(places), places.sqrt());
    least / (1.0 + (least / wanted.max(places)).powf(sharpness)).powf(1.0 / sharpness)
}

/// The value between two positive bounds at which a rising function reaches `target`.
fn solve(function: impl Fn(f64) -> f64, target: f64, mut low: f64, mut high: f64) -> f64 {
    // This leaves an error of a thousandth if the bounds differ by a factor of 100.
    for _ in 0..12 {
        let middle = (low * high).sqrt();
        *(if function(middle) < target {
            &mut low
        } else {
            &mut high
        }) = middle;
    }
    high.max(low)
}
