//! Generated loads whose callers cancel calls. A client sees only how long such a call has run.
//!
//! No call here delivers anything before its end, so no client can excuse it as a stream.

use std::ops::Range;

use brama_core::policy::Policy;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::fleet::{self, Setup};
use crate::simulation::{Answer, Ending, Load, Request, exponential, log_normal};

const LENGTH: f64 = 120.0;
/// When the hang, the deployment and the downloads happen.
const EVENT: Range<f64> = 40.0..72.0;
/// The time of a quick call.
const QUICK: f64 = 0.02;
/// The time after which the caller of a hanging call gives up.
const OUTER_TIMEOUT: f64 = 1.0;
/// The time after which a long poll is answered if nothing has happened.
const POLL_TIME: f64 = 20.0;

/// Why callers cancel their calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A slow call gets a twin, and is cancelled when that has succeeded.
    Hedging,
    /// Calls take seconds, and a third of the users leave before the end.
    UsersLeave,
    /// A request makes eight long calls at once, and a fifth of the requests are cancelled.
    Groups,
    /// A deployment cancels the ten long polls of one process after another.
    LongPolls,
    /// Downloads of seconds take the place of quick calls, and a fifth of the users leave.
    Downloads,
    /// The dependency hangs, and a timeout around the guard cancels each call.
    Hang,
}

impl Cause {
    /// Those with a dependency that works.
    pub const HARMLESS: [Self; 5] = [
        Self::Hedging,
        Self::UsersLeave,
        Self::Groups,
        Self::LongPolls,
        Self::Downloads,
    ];
}

/// What a guard has done with a load.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// The processes of the fleet.
    pub clients: usize,
    /// The rejected calls.
    pub rejected: u32,
    /// The calls that their callers would cancel.
    pub doomed: u32,
    /// Those of them that were made.
    pub cancelled: u32,
}

/// Sends the load of a seed through Brama.
pub fn run(cause: Cause, policy: Policy, seed: u64) -> Counts {
    let mut load = Calls::generate(cause, seed);
    let setup = Setup::new(policy, load.counts.clients);
    fleet::simulate(&mut load, seed, &setup);
    load.counts
}

struct Calls {
    /// When each call begins, its process, and what it gets. The id of a request is its position.
    all: Vec<(f64, usize, Answer)>,
    arrived: usize,
    counts: Counts,
}

/// A call that needs `took`, and whose caller waits for `patience`.
fn call(took: f64, patience: f64) -> Answer {
    let ending = if took <= patience {
        Ending::Success
    } else {
        Ending::Cancelled
    };
    let took = took.min(patience);
    Answer { ending, took }
}

/// The calls of a request that arrives at `at`, each with its start. `long`: the median time of a
/// long call.
fn calls_of_request(cause: Cause, at: f64, long: f64, dice: &mut SmallRng) -> Vec<(f64, Answer)> {
    let quick = QUICK * log_normal(0.3, dice);
    let slow = long * log_normal(0.5, dice);
    match cause {
        Cause::Hedging if dice.random_bool(0.1) => {
            let delay = long / 8.0;
            let loser = call(f64::INFINITY, delay + quick + 0.001);
            vec![(at, loser), (at + delay, call(quick, f64::INFINITY))]
        }
        Cause::UsersLeave => vec![(at, call(slow, 2.5 * long * exponential(dice)))],
        Cause::Groups => {
            let patience = if dice.random_bool(0.2) {
                dice.random_range(0.0..slow)
            } else {
                f64::INFINITY
            };
            Vec::from([(); 8].map(|()| (at, call(slow * log_normal(0.2, dice), patience))))
        }
        Cause::Downloads if at >= EVENT.start => vec![(at, call(slow, 4.5 * long * exponential(dice)))],
        Cause::Hang if EVENT.contains(&at) => vec![(at, call(f64::INFINITY, OUTER_TIMEOUT))],
        _ => vec![(at, call(quick, f64::INFINITY))],
    }
}

/// The polls of one worker, which polls again at once.
fn polls(cancelled_at: f64, dice: &mut SmallRng) -> Vec<(f64, Answer)> {
    let (mut at, mut polls) = (dice.random::<f64>(), Vec::new());
    while at < LENGTH {
        let took = POLL_TIME.min(POLL_TIME * exponential(dice));
        let patience = if at < cancelled_at {
            cancelled_at - at
        } else {
            f64::INFINITY
        };
        polls.push((at, call(took, patience)));
        at += took.min(patience) + QUICK;
    }
    polls
}

impl Calls {
    fn generate(cause: Cause, seed: u64) -> Self {
        let dice = &mut SmallRng::seed_from_u64(seed);
        let clients = [1, 3, 12][(seed % 3) as usize];
        let rates: &[f64] = if cause == Cause::Hang {
            &[15.0]
        } else {
            &[0.3, 2.0, 10.0]
        };
        let (rate, long) = (
            rates.choose(dice).copied().unwrap_or(1.0),
            dice.random_range(2.0..8.0),
        );
        let mut all = Vec::new();
        for client in 0..clients {
            let mut own = Vec::new();
            if cause == Cause::LongPolls {
                let cancelled_at = dice.random_range(EVENT);
                (0..10).for_each(|_| own.extend(polls(cancelled_at, dice)));
            } else {
                let mut at = exponential(dice) / rate;
                while at < LENGTH {
                    own.extend(calls_of_request(cause, at, long, dice));
                    at += exponential(dice) / rate;
                }
            }
            all.extend(own.into_iter().map(|(at, answer)| (at, client, answer)));
        }
        all.retain(|(at, ..)| *at < LENGTH);
        all.sort_by(|a, b| a.0.total_cmp(&b.0));
        let doomed = all
            .iter()
            .filter(|(.., answer)| answer.ending == Ending::Cancelled);
        let counts = Counts {
            clients,
            doomed: doomed.count() as u32,
            ..Counts::default()
        };
        Self {
            all,
            arrived: 0,
            counts,
        }
    }
}

impl Load for Calls {
    fn length(&self) -> f64 {
        LENGTH
    }

    fn next_request(&mut self) -> Option<Request> {
        let (at, client, _) = *self.all.get(self.arrived)?;
        self.arrived += 1;
        Some(Request::new(client, at, 0.0, self.arrived as u64 - 1))
    }

    fn predict(&self, request: &Request, _now: f64) -> Answer {
        self.all[request.id as usize].2
    }

    fn call(&mut self, request: &Request, now: f64) -> Answer {
        let answer = self.predict(request, now);
        self.counts.cancelled += u32::from(answer.ending == Ending::Cancelled);
        answer
    }

    fn end(&mut self, _request: Request, _ending: Ending, _now: f64) -> Option<Request> {
        None
    }

    fn reject(&mut self, _request: &Request, _now: f64) -> Option<f64> {
        self.counts.rejected += 1;
        None
    }
}
