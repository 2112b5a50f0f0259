//! The option `adaptive`: admits as many calls as the dependency can answer.
//!
//! A circuit is *free*, *limited* to a rate (`limit.rs`), or *stopped* except for a search
//! (`outage.rs`). [`Adaptive::next`] has these transitions, and takes the first that applies:
//!
//! | from | to | rule | when |
//! | --- | --- | --- | --- |
//! | limited, stopped | free | `incident_over` | no client has reported for 30 s |
//! | stopped | limited | `recovery` | a call has an answer |
//! | stopped | free | `recovery` | the same, if rejections cancel the admitted calls |
//! | stopped | free | `recovery` | the same, if the window of a rate limit has ended |
//! | free, limited | limited | the sign | there is a new sign of too much load |
//! | free, limited | stopped | `nothing_succeeds` | no new call succeeds (`stop.rs`) |
//! | limited | free | `unused` | the rate is well above the demand |
//! | limited | free | `costs_successes`, `no_evidence` | the limit fails the check (`check.rs`) |
//!
//! Each sign of too much load moves the rate by a formula of its own:
//!
//! | sign | formula |
//! | --- | --- |
//! | the latency keeps rising | calls take half of their timeout (`queue.rs`) |
//! | calls get a 429, or suddenly most fail | a few calls are refused (`refusals.rs`) |
//! | clients before 0.9.0 have slow calls | cut below the answers, then rise slowly (`ramp.rs`) |
//!
//! The rate is divided so that no client gets more than another that wants more. Each gets its part
//! as a concurrency limit, which slows it as soon as the answers slow down (`demand.rs`).
//!
//! Times are seconds, and rates are calls a second without the ignored ones.

mod answers;
mod check;
mod demand;
mod limit;
mod numbers;
mod outage;
mod queue;
mod ramp;
mod rate_limit;
mod refusals;
mod stop;
mod streak;
mod tally;
#[cfg(test)]
mod tests;
mod traffic;

use brama_core::ClusterTime;
use brama_core::controller::decision::{Action, Shed};
use brama_core::controller::observation::{AdaptiveCalls, ReportedCalls};
use brama_core::status::shedding::{ALL_CALLS, MAX_PAUSE_MS, RunningLimit, Shedding, SheddingCause};

use self::check::{Trial, Waits};
use self::demand::Demand;
use self::limit::Limit;
use self::numbers::QUICK_SAMPLES;
use self::outage::Outage;
use self::rate_limit::RateLimit;
use self::refusals::Refusal;
use self::stop::Refused;
use self::streak::Streaks;
use self::tally::{Cancelled, Tally};
use self::traffic::Traffic;
use crate::evaluation::Evaluation;
use crate::table::load::ClientLoad;
use crate::{Reason, Rule};

/// How long a shedding lasts unless a controller renews it, in milliseconds. It outlasts an
/// election.
const LEASE_MS: u64 = 20_000;
/// How long a controller waits for its decision to be applied, in milliseconds. On a follower, it
/// is applied only if the leader decides alike.
const PENDING_MS: u64 = 1000;
/// The incident of an outage ends when all calls have passed for this many milliseconds.
const OUTAGE_TAIL_MS: u64 = 5000;
/// The incident of an overload ends when all calls have passed for this many milliseconds. It is
/// longer than after an outage, because an overload often returns.
const OVERLOAD_TAIL_MS: u64 = 15_000;
/// A limit or a stop ends when no client has reported for this many milliseconds.
const IDLE_MS: u64 = 30_000;
/// The least factor by which a limit must change to be proposed. Each change goes to all clients.
const TOLERANCE: f64 = 1.05;
/// The least factor by which a trickle must change to be proposed. A trickle need not be exact.
const STOP_TOLERANCE: f64 = 1.4;
/// The most milliseconds by which two stated times differ only by their rounding.
const STATED_TOLERANCE_MS: u64 = 1000;

