//! Counts the consecutive failures of each single client, to find those that are sick. All calls of
//! a client count here, whether they were picked or not.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::fleet::MAX_CLIENTS;
use crate::limits::{MAX_CLASSES, SESSION_IDLE_MS};
use crate::report::Summary;
use crate::types::ids::Name;
use crate::types::time::ClusterTime;

/// A client with this number of failures in a row is failing. A single failure can be chance.
const FAILING: u64 = 2;

/// The clients whose last reported call has failed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct OwnRuns(BTreeMap<u128, Failing>);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Failing {
    /// The failures of each class with a rule of its own, and of all others (`None`).
    runs: Vec<(Option<Name>, u64)>,
    /// [`Fleet::successes`](super::Fleet::successes) at the first of them.
    successes: u64,
    reported_at: ClusterTime,
}

/// The run of one client after an item.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OwnRun {
    pub(crate) failures: u64,
    /// Whether another client has succeeded since the run began.
    pub(crate) others_succeeded: bool,
}

impl OwnRuns {
    /// Continues the run of a client. `class`: that of the failures, if it has a rule of its own.
    /// `successes`: the current [`Fleet::successes`](super::Fleet::successes).
    pub(crate) fn count(
        &mut self,
        client: u128,
        class: Option<&Name>,
        calls: &Summary,
        successes: u64,
        now: ClusterTime,
    ) -> OwnRun {
        if calls.successes > 0 {
            self.remove(client);
        }
        let has_room = self.0.len() < MAX_CLIENTS || self.0.contains_key(&client);
        if calls.trailing_failures == 0 || !has_room {
            return OwnRun {
                failures: calls.trailing_failures,
                others_succeeded: false,
            };
        }
        let failing = self.0.entry(client).or_insert(Failing {
            runs: Vec::new(),
            successes,
            reported_at: now,
        });
        let runs = &mut failing.runs;
        let known = runs.iter().position(|(of, _)| of.as_ref() == class);
        let before = known.map_or(0, |index| runs.remove(index).1);
        // More runs than classes: the policy has changed since the last success.
        if runs.len() > MAX_CLASSES {
            runs.remove(0);
        }
        let failures = before.saturating_add(calls.trailing_failures);
        runs.push((class.cloned(), failures));
        failing.reported_at = now;
        OwnRun {
            failures,
            others_succeeded: failing.successes != successes,
        }
    }

    pub(crate) fn remove(&mut self, client: u128) {
        self.0.remove(&client);
    }

    /// The failures in a row of a client, of all classes.
    pub(crate) fn failures_of(&self, client: u128) -> u64 {
        self.0.get(&client).map_or(0, Failing::failures)
    }

    /// Whether the last calls of the client have failed.
    pub(super) fn is_failing(&self, client: u128) -> bool {
        self.0.get(&client).is_some_and(|own| own.failures() >= FAILING)
    }

    /// The failing client with the most failures.
    pub(super) fn longest(&self) -> Option<u128> {
        let (client, _) = self.0.iter().max_by_key(|(_, own)| own.failures())?;
        self.is_failing(*client).then_some(*client)
    }

    /// Forgets the clients whose sessions have ended.
    pub(super) fn sweep(&mut self, now: ClusterTime) {
        self.0
            .retain(|_, own| now < own.reported_at.plus_ms(SESSION_IDLE_MS));
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}

impl Failing {
    fn failures(&self) -> u64 {
        let runs = self.runs.iter().map(|(_, failures)| *failures);
        runs.fold(0, u64::saturating_add)
    }
}
