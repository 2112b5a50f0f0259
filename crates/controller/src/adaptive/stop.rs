//! Decides when an adaptive circuit blocks calls because none of them succeeds, and whether an
//! overload has caused that.

use std::ops::RangeInclusive;

use brama_core::ClusterTime;

use super::limit::{Formula, Limit};
use super::numbers::{CAREFUL_SAMPLES, MIN_EVIDENCE_CALLS, OWN_PAUSE_TIME};
use super::refused_run::{BLIP_OF_LATENCY, RefusedRun};
use super::traffic::Calls;
use super::{Fleet, after, seconds};
use crate::evaluation::Evaluation;
use crate::table::client::Client;
use crate::tuning::{OUTLIER, REPORT_TIME};
use crate::verdict::Verdict;

/// The shortest run of sampled failures that stops a fleet. A stop hits all clients, so it needs
/// more evidence than a suspension.
const MIN_RUN: u64 = 10;
/// The shortest run that stops a fleet in which nearly all clients have failed.
const MIN_SHARED_RUN: u64 = 8;
/// The highest usual failure rate for so short a run. A rate above it is often still rising.
const SHARED_RUN_FAILURE_RATE: f64 = 0.1;
/// The shortest run of broken streams that stops such a fleet. A break shows late, so each further
/// one would cost several broken answers.
const MIN_BROKEN_RUN: u64 = 5;
/// The part of the clients that counts as nearly all.
const SHARED_RUN_CLIENTS: f64 = 0.75;
/// The sizes of the fleets for which [`MIN_SHARED_RUN`] applies. A smaller one gives too little
/// evidence, and a larger one soon has enough failing clients anyway.
const SHARED_RUN_FLEETS: RangeInclusive<usize> = 3..=8;
/// Failures within this many seconds can be one short blip, however quick calls are.
const SHORTEST_BLIP: f64 = REPORT_TIME;
/// The longest blip, in seconds. If no older call succeeds for so long, even slow calls stop.
const LONGEST_BLIP: f64 = 2.5;
/// Under a limit, failures are stray errors while they are less than this part of the admitted
/// calls.
const STRAY_SHARE: f64 = 0.25;
/// Failures come from a quota if more than this part of them is throttled.
const QUOTA_SHARE: f64 = 0.5;
/// A limit drains a queue within this many timeouts. A dependency is assumed to drop the calls
/// beyond a queue of that length.
const DRAIN_TIMEOUTS: f64 = 3.0;
/// The seconds after which a quota is expected to have room again.
const QUOTA_WAIT_TIME: f64 = OWN_PAUSE_TIME;
/// A client has a long timeout from this multiple of the fleet's median timeout on. A stop waits as
/// long for its success.
const LONG_TIMEOUT_FACTOR: f64 = 2.0;
/// After stray errors, a stop waits for a success for this many seconds if no client states times.
const UNTIMED_STRAY_WAIT_TIME: f64 = OWN_PAUSE_TIME;
/// A queue grows while `ended < QUEUED_SHARE * admitted`.
const QUEUED_SHARE: f64 = 0.75;
/// The shortest measurement of the answers before a stop, in seconds.
const CAPACITY_TIME: f64 = 1.0;
/// A dependency was silent if it has missed this many answers, for longer than a report takes.
const MISSED_ANSWERS: f64 = 3.0;

/// Why a fleet stops.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum StopCase {
    /// The dependency refuses all new calls, although older ones can still succeed.
    Refused,
    /// The last stop has ended only because nobody called, and the first new call has failed.
    Resumed,
    /// A long run is no chance, and no healthy client makes calls.
    NoHealthyCaller,
    /// A long run of proven clients is no chance, and has enough failing clients.
    EnoughClientsFail,
    /// A run is no chance, and nearly all clients have failed in it.
    SharedRun,
    /// A long run has lasted until its deadline without a success.
    DeadlinePassed,
    /// Clients are suspended, and none of the others works.
    NoneWorks,
}

