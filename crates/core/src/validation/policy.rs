//! Checks policies.

use super::option::check_duration;
use crate::command::reply::Refusal;
use crate::limits::{MAX_CLASSES, MAX_EXPIRY_MS, MAX_INACTIVE_THRESHOLD_MS, MIN_CLEANUP_INTERVAL_MS};
use crate::policy::spec::OPTIONS;
use crate::policy::{EffectivePolicy, Expiry, GlobalOptions, Policy, PolicyOption};

impl Policy {
    /// Checks each value, and that the values of this policy fit each other.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `policy.<option>`.
    pub fn validate(&self) -> Result<(), Refusal> {
        for option in OPTIONS {
            let Some(value) = option.value(self) else { continue };
            option.check(value)?;
            // The order of the checks is part of the state hash.
            if option.name == PolicyOption::MaxExpiry.name() {
                check_expiry_range(self.initial_expiry_ms, self.max_expiry_ms)?;
            }
        }
        Ok(())
    }

    /// Checks a change of a policy, from `before` to `self`. `all`: the changed policy together
    /// with the options that it inherits, or that inherit from it.
    ///
    /// Options that the change does not affect were checked when they were set.
    pub(crate) fn check_change(&self, before: &Self, all: &Self) -> Result<(), Refusal> {
        let range = |policy: &Self| (policy.initial_expiry_ms, policy.max_expiry_ms);
        if range(self) == range(before) {
            return Ok(());
        }
        check_expiry_range(all.initial_expiry_ms, all.max_expiry_ms)
    }

    /// Checks that a change by hand pushes no rule of a class out. `self` and `before` have the
    /// rules of all layers.
    pub(crate) fn check_room(&self, before: &Self) -> Result<(), Refusal> {
        let [count, earlier] = [self, before].map(|all| all.classes.as_ref().map_or(0, |rules| rules.len()));
        if count <= MAX_CLASSES.max(earlier) {
            return Ok(());
        }
        let problem = format!(
            "would have {count} classes together with the rules that stay, at most {MAX_CLASSES} are allowed: \
             remove a rule with `--class CLASS=none`"
        );
        Err(Refusal::invalid("policy.classes", problem))
    }
}

impl GlobalOptions {
    /// Checks each value.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `global.<option>`.
    pub fn validate(&self) -> Result<(), Refusal> {
        check_duration(
            "global.inactive_threshold_ms",
            self.inactive_threshold_ms,
            1,
            MAX_INACTIVE_THRESHOLD_MS,
        )?;
        check_duration(
            "global.configured_inactive_threshold_ms",
            self.configured_inactive_threshold_ms,
            1,
            MAX_INACTIVE_THRESHOLD_MS,
        )?;
        check_duration(
            "global.cleanup_interval_ms",
            self.cleanup_interval_ms,
            MIN_CLEANUP_INTERVAL_MS,
            MAX_EXPIRY_MS,
        )
    }
}

impl Expiry {
    /// Checks the value.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `field`.
    pub fn validate(self, field: &'static str) -> Result<(), Refusal> {
        match self {
            Self::Ms(ms) => check_duration(field, Some(ms), 1, MAX_EXPIRY_MS),
            Self::Never => Ok(()),
        }
    }
}

impl EffectivePolicy {
    /// Checks that the effective values fit each other. Only used at the first feature level.
    pub(crate) fn validate(&self) -> Result<(), Refusal> {
        check_expiry_range(self.initial_expiry_ms, self.max_expiry_ms)
    }
}

fn check_expiry_range(initial: Option<u64>, max: Option<u64>) -> Result<(), Refusal> {
    match (initial, max) {
        (Some(initial), Some(max)) if initial > max => Err(Refusal::invalid(
            "policy.initial_expiry_ms",
            format!("is {initial} ms, more than max_expiry, which is {max} ms"),
        )),
        _ => Ok(()),
    }
}
