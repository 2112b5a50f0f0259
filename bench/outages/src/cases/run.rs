//! The requests of a case with one guard: the model of its dependency, and what has happened.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::{Case, Fault, Kind, LONGEST_CALL, LONGEST_STREAM};
use crate::simulation::{Answer, Ending, Load, Request, Shape, log_normal};

/// The time of a call that is refused or ignored.
const QUICK: f64 = 0.003;
/// A dependency drops the calls beyond a queue of this many timeouts.
const QUEUE_TIMEOUTS: f64 = 3.0;
/// A quota allows a burst of the calls of this time.
const QUOTA_BURST: f64 = 1.0;
/// The rejections of one process within this time can share a record.
const RECORD_TIME: f64 = 0.05;

/// What has happened to a call.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    /// It has begun, and will end like this.
    Began(Ending),
    Ended(Ending),
    /// This number of calls was rejected.
    Rejected(u32),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Record {
    pub(super) at: f64,
    pub(super) process: usize,
    pub(super) step: Step,
}

/// One run of a case.
#[derive(Clone, Debug)]
pub struct Run<'a> {
    case: &'a Case,
    /// By their time.
    pub(super) records: Vec<Record>,
    /// The scored requests that have got an answer.
    pub(super) good: u32,
    /// Those of them in processes that no fault makes sick.
    pub(super) good_of_healthy: u32,
    /// Whether the guard has admitted or rejected each request.
    is_decided: Vec<bool>,
    arrived: usize,
    /// Until when the dependency has work, or has used its quota.
    busy_until: f64,
    /// When each process has started, or has begun its last call.
    called_at: Vec<f64>,
    /// The id of the request on which the worker of each process loops.
    looping: Vec<Option<u64>>,
    /// The successes of each page.
    pages: BTreeMap<u64, u32>,
    /// The requests and the pages that have arrived after the last fault, and were rejected.
    pub(super) rejected_later: BTreeSet<u64>,
}

impl<'a> Run<'a> {
    /// A run that has not begun.
    pub fn new(case: &'a Case) -> Self {
        Self {
            case,
            records: Vec::new(),
            good: 0,
            good_of_healthy: 0,
            is_decided: vec![false; case.requests.len()],
            arrived: 0,
            busy_until: 0.0,
            called_at: case.processes.iter().map(|process| process.life.start).collect(),
            looping: vec![None; case.processes.len()],
            pages: BTreeMap::new(),
            rejected_later: BTreeSet::new(),
        }
    }

    /// Whether both runs have the same calls and rejections, at the same times.
    pub fn repeats(&self, other: &Self) -> bool {
        self.records == other.records
    }

    /// The requests that the guard has neither admitted nor rejected.
    pub(super) fn undecided(&self) -> impl Iterator<Item = &Request> {
        let requests = self.case.requests.iter().zip(&self.is_decided);
        requests.filter_map(|(request, is_decided)| (!is_decided).then_some(request))
    }

    fn record(&mut self, request: &Request, step: Step, at: f64) {
        let process = request.replica;
        self.records.push(Record { at, process, step });
        let index = self.case.requests.partition_point(|other| other.at < request.at);
        self.is_decided[index] = true;
    }

    /// What a call would get now, and the next `busy_until`.
    fn answer(&self, request: &Request, now: f64) -> (Answer, f64) {
        let (case, mut dice) = (self.case, request.dice());
        let answer = Answer::new;
        let (latency, timeout) = case.path(request);
        let failure = |fault: &Fault, after: f64| match fault.kind {
            _ if fault.hangs => answer(Ending::TimedOut, timeout),
            Kind::Key | Kind::Quota if !fault.has_503 => answer(Ending::Throttled, QUICK),
            Kind::ShardRetry => answer(Ending::Deferred, QUICK),
            Kind::Invalid => answer(Ending::Invalid, latency / 2.0),
            _ => answer(Ending::Refused, after + QUICK),
        };
        let mut took = latency * dice.random_range(2.0 - LONGEST_CALL..LONGEST_CALL);
        let [stray, ignored, luck] = [(); 3].map(|()| dice.random::<f64>());
        let mut busy_until = self.busy_until;
        if case.ignores_always && ignored < case.ignored {
            return (answer(Ending::Cancelled, QUICK), busy_until);
        }
        for fault in case.faults.iter().filter(|fault| fault.time.contains(&now)) {
            let capacity = fault.share * case.load * f64::from(case.parts);
            let (wait, work) = ((busy_until - now).max(0.0), 1.0 / capacity);
            let is_hit = match fault.kind {
                Kind::Once if self.called_at[request.replica] < fault.time.start => {
                    return (answer(Ending::Chance, QUICK), busy_until);
                }
                Kind::None | Kind::Once | Kind::Paths => false,
                Kind::Invalid if case.is_dead(request.replica, now) => false,
                Kind::Key if luck >= fault.share => false,
                Kind::Key if wait >= QUOTA_BURST || fault.quota == 0.0 => true,
                Kind::Key => {
                    busy_until = now + wait + work / fault.quota;
                    false
                }
                Kind::Quota if wait >= QUOTA_BURST => true,
                Kind::Quota => {
                    busy_until = now + wait + work;
                    false
                }
                Kind::Slower => {
                    took += (fault.share * timeout - latency).max(0.0);
                    false
                }
                // It also serves the calls whose callers have left.
                Kind::Queue => {
                    took += wait;
                    if wait < QUEUE_TIMEOUTS * case.timeout {
                        busy_until = now + wait + work;
                    }
                    false
                }
                kind if kind.hits_sick() => case.processes[request.replica].is_sick,
                _ => luck < fault.share,
            };
            if is_hit {
                return (failure(fault, 0.0), busy_until);
            }
        }
        let is_cut = |fault: &&Fault| fault.cuts && (now..now + took).contains(&fault.time.start);
        let answer = match case.faults.iter().find(is_cut) {
            _ if took > timeout => answer(Ending::TimedOut, timeout),
            _ if ignored < case.ignored => answer(Ending::Ignored, QUICK),
            Some(fault) => failure(fault, fault.time.start - now),
            None if stray < case.noise && now < case.healthy_at() => answer(Ending::Chance, took),
            None => answer(Ending::Success, took),
        };
        (answer, busy_until)
    }

