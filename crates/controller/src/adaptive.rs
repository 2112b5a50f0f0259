//! Implements the option `adaptive`, which admits as many calls as the dependency can answer.
//!
//! A circuit is *free*, *limited* to a rate (`limit.rs`), or *stopped* except for a search
//! (`outage.rs`). `phase.rs` has these transitions, and takes the first that applies:
//!
//! | from | to | rule | when |
//! | --- | --- | --- | --- |
//! | limited, stopped | free | `incident_over` | no client has reported for 30 s |
//! | stopped | limited | `recovery` | a call has an answer |
//! | stopped | free | `recovery` | the same, if rejections cancel the admitted calls |
//! | stopped | free | `recovery` | the same, if the window of a rate limit has ended |
//! | free, limited | limited | the sign | there is a sign of too much load, and no limit for one |
//! | free, limited | stopped | `nothing_succeeds` | no new call succeeds (`stop.rs`) |
//! | limited | free | `unused` | the rate is well above the demand |
//! | limited | free | `no_queue` | calls do not wait as predicted (`prediction.rs`) |
//! | limited | free | `costs_successes`, `no_evidence` | the limit fails the check (`check.rs`) |
//!
//! Each sign of too much load moves the rate by a formula of its own:
//!
//! | sign | formula |
//! | --- | --- |
//! | the latency keeps rising | calls take half of their timeout (`queue.rs`) |
//! | calls get a 429, or suddenly most fail | a few calls are refused (`refusals.rs`) |
//! | slow calls, and no latency is known | cut below the answers, then rise slowly (`ramp.rs`) |
//!
//! The rate is divided so that no client gets more than another that wants more. Each gets its part
//! as a concurrency limit, which slows it as soon as the answers slow down (`demand.rs`). Services
//! that must yield get a lower one (`division.rs`).
//! `proposal.rs` turns the phase into a decision, and follows the decisions of other nodes.
//!
//! Times are seconds, and rates are calls a second without the ignored ones.

mod answers;
mod breaks;
mod check;
mod demand;
mod division;
mod heavy_callers;
mod limit;
mod numbers;
mod outage;
mod phase;
mod prediction;
mod proposal;
mod queue;
mod ramp;
mod rate_limit;
mod refusals;
mod refused_run;
mod services;
mod stop;
mod streak;
mod tally;
#[cfg(test)]
mod tests;
mod traffic;
mod waits;

use brama_core::controller::decision::Shed;
use brama_core::controller::observation::{AdaptiveCalls, ReportedCalls};
use brama_core::status::shedding::{MAX_PAUSE_MS, RunningLimit};
use brama_core::{ClusterTime, Machine};

use self::check::Trial;
use self::demand::Demand;
use self::numbers::QUICK_SAMPLES;
use self::phase::Phase;
use self::proposal::Pending;
use self::rate_limit::RateLimit;
use self::refusals::Refusal;
use self::refused_run::RefusedRun;
use self::services::UsualCalls;
use self::streak::Streaks;
use self::tally::Tally;
use self::traffic::Traffic;
use self::waits::Waits;
use crate::evaluation::Evaluation;
use crate::table::load::ClientLoad;

/// The milliseconds for which the first 429s suspend no client. They can be those of a quota that
/// all clients share.
const FIRST_THROTTLING_MS: u64 = MAX_PAUSE_MS;
/// From this many clients with successes on, it takes two of them to overrule the time of another.
/// In a smaller fleet, the quicker client is right.
pub(crate) const LARGE_WORKING_FLEET: usize = 3;

/// What the controller knows of the load of one adaptive circuit.
#[derive(Debug, Default)]
pub(crate) struct Adaptive {
    traffic: Traffic,
    usual_calls: UsualCalls,
    streaks: Streaks,
    refused: RefusedRun,
    rate_limit: RateLimit,
    /// Whether a rate limit is the cause of the last limit or stop.
    is_throttled: bool,
    phase: Phase,
    waits: Waits,
    /// The successes a second at the last overload of this incident.
    capacity: Option<f64>,
    /// When the circuit was last not free.
    limited_at: ClusterTime,
    /// The replicated decision, as it was last seen.
    applied: Option<Shed>,
    pending: Option<Box<Pending>>,
}

/// The client of a report.
pub(crate) struct Reporter<'a> {
    pub(crate) session: u128,
    /// The clients of the fleet that have had a success, up to [`LARGE_WORKING_FLEET`].
    pub(crate) working: usize,
    pub(crate) load: &'a mut ClientLoad,
    /// The time of the client's previous report.
    pub(crate) reported_at: Option<ClusterTime>,
}

/// What a limit or a stop admits.
struct Admitted {
    /// The calls a second of the fleet, for the clients that obey only a share.
    rate: f64,
    /// The limit of all other clients.
    limit: RunningLimit,
}

/// The measurements by which the formulas decide.
#[derive(Clone, Copy)]
struct Fleet<'a> {
    traffic: &'a Traffic,
    demand: &'a Demand,
    now: ClusterTime,
}

/// The seconds between two times. 0: `to` is not later than `from`.
fn seconds(from: ClusterTime, to: ClusterTime) -> f64 {
    to.since(from).as_secs_f64()
}

/// The time that is `seconds` later than `at`, rounded up to a millisecond.
fn after(at: ClusterTime, seconds: f64) -> ClusterTime {
    at.plus_ms((1000.0 * seconds).ceil() as u64)
}

