//! Calculates the effective policy of a circuit and the length of its openings.
//!
//! A policy has several levels in a run: a circuit's own options, those of its profile with the
//! bases of that, and the global options for all circuits. An option that is not set is inherited
//! from the next level, and finally from the built-in defaults.
//!
//! Only the options that a check needs are here. Those of rates, counts, classes and reporters are
//! missing, because the model in the tests of the core checks these rules.
//!
//! This shares no code with the product on purpose, so that an error in either of them is noticed.

use brama_proto::v1;
use serde::{Deserialize, Serialize};

use crate::history::OptionSet;

/// The longest progressive opening and the highest `max_expiry`: 30 days.
const LONGEST_MS: u64 = 30 * 24 * 3600 * 1000;

/// The options of one level. `None` means inherited. By default nothing is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Options {
    /// `max_attempts`.
    pub max_attempts: Option<u32>,
    /// `expiry`.
    pub expiry: Option<Lasts>,
    /// `expiry_strategy`: whether openings in a row lengthen.
    pub progressive: Option<bool>,
    /// `initial_expiry`, in milliseconds.
    pub initial_ms: Option<u64>,
    /// `max_expiry`, in milliseconds.
    pub max_ms: Option<u64>,
    /// `backoff_factor`, in thousandths.
    pub factor: Option<u32>,
    /// `half_open_max_probes`.
    pub probes: Option<u32>,
    /// `half_open_successes`.
    pub successes: Option<u32>,
    /// `probe_timeout`, in milliseconds.
    pub probe_timeout_ms: Option<u64>,
    /// `expiry_jitter`, in thousandths.
    pub jitter: Option<u32>,
    /// `honor_retry_after`.
    pub honor_retry_after: Option<bool>,
    /// `ramp_duration`, in milliseconds.
    pub ramp_ms: Option<u64>,
}

/// How long an opening lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Lasts {
    /// This many milliseconds.
    Ms(u64),
    /// Until a manual operation.
    Never,
}

/// An option that the workload resets to inherited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum OptionName {
    /// `max_attempts`.
    MaxAttempts,
    /// `half_open_max_probes`.
    Probes,
    /// `half_open_successes`.
    Successes,
}

/// The effective value of every option.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rules {
    /// `max_attempts`.
    pub max_attempts: u32,
    /// `expiry`.
    pub expiry: Lasts,
    /// Whether openings in a row get longer.
    pub progressive: bool,
    /// `initial_expiry`; `None` if it would be derived from an expiry of `never`.
    pub initial_ms: Option<u64>,
    /// `max_expiry`; `None` if it would be derived from an expiry of `never`.
    pub max_ms: Option<u64>,
    /// `backoff_factor`, in thousandths.
    pub factor: u32,
    /// `half_open_max_probes`.
    pub probes: u32,
    /// `half_open_successes`.
    pub successes: u32,
    /// `probe_timeout`, in milliseconds.
    pub probe_timeout_ms: u64,
    /// `expiry_jitter`, in thousandths.
    pub jitter: u32,
    /// `honor_retry_after`.
    pub honor_retry_after: bool,
    /// `ramp_duration`, in milliseconds; 0: off.
    pub ramp_ms: u64,
}

/// How long an opening can last, in milliseconds: `expiry_jitter` lengthens it by a random part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Length {
    /// At least this long.
    pub least: u64,
    /// At most this long.
    pub most: u64,
}

impl Options {
    /// Reads the options from a protocol message.
    pub fn of(policy: &v1::Policy) -> Self {
        Self {
            max_attempts: policy.max_attempts,
            expiry: policy.expiry.as_ref().map(Lasts::of),
            progressive: policy.expiry_strategy.map(is_progressive),
            initial_ms: policy.initial_expiry_ms,
            max_ms: policy.max_expiry_ms,
            factor: policy.backoff_factor.map(thousandths),
            probes: policy.half_open_max_probes,
            successes: policy.half_open_successes,
            probe_timeout_ms: policy.probe_timeout_ms,
            jitter: policy.expiry_jitter.map(thousandths),
            honor_retry_after: policy.honor_retry_after,
            ramp_ms: policy.ramp_duration_ms,
        }
    }

