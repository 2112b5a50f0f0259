//! Handles probes that take too long, and requests for permits that arrive late. Either could
//! otherwise keep a circuit half-open after the dependency has recovered.
//!
//! `probe_timeout` frees the place of a probe for the next one. The probe is then **overdue**, and
//! its success still counts. Its failure does not: the call began before the probes that are now in
//! flight, and an opening would discard their newer results.
//!
//! A client **returns** a permit if its request gets no answer. The return can overtake the
//! request, for example on a slow node. Nobody would use that permit, so it is not granted.

use super::{Circuit, Probes, Rules, State};
use crate::command::ReportItem;
use crate::feature_level::FeatureLevel;
use crate::limits::MAX_PROBES;
use crate::types::ids::PermitId;
use crate::types::time::ClusterTime;

/// The most overdue probes that a circuit remembers.
const MAX_OVERDUE: usize = MAX_PROBES as usize;
/// The most returned permits that a circuit remembers.
const MAX_RETURNED: usize = MAX_PROBES as usize;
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

    fn add_returned(&mut self, permit: PermitId) {
        if self.returned.len() >= MAX_RETURNED {
            self.returned.pop_front();
        }
        self.returned.push_back(permit);
    }

    /// Forgets an overdue probe. False if there is none with this permit.
    fn take_overdue(&mut self, permit: PermitId) -> bool {
        let position = self.overdue.iter().position(|(known, _)| *known == permit);
        position.map(|position| self.overdue.remove(position)).is_some()
    }
}

impl Circuit {
    /// Remembers the permit if this item of a deciding client returns one. Callers of the plain API
    /// may use an id again.
    pub(super) fn remember_return(&mut self, item: &ReportItem) {
        if let (State::HalfOpen { probes, .. }, Some(permit)) = (&mut self.state, item.permit)
            && item.generation.is_none()
            && item.summary.ignored > 0
        {
            probes.add_returned(permit);
        }
    }

    /// Ends the probe with this permit. Returns whether its outcome counts.
    pub(super) fn end_probe(&mut self, permit: PermitId, has_succeeded: bool) -> bool {
        let State::HalfOpen { probes, .. } = &mut self.state else {
            return false;
        };
        probes.permits.remove(&permit).is_some() || (probes.take_overdue(permit) && has_succeeded)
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

    #[test]
    fn a_full_list_keeps_the_newest_returned_permits() {
        let mut probes = Probes::default();
        (0..3000).for_each(|id| probes.add_returned(PermitId(id)));
        assert!(probes.returned.iter().map(|permit| permit.0).eq(2000..3000));
    }
}
