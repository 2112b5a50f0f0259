//! Guards in each process. They are models of the usual libraries.

use std::collections::VecDeque;
use std::convert::Infallible;

use brama_core::policy::built_in::MAX_ATTEMPTS;
use clap::ValueEnum;
use rand::RngExt;

use crate::scenario::Scenario;
use crate::simulation::{self, Clock, Ending, Guard, Load, Request, Shape};
use crate::world::World;

/// The time that [`Local::Throttle`] remembers.
const THROTTLE_WINDOW: f64 = 3.0;

/// A kind of guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Local {
    /// Admits all calls
    None,
    /// Opens after 5 failures in a row
    Consecutive,
    /// Opens when half of the last 40 calls have failed, and judges 10 probes by the same share
    Rate,
    /// Client-side throttling of Google's SRE book with K = 2, and 5 free requests
    Throttle,
    /// Limits the running calls: times 0.9 after a timeout, plus 1 after a success near the limit
    Limit,
    /// Admits exactly the calls that the fault does not hit
    #[value(skip)]
    AllKnowing,
}

impl Local {
    /// Runs a scenario with this guard in each replica.
    pub fn run(self, scenario: &Scenario, seed: u64) -> World {
        let (mut world, p) = (World::new(scenario.clone(), seed), &scenario.parameters);
        self.simulate(&mut world, seed, p.replicas, MAX_ATTEMPTS, p.expiry);
        world
    }

    /// Runs a load with this guard in each process. `max_attempts`: the failures in a row for
    /// [`Local::Consecutive`]. `expiry`: the open period of breakers, in seconds.
    pub fn simulate(self, load: &mut dyn Load, seed: u64, processes: usize, max_attempts: u32, expiry: f64) {
        let run = max_attempts as usize;
        let replica = match self {
            Self::None => Replica::Unguarded,
            Self::AllKnowing => Replica::AllKnowing,
            Self::Consecutive => Replica::Breaker(Breaker::new(run, run, 1, 1.0, expiry)),
            Self::Rate => Replica::Breaker(Breaker::new(40, 20, 10, 0.5, expiry)),
            Self::Throttle => Replica::Throttle {
                requests: VecDeque::new(),
                accepts: VecDeque::new(),
            },
            Self::Limit => Replica::Limit {
                running: 0.0,
                most: 20.0,
            },
        };
        simulation::run(load, seed, |_| Replicas(vec![replica; processes]));
    }
}

struct Replicas(Vec<Replica>);

#[derive(Clone)]
enum Replica {
    Unguarded,
    AllKnowing,
    Breaker(Breaker),
    /// With the times of the recent requests and successes.
    Throttle {
        requests: VecDeque<f64>,
        accepts: VecDeque<f64>,
    },
    Limit {
        running: f64,
        most: f64,
    },
}

impl Guard for Replicas {
    /// The generation of a breaker.
    type Ticket = u64;
    type Event = Infallible;

    fn ask(&mut self, request: Request, clock: &mut Clock<Self>) {
        let now = clock.now;
        let ticket = match &mut self.0[request.replica] {
            Replica::Unguarded => Some(0),
            Replica::AllKnowing => (!clock.load.predict(&request, now).ending.is_wasted()).then_some(0),
            Replica::Breaker(breaker) => breaker.ask(request.shape, now),
            Replica::Throttle { requests, accepts } => {
                let [asked, accepted] = [&mut *requests, accepts].map(|times| {
                    times.drain(..times.partition_point(|at| *at <= now - THROTTLE_WINDOW));
                    times.len() as f64
                });
                let is_rejected = clock.dice.random::<f64>() < (asked - 5.0 - 2.0 * accepted) / (asked + 1.0);
                requests.extend(is_rejected.then_some(now));
                (!is_rejected).then_some(0)
            }
            Replica::Limit { running, most } => (*running + 1.0 <= *most).then(|| {
                *running += 1.0;
                0
            }),
        };
        match ticket {
            Some(ticket) => clock.admit(request, ticket),
            None => clock.reject(request),
        }
    }

    fn end(&mut self, replica: usize, generation: u64, ending: Ending, clock: &mut Clock<Self>) {
        let (now, has_failed) = (clock.now, ending.is_failure());
        match &mut self.0[replica] {
            Replica::Unguarded | Replica::AllKnowing => {}
            Replica::Breaker(breaker) if breaker.generation != generation => {}
            // An ignored probe gives its permit back.
            Replica::Breaker(breaker) if !has_failed && ending != Ending::Success => breaker.permits += 1,
            Replica::Breaker(breaker) => breaker.count(has_failed, now),
            Replica::Throttle { requests, accepts } => {
                requests.push_back(now);
                accepts.extend((!has_failed).then_some(now));
            }
            Replica::Limit { running, most } => {
                if ending == Ending::TimedOut {
                    *most = (0.9 * *most).max(1.0);
                } else if !has_failed && 2.0 * *running >= *most {
                    *most += 1.0;
                }
                *running -= 1.0;
            }
        }
    }

    fn handle(&mut self, event: Infallible, _: &mut Clock<Self>) {
        match event {}
    }
}

/// Opens when a share of the last calls has failed, and judges its probes by the same share.
#[derive(Clone, Default)]
struct Breaker {
    window: usize,
    minimum: usize,
    probes: usize,
    share: f64,
    expiry: f64,
    /// Whether each of the last calls has failed.
    last: VecDeque<bool>,
    generation: u64,
    permits: usize,
    open_until: Option<f64>,
    /// The shape of the last probe.
    probe: Option<Shape>,
}

impl Breaker {
    fn new(window: usize, minimum: usize, probes: usize, share: f64, expiry: f64) -> Self {
        Self {
            window,
            minimum,
            probes,
            share,
            expiry,
            ..Self::default()
        }
    }

    /// The calls inside and beside a probe pass without counting. Most libraries reject them, and
    /// then never close.
    fn ask(&mut self, shape: Shape, now: f64) -> Option<u64> {
        if let Some(until) = self.open_until {
            if shape == Shape::Inner || (matches!(shape, Shape::Part(_)) && self.probe == Some(shape)) {
                return Some(u64::MAX);
            }
            self.permits = self.permits.checked_sub(1).filter(|_| now >= until)?;
            self.probe = Some(shape);
        }
        Some(self.generation)
    }

    fn count(&mut self, has_failed: bool, now: f64) {
        if self.last.len() == self.window {
            self.last.pop_front();
        }
        self.last.push_back(has_failed);
        if self.last.len() < self.open_until.map_or(self.minimum, |_| self.probes) {
            return;
        }
        let failures = self.last.iter().filter(|has_failed| **has_failed).count();
        let opens = failures as f64 >= self.share * self.last.len() as f64;
        if opens || self.open_until.is_some() {
            self.generation += 1;
            self.last.clear();
            (self.permits, self.open_until) = (self.probes, opens.then_some(now + self.expiry));
        }
    }
}
