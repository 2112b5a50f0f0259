//! Ordinary traffic whose calls are neither alike nor independent, in simulated time.
//!
//! Each scenario has made the adaptive policy reject good calls once, or is the overload that a
//! cure for that must still limit. Times are seconds.

use std::collections::{BTreeMap, VecDeque};

use brama_core::policy::Policy;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::fleet::{self, Journal, Nonsense, Setup};
use crate::local::Local;
use crate::simulation::{Answer, Ending, Load, Request, Shape, exponential, log_normal};

/// The time of a refused call.
const QUICK: f64 = 0.002;

#[derive(Clone, Copy, Debug)]
enum Server {
    Unlimited,
    /// These workers have one queue. They also serve the calls whose callers have left.
    Pool(usize),
    /// These calls a second pass, with a burst of as many. The others get a 429.
    Quota(f64),
    Fails(Ending),
}

#[derive(Clone, Copy, Debug)]
struct Call {
    timeout: f64,
    work: f64,
    server: Server,
    is_scored: bool,
}

impl Call {
    /// A scored call whose work is log-normal.
    fn new(timeout: f64, median: f64, sigma: f64, dice: &mut SmallRng) -> Self {
        let work = median * log_normal(sigma, dice);
        Self {
            timeout,
            work,
            server: Server::Unlimited,
            is_scored: true,
        }
    }

    fn on(self, server: Server) -> Self {
        Self { server, ..self }
    }

    fn unscored(self) -> Self {
        Self {
            is_scored: false,
            ..self
        }
    }
}

/// A fleet and its requests. The trouble begins at second 20.
#[derive(Clone, Debug)]
pub struct Ordinary {
    /// Its name in tables.
    pub name: &'static str,
    /// The size of the fleet.
    pub replicas: usize,
    /// The share of all requests that the first replica makes besides its own.
    pub busy: f64,
    /// Multiplies the timeouts of the first replica.
    pub patience: f64,
    /// What is wrong in the reports of the first replica.
    pub nonsense: Option<Nonsense>,
    /// Whether the clients state no times and obey only a share.
    pub is_share_only: bool,
    /// Whether the clients see the timeouts. Otherwise they guess them.
    states_timeouts: bool,
    is_nested: bool,
    /// The parallel calls of each request.
    parts: u32,
    /// The requests in this time count.
    scored: (f64, f64),
    /// The requests a second, and a call, at a time.
    rate: fn(f64) -> f64,
    call: fn(f64, &mut SmallRng) -> Call,
}

/// The figures of a run.
#[derive(Debug)]
pub struct Served {
    /// The good requests, in % of the scored ones.
    pub good: f64,
    /// The calls that the dependency has refused, or that have timed out.
    pub wasted: f64,
    /// What the cluster has decided.
    pub journal: Journal,
}

fn during<T>(t: f64, from: f64, to: f64, then: T, usual: T) -> T {
    if (from..to).contains(&t) { then } else { usual }
}

fn usual(dice: &mut SmallRng) -> Call {
    Call::new(1.0, 0.1, 0.3, dice)
}

/// A quick path of 30 ms and a slow one of 2 s. Each has a timeout that suits it.
fn paths(slow_share: f64, dice: &mut SmallRng) -> Call {
    match dice.random_bool(slow_share) {
        true => Call::new(10.0, 2.0, 0.3, dice),
        false => Call::new(0.5, 0.03, 0.3, dice),
    }
}

/// The calls take three times as long from second 20 to 50.
fn overload(t: f64, workers: usize, dice: &mut SmallRng) -> Call {
    Call::new(1.0, during(t, 20.0, 50.0, 0.3, 0.1), 0.2, dice).on(Server::Pool(workers))
}

/// All calls are refused from second 20 to 25.
fn outage(t: f64, call: Call) -> Call {
    during(t, 20.0, 25.0, call.on(Server::Fails(Ending::Refused)), call)
}

