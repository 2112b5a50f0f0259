//! Finds the unanswered operations that took effect, and where, from the event log.
//!
//! Without this, each unanswered operation could take effect at any time until the end of the run,
//! and the search would have more and more of them to try. Each effect leaves an event that names
//! its operation. An operation without an event changed nothing, unless the product is broken; then
//! its effect has no explanation here.
//!
//! The revision of an event is only a hint where to search first. A valid order proves
//! linearizability, however it was found. If the hints lead to none, the search repeats without
//! them, and its result rests on the answers alone.

use std::collections::{BTreeMap, HashMap};

use brama_proto::v1::{Cause, EventType};

use super::item_effect::{self, ItemEffect};
use crate::check::bulk::BulkEvents;
use crate::check::effects::named_item;
use crate::check::policies;
use crate::check::{Evidence, label};
use crate::circuits::CircuitIndex;
use crate::history::{Action, Answer, Level, Op};
use crate::ledger::SeenEvent;
use crate::time::{Micros, of_timestamp};

/// For an operation with more possible events than this, only the range from the first to the last
/// is used.
const MAX_HINTS: usize = 32;

/// The revisions of the events that name an operation.
pub(super) struct EventHints<'a> {
    /// Batches, reasons of manual operations and labels of registrations, each with the last event
    /// that names it.
    names: HashMap<&'a str, u64>,
    /// By permit: the revisions at which it was granted.
    permits: HashMap<String, Vec<u64>>,
    /// The events that each configuration may have caused.
    configured: HashMap<usize, Vec<u64>>,
    /// The revisions at which the modes of each circuit ended because their time was over.
    ended_modes: HashMap<CircuitIndex, Vec<u64>>,
    bulk: BulkEvents<'a>,
    revision_times: RevisionTimes,
    events: &'a BTreeMap<u64, SeenEvent>,
    observed: HashMap<(&'a str, usize), ItemEffect>,
}

/// Where in the event log an unanswered operation may have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EffectHint {
    /// Nothing is known: the operation may have taken effect at any revision, or never.
    Unknown,
    /// This is the operation's event.
    At(u64),
    /// This is one of several events of which the operation has at most one.
    Alternative(u64),
    /// The operation took effect between these revisions, or never.
    Between(u64, u64),
}

/// Limits when a revision was written, by the times of answers.
struct RevisionTimes {
    /// By ascending revision: an answer had shown this revision before this time.
    seen_by: Vec<(u64, Micros)>,
    /// By ascending revision: an operation that took effect at this revision or before had begun at
    /// this time.
    begun_after: Vec<(u64, Micros)>,
}

