//! A small fleet that streams the answers of a language model, in simulated time.
//!
//! The first item of a healthy stream takes about 0.3 s. The whole stream takes 0.3 to 40 s, with a
//! median of 3 s. A trouble hits the calls that begin during it, so older streams still end well.

use std::collections::VecDeque;
use std::ops::Range;

use brama_core::policy::{Policy, built_in};
use clap::{Args, ValueEnum};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::fleet::{self, Journal, Setup};
use crate::local::Local;
use crate::scenario::positive;
use crate::simulation::{Answer, Ending, Load, Request, exponential, log_normal};

/// The service of the job that shares a quota with the users.
pub const JOB: &str = "embeddings";
/// The healthy time before and after the trouble.
const HEALTHY_TIME: f64 = 40.0;
/// The median times of the first item, and of the rest of a stream.
const FIRST_ITEM: f64 = 0.3;
const REST: f64 = 2.7;
const LONGEST_STREAM: f64 = 40.0;
/// The time of a refused call.
const QUICK: f64 = 0.02;
/// The streams that a dependency with a queue runs, for each call per second of the fleet. That is
/// half of what the fleet needs.
const STREAMS_PER_RATE: f64 = 2.5;
/// The threads of the job, and the calls per second that each makes for one of the users.
const JOB_THREADS: usize = 2;
const THREAD_RATE: f64 = 0.8;
/// The open period of the breaker in each process.
const OPEN_PERIOD: f64 = 10.0;

/// What happens to the dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Trouble {
    /// Every new call gets a 529
    Refused,
    /// Every new stream breaks halfway
    Breaking,
    /// Every new stream falls silent after its first item
    Stalling,
    /// No first item arrives, and `stream_timeout` is 5 s
    Silent,
    /// The dependency runs half of the streams, and queues the rest
    Queue,
    /// The same, but only the SDK has the timeout of 15 s. The circuit's is 80 s
    QueueSdk,
    /// Answers become five times as long
    Longer,
    /// For four minutes, a named job shares a quota of twice the users' calls
    Job,
    /// A quota refuses half of the calls with 429
    Quota,
    /// 3 % of the calls get a 429
    RareQuota,
    /// 5 % of the streams break
    StrayBreaks,
    /// Half of the calls get a 529
    HalfRefused,
    /// All running streams are cut once
    Cut,
    /// The streams of one process break
    SickProcess,
}

/// The fleet of the users.
#[derive(Args, Clone, Copy, Debug)]
pub struct Users {
    /// Size of the fleet
    #[arg(long, default_value_t = Self::USUAL.processes, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub processes: u16,
    /// Calls per second of the whole fleet
    #[arg(long, default_value_t = Self::USUAL.rate, value_parser = positive)]
    pub rate: f64,
    /// Processes that report a stream only at its end, like clients of 0.14
    #[arg(long, default_value_t = Self::USUAL.old_clients)]
    pub old_clients: u16,
}

impl Users {
    /// Four processes with one call per second each.
    pub const USUAL: Self = Self {
        processes: 4,
        rate: 4.0,
        old_clients: 0,
    };
}

/// What the users have got in one run. Times are seconds, and infinite if nothing has happened.
#[derive(Clone, Debug, Default)]
pub struct Served {
    /// The time from the start of the trouble to the first rejection.
    pub first_rejection: f64,
    /// The calls that were sent during the trouble.
    pub sent: f64,
    /// The calls that have failed.
    pub failed: f64,
    /// The calls that were rejected.
    pub rejected: f64,
    /// The median wait for the first item or an error, of the calls in `sent`.
    pub wait: f64,
    /// The time from the end of the trouble to the last rejection, or else 0.
    pub return_time: f64,
    /// The successes of the job.
    pub of_job: f64,
    /// What the cluster has decided. It is empty for the other guards.
    pub journal: Journal,
}

impl Served {
    /// The time from the start of the trouble to the first stop or limit of the fleet.
    pub fn first_incident(&self) -> f64 {
        (self.journal.incidents.first()).map_or(f64::INFINITY, |incident| incident.start - HEALTHY_TIME)
    }
}

