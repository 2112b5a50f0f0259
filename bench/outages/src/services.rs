//! An interactive service and jobs that share one dependency, in simulated time.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use brama_core::FeatureLevel;
use brama_core::policy::Policy;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::fleet::{self, Journal, Setup};
use crate::simulation::{Answer, Ending, Load, Request, exponential, log_normal};

/// The interactive service.
pub const CHECKOUT: &str = "checkout";
/// The time in which the dependency is short of capacity. Only this time is scored.
pub const SCORED: Range<f64> = 20.0..110.0;
const LATENCY: f64 = 0.1;
const TIMEOUT: f64 = 1.0;
/// The time of a refused call.
const QUICK: f64 = 0.002;

/// A service whose threads make one call after the other.
#[derive(Clone, Debug)]
pub struct Job {
    /// The name of its service.
    pub service: &'static str,
    /// Whether the policy names it as a background service.
    pub is_background: bool,
    /// The processes that run at a time.
    pub workers: usize,
    /// The threads of each process.
    pub threads: usize,
    /// The seconds after a rejection until a thread asks again.
    pub pause: f64,
    /// Whether a thread also waits for the time that a rejection states.
    pub is_polite: bool,
    /// When it begins, in seconds.
    pub from: f64,
    /// The mean seconds after which a process is replaced.
    pub lifetime: f64,
}

/// What a dependency does with the calls beyond its capacity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Excess {
    /// They queue. It also serves those whose callers have left.
    Queue,
    /// A token bucket with the calls of a second refuses them with 429.
    Quota,
    /// It counts the calls of each whole second, and refuses further ones with 429.
    Window,
}

/// The services and their dependency.
#[derive(Clone, Debug)]
pub struct Shared {
    /// The replicas of the interactive service.
    pub replicas: usize,
    /// Its requests a second.
    pub rate: f64,
    /// Multiplies that rate in the scored time.
    pub spike: f64,
    /// The calls a second that the dependency serves in the scored time.
    pub capacity: f64,
    /// Before that time, it serves this many times as much.
    pub headroom: f64,
    /// What happens to further calls.
    pub excess: Excess,
    /// The other services.
    pub jobs: Vec<Job>,
    /// When the node of the leader is killed, in seconds.
    pub leader_dies_at: Option<f64>,
}

/// The figures of the scored time.
#[derive(Clone, Debug, Default)]
pub struct Served {
    /// The interactive requests that have succeeded, in %.
    pub interactive: f64,
    /// The successes a second of each job.
    pub jobs: Vec<f64>,
    /// The services that have yielded at any time.
    pub yielded: BTreeSet<String>,
    /// All successes, in % of the capacity.
    pub used: f64,
}

impl Served {
    /// The services that have not yielded, and get less than in `undivided` beyond chance: over a
    /// tenth and 5 points fewer requests, or for a job over a quarter and 2 fewer calls a second.
    pub fn losers(&self, undivided: &Self, load: &Shared) -> Vec<&'static str> {
        let users_lose = self.interactive < (0.9 * undivided.interactive).min(undivided.interactive - 5.0);
        let jobs = load.jobs.iter().zip(self.jobs.iter().zip(&undivided.jobs));
        let jobs = jobs.filter(|(_, (own, before))| **own < (0.75 * *before).min(*before - 2.0));
        let all = (jobs.map(|(job, _)| job.service)).chain(users_lose.then_some(CHECKOUT));
        all.filter(|name| !self.yielded.contains(*name)).collect()
    }
}

impl Job {
    /// Workers that ask again 20 ms after a rejection, from the start of the scored time on.
    pub fn greedy(workers: usize, threads: usize) -> Self {
        Self {
            service: "reindex",
            is_background: false,
            workers,
            threads,
            pause: 0.02,
            is_polite: false,
            from: SCORED.start,
            lifetime: 1e6,
        }
    }

    /// Workers that obey the time to retry.
    pub fn polite(workers: usize, threads: usize) -> Self {
        Self {
            is_polite: true,
            ..Self::greedy(workers, threads)
        }
    }
}

