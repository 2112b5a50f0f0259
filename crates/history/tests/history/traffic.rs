//! Random traffic and random policies.

use rand::RngExt as _;
use rand::rngs::SmallRng;

use brama_core::Name;
use brama_core::policy::{ClassRule, Expiry, ExpiryStrategy, Policy, Window};
use brama_core::report::Outcome;
use brama_core::status::state::StateName;

pub(crate) struct Report {
    /// Since the report before.
    pub(crate) after_ms: u64,
    /// Each with its duration in milliseconds.
    pub(crate) calls: Vec<(Outcome, u64)>,
    pub(crate) class: Option<&'static str>,
    pub(crate) retry_after_ms: Option<u64>,
}

pub(crate) fn pick<T: Copy>(random: &mut SmallRng, values: &[T]) -> T {
    values[random.random_range(0..values.len())]
}

/// Some minutes of steady calls, partial and total outages, bursts and silences.
pub(crate) fn traffic(random: &mut SmallRng) -> Vec<Report> {
    let mut reports = Vec::new();
    let usual_share = pick(random, &[0.0, 0.0, 0.01, 0.1]);
    let usual_pace = (
        pick(random, &[200, 500, 1000, 4000]),
        pick(random, &[1, 1, 4, 20]),
    );
    for _ in 0..random.random_range(3..8) {
        let is_incident = random.random_bool(0.35);
        let share = if is_incident {
            pick(random, &[0.2, 0.5, 0.8, 1.0, 1.0])
        } else {
            usual_share
        };
        let ((interval, most), length) = match random.random_bool(0.2) {
            true => ((pick(random, &[1, 40, 700]), 60), random.random_range(1..12)),
            false => (usual_pace, random.random_range(5000..70_000) / usual_pace.0),
        };
        let mut silence = pick(random, &[0, 0, 0, 0, 12_000, 200_000]);
        let classes = [(); 2].map(|()| pick(random, &[None, Some("timeout"), Some("404")]));
        let duration = if is_incident {
            pick(random, &[400, 3000, 9000])
        } else {
            400
        };
        for _ in 0..length {
            let calls = (0..random.random_range(1..=most)).map(|_| {
                let outcome = if random.random_bool(share) {
                    Outcome::Failure
                } else {
                    Outcome::Success
                };
                (outcome, random.random_range(0..duration))
            });
            reports.push(Report {
                calls: calls.collect(),
                after_ms: std::mem::take(&mut silence) + random.random_range(interval / 2..=interval * 3 / 2),
                class: pick(random, &classes),
                retry_after_ms: random.random_bool(0.05).then(|| random.random_range(1..200_000)),
            });
        }
    }
    reports
}

pub(crate) fn never_opens() -> Policy {
    Policy {
        max_attempts: Some(u32::MAX),
        ..Policy::default()
    }
}

/// One rule: `max_attempts`, or one with a window of a minute or more.
pub(crate) fn plain_policy(random: &mut SmallRng) -> Policy {
    let mut policy = never_opens();
    policy.expiry = Some(Expiry::Ms(pick(random, &[2000, 10_000, 60_000, 60_000, 300_000])));
    policy.window = Some(Window::Ms(pick(
        random,
        &[60_000, 60_000, 90_000, 120_000, 300_000, 77_777],
    )));
    policy.minimum_calls = Some(pick(random, &[5, 10, 20, 100]));
    match random.random_range(0..4) {
        0 => policy.max_attempts = Some(pick(random, &[2, 3, 5, 10, 50])),
        1 => policy.failure_count_threshold = Some(pick(random, &[5, 20, 100])),
        _ => policy.failure_rate_threshold = Some(pick(random, &[0.1, 0.25, 0.5, 0.8])),
    }
    policy
}

pub(crate) fn any_policy(random: &mut SmallRng) -> Policy {
    let mut policy = plain_policy(random);
    for _ in 0..random.random_range(1..5) {
        match random.random_range(0..16) {
            0 | 1 => policy.window = Some(Window::Ms(pick(random, &[1000, 3333, 10_000, 30_000]))),
            2..=4 => policy.window = Some(Window::Calls(pick(random, &[10, 25, 100, 1000]))),
            5 => policy.max_attempts = Some(random.random_range(1..10)),
            6 => policy.expiry = Some(pick(random, &[Expiry::Ms(1), Expiry::Ms(300), Expiry::Never])),
            7 => {
                (policy.expiry_strategy, policy.initial_expiry_ms) =
                    (Some(ExpiryStrategy::Progressive), Some(5000))
            }
            8 => {
                (policy.half_open_successes, policy.half_open_failures) =
                    (Some(random.random_range(1..6)), Some(random.random_range(1..4)))
            }
            9 => {
                policy.half_open_timeout_ms = Some(pick(random, &[2000, 30_000]));
                policy.half_open_timeout_to = Some(pick(random, &[StateName::Open, StateName::Closed]));
            }
            10 => policy.honor_retry_after = Some(true),
            11 => {
                policy.classes = Some(
                    [
                        (Name::new("timeout"), ClassRule::MaxAttempts(3)),
                        (Name::new("404"), ClassRule::Ignored),
                    ]
                    .into(),
                )
            }
            12 => policy.expiry_jitter = Some(0.5),
            13 => policy.ramp_duration_ms = Some(20_000),
            _ => {
                policy.slow_call_duration_ms = Some(pick(random, &[200, 1000, 1000, 5000]));
                policy.slow_call_rate_threshold = Some(pick(random, &[0.3, 1.0]));
                policy.slow_as_failure = Some(random.random());
            }
        }
    }
    policy
}