/// What has made all calls fail.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum StopCause {
    /// A queue has grown until all calls time out. `capacity`: the successes a second before that.
    Overload { capacity: f64 },
    /// The dependency is down, and its calls hang.
    Hangs,
    /// The dependency is down, and its calls fail at once.
    Refuses,
}

/// Met if the failures since the last success are neither chance nor those of a few clients.
/// `limited_at`: when the circuit last had a limit or a stop.
pub(super) fn case(
    refused: &RefusedRun,
    limit: Option<&Limit>,
    limited_at: ClusterTime,
    fleet: &Fleet,
    evaluation: &Evaluation,
) -> Verdict<StopCase> {
    if refused.is_outage(fleet, evaluation) {
        return Verdict::Met(StopCase::Refused);
    }
    let Some(run) = FailingRun::of(limit, fleet, evaluation) else {
        return Verdict::NotMet;
    };
    if evaluation.table.run.has_stopped && limit.is_none() {
        return Verdict::when(run.failed_at > Some(limited_at)).map(|()| StopCase::Resumed);
    }
    let first_check_at = match limit {
        // With a limit, the circuit has its incident already.
        Some(_) => run.success_due_at,
        None => run.success_due_at.min(run.deadline),
    };
    evaluation.met_from(first_check_at).and_then(|()| {
        run.by_evidence()
            .or_else(|| Verdict::when(run.is_shared()).map(|()| StopCase::SharedRun))
            .or_else(|| run.by_deadline())
            .or_else(|| run.by_suspensions())
    })
}

/// The run of failures of a fleet, with the times by which the rules of a stop decide.
struct FailingRun<'a> {
    evaluation: &'a Evaluation<'a>,
    fleet: &'a Fleet<'a>,
    began_at: ClusterTime,
    /// The last failure of a client, unless its run ends with a client error.
    failed_at: Option<ClusterTime>,
    /// Until when the failures can be a blip.
    blip_ends_at: ClusterTime,
    /// Until when a success can still be on its way.
    success_due_at: ClusterTime,
    /// When the wait for the quiet clients ends.
    deadline: ClusterTime,
}

impl<'a> FailingRun<'a> {
    /// `None`: no call has failed since the last success.
    fn of(limit: Option<&Limit>, fleet: &'a Fleet, evaluation: &'a Evaluation) -> Option<Self> {
        let run = &evaluation.table.run;
        // The success that has ended a stop need not be sampled, and then resets only `failures`.
        let began_at = run.began_at().filter(|_| run.failures > 0)?;
        let unanswered = evaluation
            .clients()
            .filter(|(_, client)| !client.ends_with_wrong_requests());
        let blip = (fleet.traffic.latency * BLIP_OF_LATENCY).min(LONGEST_BLIP);
        // A stray failure can have begun the run long before a blip.
        let blip_began_at = run.met_at.filter(|_| blip > SHORTEST_BLIP).unwrap_or(began_at);
        let blip_ends_at = after(blip_began_at, blip);
        let wait = time_for_a_success(limit, began_at, fleet, evaluation);
        Some(Self {
            evaluation,
            fleet,
            began_at,
            failed_at: unanswered.map(|(_, client)| client.failed_at).max(),
            blip_ends_at,
            success_due_at: after(began_at, wait).max(blip_ends_at),
            deadline: evaluation.silence_ends(began_at, evaluation.tuning.max_silence_ms),
        })
    }

    /// Met if the run is long, still goes on, and speaks for the whole fleet.
    fn by_evidence(&self) -> Verdict<StopCase> {
        let evaluation = self.evaluation;
        let run = &evaluation.table.run;
        if !self.goes_on() || !self.is_long() {
            Verdict::NotMet
        } else if evaluation.is_significant(run.failures) && !evaluation.are_calling(evaluation.healthy()) {
            Verdict::Met(StopCase::NoHealthyCaller)
        } else if run.proven >= MIN_RUN && evaluation.is_significant(run.counted) {
            evaluation
                .enough_clients_fail()
                .map(|()| StopCase::EnoughClientsFail)
        } else {
            Verdict::NotMet
        }
    }

