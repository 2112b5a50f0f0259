//! The properties that a guard must have in each case.

use std::fmt;
use std::ops::Range;

use brama_core::status::shedding;

use super::run::{Record, Run, Step};
use super::{Case, Kind, LONGEST_CALL, LONGEST_STREAM};
use crate::fleet::{self, Journal, Setup};
use crate::local::Local;
use crate::simulation::Ending;

/// A guard is worse if it serves over this many points fewer good requests, and at least
/// [`MIN_LOST_REQUESTS`] fewer.
const MAX_LOST_POINTS: f64 = 5.0;
const MIN_LOST_REQUESTS: f64 = 10.0;
/// The same limit in points against no guard, if the dependency has room for all calls.
const MAX_HARM_POINTS: f64 = 3.0;
/// The open periods that the manual promises: the first one, and the factor to the next.
const FIRST_PERIOD: f64 = 1.0;
const PERIOD_GROWTH: f64 = 1.25;
/// The time for this many requests at the mean rate has none with a probability of 1 in 22,000.
const GAP_REQUESTS: f64 = 10.0;
/// The round trips of an adaptive recovery: the first success, and three doublings of the share.
const ADAPTIVE_ROUNDS: f64 = 4.0;
/// The time for reports, views, requests for permits and an election.
const CLUSTER_TIME: f64 = 5.0;
/// With this many calls a second, an adaptive fleet recovers from a short fault in this time.
const BUSY_LOAD: f64 = 10.0;
const SHORT_FAULT: f64 = 60.0;
const QUICK_RECOVERY: f64 = 10.0;
/// How long a fleet may fail without an incident.
const UNTOLD_TIME: f64 = 30.0;
/// The shortest run of failures that stops an adaptive fleet. See docs/internals/rules.md.
const ADAPTIVE_RUN: u32 = 10;

/// The open periods of the breakers beside which an outage is judged, in seconds.
const COMPARED_PERIODS: [f64; 2] = [3.0, 60.0];

/// What an adaptive fleet may cost in an outage, beyond breakers of 3 s.
const SPARING_EXCESS: OutageFigures = OutageFigures {
    calls: 10.0,
    delay: 3.0,
};

/// What an outage costs with one guard. A guard can lower either figure by raising the other.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct OutageFigures {
    /// The calls that have begun in it.
    pub calls: f64,
    /// The mean delay of the return, in seconds: `rejected requests after the faults / load`.
    pub delay: f64,
}

impl OutageFigures {
    fn of(case: &Case, run: &Run) -> Self {
        Self {
            calls: outage_calls(case, &run.records).into(),
            delay: run.rejected_later.len() as f64 / case.load,
        }
    }

    fn of_breakers(case: &Case, period: f64) -> Self {
        let mut run = Run::new(case);
        Local::Consecutive.simulate(
            &mut run,
            case.seed,
            case.processes.len(),
            case.max_attempts(),
            period,
        );
        Self::of(case, &run)
    }
}

/// What must hold in a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    /// The guard serves about as many good requests as a breaker in each process, or more.
    NotWorse,
    /// With the built-in policy, a dead dependency gets no more calls than with those breakers, and
    /// one probe for each short open period.
    Shared,
    /// With the adaptive policy, a dead dependency gets at most 10 calls more than with breakers of
    /// 3 s, and the fleet returns at most 3 s later.
    Sparing,
    /// All calls pass again within [`Case::recovery_bound`] after the last fault.
    Recovers,
    /// A fleet that has failed for 30 s longer than its policy needs has an incident.
    Told,
    /// If the dependency has room for all calls, an adaptive fleet serves about as many good
    /// requests as without a guard. Sick processes do not count, because every breaker stops them.
    Harmless,
    /// When all calls pass again, no controller keeps a stop or a limit.
    Ends,
    /// If all nodes restart during an incident and no client returns, the incident ends by its
    /// rule: an outage lasts, and any other one ends after its silence.
    Resolves,
}

