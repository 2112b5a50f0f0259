//! Brama in a fixed sample of the generated cases.

use brama_outages::cases::{Case, Kind, Limits, Property, Trial};

/// A low load keeps the sample cheap in a debug build.
const LIMITS: Limits = Limits {
    clients: 12,
    load: 10.0,
    basic: false,
    stalls: false,
    streams: false,
};
/// Those of `scripts/bench cases`.
const USUAL_LIMITS: Limits = Limits {
    clients: 40,
    load: 150.0,
    basic: false,
    stalls: false,
    streams: false,
};
/// Three of each kind.
const CASES: u64 = 57;

/// `known`: each seed that breaks a property, with that property. A mended one must leave the list.
fn assert_breaks_only(is_adaptive: bool, known: &[(u64, Property)]) {
    let (mut broken, mut lines, mut restarted) = (Vec::new(), String::new(), 0);
    for seed in 1..=CASES {
        let verdict = Trial::of_brama(&Case::generate(seed, &LIMITS, is_adaptive)).verdict();
        restarted += u32::from(verdict.holds(Property::Resolves).is_some());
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
    assert!(
        restarted >= 10,
        "only {restarted} cases restart during an incident"
    );
}

#[test]
fn the_built_in_policy_breaks_only_the_known_cases() {
    // Each has a long open period, which ends later than those of the local breakers.
    assert_breaks_only(false, &[16, 51, 54].map(|seed| (seed, Property::NotWorse)));
}

#[test]
fn the_adaptive_policy_breaks_only_the_known_cases() {
    // The probe traffic has more calls than the breakers of a few clients send.
    assert_breaks_only(true, &[1, 39].map(|seed| (seed, Property::Sparing)));
}

#[test]
fn streams_do_no_worse_than_with_a_breaker_in_each_process() {
    let limits = Limits {
        streams: true,
        ..LIMITS
    };
    for seed in 1..=CASES / 3 {
        let case = Case::generate(seed, &limits, true);
        let trial = Trial::of_brama(&case);
        // The tests of `streams` count the calls of an outage.
        assert!(
            trial
                .verdict()
                .broken()
                .all(|property| property == Property::Sparing),
            "{trial}"
        );
    }
}

#[test]
fn a_single_adaptive_process_returns_soon_after_an_outage_that_pages_once() {
    let limits = Limits {
        clients: 1,
        basic: true,
        ..LIMITS
    };
    let seeds = (1..).filter(|seed| limits.kind_of(*seed).is_outage());
    let mut paged = 0;
    for seed in seeds.take(24) {
        let trial_case = Case::generate(seed, &limits, true);
        let trial = Trial::of_brama(&trial_case);
        let verdict = trial.verdict();
        assert!(verdict.recovery < 15.0 && verdict.pages <= 1, "{trial}");
        assert_ne!(verdict.holds(Property::Told), Some(false), "{trial}");
        paged += verdict.pages;
    }
    assert!(paged >= 12, "{paged}");
}

/// Each seed has broken *harmless* in one way.
#[test]
fn a_dependency_with_room_keeps_its_healthy_callers() {
    for (seed, what) in [
        (500_466, "only the busy clients are sick"),
        (500_665, "quick failures overtake long calls"),
        (500_399, "a new leader would try a useless limit again"),
        (500_590, "a rejection hides an inner call"),
        (700_447, "most calls of all clients begin to hang"),
        (820_720, "an election interrupts a measurement"),
        // This case is near the bound: it loses 9 of 180 good requests, and 10 would break it.
        (3_200_106, "a round has successes, but ends with a failure"),
        (3_100_919, "the only healthy client waits for its turn"),
    ] {
        let verdict = Trial::of_brama(&Case::generate(seed, &USUAL_LIMITS, true)).verdict();
        assert_eq!(verdict.holds(Property::Harmless), Some(true), "{what}");
    }
}

/// Each seed has broken *ends* in one way.
#[test]
fn no_limit_outlasts_its_cause() {
    for (seed, what) in [
        (900_399, "one of two clients states wrong times"),
        (910_290, "the leader has started during the stop"),
        (940_330, "calls that are usually ignored have hung"),
        (960_451, "the calls of the trickle are ignored"),
        (910_899, "the last latency is from before the outage"),
        (3_300_757, "only rare callers have the turn"),
    ] {
        let verdict = Trial::of_brama(&Case::generate(seed, &USUAL_LIMITS, true)).verdict();
        let holds = [Property::Ends, Property::Recovers].map(|property| verdict.holds(property));
        assert_eq!(holds, [Some(true); 2], "{what}");
    }
}

/// A slow call succeeds just before the stop, and then the fleet leaves.
#[test]
fn a_success_from_before_a_stop_resolves_no_outage() {
    for seed in [9_100_487, 9_100_551] {
        let verdict = Trial::of_brama(&Case::generate(seed, &USUAL_LIMITS, true)).verdict();
        assert_eq!(verdict.holds(Property::Resolves), Some(true), "{seed}");
    }
}

#[test]
fn an_outage_costs_fewer_calls_than_with_breakers_of_3_s() {
    for (seed, what) in [
        (202_768, "a fan-out is refused"),
        (201_857, "a fan-out hangs"),
        (7_400_057, "a crash during an overload"),
    ] {
        let verdict = Trial::of_brama(&Case::generate(seed, &USUAL_LIMITS, true)).verdict();
        let most = verdict.outage.map_or(300.0, |[_, short, _]| 0.5 * short.calls);
        assert!(
            f64::from(verdict.outage_calls.unwrap()[0]) < most,
            "{what}: {verdict:?}"
        );
        assert_eq!(verdict.holds(Property::Recovers), Some(true), "{what}");
    }
}

#[test]
fn busy_sick_clients_do_not_take_all_probes() {
    let verdict = Trial::of_brama(&Case::generate(921_734, &USUAL_LIMITS, false)).verdict();
    assert_eq!(verdict.holds(Property::NotWorse), Some(true));
}

/// The first client that returns from a stall can be the sick one.
#[test]
fn after_a_stall_one_sick_client_stops_no_other_and_an_outage_stops_all() {
    let limits = Limits {
        basic: true,
        stalls: true,
        ..LIMITS
    };
    for is_adaptive in [false, true] {
        let cases = |kind| {
            (1..)
                .filter(move |seed| limits.kind_of(*seed) == kind)
                .map(move |seed| Case::generate(seed, &limits, is_adaptive))
        };
        let is_busy =
            |case: &Case| case.clients >= 3 && case.processes.iter().all(|process| process.rate >= 0.5);
        for case in cases(Kind::SickClient).filter(is_busy).take(8) {
            let trial = Trial::of_brama(&case);
            assert!(!trial.to_string().contains("an incident begins"), "{trial}");
        }
        let outlasts_stall =
            |case: &Case| case.stall.as_ref().unwrap().time.end + 10.0 < case.faults[0].time.end;
        for case in cases(Kind::Refuse).filter(is_busy).filter(outlasts_stall).take(4) {
            let trial = Trial::of_brama(&case);
            assert!(trial.to_string().contains("an incident begins"), "{trial}");
        }
    }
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
