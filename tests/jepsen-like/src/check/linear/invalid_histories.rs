//! Invalid histories, each with a similar valid one. The check must refute only the invalid one.

use brama_proto::v1::{self, Cause, EventType};

use super::check;
use crate::check::samples::{Sample, mode_changed, opened_by_hand, outcome, shown};
use crate::controls::{BulkChange, Mode, Profile, Selection};
use crate::findings::Verdict;
use crate::history::{
    Action, Answer, Item, ItemAnswer, Level, NOT_FOUND, OpResult, ShownCircuit, ShownMode, Totals,
};
use crate::ledger::SeenEvent;
use crate::rules::{Lasts, Options, Rules};
use crate::time::Micros;

const CLOSED: i32 = 1;
const OPEN: i32 = 2;
const HALF_OPEN: i32 = 3;

/// A history of one circuit that opens for 1,000 ms after five failures and allows one probe. The
/// operations run one after the other unless a test changes their times.
struct SequentialHistory {
    sample: Sample,
    now: Micros,
}

impl SequentialHistory {
    fn new() -> Self {
        let mut history = Self {
            sample: Sample::new(1),
            now: 0,
        };
        let circuit = ShownCircuit {
            revision: 1,
            ..shown(CLOSED, 1)
        };
        history.register(circuit, true);
        history
    }

    fn op(&mut self, action: Action, outcome: OpResult) {
        self.sample.op(action, outcome);
        let (from, until) = (self.now, self.now + 1000);
        let op = self.sample.last_op();
        op.started = from;
        op.ended = until;
        self.now = until + 1000;
    }

    /// Changes the start and the end of the last operation.
    fn during(&mut self, from: Micros, until: Micros) {
        let op = self.sample.last_op();
        op.started = from;
        op.ended = until;
    }

    fn register(&mut self, circuit: ShownCircuit, created: bool) {
        let action = Action::Register {
            circuit: 0,
            label: String::new(),
            policy: Options::of(&self.sample.evidence().circuits.get(0).policy),
            update: false,
        };
        let revision = circuit.revision;
        let answer = Answer::Registered {
            created,
            revision,
            circuit,
        };
        self.op(action, OpResult::Ok(answer));
    }

    fn report(&mut self, outcomes: &str, said: Option<ItemAnswer>) {
        self.report_with(outcomes, None, said);
    }

    fn report_with(&mut self, outcomes: &str, permit: Option<&str>, said: Option<ItemAnswer>) {
        let batch = format!("1-1-{}", self.now);
        let action = Action::Report {
            session: batch.clone(),
            batch,
            items: vec![Item {
                circuit: 0,
                outcomes: outcomes.into(),
                permit: permit.map(str::to_owned),
                ..Item::default()
            }],
        };
        let outcome = match said {
            Some(said) => OpResult::Ok(Answer::Reported {
                revision: self.now + 10,
                items: vec![said],
            }),
            None => OpResult::Unknown("lost".into()),
        };
        self.op(action, outcome);
    }

    /// Adds the event of the last report, which had no answer.
    fn add_event(&mut self) {
        let batch = self
            .sample
            .last_op()
            .action
            .batch()
            .map(|(batch, _)| batch.to_owned());
        self.sample
            .event(outcome(EventType::Failure, 1, &batch.unwrap_or_default()));
    }

    fn open(&mut self, circuit: ShownCircuit) {
        let action = Action::Open {
            circuit: 0,
            expiry_ms: None,
            reason: "open-1".into(),
        };
        self.changed(action, circuit);
    }

    fn changed(&mut self, action: Action, circuit: ShownCircuit) {
        let (revision, generation) = (circuit.revision, circuit.generation);
        let answer = Answer::Changed {
            revision,
            generation,
            circuit,
        };
        self.op(action, OpResult::Ok(answer));
    }

    fn acquire(&mut self, permit: &str, generation: u64, granted: bool) {
        let action = Action::Acquire {
            circuit: 0,
            permit: permit.into(),
        };
        let answer = Answer::Admission {
            admitted: granted,
            state: HALF_OPEN,
            generation,
            permit: granted.then(|| permit.into()),
        };
        self.op(action, OpResult::Ok(answer));
    }

