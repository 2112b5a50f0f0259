//! Turns the state of a lost cluster into the first state of a new one.

use std::sync::Arc;

use crate::ids::ClusterId;
use crate::limits::NewLimits;
use crate::snapshot::Frozen;
use crate::time::ClusterTime;

impl Frozen {
    /// This state for a cluster with another id, which begins at about `now`.
    ///
    /// Sessions stay, so that a repeated batch counts once. Deadlines stay, so those that have
    /// passed end at once. Idle cleanup waits for one `inactive_threshold`: otherwise it would
    /// remove all circuits of an old backup before their clients return. Webhooks are paused with
    /// their backlogs: a copy of a cluster must not notify the receivers of the original.
    #[must_use]
    pub fn restored(mut self, cluster: ClusterId, now: ClusterTime) -> Self {
        let state = &mut self.state;
        if let Some(bootstrap) = &mut state.bootstrap {
            Arc::make_mut(bootstrap).cluster_id = cluster;
        }
        state.sweeps.oldest_circuit_activity = now.max(state.time);
        for webhook in state.webhooks.iter_mut() {
            webhook.restored(state.time, now.max(state.time), state.feature_level);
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
    use crate::{CircuitName, Machine};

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
        };
        let commands = vec![
            Command::Bootstrap(Box::<Bootstrap>::default()),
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
        assert_eq!(new.due(day(11), 9), [Due::Cleanup]);
    }
}
