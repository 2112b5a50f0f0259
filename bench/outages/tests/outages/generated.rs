//! Brama in a fixed sample of the generated cases.

use brama_outages::cases::{Case, Limits, Property, Tally, Trial};

/// A low load keeps the sample cheap in a debug build.
const LIMITS: Limits = Limits {
    clients: 12,
    load: 10.0,
    basic: false,
};
const CASES: u64 = 60;

/// `allowed`: the cases that break each of [`Property::ALL`]. Lower it when a change mends some.
fn assert_breaks_at_most(is_adaptive: bool, allowed: [u32; 4]) {
    let (mut tally, mut lines) = (Tally::default(), String::new());
    for seed in 1..=CASES {
        let verdict = Trial::of_brama(&Case::generate(seed, &LIMITS, is_adaptive)).verdict();
        tally.add(&verdict);
        for property in verdict.broken() {
            lines += &format!(
                "seed {seed} breaks \"{property}\": {}\n",
                verdict.figures(property)
            );
        }
    }
    let broken = Property::ALL.map(|property| tally.broken(property));
    let Limits { clients, load, .. } = LIMITS;
    let policy = if is_adaptive { "adaptive" } else { "built-in" };
    assert!(
        broken
            .iter()
            .zip(allowed)
            .all(|(broken, allowed)| *broken <= allowed),
        "{broken:?} cases break the properties, and {allowed:?} may\n{lines}\
         scripts/bench cases --policy {policy} --clients {clients} --load {load} --cases 1 --seed SEED"
    );
}

#[test]
fn the_built_in_policy_breaks_no_more_cases_than_it_did() {
    // In two outages, a client is suspended before the others fail. Its first probes are 1 and 4
    // calls more than local breakers send.
    assert_breaks_at_most(false, [6, 2, 0, 0]);
}

#[test]
fn the_adaptive_policy_breaks_no_more_cases_than_it_did() {
    assert_breaks_at_most(true, [1, 9, 0, 0]);
}

/// Each run has hash tables with other keys.
#[test]
fn a_seed_repeats_a_run() {
    let limits = Limits {
        clients: 60,
        ..LIMITS
    };
    for is_adaptive in [false, true] {
        let cases = (1..).map(|seed| Case::generate(seed, &limits, is_adaptive));
        let mut cases = cases.filter(|case| case.clients > 30 && case.leader_dies_at.is_some());
        let case = cases.find(|case| case.kind().is_outage()).unwrap();
        let [first, second] = [(); 2].map(|()| Trial::of_brama(&case));
        assert!(first.repeats(&second), "{first}\n{second}");
        assert!(first.to_string().contains("an incident begins"), "{first}");
    }
}
