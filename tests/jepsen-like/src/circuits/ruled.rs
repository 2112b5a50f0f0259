//! Circuits with the rules that need feature level 3: rates, counts, slow calls, classes,
//! reporters, `retry_after`, limits of the half-open state, ramps and jitter.
//!
//! No check here decides when these rules hold: the model in the tests of the core does. All other
//! checks apply to these circuits, and the state hashes show that all nodes decide alike.

use brama_proto::v1;
use brama_proto::v1::class_rule::Kind;
use rand::RngExt;

use super::{CircuitIndex, Circuits, Opening, Spec, name, policy_of};
use crate::rules::Options;

/// `max_attempts` = off.
const OFF: u32 = u32::MAX;

/// Sets random options for one rule.
type Rule<R> = fn(&mut v1::Policy, &mut R);

impl Circuits {
    /// Adds `count` circuits with random rules. With at least eight, each option is set in one of
    /// them.
    #[must_use]
    pub fn with_rules(mut self, count: usize, rng: &mut impl RngExt) -> Self {
        let first = self.len();
        self.extend((first..first + count).map(|index| ruled(index, rng)));
        self
    }

    /// Whether the circuit has options that need feature level 3.
    pub fn has_rules(&self, index: CircuitIndex) -> bool {
        let policy = &self.specs[index].policy;
        let plain = Options {
            jitter: None,
            honor_retry_after: None,
            ramp_ms: None,
            ..Options::of(policy)
        };
        plain.wire() != *policy
    }

    /// A policy with these options. It also has random rules if the circuit has some.
    pub fn with_random_rules<R: RngExt>(
        &self,
        index: CircuitIndex,
        options: Options,
        rng: &mut R,
    ) -> v1::Policy {
        let mut policy = options.wire();
        if self.has_rules(index) {
            let rule: Rule<R> = match rng.random_range(0..6) {
                0 => retry_after,
                1 => classes,
                2..=4 if has_reporters(index) => reporters,
                2 | 4 => failure_rate,
                3 => slow_calls,
                _ => failure_count,
            };
            rule(&mut policy, rng);
            if rng.random_bool(0.5) {
                recovery(&mut policy, index, rng);
            }
        }
        policy
    }
}

/// A circuit whose rule depends on its position.
fn ruled<R: RngExt>(index: CircuitIndex, rng: &mut R) -> Spec {
    let opening = Opening::Doubling {
        initial: rng.random_range(100..300),
        max: rng.random_range(500..1500),
    };
    let max_probes = rng.random_range(1..=3);
    let mut policy = v1::Policy {
        // Otherwise runs of failures would open the circuit before any other rule does.
        max_attempts: Some(if has_reporters(index) { 3 } else { OFF }),
        half_open_max_probes: Some(max_probes),
        half_open_successes: Some(rng.random_range(1..=2)),
        probe_timeout_ms: Some(rng.random_range(150..600)),
        ..policy_of(opening)
    };
    let rule: Rule<R> = match index % 8 {
        0 => retry_after,
        1 | 5 => classes,
        2 => failure_rate,
        3 => slow_calls,
        6 => reporters,
        _ => failure_count,
    };
    rule(&mut policy, rng);
    recovery(&mut policy, index, rng);
    Spec {
        name: name(index),
        policy,
        opening,
        max_probes,
    }
}

/// Whether the circuit gets `min_reporters`. The others get rates.
fn has_reporters(index: CircuitIndex) -> bool {
    index % 8 == 6
}

/// How a circuit returns from open to closed. Circuits at even positions have a ramp, and the
/// others a limit of the half-open state.
fn recovery(policy: &mut v1::Policy, index: CircuitIndex, rng: &mut impl RngExt) {
    policy.half_open_failures = Some(rng.random_range(1..=3));
    policy.expiry_jitter = Some([0.0, 0.3, 1.0][rng.random_range(0..3)]);
    if index.is_multiple_of(2) {
        policy.ramp_duration_ms = Some(rng.random_range(200..1500));
        policy.ramp_min = Some(rng.random_range(0.05..0.5));
    } else {
        let to = [v1::State::Closed, v1::State::Open][rng.random_range(0..2)];
        policy.half_open_timeout_ms = Some(rng.random_range(300..900));
        policy.half_open_timeout_to = Some(to.into());
    }
}

fn retry_after(policy: &mut v1::Policy, _: &mut impl RngExt) {
    policy.honor_retry_after = Some(true);
}

fn classes(policy: &mut v1::Policy, rng: &mut impl RngExt) {
    let kinds = [
        ("timeout", Kind::MaxAttempts(rng.random_range(2..=4))),
        ("404", Kind::Ignored(true)),
    ];
    let rules = kinds.map(|(class, kind)| (class.to_owned(), v1::ClassRule { kind: Some(kind) }));
    policy.classes = Some(v1::ClassRules {
        rules: rules.into(),
        ..Default::default()
    });
}

fn failure_rate(policy: &mut v1::Policy, rng: &mut impl RngExt) {
    policy.window = Some(window(rng));
    policy.minimum_calls = Some(rng.random_range(5..=20));
    policy.failure_rate_threshold = Some(rng.random_range(0.4..0.8));
}

fn failure_count(policy: &mut v1::Policy, rng: &mut impl RngExt) {
    policy.window = Some(window(rng));
    policy.failure_count_threshold = Some(rng.random_range(6..=20));
}

fn slow_calls(policy: &mut v1::Policy, rng: &mut impl RngExt) {
    policy.window = Some(window(rng));
    policy.minimum_calls = Some(rng.random_range(5..=15));
    policy.slow_call_duration_ms = Some(rng.random_range(1..100));
    policy.slow_call_rate_threshold = Some(rng.random_range(0.15..0.4));
    policy.slow_as_failure = Some(rng.random_bool(0.5));
}

fn reporters(policy: &mut v1::Policy, rng: &mut impl RngExt) {
    policy.min_reporters = Some(rng.random_range(2..=3));
}

/// Short enough that calls leave it during the run.
fn window(rng: &mut impl RngExt) -> v1::Window {
    let kind = if rng.random_bool(0.6) {
        v1::window::Kind::Ms(rng.random_range(1000..3000))
    } else {
        v1::window::Kind::Calls(rng.random_range(10..60))
    };
    v1::Window { kind: Some(kind) }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    /// Otherwise the search for a linear order would leave out a circuit, or refute one.
    #[test]
    fn only_ruled_circuits_have_rules() {
        for seed in 0..20 {
            let mut rng = StdRng::seed_from_u64(seed);
            let circuits = Circuits::random(20, &mut rng)
                .with_rules(8, &mut rng)
                .with_inherited(4, &mut rng);
            for (index, _) in circuits.iter() {
                assert_eq!(circuits.has_rules(index), (20..28).contains(&index));
            }
        }
    }
}