    /// Converts the options to a protocol message.
    pub fn wire(&self) -> v1::Policy {
        v1::Policy {
            max_attempts: self.max_attempts,
            expiry: self.expiry.map(Lasts::wire),
            expiry_strategy: self.progressive.map(|progressive| {
                let strategy = if progressive {
                    v1::ExpiryStrategy::Progressive
                } else {
                    v1::ExpiryStrategy::Fixed
                };
                strategy.into()
            }),
            initial_expiry_ms: self.initial_ms,
            max_expiry_ms: self.max_ms,
            backoff_factor: self.factor.map(|factor| f64::from(factor) / 1000.0),
            half_open_max_probes: self.probes,
            half_open_successes: self.successes,
            probe_timeout_ms: self.probe_timeout_ms,
            expiry_jitter: self.jitter.map(|jitter| f64::from(jitter) / 1000.0),
            honor_retry_after: self.honor_retry_after,
            ramp_duration_ms: self.ramp_ms,
            ..Default::default()
        }
    }

    /// These options, with those of `inherited` where nothing is set.
    #[must_use]
    pub fn over(&self, inherited: &Self) -> Self {
        Self {
            max_attempts: self.max_attempts.or(inherited.max_attempts),
            expiry: self.expiry.or(inherited.expiry),
            progressive: self.progressive.or(inherited.progressive),
            initial_ms: self.initial_ms.or(inherited.initial_ms),
            max_ms: self.max_ms.or(inherited.max_ms),
            factor: self.factor.or(inherited.factor),
            probes: self.probes.or(inherited.probes),
            successes: self.successes.or(inherited.successes),
            probe_timeout_ms: self.probe_timeout_ms.or(inherited.probe_timeout_ms),
            jitter: self.jitter.or(inherited.jitter),
            honor_retry_after: self.honor_retry_after.or(inherited.honor_retry_after),
            ramp_ms: self.ramp_ms.or(inherited.ramp_ms),
        }
    }

    /// The options that are set, without those that need feature level 3.
    pub fn first_names(&self) -> OptionSet {
        let names = [
            ("max_attempts", self.max_attempts.is_some()),
            ("expiry", self.expiry.is_some()),
            ("expiry_strategy", self.progressive.is_some()),
            ("initial_expiry", self.initial_ms.is_some()),
            ("max_expiry", self.max_ms.is_some()),
            ("backoff_factor", self.factor.is_some()),
            ("half_open_max_probes", self.probes.is_some()),
            ("half_open_successes", self.successes.is_some()),
            ("probe_timeout", self.probe_timeout_ms.is_some()),
        ];
        let set = names.into_iter().filter(|(_, is_set)| *is_set);
        OptionSet::of(set.map(|(name, _)| name))
    }

    /// The options after `Configure`: `set` options are changed, `clear` options become inherited,
    /// and all others stay.
    #[must_use]
    pub fn configured(&self, set: &Self, clear: &[OptionName]) -> Self {
        let mut after = set.over(self);
        for option in clear {
            match option {
                OptionName::MaxAttempts => after.max_attempts = None,
                OptionName::Probes => after.probes = None,
                OptionName::Successes => after.successes = None,
            }
        }
        after
    }
}

impl OptionName {
    /// All of these options.
    pub const ALL: [Self; 3] = [Self::MaxAttempts, Self::Probes, Self::Successes];

    /// The name in the `clear` field of the request.
    pub fn name(self) -> &'static str {
        match self {
            Self::MaxAttempts => "max_attempts",
            Self::Probes => "half_open_max_probes",
            Self::Successes => "half_open_successes",
        }
    }
}

