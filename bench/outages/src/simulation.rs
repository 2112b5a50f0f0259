//! Runs a [`Load`] through a [`Guard`] in simulated time. A seed repeats a run exactly.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// The pause before a failed request is tried again.
pub const RETRY_PAUSE: f64 = 0.01;
/// How long a run continues after its last request, for the calls that wait for their guard.
const OVERTIME: f64 = 0.5;
/// The time between two items of a stream.
const ITEM_GAP: f64 = 0.5;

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
    /// How its call relates to other calls.
    pub shape: Shape,
}

/// How a call relates to other calls of its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// It is independent.
    Single,
    /// It guards a function, which makes one [`Shape::Inner`] call and ends with it.
    Outer,
    /// It runs inside an admitted call.
    Inner,
    /// It is one of the parallel calls of this page. The first error cancels the others.
    Part(u64),
}

impl Request {
    /// An independent request that has made no call yet.
    pub(crate) fn new(replica: usize, at: f64, key: f64, id: u64) -> Self {
        let (attempt, shape) = (0, Shape::Single);
        Self {
            replica,
            at,
            attempt,
            key,
            id,
            shape,
        }
    }

    /// The request from its start: a retry of an inner call repeats the outer one too.
    fn outermost(self) -> Self {
        let shape = if self.shape == Shape::Inner {
            Shape::Outer
        } else {
            self.shape
        };
        Self { shape, ..self }
    }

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
    /// Another call of its page has failed or was rejected.
    Cancelled,
    /// The caller has made a mistake, and counts the 404 as a failure.
    Invalid,
    /// The caller's library raises an error for this 4xx.
    Raised(u16),
    /// It fails as some calls always do, and no guard can avoid that.
    Chance,
    /// The fault makes it fail at once.
    Refused,
    /// The fault makes it pass its timeout.
    TimedOut,
    /// A quota has refused it with a 429.
    Throttled,
    /// The fault makes it fail at once, with a 503 that names a time to retry.
    Deferred,
}

impl Ending {
    /// Whether a guard counts it as a failure.
    pub fn is_failure(self) -> bool {
        !matches!(self, Self::Success | Self::Ignored | Self::Cancelled)
    }

    /// Whether the fault has caused it.
    pub fn is_wasted(self) -> bool {
        matches!(
            self,
            Self::Refused | Self::TimedOut | Self::Throttled | Self::Deferred
        )
    }
}

/// What a call gets.
#[derive(Clone, Copy, Debug)]
pub struct Answer {
    /// How it ends.
    pub ending: Ending,
    /// How long that takes.
    pub took: f64,
    /// For a stream: the time until its first item. Further items follow until its end.
    pub first_item: Option<f64>,
}

impl Answer {
    /// The answer to a call that delivers nothing before its end.
    pub fn new(ending: Ending, took: f64) -> Self {
        Self {
            ending,
            took,
            first_item: None,
        }
    }

    /// A stream that goes on for `length` after its first item.
    pub fn stream(ending: Ending, first_item: f64, length: f64) -> Self {
        Self {
            ending,
            took: first_item + length,
            first_item: Some(first_item),
        }
    }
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
    /// Gets the time to retry of the rejection that follows.
    fn advise(&mut self, _seconds: f64) {}
    /// A guard has rejected a call. Returns the pause after which its caller asks again.
    fn reject(&mut self, request: &Request, now: f64) -> Option<f64>;
    /// The time limit of a call, if its client knows it.
    fn time_limit(&self, _request: &Request) -> Option<f64> {
        None
    }
    /// Whether its callers give a timeout its class.
    fn has_classes(&self) -> bool {
        true
    }
    /// Whether the next call of the page times out too, before the timeout of this one cancels it.
    fn cancels_late(&self, _request: &Request) -> bool {
        false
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
    /// A stream has delivered an item. Returns its new ticket.
    fn item(&mut self, _replica: usize, ticket: Self::Ticket, _clock: &mut Clock<Self>) -> Self::Ticket {
        ticket
    }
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
    /// The outer calls that run, by the id of their request.
    outer_calls: BTreeMap<u64, G::Ticket>,
    /// By page: the places of the ends of its calls. `None`: the page has failed.
    pages: BTreeMap<u64, Option<Vec<usize>>>,
}

enum Step<G: Guard> {
    Arrive(Request),
    Retry(Request),
    /// An item of a stream, with its ending and the time that is left until then.
    Item(Request, G::Ticket, Ending, f64),
    End(Request, G::Ticket, Ending),
    Guard(G::Event),
    /// Ends an outer call whose inner one was rejected.
    Abandon(Request),
    /// What is left of the end of a cancelled call.
    Nothing,
}

impl<G: Guard> Clock<'_, G> {
    /// Makes a call.
    pub fn admit(&mut self, request: Request, ticket: G::Ticket) {
        if request.shape == Shape::Outer {
            self.outer_calls.insert(request.id, ticket);
            let shape = Shape::Inner;
            self.schedule_after(0.0, Step::Retry(Request { shape, ..request }));
            return;
        }
        let answer = self.load.call(&request, self.now);
        if let Some(wait) = answer.first_item {
            self.schedule_after(
                wait,
                Step::Item(request, ticket, answer.ending, answer.took - wait),
            );
            return;
        }
        let place = self.schedule_after(answer.took, Step::End(request, ticket, answer.ending));
        if let Shape::Part(page) = request.shape {
            match self.pages.entry(page).or_insert(Some(Vec::new())) {
                Some(places) => places.push(place),
                None => self.cancel(place, page),
            }
        }
    }

