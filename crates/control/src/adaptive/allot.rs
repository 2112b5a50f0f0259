//! Divides a rate among the clients, by max-min fairness.
//!
//! All clients get the same *level*. Those that want less leave the rest to the others, and wanting
//! more than the level changes nothing.

use brama_core::ClusterTime;
use brama_core::decision::Shed;
use brama_core::observation::{AdaptiveCalls, ReportedCalls};
use brama_core::shedding::{ALL_CALLS, RunningLimit, Shedding, SheddingCause};

use super::outage::TRICKLE;
use super::seconds;
use super::traffic::Traffic;
use crate::judge::Judge;

/// The demand of a client is that of about this time, and of at least these calls.
const DEMAND_TIME: f64 = 1.0;
const DEMAND_CALLS: f64 = 8.0;
/// Each change goes to all clients, so one below this factor waits.
const TOLERANCE: f64 = 1.04;
/// The timeout while no client has stated one.
const UNKNOWN_TIMEOUT: f64 = 15.0;

/// What one client asks of the dependency.
#[derive(Debug, Default)]
pub(crate) struct ClientLoad {
    /// Its recent calls, the rejected ones too, and their time.
    calls: f64,
    time: f64,
    running: u32,
    pub(super) timeout_ms: u64,
}

impl ClientLoad {
    /// `gap`: the time since its last report. `None`: this is its first.
    pub(crate) fn count(&mut self, calls: &ReportedCalls, more: &AdaptiveCalls, gap: Option<f64>) {
        let running = more.load.map_or(0, |load| load.running);
        self.timeout_ms = more.load.map_or(0, |load| load.timeout_ms);
        let begun = f64::from(running) - f64::from(std::mem::replace(&mut self.running, running));
        let Some(gap) = gap else { return };
        let all = &calls.summary;
        let added = (all.successes + all.failures + all.ignored + all.rejected) as f64 + begun;
        let expected = gap * self.calls / self.time.max(f64::MIN_POSITIVE);
        let kept = (-(gap / DEMAND_TIME).min(added.max(expected) / DEMAND_CALLS)).exp();
        (self.calls, self.time) = ((kept * self.calls + added).max(0.0), kept * self.time + gap);
    }
}

/// What the clients ask that are present and not suspended.
pub(super) struct Demands {
    /// Their rates, the lowest first. Each stands for `scale` clients.
    rates: Vec<f64>,
    scale: f64,
    /// Their sum. As all rates of a fleet, it leaves out the ignored calls.
    pub(super) total: f64,
    pub(super) running: f64,
    pub(super) failure_rate: f64,
}

impl Demands {
    pub(super) fn of(judge: &Judge, traffic: &Traffic) -> Self {
        let (mut rates, mut running, mut unknown) = (Vec::new(), 0.0, 0);
        // One short gap between two calls says little about a client that calls rarely.
        let least_time = (judge.table.clients.len() as f64 / traffic.usual_rate.max(1.0)).max(DEMAND_TIME);
        for (_, client) in judge
            .clients()
            .filter(|(id, client)| judge.is_present(client) && !judge.is_suspended(*id))
        {
            let load = &client.load;
            unknown += usize::from(load.time == 0.0);
            rates.extend((load.calls > 0.0).then(|| {
                load.calls
                    / load.time.max(if load.calls < 3.0 {
                        least_time
                    } else {
                        DEMAND_TIME / 2.0
                    })
            }));
            if traffic
                .budget
                .is_some_and(|budget| seconds(client.reported_at, judge.now) <= budget.max(DEMAND_TIME))
            {
                running += f64::from(load.running);
            }
        }
        rates.sort_by(f64::total_cmp);
        let known = rates.iter().sum::<f64>() * traffic.counted_share();
        // Thousands of clients, and short processes, report too seldom for a rate of their own.
        // A client that states no load hides the calls that wait in a queue.
        let total = if 8 * unknown > rates.len() || known == 0.0 || traffic.latency == 0.0 {
            known.max(traffic.usual_rate)
        } else {
            known
        };
        Self {
            rates,
            scale: if known > 0.0 { total / known } else { 1.0 },
            total: total.max(0.01),
            running,
            failure_rate: judge.table.stray_failure_rate,
        }
    }

    pub(super) fn clients(&self) -> f64 {
        (self.rates.len() as f64 * self.scale).max(1.0)
    }

    /// The level at which the clients together make this many calls, with the ignored ones.
    fn level(&self, calls: f64) -> f64 {
        let mut left = calls / self.scale;
        for (index, rate) in self.rates.iter().enumerate() {
            let level = left / (self.rates.len() - index) as f64;
            if level <= *rate || index + 1 == self.rates.len() {
                return level;
            }
            left -= rate;
        }
        left
    }

