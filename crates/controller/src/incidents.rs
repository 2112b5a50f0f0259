//! Detects incidents in which users are affected although the circuit is closed and sheds no calls.
//!
//! An opening or a limit begins its own incident. This module covers the other cases:
//!
//! - Suspended clients reject most calls of a service (`lost_calls.rs`).
//! - Every call gets a client error, as with a revoked key (`client_errors.rs`).
//! - No call gets an answer (`unanswered.rs`).
//!
//! It also resolves the incident of a rate limit when the callers have left (`throttling.rs`).
//!
//! Incidents page people, so a restart or a new leader must not change them. An
//! [`IncidentDetector`] therefore starts from the circuit's replicated [`Memory`], and says when
//! that needs an update.

mod client_errors;
mod group;
mod lost_calls;
mod services;
mod throttling;
mod unanswered;

use brama_core::circuit::StateName;
use brama_core::controller::memory::{ClientId, Loss, Memory, Trouble};
use brama_core::controller::observation::Observation;
use brama_core::machine::ControlledCircuit;
use brama_core::{ClusterTime, Machine};

use self::client_errors::WrongRequests;
use self::lost_calls::LostCalls;
use self::services::Services;
use self::throttling::Refusals;
use self::unanswered::UnansweredCalls;
use crate::Tuning;
use crate::evaluation::Evaluation;
use crate::table::Table;

/// A time without calls of over this many milliseconds is a pause, as between two bursts. It does
/// not count fully for the duration of the harm.
const PAUSE_MS: u64 = 15_000;
/// The shortest silence that ends an incident, in milliseconds.
const MIN_SILENCE_MS: u64 = 30_000;
/// The longest silence that an incident outlasts, in milliseconds.
const MAX_SILENCE_MS: u64 = 30 * 60_000;
/// The silence that ends an incident is this multiple of its longest pause, because clients that
/// have paused will pause again.
const SILENCE_PER_PAUSE: u64 = 2;
/// A stored time is updated when it is wrong by this many milliseconds.
const STORED_TOLERANCE_MS: u64 = 10_000;

/// The silence that ends an incident, in milliseconds.
fn silence_ms(longest_pause_ms: u64) -> u64 {
    (SILENCE_PER_PAUSE * longest_pause_ms).clamp(MIN_SILENCE_MS, MAX_SILENCE_MS)
}

impl Evaluation<'_> {
    /// Whether an incident for harm can begin.
    fn is_free_of_incidents(&self) -> bool {
        self.circuit.incident.is_none() && !self.circuit.has_mode && self.circuit.shed.is_none()
    }
}

/// The measurements of one circuit for these incidents.
#[derive(Debug, Default)]
pub(crate) struct IncidentDetector {
    /// `None`: the circuit has had no report, or is not adaptive below feature level 15.
    wrong_requests: Option<Box<WrongRequests>>,
    /// The same for each service.
    services: Services,
    /// `None`: no client has reported unanswered calls lately.
    unanswered: Option<Box<UnansweredCalls>>,
    /// `None`: no suspension has hit a client lately.
    lost_calls: Option<Box<LostCalls>>,
    refusals: Option<Box<Refusals>>,
    /// Whether the replicated memory had trouble when it was last read.
    has_stored_trouble: bool,
}

impl IncidentDetector {
    /// Continues from what a controller has stored.
    pub(crate) fn restored(memory: &Memory, last_success_at: Option<ClusterTime>) -> Self {
        let trouble = memory.trouble.as_deref().cloned().unwrap_or_default();
        let run = trouble
            .wrong_run
            .filter(|run| last_success_at <= Some(run.last_at));
        let has_answers = memory.answers.successes > 0;
        Self {
            wrong_requests: has_answers.then(|| Box::new(WrongRequests::restored(memory.answers, run))),
            lost_calls: trouble.loss.map(|loss| Box::new(LostCalls::restored(loss))),
            refusals: trouble
                .throttling
                .map(|stated| Box::new(Refusals::restored(stated))),
            has_stored_trouble: memory.trouble.is_some(),
            ..Self::default()
        }
    }

