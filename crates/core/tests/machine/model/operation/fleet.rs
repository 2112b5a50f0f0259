//! The operations of a fleet of deciding clients on one circuit.
//!
//! They stay within the bounds in which the tables of the machine are exact: there are seven
//! reporters, a window of calls has at most 16, and the order of the calls in an item is known.

use brama_core::ClusterTime;
use brama_core::command::PermitId;
use brama_core::controller::decision::{Action, ProbeOrder, Shed};
use brama_core::event::RuleKind;
use brama_core::policy::{ClassRule, Expiry, GlobalOptions, Policy, Window};
use brama_core::report::Outcome::{self, Failure, Success};
use brama_core::status::division::{Division, Portion, YieldCause, Yielding};
use brama_core::status::mode::Mode;
use brama_core::status::shedding::{RunningLimit, Shedding, SheddingCause};
use proptest::collection::{btree_map, vec};
use proptest::option::weighted;
use proptest::prelude::*;
use proptest::sample::select;

use super::{Cleared, Control, Generation, Item, Operation, other_options, register_a, samples, text};
use crate::support::five_failures;

pub(crate) const CLIENTS: std::ops::RangeInclusive<u128> = 1..=6;

/// Sick and healthy clients, outages and probes.
pub(crate) fn fleet(max_len: usize) -> impl Strategy<Value = Vec<Operation>> {
    let one = |operation| Just(vec![operation]);
    let configure = policy().prop_map(|set| Operation::Configure {
        circuit: Some("a"),
        set,
        clear: Cleared::default(),
        global: GlobalOptions::default(),
        revision: None,
    });
    let set_mode = select(&Mode::ALL[..]).prop_map(|mode| {
        let duration = (mode != Mode::Normal).then_some(100);
        Operation::Control(Control::SetMode("a", mode, duration, None))
    });
    let rare = prop_oneof![
        configure,
        set_mode,
        Just(Operation::Close("a", None)),
        Just(Operation::Reset("a", None)),
        Just(Operation::Open("a", None, None)),
        select(vec![35_000, 600_000]).prop_map(Operation::Advance),
    ];
    let sick = (1_u128..4, calls(0..1, 1..4));
    let healthy = (3_u128..7, calls(1..6, 0..1));
    let mixed = (0_u128..7, any::<bool>(), calls(0..3, 0..3));
    let step = prop_oneof![
        12 => sick.prop_map(|(client, item)| vec![report(client, true, item)]),
        10 => healthy.prop_map(|(client, item)| vec![report(client, true, item)]),
        6 => mixed.prop_map(|(client, decides, item)| vec![report(client, decides, item)]),
        2 => (CLIENTS, calls(0..1, 0..1)).prop_map(|(client, slow)| vec![report(client, true, slow)]),
        3 => outage(),
        1 => Just(CLIENTS.map(|client| report(client, true, plain(vec![Success, Failure]))).collect()),
        3 => sick_client(),
        3 => probes(),
        1 => long_probes(),
        1 => returned_permit(),
        1 => dead_dependency(),
        2 => recovery(),
        6 => select(vec![30, 200, 440, 700, 1490]).prop_map(|ms| vec![Operation::Advance(ms)]),
        2 => one(Operation::FireDue),
        3 => one(Operation::FireNext),
        3 => rare.prop_map(|operation| vec![operation]),
    ];
    (policy(), vec(step, 1..max_len))
        .prop_map(|(policy, steps)| [vec![register_a(policy)], steps.concat()].concat())
}

/// As [`fleet`], with arbitrary decisions in between.
pub(crate) fn controlled_fleet(max_len: usize) -> impl Strategy<Value = Vec<Operation>> {
    (fleet(max_len), vec(weighted(0.3, decision()), 100)).prop_map(|(operations, decisions)| {
        let pairs = operations.into_iter().zip(decisions.into_iter().cycle());
        pairs
            .flat_map(|(operation, decision)| [operation].into_iter().chain(decision))
            .collect()
    })
}