    fn read(&mut self, circuit: ShownCircuit) {
        let action = Action::Status {
            circuit: 0,
            level: Level::Linearizable,
        };
        self.op(action, OpResult::Ok(Answer::Status(circuit)));
    }

    fn verdict(&self) -> Verdict {
        check(&self.sample.evidence()).verdict()
    }

    fn is_accepted(&self) {
        let findings = check(&self.sample.evidence());
        assert_eq!(findings.verdict(), Verdict::Holds, "{findings}");
    }

    fn is_refuted(&self) {
        let findings = check(&self.sample.evidence());
        assert_eq!(findings.count("G2"), 1, "{findings}");
        assert!(findings.to_string().contains("not linearizable"), "{findings}");
        assert_eq!(findings.drawings().len(), 1);
    }
}

fn counted(state: i32, generation: u64, failure_count: u32) -> Option<ItemAnswer> {
    Some(ItemAnswer {
        result: 1,
        state,
        generation,
        failure_count,
    })
}

/// A circuit with only failures reported. Answers without a revision fit anywhere.
fn failed(generation: u64, failures: u32) -> ShownCircuit {
    ShownCircuit {
        failure_count: failures,
        totals: totals(0, failures.into()),
        ..shown(CLOSED, generation)
    }
}

fn totals(successes: u64, failures: u64) -> Totals {
    Totals {
        successes,
        failures,
        ..Totals::default()
    }
}

/// A manual opening, for as long as the policy says.
fn opened(generation: u64) -> ShownCircuit {
    ShownCircuit {
        openings_in_a_row: 1,
        last_reason: Some("open-1".into()),
        opening_us: Some(1_000_000),
        ..shown(OPEN, generation)
    }
}

fn half_open(generation: u64) -> ShownCircuit {
    ShownCircuit {
        state: HALF_OPEN,
        opening_us: None,
        ..opened(generation)
    }
}

/// A circuit at a revision after all earlier operations.
fn at(now: Micros, circuit: ShownCircuit) -> ShownCircuit {
    ShownCircuit {
        at: now + 10,
        revision: now + 10,
        ..circuit
    }
}

#[test]
fn a_lost_update_is_refuted() {
    let history = |failures| {
        let mut history = SequentialHistory::new();
        history.report("F", counted(CLOSED, 1, 1));
        history.report("F", counted(CLOSED, 1, failures));
        history
    };
    history(2).is_accepted();
    history(1).is_refuted();
}

#[test]
fn a_batch_that_counts_twice_is_refuted() {
    let history = |failures| {
        let mut history = SequentialHistory::new();
        history.report("F", counted(CLOSED, 1, 1));
        // The batch was sent twice and may count once.
        let now = history.now - 2000;
        history.read(at(now, failed(1, failures)));
        history
    };
    history(1).is_accepted();
    history(2).is_refuted();
}

#[test]
fn an_unanswered_batch_counts_at_most_once() {
    let history = |failures| {
        let mut history = SequentialHistory::new();
        history.report("F", None);
        history.add_event();
        let now = history.now;
        history.read(at(now, failed(1, failures)));
        history
    };
    history(1).is_accepted();
    history(2).is_refuted();
    let mut never = SequentialHistory::new();
    never.report("F", None);
    never.read(ShownCircuit {
        at: 1,
        revision: 1,
        ..failed(1, 0)
    });
    never.is_accepted();
}

#[test]
fn the_event_of_an_unanswered_batch_is_only_a_hint() {
    let history = |first, second| {
        let mut history = SequentialHistory::new();
        history.report("F", None);
        // The event is at revision 1, before both reads. The answers of the reads decide, not the
        // event.
        history.add_event();
        history.read(ShownCircuit {
            at: 100,
            revision: 1,
            ..failed(1, first)
        });
        history.read(at(100, failed(1, second)));
        history
    };
    history(1, 1).is_accepted();
    history(0, 1).is_accepted();
    history(1, 0).is_refuted();
    history(0, 2).is_refuted();
}