impl Rules {
    /// The effective policy of a circuit with these own and global options. The clusters of a run
    /// have no bootstrap defaults.
    pub fn of(own: &Options, global: &Options) -> Self {
        let set = own.over(global);
        let expiry = set.expiry.unwrap_or(Lasts::Ms(60_000));
        let expiry_ms = match expiry {
            Lasts::Ms(ms) => Some(ms),
            Lasts::Never => None,
        };
        let ten_times = expiry_ms.map(|ms| ms.saturating_mul(10).min(LONGEST_MS));
        Self {
            max_attempts: set.max_attempts.unwrap_or(5),
            expiry,
            progressive: set.progressive.unwrap_or(false),
            // Options that are not set adapt to those that are.
            initial_ms: set
                .initial_ms
                .or(expiry_ms.map(|ms| ms.min(set.max_ms.unwrap_or(ms)))),
            max_ms: set
                .max_ms
                .or(ten_times.map(|ms| ms.max(set.initial_ms.unwrap_or(ms)))),
            factor: set.factor.unwrap_or(2000),
            probes: set.probes.unwrap_or(1),
            successes: set.successes.unwrap_or(1),
            probe_timeout_ms: set.probe_timeout_ms.unwrap_or(30_000),
            jitter: set.jitter.unwrap_or(0),
            honor_retry_after: set.honor_retry_after.unwrap_or(false),
            ramp_ms: set.ramp_ms.unwrap_or(0),
        }
    }

    /// Reads the effective policy from a protocol message.
    pub fn shown(policy: &v1::EffectivePolicy) -> Self {
        Self {
            max_attempts: policy.max_attempts,
            expiry: policy.expiry.as_ref().map_or(Lasts::Never, Lasts::of),
            progressive: is_progressive(policy.expiry_strategy),
            initial_ms: policy.initial_expiry_ms,
            max_ms: policy.max_expiry_ms,
            factor: thousandths(policy.backoff_factor),
            probes: policy.half_open_max_probes,
            successes: policy.half_open_successes,
            probe_timeout_ms: policy.probe_timeout_ms,
            jitter: thousandths(policy.expiry_jitter),
            honor_retry_after: policy.honor_retry_after,
            ramp_ms: policy.ramp_duration_ms,
        }
    }

    /// How long the `n`-th opening in a row (from 1) can last; `None` until a manual operation.
    pub fn opening(&self, n: u32) -> Option<Length> {
        let ms = self.opening_ms(n)?;
        Some(Length {
            least: ms,
            most: ms + ms * u64::from(self.jitter) / 1000,
        })
    }

    /// The longest opening that `honor_retry_after` accepts, in milliseconds.
    pub fn longest_ms(&self) -> u64 {
        self.max_ms.unwrap_or(LONGEST_MS)
    }

    /// The length of the `n`-th opening in a row (from 1) without `expiry_jitter`, in milliseconds;
    /// `None` until a manual operation.
    pub fn opening_ms(&self, n: u32) -> Option<u64> {
        if !self.progressive {
            return match self.expiry {
                Lasts::Ms(ms) => Some(ms),
                Lasts::Never => None,
            };
        }
        let max = self.max_ms.unwrap_or(LONGEST_MS);
        let mut exact = u128::from(self.initial_ms?);
        let mut divisor = 1_u128;
        for _ in 1..n {
            // Exact while it matters: the limit is reached long before the product overflows.
            if self.factor <= 1000 || exact / divisor >= u128::from(max) {
                break;
            }
            exact = exact.saturating_mul(u128::from(self.factor));
            divisor = divisor.saturating_mul(1000);
            let both = gcd(exact, divisor);
            exact /= both;
            divisor /= both;
        }
        Some(u64::try_from(exact / divisor).unwrap_or(max).min(max))
    }
}

impl Length {
    /// A length without a random part.
    pub fn exactly(ms: u64) -> Self {
        Self { least: ms, most: ms }
    }

    /// Whether an opening can last this long, in microseconds. It always lasts whole milliseconds.
    pub fn contains(self, us: u64) -> bool {
        us.is_multiple_of(1000) && (self.least..=self.most).contains(&(us / 1000))
    }
}