impl Property {
    /// All properties.
    pub const ALL: [Self; 8] = [
        Self::NotWorse,
        Self::Shared,
        Self::Sparing,
        Self::Recovers,
        Self::Told,
        Self::Harmless,
        Self::Ends,
        Self::Resolves,
    ];
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.pad(match self {
            Self::NotWorse => "not worse",
            Self::Shared => "shared",
            Self::Sparing => "sparing",
            Self::Recovers => "recovers",
            Self::Told => "told",
            Self::Harmless => "harmless",
            Self::Ends => "ends",
            Self::Resolves => "resolves",
        })
    }
}

impl Case {
    /// The seconds after the last fault within which all calls must pass again:
    ///
    /// ```text
    /// timeout + pause + rounds * (longest call + 10 / counted requests a second) + 5
    /// ```
    ///
    /// The last failure ends at most one timeout after the fault, and begins one more pause: the
    /// expiry, or the 3 s of an adaptive circuit. Then each round needs a request and its answer.
    /// A breaker has one round, and an adaptive circuit four. The last 5 s are for the cluster.
    ///
    /// An adaptive fleet with ten calls a second of under a second has 10 s after faults of up to
    /// a minute. Streams add the length of the longest one, because it can be the probe.
    pub fn recovery_bound(&self) -> f64 {
        let rounds = if self.is_adaptive() { ADAPTIVE_ROUNDS } else { 1.0 };
        let round = LONGEST_CALL * self.latency + GAP_REQUESTS / (self.load * (1.0 - self.ignored));
        let bound = self.timeout + self.pause() + rounds * round + CLUSTER_TIME;
        let is_busy = self.load * (1.0 - self.ignored) >= BUSY_LOAD && LONGEST_CALL * self.latency < 1.0;
        let is_short = self.healthy_at() - self.faults[0].time.start <= SHORT_FAULT;
        let stream = self
            .streaming
            .map_or(0.0, |streams| LONGEST_STREAM * streams.length);
        match self.is_adaptive() && !self.can_seem_single() && is_busy && is_short {
            true => stream + bound.min(QUICK_RECOVERY),
            false => stream + bound,
        }
    }

    /// Whether one client with few calls can be the only one that has called lately. It can then
    /// open an adaptive circuit.
    fn can_seem_single(&self) -> bool {
        let busiest = self
            .processes
            .iter()
            .filter(|process| process.client < self.clients);
        let busiest = busiest.map(|process| process.rate).fold(0.0, f64::max);
        self.clients == 1 || (busiest < BUSY_LOAD && (self.load - busiest) * UNTOLD_TIME < GAP_REQUESTS)
    }

    /// The longest time between a failure and the next call that the policy allows, in seconds.
    pub fn pause(&self) -> f64 {
        let own_pause = shedding::MAX_PAUSE_MS as f64 / 1000.0;
        let longest = match (self.is_adaptive(), self.can_seem_single(), self.policy.expiry) {
            (true, false, _) => own_pause,
            // The short periods grow only while calls fail.
            (true, true, None) => {
                let failing = self.healthy_at() + self.timeout - self.faults[0].time.start;
                own_pause.max(FIRST_PERIOD + (PERIOD_GROWTH - 1.0) * failing)
            }
            _ => f64::INFINITY,
        };
        self.expiry().min(longest)
    }
}

/// The runs of one case.
pub struct Trial<'a> {
    pub(super) case: &'a Case,
    /// With the guard that is judged.
    pub(super) guarded: Run<'a>,
    pub(super) journal: Journal,
    /// With a breaker in each process.
    pub(super) local: Run<'a>,
    /// Without a guard: the good requests, and those of the healthy processes.
    unguarded_good: [u32; 2],
}

