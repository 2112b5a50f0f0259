//! The circuits of a run, with their policies.

use std::collections::HashMap;

use brama_proto::v1;
use rand::RngExt;
use serde::{Deserialize, Serialize};

use crate::rules::{Lasts, Options};

mod ruled;

/// A circuit, by its position in [`Circuits`].
pub type CircuitIndex = usize;

/// The metadata key for the team of a circuit.
pub const TEAM_KEY: &str = "team";
/// The `expiry` for all circuits, which only [inheriting](Circuits::with_inherited) ones use.
pub const GLOBAL_EXPIRY_MS: u64 = 900;
/// The scope of the circuits that deciding clients use. They are not among the [`Circuits`], and
/// no random selection has them.
pub const DECIDED_SCOPE: &str = "decided";

/// All circuits of a run.
#[derive(Clone, Debug, Default)]
pub struct Circuits {
    specs: Vec<Spec>,
    positions: HashMap<v1::CircuitName, CircuitIndex>,
}

/// The specification of one circuit.
#[derive(Clone, Debug)]
pub struct Spec {
    /// The name of the circuit.
    pub name: v1::CircuitName,
    /// The policy at its registration.
    pub policy: v1::Policy,
    /// How long openings last, unless a manual operation sets another expiry.
    pub opening: Opening,
    /// `half_open_max_probes`.
    pub max_probes: u32,
}

/// How long openings last, in milliseconds. This calculation is independent of the product.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Opening {
    /// All openings have the same length.
    Fixed(u64),
    /// Each opening in a row is twice as long as the one before, up to a limit.
    Doubling {
        /// The length of the first opening in a row.
        initial: u64,
        /// The limit.
        max: u64,
    },
}

impl Opening {
    /// The length of the `n`-th opening in a row (from 1), in milliseconds.
    pub fn lasts_ms(self, n: u32) -> u64 {
        match self {
            Self::Fixed(ms) => ms,
            Self::Doubling { initial, max } => {
                let factor = 1_u64.checked_shl(n.saturating_sub(1)).unwrap_or(u64::MAX);
                initial.saturating_mul(factor).min(max)
            }
        }
    }
}

impl Circuits {
    /// Creates `count` circuits whose openings last between 0.2 and 4 s. Every second one has a
    /// scope.
    pub fn random(count: usize, rng: &mut impl RngExt) -> Self {
        let circuit = |index: usize| {
            let opening = if rng.random_bool(0.5) {
                Opening::Fixed(rng.random_range(200..1500))
            } else {
                Opening::Doubling {
                    initial: rng.random_range(150..500),
                    max: rng.random_range(1000..4000),
                }
            };
            // Options that are not set are inherited from the global options.
            let probes = rng.random_bool(0.8).then(|| rng.random_range(1..=3));
            let policy = v1::Policy {
                max_attempts: rng.random_bool(0.8).then(|| rng.random_range(2..=6)),
                half_open_max_probes: probes,
                half_open_successes: rng.random_bool(0.8).then(|| rng.random_range(1..=3)),
                // Short enough that permits which no client reports expire during the run.
                probe_timeout_ms: Some(rng.random_range(150..600)),
                ..policy_of(opening)
            };
            Spec {
                name: name(index),
                policy,
                opening,
                max_probes: probes.unwrap_or(1),
            }
        };
        Self::new((0..count).map(circuit).collect())
    }

    /// Adds `count` circuits that inherit the length of their openings: from a profile, or else
    /// from the global options, which must set [`GLOBAL_EXPIRY_MS`].
    #[must_use]
    pub fn with_inherited(mut self, count: usize, rng: &mut impl RngExt) -> Self {
        let first = self.len();
        let circuit = |index| Spec {
            name: name(index),
            policy: v1::Policy {
                probe_timeout_ms: Some(rng.random_range(150..600)),
                ..Default::default()
            },
            opening: Opening::Fixed(GLOBAL_EXPIRY_MS),
            max_probes: 1,
        };
        self.extend((first..first + count).map(circuit));
        self
    }

    /// Whether the circuit inherits the length of its openings.
    pub fn inherits_openings(&self, index: CircuitIndex) -> bool {
        let policy = &self.specs[index].policy;
        policy.expiry.is_none() && policy.expiry_strategy.is_none()
    }

    /// Other options for a circuit, of the kind that it has.
    pub fn other_options(&self, index: CircuitIndex, rng: &mut impl RngExt) -> Options {
        let mut options = random_options(rng);
        if self.inherits_openings(index) {
            options = Options {
                expiry: None,
                progressive: None,
                initial_ms: None,
                max_ms: None,
                factor: None,
                ..options
            };
        }
        if self.has_rules(index) {
            // Mostly off, so that other rules open the circuit.
            options.max_attempts = Some(if rng.random_bool(0.6) { u32::MAX } else { 5 });
        }
        options
    }

