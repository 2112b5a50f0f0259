//! Draws a case from its seed.

use std::ops::Range;
use std::time::Duration;

use brama_core::policy::{Expiry, Policy};
use clap::{Args, ValueEnum};
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::{Case, Fault, Kind, LONGEST_CALL, Process, QuickPath, Spacing, Streaming};
use crate::fleet::{Nonsense, Stall};
use crate::scenario::positive;
use crate::simulation::{Request, Shape, exponential};

/// The healthy time before the first fault, unless calls take a minute.
const FAULT_AT: f64 = 20.0;
/// The length of a fault that is not mended soon. At least this time after its start is scored.
const LASTING: f64 = 80.0;
/// At least this time after a shorter fault is scored.
const SCORED_AFTER: f64 = 40.0;
/// The number of basic kinds, which come first in [`Kind`].
const BASIC_KINDS: usize = 11;
/// The number of kinds that consecutive seeds take in turn. A seed keeps its case, so
/// [`Kind::Slower`] takes every second turn of [`Kind::None`].
const TURNS: usize = 19;
/// The requests a second of one client, before the limit of the fleet applies.
const RATES: Range<f64> = 0.1..20.0;
/// The limit of the load leaves each client this many requests a second, on average.
const LEAST_MEAN_RATE: f64 = 0.2;
/// The most requests a second of a fleet whose calls take a minute. Such a case is long.
const MAX_LOAD_OF_LONG_CALLS: f64 = 5.0;
/// After the bound of the recovery, a case lasts for this time, and for at least as many requests.
const OBSERVED: f64 = 20.0;

/// What the cases of all seeds have in common.
#[derive(Args, Clone, Copy, Debug)]
pub struct Limits {
    /// The largest fleet. With 1, each case has a single process
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u16).range(1..=3000))]
    pub clients: u16,
    /// The most requests a second of a fleet. It gets at least 0.2 for each client
    #[arg(long, default_value_t = 150.0, value_parser = positive)]
    pub load: f64,
    /// Only the kinds from `refuse` to `none`, with one fault, two clients or more, and calls of up
    /// to 5 s at random times
    #[arg(long)]
    pub basic: bool,
    /// In each case, the whole cluster stalls or restarts for 3 to 100 s, around the start of the
    /// first fault
    #[arg(long)]
    pub stalls: bool,
    /// Calls are streams, unless they are nested or parts of a fan-out. In half of the cases, a
    /// fault breaks them halfway instead of refusing them
    #[arg(long)]
    pub streams: bool,
}

impl Limits {
    /// The kinds of the cases.
    pub fn kinds(&self) -> &'static [Kind] {
        let all = Kind::value_variants();
        if self.basic { &all[..BASIC_KINDS] } else { all }
    }

    /// The kind of the case with this seed.
    pub fn kind_of(&self, seed: u64) -> Kind {
        let turns = self.kinds().len().min(TURNS) as u64;
        match self.kinds()[(seed % turns) as usize] {
            Kind::None if !self.basic && (seed / turns) % 2 == 1 => Kind::Slower,
            kind => kind,
        }
    }
}

struct Dice {
    random: SmallRng,
    is_basic: bool,
}

impl Dice {
    fn chance(&mut self, probability: f64) -> bool {
        self.random.random_bool(probability)
    }

    /// As [`Dice::chance`], for what basic cases lack.
    fn feature(&mut self, probability: f64) -> bool {
        self.chance(probability) && !self.is_basic
    }

    fn uniform(&mut self, from: f64, to: f64) -> f64 {
        from + (to - from) * self.random.random::<f64>()
    }

    /// Each order of magnitude is as likely as any other.
    fn log_uniform(&mut self, from: f64, to: f64) -> f64 {
        from * (to / from).powf(self.random.random())
    }
}

