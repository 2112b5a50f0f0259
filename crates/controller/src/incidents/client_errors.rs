//! Opens an incident when a fleet or a service that used to succeed gets only client errors, for
//! example after a model was retired or a key was revoked. No call is rejected.
//!
//! A routine answer, such as a missing row, shows that the dependency works. It therefore ends a
//! series of client errors, but does not count as a regular success.
//!
//! If a 4xx response is returned to the caller instead of being raised, all other rules count it as
//! a success. Here it counts as a client error.

use brama_core::controller::decision::Action;
use brama_core::controller::memory::{UsualAnswers, WrongRun};
use brama_core::controller::observation::{Observation, ReportedCalls};
use brama_core::event::incident::{Ending, Incident, Trigger};
use brama_core::limits::SESSION_IDLE_MS;
use brama_core::machine::ControlledCircuit;
use brama_core::types::stalls::Stalls;
use brama_core::{ClusterTime, Name};

use super::{PAUSE_MS, STORED_TOLERANCE_MS, silence_ms};
use crate::evaluation::Evaluation;
use crate::table::client::Client;
use crate::tuning::{INCIDENT_AFTER_MS, INCIDENT_CHECK_MS};
use crate::verdict::Verdict;
use crate::{Rule, Tuning};

/// The fewest successes that are regular. Fewer can be a test or a single job.
const MIN_REGULAR_SUCCESSES: f32 = 10.0;
/// The fewest client errors that are an incident. Fewer can be the mistake of one user.
const MIN_WRONG_REQUESTS: u64 = 10;
/// The usual number of client errors is raised by this many for each success, as if a third of
/// all calls had been wrong.
const ASSUMED_WRONG_PER_SUCCESS: f32 = 0.5;
/// The counts are halved at this many successes, so that they follow a change.
const REMEMBERED_SUCCESSES: f32 = 1000.0;

/// The usual answers are stored again when their successes have grown by this factor. So a healthy
/// circuit stores them about three times in its life.
const STORED_GROWTH: f32 = 8.0;
/// They are also stored again when the client errors for each success have changed by this factor.
const STORED_SHARE_CHANGE: f32 = 2.0;
/// After an outage that only a client error has ended, an incident needs this many milliseconds of
/// client errors. A pager then takes both incidents as one.
const AFTER_OUTAGE_MS: u64 = 10_000;

/// The successes and the client errors of a fleet, or of one of its services.
#[derive(Clone, Debug, Default)]
pub(crate) struct WrongRequests {
    /// The successes before the current run.
    successes: f32,
    /// The client errors between those successes.
    usual: f32,
    history: History,
    /// The time of the last success that this controller has seen.
    succeeded_at: ClusterTime,
    /// What the circuit had stored when it was last read.
    stored: UsualAnswers,
    /// The stored run includes the reports up to this time. A node that starts reads them again.
    restored_until: Option<ClusterTime>,
    /// The circuit's generation at the last report with outcomes, if that had a success or a
    /// routine answer.
    answered_in: Option<u64>,
    /// Whether an incident waited for such a report at the last evaluation.
    is_awaited: bool,
    run: Option<Box<Run>>,
}

/// Whether a circuit has had regular successes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum History {
    #[default]
    NoSuccess,
    /// The successes are still too few, or too close together.
    Irregular {
        first_at: ClusterTime,
    },
    Regular,
}

impl History {
    /// The state after a report with successes. `successes`: the number of all so far.
    fn after_success(self, successes: f32, tuning: &Tuning, at: ClusterTime) -> Self {
        let first_at = match self {
            Self::NoSuccess => at,
            Self::Irregular { first_at } => first_at,
            Self::Regular => return Self::Regular,
        };
        match successes >= MIN_REGULAR_SUCCESSES && first_at.plus_ms(tuning.steady_ms) <= at {
            true => Self::Regular,
            false => Self::Irregular { first_at },
        }
    }
}

/// Why the incident of client errors ends.
enum EndCase {
    /// A call has succeeded, or has got a routine answer.
    Answered,
    /// No call has failed for this many milliseconds.
    Silence { ms: u64 },
}

