//! Cancelled calls guard against a hang, and cost a working dependency no call.

use brama_core::policy::Policy;
use brama_outages::abandoned::{Cause, run};

/// Each policy with each size of a fleet.
fn runs() -> impl Iterator<Item = (Policy, u64)> {
    let policies = [Policy::new().adaptive(true), Policy::new()].into_iter();
    policies.flat_map(|policy| (0..6 * crate::seeds()).map(move |seed| (policy.clone(), seed)))
}

#[test]
fn harmless_cancellations_cause_no_rejection() {
    let mut wrong = Vec::new();
    for cause in Cause::HARMLESS {
        let mut cancelled = 0;
        for (policy, seed) in runs() {
            let adaptive = policy.adaptive;
            let counts = run(cause, policy, seed);
            cancelled += counts.cancelled;
            if counts.rejected > 0 {
                wrong.push(format!("{cause:?}, {adaptive:?}, seed {seed}: {counts:?}"));
            }
        }
        assert!(cancelled > 100, "{cause:?}: {cancelled}");
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_hang_under_an_outer_timeout_gets_few_calls() {
    for (policy, seed) in runs() {
        let adaptive = policy.adaptive;
        let counts = run(Cause::Hang, policy, seed);
        let is_guarded = counts.cancelled as usize <= 70 * counts.clients;
        assert!(
            is_guarded && counts.doomed > 400,
            "{adaptive:?}, seed {seed}: {counts:?}"
        );
    }
}
