//! Tells the operator when the calls of a fleet get no answer, without rejecting any of them.
//!
//! A hanging dependency looks like this if the calls have no timeout that the client can see. But
//! so do idle long polls, and users who abandon slow calls. So the status only reports the
//! unanswered calls. An incident needs further evidence: clients throttle their calls, or the calls
//! keep piling up.

use std::collections::BTreeMap;

use brama_core::ClusterTime;
use brama_core::circuit::StateName;
use brama_core::controller::decision::{Action, MAX_CLIENTS};
use brama_core::controller::observation::{Observation, ReportedCalls};
use brama_core::event::incident::{Ending, Trigger};
use brama_core::limits::SESSION_IDLE_MS;
use brama_core::machine::ControlledCircuit;
use brama_core::report::{NoAnswers, Unanswered};

use super::{MIN_SILENCE_MS, PAUSE_MS};
use crate::Rule;
use crate::evaluation::Evaluation;
use crate::tuning::INCIDENT_AFTER_MS;

/// The shortest gap between answers that the status shows, in milliseconds.
const MIN_GAP_MS: u64 = 2000;
/// Fewer calls than this can simply be long, so they need a gap of [`MIN_SILENCE_MS`].
const MIN_CALLS: u64 = 3;
/// A gap is unusual from this multiple of the usual one on.
const UNUSUAL_FACTOR: u64 = 3;
/// The milliseconds between two evaluations of a gap.
const CHECK_MS: u64 = 1000;
/// The milliseconds between two updates of the counts in the status. Each is a command.
const UPDATE_MS: u64 = 5000;
/// The fewest rejected or additional calls that show harm. Fewer can be chance.
const MIN_AFFECTED_CALLS: u64 = 10;

/// The gaps between the answers of one circuit.
#[derive(Debug, Default)]
pub(super) struct UnansweredCalls {
    gap: Option<Gap>,
    /// The length and the end of the last two gaps that an answer has ended, the newest first.
    /// A single one can have been a hang, so the shorter one is the usual gap.
    ended: [(u64, ClusterTime); 2],
    /// The time of the last answer: a success or a client error.
    answered_at: ClusterTime,
    /// The time of the last report with a failure or with unanswered calls.
    troubled_at: ClusterTime,
    /// Whether an incident waited for an answer at the last evaluation.
    is_awaited: bool,
}

/// The time since the last success or failure of any client.
#[derive(Debug, Default)]
struct Gap {
    since: ClusterTime,
    /// When this controller has learned of the gap. After a restart, that is later than `since`.
    known_since: ClusterTime,
    /// What each client has last reported, and when.
    clients: BTreeMap<u128, (Unanswered, ClusterTime)>,
    /// The calls that the throttles of clients have rejected, and the time of the last one.
    rejected: u64,
    rejected_at: ClusterTime,
    /// The largest [pile](Gap::pile) in the first half of the time until an incident.
    early_pile: u64,
    /// When the counts in the status were last updated.
    shown_at: ClusterTime,
}

/// Whether the status or the incident of a circuit tells of unanswered calls.
pub(super) fn is_shown(circuit: &ControlledCircuit) -> bool {
    circuit.no_answers.is_some() || incident_began_at(circuit).is_some()
}

fn incident_began_at(circuit: &ControlledCircuit) -> Option<ClusterTime> {
    let incident = circuit.incident?;
    matches!(incident.trigger, Trigger::Unanswered { .. }).then_some(incident.started_at)
}

impl UnansweredCalls {
    /// Counts a report. Returns whether the circuit must be evaluated.
    pub(super) fn count(&mut self, calls: &ReportedCalls, observation: &Observation) -> bool {
        let (at, summary) = (observation.at, &calls.summary);
        if summary.successes > 0 || summary.failures > 0 {
            let length = self.gap.take().map_or(0, |gap| gap.since.ms_until(at));
            if summary.successes == 0 && calls.wrong.failures == 0 {
                self.troubled_at = at;
                return false;
            }
            if length >= MIN_GAP_MS && !self.is_awaited {
                self.ended = [(length, at), self.ended[0]];
            }
            self.answered_at = at;
            return self.is_awaited;
        }
        if let Some((client, unanswered)) = calls.client.zip(calls.unanswered) {
            let is_new = self.gap.is_none();
            let clients = &mut self.gap.get_or_insert_with(|| Gap::new(at)).clients;
            if clients.len() < MAX_CLIENTS || clients.contains_key(&client) {
                clients.insert(client, (unanswered, at));
            }
            self.troubled_at = at;
            return is_new;
        }
        let is_throttle =
            observation.state == StateName::Closed && !observation.is_shedding && !calls.is_suspended;
        if let Some(gap) = self.gap.as_mut().filter(|_| is_throttle && summary.rejected > 0) {
            (gap.rejected, gap.rejected_at) = (gap.rejected.saturating_add(summary.rejected), at);
        }
        false
    }