impl Ordinary {
    /// The scenarios in which the dependency has room for all scored calls.
    #[rustfmt::skip]
    pub fn with_room() -> Vec<Self> {
        let new = Self::new;
        let after_outage = |name, call| Self { scored: (26.0, 80.0), ..new(name, call) };
        vec![
            new("tenant", |t, dice| match dice.random_bool(0.25) && t >= 20.0 {
                true => usual(dice).on(Server::Fails(Ending::Throttled)).unscored(),
                false => usual(dice),
            }),
            Self { rate: |t| during(t, 0.0, 20.0, 32.0, 60.0), ..new("tenant-burst", |t, dice| {
                match dice.random_bool(during(t, 0.0, 20.0, 1.0 / 16.0, 0.5)) {
                    true => usual(dice).on(Server::Quota(5.0)).unscored(),
                    false => usual(dice),
                }
            }) },
            Self { replicas: 4, rate: |_| 34.0, scored: (0.0, 60.0), ..new("not-found", |_, dice| {
                match dice.random_bool(15.0 / 17.0) {
                    true => usual(dice).on(Server::Fails(Ending::Invalid)).unscored(),
                    false => usual(dice),
                }
            }) },
            Self { replicas: 6, rate: |_| 15.0, states_timeouts: false, ..new("one-timeout", |t, dice| {
                let is_stray = (8.0..8.07).contains(&t);
                let median = 0.1 + 1.4 * ((t - 20.0) / 15.0).clamp(0.0, 1.0);
                if is_stray { Call::new(0.5, 1.0, 0.0, dice) } else { Call::new(10.0, median, 0.3, dice) }
            }) },
            Self { replicas: 6, rate: |_| 20.0, states_timeouts: false, ..new("endpoints-guessed", |t, dice| {
                match dice.random_bool(0.01) {
                    true => Call::new(0.5, 1.0, 0.0, dice).unscored(),
                    false => paths(during(t, 20.0, 50.0, 0.4, 0.05), dice),
                }
            }) },
            new("endpoints-shift", |t, dice| paths(during(t, 20.0, 60.0, 0.4, 0.05), dice)),
            new("endpoints-waves", |t, dice| paths(if t >= 20.0 && t % 20.0 < 8.0 { 0.6 } else { 0.02 }, dice)),
            new("cache", |t, dice| match dice.random_bool(during(t, 20.0, 50.0, 1.4 - t / 40.0, 0.1)) {
                true => Call::new(1.0, 0.45, 0.3, dice),
                false => Call::new(1.0, 0.005, 0.0, dice),
            }),
            new("heavy-tail", |_, dice| Call::new(1.0, 0.1, 1.1, dice)),
            new("deadlines-spent", |t, dice| match dice.random_bool(0.7) {
                true => {
                    let timeout = during(t, 20.0, 50.0, dice.random_range(0.01..0.09), 0.8);
                    Call::new(timeout, 0.1, 0.4, dice).unscored()
                }
                false => Call::new(1.0, 0.1, 0.4, dice),
            }),
            new("pauses", |t, dice| {
                let call = Call::new(1.0, 0.05, 0.3, dice);
                Call { work: call.work + (0.8 - (t + 5.0) % 10.0).max(0.0), ..call }
            }),
            after_outage("after-outage", |t, dice| outage(t, usual(dice))),
            Self { is_nested: true, ..after_outage("nested-outage", |t, dice| outage(t, usual(dice))) },
            Self { parts: 50, rate: |_| 1.0, ..after_outage("fan-out-outage", |t, dice| outage(t, usual(dice))) },
            after_outage("endpoints-outage", |t, dice| match dice.random_bool(0.2) {
                true => outage(t, Call::new(10.0, 3.0, 0.3, dice)),
                false => outage(t, usual(dice)),
            }),
        ]
    }

    /// The scenarios in which the dependency has a pool of workers or a quota.
    #[rustfmt::skip]
    pub fn without_room() -> Vec<Self> {
        let new = |name, call| Self { scored: (20.0, 70.0), ..Self::new(name, call) };
        let fan_out = |name, call| Self { parts: 50, rate: |_| 1.0, ..Self::new(name, call) };
        vec![
            new("overload", |t, dice| overload(t, 6, dice)),
            new("overload-tail", |t, dice| {
                let call = Call::new(1.0, during(t, 20.0, 50.0, 0.18, 0.06), 1.0, dice);
                Call { work: call.work.min(3.0), ..call.on(Server::Pool(6)) }
            }),
            new("overload-deadlines", |t, dice| Call { timeout: dice.random_range(0.3..2.0), ..overload(t, 6, dice) }),
            new("overload-endpoints", |t, dice| match dice.random_bool(during(t, 20.0, 50.0, 0.3, 0.05)) {
                true => Call::new(10.0, 2.0, 0.3, dice).on(Server::Pool(16)),
                false => Call::new(1.0, 0.05, 0.3, dice).on(Server::Pool(16)),
            }),
            Self { replicas: 30, is_nested: true, ..new("overload-nested", |t, dice| overload(t, 6, dice)) },
            Self { replicas: 8, is_nested: true, rate: |_| 13.0, ..Self::new("small-nested", |t, dice| overload(t, 2, dice)) },
            fan_out("overload-fan-out", |t, dice| {
                Call::new(1.0, during(t, 20.0, 50.0, 0.3, 0.08), 0.2, dice).on(Server::Pool(20))
            }),
            fan_out("fan-out-pool", |_, dice| Call::new(1.0, 0.08, 0.3, dice).on(Server::Pool(12))),
            fan_out("fan-out-quota", |_, dice| Call::new(1.0, 0.08, 0.3, dice).on(Server::Quota(90.0))),
        ]
    }

