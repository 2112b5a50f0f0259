//! The section `[defaults]`: the initial policy of a cluster.

use std::time::Duration;

use serde::Deserialize;

use brama_core::circuit::StateName;
use brama_core::command::Bootstrap;
use brama_core::limits::{MAX_EXPIRY_MS, MAX_INACTIVE_THRESHOLD_MS, MIN_CLEANUP_INTERVAL_MS, WINDOW_MS};
use brama_core::policy::{ClassRules, Expiry, ExpiryStrategy, GlobalOptions, Policy, Window};
use brama_core::{Command, Machine, Refusal};
use brama_proto::convert::parse_class_rule;

use super::DefaultsConfig;
use super::error::ConfigError;
use super::raw::{RawDuration, RawDurationOrNever};
use super::raw_options::{RawDurationOrOff, RawNumberOrOff, RawRate, RawWindow};
use super::validate::Validator;

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawDefaults {
    max_attempts: Option<RawNumberOrOff>,
    expiry: Option<RawDurationOrNever>,
    expiry_strategy: Option<RawStrategy>,
    initial_expiry: Option<RawDuration>,
    max_expiry: Option<RawDuration>,
    backoff_factor: Option<f64>,
    half_open_max_probes: Option<u32>,
    half_open_successes: Option<u32>,
    probe_timeout: Option<RawDuration>,
    window: Option<RawWindow>,
    minimum_calls: Option<u32>,
    failure_rate_threshold: Option<RawRate>,
    failure_count_threshold: Option<RawNumberOrOff>,
    slow_call_duration: Option<RawDurationOrOff>,
    slow_call_rate_threshold: Option<RawRate>,
    slow_as_failure: Option<bool>,
    min_reporters: Option<u32>,
    classes: Option<Vec<String>>,
    half_open_failures: Option<u32>,
    half_open_timeout: Option<RawDurationOrOff>,
    half_open_timeout_to: Option<RawTimeoutState>,
    ramp_duration: Option<RawDurationOrOff>,
    ramp_min: Option<RawRate>,
    expiry_jitter: Option<RawRate>,
    honor_retry_after: Option<bool>,
    adaptive: Option<bool>,
    window_per_client: Option<bool>,
    inactive_threshold: Option<RawDuration>,
    cleanup_interval: Option<RawDuration>,
    configured_inactive_threshold: Option<RawDuration>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RawStrategy {
    Fixed,
    Progressive,
}

/// The state after `half_open_timeout`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RawTimeoutState {
    Open,
    Closed,
}

