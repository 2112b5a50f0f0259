//! Runs a [`Load`] through a [`Guard`] in simulated time. A seed repeats a run exactly.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

/// The pause before a failed request is tried again.
pub const RETRY_PAUSE: f64 = 0.01;
/// How long a run continues after its last request, for the calls that wait for their guard.
const OVERTIME: f64 = 0.5;

/// A request of a user. Each attempt is one call.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// The process that serves it.
    pub replica: usize,
    /// When it arrives.
    pub at: f64,
    /// The calls that were made for it.
    pub(crate) attempt: u32,
    /// Decides which shard it needs.
    pub(crate) key: f64,
    pub(crate) id: u64,
}

impl Request {
    /// Decides what this attempt gets. So it gets the same with each guard.
    pub(crate) fn dice(&self) -> SmallRng {
        SmallRng::seed_from_u64(self.id.wrapping_add(self.attempt.into()))
    }

    pub(crate) fn next_attempt(self) -> Self {
        let attempt = self.attempt + 1;
        Self { attempt, ..self }
    }
}

/// How a call ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It succeeds.
    Success,
    /// It has an answer that says nothing about the dependency, such as "not found".
    Ignored,
    /// It fails as some calls always do, and no guard can avoid that.
    Chance,
    /// The fault makes it fail at once.
    Refused,
    /// The fault makes it pass its timeout.
    TimedOut,
    /// A quota has refused it with a 429.
    Throttled,
}

impl Ending {
    /// Whether a guard counts it as a failure.
    pub fn is_failure(self) -> bool {
        !matches!(self, Self::Success | Self::Ignored)
    }

    /// Whether the fault has caused it.
    pub fn is_wasted(self) -> bool {
        matches!(self, Self::Refused | Self::TimedOut | Self::Throttled)
    }
}

/// What a call gets.
#[derive(Clone, Copy, Debug)]
pub struct Answer {
    /// How it ends.
    pub ending: Ending,
    /// How long that takes.
    pub took: f64,
}

/// The requests of a fleet, and the dependency that answers them.
pub trait Load {
    /// The time before which all requests arrive.
    fn length(&self) -> f64;
    /// The next request. `None`: the load has ended.
    fn next_request(&mut self) -> Option<Request>;
    /// What a call would get now.
    fn predict(&self, request: &Request, now: f64) -> Answer;
    /// Makes a call.
    fn call(&mut self, request: &Request, now: f64) -> Answer;
    /// Ends a call. Returns the next attempt, which follows after [`RETRY_PAUSE`].
    fn end(&mut self, request: Request, ending: Ending, now: f64) -> Option<Request>;
    /// A guard has rejected a call. Returns the pause after which its caller asks again.
    fn reject(&mut self, request: &Request, now: f64) -> Option<f64>;
    /// The time limit of the calls of a replica, if its client knows it.
    fn time_limit(&self, _replica: usize) -> Option<f64> {
        None
    }
    /// Whether its callers give a timeout its class.
    fn has_classes(&self) -> bool {
        true
    }
}

/// Decides about the calls of all processes.
pub trait Guard: Sized {
    /// What the guard remembers of a call that it has admitted.
    type Ticket;
    /// What the guard can schedule.
    type Event;

    /// Decides about a call with [`Clock::admit`] or [`Clock::reject`], now or later.
    fn ask(&mut self, request: Request, clock: &mut Clock<Self>);
    /// A call has ended.
    fn end(&mut self, replica: usize, ticket: Self::Ticket, ending: Ending, clock: &mut Clock<Self>);
    /// The time of an event has come.
    fn handle(&mut self, event: Self::Event, clock: &mut Clock<Self>);
}

/// The time of a run, and what is scheduled.
pub struct Clock<'a, G: Guard> {
    /// The current time.
    pub now: f64,
    /// For the decisions of the guard. The requests do not depend on it.
    pub dice: SmallRng,
    /// The requests and the dependency.
    pub load: &'a mut dyn Load,
    /// The current time in nanoseconds.
    nanos: u64,
    /// The time of each step in nanoseconds, its number, and its place in `steps`.
    queue: BinaryHeap<Reverse<(u64, u64, usize)>>,
    steps: Vec<Option<Step<G>>>,
    free_places: Vec<usize>,
    scheduled: u64,
}

