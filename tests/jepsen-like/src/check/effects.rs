//! Checks that each acknowledged operation took effect once, and that each effect has an operation.
//!
//! Each event is matched to its operation, not only counted: an outcome event names its batch and
//! item, a manual operation its reason, a permit its id, a registration its label. So a batch that
//! counts twice cannot hide one that was lost.

use std::collections::{HashMap, HashSet};

use brama_proto::v1::{Cause, Event, EventType, RuleKind};

use super::lifetimes::Lifetimes;
use super::{Evidence, policies, show};
use crate::circuits::{CircuitIndex, is_decided};
use crate::controls::Mode;
use crate::findings::Findings;
use crate::history::{Action, Answer, Item, Op, OpResult};
use crate::workload::{BATCH_KEY, ITEM_KEY};

mod batches;
mod registrations;
mod sessions;

/// The operations of the clients, by the names that events repeat.
struct Requests<'a> {
    batches: HashMap<&'a str, (&'a Op, &'a [Item])>,
    /// By reason.
    manual: HashMap<&'a str, (&'a Op, EventType, CircuitIndex)>,
    permits: HashMap<&'a str, (&'a Op, CircuitIndex)>,
    /// The reasons of bulk commands: see `bulk`.
    bulk: HashSet<&'a str>,
    registrations: HashMap<&'a str, &'a Op>,
}

