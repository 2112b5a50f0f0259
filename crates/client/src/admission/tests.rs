//! The fixture for all tests of admission, and tests of what a circuit reports.
//!
//! [`Test`] is one circuit with a clock that the test moves. The test plays both the program and
//! the cluster. The two numbers of `closed` and `status` are the generation and the revision.
//! docs/internals/protocol.md has the terms.

use std::sync::Arc;
use std::time::{Duration, Instant};

use brama_core::circuit::StateName;
use brama_core::command::query::{CircuitStatus, Totals};
use brama_core::command::reply::{Admission, ItemReply};
use brama_core::command::{PermitId, ReportItem};
use brama_core::policy::EffectivePolicy;
use brama_core::report::Outcome;
use brama_core::{CircuitName, ClusterTime, SharedMetadata};
use brama_proto::v1;

use super::gate::Phase;
use super::*;
use crate::outcome::ending::CallOutcome;
use crate::types::call_error::Rejection;

/// The cluster's time in all statuses and views.
pub(crate) const TIME: ClusterTime = ClusterTime::from_micros(1_000_000);
/// The id by which the cluster knows the tested client.
pub(super) const SESSION: u128 = 7;

pub(super) fn start() -> Instant {
    Instant::now()
}

pub(super) struct Test {
    pub(super) gate: Gate,
    pub(super) now: Instant,
    /// For how long the process has stood still during the calls that end next.
    pub(super) stalled: Stalled,
}

impl Test {
    pub(super) fn new(on_unreachable: OnUnreachable) -> Self {
        let settings = Settings {
            on_unreachable,
            ..Settings::default()
        };
        let gate = Gate::new(CircuitName::new(None, "payment_api").unwrap(), settings, 1);
        Self {
            gate,
            now: start(),
            stalled: Stalled::default(),
        }
    }

    /// Lets time pass, and fires the gate's timers that become due in it.
    pub(super) fn pass(&mut self, ms: u64) {
        let end = self.now + Duration::from_millis(ms);
        while let Some(at) = self.gate.deadline().filter(|at| *at <= end) {
            self.gate.on_deadline(|_| self.stalled.total, at);
        }
        self.now = end;
    }

    pub(super) fn update(&mut self, view: View, source: Source) {
        self.gate.on_view(view, source, [SESSION, 0], self.now);
    }

    /// Applies a view that the client has made itself. As with the fake cluster, it has no holds.
    fn adapt(&mut self, view: Option<View>) {
        if let Some(mut view) = view {
            status_views::remove_holds(&mut view.message);
            self.update(view, Source::Adapter);
        }
    }

    pub(super) fn on_status(&mut self, status: &CircuitStatus) {
        self.adapt(Some(view(status)));
    }

    /// The circuit has this state, and `failures` consecutive failures.
    pub(super) fn on_change(&mut self, state: StateName, generation: u64, revision: u64, failures: u32) {
        self.on_status(&CircuitStatus {
            failure_count: failures,
            ..status(state, generation, revision)
        });
    }

    pub(super) fn on_reply(&mut self, reply: &ItemReply, reason: Option<&Arc<str>>) {
        self.adapt(self.gate.view_after_reply(reply, reason, TIME));
    }

    pub(super) fn on_missing(&mut self, revision: u64) {
        let message = v1::CircuitView {
            admit: v1::Admit::Missing.into(),
            revision,
            ..Default::default()
        };
        self.adapt(Some(View::new(message, None, TIME)));
    }

    /// Decides about a new call. `None`: the call would have to wait.
    pub(super) fn decide(&mut self) -> Option<Verdict> {
        self.gate.try_decide(Inside::Nothing, self.now)
    }

    /// Begins a call, which must be admitted at once.
    #[track_caller]
    pub(super) fn admit(&mut self) -> Ticket {
        self.decide().unwrap().unwrap()
    }

    /// Begins a call, which must be rejected at once.
    #[track_caller]
    pub(super) fn reject(&mut self) -> Rejection {
        self.decide().unwrap().unwrap_err()
    }

