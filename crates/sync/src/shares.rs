//! Measures the calls of each circuit, and chooses which share of them its clients sample.
//!
//! Too many [samples](crate::sampling) overload the node, and too few delay an opening. So a node
//! wants `16 + clients / 24` samples per second of each circuit, and at most 32. The *share* is the
//! probability of sampling a call that gives this number. A syncing client always samples. A client
//! with a stream samples if the circuit is adaptive, or has more than [`SMALL_FLEET`] clients.
//!
//! A node also has a budget of samples for all circuits together. A *quiet* circuit has no more
//! calls than it wants samples, and a *busy* one has more. The two kinds have separate budgets, so
//! a busy circuit never lowers the share of a quiet one.
//!
//! In a cluster of more than three nodes, a node multiplies the calls and the clients of a circuit
//! by its [spread](crate::spread). In a *flood*, a circuit suddenly gets far more samples than it
//! wants, and [`Shares::count`] lowers its share without waiting for the tick.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use brama_core::CircuitName;
use brama_core::command::ReportItem;
use brama_core::report::Totals;
use brama_proto::view::{Sampling, wanted_samples};

use crate::call_rate::{CallRate, MEMORY};
use crate::clients::ClientId;
use crate::pace::MAX_CIRCUITS_INTERVAL;
use crate::sampling::{self, BUSY_SAMPLES, MIN_SAMPLES, QUIET_SAMPLES, Rate};
use crate::spread::Spread;
use crate::{SAVING_STREAMS, SMALL_FLEET, TICK};

/// A circuit with fewer calls a second is removed from [`Shares`], unless it has syncing clients.
const MIN_RATE: f64 = 0.01;
/// A circuit with fewer calls a second has so few samples that reducing them is not worth it.
const IN_USE_RATE: f64 = 1.0;
/// A correction in calls a second, which makes the share of a circuit with many streams slightly
/// higher: `share = wanted samples / (average calls - RATE_MARGIN)`.
///
/// Such a circuit uses a [long average](crate::call_rate) of its calls, which is steadier than the
/// short average of other circuits. Without the correction, a circuit with few calls would get up
/// to a tenth fewer samples with the long average. Its outages would then be found later.
const RATE_MARGIN: f64 = 0.5;
/// A circuit with at least this many samples a second finds an outage even if it loses some of
/// them.
const SPARE_SAMPLES: f64 = 6.0;
/// The node checks a circuit for a flood once it has got this many reports with samples since the
/// last tick.
const FLOOD_REPORTS: u32 = 32;

/// The shares of all circuits with recent samples. Only registered circuits are added, so the
/// cluster's limit on circuits also limits this table.
#[derive(Debug)]
pub(crate) struct Shares {
    circuits: HashMap<CircuitName, Load>,
    /// The most samples a second that one busy circuit gets from the budget.
    busy_limit: f64,
    /// The most samples per second that one quiet and one busy circuit would get if none rested.
    limits_without_rest: [f64; 2],
    /// A cap on the shares of all circuits, which applies while the whole node gets too many
    /// samples. It is below 1 only with very many circuits.
    pub(crate) flood_share: f64,
    /// The [spread of the cluster](crate::spread::of_cluster).
    pub(crate) spread: f64,
}

/// What clients report of one circuit to this node.
#[derive(Debug)]
struct Load {
    /// The calls a second, as a short moving average (`recent`) and as a long one.
    calls: CallRate,
    /// How many items with samples arrive in a second.
    samples: Rate,
    /// This node's part of the calls. Only a cluster of more than three nodes measures it.
    spread: Spread,
    /// When the first report came.
    since: Instant,
    reported_at: Instant,
    /// Whether the circuit had more calls than it wants samples at the last tick.
    is_busy: bool,
    /// The current share.
    sampling: Sampling,
    /// The number of streams that watched the circuit at its last report.
    streams: usize,
    /// The syncing clients, with the time of their last report. The list has at most `SMALL_FLEET +
    /// 1` clients, which is enough to recognize a large fleet.
    syncing: Vec<(ClientId, Instant)>,
    /// The calls since the last tick.
    calls_in_tick: f64,
    /// The items with samples since the last tick.
    samples_in_tick: u32,
}