/// The median of some figures, or 0 if there are none.
pub fn median(figures: impl IntoIterator<Item = f64>) -> f64 {
    let mut figures = Vec::from_iter(figures);
    figures.sort_by(f64::total_cmp);
    figures.get(figures.len() / 2).copied().unwrap_or(0.0)
}

impl Trouble {
    /// Runs the load through an adaptive circuit.
    pub fn with_brama(self, users: Users, seed: u64) -> Served {
        let mut policy = Policy::new().adaptive(true);
        let mut services = vec!["chat".to_owned(); users.processes.into()];
        if self == Self::Job {
            policy = policy.background_services([JOB]);
            services.push(JOB.to_owned());
        }
        let mut setup = Setup::new(policy, services.len());
        (setup.services, setup.old_clients) = (services, users.old_clients.into());
        let mut run = Run::new(self, users, seed);
        run.served.journal = fleet::simulate(&mut run, seed, &setup);
        run.finish()
    }

    /// Runs the load through a guard in each process. A breaker sees only the end of a stream.
    pub fn with_local(self, guard: Local, users: Users, seed: u64) -> Served {
        let (mut run, processes) = (Run::new(self, users, seed), usize::from(users.processes) + 1);
        guard.simulate(&mut run, seed, processes, built_in::MAX_ATTEMPTS, OPEN_PERIOD);
        run.finish()
    }

    fn time(self) -> Range<f64> {
        HEALTHY_TIME..HEALTHY_TIME + if self == Self::Job { 240.0 } else { 80.0 }
    }

    /// The longest wait for an item.
    fn timeout(self) -> f64 {
        if self == Self::Silent { 5.0 } else { 15.0 }
    }
}

#[derive(Clone)]
struct Run {
    trouble: Trouble,
    users: Users,
    requests: VecDeque<Request>,
    /// With a queue: when each stream ends that runs or waits, in ascending order.
    ends: Vec<f64>,
    /// Until when the quota is used.
    used_until: f64,
    /// The time to retry of the current rejection.
    advice: f64,
    waits: Vec<f64>,
    served: Served,
}

impl Run {
    fn new(trouble: Trouble, users: Users, seed: u64) -> Self {
        let (dice, processes) = (&mut SmallRng::seed_from_u64(seed), users.processes.into());
        let (mut requests, mut at) = (Vec::new(), 0.0);
        while at < trouble.time().end + HEALTHY_TIME {
            requests.push(Request::new(
                dice.random_range(0..processes),
                at,
                dice.random(),
                dice.random(),
            ));
            at += exponential(dice) / users.rate;
        }
        for _ in 0..JOB_THREADS * usize::from(trouble == Trouble::Job) {
            requests.push(Request::new(processes, HEALTHY_TIME, 0.0, dice.random()));
        }
        requests.sort_by(|a, b| a.at.total_cmp(&b.at));
        Self {
            trouble,
            users,
            requests: requests.into(),
            ends: Vec::new(),
            used_until: 0.0,
            advice: 0.0,
            waits: Vec::new(),
            served: Served {
                first_rejection: f64::INFINITY,
                ..Served::default()
            },
        }
    }

    fn finish(self) -> Served {
        Served {
            wait: median(self.waits),
            ..self.served
        }
    }

    fn is_of_job(&self, request: &Request) -> bool {
        request.replica == usize::from(self.users.processes)
    }

    /// Takes a token from a bucket with the calls of a second, unless it is empty. `quota`: a
    /// multiple of the users' rate.
    fn takes_token(&mut self, quota: f64, now: f64) -> bool {
        let has_token = self.used_until < now + 1.0;
        if has_token {
            self.used_until = self.used_until.max(now) + 1.0 / (quota * self.users.rate);
        }
        has_token
    }

    /// Puts a stream into the queue. It leaves the queue if it times out.
    fn enqueue(&mut self, first: f64, rest: f64, now: f64) -> Answer {
        let (time, slots) = (
            self.trouble.time(),
            (STREAMS_PER_RATE * self.users.rate).ceil() as usize,
        );
        self.ends.retain(|end| *end > now);
        let ahead = self.ends.len().checked_sub(slots).filter(|_| time.contains(&now));
        let wait = first + ahead.map_or(0.0, |ahead| self.ends[ahead].min(time.end) - now);
        if wait > self.trouble.timeout() {
            return Answer::new(Ending::TimedOut, self.trouble.timeout());
        }
        self.ends.push(now + wait + rest);
        self.ends.sort_by(f64::total_cmp);
        Answer::stream(Ending::Success, wait, rest)
    }