    /// Begins the wait of a call without a timeout. `poll` says what that call does next.
    pub(super) fn wait(&self) -> Wait {
        Wait::new(None, self.now)
    }

    pub(super) fn poll(&mut self, wait: &mut Wait) -> Next {
        self.gate.poll(wait, false, self.now)
    }

    /// Answers a call's request for a permit. The cluster grants `permit`, or refuses with `None`.
    pub(super) fn answer(&mut self, wait: &mut Wait, permit: Option<PermitId>) -> Next {
        self.gate
            .on_permit(self.admission(permit), Duration::ZERO, wait, self.now)
    }

    /// The cluster's answer to a request for a permit. `None` makes it a refusal.
    pub(super) fn admission(&self, permit: Option<PermitId>) -> Admission {
        Admission {
            admitted: permit.is_some(),
            state: StateName::HalfOpen,
            generation: self.gate.generation,
            permit: permit.map(|permit| (permit, TIME)),
            retry_after_ms: Some(30_000),
            reason: None,
            opened_at: None,
        }
    }

    /// Ends a call in this way, and returns what the call counts as.
    pub(super) fn finish(&mut self, call: Ticket, ending: Ending<Outcomes>) -> CallOutcome {
        self.gate.end(call, ending, || self.stalled, self.now)
    }

    pub(super) fn fail(&mut self, call: Ticket, failure: Outcomes) -> CallOutcome {
        self.finish(call, Ending::Failure(failure))
    }

    pub(super) fn end(&mut self, call: Ticket, outcome: Outcome) {
        self.finish(
            call,
            match outcome {
                Outcome::Success => Ending::Success,
                Outcome::Failure => Ending::Failure(outcome.into()),
                Outcome::Ignored => Ending::Ignored,
            },
        );
    }

    /// Runs a whole call, which must be admitted.
    #[track_caller]
    pub(super) fn call(&mut self, outcome: Outcome) {
        let call = self.admit();
        self.end(call, outcome);
    }

    /// Whether the gate has asked for an early report since its requests were last taken.
    pub(super) fn take_urgent(&mut self) -> bool {
        self.gate.take_effects().report.is_some()
    }

    pub(super) fn report(&mut self, kind: ReportKind) -> Vec<ReportItem> {
        let mut items = Vec::new();
        let take = |item| {
            items.push(item);
            true
        };
        assert!(self.gate.take_items(kind, take, self.now));
        items
    }

    pub(super) fn take_items(&mut self) -> Vec<ReportItem> {
        self.report(ReportKind::Regular)
    }

    pub(super) fn state(&self) -> (Phase, u64) {
        (self.gate.phase, self.gate.generation)
    }

    /// Whether all calls pass without being timed or counted one by one.
    pub(super) fn is_fast(&self) -> bool {
        self.gate.fast_path().is_some()
    }
}

/// A status with the built-in policy. An open circuit stays open for 5 s.
pub(crate) fn status(state: StateName, generation: u64, revision: u64) -> CircuitStatus {
    let now = TIME;
    CircuitStatus {
        unanswered: None,
        failing_services: Default::default(),
        condition: None,
        name: CircuitName::new(None, "payment_api").unwrap(),
        state,
        generation,
        failure_count: 0,
        policy: EffectivePolicy::default(),
        opened_at: (state != StateName::Closed).then_some(now),
        expires_at: (state == StateName::Open).then(|| now.plus_ms(5000)),
        openings_in_a_row: 0,
        last_success_at: None,
        last_failure_at: None,
        last_reason: Some("boom".into()),
        totals: Totals::default(),
        registered_at: now,
        changed_at: now,
        metadata: SharedMetadata::default(),
        revision,
        probes_in_flight: 0,
        probe_successes: 0,
        probe_failures: 0,
        half_open_until: None,
        ramp_ends_at: None,
        window: None,
        reporters: 0,
        last_classes: Vec::new(),
        last_finding: None,
        slow_calls: 0,
        mode: None,
        slow_failures: 0,
        wrong_requests: 0,
        client_errors: Default::default(),
        incident: None,
        shedding: None,
        limit: None,
    }
}