impl<'a> EventHints<'a> {
    pub(super) fn of(evidence: &'a Evidence) -> Self {
        let mut event_hints = Self {
            names: HashMap::new(),
            permits: HashMap::new(),
            configured: policies::possible(evidence),
            ended_modes: HashMap::new(),
            bulk: BulkEvents::of(evidence),
            revision_times: RevisionTimes::of(&evidence.ops),
            events: &evidence.events,
            observed: item_effect::of_items(evidence),
        };
        for (revision, seen) in &evidence.events {
            let event = &*seen.event;
            let by_hand = event.reason.as_deref().filter(|_| event.cause() == Cause::Manual);
            // Later events of a circuit repeat the label of its registration. Only the first one
            // belongs to the registration.
            if let Some(label) = label(event) {
                event_hints.names.entry(label).or_insert(*revision);
            }
            for name in named_item(event)
                .map(|(batch, _)| batch)
                .into_iter()
                .chain(by_hand)
            {
                event_hints.names.insert(name, *revision);
            }
            if event.r#type() == EventType::ModeChanged
                && event.cause() == Cause::Expiry
                && let Some(circuit) = evidence.circuit_of(event)
            {
                event_hints
                    .ended_modes
                    .entry(circuit)
                    .or_default()
                    .push(*revision);
            }
            if event.r#type() == EventType::ProbeGranted {
                let permit = hex::encode(&event.permit_id);
                event_hints.permits.entry(permit).or_default().push(*revision);
            }
        }
        event_hints
    }

    /// The possible effects of an operation beside the one that its answer shows.
    pub(super) fn effects(&self, op: &Op) -> Vec<EffectHint> {
        let name = match &op.action {
            Action::Acquire { permit, .. } => return self.granted(op, permit),
            Action::Configure { .. } => {
                let possible = self.configured.get(&op.id).map_or(&[][..], Vec::as_slice);
                return match possible {
                    [first, .., last] if possible.len() > MAX_HINTS => {
                        vec![EffectHint::Between(*first, *last)]
                    }
                    _ => possible.iter().copied().map(EffectHint::Alternative).collect(),
                };
            }
            // No event names a registration without a label.
            Action::Register { label, .. } if label.is_empty() => return vec![EffectHint::Unknown],
            Action::Register { label, .. } => label,
            Action::Unregister { reason, .. }
            | Action::Open { reason, .. }
            | Action::Close { reason, .. }
            | Action::Reset { reason, .. }
            | Action::SetMode { reason, .. } => reason,
            Action::Report { batch, .. } | Action::Single { batch, .. } => batch,
            Action::Bulk { .. }
            | Action::PutProfile { .. }
            | Action::RemoveProfile { .. }
            | Action::Profiles
            | Action::Status { .. }
            | Action::Available { .. }
            | Action::List { .. } => return Vec::new(),
        };
        let revision = self.names.get(name.as_str());
        revision
            .map(|revision| EffectHint::At(*revision))
            .into_iter()
            .collect()
    }

    /// The grants that attempts of an acquire got without the client hearing of them. A node also
    /// repeats an acquire whose outcome it does not know, so there can be more attempts than the
    /// client has made.
    fn granted(&self, op: &Op, permit: &str) -> Vec<EffectHint> {
        let granted = self.permits.get(permit).map_or(&[][..], Vec::as_slice);
        let (Some(first), Some(last)) = (granted.first(), granted.last()) else {
            return Vec::new();
        };
        if !matches!(op.answer(), Some(Answer::Admission { permit: Some(_), .. })) {
            return granted.iter().map(|revision| EffectHint::At(*revision)).collect();
        }
        // The answer accounts for one grant, unless it repeats the permit of an earlier attempt.
        let doubtful = usize::try_from(op.doubtful).unwrap_or(usize::MAX);
        let unheard = doubtful.clamp(granted.len() - 1, granted.len());
        vec![EffectHint::Between(*first, *last); unheard]
    }

    /// The revisions at which the modes of a circuit ended because their time was over.
    pub(super) fn ended_modes(&self, circuit: CircuitIndex) -> &[u64] {
        self.ended_modes.get(&circuit).map_or(&[], Vec::as_slice)
    }

    /// The events of bulk commands.
    pub(super) fn bulk(&self) -> &BulkEvents<'a> {
        &self.bulk
    }

    /// What events say about a reported item.
    pub(super) fn observed<'b>(&'b self, batch: &'b str, position: usize) -> Option<&'b ItemEffect> {
        self.observed.get(&(batch, position))
    }

    /// The cluster time of the last event up to this revision.
    pub(super) fn time_of(&self, revision: u64) -> Micros {
        let last = self.events.range(..=revision).next_back();
        last.and_then(|(_, seen)| seen.event.time.as_ref())
            .map_or(0, of_timestamp)
    }

    /// A time before which an answer had shown this revision.
    pub(super) fn seen_by(&self, revision: u64) -> Micros {
        let seen = &self.revision_times.seen_by;
        let first = seen.partition_point(|(newest, _)| *newest < revision);
        seen.get(first).map_or(Micros::MAX, |(_, at)| *at)
    }

    /// A time after which this revision was written: an operation that took effect before it began
    /// then.
    pub(super) fn begun_after(&self, revision: u64) -> Micros {
        let begun = &self.revision_times.begun_after;
        let end = begun.partition_point(|(found, _)| *found < revision);
        end.checked_sub(1).map_or(0, |last| begun[last].1)
    }
}

