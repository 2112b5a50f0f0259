//! Checks that a circuit never has more valid permits than its policy allows, in the whole cluster.

use std::collections::HashMap;

use brama_proto::v1::EventType;

use super::effects::named_item;
use super::policies::{Policies, PolicyPart};
use super::{Evidence, show};
use crate::findings::Findings;
use crate::ledger::SeenEvent;
use crate::rules::Rules;
use crate::speed::Speed as _;
use crate::time::{Micros, of_timestamp};

pub(super) fn check(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
    let reported = reported_permits(evidence);
    let policies = Policies::of(evidence);
    let (mut granted, mut expired, mut most) = (0, 0, 0);
    for (index, events) in evidence.by_circuit() {
        // By permit: when it expires.
        let mut live: HashMap<&[u8], Micros> = HashMap::new();
        for seen in events {
            let event = &*seen.event;
            match event.r#type() {
                EventType::ProbeGranted => {
                    granted += 1;
                    let until = event.expires_at.as_ref().map_or(0, of_timestamp);
                    let Some(rules) = policies.at(index, event.revision, PolicyPart::Permits) else {
                        findings.inconclusive(format!(
                            "cannot determine how many permits are allowed at {}",
                            show(event)
                        ));
                        continue;
                    };
                    check_length(&rules, seen, until, &mut findings);
                    let again = live.insert(&event.permit_id, until).is_some();
                    findings.require(!again, "G6", || {
                        format!("{}: this permit is already valid", show(event))
                    });
                    most = most.max(live.len());
                    let allowed = rules.iter().map(|rules| rules.probes).max().unwrap_or(0);
                    findings.require(live.len() <= allowed as usize, "G6", || {
                        format!(
                            "{}: {} permits are valid, {allowed} are allowed",
                            show(event),
                            live.len()
                        )
                    });
                }
                EventType::ProbeExpired => {
                    expired += 1;
                    let at = event.time.as_ref().map_or(0, of_timestamp);
                    let until = live.remove(event.permit_id.as_slice());
                    findings.require(until.is_some_and(|until| until <= at), "G6", || {
                        format!(
                            "{}: it expired at {at}, but was valid until {until:?}",
                            show(event)
                        )
                    });
                }
                EventType::Success | EventType::Failure | EventType::CallsReported => {
                    if let Some(permit) = named_item(event).and_then(|named| reported.get(&named)) {
                        live.remove(permit.as_slice());
                    }
                }
                _ if event.previous_state != event.new_state => live.clear(),
                _ => {}
            }
        }
    }
    findings.checked(
        "G6",
        format!("{granted} permits granted, {expired} expired, at most {most} valid at once in one circuit"),
    );
    if evidence.kinds.contains(&"acquire") && (granted == 0 || expired == 0) {
        findings.missed(format!(
            "only {granted} permits were granted and {expired} expired: too few to check them"
        ));
    }
    findings
}

fn check_length(rules: &[Rules], seen: &SeenEvent, until: Micros, findings: &mut Findings) {
    let event = &*seen.event;
    let at = event.time.as_ref().map_or(0, of_timestamp);
    let known = rules
        .iter()
        .any(|rules| until == at + rules.probe_timeout_ms * 1000);
    findings.require(known, "G6", || {
        format!(
            "{}: it is valid for {} us, which no possible policy allows",
            show(event),
            until.saturating_sub(at)
        )
    });
}

/// The permit that each item reported, by batch and item.
fn reported_permits(evidence: &Evidence) -> HashMap<(&str, &str), Vec<u8>> {
    // Positions as written in the metadata. Batches of the workload have fewer items.
    const POSITIONS: [&str; 10] = ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9"];
    let mut permits = HashMap::new();
    for op in evidence.ops.iter() {
        let Some((batch, items)) = op.action.batch() else {
            continue;
        };
        for (item, position) in items.iter().zip(POSITIONS) {
            if let Some(permit) = item.permit.as_ref().and_then(|permit| hex::decode(permit).ok()) {
                permits.insert((batch, position), permit);
            }
        }
    }
    permits
}

#[cfg(test)]
mod tests {
    use brama_proto::v1::{Cause, Event, State};

    use super::*;
    use crate::check::samples::{Sample, at, half_opened, opened_by_hand, outcome, timestamp};
    use crate::history::Action;

    fn probe(kind: EventType, permit: u8, ms: i64) -> Event {
        Event {
            r#type: kind.into(),
            cause: Cause::Request.into(),
            previous_state: State::HalfOpen.into(),
            new_state: State::HalfOpen.into(),
            generation: 3,
            permit_id: vec![permit; 16],
            expires_at: (kind == EventType::ProbeGranted).then(|| timestamp(ms + 500)),
            ..at(ms)
        }
    }

    fn half_open_sample() -> Sample {
        let mut sample = Sample::new(1);
        sample.register(0);
        sample.event(opened_by_hand("a", 0, 1000));
        sample.event(half_opened(1000));
        sample
    }

    #[test]
    fn consecutive_permits_are_accepted() {
        let mut sample = half_open_sample();
        let batch = sample.report("F", Some(9));
        if let Action::Report { items, .. } = &mut sample.last_op().action {
            items[0].permit = Some(hex::encode([1; 16]));
        }
        sample.event(probe(EventType::ProbeGranted, 1, 1100));
        sample.event(outcome(EventType::Failure, 1, &batch));
        sample.event(probe(EventType::ProbeGranted, 2, 1200));
        sample.event(probe(EventType::ProbeExpired, 2, 1700));
        sample.event(probe(EventType::ProbeGranted, 3, 1800));
        assert_eq!(check(&sample.evidence()).count("G6"), 0);
    }

    #[test]
    fn more_permits_than_allowed_are_found() {
        let mut sample = half_open_sample();
        sample.event(probe(EventType::ProbeGranted, 1, 1100));
        sample.event(probe(EventType::ProbeGranted, 2, 1200));
        assert_eq!(check(&sample.evidence()).count("G6"), 1);
    }

    #[test]
    fn an_early_and_an_unknown_expiry_are_found() {
        let mut sample = half_open_sample();
        sample.event(probe(EventType::ProbeGranted, 1, 1100));
        sample.event(probe(EventType::ProbeExpired, 1, 1599));
        sample.event(probe(EventType::ProbeExpired, 4, 1700));
        assert_eq!(check(&sample.evidence()).count("G6"), 2);
    }
}