/// From this many clients with successes on, it takes two of them to overrule the time of another.
/// In a smaller fleet, the quicker client is right.
pub(crate) const LARGE_WORKING_FLEET: usize = 3;

/// What the controller knows of the load of one adaptive circuit.
#[derive(Debug, Default)]
pub(crate) struct Adaptive {
    traffic: Traffic,
    streaks: Streaks,
    refused: Refused,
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

/// A decision that is not applied yet.
#[derive(Debug)]
struct Pending {
    /// `None`: the shedding ends.
    shed: Option<Shed>,
    reason: Reason,
    at: ClusterTime,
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

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Free,
    Limited(Limit, Box<Trial>),
    Stopped(Outage),
}

/// The rate for the clients that obey only a share, and the limit of all others.
type Admitted = (f64, RunningLimit);

/// The measurements by which the formulas decide.
#[derive(Clone, Copy)]
struct Fleet<'a> {
    traffic: &'a Traffic,
    demand: &'a Demand,
    now: ClusterTime,
}

fn seconds(from: ClusterTime, to: ClusterTime) -> f64 {
    to.since(from).as_secs_f64()
}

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
        let (from, gap) = (last.unwrap_or(at), last.map(|last| seconds(last, at)));
        let begun = (reporter.as_mut()).map_or(0.0, |reporter| {
            reporter.load.count(calls, details, gap, self.traffic.latency)
        });
        self.rate_limit.count(calls, details, at);
        let new = Tally::of(calls, details, begun, seconds(self.traffic.reported_at, at));
        // A dead dependency fails the calls that are usually ignored too. The trickle must be sized
        // for the time after it, when only some calls can show the recovery.
        if !self.is_stopped() {
            self.traffic.count_ignored(&new, calls.is_late);
            last.inspect(|_| self.refused.count(&new, details, from, at));
        }
        let has_trouble = (self.traffic).count(calls, details, reporter, clients, self.is_free(), at);
        // On a follower, the phase can have a limit that nobody applies.
        if self.is_free() || !self.applied.is_some_and(|shed| shed.shedding.rejects_calls()) {
            self.streaks.count(&new, self.traffic.report_lag(clients), at);
        }
        match &mut self.phase {
            Phase::Free => has_trouble,
            Phase::Limited(_, trial) => {
                trial.count(&new, &calls.summary, at);
                false
            }
            // Until the stop is applied, the calls from before it are not late.
            Phase::Stopped(_) if !self.applied.is_some_and(|shed| shed.is_stopped) => true,
            Phase::Stopped(outage) => outage.count(calls, details, &new, from, at),
        }
    }

    /// An estimate of its memory.
    pub(crate) fn bytes(&self) -> usize {
        let boxes = self.streaks.heap_bytes() + self.pending.as_deref().map_or(0, size_of_val);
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
            // The first 429s can be those of a quota that all clients share.
            Phase::Free => {
                let streak = self.streaks.of(Refusal::Throttled);
                f64::from(streak.is_some_and(|streak| now < streak.since.plus_ms(MAX_PAUSE_MS)))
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
    pub(crate) fn evaluate(&mut self, evaluation: &mut Evaluation) {
        self.follow(evaluation);
        if self.pending.is_none() && !evaluation.opens_for_single_client() {
            let demand = Demand::of(evaluation, &self.traffic);
            let reason = self.next(evaluation, &demand).map(|(phase, reason)| {
                self.phase = phase;
                reason
            });
            let (shed, at) = (self.admit(evaluation, &demand), evaluation.now);
            if !are_alike(shed, self.applied) {
                let reason = reason.unwrap_or_else(|| self.usual_reason(&demand, at));
                self.pending = Some(Box::new(Pending { shed, reason, at }));
            }
        }
        let half_lease = |end: ClusterTime| end.as_micros().saturating_sub(1000 * LEASE_MS / 2);
        let renewed = (evaluation.circuit.shed)
            .filter(|(_, end)| evaluation.has_come(ClusterTime::from_micros(half_lease(*end))));
        let (shed, reason) = match (self.pending.as_deref(), renewed) {
            (Some(pending), _) => (pending.shed, pending.reason.clone()),
            (None, Some((shed, _))) => (Some(shed), Rule::Renew.with([("share", shed.shedding.share())])),
            (None, None) => return,
        };
        let lease_ms = LEASE_MS;
        let action = shed.map_or(Action::EndShedding, |shed| Action::Shed { shed, lease_ms });
        evaluation.act(action, reason);
    }

    /// Continues from the replicated decision if that is not its own: another controller or an
    /// operator has made it, or the own decision was never applied.
    fn follow(&mut self, evaluation: &Evaluation) {
        let (applied, now) = (evaluation.circuit.shed.map(|(shed, _)| shed), evaluation.now);
        let before = std::mem::replace(&mut self.applied, applied);
        let has_changed = before != applied;
        let own = (self.pending).take_if(|own| has_changed || own.at.plus_ms(PENDING_MS) <= now);
        if !has_changed && own.is_none() {
            return;
        }
        let Some(shed) = applied else {
            (self.phase, self.capacity) = (Phase::Free, None);
            return;
        };
        // Below feature level 11, a decision loses its wait.
        let is_lost = !evaluation.circuit.stores_waits && !shed.shedding.rejects_calls();
        let own_wait = own.as_ref().and_then(|own| own.shed?.wait).filter(|_| is_lost);
        if let (None, Some(wait)) = (before.and_then(|shed| shed.wait), shed.wait.or(own_wait)) {
            self.waits.insert(wait, now);
        }
        if own.is_some_and(|own| are_alike(own.shed, applied)) {
            return;
        }
        self.capacity = shed.shedding.capacity.map(|calls| calls as f64);
        self.is_throttled = shed.shedding.cause == SheddingCause::Throttling;
        if has_changed {
            self.limited_at = now;
        }
        match &mut self.phase {
            Phase::Stopped(_) if shed.is_stopped => {}
            _ if shed.is_stopped => self.phase = self.stopped(true, 0.0, now),
            _ if !shed.shedding.rejects_calls() => self.phase = Phase::Free,
            Phase::Limited(limit, _) => limit.rate = shed.rate,
            _ => {
                // The leader has seen the same refusals a moment earlier.
                let measured = self.streaks.measured();
                let (rule, baseline) = measured.filter(|_| self.is_free() && has_changed).unzip();
                let limit = Limit::resume(shed.rate, self.capacity, &self.traffic, now);
                self.phase = self.limited(limit, rule.unwrap_or(Rule::Recovery), baseline);
            }
        }
    }

    /// The phase of a new limit. `baseline`: the calls without a limit, if they were measured.
    fn limited(&self, limit: Limit, rule: Rule, baseline: Option<Tally>) -> Phase {
        let cancelled = match (&self.phase, baseline) {
            (_, Some(calls)) => Cancelled::new(calls.counted_share()),
            (Phase::Limited(_, last), None) => last.cancelled,
            _ => self.waits.cancelled(self.traffic.counted_share(), limit.since),
        };
        let baseline = baseline.map(|calls| self.waits.baseline(rule, calls, limit.since));
        let trial = Trial::new(rule, baseline, cancelled, limit.since);
        Phase::Limited(limit, Box::new(trial))
    }

    /// The phase of a new stop. What was measured before it says nothing about the time after it.
    fn stopped(&mut self, hangs: bool, usual_failure_rate: f64, now: ClusterTime) -> Phase {
        (self.streaks, self.refused) = Default::default();
        self.traffic.rise.take_if(|_| self.capacity.is_none());
        let cancelled = self.waits.cancelled(self.traffic.counted_share(), now);
        Phase::Stopped(Outage::new(hangs, cancelled, usual_failure_rate, now))
    }

    /// Returns the transition that is due. Without one, it moves the rate of a limit.
    fn next(&mut self, evaluation: &mut Evaluation, demand: &Demand) -> Option<(Phase, Reason)> {
        let (traffic, now) = (&self.traffic, evaluation.now);
        let fleet = &Fleet { traffic, demand, now };
        if demand.clients == 0.0 && evaluation.silence_ends(traffic.reported_at, IDLE_MS) <= now {
            self.limited_at = self.limited_at.min(traffic.reported_at);
            return Some((Phase::Free, self.usual_reason(demand, now)));
        }
        let current = match &self.phase {
            Phase::Stopped(outage) => return outage.has_answer.then(|| self.recovery(outage, fleet)),
            Phase::Limited(limit, _) => Some(limit),
            Phase::Free => None,
        };
        if let Some(start) = Limit::propose(current, &self.streaks, &self.waits, fleet, evaluation) {
            let mut limit = Limit::new(start.formula, start.rate, true, now);
            limit.step(&mut self.capacity, fleet);
            self.capacity = Some(limit.rate);
            self.is_throttled =
                start.reason.rule == Rule::Throttled && self.rate_limit.is_cause() != Some(false);
            let phase = self.limited(limit, start.reason.rule, start.baseline);
            return Some((phase, start.reason));
        }
        if self.refused.is_outage(fleet, evaluation)
            || evaluation.nothing_succeeds(current, self.limited_at, fleet)
        {
            let usual_failure_rate = evaluation.table.usual_failures.highest();
            let hangs;
            (self.capacity, hangs) = stop::cause(current, fleet);
            self.is_throttled = self.rate_limit.is_cause() == Some(true);
            let reason = Rule::NothingSucceeds.with([
                ("failures", evaluation.table.run.length() as f64),
                ("usual_failure_rate", usual_failure_rate),
                ("clients", demand.clients),
            ]);
            return Some((self.stopped(hangs, usual_failure_rate, now), reason));
        }
        let Phase::Limited(limit, trial) = &mut self.phase else {
            return None;
        };
        if limit.step(&mut self.capacity, fleet) {
            return Some((Phase::Free, limit.reason(Rule::Unused, fleet)));
        }
        let (objection, least) = trial.objection(limit.status(fleet), fleet)?;
        self.waits.propose(trial, least, now);
        // The next limit needs a new measurement.
        self.streaks = Streaks::default();
        if objection.rule == Rule::NoEvidence {
            self.traffic.forget_rise();
        }
        Some((Phase::Free, objection))
    }

    /// The transition from a stop whose search has had an answer.
    fn recovery(&self, outage: &Outage, fleet: &Fleet) -> (Phase, Reason) {
        let shedding = self.applied.map(|shed| shed.shedding);
        let is_relapse = shedding.is_some_and(|shedding| outage.is_relapse(shedding.since));
        let mut limit = Limit::after_stop(self.capacity, is_relapse, fleet);
        // The search has grown while the answer was on its way.
        let searching = shedding.map_or(0.0, |shedding| shedding.share()) * fleet.demand.total;
        limit.rate = limit.rate.max(searching);
        let reason = Rule::Recovery.with([("stopped_for", outage.age(fleet.now)), ("rate", limit.rate)]);
        // A new window of a rate limit has its whole quota, and the advised jobs return at once.
        let has_new_window = self.is_throttled && self.rate_limit.has_long_window;
        let needs_ramp = !outage.takes_turns && !has_new_window;
        match needs_ramp && self.waits.allows(Rule::Recovery, fleet.last_yield(), fleet.now) {
            true => (self.limited(limit, Rule::Recovery, None), reason),
            false => (Phase::Free, reason),
        }
    }

    /// The reason for a decision within a phase.
    fn usual_reason(&self, demand: &Demand, now: ClusterTime) -> Reason {
        let (traffic, free_for) = (&self.traffic, seconds(self.limited_at, now));
        match &self.phase {
            Phase::Limited(limit, _) if demand.clients > 0.0 => {
                limit.reason(Rule::Adjust, &Fleet { traffic, demand, now })
            }
            Phase::Stopped(outage) if demand.clients > 0.0 => {
                Rule::Adjust.with([("stopped_for", outage.age(now)), ("demand", demand.total)])
            }
            _ => Rule::IncidentOver.with([("free_for", free_for), ("clients", demand.clients)]),
        }
    }

    /// What the circuit must admit in this phase. `None`: it has no incident.
    fn admit(&mut self, evaluation: &mut Evaluation, demand: &Demand) -> Option<Shed> {
        let (traffic, now) = (&self.traffic, evaluation.now);
        let fleet = &Fleet { traffic, demand, now };
        if self.is_stopped() {
            self.is_throttled = self.rate_limit.is_cause().unwrap_or(self.is_throttled);
        }
        let is_throttled = self.is_throttled && evaluation.circuit.follows_throttling;
        let (cause, tail_ms) = match self.capacity {
            Some(_) if is_throttled => (SheddingCause::Throttling, OVERLOAD_TAIL_MS),
            None if is_throttled => (SheddingCause::Throttling, OUTAGE_TAIL_MS),
            Some(_) => (SheddingCause::Overload, OVERLOAD_TAIL_MS),
            None => (SheddingCause::Outage, OUTAGE_TAIL_MS),
        };
        let mut shed = Shed {
            shedding: Shedding {
                share_ppm: ALL_CALLS,
                cause,
                since: now,
                capacity: self.capacity.map(|calls| calls.ceil() as u64),
            },
            limit: None,
            rate: 0.0,
            is_stopped: self.is_stopped(),
            client_rate: 0.0,
            retry_at: None,
            needs_success: self.is_stopped() && evaluation.has_regular_successes,
            wait: self.waits.proposed.take(),
        };
        let (rate, limit) = match &self.phase {
            Phase::Free => {
                let lasts = self.applied.is_some() && !evaluation.has_come(self.limited_at.plus_ms(tail_ms));
                return lasts.then_some(shed);
            }
            Phase::Limited(limit, _) => {
                evaluation.has_come(limit.next_step_at(fleet));
                (shed.rate, shed.client_rate) = (limit.rate, demand.client_rate(limit.rate));
                limit.admit(fleet)
            }
            Phase::Stopped(outage) => outage.admit(self.capacity, fleet, evaluation),
        };
        shed.shedding.share_ppm =
            ((f64::from(ALL_CALLS) * rate / demand.total) as u32).clamp(1, ALL_CALLS - 1);
        if is_throttled && (shed.is_stopped || self.rate_limit.blocks()) {
            shed.retry_at = self.rate_limit.retry_at(now);
        }
        (shed.limit, self.limited_at) = (Some(limit), now);
        Some(shed.bounded())
    }
}

/// Whether two decisions are so similar that clients would hardly notice a change.
fn are_alike(a: Option<Shed>, b: Option<Shed>) -> bool {
    let (Some(a), Some(b)) = (a, b) else {
        return a.is_none() && b.is_none();
    };
    let tolerance = if a.is_stopped { STOP_TOLERANCE } else { TOLERANCE };
    let numbers = |shed: Shed| {
        let limit = shed.limit.unwrap_or_default();
        [shed.shedding.share(), limit.running, limit.rate, limit.share]
    };
    let mut pairs = numbers(a).into_iter().zip(numbers(b));
    let [a_at, b_at] = [a, b].map(|shed| shed.retry_at.unwrap_or_default());
    (a.is_stopped, a.shedding.cause) == (b.is_stopped, b.shedding.cause)
        && a_at.min(b_at).ms_until(a_at.max(b_at)) <= STATED_TOLERANCE_MS
        && pairs.all(|(a, b)| a.max(b) <= tolerance * a.min(b))
}