    /// The share with which the clients make this many calls, if none makes more than `level`.
    fn share(&self, calls: f64, level: f64) -> f64 {
        let wanted: f64 = self.rates.iter().map(|rate| rate.min(level)).sum();
        (calls
            / if wanted > 0.0 {
                wanted * self.scale
            } else {
                self.total
            })
        .min(1.0)
    }

    /// `call_time`: see [`Search::call_time`](super::search::Search::call_time).
    pub(super) fn limit(&self, shed: &mut Shed, rate: f64, call_time: Option<f64>, traffic: &Traffic) {
        let drains = traffic.is_draining && call_time.is_some();
        let calls = rate / traffic.counted_share() / if drains { 3.0 } else { 1.0 };
        let (level, time) = (self.level(calls), call_time.unwrap_or(traffic.latency));
        let mut limit = RunningLimit {
            running: level * time,
            share: 1.0,
            total: rate * time,
            ..RunningLimit::default()
        };
        if call_time.is_none() {
            (limit.running, limit.rate) = (2.0 * limit.running + 2.0, level);
        }
        let typical = self.rates.get(self.rates.len() / 2).copied().unwrap_or(0.0);
        // The part of the time in which a typical client uses a single place.
        let used = typical * time / (1.0 + typical * time);
        // A client cannot run less than one call. Well below that, its rate must follow the latency.
        if limit.running * (1.0 + 1.2 / limit.total.max(1.0).sqrt()) < used
            || (call_time.is_none() && level < 1.0)
        {
            let pace = call_time.map_or(1.0, |time| {
                // A rate acts later than a limit does, so it stays close to the answers.
                let room = (1.0 - traffic.latency / time).clamp(-1.0, 1.0);
                let anchor = traffic.risen.map_or(1.0, |_| (traffic.answers / rate).min(1.0));
                anchor
                    * (1.0
                        + room
                            * if room < 0.0 {
                                0.6
                            } else {
                                0.15 + 1.0 / limit.total.max(1.0).sqrt()
                            })
            });
            limit.rate = level * pace;
            // The tokens of rare callers act too late. They only hold back the clients that retry.
            if typical * time.max(DEMAND_TIME) < 2.0 {
                limit.rate = (4.0 * typical).min(calls).max(level);
                limit.share = self.share(calls * pace, limit.rate);
            }
        }
        self.set(shed, rate, limit, traffic);
    }

    pub(super) fn trickle(&self, shed: &mut Shed, rate: f64, traffic: &Traffic) {
        let (calls, level) = (rate / traffic.counted_share(), TRICKLE / traffic.counted_share());
        let typical = self
            .rates
            .get(self.rates.len().saturating_sub(1) / 2)
            .copied()
            .unwrap_or(level);
        let share = self.share(calls, level.max(4.0 * typical));
        let limit = RunningLimit {
            running: 2.0,
            rate: level,
            share,
            total: 1.0,
            ..RunningLimit::default()
        };
        self.set(shed, rate, limit, traffic);
        shed.is_stopped = true;
    }

    fn set(&self, shed: &mut Shed, rate: f64, limit: RunningLimit, traffic: &Traffic) {
        let timeout = traffic
            .timeout
            .unwrap_or(UNKNOWN_TIMEOUT)
            .max(2.0 * traffic.latency);
        shed.rate = rate;
        shed.shedding.share_ppm = ((f64::from(ALL_CALLS) * rate / self.total) as u32).clamp(1, ALL_CALLS - 1);
        shed.limit = Some(RunningLimit {
            max_call_ms: (2000.0 * timeout.max(DEMAND_TIME)) as u64,
            ..limit
        });
    }
}

pub(super) fn all_calls(cause: SheddingCause, capacity: Option<f64>, since: ClusterTime) -> Shed {
    let capacity = capacity.map(|calls| calls.ceil() as u64);
    Shed {
        shedding: Shedding {
            share_ppm: ALL_CALLS,
            cause,
            since,
            capacity,
        },
        limit: None,
        rate: 0.0,
        is_stopped: false,
    }
}

/// Whether clients would hardly notice the difference.
pub(super) fn are_alike(a: &Shed, b: &Shed) -> bool {
    let tolerance = if a.is_stopped { 1.5 } else { TOLERANCE };
    let numbers = |shed: &Shed| {
        let limit = shed.limit.unwrap_or_default();
        [shed.shedding.share(), limit.running, limit.rate, limit.share]
    };
    (a.is_stopped, a.shedding.cause) == (b.is_stopped, b.shedding.cause)
        && numbers(a)
            .into_iter()
            .zip(numbers(b))
            .all(|(a, b)| a.max(b) <= tolerance * a.min(b))
}