/// The figures of a case. Each pair has the judged guard first, and then the local breakers.
#[derive(Clone, Debug, PartialEq)]
pub struct Verdict {
    /// The kind of the first fault.
    pub kind: Kind,
    /// Whether the policy sets `adaptive`.
    pub is_adaptive: bool,
    /// Whether the policy sets `max_attempts` and a fixed `expiry`.
    pub has_fixed_expiry: bool,
    /// The good requests.
    pub good: [u32; 2],
    /// The most good requests of these two and of no guard. A point is 1 % of them.
    pub possible: u32,
    /// The calls that began in a total outage. `None`: the case has none.
    pub outage_calls: Option<[u32; 2]>,
    /// With the judged guard, and with breakers of 3 s and of 60 s. `None`: the first fault is no
    /// total outage, or the case has one client, which shares nothing.
    pub outage: Option<[OutageFigures; 3]>,
    /// The probes of the short open periods in those outages.
    pub promised_probes: u32,
    /// The good requests of the healthy processes, with the judged guard and without any. `None`:
    /// [`Property::Harmless`] does not apply.
    pub good_of_healthy: Option<[u32; 2]>,
    /// The controllers with a stop or a limit at the end. `None`: the policy is not adaptive.
    pub limiting_nodes: Option<usize>,
    /// The seconds from the end of the last fault to the last rejection.
    pub recovery: f64,
    /// See [`Case::recovery_bound`].
    pub recovery_bound: f64,
    /// Whether the fleet has failed for so long that it needs an incident.
    pub needs_incident: bool,
    /// The first time at which that incident was missing, in seconds.
    pub untold_at: Option<f64>,
    /// How often a pager has rung.
    pub pages: usize,
    /// See [`Journal::restarts`].
    pub restarts: Vec<(f64, Option<String>)>,
}

impl<'a> Trial<'a> {
    /// Judges Brama at its newest feature level.
    pub fn of_brama(case: &'a Case) -> Self {
        let setup = Setup {
            lives: case
                .processes
                .iter()
                .map(|process| process.life.clone())
                .collect(),
            leader_dies_at: case.leader_dies_at,
            restart: case.restart.clone(),
            stall: case.stall.clone(),
            nonsense: case.nonsense,
            restarts_in_incidents: true,
            old_clients: case.streaming.map_or(0, |streams| streams.old_clients),
            services: (case.processes.iter())
                .map(|process| format!("service-{}", process.service))
                .collect(),
            ..Setup::new(case.policy.clone(), 0)
        };
        Self::new(case, |run| fleet::simulate(run, case.seed, &setup))
    }

    /// Judges any guard. `play` sends the run through it.
    pub fn new(case: &'a Case, play: impl FnOnce(&mut Run) -> Journal) -> Self {
        let [mut guarded, mut local, mut unguarded] = [(); 3].map(|()| Run::new(case));
        let journal = play(&mut guarded);
        for (guard, run) in [(Local::Consecutive, &mut local), (Local::None, &mut unguarded)] {
            guard.simulate(
                run,
                case.seed,
                case.processes.len(),
                case.max_attempts(),
                case.expiry(),
            );
        }
        Self {
            case,
            guarded,
            journal,
            local,
            unguarded_good: [unguarded.good, unguarded.good_of_healthy],
        }
    }

    /// Whether the judged guard has made the same decisions in both trials.
    pub fn repeats(&self, other: &Self) -> bool {
        self.guarded.repeats(&other.guarded) && self.journal.notes == other.journal.notes
    }

