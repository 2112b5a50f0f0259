//! Decides that nothing succeeds, and whether load is the cause.

use brama_core::ClusterTime;
use brama_core::controller::decision::Action;
use brama_core::controller::observation::AdaptiveCalls;
use brama_core::event::{DecidingRule, RuleKind};

use super::limit::{Formula, Limit};
use super::numbers::{CAREFUL_SAMPLES, FEW, PAUSE, QUEUE_TIMEOUTS, SETTLING};
use super::streak::MEASURED;
use super::tally::Tally;
use super::traffic::Calls;
use super::{Fleet, after, seconds};
use crate::Rule;
use crate::evaluation::Evaluation;
use crate::table::client::Client;
use crate::table::run::Run;
use crate::tuning::{OUTLIER, REPORT_TIME};
use crate::verdict::Verdict;

/// The shortest run of sampled failures that stops a fleet.
const MIN_RUN: u64 = 10;
/// A wrong stop lasts as long as a call. So failures must go on for this part of the latency. If
/// no older call succeeds either, [`LONGEST_BLIP`] seconds are enough.
const OF_LATENCY: f64 = 0.25;
const LONGEST_BLIP: f64 = 2.5;
/// A single client with fewer calls a second has a plain breaker: it has no load to shed.
const FEW_CALLS: f64 = 10.0;
/// Under a limit, failures are stray errors while `failures < STRAY * admitted`.
const STRAY: f64 = 0.25;
/// A queue grows while `ended < QUEUED * admitted`.
const QUEUED: f64 = 0.75;
/// The dependency accepts nothing while `accepted <= ACCEPTED * failures`. A call that is about to
/// be refused runs too.
const ACCEPTED: f64 = 0.02;
/// The part of the clients that must have been refused. A long call is reported only at its end.
const MOST_CLIENTS: f64 = 0.8;

/// The calls that have begun since the dependency last accepted some. Older calls can still succeed
/// and end the run of failures. But `successes + change of the running calls` leaves those out.
#[derive(Debug, Default)]
pub(super) struct Refused {
    since: ClusterTime,
    failed_at: ClusterTime,
    failures: f64,
    accepted: f64,
}

impl Refused {
    /// Counts a report with the calls of one client between `from` and `at`.
    pub(super) fn count(&mut self, new: &Tally, details: &AdaptiveCalls, from: ClusterTime, at: ClusterTime) {
        let failures = new.failures - new.throttled - details.timeouts as f64;
        let are_stray = self.failures < MIN_RUN as f64 && seconds(self.failed_at, at) > SETTLING;
        if self.failures == 0.0 || are_stray || self.accepted >= self.by_chance() {
            (self.since, self.failed_at) = (at, at);
            (self.failures, self.accepted) = (f64::from(failures > 0.0), 0.0);
        } else if from >= self.since {
            self.accepted = (self.accepted + new.successes + details.invalid as f64 + new.begun).max(0.0);
            if failures > 0.0 {
                (self.failed_at, self.failures) = (at, self.failures + failures);
            }
        }
    }

    /// The calls that a dead dependency can seem to accept.
    fn by_chance(&self) -> f64 {
        FEW + ACCEPTED * self.failures
    }

    /// Whether the refusals are neither a blip, nor chance, nor those of a few clients.
    pub(super) fn is_outage(&self, fleet: &Fleet, evaluation: &Evaluation) -> bool {
        let failing = (evaluation.present()).filter(|(_, client)| client.failed_at >= self.since);
        let least = evaluation.circuit.policy.min_reporters.max(1).into();
        // A busy client without a failure shows that the others are only sick.
        let calls = |client: &Client| client.rate() * self.since.ms_until(client.reported_at) as f64;
        let works = |client: &Client| client.failed_at < self.since && calls(client) >= self.by_chance();
        fleet.traffic.latency > 0.0
            && fleet.traffic.rise.is_none()
            && self.failures >= 2.0 * MEASURED
            && self.accepted <= ACCEPTED * self.failures
            && seconds(self.since, self.failed_at) >= SETTLING.max(OF_LATENCY * fleet.traffic.latency)
            && evaluation.is_significant(self.failures as u64)
            && failing.count() as f64 >= (MOST_CLIENTS * evaluation.present().count() as f64).max(least)
            && !evaluation.present().any(|(_, client)| works(client))
    }
}

