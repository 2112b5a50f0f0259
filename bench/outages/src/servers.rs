//! Models of the servers and the load of `bench/servers`, for tests in simulated time.

use std::collections::VecDeque;
use std::time::Duration;

use brama_core::policy::Policy;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::fleet::{self, Journal, Setup};
use crate::simulation::{Answer, Ending, Load, Request, exponential, log_normal};

/// The healthy capacity, as a multiple of the load.
const HEADROOM: f64 = 1.5;
/// The time of a refused call, and the pause of a worker after a rejection.
const QUICK: f64 = 0.002;
const PAUSE: f64 = 0.02;
/// The seconds of a fixed window.
const WINDOW: f64 = 10.0;
/// When [`Server::QueuesLater`] begins to queue, as a part of the fault, and its capacity from then
/// on, as a part of the load.
const QUEUE_FROM: f64 = 1.0 / 3.0;
const QUEUE_CAPACITY: f64 = 0.5;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Server {
    /// Workers with one queue. They also serve the calls whose callers have left.
    Workers,
    /// Workers with one queue, which a call leaves at its timeout, as with a `statement_timeout`.
    Cancelling,
    Unlimited,
    /// In the last two thirds of the fault, it answers only half of the load, and queues the rest.
    QueuesLater,
    /// A bucket for the calls of one second.
    Quota,
    /// A quota for each fixed window of [`WINDOW`] seconds.
    Windows,
    /// A quota that refuses with 503. Its answers become five times as slow, whatever the load.
    Slowing,
    /// It delays ten calls above its rate and refuses further ones with 503, as nginx can.
    Delaying,
    /// A quota for the last two seconds, in which refused calls count too.
    Counted,
    /// Refusing calls takes its capacity: with the `load` of the last second, it answers the share
    /// `(capacity / load)^2`.
    Thrashing,
    /// All calls end like this during the fault.
    Down(Ending),
    /// The share of failures grows from none to all during the fault.
    Decaying,
}

/// A fleet, a server and a fault from 10 to 40 s of 48. Times are seconds.
#[derive(Clone, Debug)]
pub struct Overload {
    /// Its name in tables.
    pub name: &'static str,
    server: Server,
    replicas: usize,
    rate: f64,
    latency: f64,
    timeout: f64,
    /// The timeout of the circuit, as a multiple of that at which calls fail.
    outer_timeout: f64,
    /// Multiplies the times of the fault and of the run.
    stretch: f64,
    /// The fault multiplies the load and the time of a call, and adds to that time.
    spike: f64,
    slowdown: f64,
    added: f64,
    retries: u32,
    /// The workers of a job in two more replicas. They retry rejections.
    workers: usize,
    /// The replicas with five times the timeout.
    patient: usize,
}

/// The calls from the start of the fault on.
#[derive(Debug)]
pub struct Served {
    /// The good requests, in % of the possible ones.
    pub good: f64,
    /// The failed calls.
    pub wasted: f64,
    /// What the cluster has decided.
    pub journal: Journal,
}

impl Overload {
    /// All scenarios for a fleet with these requests a second and this time of a call.
    #[rustfmt::skip]
    pub fn all(replicas: usize, rate: f64, latency: f64) -> Vec<Self> {
        let new = |name, server| Self {
            name, server, replicas, rate, latency,
            timeout: 1.0, outer_timeout: 1.0, stretch: 1.0, spike: 1.0, slowdown: 1.0, added: 0.0, retries: 0, workers: 0, patient: 0,
        };
        let spike = |name, server| Self { spike: 3.0, ..new(name, server) };
        let long = |name, server| Self { rate: rate / 10.0, latency: 6.0, timeout: 30.0, stretch: 4.0, ..spike(name, server) };
        let backlog = |name| Self { slowdown: 3.0, ..new(name, Server::Workers) };
        // A small fleet whose calls jump to this part of their timeout.
        let far = |name, part: f64, server| Self {
            rate: 0.3 * rate, latency: 0.33, timeout: 3.3, stretch: 2.0, added: part * 3.3 - 0.33, ..new(name, server)
        };
        vec![
            backlog("backlog"),
            Self { replicas: 3, ..backlog("three") },
            Self { replicas: 10 * replicas, ..backlog("crowd") },
            Self { rate: rate / 20.0, latency: 10.0 * latency, timeout: 10.0, stretch: 4.0, ..backlog("quiet") },
            Self { retries: 1, ..spike("spike", Server::Workers) },
            long("long-spike", Server::Workers),
            Self { workers: 80, ..new("batch", Server::Workers) },
            Self { timeout: 5.0, outer_timeout: 4.0, stretch: 4.0, spike: 4.0, ..new("statement-timeout", Server::Cancelling) },
            spike("quota", Server::Quota),
            long("long-quota", Server::Quota),
            Self { replicas: 4, rate: rate / 3.0, spike: 1.75, ..new("windows", Server::Windows) },
            Self { replicas: 4, rate: rate / 3.0, timeout: f64::INFINITY, ..spike("slowing-503", Server::Slowing) },
            Self { replicas: 4, rate: rate / 3.0, timeout: f64::INFINITY, ..spike("delaying-503", Server::Delaying) },
            spike("counted", Server::Counted),
            Self { spike: 4.0, ..new("thrashing", Server::Thrashing) },
            new("lock", Server::Down(Ending::TimedOut)),
            Self { outer_timeout: 30.0, ..new("lock-two-timeouts", Server::Down(Ending::TimedOut)) },
            new("restart", Server::Down(Ending::Refused)),
            Self { added: 0.55, ..new("far", Server::Unlimited) },
            far("far-40", 0.4, Server::Unlimited),
            far("far-52", 0.52, Server::Unlimited),
            far("far-65", 0.65, Server::Unlimited),
            far("far-80", 0.8, Server::Unlimited),
            far("far-90", 0.9, Server::Unlimited),
            far("far-then-queue", 0.5, Server::QueuesLater),
            Self { added: 0.0, slowdown: 3.0, ..far("small-backlog", 0.0, Server::Workers) },
            Self { added: 1.0, patient: replicas.div_ceil(5), ..new("two-services", Server::Unlimited) },
            Self { slowdown: 4.5, ..new("slower", Server::Unlimited) },
            Self { slowdown: 4.5, spike: 0.5, ..new("slower-fewer", Server::Unlimited) },
            spike("burst", Server::Unlimited),
            Self { stretch: 4.0, ..new("decay", Server::Decaying) },
        ]
    }