/// The client errors since the last success or routine answer.
#[derive(Clone, Debug, Default)]
struct Run {
    count: u64,
    /// The time in which they came, in milliseconds. A pause counts as [`PAUSE_MS`].
    active_ms: u64,
    longest_pause_ms: u64,
    /// The time of the last client error.
    last_at: ClusterTime,
    /// The earliest time at which a report causes the next evaluation.
    evaluate_at: ClusterTime,
    /// The session that has made all of them. `None`: several have.
    only_client: Option<u128>,
    /// The status of the last client errors that were no failures.
    status: Option<u16>,
    /// Whether the run has had an incident.
    has_paged: bool,
}

/// The client errors that are expected beside so many successes.
fn expected_wrong(successes: f32, wrong: f32) -> f32 {
    wrong + successes * ASSUMED_WRONG_PER_SUCCESS + 1.0
}

// The replicated memory.
impl WrongRequests {
    pub(super) fn restored(stored: UsualAnswers, run: Option<WrongRun>) -> Self {
        let run = run.map(|run| Run {
            count: run.count,
            active_ms: run.active_ms,
            longest_pause_ms: run.longest_pause_ms,
            last_at: run.last_at,
            // Only a run that chance cannot explain is stored.
            has_paged: run.active_ms >= INCIDENT_AFTER_MS,
            ..Run::default()
        });
        Self {
            successes: stored.successes.into(),
            usual: stored.wrong_requests as f32,
            history: match stored.are_regular {
                true => History::Regular,
                false => History::Irregular {
                    first_at: ClusterTime::ZERO,
                },
            },
            stored,
            restored_until: run.as_ref().map(|run| run.last_at),
            run: run.map(Box::new),
            ..Self::default()
        }
    }

    pub(super) fn may_have_news(&self) -> bool {
        self.run.is_some() || self.has_new_answers()
    }

    /// Whether the stored answers would lead to other pages than the known ones.
    fn has_new_answers(&self) -> bool {
        let stored = self.stored;
        let successes = f32::from(stored.successes);
        if !self.has_regular_successes() {
            return !stored.are_regular && self.successes.min(MIN_REGULAR_SUCCESSES) > successes;
        }
        let own_share = expected_wrong(self.successes, self.usual) / self.successes;
        let stored_share = expected_wrong(successes, stored.wrong_requests as f32) / successes;
        !stored.are_regular
            || self.successes >= STORED_GROWTH * successes
            || own_share.max(stored_share) >= STORED_SHARE_CHANGE * own_share.min(stored_share)
    }

    /// The answers that must replace `stored`. Irregular ones wait for a pause, because a busy
    /// circuit soon has regular ones.
    pub(super) fn answers_to_store(
        &mut self,
        stored: UsualAnswers,
        now: ClusterTime,
    ) -> Option<UsualAnswers> {
        self.stored = stored;
        let is_settled = self.has_regular_successes() || self.succeeded_at.plus_ms(PAUSE_MS) <= now;
        (is_settled && self.has_new_answers()).then(|| UsualAnswers {
            successes: self.successes as u16,
            wrong_requests: self.usual as u32,
            are_regular: self.has_regular_successes(),
        })
    }

    /// The run, if it has an incident or can get one. A look-up with many misses stores none.
    pub(super) fn run_to_store(&self, circuit: &ControlledCircuit, tuning: &Tuning) -> Option<WrongRun> {
        let run = self.run.as_deref()?;
        let is_near = run.active_ms >= STORED_TOLERANCE_MS && self.is_unusual(run, tuning);
        (is_near || (run.has_paged && circuit.incident.is_some())).then_some(WrongRun {
            count: run.count,
            active_ms: run.active_ms,
            longest_pause_ms: run.longest_pause_ms,
            last_at: run.last_at,
        })
    }
}