impl Case {
    /// The case of a seed. `is_adaptive` changes only the policy and the time after the last fault.
    pub fn generate(seed: u64, limits: &Limits, is_adaptive: bool) -> Self {
        let dice = &mut Dice {
            random: SmallRng::seed_from_u64(seed),
            is_basic: limits.basic,
        };
        // Dice of their own, so that these features do not change the basic case of a seed.
        let more = &mut Dice {
            random: SmallRng::seed_from_u64(!seed),
            is_basic: limits.basic,
        };
        let kind = limits.kind_of(seed);
        let has_paths = more.feature(0.08) || kind == Kind::Paths;
        let has_long_calls = dice.feature(0.07) && !has_paths;
        let parts = match more.feature(0.06) && !has_long_calls {
            true => more.log_uniform(3.0, 50.0) as u32,
            false => 1,
        };
        let (latency, fault_at, max_load) = if has_long_calls {
            let latency = dice.uniform(40.0, 80.0);
            (
                latency,
                FAULT_AT + 2.0 * latency,
                limits.load.min(MAX_LOAD_OF_LONG_CALLS),
            )
        } else {
            let shortest = if has_paths { 1.0 } else { 0.005 };
            (
                dice.log_uniform(shortest, 5.0),
                FAULT_AT,
                limits.load / f64::from(parts),
            )
        };
        let timeout = dice.uniform(1.0, 5.0).max(2.0 * latency);
        let clients = match dice.feature(0.06) || limits.clients == 1 {
            true => 1,
            false => dice.log_uniform(2.0, f64::from(limits.clients) + 1.0) as usize,
        };
        let mut faults = faults(kind, fault_at, dice);
        let variants = &mut Dice {
            random: SmallRng::seed_from_u64(seed.rotate_left(32)),
            is_basic: limits.basic,
        };
        faults[0].has_503 = variants.feature(0.35) && kind == Kind::Quota;
        if variants.feature(0.3) && matches!(kind, Kind::Queue | Kind::Quota) && faults.len() == 1 {
            let crash_at = variants.uniform(fault_at + 5.0, faults[0].time.end);
            faults.push(fault(Kind::Refuse, crash_at, variants));
        }
        if kind == Kind::Slower && faults.len() == 1 && variants.feature(0.3) {
            let queue_at = variants.uniform(fault_at + 10.0, fault_at + LASTING / 2.0);
            faults.push(fault(Kind::Queue, queue_at, variants));
        }
        let retries = ((kind.has_sick_clients() && dice.chance(0.3)) || dice.feature(0.1)) && parts == 1;
        let near_fault = faults[dice.random.random_range(0..faults.len())].time.clone();
        let mut case = Self {
            seed,
            clients,
            processes: fleet(kind, clients, max_load, dice),
            leader_dies_at: (dice.feature(0.15))
                .then(|| dice.uniform(near_fault.start - 1.0, near_fault.end + 1.0)),
            policy: policy(is_adaptive, (timeout / 2.0).max(LONGEST_CALL * latency), dice),
            streaming: None,
            restart: None,
            stall: None,
            nonsense: (more.feature(0.1))
                .then(|| Nonsense::ALL[more.random.random_range(0..Nonsense::ALL.len())]),
            quick_path: has_paths.then(|| QuickPath {
                share: more.uniform(0.8, 0.98),
                latency: more.log_uniform(0.005, 0.1),
                timeout: more.uniform(0.3, 1.0),
            }),
            states_timeouts: more.feature(0.6),
            is_nested: more.feature(0.08) && parts == 1,
            parts,
            load: 0.0,
            latency,
            timeout,
            noise: dice.uniform(-0.02, 0.05).max(0.0),
            ignored: if dice.feature(0.2) && parts == 1 {
                dice.uniform(0.2, 0.8)
            } else {
                0.0
            },
            ignores_always: variants.feature(0.5),
            outer_timeout: match variants.feature(0.3) {
                true => variants.log_uniform(1.5, 10.0),
                false => 1.0,
            },
            spacing: if dice.feature(0.25) {
                Spacing::Even
            } else {
                Spacing::Random
            },
            retries: if retries {
                dice.random.random_range(2..=4)
            } else {
                0
            },
            rollout: None,
            scored_until: faults.iter().map(scored_until).fold(0.0, f64::max),
            length: 0.0,
            requests: Vec::new(),
            faults,
        };
        if more.feature(0.2) {
            let latest = case.leader_dies_at.unwrap_or(near_fault.end + 1.0);
            let end = more.uniform((near_fault.start - 5.0).min(latest - 1.0), latest - 0.5);
            case.restart = Some(end - more.uniform(2.0, 5.0)..end);
        }
        if limits.stalls {
            let seconds = variants.log_uniform(3.0, 100.0);
            let start = (fault_at + variants.uniform(-seconds, 5.0)).max(fault_at - FAULT_AT / 2.0);
            case.stall = Some(Stall {
                time: start..start + seconds,
                is_restart: variants.chance(0.5),
            });
            (case.leader_dies_at, case.restart) = (None, None);
            case.scored_until = case.scored_until.max(start + seconds + SCORED_AFTER);
        }
        if limits.streams && parts == 1 && !case.is_nested {
            case.streaming = Some(Streaming {
                length: variants.log_uniform(0.1, 3.0),
                breaks: variants.chance(0.5),
                old_clients: if variants.feature(0.2) { clients / 2 } else { 0 },
            });
        }
        case.processes[0].loop_pause.take_if(|_| parts > 1);
        case.load = case.processes.iter().map(|process| process.rate).sum();
        if case.spacing == Spacing::Even && dice.chance(0.5) {
            case.spacing = Spacing::InTurn;
            for process in &mut case.processes {
                process.rate = case.load / clients as f64;
            }
        }
        case.replace_processes(dice);
        let observed = (OBSERVED / case.load.min(1.0)).max(LONGEST_CALL * latency);
        case.length = (case.healthy_at() + case.recovery_bound() + observed).max(case.scored_until);
        case.add_requests(dice);
        case
    }

