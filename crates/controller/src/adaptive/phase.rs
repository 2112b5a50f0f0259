//! The phases of an adaptive circuit, and the transitions between them.

use brama_core::ClusterTime;
use brama_core::controller::decision::Shed;

use super::check::Trial;
use super::demand::Demand;
use super::limit::{Limit, Start, Usage};
use super::numbers::IDLE_MS;
use super::outage::{Failures, Outage};
use super::rate_limit::FailureCause;
use super::refused_run::RefusedRun;
use super::stop::{self, StopCause};
use super::streak::Streaks;
use super::tally::{Cancelled, Tally};
use super::{Adaptive, Fleet, seconds};
use crate::evaluation::Evaluation;
use crate::verdict::Verdict;
use crate::{Reason, Rule};

/// What the controller wants a circuit to admit.
#[derive(Debug, Default)]
pub(super) enum Phase {
    /// All calls pass.
    #[default]
    Free,
    /// Calls pass at a rate, for as long as the trial has no objection.
    Limited(Limit, Box<Trial>),
    /// Only the calls pass that search for the recovery.
    Stopped(Outage),
}

impl Phase {
    fn limit(&self) -> Option<&Limit> {
        match self {
            Self::Limited(limit, _) => Some(limit),
            Self::Free | Self::Stopped(_) => None,
        }
    }
}

/// A change of the phase, except for the end of a limit. That follows from a step of the limit.
enum Transition {
    /// No client reports any longer.
    Idle,
    /// The search of a stop has had an answer. The fleet returns under this limit, or at once.
    Recover { ramp: Option<Limit>, reason: Reason },
    /// There is a new sign of too much load.
    Limit(Start),
    /// No new call succeeds.
    Stop,
}

impl Adaptive {
    /// Takes the transition that is due, and returns its reason. Without one, it moves the rate of
    /// a limit.
    pub(super) fn advance_phase(&mut self, evaluation: &mut Evaluation, demand: &Demand) -> Option<Reason> {
        let now = evaluation.now;
        match self.due_transition(evaluation, demand) {
            Verdict::Met(Transition::Idle) => return Some(self.become_idle(demand, now)),
            Verdict::Met(Transition::Limit(start)) => return Some(self.begin_limit(start, demand, now)),
            Verdict::Met(Transition::Stop) => return Some(self.begin_stop(evaluation, demand)),
            Verdict::Met(Transition::Recover { ramp, reason }) => {
                self.recover(ramp);
                return Some(reason);
            }
            Verdict::NotBefore(at) => evaluation.schedule(at),
            Verdict::NotMet => {}
        }
        let reason = self.step_limit(demand, now)?;
        self.phase = Phase::Free;
        // The streaks are from before the limit, so the next limit needs a new measurement.
        self.streaks = Streaks::default();
        Some(reason)
    }

    /// The first transition that applies.
    fn due_transition(&self, evaluation: &Evaluation, demand: &Demand) -> Verdict<Transition> {
        let (traffic, now) = (&self.traffic, evaluation.now);
        let fleet = &Fleet { traffic, demand, now };
        if demand.clients == 0.0 && evaluation.silence_ends(traffic.reported_at, IDLE_MS) <= now {
            return Verdict::Met(Transition::Idle);
        }
        if let Phase::Stopped(outage) = &self.phase {
            return outage.recovery(evaluation).map(|()| self.recovery(outage, fleet));
        }
        let limit = self.phase.limit();
        if let Some(start) = Limit::propose(limit, &self.streaks, &self.waits, fleet, evaluation) {
            return Verdict::Met(Transition::Limit(start));
        }
        // A job that ends on a few refusals must not page after it has left.
        if self.rate_limit.may_be_over(now) {
            return Verdict::NotMet;
        }
        stop::case(&self.refused, limit, self.limited_at, fleet, evaluation).map(|_| Transition::Stop)
    }

    /// The transition from a stop whose search has had an answer.
    fn recovery(&self, outage: &Outage, fleet: &Fleet) -> Transition {
        let shedding = self.applied.as_ref().map(|shed| shed.shedding);
        let mut limit = Limit::after_stop(self.capacity, fleet);
        // The search has grown while the answer was on its way.
        let searching = shedding.map_or(0.0, |shedding| shedding.share()) * fleet.demand.total;
        limit.rate = limit.rate.max(searching);
        let reason = Rule::Recovery.with([("stopped_for", outage.age(fleet.now)), ("rate", limit.rate)]);
        // A new window of a rate limit has its whole quota, and the advised jobs return at once.
        let has_new_window = self.is_throttled && self.rate_limit.has_long_window;
        let needs_ramp = !outage.rotates()
            && !has_new_window
            && self.waits.allows(Rule::Recovery, fleet.last_yield(), fleet.now);
        let ramp = needs_ramp.then_some(limit);
        Transition::Recover { ramp, reason }
    }

    fn become_idle(&mut self, demand: &Demand, now: ClusterTime) -> Reason {
        self.limited_at = self.limited_at.min(self.traffic.reported_at);
        self.phase = Phase::Free;
        self.usual_reason(demand, now)
    }

    fn recover(&mut self, ramp: Option<Limit>) {
        match ramp {
            Some(limit) => self.enter_limited(limit, Rule::Recovery, None),
            None => self.phase = Phase::Free,
        }
    }