#[test]
fn an_unanswered_batch_that_appears_and_disappears_is_refuted() {
    let history = |last| {
        let mut history = SequentialHistory::new();
        history.report("F", None);
        history.add_event();
        history.read(at(100, failed(1, 1)));
        history.read(if last == 1 {
            at(100, failed(1, 1))
        } else {
            ShownCircuit {
                at: 110,
                revision: 1,
                ..failed(1, 0)
            }
        });
        history
    };
    history(1).is_accepted();
    history(0).is_refuted();
}

#[test]
fn a_stale_read_is_refuted() {
    let history = |circuit: ShownCircuit, from| {
        let mut history = SequentialHistory::new();
        let now = history.now;
        history.open(at(now, opened(2)));
        let now = history.now;
        history.read(circuit);
        history.during(from, now + 1000);
        history
    };
    let old = ShownCircuit {
        at: 1,
        revision: 1,
        ..shown(CLOSED, 1)
    };
    // While the opening is in progress, a read may show either state.
    history(at(2000, opened(2)), 2500).is_accepted();
    history(old.clone(), 2500).is_accepted();
    history(old, 4000).is_refuted();
}

#[test]
fn two_probes_where_one_is_allowed_are_refuted() {
    let history = |second: bool| {
        let mut history = SequentialHistory::new();
        let now = history.now;
        history.open(at(now, opened(2)));
        history.now += 1_000_000;
        history.acquire("0a", 3, true);
        history.acquire("0b", 3, second);
        history
    };
    history(false).is_accepted();
    history(true).is_refuted();
}

#[test]
fn a_node_can_repeat_an_acquire_whose_grant_it_has_not_heard_of() {
    let history = |has_grant: bool, state, generation| {
        let mut history = SequentialHistory::new();
        let now = history.now;
        history.open(at(now, opened(2)));
        history.now += 1_000_000;
        let began = history.now;
        if has_grant {
            history.sample.event(v1::Event {
                r#type: EventType::ProbeGranted.into(),
                permit_id: vec![0x0a],
                ..Default::default()
            });
        }
        let probing = ShownCircuit {
            probes_in_flight: 1,
            ..half_open(3)
        };
        history.read(at(began, probing));
        history.report("F", counted(OPEN, 4, 1));
        let action = Action::Acquire {
            circuit: 0,
            permit: "0a".into(),
        };
        let rejected = Answer::Admission {
            admitted: false,
            state,
            generation,
            permit: None,
        };
        history.op(action, OpResult::Ok(rejected));
        history.during(began, history.now);
        history
    };
    history(true, OPEN, 4).is_accepted();
    // Only an event shows that there was another attempt.
    history(false, OPEN, 4).is_refuted();
    // While the permit is valid, each attempt with its id gets it.
    history(true, HALF_OPEN, 3).is_refuted();
}

#[test]
fn only_a_valid_permit_counts_as_a_probe() {
    let history = |permit| {
        let mut history = SequentialHistory::new();
        let now = history.now;
        history.open(at(now, opened(2)));
        history.now += 1_000_000;
        history.acquire("0a", 3, true);
        let said = if permit == "0a" { CLOSED } else { HALF_OPEN };
        let generation = if permit == "0a" { 4 } else { 3 };
        history.report_with("S", Some(permit), counted(said, generation, 0));
        history
    };
    history("0a").is_accepted();
    // An outcome with a permit that is not valid is late. The answer must not say that it was
    // applied.
    history("0c").is_refuted();
}

#[test]
fn an_early_timer_is_refuted() {
    let history = |after_us: Micros| {
        let mut history = SequentialHistory::new();
        let now = history.now;
        history.open(at(now, opened(2)));
        history.read(at(now + 1, half_open(3)));
        // The opening was sent at `now`, so it cannot end within 999 ms of that.
        history.during(now + 2000, now + after_us);
        history
    };
    history(999_000).is_accepted();
    history(998_999).is_refuted();
}