impl RevisionTimes {
    fn of(ops: &[Op]) -> Self {
        let mut seen_by = Vec::new();
        let mut begun_after = Vec::new();
        for op in ops {
            let newest = op.answer().map_or(0, |answer| answer.newest());
            if newest > 0 {
                seen_by.push((newest, op.ended));
                if op.is_acknowledged_write() || is_linearizable(&op.action) {
                    begun_after.push((newest, op.started));
                }
            }
        }
        seen_by.sort_unstable();
        begun_after.sort_unstable();
        let mut soonest = Micros::MAX;
        for (_, at) in seen_by.iter_mut().rev() {
            soonest = soonest.min(*at);
            *at = soonest;
        }
        let mut latest = 0;
        for (_, at) in &mut begun_after {
            latest = latest.max(*at);
            *at = latest;
        }
        Self { seen_by, begun_after }
    }
}

fn is_linearizable(action: &Action) -> bool {
    matches!(
        action,
        Action::Status {
            level: Level::Linearizable,
            ..
        } | Action::Available {
            level: Level::Linearizable,
            ..
        } | Action::List {
            level: Level::Linearizable
        }
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::samples::{Sample, outcome};
    use crate::history::OpResult;

    #[test]
    fn answers_limit_the_time_of_each_revision() {
        let mut sample = Sample::new(1);
        let mut answered = |from, until, revision| {
            sample.report("F", Some(revision));
            let op = sample.last_op();
            (op.started, op.ended) = (from, until);
        };
        answered(100, 200, 5);
        answered(150, 400, 9);
        answered(300, 350, 8);
        let lost = sample.report("F", None);
        for _ in 0..6 {
            sample.event(outcome(EventType::Failure, 1, "1-1-1"));
        }
        sample.event(outcome(EventType::Failure, 1, &lost));
        let evidence = sample.evidence();
        let event_hints = EventHints::of(&evidence);
        assert_eq!(event_hints.effects(&evidence.ops[3]), [EffectHint::At(7)]);
        assert_eq!((event_hints.begun_after(7), event_hints.seen_by(7)), (100, 350));
        assert_eq!((event_hints.begun_after(5), event_hints.seen_by(5)), (0, 200));
        assert_eq!((event_hints.begun_after(9), event_hints.seen_by(9)), (300, 400));
        assert_eq!(
            (event_hints.begun_after(10), event_hints.seen_by(10)),
            (300, Micros::MAX)
        );
    }

    #[test]
    fn each_unanswered_attempt_can_have_its_own_grant() {
        let effects = |events: usize, doubtful, outcome| {
            let mut sample = Sample::new(1);
            let action = Action::Acquire {
                circuit: 0,
                permit: "0a".into(),
            };
            sample.op(action, outcome);
            sample.last_op().doubtful = doubtful;
            for _ in 0..events {
                sample.event(brama_proto::v1::Event {
                    r#type: EventType::ProbeGranted.into(),
                    permit_id: vec![0x0a],
                    ..Default::default()
                });
            }
            let evidence = sample.evidence();
            EventHints::of(&evidence).effects(&evidence.ops[0])
        };
        let lost = || OpResult::Unknown("lost".into());
        let granted = || {
            OpResult::Ok(Answer::Admission {
                admitted: true,
                state: 3,
                generation: 1,
                permit: Some("0a".into()),
            })
        };
        assert_eq!(effects(2, 2, lost()), [EffectHint::At(1), EffectHint::At(2)]);
        assert_eq!(effects(0, 2, lost()), []);
        assert_eq!(effects(2, 1, granted()), [EffectHint::Between(1, 2)]);
        assert_eq!(effects(1, 0, granted()), []);
        // The node has made a further attempt.
        assert_eq!(effects(2, 0, granted()), [EffectHint::Between(1, 2)]);
        assert_eq!(effects(2, 1, lost()), [EffectHint::At(1), EffectHint::At(2)]);
    }
}
