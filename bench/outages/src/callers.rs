//! Generated callers of a healthy dependency, whose calls can look like trouble: they cancel calls,
//! change their rate, or make client errors. One load has a real hang, for comparison.
//!
//! No call here delivers anything before its end, so no client can excuse it as a stream.

use std::ops::Range;

use brama_core::policy::Policy;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::fleet::{self, Setup};
use crate::simulation::{Answer, Ending, Load, Request, exponential, log_normal};

const LENGTH: f64 = 100.0;
/// Until its start all calls are quick, so the circuit has regular successes. Most causes then last
/// for the rest of the run, which is long enough for a page. The others last for this time.
const EVENT: Range<f64> = 15.0..47.0;
/// The time of a quick call.
const QUICK: f64 = 0.02;
/// The time after which the caller of a hanging call gives up.
const OUTER_TIMEOUT: f64 = 1.0;
/// The time after which a long poll is answered if nothing has happened.
const POLL_TIME: f64 = 20.0;

/// What the callers do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A slow call gets a twin, and is cancelled when that has succeeded.
    Hedging,
    /// Each call is a hedge, which loses against another provider after a scattered time.
    LosingHedges,
    /// Calls take seconds, and a third of the users leave before the end.
    UsersLeave,
    /// All users leave after a scattered time.
    AllLeave,
    /// A request makes eight long calls at once, and a fifth of the requests are cancelled.
    Groups,
    /// A deployment cancels the ten long polls of one process after another.
    LongPolls,
    /// Each process has one consumer, which cancels each idle poll after the same time.
    IdlePolls,
    /// Each process has one poll that is never answered.
    EndlessPoll,
    /// Bursts of calls follow long silences.
    Bursts,
    /// The rate of the calls rises twentyfold, as in the morning.
    Ramp,
    /// Up to all calls raise an error for a 4xx.
    ClientErrors,
    /// The dependency hangs, and a timeout around the guard cancels each call.
    Hang,
}

impl Cause {
    /// Those with a dependency that works.
    pub const HARMLESS: [Self; 11] = [
        Self::Hedging,
        Self::LosingHedges,
        Self::UsersLeave,
        Self::AllLeave,
        Self::Groups,
        Self::LongPolls,
        Self::IdlePolls,
        Self::EndlessPoll,
        Self::Bursts,
        Self::Ramp,
        Self::ClientErrors,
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
    /// The incidents, each of which pages.
    pub incidents: usize,
}

/// Sends the load of a seed through Brama.
pub fn run(cause: Cause, policy: Policy, seed: u64) -> Counts {
    let mut load = Calls::generate(cause, seed);
    let setup = Setup::new(policy, load.counts.clients);
    let incidents = fleet::simulate(&mut load, seed, &setup).incidents.len();
    Counts {
        incidents,
        ..load.counts
    }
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
    Answer::new(ending, took)
}

/// The calls of a request that arrives at `at`, each with its start. `long`: the median time of a
/// long call.
fn calls_of_request(cause: Cause, at: f64, long: f64, dice: &mut SmallRng) -> Vec<(f64, Answer)> {
    let quick = QUICK * log_normal(0.3, dice);
    let slow = long * log_normal(0.5, dice);
    match cause {
        _ if at < EVENT.start => vec![(at, call(quick, f64::INFINITY))],
        Cause::LosingHedges => vec![(at, call(f64::INFINITY, long / 4.0 * dice.random_range(0.7..2.1)))],
        Cause::AllLeave => vec![(at, call(f64::INFINITY, long * dice.random_range(0.3..1.8)))],
        Cause::IdlePolls | Cause::EndlessPoll => Vec::new(),
        Cause::Bursts if at % (5.0 * long) > 1.0 => Vec::new(),
        Cause::Bursts => {
            Vec::from([(); 20].map(|()| (at, call(quick * log_normal(1.0, dice), f64::INFINITY))))
        }
        Cause::ClientErrors if EVENT.contains(&at) && dice.random_bool((long / 6.0).min(1.0)) => {
            let ending = Ending::Raised([400, 401, 403, 404, 409, 422][dice.random_range(0..6)]);
            vec![(at, Answer::new(ending, quick))]
        }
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
        // Of each process.
        let rate = match cause {
            Cause::Hang => 15.0,
            _ => dice.random_range(1.0..12.0) / clients as f64,
        };
        let long = dice.random_range(2.0..8.0);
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
                    let factor = match cause {
                        Cause::Ramp => (0.2 + (at - EVENT.end) / long).clamp(0.2, 4.0),
                        _ => 1.0,
                    };
                    at += exponential(dice) / rate / factor;
                }
            }
            let mut at = EVENT.start + dice.random::<f64>();
            while at < LENGTH && matches!(cause, Cause::IdlePolls | Cause::EndlessPoll) {
                let wait = if cause == Cause::IdlePolls {
                    long / 4.0
                } else {
                    LENGTH
                };
                own.push((at, call(f64::INFINITY, wait)));
                at += wait + 0.001;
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
