//! Checks that no opening ends early, and measures how late openings end.
//!
//! Two clocks show whether an opening ends early. By cluster time, the half-opening must not be
//! stamped before the end of the opening, and the opening must be as long as its policy says. The
//! second clock is the harness's own, which no node can influence: an opening cannot begin before
//! its operation was sent, so no subscriber may receive its end sooner than that moment plus the
//! length of the opening.

use std::collections::HashMap;

use brama_proto::v1::{Cause, Event, EventType, RuleKind};

use super::effects::named_item;
use super::policies::{Policies, PolicyPart};
use super::{Evidence, show};
use crate::circuits::CircuitIndex;
use crate::controls::BulkChange;
use crate::findings::Findings;
use crate::history::{Action, Item, Op};
use crate::ledger::SeenEvent;
use crate::nemesis::FaultRecord;
use crate::rules::{Length, Rules};
use crate::speed::Speed as _;
use crate::time::{Micros, of_timestamp, percentile, show_ms};

/// Cluster time may run faster than the harness's clock by this much: 0.1 % (in millionths).
const FASTER_PER_MILLION: u64 = 1000;
/// The cluster counts as healthy again this long after a fault ended.
const RECOVERY: Micros = 1_500_000;
/// An opening must have ended if it was due this long before the last event.
const OVERDUE: Micros = 10_000_000;

pub(super) fn check(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
    let causes = Causes::of(&evidence.ops);
    let policies = Policies::of(evidence);
    let last = evidence
        .events
        .values()
        .next_back()
        .and_then(|seen| seen.event.time.as_ref().map(of_timestamp))
        .unwrap_or(0);
    let mut ended = 0;
    let mut stamped = Vec::new();
    let mut healthy = Vec::new();
    for (index, events) in evidence.by_circuit() {
        let mut opening: Option<Opening<'_>> = None;
        for seen in events {
            let event = &*seen.event;
            match event.r#type() {
                EventType::CircuitOpened => {
                    check_length(&policies, index, event, &causes, &mut findings);
                    let length = length(event, event);
                    opening = Some(Opening { begun: seen, length });
                }
                EventType::ExpiryChanged => {
                    let Some(opening) = &mut opening else {
                        findings.broken("G4", format!("{} belongs to no opening", show(event)));
                        continue;
                    };
                    match causes.item(event) {
                        Some(item) => opening.extend(event, item, &mut findings),
                        None => opening.change(event, &policies, index, &mut findings),
                    }
                }
                EventType::CircuitHalfOpened => {
                    let Some(Opening { begun, length }) = opening.take() else {
                        findings.broken("G4", format!("{} ends no opening", show(event)));
                        continue;
                    };
                    ended += 1;
                    stamped.push(check_not_early(begun, seen, length, &causes, &mut findings));
                    if let Some(late) = late_at_most(begun, seen, length, &causes)
                        && is_healthy(&evidence.faults, begun.arrived, seen.arrived)
                    {
                        healthy.push(late);
                    }
                }
                _ if event.previous_state != event.new_state => opening = None,
                _ => {}
            }
        }
        if let Some(Opening { begun, length }) = opening {
            let until = begun.event.time.as_ref().map_or(last, of_timestamp) + length;
            findings.require(until + OVERDUE >= last, "G5", || {
                format!("{} is overdue by {}", show(&begun.event), show_ms(last - until))
            });
        }
    }
    findings.checked("G4", format!("{ended} openings ended, none early"));
    if ended == 0 {
        findings.missed("no opening ended by its expiry");
    }
    figure(&mut findings, "delay by cluster time", stamped);
    figure(
        &mut findings,
        "delay at the first subscriber (upper bound, healthy cluster)",
        healthy,
    );
    findings
}

/// An opening that has not ended.
struct Opening<'a> {
    begun: &'a SeenEvent,
    length: Micros,
}

