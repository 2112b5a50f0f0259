//! Remembers the clients that are stopped while the circuit stays closed, and chooses their pauses.
//!
//! A stopped client probes after each pause, and the pause doubles after each failed probe. The
//! short pauses add up to the open period of the policy. With 60 s, they are 0.47 s, 0.94 s and so
//! on up to 30.2 s, and all further ones are 60 s. So the client probes whenever a breaker of its
//! own would, and several times before that.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use serde::{Deserialize, Serialize};

use super::fleet::MAX_CLIENTS;
use crate::circuit::fleet::suspended::Suspended;
use crate::event::DecidingRule;
use crate::limits::MAX_EXPIRY_MS;
use crate::policy::EffectivePolicy;
use crate::types::time::ClusterTime;

/// The longest first pause, in milliseconds.
const MAX_FIRST_PAUSE_MS: u64 = 750;
/// With `adaptive`, the longest pause is this long for each stopped client, in milliseconds. So a
/// few clients return soon, and together they send about seven probes a second.
const ADAPTIVE_PAUSE_PER_CLIENT_MS: u64 = 150;
const MIN_ADAPTIVE_PAUSE_MS: u64 = 1200;
/// See [`Stop::is_announced`]. In milliseconds.
const ANNOUNCED_MS: u64 = 60_000;

/// The stopped clients.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Stops {
    stopped: BTreeMap<u128, Stop>,
    /// Stops that an ordinary success has ended. It can have been that of a slow call from before
    /// the stop. Then the client is still suspended, and its next failed probe shows that.
    lifted: BTreeMap<u128, Stop>,
}

/// A stopped client.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Stop {
    pub(crate) suspended: Suspended,
    /// [`Fleet::successes`](super::Fleet::successes) at the stop. `None`: another client had
    /// succeeded during its failures.
    pub(crate) successes: Option<u64>,
}

impl Deref for Stop {
    type Target = Suspended;

    fn deref(&self) -> &Suspended {
        &self.suspended
    }
}

impl DerefMut for Stop {
    fn deref_mut(&mut self) -> &mut Suspended {
        &mut self.suspended
    }
}

impl Stop {
    /// A stop with a short first pause.
    pub(crate) fn brief(rule: DecidingRule, policy: &EffectivePolicy, now: ClusterTime) -> Self {
        let longest = longest_pause_ms(policy);
        let mut parts = 1;
        while longest.div_ceil(parts) > MAX_FIRST_PAUSE_MS {
            parts = 2 * parts + 1;
        }
        Self::new(rule, Some(longest.div_ceil(parts)), now)
    }

    /// A stop with a first pause of this length. `None`: until a manual command.
    pub(crate) fn new(rule: DecidingRule, pause_ms: Option<u64>, now: ClusterTime) -> Self {
        Self {
            suspended: Suspended::new(rule, pause_ms, now),
            successes: None,
        }
    }

    /// Whether the first pause is over. Earlier outcomes are those of calls that were in flight.
    pub(crate) fn has_probed(&self, now: ClusterTime) -> bool {
        self.probe_at
            .is_some_and(|at| at <= now || at > self.since.plus_ms(self.pause_ms))
    }

    /// Begins the next pause after a failed probe. Returns false if the current one still lasts.
    ///
    /// A pause begins at the end of the previous one, so a late report delays no probe. `stopped`:
    /// the number of stopped clients.
    pub(crate) fn pause_again(
        &mut self,
        client: u128,
        stopped: usize,
        policy: &EffectivePolicy,
        now: ClusterTime,
    ) -> bool {
        let Some(mut probe_at) = self.probe_at.filter(|at| *at <= now) else {
            return false;
        };
        let mut longest = longest_pause_ms(policy);
        if policy.adaptive {
            longest = longest.min((stopped as u64 * ADAPTIVE_PAUSE_PER_CLIENT_MS).max(MIN_ADAPTIVE_PAUSE_MS));
        }
        while probe_at <= now {
            let was_shorter = self.pause_ms < longest;
            self.pause_ms = self.pause_ms.saturating_mul(2).min(longest);
            // The clients of a zone were stopped together. They would all miss its recovery alike.
            if policy.adaptive && was_shorter && self.pause_ms == longest {
                probe_at = probe_at.plus_ms(longest / 2 + (client % u128::from(longest)) as u64);
                continue;
            }
            let missed = if self.pause_ms == longest {
                (now.as_micros() - probe_at.as_micros()) / 1000 / longest
            } else {
                0
            };
            probe_at = probe_at.plus_ms((missed + 1).saturating_mul(self.pause_ms));
        }
        self.probe_at = Some(probe_at);
        true
    }

    /// Whether its pauses have events. With `adaptive` they stay short, so a client that stays sick
    /// would fill the event log. It then pauses as without a cluster.
    pub(crate) fn is_announced(&self, policy: &EffectivePolicy, now: ClusterTime) -> bool {
        !policy.adaptive || now < self.since.plus_ms(ANNOUNCED_MS)
    }
}

fn longest_pause_ms(policy: &EffectivePolicy) -> u64 {
    policy.own_pause_ms().unwrap_or(MAX_EXPIRY_MS).max(1)
}

impl Stops {
    /// Stops a client, or replaces its stop. Returns false if too many are stopped.
    pub(crate) fn insert(&mut self, client: u128, stop: Stop) -> bool {
        self.lifted.remove(&client);
        let has_room = self.stopped.len() < MAX_CLIENTS || self.contains(client);
        if has_room {
            self.stopped.insert(client, stop);
        }
        has_room
    }

    pub(crate) fn remove(&mut self, client: u128) {
        self.stopped.remove(&client);
        self.lifted.remove(&client);
    }

    /// Ends a stop, but remembers it for [`Stops::resume`].
    pub(crate) fn lift(&mut self, client: u128) {
        let stop = self
            .stopped
            .remove(&client)
            .filter(|_| self.lifted.len() < MAX_CLIENTS);
        self.lifted.extend(stop.map(|stop| (client, stop)));
    }

    /// Undoes [`Stops::lift`].
    pub(crate) fn resume(&mut self, client: u128) {
        if let Some(stop) = self.lifted.remove(&client) {
            self.insert(client, stop);
        }
    }

    pub(crate) fn contains(&self, client: u128) -> bool {
        self.stopped.contains_key(&client)
    }

    pub(crate) fn get(&self, client: u128) -> Option<&Stop> {
        self.stopped.get(&client)
    }

    pub(crate) fn get_mut(&mut self, client: u128) -> Option<&mut Stop> {
        self.stopped.get_mut(&client)
    }

    /// Ordered by client.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u128, &Stop)> {
        self.stopped.iter().map(|(client, stop)| (*client, stop))
    }

    pub(crate) fn len(&self) -> usize {
        self.stopped.len()
    }

    /// Forgets the clients that have left.
    pub(super) fn sweep(&mut self, now: ClusterTime) {
        self.stopped.retain(|_, stop| stop.lasts(now));
        self.lifted.retain(|_, stop| stop.lasts(now));
    }
}
