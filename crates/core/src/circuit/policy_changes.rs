//! Moves the deadlines of a circuit when its policy changes: the end of an open period, of the
//! half-open state, and of a ramp.
//!
//! For example, a circuit has been open for 20 s when its expiry changes from 60 s to 30 s. It then
//! becomes half-open in 10 s.

use super::{Circuit, OpenedBy, State, half_open_end};
use crate::policy::EffectivePolicy;
use crate::types::time::ClusterTime;

impl Circuit {
    /// Whether the expiry of the current open period changes with the policy.
    pub(crate) fn follows_policy(&self) -> bool {
        let State::Open {
            follows_policy,
            opened_by,
            ..
        } = self.state
        else {
            return false;
        };
        follows_policy && opened_by != OpenedBy::OperatorBeforeUpdate
    }

    /// Keeps the end of a manual opening if this policy would shorten it. Returns whether it would.
    pub(crate) fn keep_manual_opening(&mut self, policy: &EffectivePolicy) -> bool {
        let changed = self.changed_expiry(policy).flatten();
        let State::Open {
            expires_at,
            follows_policy: true,
            opened_by,
            ..
        } = &mut self.state
        else {
            return false;
        };
        let is_shorter = changed.is_some_and(|changed| expires_at.is_none_or(|at| changed < at));
        let is_kept = is_shorter && *opened_by != OpenedBy::Policy;
        if is_kept {
            *opened_by = OpenedBy::OperatorBeforeUpdate;
        }
        is_kept
    }

    /// Undoes [`Circuit::keep_manual_opening`]: an operator has changed the expiry.
    pub(crate) fn follow_policy_again(&mut self) {
        if let State::Open {
            opened_by: by @ OpenedBy::OperatorBeforeUpdate,
            ..
        } = &mut self.state
        {
            *by = OpenedBy::Operator;
        }
    }

    /// Whether the closed circuit is in its ramp, also underneath a mode.
    pub(crate) fn has_ramp(&self, now: ClusterTime) -> bool {
        self.rule_state
            .as_ref()
            .is_some_and(|state| state.ramp_at(now).is_some())
    }

    /// When the current ramp ends by this policy, if that differs from the time that is set.
    pub(crate) fn changed_ramp_end(&self, policy: &EffectivePolicy, now: ClusterTime) -> Option<ClusterTime> {
        let ramp = self.rule_state.as_ref()?.ramp_at(now)?;
        Some(self.changed_at.plus_ms(policy.ramp_duration_ms)).filter(|end| *end != ramp.ends_at)
    }

    /// Changes when the current ramp ends.
    pub(crate) fn set_ramp_end(&mut self, ends_at: ClusterTime) {
        if let Some(ramp) = self.rule_state.as_mut().and_then(|state| state.ramp.as_mut()) {
            ramp.ends_at = ends_at;
        }
    }

    /// When an open circuit half-opens by this policy, if that differs from its current expiry.
    /// `Some(None)`: only a manual command ends the open period.
    pub(crate) fn changed_expiry(&self, policy: &EffectivePolicy) -> Option<Option<ClusterTime>> {
        let State::Open {
            opened_at,
            expires_at,
            jitter,
            ..
        } = self.state
        else {
            return None;
        };
        let duration_ms = self.period_ms(policy, jitter);
        let changed = duration_ms.map(|ms| opened_at.plus_ms(ms));
        (changed != expires_at).then_some(changed)
    }

    /// Changes when an open circuit half-opens. The policy then decides the open periods.
    pub(crate) fn set_expiry(&mut self, changed: Option<ClusterTime>) {
        if let State::Open { expires_at, .. } = &mut self.state {
            *expires_at = changed;
        }
        if let Some(fleet) = self.controlled_mut() {
            (fleet.period_ms, fleet.probe_order) = (None, None);
        }
    }

    /// When a half-open circuit ends this state by its policy, if that differs from the time that
    /// is set. `Some(None)`: never.
    pub(crate) fn changed_half_open_end(&self, policy: &EffectivePolicy) -> Option<Option<ClusterTime>> {
        let State::HalfOpen { probes, .. } = &self.state else {
            return None;
        };
        let end_at = half_open_end(policy, self.changed_at);
        (end_at != probes.end_at).then_some(end_at)
    }
}