impl Opening<'_> {
    /// Applies a longer `retry_after`. The opening ends no later than the item asked.
    fn extend(&mut self, event: &Event, item: &Item, findings: &mut Findings) {
        let is = length(&self.begun.event, event);
        let asked = item.details.retry_after_ms.unwrap_or(0) * 1000;
        findings.require(is > self.length && length(event, event) <= asked, "G4", || {
            format!(
                "{} extends the opening to {is} us, its item asked for {asked} us",
                show(event)
            )
        });
        self.length = is;
    }

    /// Applies a changed policy: the opening lasts as long as the new policy says, counted from its
    /// beginning, but does not end before the change.
    fn change(&mut self, event: &Event, policies: &Policies, circuit: CircuitIndex, findings: &mut Findings) {
        let is = length(&self.begun.event, event);
        match policies.at(circuit, event.revision, PolicyPart::Openings) {
            Some(rules) => {
                let lasts = rules
                    .iter()
                    .filter_map(|rules| rules.opening(event.openings_in_a_row));
                let expected: Vec<Length> = lasts.collect();
                findings.require(expected.iter().any(|length| length.contains(is)), "G4", || {
                    format!(
                        "{} sets the length of the opening to {is} us, expected one of {expected:?}",
                        show(event)
                    )
                });
            }
            None => findings.inconclusive(format!(
                "cannot determine how long the opening lasts after {}",
                show(event)
            )),
        }
        self.length = is.max(micros(&event.time).saturating_sub(micros(&self.begun.event.time)));
    }
}

/// Checks that the opening is as long as the policy, the manual operation or the dependency says.
fn check_length(
    policies: &Policies,
    circuit: CircuitIndex,
    event: &Event,
    causes: &Causes<'_>,
    findings: &mut Findings,
) {
    let own = causes.of_event(event).and_then(|op| match &op.action {
        Action::Open { expiry_ms, .. }
        | Action::Bulk {
            change: BulkChange::Open { expiry_ms },
            ..
        } => *expiry_ms,
        _ => None,
    });
    let expected: Vec<Length> = match (own, policies.at(circuit, event.revision, PolicyPart::Openings)) {
        (Some(ms), _) => vec![Length::exactly(ms)],
        (None, Some(rules)) => rules
            .iter()
            .flat_map(|rules| lengths(rules, event, causes))
            .collect(),
        (None, None) => {
            return findings.inconclusive(format!(
                "cannot determine how long the opening lasts: {}",
                show(event)
            ));
        }
    };
    let is = length(event, event);
    findings.require(expected.iter().any(|length| length.contains(is)), "G4", || {
        format!("{} lasts {is} us, expected one of {expected:?}", show(event))
    });
}

/// How long an opening by these rules can last. If the dependency said when to try again, that time
/// replaces the expiry, unless another rule or probe opened the circuit.
fn lengths(rules: &Rules, event: &Event, causes: &Causes<'_>) -> Vec<Length> {
    let asked = causes
        .item(event)
        .and_then(|item| item.details.retry_after_ms)
        .filter(|_| rules.honor_retry_after)
        .map(|ms| Length::exactly(ms.min(rules.longest_ms())));
    let by_policy = rules.opening(event.openings_in_a_row);
    let decided = event.rule.as_ref().map(|rule| rule.kind());
    let by_policy = by_policy.filter(|_| decided != Some(RuleKind::RetryAfter));
    by_policy.into_iter().chain(asked).collect()
}

/// Returns the delay by cluster time.
fn check_not_early(
    opened: &SeenEvent,
    half: &SeenEvent,
    length: Micros,
    causes: &Causes<'_>,
    findings: &mut Findings,
) -> Micros {
    let end = opened.event.time.as_ref().map_or(0, of_timestamp) + length;
    let at = half.event.time.as_ref().map_or(0, of_timestamp);
    findings.require(at >= end, "G4", || {
        format!("{} is {} us early by cluster time", show(&half.event), end - at)
    });
    if let Some(op) = causes.of_event(&opened.event) {
        let earliest = op.started + length - length * FASTER_PER_MILLION / 1_000_000;
        findings.require(half.arrived >= earliest, "G4", || {
            format!(
                "{} arrived {} us before the opening could end: operation {} was sent at {}, and the opening lasts {length} us",
                show(&half.event),
                earliest - half.arrived,
                op.id,
                op.started
            )
        });
    }
    at.saturating_sub(end)
}

