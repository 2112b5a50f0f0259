//! The requests of a [`Scenario`], and the dependency that answers them.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::scenario::{Capacity, Fault, Scenario};
use crate::simulation::{Answer, Ending, Load, Request, exponential};

/// The length of a step of the time series.
pub const STEP: f64 = 0.1;
/// The time of a refused call.
const QUICK: f64 = 0.005;
/// The capacity of a healthy dependency, as a share of the load.
const SPARE_CAPACITY: f64 = 1.5;
/// A cold cache is full after the answers to this many seconds of the whole load.
const WARM_UP: f64 = 8.0;
/// The time over which a thrashing dependency feels its load.
const LOAD_MEMORY: f64 = 0.3;

/// One run of a scenario.
#[derive(Debug)]
pub struct World {
    /// What happens in it.
    pub scenario: Scenario,
    /// The requests that have succeeded, by the step in which they arrived.
    pub good: Vec<u32>,
    /// The calls that the fault has made fail, by the step in which they began.
    pub wasted: Vec<u32>,
    arrivals: SmallRng,
    next_at: f64,
    /// Until when the dependency has work.
    busy_until: f64,
    cached: f64,
    /// The calls of about the last [`LOAD_MEMORY`], and the time of the last one.
    recent_calls: (f64, f64),
}

impl World {
    /// The same seed gives the same requests, and the same chance failures.
    pub fn new(scenario: Scenario, seed: u64) -> Self {
        let steps = (scenario.parameters.length / STEP) as usize + 1;
        Self {
            scenario,
            good: vec![0; steps],
            wasted: vec![0; steps],
            arrivals: SmallRng::seed_from_u64(seed),
            next_at: 0.0,
            busy_until: 0.0,
            cached: 0.0,
            recent_calls: (0.0, 0.0),
        }
    }

    /// What a call would get now, and until when the dependency would then have work.
    ///
    /// The dependency serves its queue in order, also calls whose callers have left. It drops calls
    /// beyond three timeouts of work.
    fn answer(&self, request: &Request, now: f64) -> (Answer, f64) {
        let (scenario, p) = (&self.scenario, &self.scenario.parameters);
        let mut random = request.dice();
        let mut took = p.latency * (1.0 + exponential(&mut random)) / 2.0;
        let (is_chance, luck) = (random.random_bool(p.noise), random.random::<f64>());
        let in_fault = (p.from..p.from + p.lasts).contains(&now);
        let fault = match now >= p.from {
            true if in_fault => scenario.during,
            true => scenario.after,
            false => Fault::None,
        };
        let mut busy_until = self.busy_until;
        let answer = Answer::new;
        match fault {
            Fault::Requests(share) if request.key < share => {
                return (answer(Ending::Refused, QUICK), busy_until);
            }
            Fault::Refused(sick) if request.replica < sick => {
                return (answer(Ending::Refused, QUICK), busy_until);
            }
            Fault::Flaky(sick, share) if request.replica < sick && luck < share => {
                return (answer(Ending::Refused, QUICK), busy_until);
            }
            Fault::Flapping(time) if (now - p.from) % (2.0 * time) < time => {
                return (answer(Ending::Refused, QUICK), busy_until);
            }
            Fault::Hanging(sick) if request.replica < sick => {
                return (answer(Ending::TimedOut, p.timeout), busy_until);
            }
            _ => {}
        }
        if in_fault {
            took += scenario.slowdown;
        }
        let capacity = match scenario.capacity {
            Capacity::Thrashing
                if in_fault && luck > (p.capacity * self.load() / self.calls_a_second(now)).powi(2) =>
            {
                return (answer(Ending::Refused, QUICK), busy_until);
            }
            Capacity::Unlimited | Capacity::Thrashing => None,
            Capacity::Reduced if in_fault => Some(p.capacity),
            Capacity::ColdCache if now >= p.from => {
                Some(0.2 + 1.3 * (self.cached / WARM_UP / self.load()).min(1.0))
            }
            Capacity::Reduced | Capacity::ColdCache => Some(SPARE_CAPACITY),
        };
        if let Some(capacity) = capacity {
            let wait = (busy_until - now).max(0.0);
            took += wait;
            if wait < 3.0 * p.timeout {
                busy_until = now + wait + 1.0 / (capacity * self.load());
            }
        }
        let answer = match is_chance {
            _ if took > p.timeout => answer(Ending::TimedOut, p.timeout),
            false => answer(Ending::Success, took),
            true if scenario.quick_noise && now >= p.from => answer(Ending::Chance, QUICK),
            true => answer(Ending::Chance, took),
        };
        (answer, busy_until)
    }

    fn calls_a_second(&self, now: f64) -> f64 {
        let (calls, at) = self.recent_calls;
        calls * ((at - now) / LOAD_MEMORY).exp() / LOAD_MEMORY
    }

    /// The requests a second of the whole fleet.
    fn load(&self) -> f64 {
        self.scenario.parameters.rate * self.scenario.parameters.replicas as f64
    }
}

impl Load for World {
    fn length(&self) -> f64 {
        self.scenario.parameters.length
    }

    fn predict(&self, request: &Request, now: f64) -> Answer {
        self.answer(request, now).0
    }

    fn next_request(&mut self) -> Option<Request> {
        let (load, random) = (self.load(), &mut self.arrivals);
        let replica = random.random_range(0..self.scenario.parameters.replicas);
        let replica = if random.random_bool(self.scenario.busy) {
            0
        } else {
            replica
        };
        let request = Request::new(replica, self.next_at, random.random(), random.random());
        self.next_at += exponential(random) / load;
        (request.at < self.scenario.parameters.length).then_some(request)
    }

    fn call(&mut self, request: &Request, now: f64) -> Answer {
        let answer;
        (answer, self.busy_until) = self.answer(request, now);
        self.recent_calls = (self.calls_a_second(now) * LOAD_MEMORY + 1.0, now);
        match answer.ending {
            Ending::Success => self.good[(request.at / STEP) as usize] += 1,
            ending if ending.is_wasted() && now < self.scenario.parameters.length => {
                self.wasted[(now / STEP) as usize] += 1;
            }
            _ => {}
        }
        answer
    }

    fn end(&mut self, request: Request, ending: Ending, now: f64) -> Option<Request> {
        let parameters = &self.scenario.parameters;
        if ending == Ending::Success && now > parameters.from + parameters.lasts {
            self.cached += 1.0;
        }
        (ending.is_failure() && request.attempt < self.scenario.retries).then(|| request.next_attempt())
    }

    fn reject(&mut self, _: &Request, _: f64) -> Option<f64> {
        None
    }

    /// As the callers of the real nodes. The controller must then find the timeout by itself.
    fn has_classes(&self) -> bool {
        false
    }
}
