//! Policies of circuits, and how they are inherited.
//!
//! An option that is not set on the circuit is inherited: from its
//! [profile](crate::layers::profile), then from the runtime global policy, then from the bootstrap
//! defaults, then from the [built-in](built_in) values.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

// It comes first, because it defines a macro that other modules use.
#[macro_use]
mod table;

pub mod built_in;
mod change;
mod class_rules;
mod classes;
mod effective;
pub(crate) mod encoding;
mod origin;
pub mod relevance;
mod setters;
#[doc(hidden)]
pub mod spec;
mod warnings;

pub(crate) use self::change::OptionSet;
pub use self::change::PolicyChange;
pub use self::class_rules::ClassRules;
pub use self::classes::class_entry;
pub(crate) use self::origin::inherited_options;
pub use self::origin::{InheritedOptions, Origin};
use self::spec::OptionSpec;
use self::table::OPTIONS;
pub use self::table::{EffectivePolicy, PolicyOption};

use crate::feature_level::FeatureLevel;
use crate::status::state::StateName;
use crate::types::ids::Name;

/// The names of services, as their clients state them.
pub type Services = BTreeSet<Name>;

/// How long a circuit stays open before it half-opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    /// In milliseconds: 1 ms to 30 days.
    Ms(u64),
    /// Only a manual command ends the open period.
    Never,
}

/// How the open period changes when a circuit opens several times in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpiryStrategy {
    /// Every open period lasts `expiry`.
    Fixed,
    /// The n-th open period in a row lasts
    /// `min(max_expiry, initial_expiry * backoff_factor^(n-1))`.
    Progressive,
}

/// The last calls of a circuit, over which rates and [`Policy::failure_count_threshold`] are
/// computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Window {
    /// The calls of the last milliseconds: 1 second to 1 hour. It moves in steps of a tenth.
    Ms(u64),
    /// The last calls: 2 to 100,000. Fewer than 10 need feature level 7.
    Calls(u32),
}

/// What failures of a class mean. A report names the class of a failure, e.g. `timeout` or `503`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ClassRule {
    /// This number of failures of the class opens a closed circuit, if there is no success between
    /// them. At least 1; [`u32::MAX`]: never. The failures do not count for
    /// [`Policy::max_attempts`], and failures of other classes do not end the run.
    MaxAttempts(u32),
    /// The failures count as ignored outcomes.
    Ignored,
}