impl Shared {
    /// The loads of `scripts/bench services` with their names.
    #[rustfmt::skip]
    pub fn all(excess: Excess) -> Vec<(&'static str, Self)> {
        let (greedy, polite) = (Job::greedy, Job::polite);
        let named = |job| Job { is_background: true, ..job };
        let export = |job| Job { service: "export", ..job };
        let small = |jobs: &[Job]| Self {
            replicas: 10, rate: 30.0, spike: 1.0, capacity: 80.0, headroom: 1.0, excess, jobs: jobs.to_vec(), leader_dies_at: None,
        };
        let tight = |job| Self { capacity: 40.0, ..small(&[job]) };
        let large = |job| Self { replicas: 40, rate: 160.0, capacity: 200.0, ..small(&[job]) };
        let earlier = |job| Self { headroom: 10.0, ..small(&[Job { from: 0.0, ..job }]) };
        vec![
            ("alone", Self { rate: 30.0, spike: 6.0, ..small(&[]) }),
            ("few", small(&[greedy(2, 40)])),
            ("greedy", small(&[greedy(40, 2)])),
            ("polite", small(&[polite(40, 2)])),
            ("crowd", small(&[greedy(200, 1)])),
            ("tight", tight(greedy(40, 2))),
            ("tight-named", tight(named(greedy(40, 2)))),
            ("two-jobs", small(&[greedy(20, 2), export(greedy(20, 2))])),
            ("two-named", small(&[named(greedy(20, 2)), named(export(greedy(20, 2)))])),
            ("large", large(polite(4, 50))),
            ("large-spike", Self { spike: 2.0, ..large(polite(4, 10)) }),
            ("morning", Self { rate: 4.0, spike: 50.0, ..large(polite(4, 10)) }),
            ("ramp", Self { rate: 2.0, spike: 22.0, capacity: 60.0, ..small(&[Job { from: 0.0, ..polite(2, 2) }]) }),
            ("rise", Self { rate: 15.0, spike: 3.5, capacity: 60.0, ..small(&[Job { from: 0.0, ..polite(3, 1) }]) }),
            ("rare-users", Self { replicas: 1, rate: 0.3, ..small(&[greedy(40, 2)]) }),
            ("one-service", small(&[Job { service: CHECKOUT, ..greedy(200, 1) }])),
            ("one-slower", small(&[Job { service: CHECKOUT, pause: 0.1, ..greedy(200, 1) }])),
            ("small", Self { replicas: 4, rate: 6.0, capacity: 15.0, ..small(&[Job { pause: 0.1, ..greedy(34, 1) }]) }),
            ("earlier", earlier(greedy(40, 2))),
            ("earlier-named", earlier(named(polite(40, 2)))),
            ("short-lives", small(&[Job { lifetime: 10.0, ..greedy(40, 2) }])),
            ("leader-dies", Self { leader_dies_at: Some(50.0), ..small(&[greedy(40, 2)]) }),
            ("spike-named", Self { spike: 5.0, ..small(&[named(greedy(40, 2))]) }),
        ]
    }

    /// A load with an interactive service of any size, and one or two jobs of any kind.
    pub fn generate(seed: u64) -> Self {
        let dice = &mut SmallRng::seed_from_u64(seed);
        let capacity = dice.random_range(10.0..120.0);
        let headroom = [1.0, 1.0, 10.0][dice.random_range(0..3)];
        let count = dice.random_range(1..=2);
        let job = |&service| Job {
            service,
            is_background: dice.random_bool(0.25),
            pause: dice.random_range(0.05..0.3),
            is_polite: dice.random_bool(0.4),
            from: if headroom > 1.0 { 0.0 } else { SCORED.start },
            lifetime: [15.0, 1e6, 1e6][dice.random_range(0..3)],
            ..Job::greedy(2 << dice.random_range(0..6), dice.random_range(1..=4))
        };
        let jobs = ["reindex", "export"][..count].iter().map(job).collect();
        Self {
            replicas: dice.random_range(2..=40),
            rate: capacity * dice.random_range(0.1..0.9),
            spike: [1.0, 1.0, 2.0, 4.0][dice.random_range(0..4)],
            capacity,
            headroom,
            excess: [Excess::Queue, Excess::Quota, Excess::Window][dice.random_range(0..3)],
            jobs,
            leader_dies_at: dice.random_bool(0.2).then(|| dice.random_range(SCORED)),
        }
    }

    /// Runs the load once through an adaptive circuit, in a cluster of this level.
    pub fn run(&self, level: FeatureLevel, seed: u64) -> (Served, Journal) {
        let mut run = Run::new(self, seed);
        let mut policy = Policy::new().adaptive(true);
        let background = self.jobs.iter().filter(|job| job.is_background);
        let background: Vec<_> = background.map(|job| job.service).collect();
        if level >= FeatureLevel::FOURTEENTH && !background.is_empty() {
            policy = policy.background_services(background);
        }
        let mut setup = Setup::new(policy, self.replicas);
        (setup.level, setup.leader_dies_at) = (level, self.leader_dies_at);
        setup.services = vec![CHECKOUT.to_owned(); self.replicas];
        for (job, life) in &run.workers {
            setup.lives.push(life.clone());
            setup.services.push(self.jobs[*job].service.to_owned());
        }
        let journal = fleet::simulate(&mut run, seed, &setup);
        let time = SCORED.end - SCORED.start;
        let served = Served {
            interactive: 100.0 * run.answered / run.asked,
            jobs: run.of_jobs.iter().map(|calls| calls / time).collect(),
            yielded: journal.yielded.clone(),
            used: 100.0 * (run.answered + run.of_jobs.iter().sum::<f64>()) / time / self.capacity,
        };
        (served, journal)
    }
}