/// As [`controlled_fleet`], with decisions that shed calls. The circuit is mostly adaptive.
pub(crate) fn adaptive_fleet(max_len: usize) -> impl Strategy<Value = Vec<Operation>> {
    let configure = |adaptive| Operation::Configure {
        circuit: Some("a"),
        set: Policy::new().adaptive(adaptive),
        clear: Cleared::default(),
        global: GlobalOptions::default(),
        revision: None,
    };
    let decide = |action| Operation::Decide {
        action,
        this_term: true,
        this_generation: true,
    };
    let added = prop_oneof![
        12 => shed().prop_map(decide),
        1 => Just(decide(Action::EndShedding)),
        1 => Just(configure(false)),
        3 => Just(configure(true)),
    ];
    (controlled_fleet(max_len), vec(weighted(0.3, added), 100)).prop_map(move |(operations, added)| {
        let added = [Some(configure(true))]
            .into_iter()
            .chain(added.into_iter().cycle());
        let pairs = operations.into_iter().zip(added);
        pairs
            .flat_map(|(operation, added)| [operation].into_iter().chain(added))
            .collect()
    })
}

/// A division for every other share. It is valid, also where the decision has no limit to divide.
fn division(share_ppm: u32) -> Option<Division> {
    let portion = |running| Portion {
        limit: RunningLimit {
            running,
            rate: 0.0,
            share: 1.0,
            max_call_ms: 2000,
            total: 20.0,
        },
        share_ppm,
        client_rate: 0.0,
    };
    let yielding = Yielding {
        cause: YieldCause::Crowding,
        services: vec!["reindex".into()],
        spared: Vec::new(),
        portion: portion(0.5),
    };
    share_ppm.is_multiple_of(2).then(|| Division {
        yielding: vec![yielding],
        others: portion(4.0),
    })
}

fn shed() -> impl Strategy<Value = Action> {
    let limit = (1.0..9.0).prop_map(|running| RunningLimit {
        running,
        rate: 0.0,
        share: 1.0,
        max_call_ms: 2000,
        total: 20.0,
    });
    let causes = select(vec![SheddingCause::Outage, SheddingCause::Overload]);
    let lease = select(vec![100, 1000, 20_000]);
    (1_u32..900_000, causes, weighted(0.7, limit), 0..4, lease).prop_map(
        |(share_ppm, cause, limit, draw, lease_ms)| {
            let shedding = Shedding {
                share_ppm,
                cause,
                since: ClusterTime::ZERO,
                capacity: None,
            };
            let shed = Shed {
                shedding,
                limit,
                rate: 30.0,
                is_stopped: draw == 0,
                client_rate: 0.0,
                retry_at: None,
                wait: None,
                needs_success: false,
                division: division(share_ppm).map(Into::into),
            };
            Action::Shed { shed, lease_ms }
        },
    )
}

fn decision() -> impl Strategy<Value = Operation> {
    let suspend = (CLIENTS, select(vec![20, 500, 4000]), text()).prop_map(|(client, pause_ms, reason)| {
        Action::Suspend {
            with_service: false,
            client,
            pause_ms,
            rule: five_failures(),
            reason: reason.map(Into::into),
        }
    });
    let open = weighted(0.1, Just(five_failures())).prop_map(|rule| Action::Open {
        rule,
        period_ms: Some(70),
    });
    let delay = || select(vec![0, 5, 300]);
    let order = (btree_map(CLIENTS, delay(), 0..4), delay(), 0_u32..3).prop_map(
        |(delays_ms, default_delay_ms, spare_probes)| ProbeOrder {
            delays_ms,
            default_delay_ms,
            spare_probes,
            next_period_ms: Some(90),
        },
    );
    let action = prop_oneof![
        2 => suspend,
        1 => CLIENTS.prop_map(|client| Action::Resume { client }),
        4 => select(&RuleKind::ALL[..]).prop_map(|rule| Action::Dismiss { rule }),
        1 => open,
        2 => order.prop_map(Action::OrderProbes),
    ];
    (action, 0..10).prop_map(|(action, draw)| Operation::Decide {
        action,
        this_term: draw != 0,
        this_generation: draw != 1,
    })
}

/// Runs that become so long that failures count although they were not sampled.
pub(crate) fn long_runs() -> impl Strategy<Value = Vec<Operation>> {
    let calls = prop_oneof![12 => calls(0..1, 1..9), 1 => calls(1..3, 0..4)];
    let report = (CLIENTS, calls, weighted(0.9, samples()))
        .prop_map(|(client, item, samples)| (client, Item { samples, ..item }));
    (20_u32..40, any::<bool>(), vec(report, 10..30)).prop_map(|(max_attempts, decides, reports)| {
        let reports = reports.into_iter();
        let reports = reports.map(|(client, item)| self::report(client, decides, item));
        let register = register_a(Policy::new().max_attempts(max_attempts));
        [register].into_iter().chain(reports).collect()
    })
}