    /// Counts an observation that the table has seen. Returns whether the circuit must be
    /// evaluated.
    pub(crate) fn observe(
        &mut self,
        observation: &Observation,
        table: &Table,
        machine: &Machine,
        tuning: &Tuning,
    ) -> bool {
        let (at, calls) = (observation.at, observation.calls.as_ref());
        let mut is_due = false;
        if observation.state != StateName::Closed || observation.is_shedding {
            self.lost_calls = None;
        } else if let Some(calls) = calls.filter(|calls| calls.is_suspended || self.lost_calls.is_some()) {
            is_due |= self
                .lost_calls
                .get_or_insert_default()
                .count(calls, table, machine, at);
        }
        let Some(calls) = calls else { return is_due };
        let has_any_policy = machine.feature_level().spares_client_errors();
        if has_any_policy || calls.adaptive.is_some() {
            let wrong_requests = self.wrong_requests.get_or_insert_default();
            if let Some(service) = calls.client.and_then(|session| machine.service_of(session))
                && let Some(own) = self
                    .services
                    .of(service, wrong_requests)
                    .filter(|_| has_any_policy)
            {
                is_due |= own.count(calls, machine.stalls(), tuning, observation);
            }
            is_due |= wrong_requests.count(calls, machine.stalls(), tuning, observation);
        }
        if let Some(details) = &calls.adaptive {
            Refusals::count(&mut self.refusals, calls, details, machine.stalls(), at);
        }
        is_due
    }

    /// Follows the calls without an answer. Returns whether the circuit must be evaluated.
    pub(crate) fn count_unanswered(&mut self, observation: &Observation) -> bool {
        let Some(calls) = &observation.calls else {
            return false;
        };
        if calls.unanswered.is_some() {
            self.unanswered.get_or_insert_default();
        }
        (self.unanswered.as_mut()).is_some_and(|own| own.count(calls, observation))
    }

    /// Updates what the status says about unanswered calls, and begins or ends their incident.
    pub(crate) fn evaluate_unanswered(&mut self, evaluation: &mut Evaluation) {
        // The status and the incident must recover even if this controller has seen no report.
        if self.unanswered.is_some() || unanswered::is_shown(evaluation.circuit) {
            let is_needed = self.unanswered.get_or_insert_default().evaluate(evaluation);
            self.unanswered.take_if(|_| !is_needed);
        }
    }

    /// Begins or ends the incident of a closed circuit that sheds nothing.
    pub(crate) fn evaluate_closed(&mut self, evaluation: &mut Evaluation, machine: &Machine) {
        // An incident must end even if this controller has not seen it begin.
        let has_incident = evaluation.circuit.incident.is_some();
        if has_incident || self.lost_calls.is_some() {
            self.lost_calls
                .get_or_insert_default()
                .evaluate(evaluation, machine);
            self.lost_calls.take_if(|lost| lost.is_empty());
        }
        if has_incident || self.wrong_requests.is_some() {
            self.wrong_requests
                .get_or_insert_default()
                .evaluate(None, evaluation);
            self.services.evaluate(evaluation);
        }
    }

    /// Ends the incident of a rate limit, in any state of the circuit.
    pub(crate) fn evaluate_throttling(&mut self, evaluation: &mut Evaluation, machine: &Machine) {
        let circuit = evaluation.circuit;
        if !circuit.policy.adaptive {
            self.refusals = None;
            let has_any_policy = machine.feature_level().spares_client_errors();
            (self.wrong_requests).take_if(|_| !has_any_policy && circuit.incident.is_none());
        }
        if let Some(refusals) = self.refusals.as_deref().filter(|_| !evaluation.has_acted()) {
            refusals.evaluate(evaluation);
        }
    }