    /// Computes the figures.
    pub fn verdict(&self) -> Verdict {
        let (case, runs) = (self.case, [&self.guarded, &self.local]);
        let has_outage = case.faults.iter().any(|fault| fault.kind.is_outage());
        let failing = failing_times(case, &self.guarded.records);
        let is_told = |time: &&Range<f64>| {
            let mut incidents = self.journal.incidents.iter();
            incidents.any(|incident| incident.start <= time.end && time.start <= incident.end)
        };
        // A single client follows the rule and the open period that its policy states.
        let is_plain = case.clients == 1 && case.policy.expiry.is_some();
        let has_room = !is_plain && case.faults.iter().all(|fault| fault.kind.has_room());
        let outages = case.faults.iter().filter(|fault| fault.kind.is_outage());
        Verdict {
            outage: (case.kind().is_outage() && case.clients > 1).then(|| {
                let [short, long] = COMPARED_PERIODS.map(|period| OutageFigures::of_breakers(case, period));
                [OutageFigures::of(case, &self.guarded), short, long]
            }),
            promised_probes: outages.map(|fault| probes_in(&fault.time)).sum(),
            good_of_healthy: (case.is_adaptive() && has_room)
                .then_some([self.guarded.good_of_healthy, self.unguarded_good[1]]),
            limiting_nodes: case.is_adaptive().then_some(self.journal.limiting_nodes),
            kind: case.kind(),
            is_adaptive: case.is_adaptive(),
            has_fixed_expiry: case.policy.expiry.is_some(),
            good: runs.map(|run| run.good),
            possible: self.unguarded_good[0].max(self.guarded.good).max(self.local.good),
            outage_calls: has_outage.then(|| runs.map(|run| outage_calls(case, &run.records))),
            recovery: (last_rejection(case, &self.guarded) - case.healthy_at()).max(0.0),
            recovery_bound: case.recovery_bound(),
            pages: self.journal.pages(),
            restarts: self.journal.restarts.clone(),
            needs_incident: !failing.is_empty(),
            untold_at: failing.iter().find(|time| !is_told(time)).map(|time| time.end),
        }
    }
}

impl Verdict {
    /// Whether the case has this property. `None`: the property does not apply to it.
    pub fn holds(&self, property: Property) -> Option<bool> {
        match property {
            Property::NotWorse => Some(!is_behind(self.good, self.possible, MAX_LOST_POINTS)),
            Property::Shared => self
                .outage_calls
                .filter(|_| !self.is_adaptive)
                .map(|[guarded, local]| guarded <= local + self.promised_probes),
            Property::Sparing => self.outage.filter(|_| self.is_adaptive).map(|[own, short, _]| {
                own.calls <= short.calls + SPARING_EXCESS.calls
                    && own.delay <= short.delay + SPARING_EXCESS.delay
            }),
            Property::Recovers => Some(self.recovery <= self.recovery_bound),
            Property::Told => self.needs_incident.then_some(self.untold_at.is_none()),
            Property::Harmless => self
                .good_of_healthy
                .map(|good| !is_behind(good, good[1], MAX_HARM_POINTS)),
            Property::Ends => self.limiting_nodes.map(|nodes| nodes == 0),
            Property::Resolves => {
                (!self.restarts.is_empty()).then(|| self.restarts.iter().all(|(_, broken)| broken.is_none()))
            }
        }
    }

    /// The properties that the case breaks.
    pub fn broken(&self) -> impl Iterator<Item = Property> {
        (Property::ALL.into_iter()).filter(|property| self.holds(*property) == Some(false))
    }

    /// Whether the local breakers would break [`Property::NotWorse`] against the judged guard.
    pub fn is_better(&self) -> bool {
        is_behind([self.good[1], self.good[0]], self.possible, MAX_LOST_POINTS)
    }

    /// These good requests in points.
    pub(super) fn points(&self, good: u32) -> f64 {
        100.0 * f64::from(good) / f64::from(self.possible.max(1))
    }
}

/// Whether a guard has lost too many good requests to another. A point is 1 % of `possible`.
fn is_behind([own, other]: [u32; 2], possible: u32, max_points: f64) -> bool {
    let lost = f64::from(other.saturating_sub(own));
    lost >= MIN_LOST_REQUESTS && 100.0 * lost > max_points * f64::from(possible)
}

/// The number of growing open periods that end within an outage:
/// `n = log(1 + time * (growth - 1) / first) / log(growth)`.
fn probes_in(time: &Range<f64>) -> u32 {
    (1.0 + (time.end - time.start) * (PERIOD_GROWTH - 1.0) / FIRST_PERIOD).log(PERIOD_GROWTH) as u32
}

