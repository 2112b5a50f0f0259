//! Finds writes after a revocation, and valid tokens that were refused for good.

use std::collections::HashMap;

use brama_proto::v1::{Event, EventType};

use super::{TokenHistory, Write, labelled};
use crate::findings::Findings;
use crate::time::Micros;

impl TokenHistory {
    /// Checks the responses, and the events in the order of their revisions. The events also show
    /// writes that got no response.
    pub fn check<'a>(&self, events: impl IntoIterator<Item = &'a Event>) -> Findings {
        let mut findings = Findings::default();
        for write in &self.writes {
            let (node, token) = (write.node + 1, write.token);
            findings.require(!(self.is_late(write) && write.result.is_ok()), "G15", || {
                format!("node {node} accepted a write with token {token} after its revocation")
            });
            let was_valid = self.tokens[token].revoking_at.is_none_or(|at| write.ended < at);
            findings.require(!(was_valid && write.is_unauthenticated()), "G15", || {
                format!("node {node} refused the valid token {token} for good")
            });
        }
        let mut revocations = HashMap::new();
        for event in events {
            let Some(token) = labelled(event.actor()) else {
                continue;
            };
            let revision = event.revision;
            if event.r#type() == EventType::TokenRevoked {
                revocations.insert(token, revision);
            } else if let Some(revoked) = revocations.get(&token) {
                findings.broken(
                    "G15",
                    format!("token {token} wrote revision {revision}, but was revoked at {revoked}"),
                );
            }
        }
        let late = self.writes.iter().filter(|write| self.is_late(write)).count();
        let accepted = self.writes.iter().filter(|write| write.result.is_ok()).count();
        let revoked = revocations.len();
        findings.checked(
            "G15",
            format!("{revoked} revocations, {late} attempts after them, {accepted} accepted writes"),
        );
        if !self.has_both_kinds() || revoked == 0 {
            findings.inconclusive("tokens were not used both before and after a revocation");
        }
        findings
    }

    /// Whether a write was accepted, and one began after the revocation of its token.
    pub fn has_both_kinds(&self) -> bool {
        self.writes.iter().any(|write| write.result.is_ok())
            && self.writes.iter().any(|write| self.is_late(write))
    }

    /// Whether the node at this position has accepted a write that began after `since`.
    pub fn has_accepted(&self, node: usize, since: Micros) -> bool {
        self.writes
            .iter()
            .any(|write| write.node == node && write.began > since && write.result.is_ok())
    }

    /// The attempts through a node with revoked tokens that were still valid at `since`.
    pub fn late_attempts(&self, node: usize, since: Micros) -> usize {
        let late = self
            .writes
            .iter()
            .filter(|write| write.node == node && self.is_late(write));
        late.filter(|write| self.tokens[write.token].revoking_at > Some(since))
            .count()
    }

    /// Whether a write began after the revocation of its token was acknowledged.
    fn is_late(&self, write: &Write) -> bool {
        self.tokens[write.token]
            .revoked_at
            .is_some_and(|at| at < write.began)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::Failure;
    use crate::tokens::{Issued, UNAUTHENTICATED, label};

    #[test]
    fn a_write_is_judged_by_the_time_of_the_revocation() {
        let refused = |reason: &str| {
            Err(Failure::Refused {
                reason: reason.to_owned(),
                message: String::new(),
            })
        };
        for (began, result, broken) in [
            (15, Ok(()), 0),
            (21, Ok(()), 1),
            (21, refused(UNAUTHENTICATED), 0),
            (9, refused(UNAUTHENTICATED), 0),
            (1, refused(UNAUTHENTICATED), 1),
            (1, refused("NOT_CAUGHT_UP"), 0),
        ] {
            let history = TokenHistory {
                tokens: vec![Issued {
                    revoking_at: Some(10),
                    revoked_at: Some(20),
                    ..Issued::default()
                }],
                writes: vec![Write {
                    token: 0,
                    node: 0,
                    began,
                    ended: began + 7,
                    result,
                }],
            };
            assert_eq!(history.check([]).count("G15"), broken, "{history:?}");
        }
    }

    #[test]
    fn an_event_after_the_revocation_is_found() {
        let event = |kind: EventType, token| Event {
            r#type: kind.into(),
            actor: Some(format!("name ({})", label(token))),
            ..Event::default()
        };
        let (write, revoke) = (
            event(EventType::TokenCreated, 0),
            event(EventType::TokenRevoked, 0),
        );
        let history = TokenHistory::default();
        assert_eq!(
            history
                .check([&write, &revoke, &event(EventType::TokenCreated, 1)])
                .count("G15"),
            0
        );
        assert_eq!(history.check([&revoke, &write]).count("G15"), 1);
    }
}