pub(super) fn check(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
    let requests = Requests::of(&evidence.ops);
    let lifetimes = Lifetimes::of(evidence);
    let mut counted = batches::CountsByItem::new();
    let mut manual: HashMap<&str, Vec<u64>> = HashMap::new();
    let mut granted: HashMap<(String, u64), CircuitIndex> = HashMap::new();

    for seen in evidence.events.values() {
        let event = &*seen.event;
        let Some(circuit) = evidence.circuit_of(event) else {
            // Changes of the global configuration (see `policies`), of profiles (see `profiles`)
            // and of the feature level name no circuit.
            let of_all = [
                EventType::Configured,
                EventType::ProfileChanged,
                EventType::ClusterUpgraded,
                EventType::ClusterChanged,
                EventType::TokenCreated,
                EventType::TokenRevoked,
            ];
            let is_global = of_all.contains(&event.r#type()) && event.name.is_none();
            findings.require(is_global || is_decided(event), "G9", || {
                format!("{} names a circuit that is not part of the run", show(event))
            });
            continue;
        };
        let has_rules = || evidence.circuits.has_rules(circuit);
        match super::checked_type(event) {
            EventType::Success | EventType::Failure | EventType::CallsReported => {
                let Some((batch, item)) = named_item(event) else {
                    findings.broken("G9", format!("{} has no batch in its metadata", show(event)));
                    continue;
                };
                let known = requests
                    .item(batch, item)
                    .is_some_and(|item| item.circuit == circuit);
                findings.require(known, "G9", || {
                    format!(
                        "{}: no client reported batch {batch} item {item} for this circuit",
                        show(event)
                    )
                });
                batches::count(&mut counted, batch, item, event);
            }
            EventType::ConnectionUnregistered => {
                requests.check_manual_event(event, circuit, &mut manual, &mut findings);
            }
            EventType::CircuitOpened
            | EventType::CircuitClosed
            | EventType::CircuitReset
            | EventType::ModeChanged => {
                if event.cause() == Cause::Manual {
                    requests.check_manual_event(event, circuit, &mut manual, &mut findings);
                } else if event.cause() != Cause::Expiry && !(has_rules() && is_after_wait(event)) {
                    let known = named_item(event).is_some_and(|(batch, item)| {
                        requests
                            .item(batch, item)
                            .is_some_and(|item| item.circuit == circuit)
                    });
                    findings.require(known, "G9", || format!("{}: no report caused it", show(event)));
                }
            }
            EventType::ProbeGranted => {
                let permit = hex::encode(&event.permit_id);
                let known = requests
                    .permits
                    .get(permit.as_str())
                    .is_some_and(|(_, of)| *of == circuit);
                findings.require(known, "G9", || {
                    format!("{}: no client requested permit {permit}", show(event))
                });
                granted.insert((permit, event.generation), circuit);
            }
            // These follow from earlier events: see `timing`, `permits` and `linear`.
            EventType::CircuitHalfOpened | EventType::ProbeExpired | EventType::ExpiryChanged => {}
            EventType::ReporterSuspect => findings.require(has_rules(), "G9", || {
                format!("{}: the circuit has no `min_reporters`", show(event))
            }),
            // See `registrations` and `policies`.
            EventType::Registration | EventType::Configured => {}
            // This includes the transitions under a mode: `underneath` has replaced their types, if
            // the circuit has one.
            _ => findings.broken("G9", format!("{}: no client can cause it", show(event))),
        }
    }

    batches::check(evidence, &requests, &counted, &lifetimes, &mut findings);
    check_manual(evidence, &requests, &manual, &mut findings);
    check_permits(&evidence.ops, &granted, &mut findings);
    registrations::check(evidence, &requests, &lifetimes, &mut findings);
    sessions::check(&evidence.ops, &mut findings);
    findings.merge(policies::check(evidence));
    findings
}

fn check_manual(
    evidence: &Evidence,
    requests: &Requests<'_>,
    manual: &HashMap<&str, Vec<u64>>,
    findings: &mut Findings,
) {
    let none = Vec::new();
    for (reason, (op, kind, _)) in &requests.manual {
        let revisions = manual.get(reason).unwrap_or(&none);
        let what = || {
            format!(
                "{kind:?} {reason} ({:?}) took effect at {revisions:?}",
                op.outcome
            )
        };
        match &op.outcome {
            OpResult::Ok(Answer::Changed { revision, .. }) => {
                findings.require(revisions == &[evidence.before_update(*revision)], "G8", what);
            }
            OpResult::Ok(Answer::ModeSet(circuit)) => {
                // A circuit without a mode stays as it is.
                let stays = matches!(
                    op.action,
                    Action::SetMode {
                        mode: Mode::Normal,
                        ..
                    }
                );
                let matches =
                    revisions == &[evidence.before_update(circuit.revision)] || stays && revisions.is_empty();
                findings.require(matches, "G8", what);
            }
            OpResult::Ok(Answer::Unregistered { existed, at }) => {
                let matches = match (revisions.as_slice(), existed) {
                    ([revision], true) => op.floor < *revision && revision <= at,
                    ([], false) => true,
                    _ => false,
                };
                findings.require(matches, "G8", what);
            }
            OpResult::Refused(_) => findings.require(revisions.is_empty(), "G9", what),
            OpResult::Ok(_) | OpResult::Unknown(_) => findings.require(revisions.len() <= 1, "G9", what),
        }
    }
    findings.checked(
        "G9",
        format!("{} manual operations, each at most once", requests.manual.len()),
    );
}

fn check_permits(ops: &[Op], granted: &HashMap<(String, u64), CircuitIndex>, findings: &mut Findings) {
    for op in ops {
        if let (
            Action::Acquire {
                circuit,
                permit: requested,
            },
            OpResult::Ok(Answer::Admission {
                admitted,
                generation,
                permit: Some(permit),
                ..
            }),
        ) = (&op.action, &op.outcome)
        {
            let known = granted.get(&(permit.clone(), *generation)) == Some(circuit);
            findings.require(known && permit == requested && *admitted, "G6", || {
                format!(
                    "operation {} requested permit {requested} and received {permit} in generation {generation}, but no event grants it",
                    op.id
                )
            });
        }
    }
}

impl<'a> Requests<'a> {
    fn of(ops: &'a [Op]) -> Self {
        let mut requests = Self {
            batches: HashMap::new(),
            manual: HashMap::new(),
            permits: HashMap::new(),
            bulk: HashSet::new(),
            registrations: HashMap::new(),
        };
        for op in ops {
            let mut act = |reason: &'a str, kind, circuit| {
                requests.manual.insert(reason, (op, kind, circuit));
            };
            match &op.action {
                Action::Report { .. } | Action::Single { .. } => {
                    if let Some((batch, items)) = op.action.batch() {
                        requests.batches.insert(batch, (op, items));
                    }
                }
                Action::Open { circuit, reason, .. } => act(reason, EventType::CircuitOpened, *circuit),
                Action::Close { circuit, reason } => act(reason, EventType::CircuitClosed, *circuit),
                Action::Reset { circuit, reason } => act(reason, EventType::CircuitReset, *circuit),
                Action::SetMode { circuit, reason, .. } => act(reason, EventType::ModeChanged, *circuit),
                Action::Bulk { reason, .. } => {
                    requests.bulk.insert(reason);
                }
                Action::Unregister { circuit, reason } => {
                    act(reason, EventType::ConnectionUnregistered, *circuit);
                }
                Action::Acquire { circuit, permit } => {
                    requests.permits.insert(permit, (op, *circuit));
                }
                Action::Register { label, .. } => {
                    requests.registrations.insert(label, op);
                }
                Action::Configure { .. }
                | Action::PutProfile { .. }
                | Action::RemoveProfile { .. }
                | Action::Profiles
                | Action::Status { .. }
                | Action::Available { .. }
                | Action::List { .. } => {}
            }
        }
        requests
    }

    fn item(&self, batch: &str, item: &str) -> Option<&'a Item> {
        let (_, items) = self.batches.get(batch)?;
        items.get(item.parse::<usize>().ok()?)
    }

    /// Checks that a client requested the manual operation of this event, and notes its revision.
    fn check_manual_event<'e>(
        &self,
        event: &'e Event,
        circuit: CircuitIndex,
        manual: &mut HashMap<&'e str, Vec<u64>>,
        findings: &mut Findings,
    ) {
        let reason = event.reason.as_deref().unwrap_or_default();
        if self.bulk.contains(reason) {
            return;
        }
        let known = self
            .manual
            .get(reason)
            .is_some_and(|(_, kind, of)| *kind == event.r#type() && *of == circuit);
        findings.require(known, "G9", || {
            format!("{}: no client requested it (reason {reason:?})", show(event))
        });
        manual.entry(reason).or_default().push(event.revision);
    }
}