    /// Adds rollouts, restarts and jobs.
    fn replace_processes(&mut self, dice: &mut Dice) {
        let (kind, Range { start, end }) = (self.kind(), self.faults[0].time.clone());
        if kind == Kind::Rollout {
            self.rollout = Some(start..start + dice.uniform(0.05, 0.5) * (end - start));
        } else if dice.feature(0.1) {
            let from = dice.uniform(start - 10.0, end);
            self.rollout = Some(from..from + dice.uniform(5.0, 40.0));
        }
        let restarts = kind.has_sick_clients() && dice.chance(0.3);
        let uptime = dice.log_uniform(2.0, 20.0);
        for mut process in std::mem::take(&mut self.processes) {
            let mut ends = Vec::new();
            if process.is_sick && restarts {
                let first = start + dice.uniform(0.0, uptime);
                ends.extend(times(first, uptime).take_while(|at| *at < end));
            } else if let Some(rollout) = &self.rollout {
                ends.push(dice.uniform(rollout.start, rollout.end));
            }
            for at in ends {
                self.processes.push(Process {
                    life: process.life.start..at,
                    ..process.clone()
                });
                process.life.start = at;
                process.is_sick |= kind == Kind::Rollout;
            }
            self.processes.push(process);
        }
        if kind == Kind::Job {
            let (life, calls) = (dice.log_uniform(0.01, 2.0), dice.uniform(5.0, 20.0));
            let starts = times(start, dice.uniform(10.0, 30.0)).take_while(|at| at + life < end);
            self.processes.extend(starts.map(|at| Process {
                client: self.clients,
                host: self.clients,
                service: 2,
                life: at..at + life,
                rate: calls / life,
                is_sick: true,
                loop_pause: None,
            }));
        }
    }

    fn add_requests(&mut self, dice: &mut Dice) {
        for (replica, process) in self.processes.iter().enumerate() {
            // Its own dice, so that a longer case begins with the same requests.
            let random = &mut SmallRng::seed_from_u64(dice.random.random());
            let first = match self.spacing {
                Spacing::Random => exponential(random),
                Spacing::Even => random.random(),
                Spacing::InTurn => {
                    let turn = process.client as f64 / self.clients as f64;
                    (turn - process.life.start * process.rate).rem_euclid(1.0)
                }
            };
            let mut at = process.life.start + first / process.rate;
            while at < process.life.end.min(self.length) {
                let id = random.random();
                let calls = &mut SmallRng::seed_from_u64(id);
                for part in 0..self.parts {
                    // The time of a call tells it from all others.
                    let at = at + 1e-6 * f64::from(part);
                    let request = Request::new(replica, at, calls.random(), id);
                    self.requests.push(match (self.parts, self.is_nested) {
                        (1, false) => request,
                        (1, true) => Request {
                            shape: Shape::Outer,
                            ..request
                        },
                        _ => Request {
                            shape: Shape::Part(id),
                            id: calls.random(),
                            ..request
                        },
                    });
                }
                let is_random = self.spacing == Spacing::Random;
                at += if is_random { exponential(random) } else { 1.0 } / process.rate;
            }
        }
        self.requests.sort_by(|a, b| a.at.total_cmp(&b.at));
    }
}

fn times(first: f64, interval: f64) -> impl Iterator<Item = f64> {
    (0..).map(move |number| first + f64::from(number) * interval)
}

/// A second fault begins during the first one, or up to a minute after it.
fn faults(kind: Kind, at: f64, dice: &mut Dice) -> Vec<Fault> {
    let mut faults = vec![fault(kind, at, dice)];
    if dice.feature(0.2) {
        let kinds = [Kind::Refuse, Kind::Hang, Kind::Blip, Kind::Flaky];
        let kind = kinds[dice.random.random_range(0..kinds.len())];
        let at = dice.uniform(at + 5.0, faults[0].time.end + 60.0);
        faults.push(fault(kind, at, dice));
    }
    faults
}

