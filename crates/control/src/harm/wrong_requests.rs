//! Makes an incident of an adaptive circuit that had regular successes, and now gets only wrong
//! requests, as after the retirement of a model. All calls still pass.
//!
//! A routine answer, such as a missing row, shows that the dependency works. So it ends a run of
//! wrong requests as a success does, but it is no regular success.

use brama_core::ClusterTime;
use brama_core::controller::decision::Action;
use brama_core::controller::observation::{AdaptiveCalls, ReportedCalls};
use brama_core::event::incident::{Ending, Incident, Trigger};
use brama_core::types::stalls::Stalls;

use super::{LASTING_MS, PAUSE_MS, silence_ms};
use crate::evaluation::Evaluation;
use crate::{Rule, Tuning};

/// The fewest successes that are regular, and the fewest wrong requests that are an incident.
const MIN_CALLS: f32 = 10.0;
/// The counts are halved at this many successes, so that they follow a change.
const REMEMBERED_SUCCESSES: f32 = 1000.0;
/// The time between two evaluations while a run is long enough, in milliseconds.
const EVALUATE_EVERY_MS: u64 = 2000;

/// The successes and the wrong requests of one circuit.
#[derive(Debug, Default)]
pub(crate) struct WrongRequests {
    /// The successes before the current run.
    successes: f32,
    /// The wrong requests between those successes.
    usual: f32,
    first_success_at: Option<ClusterTime>,
    is_regular: bool,
    /// Whether the last report with outcomes had a success or a routine answer.
    is_answered: bool,
    /// Whether an incident waited for such a report at the last evaluation.
    is_awaited: bool,
    run: Option<Box<Run>>,
}

/// The wrong requests since the last success or routine answer.
#[derive(Debug, Default)]
struct Run {
    count: u64,
    /// The time in which they came, in milliseconds. A pause counts as [`PAUSE_MS`].
    active_ms: u64,
    longest_pause_ms: u64,
    last_at: ClusterTime,
    evaluate_at: ClusterTime,
    /// The session that has made all of them. `None`: several have.
    only_client: Option<u128>,
    has_paged: bool,
}