/// Whether a rate has opened a circuit without a report, at the end of the wait for reporters.
fn is_after_wait(event: &Event) -> bool {
    let rule = event.rule.as_ref().map(|rule| rule.kind());
    event.r#type() == EventType::CircuitOpened
        && matches!(rule, Some(RuleKind::FailureRate | RuleKind::SlowCallRate))
        && named_item(event).is_none()
}

/// The batch and the item in the metadata of an event.
pub(super) fn named_item(event: &Event) -> Option<(&str, &str)> {
    Some((event.metadata.get(BATCH_KEY)?, event.metadata.get(ITEM_KEY)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::outcomes::summary;
    use crate::check::samples::{APPLIED, Sample, at, opened_by_hand, outcome};
    use crate::findings::Verdict;
    use crate::history::ItemAnswer;

    fn sample() -> Sample {
        let mut sample = Sample::new(1);
        sample.register(0);
        sample
    }

    #[test]
    fn an_acknowledged_batch_that_counts_once_is_accepted() {
        let mut sample = sample();
        let batch = sample.report("FFS", Some(3));
        sample.event(Event {
            summary: Some(summary("FFS")),
            ..outcome(EventType::Failure, 2, &batch)
        });
        sample.event(outcome(EventType::Success, 1, &batch));
        assert_eq!(check(&sample.evidence()).verdict(), Verdict::Holds);
    }

    #[test]
    fn a_batch_that_counts_twice_is_found() {
        let mut sample = sample();
        let batch = sample.report("FF", Some(3));
        sample.event(outcome(EventType::Failure, 2, &batch));
        sample.event(outcome(EventType::Failure, 2, &batch));
        assert_eq!(check(&sample.evidence()).count("G3"), 1);
    }

    #[test]
    fn an_unknown_batch_may_count_once_but_not_twice() {
        let mut sample = sample();
        let batch = sample.report("FF", None);
        assert_eq!(check(&sample.evidence()).verdict(), Verdict::Holds);
        sample.event(outcome(EventType::Failure, 2, &batch));
        assert_eq!(check(&sample.evidence()).verdict(), Verdict::Holds);
        sample.event(outcome(EventType::Failure, 2, &batch));
        assert_eq!(check(&sample.evidence()).count("G3"), 1);
    }

    #[test]
    fn a_lost_batch_and_a_wrong_count_are_found() {
        let mut sample = sample();
        sample.report("F", Some(9));
        assert_eq!(check(&sample.evidence()).count("G3"), 1);
        let batch = sample.report("SS", Some(9));
        sample.event(outcome(EventType::Success, 1, &batch));
        assert_eq!(check(&sample.evidence()).count("G3"), 2);
    }

    #[test]
    fn counts_of_refused_and_unknown_batches_are_found() {
        let mut sample = sample();
        let batch = sample.report("F", None);
        sample.last_op().outcome = OpResult::Refused("NO_LEADER".into());
        sample.event(outcome(EventType::Failure, 1, &batch));
        sample.event(outcome(EventType::Failure, 1, "7-7-7"));
        assert_eq!(check(&sample.evidence()).count("G9"), 2);
    }

    #[test]
    fn the_event_of_an_item_says_everything_that_it_reported() {
        let found = |change: fn(&mut Event)| {
            let mut sample = sample();
            let batch = sample.report("FLF", Some(2));
            if let Action::Report { items, .. } = &mut sample.last_op().action {
                items[0].details.classes = [0, 0, 2];
            }
            let mut event = Event {
                summary: Some(summary("FLF")),
                classes: [("timeout".to_owned(), 2)].into(),
                ..outcome(EventType::Failure, 2, &batch)
            };
            change(&mut event);
            sample.event(event);
            check(&sample.evidence()).count("G9")
        };
        assert_eq!(found(|_| {}), 0);
        assert_eq!(found(|event| event.classes.clear()), 1, "the classes are lost");
        assert_eq!(found(|event| event.late = true), 1, "the outcomes counted");
        assert_eq!(found(|event| event.summary = None), 1, "the slow call is lost");
        let ignored = found(|event| {
            event.r#type = EventType::CallsReported.into();
            event.count = 0;
        });
        assert_eq!(ignored, 0, "a policy can ignore the class");
    }

    #[test]
    fn an_acknowledged_manual_operation_takes_effect_once() {
        let mut sample = sample();
        sample.open("open-1", Some(2));
        assert_eq!(check(&sample.evidence()).count("G8"), 1, "lost");
        sample.event(opened_by_hand("open-1", 0, 1000));
        assert_eq!(check(&sample.evidence()).verdict(), Verdict::Holds);
        sample.event(opened_by_hand("open-1", 0, 1000));
        assert_eq!(check(&sample.evidence()).count("G8"), 1, "twice");
        sample.event(opened_by_hand("open-2", 0, 1000));
        assert_eq!(check(&sample.evidence()).count("G9"), 1, "no operation");
    }

    #[test]
    fn a_forgotten_session_and_a_wrongly_stale_batch_are_found() {
        let mut sample = sample();
        let batch = sample.report("S", Some(2));
        sample.event(outcome(EventType::Success, 1, &batch));
        sample.report("S", None);
        sample.last_op().outcome = OpResult::Refused("SESSION_EXPIRED".into());
        assert_eq!(check(&sample.evidence()).count("G8"), 1);
        sample.report("S", None);
        sample.last_op().outcome = OpResult::Refused("STALE_SEQUENCE".into());
        assert_eq!(check(&sample.evidence()).count("G3"), 1);
    }

    #[test]
    fn a_repeated_batch_with_a_different_answer_is_found() {
        let sample = |failure_count| {
            let mut sample = sample();
            let batch = sample.report("F", Some(2));
            sample.event(outcome(EventType::Failure, 1, &batch));
            let again = Answer::Reported {
                revision: 2,
                items: vec![ItemAnswer {
                    failure_count,
                    ..APPLIED
                }],
            };
            sample.last_op().again = vec![OpResult::Ok(again)];
            check(&sample.evidence())
        };
        assert_eq!(sample(0).verdict(), Verdict::Holds);
        assert_eq!(sample(2).count("G3"), 1);
    }

    #[test]
    fn an_event_within_a_batch_is_found() {
        let sample = |between| {
            let mut sample = sample();
            let batch = sample.report("FS", Some(9));
            sample.open("open-1", None);
            sample.event(Event {
                summary: Some(summary("FS")),
                ..outcome(EventType::Failure, 1, &batch)
            });
            if between {
                sample.event(opened_by_hand("open-1", 0, 1000));
            }
            sample.event(outcome(EventType::Success, 1, &batch));
            check(&sample.evidence())
        };
        assert_eq!(sample(false).verdict(), Verdict::Holds);
        assert_eq!(sample(true).count("G3"), 1);
    }

    fn gone(reason: &str) -> Event {
        Event {
            r#type: EventType::ConnectionUnregistered.into(),
            cause: Cause::Manual.into(),
            reason: Some(reason.into()),
            ..at(0)
        }
    }

    fn unregister(sample: &mut Sample, reason: &str, outcome: OpResult) {
        let action = Action::Unregister {
            circuit: 0,
            reason: reason.into(),
        };
        sample.op(action, outcome);
    }

    #[test]
    fn each_unregistration_has_its_event_and_its_operation() {
        let mut sample = sample();
        let answer = Answer::Unregistered { existed: true, at: 2 };
        unregister(&mut sample, "gone-1", OpResult::Ok(answer));
        assert_eq!(check(&sample.evidence()).count("G8"), 1, "lost");
        sample.event(gone("gone-1"));
        assert_eq!(check(&sample.evidence()).verdict(), Verdict::Holds);
        sample.event(gone("gone-2"));
        assert_eq!(check(&sample.evidence()).count("G9"), 1, "no operation");
    }

    #[test]
    fn a_report_to_an_unregistered_circuit_does_not_count() {
        let sample = |result, counts| {
            let mut sample = sample();
            unregister(&mut sample, "gone-1", OpResult::Unknown("lost".into()));
            sample.event(gone("gone-1"));
            let batch = sample.report("F", Some(2));
            sample.last_op().outcome = OpResult::Ok(Answer::Reported {
                revision: 2,
                items: vec![ItemAnswer { result, ..APPLIED }],
            });
            if counts {
                sample.event(outcome(EventType::Failure, 1, &batch));
            }
            check(&sample.evidence())
        };
        assert_eq!(sample(3, false).verdict(), Verdict::Holds);
        assert!(sample(1, false).count("G8") > 0, "not registered");
        assert!(sample(1, true).count("G3") > 0, "not registered");
    }

    fn labelled(sample: &mut Sample, label: &str, update: bool, outcome: OpResult) {
        let action = Action::Register {
            circuit: 0,
            label: label.into(),
            policy: crate::rules::Options::default(),
            update,
        };
        sample.op(action, outcome);
    }

    fn registered(created: bool, revision: u64) -> OpResult {
        OpResult::Ok(Answer::Registered {
            created,
            revision,
            circuit: crate::check::samples::shown(1, 1),
        })
    }

    fn registration(kind: EventType, label: &str) -> Event {
        Event {
            r#type: kind.into(),
            cause: Cause::Request.into(),
            metadata: [(crate::workload::LABEL_KEY.to_owned(), label.to_owned())].into(),
            ..at(0)
        }
    }

    #[test]
    fn a_registration_has_its_event_once() {
        let mut sample = Sample::new(1);
        labelled(&mut sample, "a", false, registered(true, 1));
        assert_eq!(check(&sample.evidence()).count("G8"), 1, "lost");
        sample.event(registration(EventType::Registration, "a"));
        assert_eq!(check(&sample.evidence()).verdict(), Verdict::Holds);
        labelled(&mut sample, "b", true, registered(false, 2));
        assert_eq!(check(&sample.evidence()).count("G8"), 1, "lost");
        sample.event(registration(EventType::Configured, "b"));
        assert_eq!(check(&sample.evidence()).verdict(), Verdict::Holds);
        sample.event(registration(EventType::Registration, "c"));
        assert_eq!(check(&sample.evidence()).count("G9"), 1, "no operation");
    }

    fn configure(sample: &mut Sample, changed: bool, at: u64) {
        let action = Action::Configure {
            circuit: Some(0),
            set: crate::rules::Options::default(),
            clear: Vec::new(),
        };
        let rules = crate::rules::Rules::of(&Default::default(), &Default::default());
        let answer = Answer::Configured { changed, rules, at };
        sample.op(action, OpResult::Ok(answer));
    }

    #[test]
    fn a_configuration_that_changed_something_has_an_event() {
        let mut sample = sample();
        configure(&mut sample, true, 2);
        assert_eq!(check(&sample.evidence()).count("G8"), 1, "lost");
        let configured = || Event {
            r#type: EventType::Configured.into(),
            cause: Cause::Request.into(),
            ..at(0)
        };
        sample.event(configured());
        assert_eq!(check(&sample.evidence()).verdict(), Verdict::Holds);
        configure(&mut sample, false, 2);
        assert_eq!(check(&sample.evidence()).verdict(), Verdict::Holds);
        sample.event(configured());
        assert_eq!(check(&sample.evidence()).count("G9"), 1, "no operation");
    }
}
