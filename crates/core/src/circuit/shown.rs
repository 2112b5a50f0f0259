//! Computes the effective state of a circuit, which is the one that clients see and obey.
//!
//! That is usually the circuit's own state. A mode overrules it: with `forced_open`, for example,
//! clients see an open circuit while the state underneath can be closed.

use std::sync::Arc;

use super::{Circuit, OpenedBy, State};
use crate::circuit::controls::Controls;
use crate::limits::MAX_REPLACED_MODES;
use crate::policy::OptionSet;
use crate::selector::Selector;
use crate::status::condition::{Condition, Signs};
use crate::status::mode::{Mode, ModeSetting, ModeStatus, ReplacedMode, UnderlyingState};
use crate::status::state::StateName;
use crate::types::time::ClusterTime;

/// The state that clients obey.
#[derive(Clone, Debug)]
pub(crate) struct ShownState {
    pub(crate) state: StateName,
    /// Also set while the circuit is half-open.
    pub(crate) opened_at: Option<ClusterTime>,
    /// When the open period ends.
    pub(crate) expires_at: Option<ClusterTime>,
    /// Why the circuit is not closed.
    pub(crate) reason: Option<Arc<str>>,
}

impl Circuit {
    /// `None`: no mode is set.
    pub(crate) fn mode_setting(&self) -> Option<&Arc<ModeSetting>> {
        self.controls.as_ref()?.mode.as_ref()
    }

    pub(crate) fn mode(&self) -> Mode {
        self.mode_setting().map_or(Mode::Normal, |setting| setting.mode)
    }

    /// The name of the state that clients obey.
    pub(crate) fn shown_name(&self) -> StateName {
        self.mode().shown_state(self.state_name())
    }

    /// The condition that events follow.
    pub(crate) fn replicated_condition(&self) -> Condition {
        let signs = self.signs();
        Condition::of(Signs {
            is_limited: signs.is_limited || self.ramp_timer().is_some(),
            ..signs
        })
    }

    /// The condition without failures. Below feature level 11, a ramp ends without a change.
    pub(crate) fn condition_at(&self, now: ClusterTime) -> Condition {
        match self.replicated_condition() {
            Condition::Healthy if self.has_ramp(now) => Condition::Limited,
            condition => condition,
        }
    }

    /// When a timer ends the ramp, also underneath a mode.
    pub(crate) fn ramp_timer(&self) -> Option<ClusterTime> {
        let ramp = self.rule_state.as_ref()?.ramp.as_ref()?;
        ramp.has_timer.then_some(ramp.ends_at)
    }

    /// Whether a selector matches at `now`, apart from its idle time.
    pub(crate) fn matches_at(&self, selector: &Selector, now: ClusterTime) -> bool {
        self.matches(selector)
            && (selector.conditions.is_empty() || selector.conditions.contains(&self.condition_at(now)))
            && (!selector.removable || self.is_removable())
    }

    /// Whether the cleanup can remove the circuit, because that undoes no decision of an operator.
    pub(crate) fn is_removable(&self) -> bool {
        let stays_open = match self.state {
            State::Open {
                expires_at,
                opened_by,
                ..
            } => expires_at.is_none() || !matches!(opened_by, OpenedBy::Policy | OpenedBy::RetryAfter),
            State::Closed | State::HalfOpen { .. } => false,
        };
        !stays_open && self.mode() == Mode::Normal
    }

    /// Whether a selector matches, apart from its `conditions` and its idle time.
    pub(crate) fn matches(&self, selector: &Selector) -> bool {
        selector.matches_name(&self.name)
            && selector.matches_metadata(&self.metadata)
            && selector.matches_state(self.shown_name(), self.mode())
    }

    /// The state that clients obey.
    pub(crate) fn shown_state(&self) -> ShownState {
        match self.mode_setting() {
            None => self.own_state(),
            Some(setting) if setting.mode == Mode::ForcedOpen => ShownState {
                state: StateName::Open,
                opened_at: Some(setting.set_at),
                expires_at: setting.ends_at,
                reason: setting.reason.clone(),
            },
            Some(_) => ShownState {
                state: StateName::Closed,
                opened_at: None,
                expires_at: None,
                reason: None,
            },
        }
    }