    /// Creates circuits from these specifications, in this order.
    pub fn new(specs: Vec<Spec>) -> Self {
        let mut circuits = Self::default();
        circuits.extend(specs);
        circuits
    }

    /// Adds circuits after the existing ones.
    pub fn extend(&mut self, specs: impl IntoIterator<Item = Spec>) {
        for spec in specs {
            self.positions.insert(spec.name.clone(), self.specs.len());
            self.specs.push(spec);
        }
    }

    /// The number of circuits.
    pub fn len(&self) -> usize {
        self.specs.len()
    }

    /// Whether there are no circuits.
    pub fn is_empty(&self) -> bool {
        self.specs.is_empty()
    }

    /// The circuit at this position.
    pub fn get(&self, index: CircuitIndex) -> &Spec {
        &self.specs[index]
    }

    /// All circuits with their positions.
    pub fn iter(&self) -> impl Iterator<Item = (CircuitIndex, &Spec)> {
        self.specs.iter().enumerate()
    }

    /// The position of the circuit with this name; `None` if it does not belong to the run.
    pub fn find(&self, name: &v1::CircuitName) -> Option<CircuitIndex> {
        self.positions.get(name).copied()
    }
}

/// The name of the circuit at this position. Neighbours share the identifier and differ in the
/// scope, so that confusing them is noticed.
pub fn name(index: usize) -> v1::CircuitName {
    v1::CircuitName {
        scope: (index % 2 == 1).then(|| "fleet".to_owned()),
        identifier: format!("upstream-{}", index / 2),
    }
}

/// Whether the event is about a circuit in [`DECIDED_SCOPE`].
pub fn is_decided(event: &v1::Event) -> bool {
    event.name.as_ref().and_then(|name| name.scope.as_deref()) == Some(DECIDED_SCOPE)
}

/// The team of the circuit at this position.
pub fn team(index: usize) -> &'static str {
    ["red", "green", "blue"][index % 3]
}

/// A policy that only sets how long openings last.
pub fn policy_of(opening: Opening) -> v1::Policy {
    match opening {
        Opening::Fixed(ms) => v1::Policy {
            expiry: Some(expiry(ms)),
            ..Default::default()
        },
        Opening::Doubling { initial, max } => v1::Policy {
            expiry_strategy: Some(v1::ExpiryStrategy::Progressive.into()),
            initial_expiry_ms: Some(initial),
            max_expiry_ms: Some(max),
            backoff_factor: Some(2.0),
            ..Default::default()
        },
    }
}

/// Random options in the same ranges as in [`Circuits::random`].
fn random_options(rng: &mut impl RngExt) -> Options {
    let lasts = if rng.random_bool(0.5) {
        Options {
            expiry: Some(Lasts::Ms(rng.random_range(200..1500))),
            ..Options::default()
        }
    } else {
        Options {
            progressive: Some(true),
            initial_ms: Some(rng.random_range(150..500)),
            max_ms: Some(rng.random_range(1000..4000)),
            factor: Some([1500, 2000, 3000][rng.random_range(0..3)]),
            ..Options::default()
        }
    };
    Options {
        max_attempts: rng.random_bool(0.8).then(|| rng.random_range(2..=6)),
        probes: rng.random_bool(0.8).then(|| rng.random_range(1..=3)),
        successes: rng.random_bool(0.8).then(|| rng.random_range(1..=3)),
        probe_timeout_ms: Some(rng.random_range(150..600)),
        ..lasts
    }
}

/// An expiry of this many milliseconds.
pub fn expiry(ms: u64) -> v1::Expiry {
    v1::Expiry {
        kind: Some(v1::expiry::Kind::Ms(ms)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn circuits_are_found_by_name_wherever_they_are() {
        let spec = |index| Spec {
            name: name(index),
            policy: v1::Policy::default(),
            opening: Opening::Fixed(1),
            max_probes: 1,
        };
        let circuits = Circuits::new(vec![spec(0), spec(1), spec(5), spec(2)]);
        for (index, spec) in circuits.iter() {
            assert_eq!(circuits.find(&spec.name), Some(index));
        }
        assert_eq!(circuits.find(&name(3)), None);
    }

    #[test]
    fn doubling_openings_grow_up_to_the_bound() {
        let opening = Opening::Doubling {
            initial: 300,
            max: 2000,
        };
        let lasts: Vec<u64> = [1, 2, 3, 4, 5, 64, 65, 1000].map(|n| opening.lasts_ms(n)).into();
        assert_eq!(lasts, [300, 600, 1200, 2000, 2000, 2000, 2000, 2000]);
    }
}