/// The options that are set on a circuit or for the cluster. Options that are `None` are inherited.
///
/// Any of these rules opens a closed circuit: `max_attempts`, also of a class, `honor_retry_after`,
/// `failure_count_threshold`, `failure_rate_threshold` and `slow_call_rate_threshold`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Policy {
    /// The number of consecutive failures that open a closed circuit. At least 1; [`u32::MAX`]:
    /// never.
    pub max_attempts: Option<u32>,
    /// How long the circuit stays open before it half-opens.
    pub expiry: Option<Expiry>,
    /// Whether open periods in a row get longer.
    pub expiry_strategy: Option<ExpiryStrategy>,
    /// Progressive strategy: the first open period in a row, in milliseconds.
    pub initial_expiry_ms: Option<u64>,
    /// Progressive strategy: the longest open period, in milliseconds.
    pub max_expiry_ms: Option<u64>,
    /// Progressive strategy: the factor between open periods in a row. 1.0 to 100.0.
    pub backoff_factor: Option<f64>,
    /// The number of concurrent probes of a half-open circuit, over all clients.
    pub half_open_max_probes: Option<u32>,
    /// The number of successful probes that close the circuit.
    pub half_open_successes: Option<u32>,
    /// The time after which a probe frees its place for the next one, in milliseconds.
    pub probe_timeout_ms: Option<u64>,
    /// The calls over which rates and counts are computed.
    #[serde(with = "crate::feature_level::since_3")]
    pub window: Option<Window>,
    /// With fewer calls in the window, rates do not open the circuit. At least 1. A full window of
    /// calls is always enough.
    #[serde(with = "crate::feature_level::since_3")]
    pub minimum_calls: Option<u32>,
    /// The share of failed calls in the window that opens a closed circuit: more than 0, and at
    /// most 1. 0: off.
    ///
    /// After the first calls in a time window, rates decide nothing for a tenth of the window, or
    /// for a second if that is shorter: some clients have not reported yet.
    #[serde(with = "crate::feature_level::since_3")]
    pub failure_rate_threshold: Option<f64>,
    /// The number of failures in the window that opens a closed circuit. 0: off.
    #[serde(with = "crate::feature_level::since_3")]
    pub failure_count_threshold: Option<u32>,
    /// A call that takes longer is slow, in milliseconds. 0: off.
    #[serde(with = "crate::feature_level::since_3")]
    pub slow_call_duration_ms: Option<u64>,
    /// The share of slow calls in the window that opens a closed circuit: more than 0, and at most
    /// 1. It has an effect only with `slow_call_duration_ms`.
    #[serde(with = "crate::feature_level::since_3")]
    pub slow_call_rate_threshold: Option<f64>,
    /// Whether slow calls count as failures for `failure_rate_threshold` and
    /// `failure_count_threshold`.
    #[serde(with = "crate::feature_level::since_3")]
    pub slow_as_failure: Option<bool>,
    /// A rule opens a closed circuit only if the failures that it counts come from this number of
    /// sessions. 1 to 16. Reports without a session count as one.
    #[serde(with = "crate::feature_level::since_3")]
    pub min_reporters: Option<u32>,
    /// The rules of error classes. At most 16. They are inherited class by class.
    #[serde(with = "crate::feature_level::since_3")]
    pub classes: Option<ClassRules>,
    /// The number of failed probes that open a half-open circuit again. At least 1.
    #[serde(with = "crate::feature_level::since_3")]
    pub half_open_failures: Option<u32>,
    /// How long the circuit can be half-open, in milliseconds. 0: without a limit.
    #[serde(with = "crate::feature_level::since_3")]
    pub half_open_timeout_ms: Option<u64>,
    /// The state after `half_open_timeout_ms`: open or closed.
    #[serde(with = "crate::feature_level::since_3")]
    pub half_open_timeout_to: Option<StateName>,
    /// How long clients admit only a rising share of the calls after the circuit closed, in
    /// milliseconds. 0: off.
    #[serde(with = "crate::feature_level::since_3")]
    pub ramp_duration_ms: Option<u64>,
    /// The smallest share of calls that clients admit then: more than 0, and at most 1.
    #[serde(with = "crate::feature_level::since_3")]
    pub ramp_min: Option<f64>,
    /// Lengthens each open period by a random part of itself, up to this factor: 0 to 1.
    #[serde(with = "crate::feature_level::since_3")]
    pub expiry_jitter: Option<f64>,
    /// Whether a failure with a `retry_after` opens the circuit at once for that time, up to
    /// `max_expiry_ms`.
    #[serde(with = "crate::feature_level::since_3")]
    pub honor_retry_after: Option<bool>,
    /// Whether the closed circuit [sheds](crate::status::shedding) calls by the results of the
    /// whole fleet, instead of opening at `max_attempts`.
    #[serde(with = "crate::feature_level::since_8")]
    pub adaptive: Option<bool>,
    /// Whether `minimum_calls` and a window of calls are meant for one client. Rates then need that
    /// many calls for each client that makes calls, and a client that reaches a rate is suspended.
    #[serde(with = "crate::feature_level::since_9")]
    pub window_per_client: Option<bool>,
    /// The services that yield first while an adaptive circuit has a limit. At most 16 names, with
    /// 512 bytes together. The list replaces that of a lower layer, and an empty one names none.
    #[serde(with = "crate::feature_level::since_14")]
    pub background_services: Option<Services>,
}

/// Options that exist only for the whole cluster. Options that are `None` are inherited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GlobalOptions {
    /// The idle time after which a closed circuit without failures is removed, in milliseconds.
    pub inactive_threshold_ms: Option<u64>,
    /// The shortest time between two searches for idle circuits, in milliseconds.
    pub cleanup_interval_ms: Option<u64>,
    /// The idle time for circuits that were changed with `Configure`, in milliseconds. They stay at
    /// least for `inactive_threshold_ms`.
    #[serde(with = "crate::feature_level::since_7")]
    pub configured_inactive_threshold_ms: Option<u64>,
}

impl Policy {
    /// Whether no option is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the options that determine the open period differ.
    pub(crate) fn expiry_differs(&self, other: &Self) -> bool {
        let expiry_options = |policy: &Self| {
            (
                policy.expiry,
                policy.expiry_strategy,
                policy.initial_expiry_ms,
                policy.max_expiry_ms,
                policy.backoff_factor,
                policy.expiry_jitter,
                policy.half_open_timeout_ms,
            )
        };
        expiry_options(self) != expiry_options(other)
    }

    /// The options that are set, in the order of [`PolicyOption`].
    pub fn options(&self) -> Vec<PolicyOption> {
        OptionSet::of(self).options()
    }

    /// The options that are set, each with the lowest feature level that has its value.
    pub(crate) fn levels(&self) -> impl Iterator<Item = (&OptionSpec, FeatureLevel)> {
        OPTIONS.iter().filter_map(|option| match option.value(self)? {
            spec::Value::Window(Window::Calls(..10)) => Some((option, FeatureLevel::SEVENTH)),
            spec::Value::Classes(rules) if rules.removed().next().is_some() => {
                Some((option, FeatureLevel::FOURTEENTH))
            }
            _ => Some((option, option.level)),
        })
    }

