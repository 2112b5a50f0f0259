//! The table of policy options. Inheritance, validation, display, configuration keys and the JSON
//! schema follow from it. `CONTRIBUTING.md` says how to add an option.

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::setters::IntoValue;
use super::spec::{Kind, OptionSpec, Value, options};
use super::{ClassRules, EffectivePolicy, Expiry, ExpiryStrategy, OptionSet, Policy, Window, built_in};
use crate::feature_level::{FeatureLevel, deserialize_since, serialize_since};
use crate::limits::{MAX_HALF_OPEN_SUCCESSES, MAX_PROBES, MAX_REPORTERS};
use crate::status::state::StateName;
use crate::types::named_enum::named_enum;

// Variant, name(argument of a generated setter), kind, feature level,
//     field: type = built-in value;
//
// The positions of the rows are stored, so a new one goes to the end.
options! {
    PolicyOption {
        MaxAttempts, max_attempts(u32), Kind::CountOrOff { off: u32::MAX },
            max_attempts: u32 = built_in::MAX_ATTEMPTS;
        Expiry, expiry, Kind::Expiry,
            expiry: Expiry = built_in::EXPIRY;
        ExpiryStrategy, expiry_strategy(ExpiryStrategy), Kind::Strategy,
            expiry_strategy: ExpiryStrategy = built_in::EXPIRY_STRATEGY;
        InitialExpiry, initial_expiry(Duration), Kind::Duration,
            initial_expiry_ms: u64;
        MaxExpiry, max_expiry(Duration), Kind::Duration,
            max_expiry_ms: u64;
        BackoffFactor, backoff_factor(f64), Kind::Factor { max: 100 },
            backoff_factor: f64 = built_in::BACKOFF_FACTOR;
        HalfOpenMaxProbes, half_open_max_probes(u32), Kind::Count { max: MAX_PROBES },
            half_open_max_probes: u32 = built_in::HALF_OPEN_MAX_PROBES;
        HalfOpenSuccesses, half_open_successes(u32), Kind::Count { max: MAX_HALF_OPEN_SUCCESSES },
            half_open_successes: u32 = built_in::HALF_OPEN_SUCCESSES;
        ProbeTimeout, probe_timeout(Duration), Kind::Duration,
            probe_timeout_ms: u64 = built_in::PROBE_TIMEOUT_MS;
    }
    AddedOption {
        Window, window, Kind::Window, THIRD,
            window: Window = built_in::WINDOW;
        MinimumCalls, minimum_calls(u32), Kind::Count { max: u32::MAX }, THIRD,
            minimum_calls: u32 = built_in::MINIMUM_CALLS;
        FailureRateThreshold, failure_rate_threshold(f64), Kind::RateOrOff, THIRD,
            failure_rate_threshold: f64 = 0.0;
        FailureCountThreshold, failure_count_threshold(u32), Kind::CountOrOff { off: 0 }, THIRD,
            failure_count_threshold: u32 = 0;
        SlowCallDuration, slow_call_duration(Duration), Kind::DurationOrOff, THIRD,
            slow_call_duration_ms: u64 = 0;
        SlowCallRateThreshold, slow_call_rate_threshold(f64), Kind::Rate, THIRD,
            slow_call_rate_threshold: f64 = built_in::SLOW_CALL_RATE_THRESHOLD;
        SlowAsFailure, slow_as_failure(bool), Kind::Switch, THIRD,
            slow_as_failure: bool = false;
        MinReporters, min_reporters(u32), Kind::Count { max: MAX_REPORTERS }, THIRD,
            min_reporters: u32 = built_in::MIN_REPORTERS;
        Classes, classes, Kind::Classes, THIRD,
            classes: ClassRules = ClassRules::new();
        HalfOpenFailures, half_open_failures(u32), Kind::Count { max: MAX_HALF_OPEN_SUCCESSES }, THIRD,
            half_open_failures: u32 = built_in::HALF_OPEN_FAILURES;
        HalfOpenTimeout, half_open_timeout(Duration), Kind::DurationOrOff, THIRD,
            half_open_timeout_ms: u64 = 0;
        HalfOpenTimeoutTo, half_open_timeout_to(StateName), Kind::OpenOrClosed, THIRD,
            half_open_timeout_to: StateName = built_in::HALF_OPEN_TIMEOUT_TO;
        RampDuration, ramp_duration(Duration), Kind::DurationOrOff, THIRD,
            ramp_duration_ms: u64 = 0;
        RampMin, ramp_min(f64), Kind::Rate, THIRD,
            ramp_min: f64 = built_in::RAMP_MIN;
        ExpiryJitter, expiry_jitter(f64), Kind::RateOrOff, THIRD,
            expiry_jitter: f64 = 0.0;
        HonorRetryAfter, honor_retry_after(bool), Kind::Switch, THIRD,
            honor_retry_after: bool = false;
        Adaptive, adaptive(bool), Kind::Switch, EIGHTH,
            adaptive: bool = false;
        WindowPerClient, window_per_client(bool), Kind::Switch, NINTH,
            window_per_client: bool = false;
    }
}

impl PolicyOption {
    /// The option with this name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|option| option.name() == name)
    }

    /// Whether the option exists only for the whole cluster.
    pub const fn is_global(self) -> bool {
        matches!(self, Self::InactiveThreshold | Self::CleanupInterval)
    }
}

impl AddedOption {
    /// The name of the field of [`Policy`], which is also that in the protocol.
    pub const fn field(self) -> &'static str {
        OPTIONS[self.row()].field
    }

    /// The option with this name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|option| option.name() == name)
    }

    /// The feature level that has added it.
    pub(crate) const fn level(self) -> FeatureLevel {
        OPTIONS[self.row()].level
    }

    pub(super) const fn row(self) -> usize {
        FIRST_OPTIONS + self as usize
    }
}

/// The number of rows of the first release.
pub(super) const FIRST_OPTIONS: usize = OPTIONS.len() - AddedOption::ALL.len();

#[cfg(test)]
mod tests {
    use super::*;
    use crate::feature_level::encode;

    #[test]
    fn fields_of_policy_are_stored_from_the_level_of_their_row() {
        for level in (1..=FeatureLevel::NEWEST.number()).map(FeatureLevel::from_number) {
            let options = OPTIONS.iter().filter(|option| option.level <= level);
            // `None` takes one byte.
            assert_eq!(
                encode(level, &Policy::new(), vec![]).len(),
                options.count(),
                "level {level}"
            );
        }
    }
}