impl WrongRequests {
    /// An estimate of its memory.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.run.as_deref().map_or(0, size_of_val)
    }

    pub(crate) fn has_regular_successes(&self) -> bool {
        self.is_regular
    }

    /// Counts a report. Returns whether the circuit must be evaluated.
    pub(crate) fn count(
        &mut self,
        calls: &ReportedCalls,
        details: &AdaptiveCalls,
        stalls: &Stalls,
        tuning: &Tuning,
        at: ClusterTime,
    ) -> bool {
        let (summary, wrong) = (&calls.summary, details.invalid.saturating_sub(details.routine));
        if summary.successes > 0 || details.routine > 0 {
            self.is_answered |= !calls.is_late;
            self.count_answers(summary.successes, wrong, tuning, at);
            return self.is_awaited;
        }
        self.is_answered &= summary.failures == 0;
        if wrong == 0 || !(self.is_regular || self.is_awaited) {
            self.usual += wrong as f32;
            return false;
        }
        let run = self.run.get_or_insert_with(|| {
            Box::new(Run {
                last_at: at,
                only_client: calls.client,
                ..Run::default()
            })
        });
        let gap_ms = stalls.ms_between(std::mem::replace(&mut run.last_at, at), at);
        run.count = run.count.saturating_add(wrong);
        run.active_ms += gap_ms.min(PAUSE_MS);
        run.longest_pause_ms = run.longest_pause_ms.max(gap_ms);
        run.only_client.take_if(|only| Some(*only) != calls.client);
        let is_due = run.active_ms >= LASTING_MS && run.evaluate_at <= at;
        if is_due {
            run.evaluate_at = at.plus_ms(EVALUATE_EVERY_MS);
        }
        is_due
    }

    fn count_answers(&mut self, successes: u64, wrong: u64, tuning: &Tuning, at: ClusterTime) {
        // The wrong requests of an incident must not explain those of the next one.
        let earlier = self.run.take().filter(|run| !run.has_paged);
        self.usual += earlier.map_or(0.0, |run| run.count as f32) + wrong as f32;
        if successes == 0 {
            return;
        }
        self.successes += successes as f32;
        let first_at = *self.first_success_at.get_or_insert(at);
        self.is_regular |= self.successes >= MIN_CALLS && first_at.plus_ms(tuning.steady_ms) <= at;
        if self.successes >= REMEMBERED_SUCCESSES {
            (self.successes, self.usual) = (self.successes / 2.0, self.usual / 2.0);
        }
    }

    /// The probability of `count` wrong requests without a success: `(w / (w + count))^successes`.
    /// `w` is their usual number, raised as if a third of all calls had been wrong.
    fn chance_of(&self, count: u64) -> f64 {
        let usual = f64::from(self.usual + self.successes / 2.0 + 1.0);
        (usual / (usual + count as f64)).powf(self.successes.into())
    }

    pub(crate) fn evaluate(&mut self, evaluation: &mut Evaluation) {
        let circuit = evaluation.circuit;
        let own =
            (circuit.incident).filter(|incident| matches!(incident.trigger, Trigger::WrongRequests { .. }));
        self.is_awaited = own.is_some() || circuit.needs_success;
        if let Some(incident) = own {
            self.evaluate_end(incident, evaluation);
        } else if circuit.needs_success {
            if self.is_answered && circuit.shed.is_none_or(|(shed, _)| !shed.is_stopped) {
                evaluation.act(Action::ConfirmRecovery, Rule::Recovery.with([]));
            }
        } else if evaluation.is_free_of_incidents() {
            self.evaluate_start(evaluation);
        }
    }

    fn evaluate_start(&mut self, evaluation: &mut Evaluation) {
        let Some(run) = self.run.as_deref_mut() else {
            return;
        };
        // After an end by silence, the next incident needs a minute of its own.
        if evaluation.silence_ends(run.last_at, silence_ms(run.longest_pause_ms)) <= evaluation.now {
            run.active_ms = 0;
        }
        let (count, only_client) = (run.count, run.only_client);
        if run.active_ms < LASTING_MS
            || (count as f32) < MIN_CALLS
            || self.chance_of(count) > evaluation.tuning.chance
        {
            return;
        }
        // One replica can send wrong requests while the others only call seldom.
        if only_client.is_some() && evaluation.healthy().any(|(_, client)| client.run.is_none()) {
            return;
        }
        let inputs = [
            ("wrong_requests", count as f64),
            ("earlier_successes", self.successes.into()),
            ("earlier_wrong_requests", self.usual.into()),
        ];
        let action = Action::BeginIncident {
            trigger: Trigger::WrongRequests { count },
            service: None,
        };
        evaluation.act(action, Rule::OnlyWrongRequests.with(inputs));
    }

    fn evaluate_end(&mut self, incident: &Incident, evaluation: &mut Evaluation) {
        let has_success = evaluation.circuit.last_success_at > Some(incident.started_at);
        if has_success || (self.is_answered && self.run.is_none()) {
            return evaluation.act(Action::EndIncident(None), Rule::WrongRequestsOver.with([]));
        }
        // A new controller has not seen the run.
        let run = self.run.get_or_insert_with(|| {
            Box::new(Run {
                last_at: evaluation.now,
                ..Run::default()
            })
        });
        run.has_paged = true;
        let silent_ms = silence_ms(run.longest_pause_ms);
        let failed_at = evaluation
            .clients()
            .map(|(_, client)| client.failed_at)
            .fold(run.last_at, ClusterTime::max);
        if evaluation.has_come(evaluation.silence_ends(failed_at, silent_ms)) {
            let reason = Rule::WrongRequestsOver.with([("silent_for", silent_ms as f64 / 1000.0)]);
            evaluation.act(Action::EndIncident(Some(Ending::Silence)), reason);
        }
    }
}