/// The view that a node with a small fleet would send for this status.
pub(crate) fn view(status: &CircuitStatus) -> View {
    status_views::view_of(status.clone(), TIME)
}

/// A circuit that the cluster has sent as closed, with the built-in policy.
pub(super) fn closed(generation: u64, revision: u64) -> Test {
    let mut circuit = Test::new(OnUnreachable::default());
    circuit.on_status(&status(StateName::Closed, generation, revision));
    circuit
}

#[test]
fn only_failures_and_the_success_after_one_are_reported_at_once() {
    let mut circuit = closed(1, 1);
    for _ in 0..100 {
        circuit.call(Outcome::Success);
    }
    assert!(!circuit.take_urgent());
    circuit.call(Outcome::Failure);
    assert!(circuit.take_urgent());
    let items = circuit.take_items();
    assert_eq!(
        (items[0].summary.successes, items[0].summary.trailing_failures),
        (100, 1)
    );
    circuit.call(Outcome::Success);
    assert!(circuit.take_urgent(), "it resets the cluster's failure count");
    circuit.call(Outcome::Success);
    assert!(!circuit.take_urgent());
    assert_eq!(circuit.take_items()[0].summary.successes, 2);
    // A success is also urgent after a failure of another client.
    circuit.on_change(StateName::Closed, 1, 2, 1);
    circuit.call(Outcome::Success);
    assert!(circuit.take_urgent());
}

#[test]
fn outcomes_belong_to_the_generation_of_their_admission() {
    let mut circuit = closed(1, 1);
    let late = [circuit.admit(), circuit.admit()];
    circuit.call(Outcome::Success);
    circuit.on_change(StateName::Open, 2, 2, 5);
    circuit.reject();
    circuit.on_change(StateName::Closed, 3, 3, 0);
    circuit.call(Outcome::Success);
    circuit.end(late[0], Outcome::Success);
    circuit.end(late[1], Outcome::Failure);
    assert!(!circuit.gate.success_matters, "a late failure does not count");
    let reported: Vec<_> = circuit
        .take_items()
        .iter()
        .map(|item| (item.generation, item.summary.successes, item.summary.failures))
        .collect();
    // The generation, the successes and the failures. The second item has only the rejected call.
    assert_eq!(
        reported,
        [(Some(1), 1, 0), (Some(2), 0, 0), (Some(3), 1, 0), (Some(1), 1, 1)]
    );
}

#[test]
fn older_messages_of_another_node_are_ignored() {
    let mut circuit = closed(4, 10);
    circuit.on_status(&status(StateName::Open, 3, 8));
    circuit.on_change(StateName::Open, 3, 9, 5);
    circuit.on_missing(9);
    assert_eq!(circuit.state(), (Phase::Closed, 4));
    circuit.on_missing(11);
    assert_eq!(circuit.state().0, Phase::NotRegistered);
    circuit.on_status(&status(StateName::Closed, 4, 10));
    assert_eq!(circuit.state().0, Phase::NotRegistered);
    // A circuit that is registered again has a higher generation than before.
    circuit.on_change(StateName::Closed, 6, 12, 0);
    assert_eq!(circuit.state(), (Phase::Closed, 6));
    // The reply to a report says "open" before the view of the opening arrives.
    let reply = ItemReply::Counted {
        late: false,
        state: StateName::Open,
        generation: 7,
        failure_count: 5,
    };
    circuit.on_reply(&reply, Some(&"boom".into()));
    assert_eq!(circuit.state(), (Phase::Open, 7));
    circuit.on_change(StateName::Closed, 6, 13, 5);
    assert_eq!(circuit.state().0, Phase::Open);
    circuit.on_status(&CircuitStatus {
        last_reason: Some("why".into()),
        expires_at: None,
        ..status(StateName::Open, 7, 14)
    });
    let rejection = circuit.reject();
    assert_eq!(
        (rejection.reason.as_deref(), rejection.retry_after),
        (Some("why"), None)
    );
}