    /// The same scenario, with the times of the fault and of the run multiplied by `stretch`.
    #[must_use]
    pub fn stretched(self, stretch: f64) -> Self {
        Self { stretch, ..self }
    }

    /// Sends the load through an adaptive circuit, with or without `slow_call_duration`.
    pub fn run(&self, has_slow_limit: bool, seed: u64) -> Served {
        let mut policy = Policy::new().adaptive(true);
        if has_slow_limit && self.timeout.is_finite() {
            policy = policy.slow_call_duration(Duration::from_secs_f64(self.timeout / 2.0));
        }
        let setup = Setup::new(policy, self.replicas + self.workers.min(2));
        let mut run = Run::new(self, seed);
        let journal = fleet::simulate(&mut run, seed, &setup);
        Served {
            good: 100.0 * run.good / run.possible,
            wasted: run.wasted,
            journal,
        }
    }

    /// From 0 at the start of the fault to 1 at its end.
    fn progress(&self, at: f64) -> f64 {
        (at / self.stretch - 10.0) / 30.0
    }

    fn has_fault(&self, at: f64) -> bool {
        (0.0..1.0).contains(&self.progress(at))
    }

    fn timeout_of(&self, replica: usize) -> f64 {
        self.timeout * if replica < self.patient { 5.0 } else { 1.0 }
    }
}

#[derive(Clone)]
struct Run<'a> {
    scenario: &'a Overload,
    /// The key of a request is the time of its call.
    requests: VecDeque<Request>,
    /// When each worker is free. A quota uses the first.
    free_at: Vec<f64>,
    recent_calls: VecDeque<f64>,
    possible: f64,
    good: f64,
    wasted: f64,
}

impl<'a> Run<'a> {
    fn new(s: &'a Overload, seed: u64) -> Self {
        let dice = &mut SmallRng::seed_from_u64(seed);
        let request = Request::new;
        let of_job = |worker| request(s.replicas + worker % 2, 10.0 + dice.random::<f64>(), s.latency, 0);
        let mut requests: Vec<_> = (0..s.workers).map(of_job).collect();
        let (mut at, mut possible) = (0.0, 0.0);
        while at < 48.0 * s.stretch {
            let mut takes = s.latency * log_normal(0.5, dice) * (-0.125_f64).exp();
            let replica = dice.random_range(0..s.replicas);
            let (mut rate, mut share) = (s.rate, 1.0);
            if s.has_fault(at) {
                (takes, rate) = (takes * s.slowdown + s.added, rate * s.spike);
                share = match s.server {
                    Server::Down(_) => 0.0,
                    Server::Unlimited => 1.0,
                    Server::QueuesLater if s.progress(at) < QUEUE_FROM => 1.0,
                    Server::QueuesLater => QUEUE_CAPACITY,
                    Server::Decaying => 1.0 - s.progress(at),
                    _ => (HEADROOM / s.slowdown / s.spike).min(1.0),
                };
            }
            possible += share * f64::from(s.progress(at) >= 0.0 && takes < s.timeout_of(replica));
            requests.push(request(replica, at, takes, dice.random()));
            at += exponential(dice) / rate;
        }
        requests.sort_by(|a, b| a.at.total_cmp(&b.at));
        Self {
            scenario: s,
            requests: requests.into(),
            free_at: vec![0.0; (HEADROOM * s.rate * s.latency).round().max(1.0) as usize],
            recent_calls: VecDeque::new(),
            possible,
            good: 0.0,
            wasted: 0.0,
        }
    }