/// One item of a report.
pub(crate) struct Reported {
    /// The number of calls that the item stands for. At a share of 0.01, one sample stands for 100
    /// calls.
    pub(crate) calls: f64,
    pub(crate) has_samples: bool,
    /// Whether the circuit rests, so that the item has all calls since its client's last report.
    pub(crate) is_resting: bool,
    /// The number of streams that watch the item's circuit.
    pub(crate) streams: usize,
    /// The client of the report, if it reports regularly and does not watch the circuit.
    pub(crate) syncing: Option<ClientId>,
}

impl Load {
    /// The samples a second that the circuit wants. `syncing` is the number of all syncing clients
    /// of this node. It replaces the circuit's own count if the circuit's list of them is full.
    fn wanted_samples(&self, syncing: usize, spread: f64) -> f64 {
        let known = self.syncing.len();
        let clients = self.streams + if known > SMALL_FLEET { syncing } else { known };
        wanted_samples((clients as f64 * spread) as usize)
    }

    /// Notes the report of a syncing client. Returns whether the list of these clients has grown.
    fn on_client(&mut self, client: ClientId, now: Instant) -> bool {
        if let Some((_, at)) = self.syncing.iter_mut().find(|(known, _)| *known == client) {
            *at = now;
        } else if self.syncing.len() <= SMALL_FLEET {
            self.syncing.push((client, now));
            return true;
        } else if let Some(oldest) = self.syncing.iter_mut().min_by_key(|(_, at)| *at) {
            *oldest = (client, now);
        }
        false
    }
}

impl Shares {
    pub(crate) fn new() -> Self {
        Self {
            circuits: HashMap::new(),
            busy_limit: BUSY_SAMPLES,
            limits_without_rest: [QUIET_SAMPLES, BUSY_SAMPLES],
            flood_share: 1.0,
            spread: 1.0,
        }
    }

    pub(crate) fn has(&self, name: &CircuitName) -> bool {
        self.circuits.contains_key(name)
    }

    pub(crate) fn sampling(&self, name: &CircuitName) -> Sampling {
        self.circuits
            .get(name)
            .map_or(Sampling::ALL, |load| load.sampling)
    }

    /// Whether a circuit gets at least [`SPARE_SAMPLES`] items with samples a second.
    pub(crate) fn has_spare_samples(&self, name: &CircuitName, now: Instant) -> bool {
        (self.circuits.get(name))
            .is_some_and(|load| load.samples.at(now) * load.spread.at(self.spread, now) >= SPARE_SAMPLES)
    }

    /// Whether so many circuits share this one's budget that each would get at most `factor` times
    /// [`MIN_SAMPLES`].
    pub(crate) fn is_crowded(&self, name: &CircuitName, factor: f64) -> bool {
        (self.circuits.get(name))
            .is_some_and(|load| self.limits_without_rest[usize::from(load.is_busy)] <= factor * MIN_SAMPLES)
    }

    /// The calls a second of a circuit.
    pub(crate) fn calls(&self, name: &CircuitName, now: Instant) -> f64 {
        (self.circuits.get(name)).map_or(0.0, |load| load.calls.recent.at(now))
    }

    /// The circuits that have been measured for as long as the short average looks back, and have
    /// at least [`IN_USE_RATE`] calls a second.
    pub(crate) fn in_use(&self, now: Instant) -> impl Iterator<Item = &CircuitName> {
        let is_in_use =
            move |load: &Load| load.since + MEMORY <= now && load.calls.recent.at(now) >= IN_USE_RATE;
        let used = self.circuits.iter().filter(move |(_, load)| is_in_use(load));
        used.map(|(name, _)| name)
    }