    fn begin_limit(&mut self, start: Start, demand: &Demand, now: ClusterTime) -> Reason {
        let (traffic, rule) = (&self.traffic, start.reason.rule);
        let mut limit = Limit::for_overload(start.formula, start.rate, now);
        limit.step(&mut self.capacity, &Fleet { traffic, demand, now });
        self.capacity = Some(limit.rate);
        self.is_throttled = rule == Rule::Throttled && self.rate_limit.cause() != FailureCause::Other;
        let mut trial = self.trial(&limit, rule, start.baseline);
        trial.prediction = start.prediction;
        self.phase = Phase::Limited(limit, trial);
        start.reason
    }

    fn begin_stop(&mut self, evaluation: &Evaluation, demand: &Demand) -> Reason {
        let (traffic, now) = (&self.traffic, evaluation.now);
        let (capacity, failures) = match stop::cause(self.phase.limit(), &Fleet { traffic, demand, now }) {
            StopCause::Overload { capacity } => (Some(capacity), Failures::HANGING),
            StopCause::Hangs => (None, Failures::HANGING),
            StopCause::Refuses => (None, Failures::Quick),
        };
        let usual_failure_rate = evaluation.table.usual_failures.highest();
        self.capacity = capacity;
        self.is_throttled = self.rate_limit.cause() == FailureCause::RateLimit;
        self.enter_stopped(failures, usual_failure_rate, now);
        if let Phase::Stopped(outage) = &mut self.phase
            && evaluation.table.run.broken > 0
        {
            outage.on_broken_stream(now);
        }
        Rule::NothingSucceeds.with([
            ("failures", evaluation.table.run.length() as f64),
            ("usual_failure_rate", usual_failure_rate),
            ("clients", demand.clients),
        ])
    }

    /// Moves the rate of a limit, and checks the limit. Returns why it must end.
    fn step_limit(&mut self, demand: &Demand, now: ClusterTime) -> Option<Reason> {
        let Phase::Limited(limit, trial) = &mut self.phase else {
            return None;
        };
        let traffic = &self.traffic;
        let fleet = &Fleet { traffic, demand, now };
        if limit.step(&mut self.capacity, fleet) == Usage::Unused {
            return Some(limit.reason(Rule::Unused, fleet));
        }
        let objection = trial.check(limit.status(fleet), fleet)?;
        self.waits.propose(trial, objection.ends_wait, now);
        match objection.reason.rule {
            Rule::NoEvidence => self.traffic.forget_rise(),
            // The answers of this rise have misled, so the next success begins a new one.
            Rule::NoQueue => self.traffic.rise = None,
            _ => {}
        }
        Some(objection.reason)
    }

    /// Takes the phase of an applied decision that is not this controller's own. `is_new`: whether
    /// that decision has only just been applied.
    pub(super) fn adopt_phase(&mut self, shed: &Shed, is_new: bool, now: ClusterTime) {
        match &mut self.phase {
            Phase::Stopped(_) if shed.is_stopped => {}
            _ if shed.is_stopped => self.enter_stopped(Failures::HANGING, 0.0, now),
            _ if !shed.shedding.rejects_calls() => self.phase = Phase::Free,
            Phase::Limited(limit, _) => limit.rate = shed.rate,
            Phase::Free | Phase::Stopped(_) => {
                // The leader has seen the same refusals a moment earlier.
                let measured = self.streaks.measured().filter(|_| self.is_free() && is_new);
                let (rule, baseline) = measured.unzip();
                let limit = Limit::resume(shed.rate, self.capacity, &self.traffic, now);
                self.enter_limited(limit, rule.unwrap_or(Rule::Recovery), baseline);
            }
        }
    }

    fn enter_limited(&mut self, limit: Limit, rule: Rule, baseline: Option<Tally>) {
        let trial = self.trial(&limit, rule, baseline);
        self.phase = Phase::Limited(limit, trial);
    }

    /// The trial of a new limit. `baseline`: the calls without a limit, if they were measured.
    fn trial(&self, limit: &Limit, rule: Rule, baseline: Option<Tally>) -> Box<Trial> {
        let cancelled = match (&self.phase, baseline) {
            (_, Some(calls)) => Cancelled::new(calls.counted_share()),
            (Phase::Limited(_, last), None) => last.cancelled,
            _ => self.waits.cancelled(self.traffic.counted_share(), limit.since),
        };
        let baseline = baseline.map(|calls| self.waits.baseline(rule, calls, limit.since));
        Box::new(Trial::new(rule, baseline, cancelled, limit.since))
    }

    /// Begins the search of a new stop. What was measured before it says nothing about the time
    /// after it.
    fn enter_stopped(&mut self, failures: Failures, usual_failure_rate: f64, now: ClusterTime) {
        self.streaks = Streaks::default();
        self.refused = RefusedRun::default();
        if self.capacity.is_none() {
            self.traffic.rise = None;
        }
        let cancelled = self.waits.cancelled(self.traffic.counted_share(), now);
        self.phase = Phase::Stopped(Outage::new(failures, cancelled, usual_failure_rate, now));
    }

    /// The reason for a decision within a phase.
    pub(super) fn usual_reason(&self, demand: &Demand, now: ClusterTime) -> Reason {
        let (traffic, free_for) = (&self.traffic, seconds(self.limited_at, now));
        match &self.phase {
            Phase::Limited(limit, _) => limit.reason(Rule::Adjust, &Fleet { traffic, demand, now }),
            Phase::Stopped(outage) => {
                Rule::Adjust.with([("stopped_for", outage.age(now)), ("demand", demand.total)])
            }
            Phase::Free => Rule::IncidentOver.with([("free_for", free_for), ("clients", demand.clients)]),
        }
    }
}
