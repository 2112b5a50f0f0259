//! Keeps the probes of a sick client from prolonging an outage.
//!
//! A busy client asks for permits most often, so it gets most of them. If that client is sick, its
//! probes fail although the dependency has recovered, and the circuit stays open for all.
//!
//! So a [doubtful](super::doubts::Doubts) client must let other clients probe first. If it
//! gets a permit anyway and its probe fails, the circuit stays half-open, and another client probes
//! next.

use crate::circuit::{Circuit, Reporter, Rules, State};
use crate::types::time::ClusterTime;

/// How long only clients that are not doubtful get permits, in milliseconds.
const HEAD_START_MS: u64 = 500;

impl Circuit {
    /// Until when a client gets no permit of the half-open circuit. `Some(None)`: until the state
    /// ends. `None`: it can have one.
    pub(crate) fn barred_until_8(&self, client: u128, now: ClusterTime) -> Option<Option<ClusterTime>> {
        let (State::HalfOpen { opened_at, .. }, Some(fleet)) = (&self.state, self.fleet_8()) else {
            return None;
        };
        let doubts = &fleet.doubts;
        let others_go_first = || {
            let is_trusted = |other| !doubts.is_doubtful(other);
            doubts.is_doubtful(client) && fleet.callers.were_busy_after(*opened_at, is_trusted)
        };
        let head_start = || others_go_first().then(|| Some(self.changed_at.plus_ms(HEAD_START_MS)));
        let until = doubts.excuse_of(client).or_else(head_start)?;
        until.is_none_or(|until| now < until).then_some(until)
    }

    /// Follows a failed probe. Returns whether another client must confirm it. This client then
    /// waits for an open period, as it would with a breaker of its own.
    pub(in crate::circuit) fn excuse_probe_8(&mut self, reporter: Reporter, rules: Rules<'_>) -> bool {
        let (State::HalfOpen { opened_at, .. }, true) = (&self.state, reporter.decides) else {
            return false;
        };
        let (opened_at, client) = (*opened_at, reporter.id);
        let period_ms = rules.policy.opening_ms(self.openings_in_a_row);
        let Some(fleet) = self.fleet_8_mut() else {
            return false;
        };
        let can_probe = |other| other != client && fleet.doubts.excuse_of(other).is_none();
        let is_excused = fleet.doubts.can_excuse(client) && fleet.callers.any_after(opened_at, can_probe);
        fleet.doubts.on_failed_probe(client);
        if is_excused {
            fleet
                .doubts
                .excuse(client, period_ms.map(|ms| rules.now.plus_ms(ms)));
        }
        is_excused
    }
}
