//! Knows what the clients ask for, and divides a rate among them by max-min fairness.
//!
//! All clients get the same limit. Those that want less leave the rest to the others, and wanting
//! more than the limit changes nothing.

use std::collections::BTreeMap;

use brama_core::limits::MAX_RUNNING_CALLS;
use brama_core::status::division::YieldCause;
use brama_core::status::shedding::RunningLimit;

use super::numbers::{LONGEST_CALL_TIMEOUTS, MIN_EVIDENCE_CALLS};
use super::seconds;
use super::traffic::Traffic;
use crate::evaluation::Evaluation;
use crate::table::client::Client;
use crate::table::load::DEMAND_TIME;
use crate::tuning::OUTLIER;

/// Clients form one group if their demands differ by less than this factor. The sums of a limit
/// then run over a few groups, and not over all clients.
const GROUP_FACTOR: f64 = 1.5;
/// The calls a second below which the token bucket of a client acts too late. A share then sets the
/// rate of the fleet.
const MIN_TOKEN_RATE: f64 = 0.5;
/// Where another part of the limit sets the rate, tokens and slots only hold a client that retries
/// to this multiple of its part.
const SPARE_FACTOR: f64 = 2.0;
/// The admitted share during a pause of the probe traffic. With 0 there would be no limit, and each
/// client would get a new token.
const LEAST_SHARE: f64 = 1e-9;
/// The sum of the clients' rates is the whole demand if less than this part of the clients has no
/// rate yet.
const MAX_UNKNOWN_SHARE: f64 = 0.125;
/// The seconds after which a call gives its slot back, while no client has stated a timeout.
pub(super) const DEFAULT_LONGEST_CALL: f64 = 30.0;
/// The lowest demand of a fleet, in calls a second. Formulas divide by the demand.
const LEAST_DEMAND: f64 = 1.0 / 30.0;
/// The shortest time over which the rate of a client is measured, in seconds. A shorter time would
/// turn one burst into a high rate.
const MIN_RATE_TIME: f64 = DEMAND_TIME / 2.0;
/// The running calls that a client has stated count for the time of this many calls in a row. After
/// that, those calls have probably ended.
const RUNNING_VALID_CALLS: f64 = 2.0;
/// One slot in each client may exceed the wanted running calls by this many standard deviations.
/// Slots act sooner than a rate does, so they stay while they are only a little too many.
const SLOT_TOLERANCE: f64 = 0.5;
/// The search for a share begins at this part of `rate / demand`, which is surely too low.
const LOWEST_SHARE_PART: f64 = 0.5;
/// The limit of a side that yields is sized for a demand of at least this multiple of its rate.
const RETURNING_DEMAND: f64 = 1.1;
/// A side of a division gets all its calls from this share on. The share of a side with headroom is
/// only a little higher.
const UNLIMITED_SHARE_PPM: u32 = 850_000;
/// The steps of a bisection. They leave an error of a thousandth if its bounds differ by a factor
/// of 100.
const BISECTION_STEPS: usize = 12;

/// What one client that is not suspended asks for.
#[derive(Clone, Copy, Default)]
struct ClientDemand {
    session: u128,
    /// The calls a second that the client wants to make.
    rate: f64,
    /// The part of `rate` that has ended.
    ended_rate: f64,
    running: f64,
    /// The mean seconds that the client's calls take beyond the latency of the fleet.
    excess: f64,
}

/// Clients with a similar demand.
#[derive(Clone, Copy)]
struct Group {
    clients: f64,
    /// The calls a second of one client.
    rate: f64,
}

/// The sums of the clients whose rates are known, for one [`Group`].
#[derive(Default)]
struct GroupSums {
    clients: f64,
    rates: f64,
}

/// What the clients ask for that are present and not suspended.
pub(super) struct Demand {
    /// The groups of clients, the quietest first.
    groups: Vec<Group>,
    /// The sessions of the clients whose demand is known, with their calls a second.
    pub(super) rates: Vec<(u128, f64)>,
    /// The clients of the fleet for which each of those stands.
    pub(super) weight: f64,
    pub(super) clients: f64,
    /// The calls a second that the fleet wants to make.
    pub(super) total: f64,
    /// The running calls, without those that only [`Demand::excess`] explains.
    pub(super) running: f64,
    /// The mean time for which a call keeps its slot beyond the latency.
    excess: f64,
    /// The median of the clients' timeouts, if most clients state one.
    pub(super) timeout: Option<f64>,
    /// The option `slow_call_duration`.
    pub(super) slow: Option<f64>,
    pub(super) counted_share: f64,
    /// The calls a second of one client below which a share sets the rate, and not the tokens.
    min_token_rate: f64,
    /// Whether some of the clients yield to the others.
    pub(super) is_divided: bool,
    /// Whether a background service is among those that yield.
    pub(super) has_background: bool,
    /// Whether the clients that do not yield get all their calls.
    pub(super) spares_others: bool,
    /// The seconds after which no call counts as running.
    pub(super) longest_call: f64,
}