    /// Rejects a call.
    pub fn reject(&mut self, request: Request) {
        if request.shape == Shape::Inner {
            self.schedule_after(0.0, Step::Abandon(request));
        }
        self.fail_page(&request);
        if let Some(pause) = self.load.reject(&request, self.now) {
            self.schedule_after(pause, Step::Retry(request.outermost()));
        }
    }

    /// The admitted call inside which this one runs.
    pub fn outer_call(&self, request: &Request) -> Option<&G::Ticket> {
        self.outer_calls
            .get(&request.id)
            .filter(|_| request.shape == Shape::Inner)
    }

    fn fail_page(&mut self, request: &Request) {
        if let Shape::Part(page) = request.shape {
            for place in self.pages.insert(page, None).flatten().unwrap_or_default() {
                self.cancel(place, page);
            }
        }
    }

    /// Ends the call at this place now, unless it has ended and another step has the place.
    fn cancel(&mut self, place: usize, page: u64) {
        let runs =
            |step: &mut Step<G>| matches!(step, Step::End(call, ..) if call.shape == Shape::Part(page));
        if let Some(Step::End(request, ticket, _)) = self.steps[place].take_if(runs) {
            self.steps[place] = Some(Step::Nothing);
            self.schedule_after(0.0, Step::End(request, ticket, Ending::Cancelled));
        }
    }

    /// Ends the call inside which this one has run.
    fn end_outer_call(&mut self, guard: &mut G, request: &Request, ending: Ending) {
        if request.shape == Shape::Inner
            && let Some(ticket) = self.outer_calls.remove(&request.id)
        {
            guard.end(request.replica, ticket, ending, self);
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

    fn schedule_after(&mut self, delay: f64, step: Step<G>) -> usize {
        self.schedule(self.nanos + to_nanos(delay), step)
    }

    /// Returns the place of the step.
    fn schedule(&mut self, nanos: u64, step: Step<G>) -> usize {
        let place = self.free_places.pop().unwrap_or_else(|| {
            self.steps.push(None);
            self.steps.len() - 1
        });
        self.steps[place] = Some(step);
        self.scheduled += 1;
        self.queue
            .push(Reverse((nanos.max(self.nanos), self.scheduled, place)));
        place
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
        outer_calls: BTreeMap::new(),
        pages: BTreeMap::new(),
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
            Step::Item(request, ticket, ending, left) => {
                let ticket = guard.item(request.replica, ticket, &mut clock);
                // A stream that times out is silent from its first item on.
                if left > ITEM_GAP && ending != Ending::TimedOut {
                    clock.schedule_after(ITEM_GAP, Step::Item(request, ticket, ending, left - ITEM_GAP));
                } else {
                    clock.schedule_after(left, Step::End(request, ticket, ending));
                }
            }
            Step::End(request, ticket, ending) => {
                guard.end(request.replica, ticket, ending, &mut clock);
                clock.end_outer_call(&mut guard, &request, ending);
                let is_racing = ending == Ending::TimedOut && clock.load.cancels_late(&request);
                if ending.is_failure() && !is_racing {
                    clock.fail_page(&request);
                }
                if let Some(retry) = clock.load.end(request, ending, clock.now) {
                    clock.schedule_after(RETRY_PAUSE, Step::Retry(retry.outermost()));
                }
            }
            Step::Abandon(request) => clock.end_outer_call(&mut guard, &request, Ending::Ignored),
            Step::Nothing => {}
            Step::Guard(event) => guard.handle(event, &mut clock),
        }
    }
    guard
}

/// A random time with the mean 1.
pub(crate) fn exponential(random: &mut SmallRng) -> f64 {
    -(1.0 - random.random::<f64>()).ln()
}

/// A log-normal factor with the median 1. `sigma`: the standard deviation of its logarithm.
pub(crate) fn log_normal(sigma: f64, random: &mut SmallRng) -> f64 {
    let normal = (2.0 * exponential(random)).sqrt() * random.random_range(0.0..std::f64::consts::TAU).cos();
    (sigma * normal).exp()
}