impl Lasts {
    fn of(expiry: &v1::Expiry) -> Self {
        match expiry.kind {
            Some(v1::expiry::Kind::Ms(ms)) => Self::Ms(ms),
            _ => Self::Never,
        }
    }

    fn wire(self) -> v1::Expiry {
        let kind = match self {
            Self::Ms(ms) => v1::expiry::Kind::Ms(ms),
            Self::Never => v1::expiry::Kind::Never(true),
        };
        v1::Expiry { kind: Some(kind) }
    }
}

fn is_progressive(strategy: i32) -> bool {
    strategy == i32::from(v1::ExpiryStrategy::Progressive)
}

fn thousandths(factor: f64) -> u32 {
    // The factor is at most 100.0, so the result fits.
    (factor * 1000.0).round() as u32
}

fn gcd(a: u128, b: u128) -> u128 {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progressive(initial_ms: u64, max_ms: u64, factor: u32) -> Rules {
        let own = Options {
            progressive: Some(true),
            initial_ms: Some(initial_ms),
            max_ms: Some(max_ms),
            factor: Some(factor),
            ..Options::default()
        };
        Rules::of(&own, &Options::default())
    }

    #[test]
    fn openings_grow_up_to_the_bound() {
        let lasts = |rules: Rules| [1, 2, 3, 4, 5, 1000].map(|n| rules.opening_ms(n).unwrap_or(0));
        assert_eq!(
            lasts(progressive(300, 2000, 2000)),
            [300, 600, 1200, 2000, 2000, 2000]
        );
        assert_eq!(lasts(progressive(101, 400, 1500)), [101, 151, 227, 340, 400, 400]);
        assert_eq!(lasts(progressive(101, 400, 1000)), [101; 6]);
    }

    #[test]
    fn unset_options_are_inherited_or_built_in() {
        let own = Options {
            max_attempts: Some(2),
            ..Options::default()
        };
        let global = Options {
            max_attempts: Some(9),
            probes: Some(3),
            expiry: Some(Lasts::Ms(500)),
            ..Options::default()
        };
        let rules = Rules::of(&own, &global);
        assert_eq!((rules.max_attempts, rules.probes, rules.successes), (2, 3, 1));
        assert_eq!((rules.initial_ms, rules.max_ms), (Some(500), Some(5000)));
        assert_eq!(Rules::of(&own, &Options::default()).opening_ms(7), Some(60_000));
    }

    #[test]
    fn configuring_sets_and_clears_and_leaves_the_rest() {
        let before = Options {
            max_attempts: Some(2),
            probes: Some(3),
            ..Options::default()
        };
        let set = Options {
            successes: Some(4),
            ..Options::default()
        };
        let after = before.configured(&set, &[OptionName::Probes]);
        assert_eq!(
            (after.max_attempts, after.probes, after.successes),
            (Some(2), None, Some(4))
        );
    }

    #[test]
    fn the_protocol_and_back() {
        let rules = progressive(300, 2000, 1500);
        let own = Options {
            expiry: Some(Lasts::Never),
            factor: Some(1500),
            progressive: Some(true),
            jitter: Some(300),
            honor_retry_after: Some(true),
            ramp_ms: Some(900),
            ..Options::default()
        };
        assert_eq!(Options::of(&own.wire()), own);
        let shown = v1::EffectivePolicy {
            max_attempts: 5,
            expiry: Some(Lasts::Ms(60_000).wire()),
            expiry_strategy: v1::ExpiryStrategy::Progressive.into(),
            initial_expiry_ms: Some(300),
            max_expiry_ms: Some(2000),
            backoff_factor: 1.5,
            half_open_max_probes: 1,
            half_open_successes: 1,
            probe_timeout_ms: 30_000,
            ..Default::default()
        };
        assert_eq!(Rules::shown(&shown), rules);
    }
}