    /// Whether a shorter run is enough, because nearly all clients have failed in it. A small fleet
    /// would otherwise wait for the second failure of each client.
    fn is_shared(&self) -> bool {
        let evaluation = self.evaluation;
        let run = &evaluation.table.run;
        let streams_break = run.broken >= MIN_BROKEN_RUN
            && self.fleet.traffic.breaks.chance_of(run.broken) <= evaluation.tuning.chance;
        let calls_fail = run.proven >= MIN_SHARED_RUN
            && evaluation.table.usual_failures.highest() <= SHARED_RUN_FAILURE_RATE
            && evaluation.is_significant(run.counted);
        if !self.goes_on() || !(streams_break || calls_fail) {
            return false;
        }
        let failing = (evaluation.present()).filter(|(_, client)| client.failed_at >= self.began_at);
        let present = evaluation.present().count();
        let most = (SHARED_RUN_CLIENTS * present as f64).ceil() as usize;
        let needed = match streams_break {
            true => most.min(evaluation.tuning.min_failing_clients),
            false if SHARED_RUN_FLEETS.contains(&present) => most,
            false => return false,
        };
        failing.count() >= needed.max(evaluation.circuit.policy.min_reporters.max(1) as usize)
    }

    /// Met if a long run has lasted until its deadline.
    fn by_deadline(&self) -> Verdict<StopCase> {
        let is_over = || Verdict::when(self.is_long() && self.is_no_blip());
        let verdict = self.evaluation.met_from(self.deadline).and_then(|()| is_over());
        verdict.map(|()| StopCase::DeadlinePassed)
    }

    /// Met if no client works. The failures of suspended clients make no run long.
    fn by_suspensions(&self) -> Verdict<StopCase> {
        let evaluation = self.evaluation;
        if evaluation.circuit.suspended.is_empty() {
            return Verdict::NotMet;
        }
        let has_lasted = self.deadline <= evaluation.now && self.is_no_blip();
        let is_evident = self.goes_on() && evaluation.is_significant(evaluation.table.run.failures);
        match has_lasted || is_evident {
            true => evaluation.none_works().map(|_| StopCase::NoneWorks),
            false => Verdict::NotMet,
        }
    }

    fn failing_clients(&self) -> usize {
        self.evaluation
            .clients()
            .filter(|(_, client)| client.failures() > 0)
            .count()
    }

    /// Whether the run has enough failures, of `min_reporters` clients.
    fn is_long(&self) -> bool {
        let min_reporters = self.evaluation.circuit.policy.min_reporters as usize;
        self.evaluation.table.run.length() >= MIN_RUN && self.failing_clients().max(1) >= min_reporters
    }

    /// Whether a call has failed after the time for a success.
    fn goes_on(&self) -> bool {
        self.failed_at >= Some(self.success_due_at)
    }

    /// At the deadline: whether the failures were more than a blip that silence has followed.
    fn is_no_blip(&self) -> bool {
        // Callers of the plain API have no row, so the times of their failures are not known.
        if self.failing_clients() == 0 {
            return true;
        }
        // Silence does not turn the last failures of a fleet that has left into an outage.
        let has_left = self.fleet.demand.clients == 0.0;
        if has_left && !self.evaluation.is_significant(self.evaluation.table.run.failures) {
            return false;
        }
        let blip_ends_at = after(self.began_at, SHORTEST_BLIP).max(self.blip_ends_at);
        self.goes_on() || self.failed_at >= Some(blip_ends_at)
    }
}

