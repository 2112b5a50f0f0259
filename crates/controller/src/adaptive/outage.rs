//! Detects the recovery of a dependency that is down. While the circuit blocks calls, a *search*
//! lets a few of them through, until one gets an answer.
//!
//! | the search is | if | what passes |
//! | --- | --- | --- |
//! | probe traffic | usually | a share of all calls, with a pause after each refusal |
//! | a rotation | rejections cancel the admitted calls | all calls of a few clients in each round |
//!
//! Probe traffic can become a rotation, and a rotation stays one. Either search is *overdue* while
//! no call was seen for the time to retry. It then admits one call in each of a few clients.
//!
//! While calls are rejected and no admitted one ends, the search doubles in steps (`steps.rs`).
//! Beside the search, the quietest clients call until their first failure (`exemptions.rs`).

mod exemptions;
mod probe_traffic;
mod rotation;
mod steps;

use brama_core::ClusterTime;
use brama_core::controller::observation::{AdaptiveCalls, ReportedCalls};

use self::steps::Steps;
use super::numbers::{OWN_PAUSE_TIME, REGULAR_REPORT_TIME};
use super::tally::{Cancelled, Tally};
use super::{Admitted, Fleet, after, seconds};
use crate::evaluation::Evaluation;
use crate::tuning::OUTLIER;
use crate::verdict::Verdict;

/// The longest pause of a search, in seconds. So the fleet returns sooner than breakers of 3 s.
const LONGEST_PAUSE: f64 = 2.5;
/// A failure says little if calls often fail anyway. So the search ages by
/// `1 - DOUBT * usual_failure_rate` seconds in each second, and a doubtful stop gets more calls
/// that can refute it.
const DOUBT: f64 = 0.9;
/// The most clients that may call when the search is overdue. All can do so at the same moment.
const OVERDUE_CLIENTS: usize = 8;
/// The number of reports with only quick failures after which calls no longer count as hanging.
/// Fewer can be chance.
const QUICK_REPORTS: u8 = 3;
/// The seconds after which a round of a rotation ends that has had only ignored calls: its pause,
/// and the time to report them.
const LONGEST_ROUND: f64 = LONGEST_PAUSE + REGULAR_REPORT_TIME;
/// The seconds after which a hanging call of probe traffic is assumed to fail, without a known
/// timeout.
const ASSUMED_PROBE_TRAFFIC_TIMEOUT: f64 = OWN_PAUSE_TIME;
/// The seconds after which a hanging call of a rotation is assumed to fail, without a known
/// timeout. It is short, because the gaps between the requests of a fan-out can look like calls
/// that hang.
const ASSUMED_ROTATION_TIMEOUT: f64 = 1.0;
/// The seconds after the start of a stop in which quick calls from before it can still run.
const OLDER_CALLS_TIME: f64 = OWN_PAUSE_TIME;
/// A queue has drained within this many timeouts of a stop, and the calls that met it have ended.
const DRAINED_TIMEOUTS: f64 = 4.0;
/// The seconds that a queue may always take for that. Its server can work on abandoned calls, and
/// timeouts without a class can look like refusals.
const MIN_DRAIN_TIME: f64 = 10.0;
/// The seconds without a further break after which a stream that has only flowed ends a stop. Among
/// many probes, one is so long that it flows before it breaks.
const FLOW_WAIT: f64 = OWN_PAUSE_TIME;

/// The state of a stop.
#[derive(Debug)]
pub(super) struct Outage {
    since: ClusterTime,
    /// The seconds by which the search ages in each second: see [`DOUBT`].
    aging: f64,
    search: Search,
    failures: Failures,
    steps: Steps,
    /// The number of reports with rejections. Each stands for at least one request.
    requests: f64,
    /// Whether a silence came before the last report with rejections.
    follows_silence: bool,
    /// Whether a stream has broken. Clients then report no first item until its stream has flowed.
    has_breaks: bool,
    /// When the stop ends, because a call has succeeded or has got the answer to a client error.
    recovers_at: Option<ClusterTime>,
    /// When admitted calls last ended.
    ended_at: ClusterTime,
}