impl Demand {
    pub(super) fn of(evaluation: &Evaluation, traffic: &Traffic) -> Self {
        let (mut demands, mut timeouts) = (Vec::new(), Vec::new());
        let mut clients = 0.0;
        let mut without_rate = 0.0;
        let mut without_timeout = 0;
        let usual = traffic.usual_rate();
        let counted_share = traffic.counted_share();
        // One short gap between two calls says little about a client that calls rarely.
        let usual_gap = (evaluation.table.clients.len() as f64 / usual.max(1.0)).max(DEMAND_TIME);
        let weight = evaluation.table.clients_per_row();
        let stands_for_fleet = |client: &Client| weight == 1.0 || client.is_followed();
        for (id, client) in evaluation
            .present()
            .filter(|(_, client)| stands_for_fleet(client))
        {
            let load = &client.load;
            clients += weight;
            timeouts.extend(load.timeout(traffic.usual_latency()));
            without_timeout += usize::from(load.timeout_ms == 0 && load.latency > 0.0);
            if evaluation.is_suspended(id) {
                continue;
            }
            let is_current = seconds(client.reported_at, evaluation.now)
                <= (RUNNING_VALID_CALLS * traffic.latency).max(DEMAND_TIME);
            without_rate += weight * f64::from(load.time == 0.0);
            let is_rare = load.calls < MIN_EVIDENCE_CALLS;
            let time = load.time.max(if is_rare { usual_gap } else { MIN_RATE_TIME });
            demands.push(ClientDemand {
                session: id,
                rate: counted_share * load.calls / time,
                ended_rate: counted_share * load.ended / time,
                running: if is_current { f64::from(load.running) } else { 0.0 },
                excess: load.excess,
            });
        }
        timeouts.sort_unstable_by(f64::total_cmp);
        let median = timeouts.get(timeouts.len().saturating_sub(1) / 2);
        let timeout = median.filter(|_| timeouts.len() > without_timeout).copied();
        let longest_call = timeout
            .map_or(DEFAULT_LONGEST_CALL, |timeout| LONGEST_CALL_TIMEOUTS * timeout)
            .max(OUTLIER * traffic.latency);
        bound_claims(&mut demands, usual / weight, longest_call / counted_share);
        let calling = demands.iter().filter(|own| own.rate > 0.0);
        let rates: Vec<_> = calling.map(|own| (own.session, own.rate)).collect();
        let mut groups = groups_of(rates.iter().map(|(_, rate)| *rate), weight);
        let sum = |of_client: fn(&ClientDemand) -> f64| weight * demands.iter().map(of_client).sum::<f64>();
        let in_excess = sum(|own| own.ended_rate * own.excess);
        let known: f64 = groups.iter().map(|group| group.clients * group.rate).sum();
        // Thousands of clients, and short processes, report too seldom for a rate of their own.
        // A client that states no load hides the calls that wait in a queue.
        let is_complete = without_rate < MAX_UNKNOWN_SHARE * clients && known > 0.0 && traffic.latency > 0.0;
        let total = known.max(if is_complete { 0.0 } else { usual }).max(LEAST_DEMAND);
        groups.iter_mut().for_each(|group| group.clients *= total / known);
        if groups.is_empty() {
            let clients = f64::max(clients, 1.0);
            groups.push(Group {
                clients,
                rate: total / clients,
            });
        }
        let division = (evaluation.circuit.shed).and_then(|(shed, _)| shed.division.as_deref());
        let slow_ms = evaluation.circuit.policy.slow_call_duration_ms;
        Self {
            groups,
            rates,
            weight: weight * total / known.max(LEAST_DEMAND),
            clients,
            total,
            running: (sum(|own| own.running) - in_excess).max(0.0),
            excess: in_excess / sum(|own| own.ended_rate).max(f64::MIN_POSITIVE),
            timeout,
            slow: (slow_ms > 0).then_some(slow_ms as f64 / 1000.0),
            counted_share,
            min_token_rate: MIN_TOKEN_RATE,
            is_divided: division.is_some(),
            has_background: (division.into_iter().flat_map(|division| &division.yielding))
                .any(|side| side.cause == YieldCause::Background),
            spares_others: division.is_some_and(|division| division.others.share_ppm >= UNLIMITED_SHARE_PPM),
            longest_call,
        }
    }

