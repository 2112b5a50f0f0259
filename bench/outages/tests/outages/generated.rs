//! Brama in a fixed sample of the generated cases.

use brama_outages::cases::{Case, Limits, Property, Trial};

/// A low load keeps the sample cheap in a debug build.
const LIMITS: Limits = Limits {
    clients: 12,
    load: 10.0,
    basic: false,
};
/// Three of each kind.
const CASES: u64 = 57;

/// `known`: each seed that breaks a property, with that property. A mended one must leave the list.
fn assert_breaks_only(is_adaptive: bool, known: &[(u64, Property)]) {
    let (mut broken, mut lines) = (Vec::new(), String::new());
    for seed in 1..=CASES {
        let verdict = Trial::of_brama(&Case::generate(seed, &LIMITS, is_adaptive)).verdict();
        for property in verdict.broken() {
            broken.push((seed, property));
            lines += &format!(
                "seed {seed} breaks \"{property}\": {}\n",
                verdict.figures(property)
            );
        }
    }
    let Limits { clients, load, .. } = LIMITS;
    let policy = if is_adaptive { "adaptive" } else { "built-in" };
    assert_eq!(
        broken, known,
        "\n{lines}scripts/bench cases --policy {policy} --clients {clients} --load {load} --cases 1 --seed SEED"
    );
}

#[test]
fn the_built_in_policy_breaks_only_the_known_cases() {
    // Each has a long open period, which ends later than those of the local breakers.
    assert_breaks_only(false, &[16, 51, 54].map(|seed| (seed, Property::NotWorse)));
}

#[test]
fn the_adaptive_policy_breaks_only_the_known_cases() {
    // The trickle has more calls than the breakers of a few clients send.
    assert_breaks_only(true, &[1, 3, 4, 39, 54].map(|seed| (seed, Property::Shared)));
}

/// Each seed has broken *harmless* in one way.
#[test]
fn a_dependency_with_room_keeps_its_healthy_callers() {
    let limits = Limits {
        clients: 40,
        load: 150.0,
        basic: false,
    };
    for (seed, what) in [
        (500_466, "only the busy clients are sick"),
        (500_665, "quick failures overtake long calls"),
        (500_399, "a new leader would try a useless limit again"),
        (500_590, "a rejection hides an inner call"),
        (700_447, "most calls of all clients begin to hang"),
        (811_214, "a stop cancels the calls of a fan-out"),
        (820_720, "an election interrupts a measurement"),
    ] {
        let verdict = Trial::of_brama(&Case::generate(seed, &limits, true)).verdict();
        assert_eq!(verdict.holds(Property::Harmless), Some(true), "{what}");
    }
}

#[test]
fn one_of_two_working_clients_cannot_keep_a_limit_with_its_times() {
    let limits = Limits {
        clients: 40,
        load: 150.0,
        basic: false,
    };
    let verdict = Trial::of_brama(&Case::generate(900_399, &limits, true)).verdict();
    assert_eq!(verdict.holds(Property::Ends), Some(true));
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