impl WrongRequests {
    /// An estimate of the memory of these counts, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.run.as_deref().map_or(0, size_of_val)
    }

    /// When a report last had a success or a client error.
    pub(super) fn active_at(&self) -> ClusterTime {
        (self.run.as_ref()).map_or(self.succeeded_at, |run| run.last_at)
    }

    pub(crate) fn has_regular_successes(&self) -> bool {
        self.history == History::Regular
    }

    /// Counts a report. Returns whether the circuit must be evaluated.
    pub(crate) fn count(
        &mut self,
        calls: &ReportedCalls,
        stalls: &Stalls,
        tuning: &Tuning,
        &Observation { at, generation, .. }: &Observation,
    ) -> bool {
        if Some(at) < self.restored_until {
            return false;
        }
        let returned = calls.wrong.responses.map_or(0, |wrong| wrong.count);
        let successes = calls.summary.successes.saturating_sub(returned);
        let wrong = (calls.wrong.failures.saturating_sub(calls.wrong.routine)).saturating_add(returned);
        if successes > 0 || calls.wrong.routine > 0 {
            if !calls.is_late {
                self.answered_in = Some(generation);
            }
            self.count_answers(successes, wrong, tuning, at);
            return self.is_awaited;
        }
        (self.answered_in).take_if(|_| calls.summary.failures > 0 || returned > 0);
        if wrong == 0 || !(self.has_regular_successes() || self.is_awaited) {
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
        let mut gap_ms = stalls.ms_between(std::mem::replace(&mut run.last_at, at), at);
        // A table does not outlast such a silence, so the stored run must not either.
        if gap_ms > SESSION_IDLE_MS && !self.is_awaited {
            (run.count, run.active_ms, run.longest_pause_ms, gap_ms) = (0, 0, 0, 0);
        }
        run.count = run.count.saturating_add(wrong);
        run.status = calls.wrong.responses.map(|wrong| wrong.status).or(run.status);
        run.active_ms += gap_ms.min(PAUSE_MS);
        if calls.is_probe {
            run.active_ms = run.active_ms.max(INCIDENT_AFTER_MS - AFTER_OUTAGE_MS);
        }
        run.longest_pause_ms = run.longest_pause_ms.max(gap_ms);
        run.only_client.take_if(|only| Some(*only) != calls.client);
        let is_due = run.active_ms >= INCIDENT_AFTER_MS && run.evaluate_at <= at;
        if is_due {
            run.evaluate_at = at.plus_ms(INCIDENT_CHECK_MS);
        }
        is_due
    }

    fn count_answers(&mut self, successes: u64, wrong: u64, tuning: &Tuning, at: ClusterTime) {
        // The client errors of an incident must not explain those of the next one.
        let earlier = self.run.take().filter(|run| !run.has_paged);
        self.usual += earlier.map_or(0.0, |run| run.count as f32) + wrong as f32;
        if successes == 0 {
            return;
        }
        self.successes += successes as f32;
        self.succeeded_at = at;
        self.history = self.history.after_success(self.successes, tuning, at);
        while self.successes >= REMEMBERED_SUCCESSES {
            self.successes /= 2.0;
            self.usual /= 2.0;
        }
    }

    /// The probability of `count` client errors without a success: `(w / (w + count))^successes`.
    /// `w` is their usual number, raised by [`ASSUMED_WRONG_PER_SUCCESS`].
    fn chance_of(&self, count: u64) -> f64 {
        let usual = f64::from(expected_wrong(self.successes, self.usual));
        (usual / (usual + count as f64)).powf(self.successes.into())
    }

    /// Whether a run is too long to be chance.
    fn is_unusual(&self, run: &Run, tuning: &Tuning) -> bool {
        run.count >= MIN_WRONG_REQUESTS && self.chance_of(run.count) <= tuning.chance
    }

    /// Whether the last outcome is an answer. One from before a stop shows no recovery from it.
    fn is_answered(&self, circuit: &ControlledCircuit) -> bool {
        self.answered_in == Some(circuit.generation)
    }

    /// Begins or ends the incident of client errors, or confirms the recovery from an outage.
    /// `service`: the one whose calls these are, or `None` for the fleet.
    pub(crate) fn evaluate(&mut self, service: Option<&Name>, evaluation: &mut Evaluation) {
        let circuit = evaluation.circuit;
        let own = circuit.incident.filter(|incident| {
            matches!(incident.trigger, Trigger::WrongRequests { .. }) && incident.service.as_ref() == service
        });
        let needs_success = circuit.needs_success && service.is_none();
        self.is_awaited = own.is_some() || needs_success;
        if let Some(incident) = own {
            self.evaluate_end(incident, evaluation);
        } else if needs_success {
            if self.is_answered(circuit) && circuit.shed.is_none_or(|(shed, _)| !shed.is_stopped) {
                evaluation.act(Action::ConfirmRecovery, Rule::Recovery.with([]));
            }
        } else if evaluation.is_free_of_incidents() {
            self.evaluate_start(service, evaluation);
        }
    }

    fn evaluate_start(&mut self, service: Option<&Name>, evaluation: &mut Evaluation) {
        let Some(run) = self.run.as_deref_mut() else {
            return;
        };
        // After an end by silence, the next incident needs a minute of its own.
        if evaluation.silence_ends(run.last_at, silence_ms(run.longest_pause_ms)) <= evaluation.now {
            run.active_ms = 0;
        }
        let (count, only_client, status) = (run.count, run.only_client, run.status);
        let is_incident =
            |run: &Run| run.active_ms >= INCIDENT_AFTER_MS && self.is_unusual(run, evaluation.tuning);
        if !self.run.as_deref().is_some_and(is_incident) {
            return;
        }
        // One replica can send client errors while the others only call seldom.
        let is_served = |client: &Client| client.run.is_none() && client.success_status.is_none();
        if service.is_none()
            && only_client.is_some()
            && evaluation.healthy().any(|(_, client)| is_served(client))
        {
            return;
        }
        let inputs = [
            ("wrong_requests", count as f64),
            ("earlier_successes", self.successes.into()),
            ("earlier_wrong_requests", self.usual.into()),
        ];
        let action = Action::BeginIncident {
            trigger: Trigger::WrongRequests { count },
            service: service.cloned(),
            status,
        };
        evaluation.act(action, Rule::OnlyWrongRequests.with(inputs));
    }

    fn evaluate_end(&mut self, incident: &Incident, evaluation: &mut Evaluation) {
        let has_success =
            incident.service.is_none() && evaluation.circuit.last_success_at > Some(incident.started_at);
        let verdict = if has_success || (self.is_answered(evaluation.circuit) && self.run.is_none()) {
            Verdict::Met(EndCase::Answered)
        } else {
            // A new controller has not seen the run.
            let run = self.run.get_or_insert_with(|| {
                Box::new(Run {
                    last_at: evaluation.now,
                    ..Run::default()
                })
            });
            run.has_paged = true;
            run.silence(incident.service.is_none(), evaluation)
        };
        match verdict {
            Verdict::Met(EndCase::Answered) => {
                evaluation.act(Action::EndIncident(None), Rule::WrongRequestsOver.with([]));
            }
            Verdict::Met(EndCase::Silence { ms }) => {
                let reason = Rule::WrongRequestsOver.with([("silent_for", ms as f64 / 1000.0)]);
                evaluation.act(Action::EndIncident(Some(Ending::Silence)), reason);
            }
            Verdict::NotBefore(at) => evaluation.schedule(at),
            Verdict::NotMet => {}
        }
    }
}

impl Run {
    /// Met when no call has failed for so long that the incident of this run ends. The failures of
    /// other services do not prolong the incident of one.
    fn silence(&self, is_of_fleet: bool, evaluation: &Evaluation) -> Verdict<EndCase> {
        let ms = silence_ms(self.longest_pause_ms);
        let failures = (evaluation.clients().filter(|_| is_of_fleet)).map(|(_, client)| client.failed_at);
        let ends_at = evaluation.silence_ends(failures.fold(self.last_at, ClusterTime::max), ms);
        evaluation.met_from(ends_at).map(|()| EndCase::Silence { ms })
    }
}
