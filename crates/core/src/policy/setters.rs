//! Setters of a [`Policy`] that the table does not generate, and times as [`Duration`].

use std::time::Duration;

use crate::policy::{ClassRule, Expiry, Policy, Window};
use crate::types::ids::Name;

impl From<Duration> for Expiry {
    /// In milliseconds, rounded up.
    fn from(duration: Duration) -> Self {
        Self::Ms(whole_ms(duration))
    }
}

impl From<Duration> for Window {
    /// In milliseconds, rounded up.
    fn from(duration: Duration) -> Self {
        Self::Ms(whole_ms(duration))
    }
}

/// Converts the argument of a setter to the type of its field.
pub(super) trait IntoValue<T> {
    fn into_value(self) -> T;
}

impl<T> IntoValue<T> for T {
    fn into_value(self) -> T {
        self
    }
}

impl IntoValue<u64> for Duration {
    fn into_value(self) -> u64 {
        whole_ms(self)
    }
}

impl Policy {
    /// A policy without options: all are inherited.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets [`Policy::expiry`](field@Policy::expiry): a [`Duration`], or [`Expiry::Never`].
    #[must_use]
    pub fn expiry(mut self, expiry: impl Into<Expiry>) -> Self {
        self.expiry = Some(expiry.into());
        self
    }

    /// Sets [`Policy::window`](field@Policy::window): a [`Duration`], or [`Window::Calls`].
    #[must_use]
    pub fn window(mut self, window: impl Into<Window>) -> Self {
        self.window = Some(window.into());
        self
    }

    /// Adds the rule of an error class to [`Policy::classes`].
    #[must_use]
    pub fn class(mut self, class: &str, rule: ClassRule) -> Self {
        let classes = self.classes.get_or_insert_default();
        classes.insert(Name::new(class), rule);
        self
    }

    /// Sets [`Policy::background_services`](field@Policy::background_services).
    #[must_use]
    pub fn background_services<'a>(mut self, services: impl IntoIterator<Item = &'a str>) -> Self {
        self.background_services = Some(services.into_iter().map(Name::new).collect());
        self
    }
}

fn whole_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::ExpiryStrategy;
    use crate::status::state::StateName;

    #[test]
    fn every_option_can_be_set() {
        let set = Policy::new()
            .max_attempts(3)
            .expiry(Duration::from_secs(30))
            .expiry_strategy(ExpiryStrategy::Progressive)
            .initial_expiry(Duration::from_secs(1))
            .max_expiry(Duration::from_secs(600))
            .backoff_factor(1.5)
            .half_open_max_probes(4)
            .half_open_successes(2)
            .probe_timeout(Duration::from_secs(5))
            .window(Window::Calls(100))
            .minimum_calls(10)
            .failure_rate_threshold(0.5)
            .failure_count_threshold(50)
            .slow_call_duration(Duration::from_millis(250))
            .slow_call_rate_threshold(0.9)
            .slow_as_failure(true)
            .min_reporters(2)
            .class("timeout", ClassRule::MaxAttempts(3))
            .class("404", ClassRule::Ignored)
            .half_open_failures(3)
            .half_open_timeout(Duration::from_secs(60))
            .half_open_timeout_to(StateName::Closed)
            .ramp_duration(Duration::from_secs(20))
            .ramp_min(0.2)
            .expiry_jitter(0.3)
            .honor_retry_after(true)
            .adaptive(true)
            .window_per_client(true)
            .background_services(["reindex"]);
        let classes = [
            (Name::new("timeout"), ClassRule::MaxAttempts(3)),
            (Name::new("404"), ClassRule::Ignored),
        ];
        let expected = Policy {
            max_attempts: Some(3),
            expiry: Some(Expiry::Ms(30_000)),
            expiry_strategy: Some(ExpiryStrategy::Progressive),
            initial_expiry_ms: Some(1000),
            max_expiry_ms: Some(600_000),
            backoff_factor: Some(1.5),
            half_open_max_probes: Some(4),
            half_open_successes: Some(2),
            probe_timeout_ms: Some(5000),
            window: Some(Window::Calls(100)),
            minimum_calls: Some(10),
            failure_rate_threshold: Some(0.5),
            failure_count_threshold: Some(50),
            slow_call_duration_ms: Some(250),
            slow_call_rate_threshold: Some(0.9),
            slow_as_failure: Some(true),
            min_reporters: Some(2),
            classes: Some(classes.into()),
            half_open_failures: Some(3),
            half_open_timeout_ms: Some(60_000),
            half_open_timeout_to: Some(StateName::Closed),
            ramp_duration_ms: Some(20_000),
            ramp_min: Some(0.2),
            expiry_jitter: Some(0.3),
            honor_retry_after: Some(true),
            adaptive: Some(true),
            window_per_client: Some(true),
            background_services: Some([Name::new("reindex")].into()),
        };
        assert_eq!(set, expected);
        assert_eq!(Policy::new().expiry(Expiry::Never).expiry, Some(Expiry::Never));
        let window = Policy::new().window(Duration::from_secs(1)).window;
        assert_eq!(window, Some(Window::Ms(1000)));
    }

    #[test]
    fn times_are_rounded_up_and_never_wrap() {
        for (duration, ms) in [
            (Duration::ZERO, 0),
            (Duration::from_nanos(1), 1),
            (Duration::from_micros(1500), 2),
            (Duration::from_millis(7), 7),
            (Duration::MAX, u64::MAX),
        ] {
            assert_eq!(Expiry::from(duration), Expiry::Ms(ms), "{duration:?}");
        }
    }
}