/// The upper bound of the delay. It is counted from when the operation was sent, which is before
/// the opening began, so it includes the duration of the request. Operations with several attempts
/// are left out because their bound is too loose. Counting from the arrival of the opening event
/// would hide delays.
fn late_at_most(opened: &SeenEvent, half: &SeenEvent, length: Micros, causes: &Causes<'_>) -> Option<Micros> {
    let op = causes.of_event(&opened.event).filter(|op| op.attempts == 1)?;
    half.arrived.checked_sub(op.started + length)
}

/// How long an opening lasts by the expiry in the event `says`.
fn length(opened: &Event, says: &Event) -> Micros {
    micros(&says.expires_at).saturating_sub(micros(&opened.time))
}

fn micros(at: &Option<prost_types::Timestamp>) -> Micros {
    at.as_ref().map_or(0, of_timestamp)
}

fn is_healthy(faults: &[FaultRecord], from: Micros, until: Micros) -> bool {
    faults
        .iter()
        .all(|fault| fault.until + RECOVERY < from || fault.from > until)
}

fn figure(findings: &mut Findings, name: &str, mut late: Vec<Micros>) {
    late.sort_unstable();
    let text = format!(
        "p50 {}, p99 {}, max {} ({} openings)",
        show_ms(percentile(&late, 50)),
        show_ms(percentile(&late, 99)),
        show_ms(percentile(&late, 100)),
        late.len()
    );
    findings.figure(name, text);
}

/// The operations that events name.
struct Causes<'a> {
    batches: HashMap<&'a str, &'a Op>,
    reasons: HashMap<&'a str, &'a Op>,
}

impl<'a> Causes<'a> {
    fn of(ops: &'a [Op]) -> Self {
        let mut causes = Self {
            batches: HashMap::new(),
            reasons: HashMap::new(),
        };
        for op in ops {
            match &op.action {
                Action::Open { reason, .. } | Action::Bulk { reason, .. } => {
                    causes.reasons.insert(reason, op);
                }
                action => {
                    if let Some((batch, _)) = action.batch() {
                        causes.batches.insert(batch, op);
                    }
                }
            }
        }
        causes
    }