    /// The calls that the client of an item wanted to make, including the rejected ones.
    ///
    /// Usually the node estimates the calls from the samples. That gives too few while a circuit
    /// rejects calls, or while it has [reduced sampling](crate::reduced_sampling). The node then
    /// counts this number instead, so that the share is right when normal sampling resumes.
    pub(crate) fn wanted_calls(&self, item: &ReportItem, now: Instant) -> f64 {
        let rate = self.calls(&item.name, now);
        // One item can sum up the calls of a long time. The bound keeps it from distorting the
        // calls a second.
        (item.summary.calls().saturating_add(item.summary.rejected) as f64).min(2.0 * rate + 100.0)
    }

    /// The syncing clients of this circuit. If there are many, it returns only `SMALL_FLEET + 1`.
    pub(crate) fn syncing(&self, name: &CircuitName) -> impl Iterator<Item = ClientId> {
        let load = self.circuits.get(name).into_iter();
        load.flat_map(|load| &load.syncing).map(|(client, _)| *client)
    }

    /// Counts an item for the spread of its circuit. `totals` reads the replicated totals.
    pub(crate) fn count_spread(
        &mut self,
        item: &ReportItem,
        totals: impl FnOnce() -> Option<Totals>,
        now: Instant,
    ) {
        if self.spread > 1.0
            && let Some(load) = self.circuits.get_mut(&item.name)
            && let Some(totals) = totals()
        {
            load.spread.count(&item.summary, totals, now);
        }
    }

    /// Counts an item of a registered circuit. Returns whether its share or its clients changed.
    pub(crate) fn count(&mut self, name: &CircuitName, item: &Reported, now: Instant) -> bool {
        let load = self.circuits.entry(name.clone()).or_insert_with(|| Load {
            calls: CallRate::new(now),
            samples: Rate::new(MEMORY, now),
            spread: Spread::new(now),
            since: now,
            reported_at: now,
            is_busy: false,
            sampling: Sampling::ALL,
            streams: 0,
            syncing: Vec::new(),
            calls_in_tick: 0.0,
            samples_in_tick: 0,
        });
        load.streams = item.streams;
        let gap = now.saturating_duration_since(std::mem::replace(&mut load.reported_at, now));
        if item.is_resting {
            // Reports come less often than the moving average needs. So average the calls over the
            // longest interval of reports instead.
            let time = MAX_CIRCUITS_INTERVAL.max(gap).as_secs_f64();
            load.calls.recent.hold(now);
            let earlier = load.calls.recent.at(now) * (time - gap.as_secs_f64());
            load.calls.recent.set((earlier + item.calls) / time, now);
            return false;
        }
        load.calls.recent.add(item.calls, now);
        load.samples.add(item.has_samples.into(), now);
        load.calls_in_tick += item.calls;
        load.samples_in_tick += u32::from(item.has_samples);
        let has_new_client = item.syncing.is_some_and(|client| load.on_client(client, now));
        if load.samples_in_tick < FLOOD_REPORTS {
            return has_new_client;
        }
        // Look for a flood by the calls of this tick alone. When a fleet begins to call, the moving
        // average needs seconds to reach the new rate.
        let calls = load.calls_in_tick / TICK.as_secs_f64();
        let spread = load.spread.at(self.spread, now);
        let samples = load.wanted_samples(0, spread).min(self.busy_limit);
        let is_flood = calls * spread * load.sampling.share > 4.0 * samples;
        if is_flood {
            load.calls.recent.raise_to(calls, now);
        }
        (is_flood && load.sampling.update(load.calls.recent.at(now) * spread, samples)) || has_new_client
    }