/// Client 0 has no session.
fn report(client: u128, is_deciding: bool, item: Item) -> Operation {
    Operation::Report {
        session: (client != 0).then_some((client, 1)),
        is_deciding,
        items: vec![item],
    }
}

fn plain(outcomes: Vec<Outcome>) -> Item {
    Item {
        circuit: "a",
        generation: Generation::Relative(0),
        permit: None,
        outcomes,
        samples: None,
        slow: 0,
        classes: Vec::new(),
        retry_after_ms: None,
        sample: None,
        rejected: 0,
        reason: None,
        metadata: None,
    }
}

/// Successes, then failures. An item without either can have slow calls.
fn calls(successes: std::ops::Range<usize>, failures: std::ops::Range<usize>) -> impl Strategy<Value = Item> {
    let details = (
        weighted(0.4, select(vec!["timeout", "timeout", "timeout", "404"])),
        weighted(0.05, Just(700)),
        weighted(0.2, samples()),
        weighted(0.05, Just(Generation::Relative(-1))),
        text(),
    );
    (successes, failures, 0_u64..4, details).prop_map(
        |(successes, failures, slow, (class, retry_after_ms, samples, late, reason))| Item {
            generation: late.unwrap_or(Generation::Relative(0)),
            samples,
            slow: if successes + failures == 0 { slow } else { 0 },
            classes: vec![class],
            retry_after_ms,
            reason,
            ..plain([vec![Success; successes], vec![Failure; failures]].concat())
        },
    )
}

/// After a reset, busy clients fail one after the other.
fn outage() -> impl Strategy<Value = Vec<Operation>> {
    (
        select(vec![3_u128, 5, 5, 6]),
        select(vec![0, 0, 1]),
        any::<bool>(),
    )
        .prop_map(|(clients, successes, has_samples)| {
            let busy = [5, 6].map(|client| report(client, true, plain(vec![Success; 4])));
            let failing = (1..=clients).map(|client| {
                let successes = if client == clients { successes } else { 0 };
                let item = Item {
                    samples: has_samples.then(|| vec![true]),
                    ..plain([vec![Success; successes], vec![Failure]].concat())
                };
                report(client, true, item)
            });
            let reset = Operation::Reset("a", None);
            [reset].into_iter().chain(busy).chain(failing).collect()
        })
}

/// A client fails, and calls again after some pauses. Between its first failures, another client
/// succeeds, or a success of its own is sampled.
fn sick_client() -> impl Strategy<Value = Vec<Operation>> {
    // A client reports its own probes with a past generation.
    let call = (
        select(vec![290, 600, 1500]),
        select(vec![Failure, Failure, Success]),
        select(vec![0, -1]),
    );
    let slow_success = Just(vec![(1500, Success, 0), (290, Failure, -1)]);
    let later = prop_oneof![3 => vec(call, 0..4), 1 => slow_success];
    let (failures, calls) = (calls(0..1, 2..5), later);
    (1_u128..5, failures, 0..3, calls).prop_map(|(client, failures, between, calls)| {
        let own = Item {
            samples: Some(vec![true, false]),
            ..plain(vec![Success, Failure])
        };
        let between = match between {
            0 => report(client, true, own),
            _ => report(6, true, plain(vec![Success])),
        };
        let failing = report(client, true, failures);
        let mut all = vec![failing.clone(), between, failing];
        for (ms, outcome, generation) in calls {
            let call = Item {
                generation: Generation::Relative(generation),
                ..plain(vec![outcome])
            };
            all.extend([Operation::Advance(ms), report(client, true, call)]);
        }
        all
    })
}

/// Clients have rejected calls, and the next deadline comes.
fn half_open(waiting: &[u128]) -> Vec<Operation> {
    let rejected = Item {
        rejected: 4,
        ..plain(Vec::new())
    };
    let reports = waiting
        .iter()
        .map(|client| report(*client, true, rejected.clone()));
    reports.chain([Operation::FireNext]).collect()
}

/// A probe that takes 10 ms more than `ms`.
fn probe((client, ms, outcome): (u128, u64, Outcome)) -> Vec<Operation> {
    let item = Item {
        permit: Some(PermitId(client)),
        ..plain(vec![outcome])
    };
    let mut all = vec![Operation::Acquire("a", PermitId(client), Some(client))];
    all.extend((ms > 0).then(|| Operation::Advance(ms - 10)));
    all.push(report(client, true, item));
    all
}