#[test]
fn a_circuit_that_reappears_without_a_registration_is_refuted() {
    let history = |again: bool, generation| {
        let mut history = SequentialHistory::new();
        history.report("FF", counted(CLOSED, 1, 2));
        let now = history.now;
        let gone = Answer::Unregistered {
            existed: true,
            at: now + 10,
        };
        let action = Action::Unregister {
            circuit: 0,
            reason: "gone-1".into(),
        };
        history.op(action, OpResult::Ok(gone));
        if again {
            let now = history.now;
            history.register(at(now, shown(CLOSED, generation)), true);
        }
        let now = history.now - 2000;
        history.read(at(now, shown(CLOSED, generation)));
        history
    };
    history(true, 2).is_accepted();
    history(true, 9).is_accepted();
    history(false, 2).is_refuted();
    history(false, 1).is_refuted();
    // The name had this generation before.
    history(true, 1).is_refuted();
}

#[test]
fn a_circuit_that_was_not_found_must_be_unregistered() {
    let history = |gone| {
        let mut history = SequentialHistory::new();
        if gone {
            let action = Action::Unregister {
                circuit: 0,
                reason: "gone-1".into(),
            };
            history.op(action, OpResult::Unknown("lost".into()));
            history.sample.event(v1::Event {
                r#type: EventType::ConnectionUnregistered.into(),
                cause: Cause::Manual.into(),
                reason: Some("gone-1".into()),
                ..Default::default()
            });
        }
        let action = Action::Close {
            circuit: 0,
            reason: "close-1".into(),
        };
        history.op(action, OpResult::Refused(NOT_FOUND.into()));
        history
    };
    history(true).is_accepted();
    history(false).is_refuted();
}

#[test]
fn a_generation_that_goes_back_is_refuted() {
    let history = |generation| {
        let mut history = SequentialHistory::new();
        let now = history.now;
        history.open(at(now, opened(2)));
        let now = history.now;
        let action = Action::Close {
            circuit: 0,
            reason: "close-1".into(),
        };
        let closed = ShownCircuit {
            last_reason: Some("close-1".into()),
            ..shown(CLOSED, generation)
        };
        history.changed(action, at(now, closed));
        history
    };
    history(3).is_accepted();
    history(2).is_refuted();
    history(1).is_refuted();
}

#[test]
fn a_reset_that_keeps_failures_is_refuted() {
    let history = |failures| {
        let mut history = SequentialHistory::new();
        history.report("FF", counted(CLOSED, 1, 2));
        let now = history.now;
        let action = Action::Reset {
            circuit: 0,
            reason: "reset-1".into(),
        };
        let circuit = ShownCircuit {
            failure_count: failures,
            last_reason: Some("reset-1".into()),
            totals: totals(0, 2),
            ..shown(CLOSED, 2)
        };
        history.changed(action, at(now, circuit));
        history
    };
    history(0).is_accepted();
    history(2).is_refuted();
}

#[test]
fn an_opening_below_or_above_the_threshold_is_refuted() {
    let history = |failures: u32, state| {
        let mut history = SequentialHistory::new();
        let outcomes = "F".repeat(failures as usize);
        let generation = if state == OPEN { 2 } else { 1 };
        history.report(&outcomes, counted(state, generation, failures));
        history
    };
    history(4, CLOSED).is_accepted();
    history(5, OPEN).is_accepted();
    history(4, OPEN).is_refuted();
    history(5, CLOSED).is_refuted();
}

#[test]
fn the_event_of_an_opening_has_its_rule_and_its_length() {
    let history = |figure: Option<f64>, lasts_ms| {
        let mut history = SequentialHistory::new();
        history.report("FFFFF", counted(OPEN, 2, 5));
        let (batch, _) = history.sample.last_op().action.batch().unwrap();
        let failures = outcome(EventType::Failure, 5, batch);
        history.sample.event(v1::Event {
            cause: Cause::Threshold.into(),
            metadata: failures.metadata,
            rule: figure.map(|figure| v1::DecidingRule {
                kind: v1::RuleKind::MaxAttempts.into(),
                figure,
                threshold: 5.0,
                ..Default::default()
            }),
            ..opened_by_hand("", 0, lasts_ms)
        });
        history
    };
    history(Some(5.0), 1000).is_accepted();
    history(Some(6.0), 1000).is_refuted();
    history(None, 1000).is_refuted();
    history(Some(5.0), 999).is_refuted();
}

