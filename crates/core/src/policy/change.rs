//! Compares policies option by option.

use serde::{Deserialize, Serialize};

use super::{GlobalOptions, Policy};

/// The options that a command has changed. An option that only one side has is inherited on the
/// other.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PolicyChange {
    /// The old values.
    pub before: Policy,
    /// The new values.
    pub after: Policy,
    /// The old values of options that only the cluster has.
    pub global_before: GlobalOptions,
    /// Their new values.
    pub global_after: GlobalOptions,
}

impl PolicyChange {
    /// The differences of two policies.
    pub(crate) fn of(before: &Policy, after: &Policy) -> Self {
        let changed = OptionSet::differing(before, after);
        Self {
            before: Policy::default().with(changed, before),
            after: Policy::default().with(changed, after),
            ..Self::default()
        }
    }

    /// Adds the differences of the options that only the cluster has.
    pub(crate) fn with_global(self, before: &GlobalOptions, after: &GlobalOptions) -> Self {
        let differing = |own: &GlobalOptions, other: &GlobalOptions| {
            let unless = |own: Option<u64>, other| own.filter(|_| own != other);
            GlobalOptions {
                inactive_threshold_ms: unless(own.inactive_threshold_ms, other.inactive_threshold_ms),
                cleanup_interval_ms: unless(own.cleanup_interval_ms, other.cleanup_interval_ms),
                configured_inactive_threshold_ms: unless(
                    own.configured_inactive_threshold_ms,
                    other.configured_inactive_threshold_ms,
                ),
            }
        };
        Self {
            global_before: differing(before, after),
            global_after: differing(after, before),
            ..self
        }
    }

    /// See [`Event::cost_bytes`](crate::event::Event::cost_bytes).
    pub(crate) fn cost_bytes(&self) -> usize {
        let classes = self.before.classes.iter().chain(&self.after.classes).flatten();
        768 + classes.map(|(class, _)| class.len() + 32).sum::<usize>()
    }
}

/// Options of a [`Policy`], a bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OptionSet(pub(crate) u64);

impl OptionSet {
    /// The options that a policy sets.
    pub(crate) fn of(policy: &Policy) -> Self {
        Self::differing(policy, &Policy::default())
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

/// The bits are stored, so they never change.
macro_rules! option_bits {
    ($($bit:literal $field:ident,)*) => {
        impl OptionSet {
            /// The options with different values.
            pub(crate) fn differing(a: &Policy, b: &Policy) -> Self {
                Self(0 $(| u64::from(a.$field != b.$field) << $bit)*)
            }
        }

        impl Policy {
            /// This policy, with these options as `other` has them: set or not.
            pub(crate) fn with(&self, options: OptionSet, other: &Self) -> Self {
                let source = |bit: u32| if options.0 >> bit & 1 == 1 { other } else { self };
                Self { $($field: Clone::clone(&source($bit).$field),)* }
            }
        }
    };
}

option_bits! {
    0 max_attempts,
    1 expiry,
    2 expiry_strategy,
    3 initial_expiry_ms,
    4 max_expiry_ms,
    5 backoff_factor,
    6 half_open_max_probes,
    7 half_open_successes,
    8 probe_timeout_ms,
    9 window,
    10 minimum_calls,
    11 failure_rate_threshold,
    12 failure_count_threshold,
    13 slow_call_duration_ms,
    14 slow_call_rate_threshold,
    15 slow_as_failure,
    16 min_reporters,
    17 classes,
    18 half_open_failures,
    19 half_open_timeout_ms,
    20 half_open_timeout_to,
    21 ramp_duration_ms,
    22 ramp_min,
    23 expiry_jitter,
    24 honor_retry_after,
}
