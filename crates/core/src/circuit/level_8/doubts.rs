//! Remembers the doubtful clients of an outage, whose failed probe can be their own fault.
//!
//! A client is doubtful if it failed by itself before the circuit opened, or if one of the last
//! failed probes was its own.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::types::time::ClusterTime;

/// The clients of failed probes that stay doubtful.
const MAX_FAILED_PROBES: usize = 8;
/// The failed probes of one half-open state that do not count. So a dead dependency gets at most
/// this number of probes more than the policy says.
const MAX_EXCUSED: usize = 2;

/// Empty while the circuit is closed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Doubts {
    /// The clients that failed by themselves before the circuit opened.
    before_opening: BTreeSet<u128>,
    /// The clients of the last failed probes, the newest at the end.
    failed_probes: Vec<u128>,
    /// The clients whose failed probe did not count in this half-open state, each with the time
    /// until which it gets no permit. `None`: until the state ends.
    excused: Vec<(u128, Option<ClusterTime>)>,
}

impl Doubts {
    /// The circuit has opened or half-opened.
    pub(super) fn on_outage(&mut self, doubtful: impl Iterator<Item = u128>) {
        self.before_opening.extend(doubtful);
        self.excused.clear();
    }

    pub(crate) fn is_doubtful(&self, client: u128) -> bool {
        self.before_opening.contains(&client) || self.failed_probes.contains(&client)
    }

    pub(crate) fn on_failed_probe(&mut self, client: u128) {
        self.failed_probes.retain(|known| *known != client);
        if self.failed_probes.len() == MAX_FAILED_PROBES {
            self.failed_probes.remove(0);
        }
        self.failed_probes.push(client);
    }

    /// Whether a failed probe of the client can still be excused.
    pub(crate) fn can_excuse(&self, client: u128) -> bool {
        self.is_doubtful(client) && self.excused.len() < MAX_EXCUSED && self.excuse_of(client).is_none()
    }

    /// The client gets no permit until this time.
    pub(crate) fn excuse(&mut self, client: u128, until: Option<ClusterTime>) {
        self.excused.push((client, until));
    }

    /// The time that [`Doubts::excuse`] has set. `None`: no probe of the client was excused.
    pub(crate) fn excuse_of(&self, client: u128) -> Option<Option<ClusterTime>> {
        let excused = self.excused.iter().find(|(known, _)| *known == client);
        excused.map(|(_, until)| *until)
    }

    pub(super) fn len(&self) -> usize {
        self.before_opening.len() + self.failed_probes.len() + self.excused.len()
    }
}
