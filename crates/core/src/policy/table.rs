//! The table of policy options. Inheritance, validation, display, conversions, flags, the keys of
//! the configuration and of policy files, and the JSON schema follow from it.
//! `CONTRIBUTING.md` says how to add an option.

use std::time::Duration;

use super::setters::IntoValue;
use super::spec::{Kind, OptionSpec, Value, effective_type, options};
use super::{
    ClassRules, Expiry, ExpiryStrategy, InheritedOptions, OptionSet, Policy, Services, Window, built_in,
};
use crate::feature_level::FeatureLevel;
use crate::limits::{MAX_HALF_OPEN_SUCCESSES, MAX_PROBES, MAX_REPORTERS};
use crate::status::state::StateName;
use crate::types::ids::Name;
use crate::types::named_enum::named_enum;

// The help of the flag.
// Variant, name(argument of a generated setter), kind, feature level,
//     field: type = built-in value;
//
// The positions of the rows are stored, so a new one goes to the end.
options! {
    /// Number of failures in a row that opens the circuit, or off
    MaxAttempts, max_attempts(u32), Kind::CountOrOff { off: u32::MAX }, FIRST,
        max_attempts: u32 = built_in::MAX_ATTEMPTS;
    /// How long the circuit stays open, e.g. 30s or 5m; never: until it is closed manually
    Expiry, expiry, Kind::Expiry, FIRST,
        expiry: Expiry = built_in::EXPIRY;
    /// fixed: each open period has the same length; progressive: they get longer until the
    /// circuit closes
    ExpiryStrategy, expiry_strategy(ExpiryStrategy), Kind::Strategy, FIRST,
        expiry_strategy: ExpiryStrategy = built_in::EXPIRY_STRATEGY;
    /// Progressive: length of the first open period
    InitialExpiry, initial_expiry(Duration), Kind::Duration, FIRST,
        initial_expiry_ms: u64;
    /// Progressive: maximum length of an open period
    MaxExpiry, max_expiry(Duration), Kind::Duration, FIRST,
        max_expiry_ms: u64;
    /// Progressive: factor from one open period to the next, 1.0 to 100.0
    BackoffFactor, backoff_factor(f64), Kind::Factor { max: 100 }, FIRST,
        backoff_factor: f64 = 2.0;
    /// Number of probes that may run at the same time while half-open, over all clients
    HalfOpenMaxProbes, half_open_max_probes(u32), Kind::Count { max: MAX_PROBES }, FIRST,
        half_open_max_probes: u32 = 1;
    /// Number of successful probes that closes the circuit
    HalfOpenSuccesses, half_open_successes(u32), Kind::Count { max: MAX_HALF_OPEN_SUCCESSES }, FIRST,
        half_open_successes: u32 = 1;
    /// How long to wait for the report of a probe before another one may take its place
    ProbeTimeout, probe_timeout(Duration), Kind::Duration, FIRST,
        probe_timeout_ms: u64 = 30_000;
    /// The calls over which rates and counts are computed, e.g. 10s or "100 calls"
    Window, window, Kind::Window, THIRD,
        window: Window = built_in::WINDOW;
    /// Number of calls in the window that rates need
    MinimumCalls, minimum_calls(u32), Kind::Count { max: u32::MAX }, THIRD,
        minimum_calls: u32 = built_in::MINIMUM_CALLS;
    /// Share of failed calls that opens the circuit, e.g. 50% or 0.5, or off
    FailureRateThreshold, failure_rate_threshold(f64), Kind::RateOrOff, THIRD,
        failure_rate_threshold: f64 = 0.0;
    /// Number of failed calls in the window that opens the circuit, or off
    FailureCountThreshold, failure_count_threshold(u32), Kind::CountOrOff { off: 0 }, THIRD,
        failure_count_threshold: u32 = 0;
    /// Calls that take longer are slow, or off
    SlowCallDuration, slow_call_duration(Duration), Kind::DurationOrOff, THIRD,
        slow_call_duration_ms: u64 = 0;
    /// Share of slow calls that opens the circuit, e.g. 80%
    SlowCallRateThreshold, slow_call_rate_threshold(f64), Kind::Rate, THIRD,
        slow_call_rate_threshold: f64 = built_in::SLOW_CALL_RATE_THRESHOLD;
    /// Whether slow calls count as failed calls in the window
    SlowAsFailure, slow_as_failure(bool), Kind::Switch, THIRD,
        slow_as_failure: bool = false;
    /// Number of clients that must report the failures, 1 to 16
    MinReporters, min_reporters(u32), Kind::Count { max: MAX_REPORTERS }, THIRD,
        min_reporters: u32 = 1;
    /// Number of failures in a row of an error class that opens the circuit, or off, or
    /// ignored, or none to remove its rule; may be repeated, and other classes keep their
    /// rules (--class none removes all)
    Classes, classes, Kind::Classes, THIRD,
        classes: ClassRules = ClassRules::new();
    /// Number of failed probes that opens a half-open circuit again
    HalfOpenFailures, half_open_failures(u32), Kind::Count { max: MAX_HALF_OPEN_SUCCESSES }, THIRD,
        half_open_failures: u32 = 1;
    /// How long the circuit can be half-open, or off
    HalfOpenTimeout, half_open_timeout(Duration), Kind::DurationOrOff, THIRD,
        half_open_timeout_ms: u64 = 0;
    /// The state after --half-open-timeout
    HalfOpenTimeoutTo, half_open_timeout_to(StateName), Kind::OpenOrClosed, THIRD,
        half_open_timeout_to: StateName = built_in::HALF_OPEN_TIMEOUT_TO;
    /// How long clients admit only a rising share of the calls after the circuit closed, or off
    RampDuration, ramp_duration(Duration), Kind::DurationOrOff, THIRD,
        ramp_duration_ms: u64 = 0;
    /// The share of the calls at the start of the ramp, e.g. 10%
    RampMin, ramp_min(f64), Kind::Rate, THIRD,
        ramp_min: f64 = 0.1;
    /// Lengthens each open period by a random part of itself, up to this share, or off
    ExpiryJitter, expiry_jitter(f64), Kind::RateOrOff, THIRD,
        expiry_jitter: f64 = 0.0;
    /// Whether a failure with a time to retry after opens the circuit for that time
    HonorRetryAfter, honor_retry_after(bool), Kind::Switch, THIRD,
        honor_retry_after: bool = false;
    /// Whether to shed calls by the results of the whole fleet, instead of opening for all
    Adaptive, adaptive(bool), Kind::Switch, EIGHTH,
        adaptive: bool = false;
    /// Whether --minimum-calls and a window of calls grow with the number of clients
    WindowPerClient, window_per_client(bool), Kind::Switch, NINTH,
        window_per_client: bool = false;
    /// Adaptive: the services to deprioritize first under a limit, e.g. reindex,export, or none
    BackgroundServices, background_services, Kind::Services, FOURTEENTH,
        background_services: Services = Services::new();
}

impl PolicyOption {
    /// The option with this name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|option| option.name() == name)
    }

    /// Whether the option exists only for the whole cluster.
    pub const fn is_global(self) -> bool {
        self as usize >= OPTIONS.len()
    }

    /// The name of the field of [`Policy`] or [`GlobalOptions`](super::GlobalOptions), which is
    /// also its name in the protocol.
    pub const fn field(self) -> &'static str {
        match self {
            Self::InactiveThreshold => "inactive_threshold_ms",
            Self::CleanupInterval => "cleanup_interval_ms",
            Self::ConfiguredInactiveThreshold => "configured_inactive_threshold_ms",
            _ => OPTIONS[self as usize].field,
        }
    }

    /// The row of the table. `None` for an option that only the cluster has.
    pub(crate) fn spec(self) -> Option<&'static OptionSpec> {
        OPTIONS.get(self as usize)
    }
}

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
