//! Checks that a node says that it is current only if it is (G16).

use std::collections::BTreeMap;

use crate::findings::Findings;
use crate::ledger::SeenEvent;
use crate::time::{Micros, show_ms};

/// A response with `has_quorum`.
#[derive(Clone, Copy, Debug)]
pub struct Claim {
    /// The id of the node.
    pub node: u64,
    /// When the request was sent.
    pub asked: Micros,
    /// The newest revision of the node.
    pub revision: u64,
}

/// The age of the oldest state that a node may call current. It is half a second more than the
/// longest election timeout, if that exceeds the 2 s.
pub fn max_age() -> Micros {
    if crate::speed::is_judged() {
        2_000_000
    } else {
        2_500_000
    }
}

/// Checks that no claim lacks an event that a subscriber had `max_age` before the request. Both
/// times favour the node, so a slow machine causes no finding.
pub fn check(events: &BTreeMap<u64, SeenEvent>, claims: &[Claim], max_age: Micros) -> Findings {
    let mut findings = Findings::default();
    let mut oldest = 0;
    for claim in claims {
        let Some((missing, seen)) = events.range(claim.revision + 1..).next() else {
            continue;
        };
        let age = claim.asked.saturating_sub(seen.arrived);
        oldest = oldest.max(age);
        findings.require(age <= max_age, "G16", || {
            let (node, age) = (claim.node, show_ms(age));
            format!("node {node} said `has_quorum` without event {missing}, {age} after its commit")
        });
    }
    if claims.is_empty() {
        findings.inconclusive("no node said `has_quorum`");
    }
    let (count, oldest) = (claims.len(), show_ms(oldest));
    findings.checked(
        "G16",
        format!("{count} responses with `has_quorum` were at most {oldest} behind"),
    );
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_without_an_old_event_is_found() {
        let events = BTreeMap::from([(7, SeenEvent::new(brama_proto::v1::Event::default(), 1000))]);
        let found = |asked, revision| {
            let node = 1;
            check(
                &events,
                &[Claim {
                    node,
                    asked,
                    revision,
                }],
                2000,
            )
            .count("G16")
        };
        assert_eq!([found(0, 6), found(3000, 6), found(9000, 7)], [0; 3]);
        assert_eq!(found(3001, 6), 1);
    }
}