impl Validator<'_> {
    pub(super) fn defaults(&self, raw: &RawDefaults) -> Result<DefaultsConfig, ConfigError> {
        let expiry_ms = |key: &str, given: Option<RawDuration>| {
            given
                .map(|RawDuration(duration)| self.ms(key, duration, 1, MAX_EXPIRY_MS, "1ms and 30days"))
                .transpose()
        };
        let expiry = match raw.expiry {
            None => None,
            Some(RawDurationOrNever::Never) => Some(Expiry::Never),
            Some(RawDurationOrNever::Duration(duration)) => self
                .ms(
                    "defaults.expiry",
                    duration,
                    1,
                    MAX_EXPIRY_MS,
                    "1ms and 30days, or \"never\"",
                )
                .map(Expiry::Ms)
                .map(Some)?,
        };
        let optional_ms = |key: &str, given: Option<RawDurationOrOff>| {
            given
                .map(|RawDurationOrOff(duration)| {
                    self.ms(key, duration, 0, MAX_EXPIRY_MS, "1ms and 30days, or \"off\"")
                })
                .transpose()
        };
        let window = match raw.window {
            None => None,
            Some(RawWindow::Calls(calls)) => Some(Window::Calls(calls)),
            Some(RawWindow::Duration(duration)) => {
                let (min, max) = (*WINDOW_MS.start(), *WINDOW_MS.end());
                let allowed = "1s and 1h, or 2 to 100000 calls";
                Some(Window::Ms(self.ms(
                    "defaults.window",
                    duration,
                    min,
                    max,
                    allowed,
                )?))
            }
        };
        let rate = |given: Option<RawRate>| given.map(|RawRate(rate)| rate);
        let policy = Policy {
            max_attempts: raw.max_attempts.map(|max| max.or_off(u32::MAX)),
            expiry,
            expiry_strategy: raw.expiry_strategy.map(|strategy| match strategy {
                RawStrategy::Fixed => ExpiryStrategy::Fixed,
                RawStrategy::Progressive => ExpiryStrategy::Progressive,
            }),
            initial_expiry_ms: expiry_ms("defaults.initial_expiry", raw.initial_expiry)?,
            max_expiry_ms: expiry_ms("defaults.max_expiry", raw.max_expiry)?,
            backoff_factor: raw.backoff_factor,
            half_open_max_probes: raw.half_open_max_probes,
            half_open_successes: raw.half_open_successes,
            probe_timeout_ms: expiry_ms("defaults.probe_timeout", raw.probe_timeout)?,
            window,
            minimum_calls: raw.minimum_calls,
            failure_rate_threshold: rate(raw.failure_rate_threshold),
            failure_count_threshold: raw.failure_count_threshold.map(|max| max.or_off(0)),
            slow_call_duration_ms: optional_ms("defaults.slow_call_duration", raw.slow_call_duration)?,
            slow_call_rate_threshold: rate(raw.slow_call_rate_threshold),
            slow_as_failure: raw.slow_as_failure,
            min_reporters: raw.min_reporters,
            classes: raw
                .classes
                .as_deref()
                .map(|rules| self.classes(rules))
                .transpose()?,
            half_open_failures: raw.half_open_failures,
            half_open_timeout_ms: optional_ms("defaults.half_open_timeout", raw.half_open_timeout)?,
            half_open_timeout_to: raw.half_open_timeout_to.map(|state| match state {
                RawTimeoutState::Open => StateName::Open,
                RawTimeoutState::Closed => StateName::Closed,
            }),
            ramp_duration_ms: optional_ms("defaults.ramp_duration", raw.ramp_duration)?,
            ramp_min: rate(raw.ramp_min),
            expiry_jitter: rate(raw.expiry_jitter),
            honor_retry_after: raw.honor_retry_after,
            adaptive: raw.adaptive,
            window_per_client: raw.window_per_client,
        };
        let inactive = raw.inactive_threshold.map(|RawDuration(duration)| {
            self.ms(
                "defaults.inactive_threshold",
                duration,
                1,
                MAX_INACTIVE_THRESHOLD_MS,
                "1ms and 365days",
            )
        });
        let configured = raw.configured_inactive_threshold.map(|RawDuration(duration)| {
            self.ms(
                "defaults.configured_inactive_threshold",
                duration,
                1,
                MAX_INACTIVE_THRESHOLD_MS,
                "1ms and 365days",
            )
        });
        let cleanup = raw.cleanup_interval.map(|RawDuration(duration)| {
            self.ms(
                "defaults.cleanup_interval",
                duration,
                MIN_CLEANUP_INTERVAL_MS,
                MAX_EXPIRY_MS,
                "10ms and 30days",
            )
        });
        let global = GlobalOptions {
            inactive_threshold_ms: inactive.transpose()?,
            cleanup_interval_ms: cleanup.transpose()?,
            configured_inactive_threshold_ms: configured.transpose()?,
        };
        // Applies the validation of the state machine, which also validates the first command of a
        // cluster. Its field names differ: `policy.max_expiry_ms` is `defaults.max_expiry` here.
        let first = Bootstrap {
            defaults: policy.clone(),
            global_defaults: global,
            ..Bootstrap::default()
        };
        Machine::new()
            .precheck(&Command::Bootstrap(Box::new(first)))
            .map_err(|refusal| match refusal {
                Refusal::InvalidArgument { field, problem } => {
                    let option = field.rsplit('.').find(|part| *part != "ms").unwrap_or_default();
                    self.invalid(&format!("defaults.{}", option.trim_end_matches("_ms")), problem)
                }
                other => self.invalid("defaults", other.to_string()),
            })?;
        Ok(DefaultsConfig { policy, global })
    }

    fn classes(&self, rules: &[String]) -> Result<ClassRules, ConfigError> {
        let rules = rules.iter().map(|text| {
            parse_class_rule(text).ok_or_else(|| {
                let problem =
                    format!("has {text:?}: write CLASS=N, CLASS=off or CLASS=ignored, such as \"timeout=3\"");
                self.invalid("defaults.classes", problem)
            })
        });
        rules.collect()
    }

    /// Converts a duration to whole milliseconds. `allowed` describes the bounds.
    fn ms(
        &self,
        key: &str,
        duration: Duration,
        min: u64,
        max: u64,
        allowed: &str,
    ) -> Result<u64, ConfigError> {
        let whole = duration.subsec_nanos().is_multiple_of(1_000_000);
        match u64::try_from(duration.as_millis()) {
            Ok(ms) if whole && (min..=max).contains(&ms) => Ok(ms),
            _ => Err(self.invalid(key, format!("must be whole milliseconds, between {allowed}"))),
        }
    }
}