impl Adaptive {
    /// Counts the calls of a report. Returns whether the circuit must be evaluated.
    pub(crate) fn count(
        &mut self,
        calls: &ReportedCalls,
        details: &AdaptiveCalls,
        mut reporter: Option<Reporter>,
        clients: usize,
        at: ClusterTime,
    ) -> bool {
        let last = reporter.as_ref().and_then(|reporter| reporter.reported_at);
        let from = last.unwrap_or(at);
        let gap = last.map(|last| seconds(last, at));
        let begun = (reporter.as_mut()).map_or(0.0, |reporter| {
            reporter.load.count(calls, details, gap, self.traffic.latency)
        });
        self.rate_limit.count(calls, details, at);
        let new = Tally::of(calls, details, begun, seconds(self.traffic.reported_at, at));
        // A dead dependency fails the calls that are usually ignored too. The probe traffic must be
        // sized for the time after it, when only some calls can show the recovery.
        if !self.is_stopped() {
            self.traffic.count_ignored(&new, calls.is_late);
            self.traffic.breaks.count(calls, new.time);
            if last.is_some() {
                self.refused.count(&new, calls.wrong.failures, details, from, at);
            }
        }
        let has_trouble = (self.traffic).count(calls, details, reporter, clients, self.is_free(), at);
        // On a follower, the phase can have a limit that nobody applies.
        if self.is_free()
            || !self
                .applied
                .as_ref()
                .is_some_and(|shed| shed.shedding.rejects_calls())
        {
            self.streaks.count(&new, self.traffic.report_lag(clients), at);
        }
        match &mut self.phase {
            Phase::Free => has_trouble,
            Phase::Limited(_, trial) => {
                trial.count(&new, &calls.summary, at);
                false
            }
            // Until the stop is applied, the calls from before it are not late.
            Phase::Stopped(_) if !self.applied.as_ref().is_some_and(|shed| shed.is_stopped) => true,
            Phase::Stopped(outage) => outage.count(calls, details, &new, from, at),
        }
    }

    /// Forgets the signs of too much load, because the circuit begins anew. A node that applies its
    /// log again has not acted on them, and would otherwise do so long after a reset.
    pub(crate) fn forget_signs(&mut self) {
        (self.streaks, self.refused, self.rate_limit) = Default::default();
        self.traffic.rise = None;
    }

    /// Counts the calls of a report for the service of its client.
    pub(crate) fn count_service(&mut self, service: &str, calls: &ReportedCalls, at: ClusterTime) {
        let is_usual = self.is_free() && self.traffic.rise.is_none() && self.streaks.are_none();
        (self.usual_calls).count(service, calls.summary.successes as f64, is_usual, at);
    }

    /// An estimate of the memory of all this, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let boxes = self.streaks.heap_bytes()
            + self.usual_calls.heap_bytes()
            + self.pending.as_deref().map_or(0, size_of_val);
        let trial = size_of::<Trial>() * usize::from(!self.is_free());
        size_of::<Self>() + self.traffic.heap_bytes() + self.waits.heap_bytes() + boxes + trial
    }

    /// The number of slices in the history of calls.
    pub(crate) fn slices(&self) -> usize {
        self.traffic.slices()
    }

    /// While all calls pass, drops old slices until fewer than `max` are left.
    pub(crate) fn trim(&mut self, max: usize, now: ClusterTime) {
        if self.is_free() {
            self.traffic.trim(max, now);
        }
    }

    pub(crate) fn is_free(&self) -> bool {
        matches!(self.phase, Phase::Free)
    }

    pub(crate) fn is_stopped(&self) -> bool {
        matches!(self.phase, Phase::Stopped(_))
    }

    /// The mean time of the last successes, in seconds. `None`: no client states times.
    pub(crate) fn success_time(&self, now: ClusterTime) -> Option<f64> {
        self.traffic.last(f64::MAX, 0.0, now).latency.get()
    }

    /// The current time of a success, in seconds. 0: no client states it.
    pub(crate) fn latency(&self) -> f64 {
        self.traffic.latency
    }

    /// The share of failures that the load explains. A client with no more than that is not sick.
    pub(crate) fn failures_of_load(&self, now: ClusterTime) -> f64 {
        match &self.phase {
            Phase::Free => {
                let streak = self.streaks.of(Refusal::Throttled);
                f64::from(streak.is_some_and(|streak| now < streak.since.plus_ms(FIRST_THROTTLING_MS)))
            }
            Phase::Limited(limit, _) if limit.is_recovering() => 0.0,
            Phase::Limited(..) => self
                .traffic
                .last(self.latency(), QUICK_SAMPLES, now)
                .failure_rate(),
            Phase::Stopped(_) => 1.0,
        }
    }

    /// Adds the actions of an adaptive circuit that is closed.
    pub(crate) fn evaluate(&mut self, evaluation: &mut Evaluation, machine: &Machine) {
        self.follow_applied(evaluation);
        if self.pending.is_none() {
            if let Some(opening) = evaluation.single_client_opening() {
                evaluation.open_for_single_client(opening);
            } else {
                let demand = Demand::of(evaluation, &self.traffic);
                let reason = self.advance_phase(evaluation, &demand);
                self.prepare_proposal(reason, evaluation, &demand, machine);
            }
        }
        self.propose(evaluation);
    }
}