    /// The demand of the clients with these of [`Demand::rates`].
    pub(super) fn of_some(&self, rates: impl Iterator<Item = f64>) -> Self {
        self.with_groups(groups_of(rates, self.weight))
    }

    /// The demand if each client asks for `factor` times as much.
    pub(super) fn multiplied(&self, factor: f64) -> Self {
        let mut groups = self.groups.clone();
        groups.iter_mut().for_each(|group| group.rate *= factor);
        self.with_groups(groups)
    }

    /// The demand for which the limit of a side is sized that yields, and may begin `rate` calls a
    /// second. `has_queue`: whether a burst delays the calls of all others.
    pub(super) fn yielding(&self, rate: f64, has_queue: bool) -> Self {
        // A job that waits for the time to retry can return at any moment.
        let mut side = self.multiplied((RETURNING_DEMAND * rate / self.total).max(1.0));
        // A change from a share to tokens frees all that are saved.
        if has_queue && self.total > OUTLIER * rate {
            side.min_token_rate = f64::INFINITY;
        }
        side
    }

    fn with_groups(&self, groups: Vec<Group>) -> Self {
        Self {
            clients: groups.iter().map(|group| group.clients).sum(),
            total: groups.iter().map(|group| group.clients * group.rate).sum(),
            groups,
            rates: Vec::new(),
            ..*self
        }
    }

    /// The calls a second that `some` of the clients get if all share `rate` fairly.
    pub(super) fn fair_part(&self, some: &Self, rate: f64) -> f64 {
        let level = self.level(rate, |rate| rate);
        some.sum(|rate| rate.min(level))
    }

    /// The concurrency limit at which the fleet runs `total` calls that take `time` each. A client
    /// cannot run less than one call, so a larger fleet is held to `rate` instead.
    pub(super) fn running(&self, total: f64, time: f64, rate: f64) -> RunningLimit {
        let total = total * (1.0 + self.excess / time);
        let time = time + self.excess;
        let fleet = |slots: f64| self.sum(|rate| used_slots(rate * time, slots));
        // More slots than the busiest client needs would only let a burst in.
        let busiest = self.groups.last().map_or(0.0, |group| group.rate * time);
        let most = (1.0 + busiest).min(total).max(1.0);
        if fleet(1.0) <= total + SLOT_TOLERANCE * total.sqrt() {
            let running = solve(fleet, total, 1.0, most);
            RunningLimit {
                running,
                total,
                ..self.unlimited()
            }
        } else {
            let paced = self.pace(rate, |rate| used_slots(rate * time, 1.0) / time);
            RunningLimit {
                running: 1.0,
                total,
                ..paced
            }
        }
    }

    /// The limit at which the fleet begins `rate` calls that take `time` each.
    pub(super) fn rate(&self, rate: f64, time: f64) -> RunningLimit {
        let paced = self.pace(rate, |rate| rate);
        let time = time + self.excess;
        RunningLimit {
            running: SPARE_FACTOR * (1.0 + paced.rate * time),
            total: rate * time,
            ..paced
        }
    }

    /// The limit at which clients like the median one begin `rate` calls a second together. No
    /// client exceeds its part of `most`.
    pub(super) fn probe_traffic(&self, rate: f64, most: f64, time: f64) -> RunningLimit {
        let clients = self.sum(|_| 1.0);
        let time = time + self.excess;
        let mut below = 0.0;
        let median = self.groups.iter().find(|group| {
            below += group.clients;
            2.0 * below >= clients
        });
        let level = self.level(most, |rate| rate);
        let typical = median.map_or(level, |group| group.rate);
        RunningLimit {
            running: SPARE_FACTOR * (1.0 + level * time),
            rate: level / self.counted_share,
            share: (rate / self.sum(|rate| rate.min(OUTLIER * typical))).clamp(LEAST_SHARE, 1.0),
            total: (rate * time).max(1.0),
            ..self.unlimited()
        }
    }

    /// The limit of a stop that admits all calls for a moment.
    pub(super) fn admit_all(&self) -> RunningLimit {
        RunningLimit {
            running: f64::from(MAX_RUNNING_CALLS),
            total: 1.0,
            ..self.unlimited()
        }
    }

    /// The limit that rejects all calls. An exempt client has no limit.
    pub(super) fn admit_none(&self) -> RunningLimit {
        RunningLimit {
            share: LEAST_SHARE,
            ..self.admit_all()
        }
    }

    /// The token rate and the share at which the fleet begins `rate` calls a second. `begun` maps
    /// the calls that a client checks to those that it begins.
    fn pace(&self, rate: f64, begun: impl Fn(f64) -> f64) -> RunningLimit {
        let mut level = self.level(rate, &begun);
        let mut share = 1.0;
        if level < self.min_token_rate {
            level *= SPARE_FACTOR;
            let fleet = |share: f64| self.sum(|rate| begun(share * rate).min(level));
            share = solve(fleet, rate, (rate / self.total).min(1.0) * LOWEST_SHARE_PART, 1.0);
        }
        RunningLimit {
            rate: level / self.counted_share,
            share,
            ..self.unlimited()
        }
    }

