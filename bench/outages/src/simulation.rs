//! Runs a [`World`] with a [`Guard`] in simulated time. A seed repeats a run exactly.

use std::collections::BTreeMap;

use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::scenario::Scenario;
use crate::world::{Ending, RETRY_PAUSE, Request, World};

/// Decides about the calls of all replicas.
pub trait Guard: Sized {
    /// What the guard remembers of a call that it has admitted.
    type Ticket;
    /// What the guard can schedule.
    type Event;

    /// Decides about a call. The guard admits it with [`Clock::admit`], now or later.
    fn ask(&mut self, request: Request, clock: &mut Clock<Self>);
    /// A call has ended.
    fn end(&mut self, replica: usize, ticket: Self::Ticket, ending: Ending, clock: &mut Clock<Self>);
    /// The time of an event has come.
    fn handle(&mut self, event: Self::Event, clock: &mut Clock<Self>);
}

/// The time of a run, and what is scheduled.
pub struct Clock<G: Guard> {
    /// The current time.
    pub now: f64,
    /// For the decisions of the guard. The requests do not depend on it.
    pub dice: SmallRng,
    /// The dependency.
    pub world: World,
    /// By their time in nanoseconds, and then in the order in which they were scheduled.
    steps: BTreeMap<(u64, u64), Step<G>>,
    scheduled: u64,
}

enum Step<G: Guard> {
    Arrive(Request),
    Retry(Request),
    End(Request, G::Ticket, Ending),
    Guard(G::Event),
}

impl<G: Guard> Clock<G> {
    /// Makes a call. Returns how long it takes.
    pub fn admit(&mut self, request: Request, ticket: G::Ticket) -> f64 {
        let answer = self.world.call(&request, self.now);
        self.schedule(self.now + answer.took, Step::End(request, ticket, answer.ending));
        answer.took
    }

    /// Gives the guard an event after this time.
    pub fn after(&mut self, delay: f64, event: G::Event) {
        self.schedule(self.now + delay, Step::Guard(event));
    }

    fn schedule(&mut self, at: f64, step: Step<G>) {
        self.scheduled += 1;
        self.steps
            .insert(((at * 1e9).ceil() as u64, self.scheduled), step);
    }

    fn schedule_arrival(&mut self) {
        if let Some(request) = self.world.next_request() {
            self.schedule(request.at, Step::Arrive(request));
        }
    }
}

/// Runs a scenario. `start` creates the guard.
pub fn run<G: Guard>(scenario: &Scenario, seed: u64, start: impl FnOnce(&mut Clock<G>) -> G) -> (World, G) {
    let mut clock = Clock {
        now: 0.0,
        dice: SmallRng::seed_from_u64(!seed),
        world: World::new(scenario.clone(), seed),
        steps: BTreeMap::new(),
        scheduled: 0,
    };
    let mut guard = start(&mut clock);
    clock.schedule_arrival();
    while let Some(((nanos, _), step)) = clock.steps.pop_first() {
        clock.now = nanos as f64 / 1e9;
        match step {
            // A result is counted when its call begins.
            _ if clock.now > scenario.parameters.length + 0.5 => break,
            Step::Arrive(request) => {
                clock.schedule_arrival();
                guard.ask(request, &mut clock);
            }
            Step::Retry(request) => guard.ask(request, &mut clock),
            Step::End(request, ticket, ending) => {
                guard.end(request.replica, ticket, ending, &mut clock);
                if let Some(retry) = clock.world.end(request, ending, clock.now) {
                    clock.schedule(clock.now + RETRY_PAUSE, Step::Retry(retry));
                }
            }
            Step::Guard(event) => guard.handle(event, &mut clock),
        }
    }
    (clock.world, guard)
}