/// How a stop chooses the calls that pass.
#[derive(Clone, Copy, Debug)]
enum Search {
    /// A share of all calls passes, unless too many of those calls are `cancelled`.
    ProbeTraffic { cancelled: Cancelled },
    /// All calls of a few clients pass. `skipped_rounds` counts the rounds since the last failure
    /// that have had only ignored calls.
    Rotation { skipped_rounds: usize },
}

/// How the calls of a stop fail.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Failures {
    /// The dependency refuses calls at once.
    Quick,
    /// Calls run until their timeout. This state ends after so many reports of quick failures.
    Hanging { quick_reports_left: u8 },
}

/// What one report shows about its failures.
enum FailureEvidence {
    Hung,
    Quick,
    Unclear,
}

impl Failures {
    /// The state after a call has hung.
    pub(super) const HANGING: Self = Self::Hanging {
        quick_reports_left: QUICK_REPORTS,
    };

    fn after(self, evidence: FailureEvidence) -> Self {
        match (evidence, self) {
            (FailureEvidence::Hung, _) => Self::HANGING,
            (FailureEvidence::Unclear, _) => self,
            (
                FailureEvidence::Quick,
                Self::Hanging {
                    quick_reports_left: left @ 2..,
                },
            ) => Self::Hanging {
                quick_reports_left: left - 1,
            },
            (FailureEvidence::Quick, _) => Self::Quick,
        }
    }
}

/// What a search admits at one moment.
struct Plan {
    admitted: Admitted,
    /// The sessions of the clients to which the stop does not apply.
    exempt: Vec<u128>,
    /// When the plan can change without a report.
    changes_at: Option<ClusterTime>,
}

/// The length of the pause after a failure.
#[derive(Clone, Copy)]
struct PauseRule {
    /// The pause ends when the fleet has wanted this many calls or requests.
    wanted: f64,
    /// The pause lasts at least this many seconds, once the outage is old enough.
    shortest: f64,
}

// The transitions.
impl Outage {
    pub(super) fn new(
        failures: Failures,
        cancelled: Cancelled,
        usual_failure_rate: f64,
        now: ClusterTime,
    ) -> Self {
        Self {
            since: now,
            aging: 1.0 - DOUBT * usual_failure_rate,
            search: match cancelled.are_many() {
                true => Search::Rotation { skipped_rounds: 0 },
                false => Search::ProbeTraffic { cancelled },
            },
            failures,
            steps: Steps::new(now),
            requests: 0.0,
            follows_silence: false,
            has_breaks: false,
            recovers_at: None,
            ended_at: now,
        }
    }

    /// Counts a report with the calls of one client between `from` and `at`. Returns whether it can
    /// change the search.
    pub(super) fn count(
        &mut self,
        calls: &ReportedCalls,
        details: &AdaptiveCalls,
        new: &Tally,
        from: ClusterTime,
        at: ClusterTime,
    ) -> bool {
        let all = &calls.summary;
        let was_silent = self.steps.silence(at) > 0.0;
        if all.rejected > 0 {
            self.steps.on_rejections(at);
            self.requests += 1.0;
            self.follows_silence = was_silent;
        }
        let has_calls = all.successes + all.failures + all.ignored > 0 || new.begun > 0.0;
        if has_calls {
            self.steps.called_at = at;
        }
        // Clients report ignored calls late, and under any generation.
        if let Search::ProbeTraffic { cancelled } = &mut self.search
            && from >= self.since
        {
            cancelled.count(all);
        }
        match self.search {
            _ if !calls.is_late && all.successes + all.failures > 0 => {
                self.on_outcomes(self.failure_evidence(details, new, at), at);
                let flowed = calls.streams.first_items * u64::from(self.has_breaks);
                if all.successes + calls.wrong.failures > flowed {
                    self.recovers_at = Some(at);
                } else if flowed > 0 {
                    self.recovers_at.get_or_insert(after(at, FLOW_WAIT));
                }
            }
            Search::ProbeTraffic { cancelled } if cancelled.are_many() => self.begin_round(0, at),
            Search::Rotation { skipped_rounds }
                if all.ignored > 0 && seconds(self.steps.paused_at, at) > LONGEST_ROUND =>
            {
                self.begin_round(skipped_rounds + 1, at);
            }
            Search::ProbeTraffic { .. } | Search::Rotation { .. } => {}
        }
        if calls.streams.broken > 0 {
            self.on_broken_stream(at);
        }
        has_calls || was_silent
    }

