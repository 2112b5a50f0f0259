//! Keeps long calls, and the probes of a sick client, from prolonging an outage.
//!
//! `probe_timeout` frees the place of a probe for the next one. The probe is then **overdue**, and
//! its success still counts. Its failure does not: the call began before the probes that are now in
//! flight, and an opening would discard their newer results.
//!
//! A busy client asks for permits most often, so it gets most of them. If that client is sick, its
//! probes fail although the dependency has recovered, and the circuit stays open for all.
//!
//! So a [doubtful](crate::rules::fleet::Doubts) client must let other clients probe first. If it
//! gets a permit anyway and its probe fails, the circuit stays half-open, and another client probes
//! next.

use super::rule_input::Reporter;
use super::{Circuit, Probes, Rules, State};
use crate::feature_level::FeatureLevel;
use crate::ids::PermitId;
use crate::limits::MAX_PROBES;
use crate::time::ClusterTime;

/// How long only clients that are not doubtful get permits, in milliseconds.
const HEAD_START_MS: u64 = 500;
/// The most overdue probes that a circuit remembers.
const MAX_OVERDUE: usize = MAX_PROBES as usize;
/// An overdue probe counts as at most this long, in milliseconds, or as `probe_timeout` if that is
/// more. Otherwise one paused process could turn the rules off with a grace period of hours.
const LONGEST_OVERDUE_MS: u64 = 120_000;

impl Probes {
    /// Puts a permit in use. An id has one outcome, also if it was granted before.
    pub(crate) fn grant(&mut self, permit: PermitId, expires_at: ClusterTime) {
        self.take_overdue(permit);
        self.permits.insert(permit, expires_at);
    }

    /// Frees the place of a permit whose probe was not reported in time.
    pub(crate) fn expire(&mut self, permit: PermitId, level: FeatureLevel) {
        let expired_at = self.permits.remove(&permit);
        let Some(expired_at) = expired_at.filter(|_| level.counts_overdue_probes()) else {
            return;
        };
        // The oldest probes end first if all calls are long, and never if their clients are gone.
        // With both ends of the list, some successes count in either case.
        if self.overdue.len() >= MAX_OVERDUE {
            self.overdue.remove(MAX_OVERDUE / 2);
        }
        self.overdue.push((permit, expired_at));
    }

    /// Forgets an overdue probe. False if there is none with this permit.
    fn take_overdue(&mut self, permit: PermitId) -> bool {
        let position = self.overdue.iter().position(|(known, _)| *known == permit);
        position.map(|position| self.overdue.remove(position)).is_some()
    }
}

impl Circuit {
    /// Ends the probe with this permit. Returns whether its outcome counts.
    pub(super) fn end_probe(&mut self, permit: PermitId, has_succeeded: bool) -> bool {
        let State::HalfOpen { probes, .. } = &mut self.state else {
            return false;
        };
        probes.permits.remove(&permit).is_some() || (probes.take_overdue(permit) && has_succeeded)
    }

    /// Until when a client gets no permit of the half-open circuit. `Some(None)`: until the state
    /// ends. `None`: it can have one.
    pub(crate) fn barred_until(&self, client: u128, now: ClusterTime) -> Option<Option<ClusterTime>> {
        let (State::HalfOpen { opened_at, .. }, Some(fleet)) = (&self.state, self.fleet()) else {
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
    pub(super) fn excuse_probe(&mut self, reporter: Reporter, rules: Rules<'_>) -> bool {
        let (State::HalfOpen { opened_at, .. }, true) = (&self.state, reporter.decides) else {
            return false;
        };
        let (opened_at, client) = (*opened_at, reporter.id);
        let period_ms = rules.policy.opening_ms(self.openings_in_a_row);
        let Some(fleet) = self.fleet_mut() else {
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

    /// How long the probe with this permit has taken, in milliseconds. `None`: there is none.
    pub(super) fn probe_ms(&self, permit: PermitId, rules: Rules<'_>) -> Option<u64> {
        let State::HalfOpen { probes, .. } = &self.state else {
            return None;
        };
        let timeout_ms = rules.policy.probe_timeout_ms;
        let used_ms = if let Some(expires_at) = probes.permits.get(&permit) {
            timeout_ms.saturating_sub(rules.now.ms_until(*expires_at))
        } else {
            let (_, expired_at) = probes.overdue.iter().find(|(known, _)| *known == permit)?;
            let used_ms = timeout_ms.saturating_add(expired_at.ms_until(rules.now));
            used_ms.min(LONGEST_OVERDUE_MS.max(timeout_ms))
        };
        // `probe_timeout` can have changed since the permit was granted.
        Some(used_ms.min(self.changed_at.ms_until(rules.now)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_list_keeps_the_oldest_and_the_newest_overdue_probes() {
        let mut probes = Probes::default();
        for permit in (0..3000).map(PermitId) {
            probes.grant(permit, ClusterTime::ZERO);
            probes.expire(permit, FeatureLevel::NINTH);
        }
        let kept = probes.overdue.iter().map(|(permit, _)| permit.0);
        assert!(kept.eq((0..500).chain(2500..3000)));
    }
}