    /// Returns whether these measurements are still needed.
    pub(super) fn evaluate(&mut self, evaluation: &mut Evaluation) -> bool {
        let (circuit, now) = (evaluation.circuit, evaluation.now);
        // A new controller continues from the status, until the clients have reported again.
        if self.troubled_at == ClusterTime::ZERO {
            self.troubled_at = now;
        }
        if let Some(shown) = circuit.no_answers {
            let gap = self.gap.get_or_insert_with(|| Gap::new(now));
            gap.since = gap.since.min(shown.since);
        }
        let is_over = evaluation.silence_ends(self.troubled_at, MIN_SILENCE_MS) <= now;
        self.gap.take_if(|_| is_over);

        let [(last, ended_at), (earlier, _)] = self.ended;
        let is_recent = now < ended_at.plus_ms(SESSION_IDLE_MS);
        let unusual_ms = UNUSUAL_FACTOR * last.min(earlier) * u64::from(is_recent);
        match &mut self.gap {
            Some(gap) => gap.evaluate(unusual_ms, evaluation),
            None if circuit.no_answers.is_some() => {
                evaluation.act(Action::NoteUnanswered(None), Rule::NoAnswers.with([]));
            }
            None => {}
        }
        let began_at = incident_began_at(circuit);
        self.is_awaited = began_at.is_some();
        if let Some(began_at) = began_at {
            let is_answered = circuit.last_success_at.max(Some(self.answered_at)) > Some(began_at);
            if is_answered || is_over {
                let ending = (!is_answered).then_some(Ending::Silence);
                evaluation.act(Action::EndIncident(ending), Rule::UnansweredOver.with([]));
            }
        }
        if self.gap.is_some() || self.is_awaited {
            evaluation.schedule(now.plus_ms(CHECK_MS));
        }
        self.gap.is_some() || self.is_awaited || is_recent
    }

    /// An estimate of the memory of all this, in bytes. O(1).
    pub(super) fn bytes(&self) -> usize {
        let clients = self.gap.as_ref().map_or(0, |gap| gap.clients.len());
        size_of::<Self>() + clients * 2 * size_of::<(u128, Unanswered, ClusterTime)>()
    }
}

impl Gap {
    fn new(since: ClusterTime) -> Self {
        Self {
            since,
            known_since: since,
            ..Self::default()
        }
    }

    /// Shows the gap if it has lasted for `unusual_ms`, and begins its incident.
    fn evaluate(&mut self, unusual_ms: u64, evaluation: &mut Evaluation) {
        let (shown, now) = (evaluation.circuit.no_answers, evaluation.now);
        (self.clients).retain(|_, (_, at)| now < evaluation.silence_ends(*at, MIN_SILENCE_MS));
        let (calls, length) = (
            self.calls(),
            evaluation.circuit.stalls.ms_between(self.since, now),
        );
        if now <= self.known_since.plus_ms(INCIDENT_AFTER_MS / 2) {
            self.early_pile = self.early_pile.max(self.pile());
        }
        let shortest_ms = if calls.total() < MIN_CALLS {
            MIN_SILENCE_MS
        } else {
            MIN_GAP_MS
        };
        if calls.total() == 0 || (shown.is_none() && length < shortest_ms.max(unusual_ms)) {
            return;
        }
        let inputs = [
            ("running", calls.running.into()),
            ("cancelled", calls.cancelled.into()),
            ("rejected", self.rejected as f64),
            ("silent_for", length as f64 / 1000.0),
        ];
        let since = self.since;
        if shown.is_none() || self.shown_at.plus_ms(UPDATE_MS) <= now {
            self.shown_at = now;
            if shown.is_none_or(|shown| shown.calls != calls) {
                let action = Action::NoteUnanswered(Some(NoAnswers { since, calls }));
                evaluation.act(action, Rule::NoAnswers.with(inputs));
            }
        }
        let can_page = evaluation.circuit.state == StateName::Closed
            && evaluation.is_free_of_incidents()
            && evaluation.has_regular_successes;
        if can_page && length >= INCIDENT_AFTER_MS && (self.is_throttled(now) || self.piles_up(calls)) {
            let action = Action::BeginIncident {
                trigger: Trigger::Unanswered { count: calls.total() },
                service: None,
                status: None,
            };
            evaluation.act(action, Rule::Unanswered.with(inputs));
        }
    }

    fn calls(&self) -> Unanswered {
        (self.clients.values()).fold(Unanswered::default(), |sum, (own, _)| Unanswered {
            running: sum.running.saturating_add(own.running),
            cancelled: sum.cancelled.saturating_add(own.cancelled),
        })
    }

    /// The running calls beyond one in each client, which can be its long poll.
    fn pile(&self) -> u64 {
        (self.clients.values())
            .map(|(own, _)| u64::from(own.running.saturating_sub(1)))
            .sum()
    }

    fn is_throttled(&self, now: ClusterTime) -> bool {
        self.rejected >= MIN_AFFECTED_CALLS && now < self.rejected_at.plus_ms(PAUSE_MS)
    }

    /// Calls that nobody cancels grow in proportion to the time. Those of a fixed number of workers
    /// do not, and neither do those of users who leave.
    fn piles_up(&self, calls: Unanswered) -> bool {
        self.pile() >= self.early_pile * 3 / 2 + MIN_AFFECTED_CALLS && calls.cancelled < calls.running / 2
    }
}