#[test]
fn messages_of_another_cluster_replace_the_cached_state() {
    let mut circuit = closed(9, 90);
    // The cluster was replaced, for example from a backup, so its numbers can be lower.
    circuit.gate.accept_any_revision();
    assert!(circuit.is_fast(), "until the first message");
    circuit.on_status(&status(StateName::Open, 2, 3));
    assert_eq!(circuit.state(), (Phase::Open, 2));
    circuit.on_change(StateName::Closed, 3, 4, 0);
    assert_eq!(circuit.state(), (Phase::Closed, 3));
}

#[test]
fn a_new_view_ends_the_pause_after_a_refused_permit() {
    let mut circuit = closed(1, 1);
    circuit.on_change(StateName::HalfOpen, 2, 2, 0);
    let mut wait = circuit.wait();
    let may_request = |circuit: &mut Test| matches!(circuit.poll(&mut circuit.wait()), Next::Acquire { .. });
    assert!(may_request(&mut circuit));
    assert!(!may_request(&mut circuit), "one permit, one request");
    assert!(matches!(circuit.answer(&mut wait, None), Next::Decided(Err(_))));
    assert!(!may_request(&mut circuit));
    // A response repeats the unchanged view. The stream sends one when a permit is free again.
    circuit.update(view(&status(StateName::HalfOpen, 2, 3)), Source::Sync);
    assert!(!may_request(&mut circuit));
    circuit.update(view(&status(StateName::HalfOpen, 2, 4)), Source::Stream);
    assert!(may_request(&mut circuit));
}

#[test]
fn waiting_outcomes_are_limited_and_dropped_ones_are_counted() {
    let mut circuit = closed(1, 1);
    let mut generation = 1;
    for _ in 0..300 {
        circuit.call(Outcome::Failure);
        generation += 1;
        circuit.on_status(&status(StateName::Closed, generation, generation));
    }
    // Each generation needs an item of its own, and at most 128 items wait.
    let kept = circuit.take_items().len() as u64;
    let dropped = circuit.gate.take_effects().dropped;
    assert_eq!((kept, kept + dropped), (128, 300));
}

#[test]
fn the_view_decides_and_not_the_policy_in_its_status() {
    let mut circuit = Test::new(OnUnreachable::default());
    // This view asks for a hold after 2 failures, and for no other early report.
    let mut streamed = view(&status(StateName::Closed, 1, 1));
    (streamed.message.hold_after, streamed.message.report) = (2, Some(Default::default()));
    circuit.update(streamed, Source::Stream);
    // The status in a response has `max_attempts` 5, but the stream's view still decides.
    circuit.on_status(&status(StateName::Closed, 1, 2));
    circuit.call(Outcome::Failure);
    assert!(!circuit.take_urgent() && circuit.gate.hold.is_none());
    circuit.call(Outcome::Failure);
    assert!(circuit.take_urgent() && circuit.gate.hold.is_some());
}

#[test]
fn the_stream_says_how_to_report_while_it_watches() {
    let mut circuit = Test::new(OnUnreachable::default());
    // Sends a view with `every_ms`, and returns the interval that then applies.
    let mut send = |revision, every_ms, source| {
        let mut view = view(&status(StateName::Closed, 1, revision));
        view.message.report.as_mut().unwrap().every_ms = every_ms;
        circuit.update(view, source);
        circuit
            .gate
            .report_interval()
            .map(|interval| interval.as_millis())
    };
    assert_eq!(send(1, 300, Source::Sync), Some(300));
    assert_eq!(send(2, 200, Source::Stream), Some(200));
    assert_eq!(send(9, 300, Source::Sync), Some(200));
    assert_eq!(send(3, 0, Source::Stream), None, "also with an older view");
    assert_eq!(circuit.gate.view.revision, 9);
}