    pub(crate) fn has_regular_successes(&self) -> bool {
        (self.wrong_requests.as_deref()).is_some_and(WrongRequests::has_regular_successes)
    }

    /// Whether the circuit has an incident of suspensions.
    pub(crate) fn has_victims(&self) -> bool {
        self.lost_calls.as_deref().is_some_and(LostCalls::has_incident)
    }

    /// The clients that keep such an incident open, and have not reported for a while.
    pub(crate) fn silent_victims(&self, now: ClusterTime) -> Vec<ClientId> {
        (self.lost_calls.iter())
            .flat_map(|lost| lost.silent_victims(now))
            .collect()
    }

    /// Forgets clients that have left.
    pub(crate) fn forget(&mut self, sessions: &[u128]) {
        if let Some(lost_calls) = &mut self.lost_calls {
            lost_calls.forget(sessions);
        }
    }

    /// False: the replicated memory needs no update. O(1).
    pub(crate) fn may_have_news(&self) -> bool {
        self.has_stored_trouble
            || self.lost_calls.is_some()
            || self.refusals.is_some()
            || (self.wrong_requests.as_deref()).is_some_and(WrongRequests::may_have_news)
    }

    /// The memory that must replace `stored`. `None`: that is good enough.
    pub(crate) fn update_of(
        &mut self,
        stored: &Memory,
        circuit: &ControlledCircuit,
        tuning: &Tuning,
        now: ClusterTime,
    ) -> Option<Memory> {
        self.has_stored_trouble = stored.trouble.is_some();
        let answers =
            (self.wrong_requests.as_mut()).and_then(|own| own.answers_to_store(stored.answers, now));
        let trouble = Trouble {
            wrong_run: (self.wrong_requests.as_ref()).and_then(|own| own.run_to_store(circuit, tuning)),
            loss: self.lost_calls.as_deref().and_then(LostCalls::to_store),
            throttling: (self.refusals.as_deref().filter(|_| circuit.is_throttled)).map(Refusals::to_store),
        };
        let is_outdated = !is_alike(&trouble, stored.trouble.as_deref().unwrap_or(&Trouble::default()));
        (answers.is_some() || is_outdated).then(|| Memory {
            answers: answers.unwrap_or(stored.answers),
            trouble: (trouble != Trouble::default()).then(|| Box::new(trouble)),
        })
    }

    /// An estimate of the memory of all this, in bytes. O(1).
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.wrong_requests.as_deref().map_or(0, WrongRequests::bytes)
            + self.services.bytes()
            + self.unanswered.as_deref().map_or(0, UnansweredCalls::bytes)
            + self.lost_calls.as_deref().map_or(0, LostCalls::bytes)
            + self.refusals.as_deref().map_or(0, size_of_val)
    }
}

/// Whether a new controller would decide alike with both.
fn is_alike(a: &Trouble, b: &Trouble) -> bool {
    fn both<T>(a: &Option<T>, b: &Option<T>, is_alike: impl Fn(&T, &T) -> bool) -> bool {
        (a.as_ref().zip(b.as_ref())).map_or(a.is_none() && b.is_none(), |(a, b)| is_alike(a, b))
    }
    let is_near = |a: ClusterTime, b: ClusterTime| a.min(b).ms_until(a.max(b)) < STORED_TOLERANCE_MS;
    let has_victims_of = |a: &Loss, b: &Loss| {
        a.victims.len() == b.victims.len() && a.victims.iter().all(|victim| b.victims.contains(victim))
    };
    both(&a.wrong_run, &b.wrong_run, |a, b| is_near(a.last_at, b.last_at))
        && both(&a.throttling, &b.throttling, |a, b| is_near(a.until, b.until))
        && both(&a.loss, &b.loss, |a, b| {
            (&a.service, a.since) == (&b.service, b.since)
                && is_near(a.paired_at, b.paired_at)
                && has_victims_of(a, b)
        })
}
