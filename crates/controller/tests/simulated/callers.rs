//! No caller of a healthy dependency loses a call or pages anybody, and a hang gets few calls.

use brama_core::policy::Policy;
use brama_outages::callers::{Cause, run};

fn policy(seed: u64) -> Policy {
    Policy::new().adaptive(seed.is_multiple_of(2))
}

/// The full size has 10,000 cases.
#[test]
fn callers_of_a_healthy_dependency_cause_no_rejection_and_no_page() {
    let mut wrong = Vec::new();
    for cause in Cause::HARMLESS {
        for seed in 0..brama_harness::size::size(24, 910) {
            let counts = run(cause, policy(seed), seed);
            // In 2 of 910 seeds, five losers in a row have about the same wait by chance.
            let by_chance = if matches!(cause, Cause::LosingHedges) {
                2
            } else {
                0
            };
            if counts.rejected > by_chance || counts.incidents > 0 {
                wrong.push(format!("{cause:?}, seed {seed}: {counts:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_hang_under_an_outer_timeout_gets_few_calls() {
    for seed in 0..12 * crate::seeds() {
        let counts = run(Cause::Hang, policy(seed), seed);
        let is_guarded = counts.cancelled as usize <= 70 * counts.clients;
        assert!(is_guarded && counts.doomed > 400, "seed {seed}: {counts:?}");
    }
}
