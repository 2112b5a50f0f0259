//! Turns the state of a lost cluster into the first state of a new one.

use std::sync::Arc;

use super::snapshot::Frozen;
use crate::event::{Cause, Event, EventKind};
use crate::limits::NewLimits;
use crate::types::ids::ClusterId;
use crate::types::metadata::Metadata;
use crate::types::time::ClusterTime;

/// The key in the metadata of the event of a restore. Its value is the time of the restored state,
/// in microseconds since 1970. What happened between then and the event is lost.
pub const LOST_AFTER_KEY: &str = "lost_after_us";

/// The URL of all webhooks in a copy. It names no host, so nothing is sent.
const NO_RECEIVER: &str = "disabled:in-a-copy";

impl Frozen {
    /// This state for a cluster with another id, which begins at about `now`.
    ///
    /// Sessions stay, so that a repeated batch counts once. Deadlines stay, so those that have
    /// passed end at once. Idle cleanup waits for one `inactive_threshold`: otherwise it would
    /// remove all circuits of an old backup before their clients return. For the same reason, the
    /// time since the state counts as a stall. Webhooks are paused with their backlogs: a copy of a
    /// cluster must not notify the receivers of the original.
    #[must_use]
    pub fn restored(mut self, cluster: ClusterId, now: ClusterTime) -> Self {
        let state = &mut self.state;
        if let Some(bootstrap) = &mut state.bootstrap {
            Arc::make_mut(bootstrap).cluster_id = cluster;
        }
        state.sweeps.oldest_circuit_activity = now.max(state.time);
        if state.feature_level.selects_without_stalls() {
            Arc::make_mut(&mut state.stalls).add(state.time, now.max(state.time));
        }
        for webhook in state.webhooks.iter_mut() {
            webhook.restored(state.time, now.max(state.time), state.feature_level);
        }
        self
    }

    /// This state with an audited event that says how its new cluster began at `start`.
    /// `lost_after`: up to when the state is complete, if it is that of an earlier cluster.
    ///
    /// The event reaches all nodes in their first snapshot, and no command computes it. So every
    /// feature level can have it. Levels without `ClusterChanged` get a plain `Configured`.
    #[must_use]
    pub fn with_restore_event(
        mut self,
        reason: &str,
        lost_after: Option<ClusterTime>,
        start: ClusterTime,
    ) -> Self {
        let state = &mut self.state;
        state.time = state.time.max(start);
        let lost_after = lost_after.map(|time| (LOST_AFTER_KEY, time.as_micros().to_string()));
        let mut event = Event {
            revision: state.events.revision() + 1,
            time: state.time,
            kind: match state.feature_level.has_tokens() {
                true => EventKind::ClusterChanged,
                false => EventKind::Configured,
            },
            cause: Cause::Manual,
            reason: Some(reason.into()),
            metadata: lost_after.into_iter().collect::<Metadata>().into(),
            ..Event::default()
        };
        event.set_legacy_kind(state.feature_level);
        let limits = state.limits();
        state.events.push(event, &limits);
        self
    }

    /// This state without the URLs and keys of its webhooks. No command makes a cluster with it
    /// notify their receivers.
    #[must_use]
    pub fn without_receivers(mut self) -> Self {
        for webhook in self.state.webhooks.iter_mut() {
            let receiver = &mut Arc::make_mut(&mut webhook.settings).receiver;
            (receiver.url, receiver.key) = (NO_RECEIVER.into(), [0; 32]);
            if let Some(routing_key) = &mut receiver.routing_key {
                *routing_key = "0".repeat(32).into();
            }
        }
        self
    }

    /// This state with other limits, for a new cluster. Every feature level can store them.
    #[must_use]
    pub fn with_limits(mut self, limits: NewLimits) -> Self {
        if let Some(bootstrap) = self.state.bootstrap.as_mut().map(Arc::make_mut) {
            bootstrap.limits = bootstrap.limits.with(limits);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Batch, Bootstrap, Caller, Command, Due, IfExists, Register};
    use crate::selector::Selector;
    use crate::{CircuitName, FeatureLevel, Machine};

    #[test]
    fn every_feature_level_stores_the_event_of_a_restore() {
        let at = ClusterTime::from_micros;
        for level in (1..=FeatureLevel::NEWEST.number()).map(FeatureLevel::from_number) {
            let bootstrap = Bootstrap {
                feature_level: level,
                ..Bootstrap::default()
            };
            let batch = Batch {
                time: at(5),
                random: 0,
                commands: vec![Command::Bootstrap(Box::new(bootstrap))],
            };
            let mut old = Machine::new();
            old.apply(1, &batch);
            let mut bytes = Vec::new();
            let state = old.freeze().with_restore_event("restored", Some(at(7)), at(9));
            state.write_to(&mut bytes).unwrap();

            let new = Machine::thaw(Frozen::read_from(&mut &bytes[..]).unwrap());
            assert_eq!((new.feature_level(), new.time()), (level, at(9)));
            let [event] = &new.audited_after(old.revision(), 9)[..] else {
                panic!("level {level} has not one event");
            };
            assert_eq!(
                (event.time, event.metadata.get(LOST_AFTER_KEY)),
                (at(9), Some("7"))
            );
            assert_eq!(event.kind == EventKind::ClusterChanged, level.has_tokens());
            assert_eq!(
                event.stored_kind() == EventKind::ClusterChanged,
                level.has_all_event_types()
            );
        }
    }

    #[test]
    fn idle_cleanup_waits_after_the_restore_of_an_old_state() {
        const DAY_MS: u64 = 24 * 3600 * 1000;
        let day = |days: u64| ClusterTime::ZERO.plus_ms(days * DAY_MS);
        let register = Register {
            name: CircuitName::new(None, "idle").expect("a name"),
            policy: Default::default(),
            metadata: Default::default(),
            if_exists: IfExists::Refuse,
            knows_added_options: true,
            caller: Caller::default(),
            is_restricted: false,
            registrant: Default::default(),
        };
        let commands = vec![
            Command::Bootstrap(Box::new(Bootstrap {
                feature_level: FeatureLevel::NEWEST,
                ..Bootstrap::default()
            })),
            Command::Register(Box::new(register)),
        ];
        let mut old = Machine::new();
        old.apply(
            1,
            &Batch {
                time: day(1),
                random: 0,
                commands,
            },
        );
        assert_eq!(old.due(day(10), 9), [Due::Cleanup]);

        let new = Machine::thaw(old.freeze().restored(ClusterId(7), day(10)));
        assert_eq!((new.cluster_id(), new.circuit_count()), (Some(ClusterId(7)), 1));
        assert_eq!(new.due(day(10), 9), []);
        assert_eq!(new.due(day(11).plus_ms(2000), 9), [Due::Cleanup]);
        let (idle, circuit) = (
            Selector {
                idle_ms: DAY_MS,
                ..Selector::default()
            },
            new.health_of_all().next().unwrap(),
        );
        let is_selected = |at| new.matches_at(circuit, &idle, at);
        assert_eq!([day(10), day(12)].map(is_selected), [false, true]);
    }
}