    /// The calls a second of a client with a backlog, if the fleet may make `rate`. A backlog
    /// reaches all clients, so quiet ones leave nothing to the others.
    pub(super) fn client_rate(&self, rate: f64) -> f64 {
        rate / self.sum(|_| 1.0) / self.counted_share
    }

    /// The max-min fair rate of one client: the `level` with
    /// `sum(min(begun(rate), level)) = total`.
    fn level(&self, total: f64, begun: impl Fn(f64) -> f64) -> f64 {
        let fleet = |level: f64| self.sum(|rate| begun(rate).min(level));
        solve(fleet, total, total / self.sum(|_| 1.0), total)
    }

    fn unlimited(&self) -> RunningLimit {
        RunningLimit {
            share: 1.0,
            max_call_ms: (1000.0 * self.longest_call.max(DEMAND_TIME).max(OUTLIER * self.excess)) as u64,
            ..RunningLimit::default()
        }
    }

    /// The sum over all clients of a figure that `of_client` derives from the rate of one.
    fn sum(&self, of_client: impl Fn(f64) -> f64) -> f64 {
        self.groups
            .iter()
            .map(|group| group.clients * of_client(group.rate))
            .sum()
    }
}

/// The groups of the clients with these rates, the quietest first. Each has this `weight`.
fn groups_of(rates: impl Iterator<Item = f64>, weight: f64) -> Vec<Group> {
    let mut groups = BTreeMap::<i32, GroupSums>::new();
    for rate in rates {
        let sums = groups.entry(rate.log(GROUP_FACTOR).floor() as i32).or_default();
        sums.clients += weight;
        sums.rates += weight * rate;
    }
    let group = |sums: GroupSums| Group {
        clients: sums.clients,
        rate: sums.rates / sums.clients,
    };
    groups.into_values().map(group).collect()
}

/// Bounds the largest value of each figure that a client only claims. Its ended calls count fully.
/// `usual`: the usual rate of the fleet. `longest_call`: the running calls that a rate of 1 allows.
fn bound_claims(demands: &mut [ClientDemand], usual: f64, longest_call: f64) {
    let total: f64 = demands.iter().map(|own| own.rate).sum();
    let largest_rate = match demands {
        [only] if usual > 0.0 => Some((only, usual)),
        _ => largest(demands, |own| own.rate),
    };
    if let Some((own, next)) = largest_rate {
        let unexplained = usual - (total - own.rate);
        own.rate = own.rate.min(own.ended_rate + unexplained.max(OUTLIER * next));
    }
    if let Some((own, next)) = largest(demands, |own| own.running)
        && own.running > (OUTLIER * next).max(own.rate * longest_call)
    {
        own.running = next;
    }
    if let Some((own, next)) = largest(demands, |own| own.excess) {
        own.excess = next;
    }
}

/// The client with the largest figure, and the next largest figure. `None`: it is the only client.
fn largest(
    demands: &mut [ClientDemand],
    figure: fn(&ClientDemand) -> f64,
) -> Option<(&mut ClientDemand, f64)> {
    let index = (0..demands.len()).max_by(|a, b| figure(&demands[*a]).total_cmp(&figure(&demands[*b])))?;
    let others = demands[..index].iter().chain(&demands[index + 1..]);
    let next = others.map(figure).reduce(f64::max)?;
    Some((&mut demands[index], next))
}

/// The mean running calls of a client with a concurrency limit of `slots`, which would run
/// `wanted` calls without it. With `k = sqrt(slots)`, the result is
/// `(wanted^-k + slots^-k)^(-1 / k)`. That is Erlang's loss formula within a few percent, also for
/// a fraction of a slot.
fn used_slots(wanted: f64, slots: f64) -> f64 {
    let (least, sharpness) = (wanted.min(slots), slots.sqrt());
    least / (1.0 + (least / wanted.max(slots)).powf(sharpness)).powf(1.0 / sharpness)
}

/// Finds by bisection the value between two positive bounds at which a rising function reaches
/// `target`.
fn solve(function: impl Fn(f64) -> f64, target: f64, mut low: f64, mut high: f64) -> f64 {
    for _ in 0..BISECTION_STEPS {
        let middle = (low * high).sqrt();
        match function(middle) < target {
            true => low = middle,
            false => high = middle,
        }
    }
    high.max(low)
}

#[cfg(test)]
mod tests;