impl Evaluation<'_> {
    fn is_met_or_schedule<Case>(&mut self, verdict: Verdict<Case>) -> bool {
        if let Verdict::NotBefore(at) = verdict {
            self.schedule(at);
        }
        matches!(verdict, Verdict::Met(_))
    }

    /// Opens the circuit of a single client with few calls at `max_attempts`. Unless a user has set
    /// that option, throttled calls count only if they state a long time.
    pub(super) fn opens_for_single_client(&mut self) -> bool {
        let Some((id, client)) = self.present().next() else {
            return false;
        };
        let is_gone = |other: &Client| {
            !self.is_present(other)
                && self.silence_ends(other.reported_at, self.tuning.max_silence_ms) < self.now
        };
        let is_alone = self.clients().all(|(key, other)| key == id || is_gone(other));
        let has_few_calls = 1000.0 * client.rate() < FEW_CALLS || (client.successes as f64) < FEW_CALLS;
        // After a silence, the first client of a stopped fleet seems to be alone.
        let has_incident = self.circuit.shed.is_some() || self.table.run.has_stopped;
        let may_open = self.circuit.policy.min_reporters <= 1 && !has_incident;
        let rule = (client.met_rule()).filter(|_| is_alone && has_few_calls && may_open);
        let Some((rule, run)) = rule.zip(client.run.as_deref()) else {
            return false;
        };
        let counts_all = self.circuit.sets_max_attempts || rule.kind != RuleKind::MaxAttempts;
        if counts_all || rule.figure - run.rate_limited as f64 >= rule.threshold {
            self.open(Some(rule.clone()), Rule::SingleClient);
            return true;
        }
        let is_blocked = run.long_refusals as f64 >= rule.threshold && self.now < run.retry_at;
        if is_blocked {
            self.open_for_stated_time(run, rule);
        }
        is_blocked
    }

    /// Opens the circuit until the time that a rate limit has stated, and at most for `expiry`.
    fn open_for_stated_time(&mut self, run: &Run, met: &DecidingRule) {
        // With `expiry = never`, the user wants to end each opening.
        let expiry_ms = self.circuit.policy.opening_ms(1);
        let Some(expiry_ms) = expiry_ms.filter(|_| self.circuit.follows_throttling) else {
            return self.open(Some(met.clone()), Rule::SingleClient);
        };
        let stated_ms = self.now.ms_until(run.retry_at).max(1);
        let rule = DecidingRule {
            kind: RuleKind::RetryAfter,
            class: None,
            figure: stated_ms as f64,
            threshold: expiry_ms as f64,
            calls: 0,
        };
        let action = Action::Open {
            rule: Some(rule),
            period_ms: Some(stated_ms.min(expiry_ms)),
        };
        let inputs = [
            ("throttled", run.long_refusals as f64),
            ("retry_after", stated_ms as f64 / 1000.0),
        ];
        self.act(action, Rule::SingleClient.with(inputs));
    }

    /// Whether the failures since the last success are neither chance nor those of a few clients.
    /// `limited_at`: when the circuit last had a limit or a stop.
    pub(super) fn nothing_succeeds(
        &mut self,
        limit: Option<&Limit>,
        limited_at: ClusterTime,
        fleet: &Fleet,
    ) -> bool {
        let run = &self.table.run;
        // The success that has ended a stop need not be sampled, and then resets only `failures`.
        let Some(began_at) = run.began_at().filter(|_| run.failures > 0) else {
            return false;
        };

        let unanswered = self
            .clients()
            .filter(|(_, client)| !client.ends_with_wrong_requests());
        let failed_at = unanswered.map(|(_, client)| client.failed_at).max();
        // The stop has ended only because nobody called, and the first new call has failed.
        if run.has_stopped && limit.is_none() {
            return failed_at > Some(limited_at);
        }
        let latest = self.silence_ends(began_at, self.tuning.max_silence_ms);
        // A stray failure can have begun the run long before a blip.
        let blip = (fleet.traffic.latency * OF_LATENCY).min(LONGEST_BLIP);
        let blip_ends_at = after(
            run.met_at.filter(|_| blip > REPORT_TIME).unwrap_or(began_at),
            blip,
        );
        let due_at = after(began_at, self.time_for_a_success(limit, fleet, began_at)).max(blip_ends_at);
        // With a limit, the circuit has its incident already.
        if !self.has_come(limit.map_or(due_at.min(latest), |_| due_at)) {
            return false;
        }
        let failing = self.clients().filter(|(_, client)| client.failures() > 0).count();
        // Without times, a run of samples can be a queue that is just as long as the timeout.
        let has_times = fleet.traffic.latency > 0.0;
        let length = if has_times { run.length() } else { run.failures };
        let is_long = length >= MIN_RUN && failing.max(1) >= self.circuit.policy.min_reporters as usize;
        let is_certain = run.proven >= MIN_RUN && self.is_significant(run.counted);
        let is_alone = self.is_significant(run.failures) && !self.are_calling(self.healthy());
        let is_fresh = failed_at >= Some(due_at);
        if is_long && is_fresh && (is_alone || (is_certain && self.is_met_or_schedule(self.witnessed()))) {
            return true;
        }
        // Silence does not turn the last failures of a fleet that has left into an outage.
        let has_left = fleet.demand.clients == 0.0 && failing > 0 && !self.is_significant(run.failures);
        // Callers of the plain API have no row.
        let is_late = self.has_come(latest)
            && !has_left
            && (is_fresh
                || failing == 0
                || failed_at >= Some(after(began_at, REPORT_TIME).max(blip_ends_at)));
        (is_long && is_late)
            || (!self.circuit.suspended.is_empty()
                && (is_late || (is_fresh && self.is_significant(run.failures)))
                && self.is_met_or_schedule(self.none_works()))
    }

    /// How long a run of failures can last although a success is on its way.
    fn time_for_a_success(&self, limit: Option<&Limit>, fleet: &Fleet, began_at: ClusterTime) -> f64 {
        let Fleet { traffic, demand, now } = *fleet;
        let failed = traffic.last_since(began_at, 0.0, MIN_RUN as f64, now);
        let (times_out, timeout) = (failed.timeouts > 0.0, demand.timeout.unwrap_or(traffic.latency));
        let is_patient =
            |(_, client): (u128, &Client)| client.load.timeout_ms as f64 / 1000.0 > 2.0 * timeout;
        let is_stray = |limit: &Limit| failed.rate(failed.failures) < STRAY * limit.rate.min(demand.total);
        match limit.and_then(Limit::overload_formula) {
            Some(Formula::Queue(_)) if traffic.rise.is_some() && !fleet.are_refused(&failed, timeout) => {
                QUEUE_TIMEOUTS * timeout
            }
            // A quota has room again soon.
            _ if failed.throttled > failed.failures / 2.0 => PAUSE,
            // A client with a longer timeout can still succeed.
            _ if times_out && self.healthy().any(is_patient) => 2.0 * timeout,
            // The calls that hang have taken all places of the limit.
            _ if times_out && limit.is_some() => timeout,
            // Quick errors of a few calls arrive before the slow successes of all others.
            _ if limit.is_some_and(is_stray) && traffic.latency == 0.0 => PAUSE,
            _ if limit.is_some_and(is_stray) => 2.0 * traffic.latency,
            // A call that began before the last success shows nothing new by its timeout.
            _ if times_out => timeout - traffic.latency - seconds(traffic.succeeded_at, began_at),
            // A blip can end all calls that run, and the successes of later ones take their time.
            _ => traffic.latency.min(REPORT_TIME),
        }
    }
}