    /// Turns an answer into a stream, if the case has streams.
    fn as_stream(&self, answer: Answer, request: &Request, now: f64) -> Answer {
        let Some(streams) = self.case.streaming else {
            return answer;
        };
        // These dice are independent of those that have chosen the answer.
        let dice = &mut SmallRng::seed_from_u64(request.dice().random());
        let length = streams.length * log_normal(1.0, dice).min(LONGEST_STREAM);
        let first_at = now + answer.took;
        let is_cut = |fault: &&Fault| fault.cuts && (first_at..first_at + length).contains(&fault.time.start);
        match (answer.ending, self.case.faults.iter().find(is_cut)) {
            (Ending::Success, None) => Answer::stream(Ending::Success, answer.took, length),
            (Ending::Success, Some(fault)) => {
                Answer::stream(Ending::Refused, answer.took, fault.time.start - first_at)
            }
            (Ending::Chance, _) if streams.breaks => {
                Answer::stream(Ending::Chance, answer.took, length / 2.0)
            }
            (Ending::Refused, _) if streams.breaks && answer.took <= QUICK => {
                Answer::stream(Ending::Refused, self.case.path(request).0, length / 2.0)
            }
            _ => answer,
        }
    }

    fn count_good(&mut self, request: &Request) {
        if request.at < self.case.scored_until {
            self.good += 1;
            self.good_of_healthy += u32::from(!self.case.processes[request.replica].is_sick);
        }
    }

    fn is_alive(&self, request: &Request, now: f64) -> bool {
        now < self.case.processes[request.replica].life.end
    }
}

impl Load for Run<'_> {
    fn length(&self) -> f64 {
        self.case.length
    }

    fn next_request(&mut self) -> Option<Request> {
        self.arrived += 1;
        self.case.requests.get(self.arrived - 1).copied()
    }

    fn predict(&self, request: &Request, now: f64) -> Answer {
        self.as_stream(self.answer(request, now).0, request, now)
    }

    fn call(&mut self, request: &Request, now: f64) -> Answer {
        let answer;
        (answer, self.busy_until) = self.answer(request, now);
        let answer = self.as_stream(answer, request, now);
        self.called_at[request.replica] = now;
        if matches!(answer.ending, Ending::Success | Ending::Ignored) && self.case.parts == 1 {
            self.count_good(request);
        }
        self.record(request, Step::Began(answer.ending), now);
        answer
    }

    fn end(&mut self, request: Request, ending: Ending, now: f64) -> Option<Request> {
        self.record(&request, Step::Ended(ending), now);
        if let (Shape::Part(page), Ending::Success) = (request.shape, ending) {
            let successes = self.pages.entry(page).or_default();
            *successes += 1;
            if *successes == self.case.parts {
                self.count_good(&request);
            }
        }
        let looping = &mut self.looping[request.replica];
        looping.take_if(|id| *id == request.id && !ending.is_failure());
        let may_retry = *looping == Some(request.id) || request.attempt < self.case.retries;
        (ending.is_failure() && may_retry && self.is_alive(&request, now)).then(|| request.next_attempt())
    }

    /// A worker takes the first rejected request of its process, and tries until it has an answer.
    fn reject(&mut self, request: &Request, now: f64) -> Option<f64> {
        if request.at >= self.case.healthy_at() {
            self.rejected_later.insert(match request.shape {
                Shape::Part(page) => page,
                _ => request.id,
            });
        }
        let looping = self.looping[request.replica];
        match self.records.last_mut() {
            Some(Record {
                at,
                process,
                step: Step::Rejected(calls),
            }) if looping == Some(request.id) && *process == request.replica && now < *at + RECORD_TIME => {
                *calls += 1;
            }
            _ => self.record(request, Step::Rejected(1), now),
        }
        let pause = self.case.processes[request.replica].loop_pause?;
        let is_taken = *self.looping[request.replica].get_or_insert(request.id) == request.id;
        (is_taken && self.is_alive(request, now)).then_some(pause)
    }

    fn time_limit(&self, request: &Request) -> Option<f64> {
        self.case
            .states_timeouts
            .then(|| self.case.outer_timeout * self.case.path(request).1)
    }
}