enum Step<G: Guard> {
    Arrive(Request),
    Retry(Request),
    End(Request, G::Ticket, Ending),
    Guard(G::Event),
}

impl<G: Guard> Clock<'_, G> {
    /// Makes a call.
    pub fn admit(&mut self, request: Request, ticket: G::Ticket) {
        let answer = self.load.call(&request, self.now);
        self.schedule_after(answer.took, Step::End(request, ticket, answer.ending));
    }

    /// Rejects a call.
    pub fn reject(&mut self, request: Request) {
        if let Some(pause) = self.load.reject(&request, self.now) {
            self.schedule_after(pause, Step::Retry(request));
        }
    }

    /// Gives the guard an event after this time.
    pub fn after(&mut self, delay: f64, event: G::Event) {
        self.schedule_after(delay, Step::Guard(event));
    }

    /// The current time in nanoseconds, without the rounding of `now`.
    pub fn nanos(&self) -> u64 {
        self.nanos
    }

    /// Gives the guard an event at this time in nanoseconds, or now if that has passed.
    pub fn at_nanos(&mut self, nanos: u64, event: G::Event) {
        self.schedule(nanos, Step::Guard(event));
    }

    fn schedule_after(&mut self, delay: f64, step: Step<G>) {
        self.schedule(self.nanos + to_nanos(delay), step);
    }

    fn schedule(&mut self, nanos: u64, step: Step<G>) {
        let place = self.free_places.pop().unwrap_or_else(|| {
            self.steps.push(None);
            self.steps.len() - 1
        });
        self.steps[place] = Some(step);
        self.scheduled += 1;
        self.queue
            .push(Reverse((nanos.max(self.nanos), self.scheduled, place)));
    }

    fn schedule_arrival(&mut self) {
        if let Some(request) = self.load.next_request() {
            self.schedule(to_nanos(request.at), Step::Arrive(request));
        }
    }

    fn next_step(&mut self) -> Option<Step<G>> {
        let Reverse((nanos, _, place)) = self.queue.pop()?;
        (self.nanos, self.now) = (nanos, nanos as f64 / 1e9);
        self.free_places.push(place);
        self.steps[place].take()
    }
}

fn to_nanos(seconds: f64) -> u64 {
    (seconds * 1e9).ceil() as u64
}

/// Runs a load. `start` creates the guard.
pub fn run<G: Guard>(load: &mut dyn Load, seed: u64, start: impl FnOnce(&mut Clock<G>) -> G) -> G {
    let ends_at = load.length() + OVERTIME;
    let mut clock = Clock {
        now: 0.0,
        dice: SmallRng::seed_from_u64(!seed),
        load,
        nanos: 0,
        queue: BinaryHeap::new(),
        steps: Vec::new(),
        free_places: Vec::new(),
        scheduled: 0,
    };
    let mut guard = start(&mut clock);
    clock.schedule_arrival();
    while let Some(step) = clock.next_step().filter(|_| clock.now <= ends_at) {
        match step {
            Step::Arrive(request) => {
                clock.schedule_arrival();
                guard.ask(request, &mut clock);
            }
            Step::Retry(request) => guard.ask(request, &mut clock),
            Step::End(request, ticket, ending) => {
                guard.end(request.replica, ticket, ending, &mut clock);
                if let Some(retry) = clock.load.end(request, ending, clock.now) {
                    clock.schedule_after(RETRY_PAUSE, Step::Retry(retry));
                }
            }
            Step::Guard(event) => guard.handle(event, &mut clock),
        }
    }
    guard
}

/// A random time with the mean 1.
pub(crate) fn exponential(random: &mut SmallRng) -> f64 {
    -(1.0 - random.random::<f64>()).ln()
}