fn fault(kind: Kind, at: f64, dice: &mut Dice) -> Fault {
    let lasts = match kind {
        Kind::Blip => dice.uniform(0.1, 1.0),
        Kind::Once | Kind::Job | Kind::Shard | Kind::None => LASTING,
        Kind::Key | Kind::ShardRetry | Kind::Invalid | Kind::Slower => LASTING,
        Kind::Rollout => dice.uniform(70.0, 140.0),
        Kind::Flaky => dice.log_uniform(10.0, 150.0),
        _ if kind.has_sick_clients() && dice.chance(0.7) => LASTING,
        _ if dice.feature(0.25) => dice.uniform(40.0, 150.0),
        _ => dice.uniform(10.0, 40.0),
    };
    let may_hang = kind.has_sick_clients() || matches!(kind, Kind::Shard | Kind::Rollout | Kind::Flaky);
    Fault {
        kind,
        time: at..at + lasts,
        hangs: kind == Kind::Hang || (may_hang && dice.chance(0.3)),
        cuts: (kind.is_outage() || kind == Kind::Blip) && dice.chance(0.5),
        share: match kind {
            Kind::Shard | Kind::ShardRetry => dice.uniform(0.1, 0.35),
            Kind::Key => dice.uniform(0.15, 0.7),
            Kind::Paths => dice.uniform(0.3, 0.7),
            Kind::Slower => dice.uniform(0.4, 0.9),
            Kind::Flaky | Kind::Invalid => dice.uniform(0.5, 0.9),
            Kind::Queue | Kind::Quota => dice.uniform(0.3, 0.8),
            _ => 1.0,
        },
        has_503: false,
        quota: match kind {
            Kind::Key => dice.uniform(-0.2, 0.6).max(0.0),
            _ => 0.0,
        },
    }
}

fn scored_until(fault: &Fault) -> f64 {
    let lasting_end = fault.time.start + LASTING;
    if fault.time.end == lasting_end {
        lasting_end
    } else {
        lasting_end.max(fault.time.end + SCORED_AFTER)
    }
}

/// The first life of each client. Hosts and zones have clients of both services.
fn fleet(kind: Kind, clients: usize, max_load: f64, dice: &mut Dice) -> Vec<Process> {
    let all_but_one = (clients - 1).max(1);
    let on_host = dice.random.random_range(2..=8).min(all_but_one);
    let in_first_service = match kind == Kind::SickService || dice.chance(0.5) {
        true => dice.random.random_range(1..=all_but_one),
        false => clients,
    };
    let usual_rates = [(); 2].map(|()| dice.log_uniform(RATES.start, RATES.end));
    let sick_are_busiest = dice.chance(0.3);
    let mut places: Vec<_> = (0..clients).collect();
    places.shuffle(&mut dice.random);
    let process = |(client, place): (usize, usize)| {
        let (host, service) = (place / on_host, usize::from(client >= in_first_service));
        let is_sick = match kind {
            Kind::SickClient => place == 0,
            Kind::SickHost => host == 0,
            Kind::SickService => service == 0,
            Kind::SickThird => place < ((clients + 1) / 3).max(1),
            _ => false,
        };
        let rate = match is_sick && sick_are_busiest {
            true => usual_rates[0].max(usual_rates[1]) * dice.uniform(3.0, 10.0),
            false => usual_rates[service] * dice.log_uniform(1.0 / 3.0, 3.0),
        };
        Process {
            client,
            host,
            service,
            life: 0.0..f64::INFINITY,
            rate: rate.clamp(RATES.start, RATES.end),
            is_sick,
            loop_pause: None,
        }
    };
    let mut fleet: Vec<_> = places.into_iter().enumerate().map(process).collect();
    let wanted: f64 = fleet.iter().map(|process| process.rate).sum();
    let load = wanted.min(max_load.max(LEAST_MEAN_RATE * clients as f64));
    fleet.iter_mut().for_each(|process| process.rate *= load / wanted);
    fleet[0].loop_pause = dice.feature(0.15).then(|| dice.log_uniform(0.0003, 0.01));
    fleet
}

/// Most cases set no option but `adaptive`, which half of them give a `slow_call_duration`. That
/// is `slow`: half of the timeout, but more than any healthy call.
fn policy(is_adaptive: bool, slow: f64, dice: &mut Dice) -> Policy {
    let mut policy = Policy::new();
    if dice.feature(0.15) {
        policy.max_attempts = Some(dice.random.random_range(3..=10));
        policy.expiry = Some(Expiry::Ms(1000 * dice.random.random_range(5..=60)));
    }
    match (dice.feature(0.5), is_adaptive) {
        (_, false) => policy,
        (false, true) => policy.adaptive(true),
        (true, true) => {
            let slow = Duration::from_millis((slow * 1000.0).ceil() as u64);
            policy.adaptive(true).slow_call_duration(slow)
        }
    }
}
