//! Checks policies.

use crate::limits::{
    MAX_EXPIRY_MS, MAX_HALF_OPEN_SUCCESSES, MAX_INACTIVE_THRESHOLD_MS, MAX_PROBES, MIN_CLEANUP_INTERVAL_MS,
};
use crate::policy::{EffectivePolicy, Expiry, GlobalOptions, Policy};
use crate::reply::Refusal;

impl Policy {
    /// Checks each value, and that the values of this policy fit each other.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `policy.<option>`.
    pub fn validate(&self) -> Result<(), Refusal> {
        check_count("policy.max_attempts", self.max_attempts, u32::MAX)?;
        if let Some(expiry) = self.expiry {
            expiry.validate("policy.expiry")?;
        }
        check_duration(
            "policy.initial_expiry_ms",
            self.initial_expiry_ms,
            1,
            MAX_EXPIRY_MS,
        )?;
        check_duration("policy.max_expiry_ms", self.max_expiry_ms, 1, MAX_EXPIRY_MS)?;
        check_expiry_range(self.initial_expiry_ms, self.max_expiry_ms)?;
        if let Some(factor) = self.backoff_factor
            && !(1.0..=100.0).contains(&factor)
        {
            return Err(Refusal::invalid(
                "policy.backoff_factor",
                format!("is {factor}, must be 1.0 ..= 100.0"),
            ));
        }
        check_count(
            "policy.half_open_max_probes",
            self.half_open_max_probes,
            MAX_PROBES,
        )?;
        check_count(
            "policy.half_open_successes",
            self.half_open_successes,
            MAX_HALF_OPEN_SUCCESSES,
        )?;
        check_duration("policy.probe_timeout_ms", self.probe_timeout_ms, 1, MAX_EXPIRY_MS)?;
        self.validate_added()
    }

    /// Checks a change of a policy, from `before` to `self`. `all`: the changed policy together
    /// with the options that it inherits, or that inherit from it.
    ///
    /// Options that the change does not affect were checked when they were set.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `policy.initial_expiry_ms`.
    pub(crate) fn check_change(&self, before: &Self, all: &Self) -> Result<(), Refusal> {
        let range = |policy: &Self| (policy.initial_expiry_ms, policy.max_expiry_ms);
        if range(self) == range(before) {
            return Ok(());
        }
        check_expiry_range(all.initial_expiry_ms, all.max_expiry_ms)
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
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `policy.initial_expiry_ms`.
    pub(crate) fn validate(&self) -> Result<(), Refusal> {
        check_expiry_range(self.initial_expiry_ms, self.max_expiry_ms)
    }
}

pub(super) fn check_count(field: &'static str, value: Option<u32>, max: u32) -> Result<(), Refusal> {
    match value {
        Some(value) if value == 0 || value > max => {
            let allowed = if max == u32::MAX {
                "at least 1".to_owned()
            } else {
                format!("1 ..= {max}")
            };
            Err(Refusal::invalid(field, format!("is {value}, must be {allowed}")))
        }
        _ => Ok(()),
    }
}

pub(super) fn check_duration(
    field: &'static str,
    value: Option<u64>,
    min: u64,
    max: u64,
) -> Result<(), Refusal> {
    match value {
        Some(value) if value < min || value > max => Err(Refusal::invalid(
            field,
            format!("is {value} ms, must be {min} ms ..= {max} ms"),
        )),
        _ => Ok(()),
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