    /// A stream has broken. Like a call that hangs, it fails long after its admission.
    pub(super) fn on_broken_stream(&mut self, at: ClusterTime) {
        (self.has_breaks, self.failures) = (true, Failures::HANGING);
        self.recovers_at.take_if(|recovers_at| at < *recovers_at);
    }

    /// Admitted calls have succeeded or failed, so the search begins again with a pause.
    fn on_outcomes(&mut self, evidence: FailureEvidence, at: ClusterTime) {
        self.failures = self.failures.after(evidence);
        self.steps.on_outcomes(at);
        self.ended_at = at;
        if let Search::Rotation { skipped_rounds } = &mut self.search {
            *skipped_rounds = 0;
        }
    }

    /// Begins a rotation, or its next round, although no call has failed.
    fn begin_round(&mut self, skipped_rounds: usize, at: ClusterTime) {
        self.search = Search::Rotation { skipped_rounds };
        self.steps.restart(at);
    }

    /// Returns what the search admits now. It exempts clients from that, and schedules the next
    /// change.
    pub(super) fn search(
        &self,
        capacity: Option<f64>,
        fleet: &Fleet,
        evaluation: &mut Evaluation,
    ) -> Admitted {
        let mut plan = match self.search {
            Search::ProbeTraffic { .. } => probe_traffic::plan(self, capacity, fleet, evaluation),
            Search::Rotation { skipped_rounds } => rotation::plan(self, skipped_rounds, fleet, evaluation),
        };
        if let Some(at) = plan.changes_at {
            evaluation.schedule(at);
        }
        match self.overdue(evaluation) {
            Verdict::Met(()) => plan = self.overdue_plan(plan, evaluation),
            Verdict::NotBefore(at) => evaluation.schedule(at),
            Verdict::NotMet => {}
        }
        exemptions::exempt(&plan.exempt, evaluation);
        plan.admitted
    }
}

// The questions.
impl Outage {
    /// Met once the search has shown that the dependency is back.
    pub(super) fn recovery(&self, evaluation: &Evaluation) -> Verdict {
        self.recovers_at
            .map_or(Verdict::NotMet, |at| evaluation.met_from(at))
    }

    /// Whether load cannot explain the failures of the search: its few calls still fail when any
    /// queue has drained.
    pub(super) fn rules_out_overload(&self, fleet: &Fleet) -> bool {
        let timeout = fleet.demand.timeout.or(fleet.traffic.timed_out_after);
        let drain_time = DRAINED_TIMEOUTS * timeout.filter(|_| self.hangs()).unwrap_or(0.0);
        self.age(self.ended_at) > drain_time.max(MIN_DRAIN_TIME)
    }

    /// Whether the search is a rotation, because rejections cancel the admitted calls.
    pub(super) fn rotates(&self) -> bool {
        matches!(self.search, Search::Rotation { .. })
    }

    /// The seconds since the stop began.
    pub(super) fn age(&self, now: ClusterTime) -> f64 {
        seconds(self.since, now)
    }

    fn hangs(&self) -> bool {
        self.failures != Failures::Quick
    }

    /// Whether the probes are streams that break. No report shows such a probe while it flows.
    fn breaks(&self) -> bool {
        self.has_breaks && self.hangs()
    }