    /// All scenarios.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::with_room().into_iter().chain(Self::without_room())
    }

    /// The scenario with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|scenario| scenario.name == name)
    }

    fn new(name: &'static str, call: fn(f64, &mut SmallRng) -> Call) -> Self {
        Self {
            name,
            replicas: 10,
            busy: 0.0,
            patience: 1.0,
            nonsense: None,
            is_share_only: false,
            states_timeouts: true,
            is_nested: false,
            parts: 1,
            scored: (20.0, 80.0),
            rate: |_| 40.0,
            call,
        }
    }

    /// Sends the requests through a circuit that has only the option `adaptive`.
    pub fn run(&self, seed: u64) -> Served {
        let setup = Setup {
            nonsense: self.nonsense,
            is_share_only: self.is_share_only,
            ..Setup::new(Policy::new().adaptive(true), self.replicas)
        };
        let mut run = Run::new(self, seed);
        let journal = fleet::simulate(&mut run, seed, &setup);
        run.served(journal)
    }

    /// Sends the same requests through a guard in each process. A breaker opens for 3 s.
    pub fn run_local(&self, guard: Local, seed: u64) -> Served {
        let mut run = Run::new(self, seed);
        guard.simulate(&mut run, seed, self.replicas, 5, 3.0);
        run.served(Journal::default())
    }
}

#[derive(Clone)]
struct Run<'a> {
    scenario: &'a Ordinary,
    requests: VecDeque<Request>,
    /// By the id of their request.
    calls: Vec<Call>,
    /// When each worker is free. A quota uses the first.
    free_at: Vec<f64>,
    /// The scored requests by their first call, with the successes that each still needs.
    missing: BTreeMap<u64, u32>,
    wasted: f64,
}

impl<'a> Run<'a> {
    fn new(s: &'a Ordinary, seed: u64) -> Self {
        let (dice, mut at) = (&mut SmallRng::seed_from_u64(seed), 0.0);
        let (mut requests, mut calls, mut missing) = (VecDeque::new(), Vec::new(), BTreeMap::new());
        while at < s.scored.1 {
            let replica = dice.random_range(0..s.replicas) * usize::from(!dice.random_bool(s.busy));
            let first = calls.len() as u64;
            let shape = match s.parts {
                1 if s.is_nested => Shape::Outer,
                1 => Shape::Single,
                _ => Shape::Part(first),
            };
            for id in first..first + u64::from(s.parts) {
                let mut call = (s.call)(at, dice);
                call.timeout *= if replica == 0 { s.patience } else { 1.0 };
                missing.extend((call.is_scored && at >= s.scored.0).then_some((first, s.parts)));
                calls.push(call);
                requests.push_back(Request {
                    shape,
                    ..Request::new(replica, at, 0.0, id)
                });
            }
            at += exponential(dice) / (s.rate)(at);
        }
        Self {
            scenario: s,
            requests,
            calls,
            free_at: Vec::new(),
            missing,
            wasted: 0.0,
        }
    }

    fn served(&self, journal: Journal) -> Served {
        let good = self.missing.values().filter(|missing| **missing == 0).count();
        Served {
            good: 100.0 * good as f64 / self.missing.len() as f64,
            wasted: self.wasted,
            journal,
        }
    }

    /// The time of a call without a timeout, or how it is refused.
    fn serve(&mut self, call: Call, now: f64) -> Result<f64, Ending> {
        match call.server {
            Server::Unlimited => Ok(call.work),
            Server::Fails(ending) => Err(ending),
            Server::Pool(workers) => {
                self.free_at.resize(workers, 0.0);
                self.free_at.sort_by(f64::total_cmp);
                self.free_at[0] = self.free_at[0].max(now) + call.work;
                Ok(self.free_at[0] - now)
            }
            Server::Quota(rate) => {
                self.free_at.resize(1, 0.0);
                let full_at = self.free_at[0].max(now) + 1.0 / rate;
                if full_at > now + 1.0 {
                    return Err(Ending::Throttled);
                }
                self.free_at[0] = full_at;
                Ok(call.work)
            }
        }
    }
}

impl Load for Run<'_> {
    /// The last requests get the time to end.
    fn length(&self) -> f64 {
        self.scenario.scored.1 + 10.0
    }

    fn next_request(&mut self) -> Option<Request> {
        self.requests.pop_front()
    }

    fn predict(&self, request: &Request, now: f64) -> Answer {
        self.clone().call(request, now)
    }

    fn call(&mut self, request: &Request, now: f64) -> Answer {
        let call = self.calls[request.id as usize];
        let (ending, took) = match self.serve(call, now) {
            Ok(took) if took < call.timeout => (Ending::Success, took),
            Ok(_) => (Ending::TimedOut, call.timeout),
            Err(ending) => (ending, QUICK),
        };
        Answer::new(ending, took)
    }

    fn end(&mut self, request: Request, ending: Ending, _: f64) -> Option<Request> {
        let first = if let Shape::Part(first) = request.shape {
            first
        } else {
            request.id
        };
        if let Some(missing) = self.missing.get_mut(&first) {
            *missing -= u32::from(ending == Ending::Success);
        }
        self.wasted += f64::from(ending.is_wasted());
        None
    }

    fn reject(&mut self, _: &Request, _: f64) -> Option<f64> {
        None
    }

    /// The calls of a page have one deadline. So up to 17 reach it, as in a Go program.
    fn cancels_late(&self, request: &Request) -> bool {
        !request.id.is_multiple_of(17)
    }

    fn time_limit(&self, request: &Request) -> Option<f64> {
        self.scenario
            .states_timeouts
            .then(|| self.calls[request.id as usize].timeout)
    }
}