    /// Whether it sets `expiry`, `initial_expiry` or the strategy. If no layer does, the open
    /// periods of a fleet begin short.
    pub fn sets_open_periods(&self) -> bool {
        self.expiry.is_some() || self.initial_expiry_ms.is_some() || self.expiry_strategy.is_some()
    }

    /// The lowest feature level at which the policy can be stored.
    pub(crate) fn needs(&self) -> FeatureLevel {
        self.levels().map(|(_, level)| level).max().unwrap_or_default()
    }

    /// This policy, with all options of the first release as `first` has them: set or not. For
    /// clients that do not know the others.
    pub(crate) fn with_first_options_of(&self, first: &Self) -> Self {
        let first_options = OptionSet((1 << encoding::FIRST_ROWS) - 1);
        self.with(first_options.union(OptionSet::of(first)), first)
    }

    /// This policy, with the options that `over` sets. The rules of classes merge: see
    /// [`ClassRules`].
    #[must_use]
    pub fn overlaid(&self, over: &Self) -> Self {
        let mut all = self.with(OptionSet::of(over), over);
        if let (Some(higher), Some(lower)) = (&over.classes, &self.classes) {
            all.classes = Some(higher.over(lower));
        }
        all
    }

    /// The policy of a command as a layer stores it: see [`ClassRules::stored`].
    pub(crate) fn stored<'a>(
        &self,
        level: FeatureLevel,
        earlier: impl IntoIterator<Item = &'a Self>,
    ) -> Cow<'_, Self> {
        let Some(classes) = &self.classes else {
            return Cow::Borrowed(self);
        };
        let earlier = earlier.into_iter().filter_map(|policy| policy.classes.as_ref());
        Cow::Owned(Self {
            classes: Some(classes.stored(level, earlier)),
            ..self.clone()
        })
    }

    /// Makes the circuit or the cluster inherit an option again.
    pub fn clear(&mut self, option: PolicyOption) {
        if !option.is_global() {
            *self = self.with(OptionSet(1 << option as usize), &Self::default());
        }
    }
}

impl GlobalOptions {
    /// The name of [`GlobalOptions::configured_inactive_threshold_ms`] in `clear` and in
    /// configuration files.
    pub const CONFIGURED_INACTIVE_THRESHOLD: &str = PolicyOption::ConfiguredInactiveThreshold.name();

    /// The lowest feature level at which the options can be stored.
    pub(crate) fn needs(&self) -> FeatureLevel {
        match self.configured_inactive_threshold_ms {
            Some(_) => FeatureLevel::SEVENTH,
            None => FeatureLevel::FIRST,
        }
    }

    /// Whether no option is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// These options, with those that `over` sets.
    #[must_use]
    pub fn overlaid(&self, over: &Self) -> Self {
        Self {
            inactive_threshold_ms: over.inactive_threshold_ms.or(self.inactive_threshold_ms),
            cleanup_interval_ms: over.cleanup_interval_ms.or(self.cleanup_interval_ms),
            configured_inactive_threshold_ms: over
                .configured_inactive_threshold_ms
                .or(self.configured_inactive_threshold_ms),
        }
    }

    /// The options that are set, in the order of [`PolicyOption`].
    pub fn options(&self) -> Vec<PolicyOption> {
        let values = [
            self.inactive_threshold_ms,
            self.cleanup_interval_ms,
            self.configured_inactive_threshold_ms,
        ];
        let global = PolicyOption::ALL.into_iter().filter(|option| option.is_global());
        global
            .zip(values)
            .filter_map(|(option, value)| value.and(Some(option)))
            .collect()
    }

    pub(crate) fn clear(&mut self, option: PolicyOption) {
        match option {
            PolicyOption::InactiveThreshold => self.inactive_threshold_ms = None,
            PolicyOption::CleanupInterval => self.cleanup_interval_ms = None,
            PolicyOption::ConfiguredInactiveThreshold => self.configured_inactive_threshold_ms = None,
            _ => {}
        }
    }

    /// The value, or the built-in one. In milliseconds.
    pub fn inactive_threshold(&self) -> u64 {
        self.inactive_threshold_ms
            .unwrap_or(built_in::INACTIVE_THRESHOLD_MS)
    }

    /// The value, or the built-in one. In milliseconds.
    pub fn cleanup_interval(&self) -> u64 {
        self.cleanup_interval_ms.unwrap_or(built_in::CLEANUP_INTERVAL_MS)
    }

    /// The value, or the built-in one. In milliseconds.
    pub fn configured_inactive_threshold(&self) -> u64 {
        self.configured_inactive_threshold_ms
            .unwrap_or(built_in::CONFIGURED_INACTIVE_THRESHOLD_MS)
    }
}