    /// The item whose outcomes caused the event.
    fn item(&self, event: &Event) -> Option<&'a Item> {
        let (batch, item) = named_item(event)?;
        let (_, items) = self.batches.get(batch)?.action.batch()?;
        items.get(item.parse::<usize>().ok()?)
    }

    fn of_event(&self, event: &Event) -> Option<&'a Op> {
        if event.cause() == Cause::Manual {
            self.reasons.get(event.reason.as_deref()?).copied()
        } else {
            self.batches.get(named_item(event)?.0).copied()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use brama_proto::v1::State;

    use crate::check::samples::{Sample, at, half_opened, opened_by_hand};

    /// An operation that was sent at 10 ms opens the circuit for 1,000 ms. The half-opening has the
    /// given stamp and arrival.
    fn sample(stamped_ms: i64, arrived: Micros) -> Findings {
        let mut sample = Sample::new(1);
        sample.register(0);
        sample.open("open-1", Some(2));
        sample.last_op().started = 10_000;
        sample.event_at(12_000, opened_by_hand("open-1", 0, 1000));
        sample.event_at(arrived, half_opened(stamped_ms));
        check(&sample.evidence())
    }

    #[test]
    fn punctual_openings_are_accepted() {
        assert_eq!(sample(1000, 1_010_000).count("G4"), 0);
        assert_eq!(sample(1003, 1_013_000).count("G4"), 0);
    }

    #[test]
    fn a_late_opening_event_does_not_hide_a_late_end() {
        let mut sample = Sample::new(1);
        sample.register(0);
        sample.open("open-1", Some(2));
        sample.last_op().started = 10_000;
        sample.event_at(700_000, opened_by_hand("open-1", 0, 1000));
        sample.event_at(1_310_000, half_opened(1000));
        let text = check(&sample.evidence()).to_string();
        assert!(text.contains("healthy cluster)  p50 300 ms"), "{text}");
    }

    #[test]
    fn early_by_cluster_time_is_found() {
        assert_eq!(sample(999, 1_013_000).count("G4"), 1);
    }

    #[test]
    fn early_by_the_harness_clock_is_found_beyond_the_tolerance() {
        assert_eq!(sample(1000, 1_009_000).count("G4"), 0);
        assert_eq!(sample(1000, 1_008_999).count("G4"), 1);
    }

    #[test]
    fn an_opening_of_another_length_than_the_policy_says_is_found() {
        let mut sample = Sample::new(1);
        sample.register(0);
        sample.open("open-1", Some(2));
        sample.event(opened_by_hand("open-1", 0, 999));
        assert_eq!(check(&sample.evidence()).count("G4"), 1);
    }

    /// A policy opens the circuit for 1,000 ms and is changed to `policy_ms` after 100 ms.
    fn changed(policy_ms: u64, says_ms: i64, half_ms: i64) -> Findings {
        let mut sample = Sample::new(1);
        sample.register(0);
        sample.open("open-1", Some(2));
        sample.event(opened_by_hand("open-1", 0, 1000));
        sample.configure(policy_ms, 4);
        let at_100 = |kind: EventType| Event {
            r#type: kind.into(),
            cause: Cause::Request.into(),
            previous_state: State::Open.into(),
            generation: 2,
            openings_in_a_row: 1,
            new_state: State::Open.into(),
            ..at(100)
        };
        sample.event(at_100(EventType::Configured));
        sample.event(Event {
            expires_at: at(says_ms).time,
            ..at_100(EventType::ExpiryChanged)
        });
        sample.event_at(10_000_000, half_opened(half_ms));
        check(&sample.evidence())
    }

    #[test]
    fn an_opening_ends_when_its_new_policy_says() {
        assert_eq!(changed(500, 500, 500).count("G4"), 0);
        assert_eq!(changed(5000, 5000, 5000).count("G4"), 0);
        assert_eq!(changed(50, 50, 100).count("G4"), 0, "already past the new end");
        assert_eq!(changed(500, 600, 600).count("G4"), 1, "longer than the policy");
        assert_eq!(changed(5000, 5000, 1000).count("G4"), 1, "early");
        assert_eq!(changed(500, 500, 499).count("G4"), 1, "early");
    }

    /// The policy opens the circuit for 1,000 ms, and up to half longer.
    #[test]
    fn jitter_only_lengthens_an_opening() {
        let lasts = |ms| {
            let mut sample = Sample::new(1);
            sample.register(0);
            if let Action::Register { policy, .. } = &mut sample.last_op().action {
                policy.jitter = Some(500);
            }
            sample.open("open-1", Some(2));
            sample.event(opened_by_hand("open-1", 0, ms));
            check(&sample.evidence()).count("G4")
        };
        assert_eq!([999, 1000, 1499, 1501].map(lasts), [1, 0, 0, 1]);
    }

    #[test]
    fn an_opening_that_never_ends_is_found() {
        let mut sample = Sample::new(1);
        sample.register(0);
        sample.open("open-1", Some(2));
        sample.event(opened_by_hand("open-1", 0, 1000));
        sample.event(crate::check::samples::outcome(EventType::Success, 1, "x"));
        let mut evidence = sample.evidence();
        assert_eq!(check(&evidence).count("G5"), 0, "not due yet");
        if let Some(mut last) = evidence.events.last_entry() {
            std::sync::Arc::make_mut(&mut last.get_mut().event).time =
                Some(crate::check::samples::timestamp(12_000));
        }
        assert_eq!(check(&evidence).count("G5"), 1);
    }
}