struct Run<'a> {
    shared: &'a Shared,
    /// The processes that follow the replicas: the index of their job, and their lives.
    workers: Vec<(usize, Range<f64>)>,
    requests: VecDeque<Request>,
    /// Until when the dependency has work, or has used its quota.
    busy_until: f64,
    /// The time to retry of the current rejection.
    advice: f64,
    /// The interactive requests of the scored time, and their successes.
    asked: f64,
    answered: f64,
    /// The successes of each job in the scored time.
    of_jobs: Vec<f64>,
}

impl<'a> Run<'a> {
    fn new(shared: &'a Shared, seed: u64) -> Self {
        let dice = &mut SmallRng::seed_from_u64(seed);
        let (mut requests, mut workers) = (Vec::new(), Vec::new());
        let (mut at, mut asked) = (0.0, 0.0);
        while at < SCORED.end {
            let replica = dice.random_range(0..shared.replicas);
            requests.push(Request::new(replica, at, 0.0, dice.random()));
            asked += f64::from(SCORED.contains(&at));
            at += exponential(dice) / shared.rate / if at < SCORED.start { 1.0 } else { shared.spike };
        }
        for (index, job) in shared.jobs.iter().enumerate() {
            for _ in 0..job.workers {
                let mut start = job.from + dice.random::<f64>();
                while start < SCORED.end {
                    let end = SCORED.end.min(start + job.lifetime * dice.random_range(0.5..1.5));
                    let process = shared.replicas + workers.len();
                    let thread = |_| Request::new(process, start + 0.01, 0.0, dice.random());
                    requests.extend((0..job.threads).map(thread));
                    workers.push((index, start..end + 0.01));
                    start = end;
                }
            }
        }
        requests.sort_by(|a, b| a.at.total_cmp(&b.at));
        Self {
            shared,
            workers,
            requests: requests.into(),
            busy_until: 0.0,
            advice: 0.0,
            asked,
            answered: 0.0,
            of_jobs: vec![0.0; shared.jobs.len()],
        }
    }

    fn worker(&self, request: &Request) -> Option<&(usize, Range<f64>)> {
        self.workers
            .get(request.replica.checked_sub(self.shared.replicas)?)
    }

    /// The job of a request, if its process still runs at that time.
    fn job_at(&self, request: &Request, at: f64) -> Option<&Job> {
        let (job, life) = self.worker(request)?;
        (at < life.end).then(|| &self.shared.jobs[*job])
    }

    /// The time from which the dependency counts the work for a call that arrives now.
    fn counted_from(&self, now: f64) -> f64 {
        match self.shared.excess {
            Excess::Queue | Excess::Quota => now,
            Excess::Window => now.floor(),
        }
    }
}

impl Load for Run<'_> {
    fn length(&self) -> f64 {
        SCORED.end
    }

    fn next_request(&mut self) -> Option<Request> {
        self.requests.pop_front()
    }

    fn predict(&self, request: &Request, now: f64) -> Answer {
        let takes = LATENCY * log_normal(0.5, &mut request.dice()) * (-0.125_f64).exp();
        let wait = (self.busy_until - self.counted_from(now)).max(0.0);
        let (ending, took) = match self.shared.excess {
            Excess::Queue if wait + takes < TIMEOUT => (Ending::Success, wait + takes),
            Excess::Queue => (Ending::TimedOut, TIMEOUT),
            _ if wait >= 1.0 => (Ending::Throttled, QUICK),
            _ => (Ending::Success, takes),
        };
        Answer::new(ending, took)
    }

    /// A queue holds three timeouts of work.
    fn call(&mut self, request: &Request, now: f64) -> Answer {
        let (shared, answer) = (self.shared, self.predict(request, now));
        let capacity = shared.capacity * if now < SCORED.start { shared.headroom } else { 1.0 };
        if answer.ending != Ending::Throttled && self.busy_until < now + 3.0 * TIMEOUT {
            self.busy_until = self.busy_until.max(self.counted_from(now)) + 1.0 / capacity;
        }
        if SCORED.contains(&now) && answer.ending == Ending::Success {
            match self.worker(request) {
                Some(&(job, _)) => self.of_jobs[job] += 1.0,
                None => self.answered += 1.0,
            }
        }
        answer
    }

    fn end(&mut self, request: Request, _: Ending, now: f64) -> Option<Request> {
        self.job_at(&request, now).map(|_| request.next_attempt())
    }

    fn advise(&mut self, seconds: f64) {
        self.advice = seconds;
    }

    fn reject(&mut self, request: &Request, now: f64) -> Option<f64> {
        let job = self.job_at(request, now)?;
        let pause = job.pause.max(f64::from(job.is_polite) * self.advice);
        self.job_at(request, now + pause).map(|_| pause)
    }

    fn time_limit(&self, _: &Request) -> Option<f64> {
        Some(TIMEOUT)
    }
}