    /// Adapts the shares to the calls a second. Returns the circuits whose shares or clients have
    /// changed.
    ///
    /// - `syncing` is the number of all syncing clients of this node.
    /// - `keep` is how long a syncing client still counts after its last report.
    /// - `is_stalled` says that the cluster answers slowly or not at all. Clients then wait for
    ///   answers, and report fewer calls than they make. No share rises then, because higher shares
    ///   would flood this node when it recovers.
    /// - A circuit that `rests` takes nothing from the budgets. Its share is the one that it gets
    ///   when it wakes.
    pub(crate) fn tick(
        &mut self,
        syncing: usize,
        keep: Duration,
        is_stalled: bool,
        rests: impl Fn(&CircuitName) -> bool,
        now: Instant,
    ) -> Vec<CircuitName> {
        // The samples per second that the quiet and the busy circuits want.
        let (mut all, mut awake) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
        for (name, load) in &mut self.circuits {
            let is_resting = rests(name);
            if is_resting && now < load.reported_at + 2 * MAX_CIRCUITS_INTERVAL {
                load.calls.recent.hold(now);
            }
            let spread = load.spread.at(self.spread, now);
            let (calls, wanted) = (
                load.calls.recent.at(now) * spread,
                load.wanted_samples(syncing, spread),
            );
            load.is_busy = calls > wanted;
            all[usize::from(load.is_busy)].push(calls.min(wanted));
            if !is_resting {
                awake[usize::from(load.is_busy)].push(calls.min(wanted));
            }
        }
        let divide = |[quiet, busy]: [Vec<f64>; 2]| {
            [
                sampling::fair_limit(quiet, QUIET_SAMPLES),
                sampling::fair_limit(busy, BUSY_SAMPLES),
            ]
        };
        let limits = divide(awake);
        self.limits_without_rest = divide(all);
        let (mut changed, mut rates) = (Vec::new(), Vec::new());
        self.circuits.retain(|name, load| {
            let spread = load.spread.at(self.spread, now);
            let wanted = load.wanted_samples(syncing, spread);
            let is_resting = rests(name);
            let samples = wanted.min(limits[usize::from(load.is_busy)]);
            if is_stalled && load.sampling.share < 1.0 {
                // Assume at least the calls for which the current share is right.
                load.calls
                    .recent
                    .raise_to(samples / load.sampling.share / spread, now);
            }
            let (calls, clients) = (load.calls.recent.at(now), load.syncing.len());
            load.syncing.retain(|(_, at)| now < *at + keep);
            // With many streams, each new share costs many views. So such a circuit uses the long
            // average, which changes less often.
            let steady = load.calls.tick(load.sampling.share, now);
            let estimate = if load.streams >= SAVING_STREAMS {
                (steady * spread - RATE_MARGIN).max(0.0)
            } else {
                calls * spread
            };
            // `update` sets the share to `samples / estimate`, unless the change is so small that
            // it may be noise.
            if (load.sampling.update(estimate, samples) && !is_resting) || load.syncing.len() != clients {
                changed.push(name.clone());
            }
            (load.calls_in_tick, load.samples_in_tick) = (0.0, 0);
            if !is_resting {
                rates.push((calls * spread, load.sampling.share));
            }
            calls >= MIN_RATE || !load.syncing.is_empty()
        });
        (self.busy_limit, self.flood_share) = (limits[1], sampling::flood_share(&rates));
        changed
    }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    fn name(number: usize) -> CircuitName {
        CircuitName::new(None, &number.to_string()).unwrap()
    }

    /// An item with a sample that stands for this many calls.
    fn sampled(calls: f64) -> Reported {
        Reported {
            calls,
            has_samples: true,
            is_resting: false,
            streams: 12,
            syncing: None,
        }
    }

    #[test]
    fn busy_circuits_leave_the_share_of_a_quiet_one_alone() {
        let (mut shares, mut now) = (Shares::new(), Instant::now());
        // For 10 s, circuit 0 has 10 calls a second, and 200 others have 10,000 each.
        for _ in 0..40 {
            now += TICK;
            shares.count(&name(0), &sampled(2.5), now);
            for busy in 1..=200 {
                shares.count(&name(busy), &sampled(2500.0), now);
            }
            shares.tick(0, TICK, false, |_| false, now);
            assert_eq!((shares.sampling(&name(0)).share, shares.flood_share), (1.0, 1.0));
        }
        assert!(shares.sampling(&name(1)).share < 0.001);
        shares.tick(0, TICK, false, |_| false, now + Duration::from_secs(60));
        assert!(shares.circuits.is_empty());
    }