#[test]
fn a_policy_that_is_not_in_effect_is_refuted() {
    let history = |failures: u32| {
        let mut history = SequentialHistory::new();
        let now = history.now;
        let set = Options {
            max_attempts: Some(2),
            ..Options::default()
        };
        let own = Options::of(&history.sample.evidence().circuits.get(0).policy);
        let action = Action::Configure {
            circuit: Some(0),
            set,
            clear: Vec::new(),
        };
        let rules = Rules::of(&own.configured(&set, &[]), &Options::default());
        let answer = Answer::Configured {
            changed: true,
            rules,
            at: now + 10,
        };
        history.op(action, OpResult::Ok(answer));
        history.report(&"F".repeat(failures as usize), counted(OPEN, 2, failures));
        history
    };
    history(2).is_accepted();
    history(5).is_refuted();
}

#[test]
fn a_history_without_operations_is_inconclusive() {
    let mut history = SequentialHistory::new();
    history.sample = Sample::new(1);
    assert_eq!(history.verdict(), Verdict::Unknown);
}

#[test]
fn a_failed_probe_counts_from_the_second_feature_level_on() {
    let findings = |raised_at: Option<u64>, failures| {
        let mut history = SequentialHistory::new();
        let now = history.now;
        history.open(at(now, opened(2)));
        history.now += 1_000_000;
        history.report("F", counted(OPEN, 4, failures));
        let mut evidence = history.sample.evidence();
        if let Some(revision) = raised_at {
            let event = v1::Event {
                revision,
                r#type: EventType::ClusterUpgraded.into(),
                count: 2,
                ..v1::Event::default()
            };
            evidence.events.insert(revision, SeenEvent::new(event, 0));
        }
        check(&evidence)
    };
    let late = Some(100_000_000);
    for (raised_at, failures) in [(None, 1), (late, 0)] {
        let findings = findings(raised_at, failures);
        assert_eq!(findings.verdict(), Verdict::Holds, "{findings}");
    }
    for (raised_at, failures) in [(None, 0), (late, 1)] {
        assert_eq!(findings(raised_at, failures).count("G2"), 1);
    }
}

#[test]
fn an_opening_follows_its_policy() {
    let history = |shows_ms: u64, after_us: Micros| {
        let mut history = SequentialHistory::new();
        let began = history.now;
        history.open(at(began, opened(2)));
        let set = Options {
            expiry: Some(Lasts::Ms(500)),
            ..Options::default()
        };
        let own = Options::of(&history.sample.evidence().circuits.get(0).policy);
        let answer = Answer::Configured {
            changed: true,
            rules: Rules::of(&own.configured(&set, &[]), &Options::default()),
            at: history.now + 10,
        };
        let action = Action::Configure {
            circuit: Some(0),
            set,
            clear: Vec::new(),
        };
        history.op(action, OpResult::Ok(answer));
        let now = history.now;
        let open = ShownCircuit {
            opening_us: Some(shows_ms * 1000),
            ..opened(2)
        };
        history.read(at(now, open));
        history.read(at(now + 2000, half_open(3)));
        history.during(now + 4000, began + after_us);
        history
    };
    history(500, 600_000).is_accepted();
    history(1000, 600_000).is_refuted();
    history(500, 400_000).is_refuted();
}

/// A circuit with a mode that was set for the reason `mode-1`.
fn with_mode(circuit: ShownCircuit, mode: Mode, lasts_ms: Option<u64>) -> ShownCircuit {
    let underneath = circuit.state;
    ShownCircuit {
        state: mode.obeyed(underneath),
        mode: Some(ShownMode {
            lasts_us: lasts_ms.map(|ms| ms * 1000),
            reason: Some("mode-1".into()),
            state: underneath,
            opening_us: circuit.opening_us,
            ..ShownMode::new(mode)
        }),
        ..circuit
    }
}

fn set_mode(history: &mut SequentialHistory, mode: Mode, duration_ms: Option<u64>) {
    let action = Action::SetMode {
        circuit: 0,
        mode,
        duration_ms,
        reason: "mode-1".into(),
    };
    let mut circuit = with_mode(shown(CLOSED, 1), mode, duration_ms);
    if mode == Mode::ForcedOpen {
        circuit.last_reason = Some("mode-1".into());
    }
    let now = history.now;
    history.op(action, OpResult::Ok(Answer::ModeSet(at(now, circuit))));
}