/// The seconds for which a run of failures can last although a success is on its way.
fn time_for_a_success(
    limit: Option<&Limit>,
    began_at: ClusterTime,
    fleet: &Fleet,
    evaluation: &Evaluation,
) -> f64 {
    let Fleet { traffic, demand, now } = *fleet;
    let failed = traffic.last_since(began_at, 0.0, MIN_RUN as f64, now);
    let times_out = failed.timeouts > 0.0;
    let timeout = demand.timeout.unwrap_or(traffic.latency);
    // A library can have a shorter timeout than the circuit.
    let hang_time = traffic.timed_out_after.map_or(timeout, |ran| ran.min(timeout));
    let long_timeout = LONG_TIMEOUT_FACTOR * timeout;
    let has_long_timeout =
        |(_, client): (u128, &Client)| client.load.timeout_ms as f64 / 1000.0 > long_timeout;
    let are_stray =
        limit.is_some_and(|limit| failed.rate(failed.failures) < STRAY_SHARE * limit.rate.min(demand.total));
    match limit.and_then(Limit::overload_formula) {
        // A broken stream has had its answer, so no queue, quota or earlier success explains it.
        _ if evaluation.table.run.broken >= MIN_BROKEN_RUN => traffic.latency.min(SHORTEST_BLIP),
        Some(Formula::Queue(_)) if traffic.rise.is_some() && !are_refused(&failed, timeout, fleet) => {
            DRAIN_TIMEOUTS * timeout
        }
        _ if failed.throttled > failed.failures * QUOTA_SHARE => QUOTA_WAIT_TIME,
        // A client with a longer timeout can still succeed.
        _ if times_out && evaluation.healthy().any(has_long_timeout) => long_timeout,
        // Quick errors of a few calls arrive before the slow successes of all others. Clients that
        // state no times do not say how long those take.
        _ if are_stray && !times_out && traffic.latency == 0.0 => UNTIMED_STRAY_WAIT_TIME,
        // A call that began before the last success shows nothing new by its timeout.
        _ if times_out => hang_time - traffic.latency - seconds(traffic.succeeded_at, began_at),
        // A blip can end all calls that run, and the successes of later ones take their time.
        _ => traffic.latency.min(SHORTEST_BLIP),
    }
}

/// Whether too few calls run for these failures to have waited in a queue, by Little's law.
fn are_refused(failed: &Calls, timeout: f64, fleet: &Fleet) -> bool {
    failed.timeouts == 0.0 && OUTLIER * fleet.demand.running < failed.rate(failed.failures) * timeout
}

/// The cause of a stop that begins now.
pub(super) fn cause(limit: Option<&Limit>, fleet: &Fleet) -> StopCause {
    let Fleet { traffic, demand, now } = *fleet;
    let admitted = limit.map_or(demand.total, |limit| limit.rate);
    let last = traffic.last(CAPACITY_TIME, CAREFUL_SAMPLES, traffic.succeeded_at);
    let answers = last.rate(last.successes);
    let failed = traffic.last(0.0, MIN_RUN as f64, now);
    let times_out = failed.timeouts > 0.0;
    let has_queued = match limit.and_then(Limit::overload_formula) {
        Some(Formula::Refusals(_)) => false,
        Some(Formula::Queue(_) | Formula::Ramp) => true,
        None if traffic.latency > 0.0 && traffic.rise.is_none() => false,
        None => times_out || last.rate(last.ended()) < QUEUED_SHARE * admitted,
    };
    let longest_gap = REPORT_TIME.max(MISSED_ANSWERS * last.time / last.samples.max(1.0));
    if traffic.silence.is_some_and(|silence| silence > longest_gap) {
        StopCause::Hangs
    } else if has_queued && last.samples_of(last.successes) >= MIN_EVIDENCE_CALLS {
        let capacity = answers.min(admitted / QUEUED_SHARE);
        StopCause::Overload { capacity }
    } else if times_out {
        StopCause::Hangs
    } else {
        StopCause::Refuses
    }
}