    fn answer_job(&mut self, request: &Request, now: f64) -> Answer {
        // The job also pauses for this time after a 429.
        let took = log_normal(0.2, &mut request.dice()) / (THREAD_RATE * self.users.rate);
        let has_token = self.takes_token(2.0, now);
        self.served.of_job += f64::from(has_token);
        Answer::new(
            if has_token {
                Ending::Success
            } else {
                Ending::Throttled
            },
            took,
        )
    }

    fn answer_user(&mut self, request: &Request, now: f64) -> Answer {
        let (dice, trouble, time) = (&mut request.dice(), self.trouble, self.trouble.time());
        let first = FIRST_ITEM * log_normal(0.3, dice);
        let rest = (REST * log_normal(1.0, dice)).min(LONGEST_STREAM - first);
        let good = Answer::stream(Ending::Success, first, rest);
        let broken = Answer::stream(Ending::Refused, first, rest / 2.0);
        let [refused, throttled] =
            [Ending::Refused, Ending::Throttled].map(|ending| Answer::new(ending, QUICK));
        match trouble {
            Trouble::Queue | Trouble::QueueSdk => self.enqueue(first, rest, now),
            Trouble::Cut if (now + first..now + first + rest).contains(&time.start) => {
                Answer::stream(Ending::Refused, first, time.start - now - first)
            }
            _ if !time.contains(&now) => good,
            Trouble::Refused => refused,
            Trouble::HalfRefused if request.key < 0.5 => refused,
            Trouble::Breaking => broken,
            Trouble::StrayBreaks if request.key < 0.05 => broken,
            Trouble::SickProcess if request.replica + 1 == usize::from(self.users.processes) => broken,
            Trouble::Stalling => Answer::stream(Ending::TimedOut, first, trouble.timeout()),
            Trouble::Silent => Answer::new(Ending::TimedOut, trouble.timeout()),
            Trouble::Longer => Answer::stream(Ending::Success, first, 5.0 * rest),
            Trouble::Job if !self.takes_token(2.0, now) => throttled,
            Trouble::Quota if !self.takes_token(0.5, now) => throttled,
            Trouble::RareQuota if request.key < 0.03 => throttled,
            _ => good,
        }
    }
}

impl Load for Run {
    fn length(&self) -> f64 {
        self.trouble.time().end + HEALTHY_TIME
    }

    fn next_request(&mut self) -> Option<Request> {
        self.requests.pop_front()
    }

    fn predict(&self, request: &Request, now: f64) -> Answer {
        self.clone().call(request, now)
    }

    fn call(&mut self, request: &Request, now: f64) -> Answer {
        if self.is_of_job(request) {
            return self.answer_job(request, now);
        }
        let answer = self.answer_user(request, now);
        self.served.failed += f64::from(answer.ending.is_failure());
        if self.trouble.time().contains(&now) {
            self.served.sent += 1.0;
            self.waits.push(answer.first_item.unwrap_or(answer.took));
        }
        answer
    }

    fn end(&mut self, request: Request, _: Ending, now: f64) -> Option<Request> {
        (self.is_of_job(&request) && now < self.trouble.time().end).then(|| request.next_attempt())
    }

    fn advise(&mut self, seconds: f64) {
        self.advice = seconds;
    }

    /// The job waits for the time to retry, and a user does not try again.
    fn reject(&mut self, request: &Request, now: f64) -> Option<f64> {
        let time = self.trouble.time();
        if self.is_of_job(request) {
            return (now < time.end).then_some(self.advice.max(0.1));
        }
        self.served.rejected += 1.0;
        self.served.first_rejection = self.served.first_rejection.min(now - time.start);
        self.served.return_time = (now - time.end).max(0.0);
        None
    }

    /// An old client has only the timeout for the whole stream.
    fn time_limit(&self, request: &Request) -> Option<f64> {
        let is_old = request.replica < usize::from(self.users.old_clients);
        Some(if is_old || self.trouble == Trouble::QueueSdk {
            80.0
        } else {
            self.trouble.timeout()
        })
    }
}