/// Clients probe one after the other.
fn probes() -> impl Strategy<Value = Vec<Operation>> {
    let client = prop_oneof![3 => 1_u128..4, 1 => CLIENTS];
    let one = (
        client,
        select(vec![0, 400]),
        select(vec![Failure, Failure, Success]),
    );
    (vec(3_u128..7, 0..3), vec(one.prop_map(probe), 1..4))
        .prop_map(|(waiting, probes)| [half_open(&waiting), probes.concat()].concat())
}

/// Probes outlast their permits. Then they are reported, some twice, and some without a permit.
fn long_probes() -> impl Strategy<Value = Vec<Operation>> {
    let ends = vec((1_u128..4, select(vec![Failure, Success])), 1..4);
    (select(vec![500, 33_000, 200_000]), ends).prop_map(|(ms, ends)| {
        let mut all = vec![Operation::Open("a", None, None), Operation::FireNext];
        for client in 1..3 {
            all.extend([
                Operation::Acquire("a", PermitId(client), Some(client)),
                Operation::FireNext,
            ]);
        }
        all.push(Operation::Advance(ms));
        // Of a whole probe, only its report.
        all.extend(
            ends.into_iter()
                .filter_map(|(client, outcome)| probe((client, 0, outcome)).pop()),
        );
        all
    })
}

/// A request, its retry and the return of its permit arrive in any order.
fn returned_permit() -> impl Strategy<Value = Vec<Operation>> {
    (CLIENTS, any::<bool>(), 0_usize..3).prop_map(|(client, decides, position)| {
        let item = Item {
            permit: Some(PermitId(client)),
            generation: Generation::Unspecified,
            ..plain(vec![Outcome::Ignored])
        };
        let mut all = vec![Operation::Acquire("a", PermitId(client), Some(client)); 2];
        all.insert(position, report(client, decides, item));
        [half_open(&[]), all].concat()
    })
}

/// Three clients become doubtful by their probes, and then all probe.
fn dead_dependency() -> impl Strategy<Value = Vec<Operation>> {
    CLIENTS.prop_map(|waiting| {
        let mut all = vec![Operation::Open("a", None, None)];
        for clients in [1..2, 2..3, 3..4, 1..4] {
            all.extend(half_open(&[waiting]));
            all.extend(clients.flat_map(|client| probe((client, 0, Failure))));
        }
        all
    })
}

/// A probe closes the circuit, and failures follow.
fn recovery() -> impl Strategy<Value = Vec<Operation>> {
    (select(vec![0, 80, 90, 230, 240, 400]), calls(0..2, 2..7)).prop_map(|(ms, item)| {
        let outage = vec![Operation::Open("a", None, None), Operation::FireNext];
        [outage, probe((4, ms, Success)), vec![report(1, true, item)]].concat()
    })
}

fn policy() -> impl Strategy<Value = Policy> {
    let windows = vec![
        Window::Ms(1000),
        Window::Ms(3000),
        Window::Calls(10),
        Window::Calls(16),
    ];
    let rates = (
        select(windows),
        select(vec![2, 3, 8]),
        weighted(0.5, select(vec![0.25, 0.3, 0.5, 0.7])),
        weighted(0.1, Just(9)),
        weighted(0.4, Just(100)),
        any::<bool>(),
    );
    let attempts = select(vec![2, 3, 3, 5, 5, u32::MAX]);
    let expiry =
        prop_oneof![9 => select(vec![600, 2000, 8000]).prop_map(Expiry::Ms), 1 => Just(Expiry::Never)];
    (
        attempts,
        expiry,
        select(vec![1, 1, 1, 2, 3]),
        rates,
        select(vec![2, 2, 4]).prop_map(ClassRule::MaxAttempts),
        other_options(),
    )
        .prop_map(
            |(
                attempts,
                expiry,
                min_reporters,
                (window, calls, rate, count, slow, slow_as_failure),
                timeouts,
                other,
            )| Policy {
                max_attempts: Some(attempts),
                expiry: Some(expiry),
                min_reporters: Some(min_reporters),
                window: Some(window),
                minimum_calls: Some(calls),
                failure_rate_threshold: rate,
                failure_count_threshold: count,
                slow_call_duration_ms: slow,
                slow_call_rate_threshold: Some(0.3),
                slow_as_failure: Some(slow_as_failure),
                classes: Some(super::replacing(
                    [("timeout".into(), timeouts), ("404".into(), ClassRule::Ignored)].into(),
                )),
                ..other
            },
        )
}