    fn failure_evidence(&self, details: &AdaptiveCalls, new: &Tally, at: ClusterTime) -> FailureEvidence {
        if details.timeouts > 0 {
            return FailureEvidence::Hung;
        }
        let Some(load) = details.load else {
            return FailureEvidence::Unclear;
        };
        // Not every program gives a timeout its class. But a refusal leaves no call running, except
        // older ones and its siblings, and it can share its report with the rejections before it.
        let older_have_ended = self.age(at) > OLDER_CALLS_TIME + OUTLIER * load.success_us as f64 / 1e6;
        match self.search {
            Search::ProbeTraffic { .. } if load.running > 0 && older_have_ended => FailureEvidence::Hung,
            Search::Rotation { .. } if load.timeout_ms > 0 => FailureEvidence::Quick,
            _ if new.rejected > 0.0 && new.begun >= 0.0 => FailureEvidence::Quick,
            _ => FailureEvidence::Unclear,
        }
    }

    /// The seconds after which an admitted call has failed, if the dependency is still down.
    fn time_to_fail(&self, fleet: &Fleet) -> f64 {
        match (self.failures, self.search) {
            (Failures::Quick, _) => 0.0,
            (_, Search::ProbeTraffic { .. }) => fleet.demand.timeout.unwrap_or(ASSUMED_PROBE_TRAFFIC_TIMEOUT),
            (_, Search::Rotation { .. }) => fleet.demand.timeout.unwrap_or(ASSUMED_ROTATION_TIMEOUT),
        }
    }

    /// The age by which the search slows down, in seconds. With quick failures, it changes only at
    /// a failure.
    fn search_age(&self, now: ClusterTime) -> f64 {
        self.aging * self.age(if self.hangs() { now } else { self.steps.paused_at })
    }

    /// The longest pause at a demand of `rate`, in seconds. It is no longer than the short open
    /// period of a plain breaker at the same age.
    fn longest_pause(&self, rule: PauseRule, rate: f64, evaluation: &Evaluation) -> f64 {
        let period = 1.0 + self.search_age(evaluation.now) * (evaluation.tuning.period_growth - 1.0);
        period.min((rule.wanted / rate).clamp(rule.shortest, LONGEST_PAUSE))
    }

    /// Met if no call was seen for the time after which rejected callers retry.
    fn overdue(&self, evaluation: &Evaluation) -> Verdict {
        let Some((shed, _)) = evaluation.circuit.shed else {
            return Verdict::NotMet;
        };
        // The client of a round or a stream reports nothing while its calls run, but the others do.
        let quiet_from = match self.rotates() || self.breaks() {
            true => self.steps.called_at.max(self.steps.rejected_at),
            false => self.steps.called_at,
        };
        let retry_ms = shed.shedding.stop_retry_after_ms(quiet_from);
        evaluation.met_shortly_before(quiet_from.plus_ms(retry_ms))
    }

    /// Widens a plan, so that one call passes in each of the clients that have reported last.
    fn overdue_plan(&self, mut plan: Plan, evaluation: &Evaluation) -> Plan {
        let limit = &mut plan.admitted.limit;
        // A rare caller displaces another client. A busy fleet would pass client by client.
        let keeps_exempt = !self.follows_silence;
        let mut recent = exemptions::recent_clients(keeps_exempt, evaluation);
        if recent.len() as f64 * evaluation.table.clients_per_row() <= OVERDUE_CLIENTS as f64 {
            // A share also reaches a new process.
            limit.share = 1.0;
            recent.clear();
        }
        recent.truncate(OVERDUE_CLIENTS);
        plan.exempt = recent;
        if !self.rotates() && !self.breaks() && limit.total <= OVERDUE_CLIENTS as f64 {
            // One slot holds each client, instead of a rate. A stream would give that slot back.
            limit.running = 1.0;
            limit.rate = 0.0;
        }
        plan
    }
}