    /// Returns the number of samples that 200 circuits get in 30 s, after a warm-up of 30 s. Each
    /// circuit has `rate` calls a second, and `streams` streams.
    fn samples_of_many_circuits(rate: f64, streams: usize) -> f64 {
        let (mut shares, mut now) = (Shares::new(), Instant::now());
        let (mut random, mut samples) = (StdRng::seed_from_u64(1), 0.0);
        for tick in 0..240 {
            now += TICK;
            for name in (0..200).map(name) {
                let share = shares.sampling(&name).share;
                let item = Reported {
                    streams,
                    ..sampled(share.recip())
                };
                // Divide the tick into 16 steps, each of which has a sample with this probability.
                let chance = rate * share * TICK.as_secs_f64() / 16.0;
                for _ in (0..16).filter(|_| random.random_bool(chance)) {
                    shares.count(&name, &item, now);
                    samples += f64::from(tick >= 120);
                }
            }
            shares.tick(0, TICK, false, |_| false, now);
        }
        samples
    }

    /// From `SAVING_STREAMS` streams on, a circuit uses the long average. It must get about as many
    /// samples as a circuit with one stream less, which uses the short average.
    #[test]
    fn the_long_average_costs_quiet_circuits_no_samples() {
        let ratios = [3.0, 4.0, 6.0, 9.0].map(|rate| {
            samples_of_many_circuits(rate, SAVING_STREAMS)
                / samples_of_many_circuits(rate, SAVING_STREAMS - 1)
        });
        let is_near = |ratio| (0.95..1.5).contains(ratio);
        assert!(ratios.iter().all(is_near), "{ratios:?}");
    }

    /// The samples a second that one of `nodes` nodes gets of a circuit with 2,400 calls a second.
    /// It has this `part` of the calls. `stated` calls a second reach the replicated totals.
    fn samples_of_node(nodes: usize, part: f64, stated: u64) -> f64 {
        let (mut shares, mut now) = (Shares::new(), Instant::now());
        shares.spread = crate::spread::of_cluster(nodes);
        let (mut totals, calls) = (Totals::default(), 600.0 * part);
        let mut item = ReportItem::new(name(0), Default::default());
        item.summary.successes = calls as u64;
        for _ in 0..160 {
            now += TICK;
            totals.successes += stated / 4;
            shares.count(
                &name(0),
                &Reported {
                    streams: 500,
                    ..sampled(calls)
                },
                now,
            );
            shares.count_spread(&item, || Some(totals), now);
            shares.tick(0, TICK, false, |_| false, now);
        }
        4.0 * calls * shares.sampling(&name(0)).share
    }

    #[test]
    fn a_cluster_of_any_size_has_the_samples_of_three_nodes() {
        // Each node of three wants 32, and a share is kept while it is off by under 30 %.
        let is_near = |samples: f64, wanted: f64| (0.7..1.35).contains(&(samples / wanted));
        for (nodes, in_use) in [(3, 3.0), (5, 5.0), (12, 12.0), (12, 6.0), (12, 3.0), (30, 30.0)] {
            let samples = in_use * samples_of_node(nodes, 1.0 / in_use, 2400);
            assert!(is_near(samples, 96.0), "{in_use} of {nodes}: {samples}");
        }
        // A fleet on one node has what it would have in a cluster of three.
        assert!(is_near(samples_of_node(12, 1.0, 2400), 32.0));
        // Another node's client states calls that it has not made.
        assert!(is_near(samples_of_node(12, 1.0 / 3.0, 1 << 40), 8.0));
        assert!(is_near(samples_of_node(3, 1.0 / 3.0, 1 << 40), 32.0));
    }

    #[test]
    fn a_flood_lowers_the_share_before_the_next_tick() {
        let (mut shares, now) = (Shares::new(), Instant::now());
        let (mut calls, mut reports) = (0.0, 0);
        // 25,000 calls come within one tick. At the first share of 1, each would be a report.
        while calls < 25_000.0 {
            let stands_for = shares.sampling(&name(0)).share.recip();
            shares.count(&name(0), &sampled(stands_for), now);
            (calls, reports) = (calls + stands_for, reports + 1);
        }
        assert!(reports < 150, "{reports}");
    }
}