impl Fleet<'_> {
    /// Whether too few calls run for these failures to have waited in a queue, by Little's law.
    fn are_refused(&self, failed: &Calls, timeout: f64) -> bool {
        failed.timeouts == 0.0 && OUTLIER * self.demand.running < failed.rate(failed.failures) * timeout
    }
}

/// When all calls have begun to fail: the capacity if a queue is the cause, and whether calls hang.
pub(super) fn cause(limit: Option<&Limit>, fleet: &Fleet) -> (Option<f64>, bool) {
    let Fleet { traffic, demand, now } = *fleet;
    let admitted = limit.map_or(demand.total, |limit| limit.rate);
    let last = traffic.last(1.0, CAREFUL_SAMPLES, traffic.succeeded_at);
    let failed = traffic.last(0.0, MIN_RUN as f64, now);
    let times_out = failed.timeouts > 0.0;
    let are_refused = |timeout| fleet.are_refused(&failed, timeout);
    let has_queued = match limit.and_then(Limit::overload_formula) {
        _ if demand.timeout.is_some_and(are_refused) => false,
        // Far below the last answers, a queue would have drained.
        Some(Formula::Queue(_)) if OUTLIER * admitted < last.rate(last.successes) => false,
        Some(Formula::Queue(_)) => return (Some(admitted), true),
        Some(Formula::Refusals(_)) => false,
        Some(Formula::Ramp) => true,
        None if traffic.latency > 0.0 && traffic.rise.is_none() => false,
        None => times_out || last.rate(last.ended()) < QUEUED * admitted,
    };
    let gap = REPORT_TIME.max(FEW * last.time / last.samples.max(1.0));
    let was_silent = traffic.silence.is_some_and(|silence| silence > gap);
    let is_overload = has_queued && !was_silent && last.samples_of(last.successes) >= FEW;
    let capacity = is_overload.then(|| last.rate(last.successes).min(admitted / QUEUED));
    (capacity, times_out || was_silent || is_overload)
}