    /// The time of a call without a timeout, or how it is refused.
    fn serve(&mut self, request: &Request, now: f64) -> Result<f64, Ending> {
        let (s, takes) = (self.scenario, request.key);
        let quota = HEADROOM * s.rate;
        match s.server {
            Server::Workers => {
                self.free_at.sort_by(f64::total_cmp);
                self.free_at[0] = self.free_at[0].max(now) + takes;
                return Ok(self.free_at[0] - now);
            }
            Server::Cancelling => {
                self.free_at.sort_by(f64::total_cmp);
                let ends_at = self.free_at[0].max(now) + takes;
                if ends_at < now + s.timeout {
                    self.free_at[0] = ends_at;
                }
                return Ok(ends_at - now);
            }
            Server::QueuesLater if (QUEUE_FROM..1.0).contains(&s.progress(now)) => {
                let wait = (self.free_at[0] - now).max(0.0);
                self.free_at[0] = now + wait + 1.0 / (QUEUE_CAPACITY * s.rate);
                return Ok(wait + takes);
            }
            Server::Quota if self.free_at[0] > now + 1.0 => return Err(Ending::Throttled),
            Server::Quota => self.free_at[0] = self.free_at[0].max(now) + 1.0 / quota,
            Server::Slowing if self.free_at[0] > now + 0.25 => return Err(Ending::Refused),
            Server::Delaying if self.free_at[0] > now + 10.0 / quota => return Err(Ending::Refused),
            Server::Slowing => {
                self.free_at[0] = self.free_at[0].max(now) + 1.0 / quota;
                return Ok(s.latency * (1.0 + 15.0 * s.progress(now)).clamp(1.0, 5.0));
            }
            Server::Delaying => {
                self.free_at[0] = self.free_at[0].max(now) + 1.0 / quota;
                return Ok(self.free_at[0] - now - 1.0 / quota + s.latency);
            }
            Server::Counted => {
                self.recent_calls.push_back(now);
                self.recent_calls.retain(|at| now < at + 2.0);
                if self.recent_calls.len() as f64 > 2.0 * quota {
                    return Err(Ending::Throttled);
                }
            }
            Server::Windows => {
                self.recent_calls.push_back(now);
                self.recent_calls.retain(|at| now - now % WINDOW <= *at);
                if self.recent_calls.len() as f64 > WINDOW * quota {
                    return Err(Ending::Throttled);
                }
            }
            Server::Thrashing => {
                self.recent_calls.push_back(now);
                self.recent_calls.retain(|at| now < at + 1.0);
                let answered = (quota / self.recent_calls.len() as f64).powi(2);
                if request.dice().random::<f64>() > answered {
                    return Err(Ending::Throttled);
                }
            }
            Server::Down(Ending::TimedOut) if s.has_fault(now) => return Ok(40.0 * s.stretch - now + takes),
            Server::Down(ending) if s.has_fault(now) => return Err(ending),
            Server::Decaying if s.has_fault(now) && request.dice().random_bool(s.progress(now)) => {
                return Err(Ending::Refused);
            }
            _ => {}
        }
        Ok(takes)
    }
}

impl Load for Run<'_> {
    fn length(&self) -> f64 {
        48.0 * self.scenario.stretch
    }

    fn next_request(&mut self) -> Option<Request> {
        self.requests.pop_front()
    }

    fn predict(&self, request: &Request, now: f64) -> Answer {
        self.clone().call(request, now)
    }

    fn call(&mut self, request: &Request, now: f64) -> Answer {
        let (s, timeout) = (self.scenario, self.scenario.timeout_of(request.replica));
        let (ending, took) = match self.serve(request, now) {
            Ok(took) if took < timeout => (Ending::Success, took),
            Ok(_) => (Ending::TimedOut, timeout),
            Err(ending) => (ending, QUICK),
        };
        if s.progress(request.at) >= 0.0 {
            self.good += f64::from(!ending.is_failure() && request.replica < s.replicas);
            self.wasted += f64::from(ending.is_failure());
        }
        Answer::new(ending, took)
    }

    fn end(&mut self, request: Request, ending: Ending, now: f64) -> Option<Request> {
        let retries = ending.is_failure() && request.attempt < self.scenario.retries;
        (retries || self.reject(&request, now).is_some()).then(|| request.next_attempt())
    }

    fn reject(&mut self, request: &Request, now: f64) -> Option<f64> {
        (request.replica >= self.scenario.replicas && self.scenario.has_fault(now)).then_some(PAUSE)
    }

    fn time_limit(&self, request: &Request) -> Option<f64> {
        Some(self.scenario.outer_timeout * self.scenario.timeout_of(request.replica))
            .filter(|limit| limit.is_finite())
    }
}