#[test]
fn clients_see_the_mode_and_the_circuit_goes_on_underneath() {
    let history = |state, failures| {
        let mut history = SequentialHistory::new();
        set_mode(&mut history, Mode::MetricsOnly, None);
        // The fifth failure opens the circuit, but all calls still pass.
        history.report("FFFFF", counted(state, 2, failures));
        let now = history.now;
        let open = ShownCircuit {
            failure_count: 5,
            totals: totals(0, 5),
            last_reason: None,
            ..opened(2)
        };
        history.read(at(now, with_mode(open, Mode::MetricsOnly, None)));
        history
    };
    history(CLOSED, 0).is_accepted();
    history(OPEN, 5).is_refuted();
    history(CLOSED, 5).is_refuted();
}

#[test]
fn a_mode_that_ends_early_or_never_began_is_refuted() {
    let history = |is_set: bool, after_us: Micros| {
        let mut history = SequentialHistory::new();
        let began = history.now;
        if is_set {
            set_mode(&mut history, Mode::ForcedOpen, Some(1000));
        }
        let mut evidence = history.sample.evidence();
        let revision = 100_000_000;
        let ended = v1::Event {
            revision,
            name: Some(crate::circuits::name(0)),
            cause: Cause::Expiry.into(),
            ..mode_changed(Mode::ForcedOpen, Mode::Normal, v1::State::Closed)
        };
        evidence.events.insert(revision, SeenEvent::new(ended, 0));
        let read = ShownCircuit {
            at: revision,
            revision,
            ..shown(CLOSED, 1)
        };
        history.read(read);
        history.during(began + 3000, began + after_us);
        evidence.ops = history.sample.evidence().ops;
        check(&evidence).count("G2")
    };
    assert_eq!(history(true, 1_000_000), 0);
    assert_eq!(history(true, 998_000), 1, "early");
    assert_eq!(history(false, 1_000_000), 1, "there was none");
}

#[test]
fn a_bulk_command_changes_the_circuits_that_match_and_no_others() {
    let history = |states: Vec<i32>, changed: bool| {
        let mut history = SequentialHistory::new();
        let now = history.now;
        let action = Action::Bulk {
            selection: Selection {
                states,
                ..Selection::default()
            },
            change: BulkChange::Open { expiry_ms: None },
            reason: "open-1".into(),
        };
        let answer = Answer::Bulk {
            at: now + 10,
            matched: u64::from(changed),
            changed: u64::from(changed),
            refused: 0,
        };
        history.op(action, OpResult::Ok(answer));
        if changed {
            history.sample.event(opened_by_hand("open-1", 0, 1000));
        }
        let circuit = if changed { opened(2) } else { shown(CLOSED, 1) };
        history.read(at(now, circuit));
        history
    };
    history(vec![CLOSED], true).is_accepted();
    history(vec![OPEN], false).is_accepted();
    history(vec![OPEN], true).is_refuted();
    history(vec![CLOSED], false).is_refuted();
}

#[test]
fn a_circuit_uses_the_profile_that_it_has_at_that_time() {
    let history = |failures: u32| {
        let mut history = SequentialHistory::new();
        let now = history.now;
        let profile = Profile {
            options: Options {
                max_attempts: Some(2),
                ..Options::default()
            },
            bindings: vec![Selection::default()],
            ..Profile::default()
        };
        let action = Action::PutProfile {
            name: "strict".into(),
            profile,
            if_revision: None,
            actor: "put-1".into(),
        };
        let answer = Answer::ProfilePut {
            changed: true,
            revision: 1,
            at: now + 10,
        };
        history.op(action, OpResult::Ok(answer));
        history.sample.event(v1::Event {
            r#type: EventType::ProfileChanged.into(),
            actor: Some("put-1".into()),
            ..v1::Event::default()
        });
        history.report(&"F".repeat(failures as usize), counted(OPEN, 2, failures));
        history
    };
    history(2).is_accepted();
    history(5).is_refuted();
}
