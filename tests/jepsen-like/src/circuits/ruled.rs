//! Circuits with the rules that need feature level 3: rates, counts, slow calls, classes,
//! reporters, `retry_after`, limits of the half-open state, ramps and jitter.

use rand::Rng;

use super::{CircuitIndex, Circuits, Opening, Spec, name, policy_of};
use crate::rules::{AddedOptions, Class, ClassRule, ClassRules, Options, Window};

/// `max_attempts` = off.
const OFF: u32 = u32::MAX;

impl Circuits {
    /// Adds `count` circuits with random rules. With at least eight, each option is set in one of
    /// them.
    #[must_use]
    pub fn with_rules(mut self, count: usize, rng: &mut impl Rng) -> Self {
        let first = self.len();
        self.extend((first..first + count).map(|index| ruled(index, rng)));
        self
    }

    /// Whether the circuit has rules that need feature level 3.
    pub fn has_rules(&self, index: CircuitIndex) -> bool {
        Options::of(&self.specs[index].policy).added.is_some()
    }
}

/// A circuit whose rule depends on its position.
fn ruled(index: CircuitIndex, rng: &mut impl Rng) -> Spec {
    let opening = Opening::Doubling {
        initial: rng.random_range(100..300),
        max: rng.random_range(500..1500),
    };
    let max_probes = rng.random_range(1..=3);
    let rule = match index % 8 {
        0 => retry_after(),
        1 | 5 => classes(rng),
        2 => failure_rate(rng),
        3 => slow_calls(rng),
        6 => reporters(rng),
        _ => failure_count(rng),
    };
    let options = Options {
        // Otherwise runs of failures would open the circuit before any other rule does.
        max_attempts: Some(if has_reporters(index) { 3 } else { OFF }),
        probes: Some(max_probes),
        successes: Some(rng.random_range(1..=2)),
        probe_timeout_ms: Some(rng.random_range(150..600)),
        added: Some(rule.over(&recovery(index, rng))),
        ..Options::of(&policy_of(opening))
    };
    Spec {
        name: name(index),
        policy: options.wire(),
        opening,
        max_probes,
    }
}

/// Whether the circuit gets `min_reporters`. The others get rates. Only the tests of the core have
/// a model of both together.
fn has_reporters(index: CircuitIndex) -> bool {
    index % 8 == 6
}

/// Random rules for a circuit that has some.
pub fn random_added(index: CircuitIndex, rng: &mut impl Rng) -> AddedOptions {
    let rule = match rng.random_range(0..6) {
        0 => retry_after(),
        1 => classes(rng),
        2..=4 if has_reporters(index) => reporters(rng),
        2 | 4 => failure_rate(rng),
        3 => slow_calls(rng),
        _ => failure_count(rng),
    };
    if rng.random_bool(0.5) {
        rule.over(&recovery(index, rng))
    } else {
        rule
    }
}

/// How a circuit returns from open to closed.
///
/// Only circuits at even positions have a ramp, and only the others a limit of the half-open state.
/// If a deadline closed a circuit with a ramp, no response would say when the ramp ends.
fn recovery(index: CircuitIndex, rng: &mut impl Rng) -> AddedOptions {
    let both = AddedOptions {
        half_open_failures: Some(rng.random_range(1..=3)),
        jitter: Some([0, 300, 1000][rng.random_range(0..3)]),
        ..AddedOptions::default()
    };
    if index.is_multiple_of(2) {
        AddedOptions {
            ramp_ms: Some(rng.random_range(200..1500)),
            ramp_min: Some(rng.random_range(50..500)),
            ..both
        }
    } else {
        AddedOptions {
            half_open_timeout_ms: Some(rng.random_range(300..900)),
            half_open_timeout_closes: Some(rng.random_bool(0.5)),
            ..both
        }
    }
}

fn retry_after() -> AddedOptions {
    AddedOptions {
        honor_retry_after: Some(true),
        ..AddedOptions::default()
    }
}

fn classes(rng: &mut impl Rng) -> AddedOptions {
    let rules = ClassRules::default()
        .with(Class::Timeout, ClassRule::MaxAttempts(rng.random_range(2..=4)))
        .with(Class::NotFound, ClassRule::Ignored);
    AddedOptions {
        classes: Some(rules),
        ..AddedOptions::default()
    }
}

fn failure_rate(rng: &mut impl Rng) -> AddedOptions {
    AddedOptions {
        window: Some(window(rng)),
        minimum_calls: Some(rng.random_range(5..=20)),
        failure_rate: Some(rng.random_range(400..=800)),
        ..AddedOptions::default()
    }
}

fn failure_count(rng: &mut impl Rng) -> AddedOptions {
    AddedOptions {
        window: Some(window(rng)),
        failure_count: Some(rng.random_range(6..=20)),
        ..AddedOptions::default()
    }
}

fn slow_calls(rng: &mut impl Rng) -> AddedOptions {
    AddedOptions {
        window: Some(window(rng)),
        minimum_calls: Some(rng.random_range(5..=15)),
        slow_call_ms: Some(rng.random_range(1..100)),
        slow_call_rate: Some(rng.random_range(150..=400)),
        slow_as_failure: Some(rng.random_bool(0.5)),
        ..AddedOptions::default()
    }
}

fn reporters(rng: &mut impl Rng) -> AddedOptions {
    AddedOptions {
        min_reporters: Some(rng.random_range(2..=3)),
        ..AddedOptions::default()
    }
}

/// Short enough that calls leave it during the run.
fn window(rng: &mut impl Rng) -> Window {
    if rng.random_bool(0.6) {
        Window::Ms(rng.random_range(1000..3000))
    } else {
        Window::Calls(rng.random_range(10..60))
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn each_option_is_set_in_one_of_eight_circuits() {
        for seed in 0..20 {
            let mut rng = StdRng::seed_from_u64(seed);
            let circuits = Circuits::random(20, &mut rng).with_rules(8, &mut rng);
            let mut all = AddedOptions::default();
            for (index, spec) in circuits.iter() {
                assert_eq!(circuits.has_rules(index), index >= 20);
                all = all.over(&Options::of(&spec.policy).added.unwrap_or_default());
            }
            let all = serde_json::to_value(all).unwrap();
            let missing = all
                .as_object()
                .unwrap()
                .values()
                .filter(|option| option.is_null());
            assert_eq!(missing.count(), 0, "{all}");
        }
    }
}