fn outage_calls(case: &Case, records: &[Record]) -> u32 {
    let in_outage = |at| (case.faults.iter()).any(|fault| fault.kind.is_outage() && fault.time.contains(at));
    let calls = records
        .iter()
        .filter(|record| matches!(record.step, Step::Began(_)));
    calls.filter(|record| in_outage(&record.at)).count() as u32
}

/// A quiet process makes its probe late, and rejects other calls while that runs. So a rejection
/// does not count if a call of its process runs, and the last counted one has failed.
fn last_rejection(case: &Case, run: &Run) -> f64 {
    let mut running = vec![0_u32; case.processes.len()];
    let mut has_failed = vec![false; case.processes.len()];
    let mut last = 0.0;
    for &Record { at, process, step } in &run.records {
        match step {
            Step::Began(_) => running[process] += 1,
            Step::Ended(ending) => {
                running[process] -= 1;
                has_failed[process] =
                    ending.is_failure() || (has_failed[process] && ending != Ending::Success);
            }
            Step::Rejected(_) if running[process] > 0 && has_failed[process] => {}
            Step::Rejected(_) => last = at,
        }
    }
    // A request that waits for ever has not passed either.
    let is_stuck = run
        .undecided()
        .any(|request| request.at + CLUSTER_TIME < case.length);
    if is_stuck { case.length } else { last }
}

/// The times in which the fleet needs an incident. Each begins with a run of failures that has no
/// success of any process, and ends [`UNTOLD_TIME`] after that run has met the policy.
fn failing_times(case: &Case, records: &[Record]) -> Vec<Range<f64>> {
    let needed = (case.max_attempts()).max(if case.is_adaptive() { ADAPTIVE_RUN } else { 0 }) as usize;
    let is_failure = |record: &&Record| matches!(record.step, Step::Ended(ending) if ending.is_failure());
    // For an adaptive circuit, the answer to a client error shows that the dependency works.
    let works = |ending| ending == Ending::Success || (ending == Ending::Invalid && case.is_adaptive());
    let without_success = records.split(|record| matches!(record.step, Step::Ended(ending) if works(ending)));
    let failing_time = |run: &[Record]| {
        let began_at = run.iter().find(is_failure)?.at;
        let met_at = run.iter().filter(is_failure).nth(needed - 1)?.at;
        let later = run.iter().filter(|record| record.at > met_at + UNTOLD_TIME);
        // The first time at which the last 30 s show an outage. One try a second is enough.
        let mut tried_at = 0.0;
        let end = later.map(|record| record.at).find(|&end| {
            let is_due = end >= tried_at + 1.0;
            tried_at = if is_due { end } else { tried_at };
            is_due && keeps_failing(case, run, end - UNTOLD_TIME..end, needed)
        })?;
        Some(began_at..end)
    };
    without_success.filter_map(failing_time).collect()
}

/// Whether the fleet has `needed` failed or rejected calls in this time. A process that works is no
/// part of an outage because it is quiet or its calls are long: it must have such a call, too.
fn keeps_failing(case: &Case, records: &[Record], time: Range<f64>, needed: usize) -> bool {
    let [first, end] = [time.start, time.end].map(|at| records.partition_point(|record| record.at < at));
    let (mut has_trouble, mut calls) = (vec![false; case.processes.len()], 0);
    for record in &records[first..end] {
        match record.step {
            Step::Began(ending) | Step::Ended(ending) if !ending.is_failure() => return false,
            Step::Began(_) => continue,
            Step::Ended(_) => calls += 1,
            Step::Rejected(rejected) => calls += rejected as usize,
        }
        has_trouble[record.process] = true;
    }
    let is_failing = |(index, process): (usize, &super::Process)| {
        let is_there = process.life.start < time.end && time.start < process.life.end;
        !is_there || has_trouble[index] || [time.start, time.end].iter().all(|at| case.is_dead(index, *at))
    };
    calls >= needed && case.processes.iter().enumerate().all(is_failing)
}