    /// The state that the circuit has by its policy.
    fn own_state(&self) -> ShownState {
        let (opened_at, expires_at, reason) = match &self.state {
            State::Closed => (None, None, None),
            State::Open {
                opened_at,
                expires_at,
                reason,
                ..
            } => (Some(*opened_at), *expires_at, reason.clone()),
            State::HalfOpen {
                opened_at, reason, ..
            } => (Some(*opened_at), None, reason.clone()),
        };
        ShownState {
            state: self.state_name(),
            opened_at,
            expires_at,
            reason,
        }
    }

    /// The mode, and the state underneath. `None`: no mode is set.
    pub(crate) fn mode_status(&self) -> Option<ModeStatus> {
        let (setting, own) = (self.mode_setting()?, self.own_state());
        Some(ModeStatus {
            mode: setting.mode,
            set_at: setting.set_at,
            ends_at: setting.ends_at,
            reason: setting.reason.clone(),
            caller: setting.caller.clone(),
            replaced: self
                .replaced_modes()
                .map(|replaced| ReplacedMode {
                    mode: replaced.mode,
                    ends_at: replaced.ends_at,
                    reason: replaced.reason.clone(),
                })
                .collect(),
            underlying: UnderlyingState {
                state: own.state,
                opened_at: own.opened_at,
                expires_at: own.expires_at,
                changed_at: self.changed_at,
            },
        })
    }

    /// The modes that return when the current one ends, in this order.
    pub(crate) fn replaced_modes(&self) -> impl Iterator<Item = &Arc<ModeSetting>> {
        self.controls
            .iter()
            .flat_map(|controls| controls.replaced_modes.iter().rev())
    }

    /// Keeps the modes that outlast the next one. Call it before that is set.
    pub(crate) fn keep_longer_modes(&mut self, next: Option<&ModeSetting>) {
        let ends_at = next.and_then(|next| next.ends_at);
        self.change_controls(|controls| {
            let modes = &mut controls.replaced_modes;
            modes.extend(controls.mode.clone());
            modes.retain(|mode| ends_at.is_some_and(|ends_at| mode.holds_at(ends_at)));
            // The longest modes stay.
            modes.truncate(MAX_REPLACED_MODES);
            modes.shrink_to_fit();
        });
    }

    /// Sets or ends the mode.
    pub(crate) fn set_mode(&mut self, setting: Option<Arc<ModeSetting>>) {
        let all_passed = self.mode() != Mode::Normal && self.shown_name() == StateName::Closed;
        if setting.is_none() && all_passed {
            // The dependency has the full load already.
            self.change_rule_state(|state| state.ramp = None);
        }
        if let Some(fleet) = self.fleet_mut() {
            // A mode ends the suspensions of clients, and under it no client has obeyed one.
            fleet.end_suspensions();
        }
        self.change_controls(|controls| controls.mode = setting);
    }

    /// Until when clients admit only a share of the calls.
    pub(crate) fn ramp_ends_at(&self, now: ClusterTime) -> Option<ClusterTime> {
        let ramp = self.rule_state.as_ref()?.ramp_at(now)?;
        (self.mode() == Mode::Normal).then_some(ramp.ends_at)
    }

    /// Shares the mode of a circuit from a snapshot with the circuit before it, if both are equal.
    pub(crate) fn share_mode(&mut self, last: &mut Option<Arc<ModeSetting>>) {
        let Some(mode) = self.controls.as_mut().and_then(|controls| controls.mode.as_mut()) else {
            return;
        };
        match last {
            Some(last) if last == mode => *mode = last.clone(),
            _ => *last = Some(mode.clone()),
        }
    }

    /// See [`EffectivePolicy::revision`](crate::policy::EffectivePolicy).
    pub(crate) fn policy_revision(&self) -> u64 {
        self.controls
            .as_ref()
            .map_or(0, |controls| controls.policy_revision)
    }

    pub(crate) fn set_policy_revision(&mut self, revision: u64) {
        self.change_controls(|controls| controls.policy_revision = revision);
    }

    pub(crate) fn configured(&self) -> Option<OptionSet> {
        self.controls.as_ref()?.configured
    }

    pub(crate) fn set_configured(&mut self, options: Option<OptionSet>) {
        self.change_controls(|controls| controls.configured = options);
    }

    /// Frees the memory if nothing is set any more.
    pub(super) fn change_controls(&mut self, change: impl FnOnce(&mut Controls)) {
        let mut controls = self.controls.take().unwrap_or_default();
        change(&mut controls);
        self.controls = (*controls != Controls::default()).then_some(controls);
    }
}
