//! The operations of the random tests. Generations and sequence numbers are relative to the state.

mod fleet;

use brama_core::circuit::StateName;
use brama_core::command::bulk::BulkAction;
use brama_core::command::{IfExists, PermitId};
use brama_core::controller::decision::Action;
use brama_core::layers::profile::Profile;
use brama_core::policy::{
    ClassRule, ClassRules, Expiry, ExpiryStrategy, GlobalOptions, Policy, PolicyOption, Window,
};
use brama_core::report::{Outcome, ReportDetails, Sample};
use brama_core::selector::Selector;
use brama_core::status::mode::Mode;
use brama_core::{Name, Summary};
use proptest::collection::vec;
use proptest::option::{of, weighted};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

pub(crate) use self::fleet::{CLIENTS, adaptive_fleet, controlled_fleet, fleet, long_runs};

pub(crate) const NAMES: [&str; 4] = ["a", "b", "s/a", "t/a"];
const CLASSES: [&str; 3] = ["503", "404", "timeout"];
/// The names of their rules.
const RULES: [&str; 5] = ["503", "404", "timeout", "4xx", "5xx"];

/// Options that are inherited again.
pub(crate) type Cleared = Vec<PolicyOption>;

#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Register(Registration),
    Unregister(&'static str),
    Configure {
        circuit: Option<&'static str>,
        set: Policy,
        clear: Cleared,
        global: GlobalOptions,
        /// The expected revision, relative to the current one.
        revision: Option<u64>,
    },
    Control(Control),
    Report {
        /// The id, and the sequence number relative to the last one (0: a retry).
        session: Option<(u128, i64)>,
        is_deciding: bool,
        items: Vec<Item>,
    },
    /// With the session that asks.
    Acquire(&'static str, PermitId, Option<u128>),
    Open(&'static str, Option<Expiry>, Option<&'static str>),
    Close(&'static str, Option<&'static str>),
    Reset(&'static str, Option<&'static str>),
    /// Advances the clock by this number of milliseconds.
    Advance(u64),
    /// A decision for the circuit `a`.
    Decide {
        action: Action,
        this_term: bool,
        this_generation: bool,
    },
    /// The leader names the circuits that a full table gives up, and one crowding service.
    SetEvictionCandidates {
        circuits: Vec<&'static str>,
        crowding: &'static str,
        reserved: u32,
    },
    /// Fires due timers.
    FireDue,
    /// Advances the clock to the next deadline if it is at most 10 seconds away, and fires it.
    FireNext,
    /// Stores the due timers, like a leader that proposes them later.
    RememberDue,
    /// Fires the stored timers, in the same term or in another.
    FireRemembered {
        this_term: bool,
    },
}

/// Operations on modes, profiles and many circuits.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "a test has only a few of these")]
pub(crate) enum Control {
    SetMode(&'static str, Mode, Option<u64>, Option<&'static str>),
    /// The id, and the rest of the command.
    Bulk(u128, Selector, BulkAction, Option<&'static str>),
    /// The expected revision is relative to the current one.
    PutProfile(&'static str, Profile, Option<u64>),
    RemoveProfile(&'static str, Option<u64>),
}

#[derive(Clone, Debug)]
pub(crate) struct Registration {
    pub(crate) circuit: &'static str,
    pub(crate) policy: Policy,
    pub(crate) metadata: Option<&'static str>,
    pub(crate) if_exists: IfExists,
    pub(crate) knows_added_options: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) circuit: &'static str,
    pub(crate) generation: Generation,
    pub(crate) permit: Option<PermitId>,
    pub(crate) outcomes: Vec<Outcome>,
    /// Whether a call is sampled. The calls get these values in turn.
    pub(crate) samples: Option<Vec<bool>>,
    pub(crate) slow: u64,
    /// The failures get these classes in turn.
    pub(crate) classes: Vec<Option<&'static str>>,
    pub(crate) retry_after_ms: Option<u64>,
    pub(crate) sample: Option<Sample>,
    pub(crate) rejected: u64,
    pub(crate) reason: Option<&'static str>,
    pub(crate) metadata: Option<&'static str>,
}

impl Item {
    pub(crate) fn sampled(&self) -> Option<Vec<Outcome>> {
        let calls = self.outcomes.iter().zip(self.samples.as_ref()?.iter().cycle());
        let sampled = calls.filter(|(outcome, is_sampled)| **is_sampled && **outcome != Outcome::Ignored);
        Some(sampled.map(|(outcome, _)| *outcome).collect())
    }

    pub(crate) fn class_of_each_failure(&self) -> Vec<Option<Name>> {
        let failures = self
            .outcomes
            .iter()
            .filter(|outcome| **outcome == Outcome::Failure);
        let classes = failures.zip(self.classes.iter().cycle());
        let classes: Vec<_> = classes.map(|(_, class)| class.map(Name::from)).collect();
        if self.classes.is_empty() {
            vec![None; failures_in(&self.outcomes)]
        } else {
            classes
        }
    }

    pub(crate) fn details(&self) -> Option<Box<ReportDetails>> {
        let mut classes: Vec<(Name, u64)> = Vec::new();
        for class in self.class_of_each_failure().into_iter().flatten() {
            match classes.iter_mut().find(|(known, _)| *known == class) {
                Some((_, failures)) => *failures += 1,
                None => classes.push((class, 1)),
            }
        }
        let details = ReportDetails {
            unanswered: None,
            streams: Default::default(),
            sample: self.sample,
            classes,
            retry_after_ms: self.retry_after_ms,
            order: Default::default(),
            results: None,
            consecutive: self.sampled().map(Summary::of_all),
            shares_events: false,
            calls_per_pick: 0,
            load: None,
            facts: Vec::new(),
            offline: None,
            findings: Vec::new(),
            times: Default::default(),
            client_errors: Default::default(),
        };
        (details != ReportDetails::default()).then(|| Box::new(details))
    }
}

fn failures_in(outcomes: &[Outcome]) -> usize {
    let failures = outcomes.iter().filter(|outcome| **outcome == Outcome::Failure);
    failures.count()
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Generation {
    Unspecified,
    /// The generation of the circuit plus this number.
    Relative(i64),
}

/// All operations, on all names.
pub(crate) fn all(max_len: usize) -> impl Strategy<Value = Vec<Operation>> {
    let register = || {
        let knows_added_options = proptest::bool::weighted(0.7);
        (circuit(), policy(), text(), if_exists(), knows_added_options).prop_map(
            |(circuit, policy, metadata, if_exists, knows_added_options)| {
                Operation::Register(Registration {
                    circuit,
                    policy,
                    metadata,
                    if_exists,
                    knows_added_options,
                })
            },
        )
    };
    let configure = (
        weighted(0.7, circuit()),
        policy(),
        (
            vec(
                select(
                    [
                        &PolicyOption::ALL[..9],
                        &[PolicyOption::InactiveThreshold, PolicyOption::CleanupInterval],
                    ]
                    .concat(),
                ),
                0..3,
            ),
            vec(
                select(&PolicyOption::ALL[9..PolicyOption::Adaptive as usize]),
                0..3,
            ),
        )
            .prop_map(|(first, later)| [first, later].concat()),
        global(),
        revision(),
    )
        .prop_map(|(circuit, set, clear, global, revision)| Operation::Configure {
            circuit,
            set,
            clear,
            global,
            revision,
        });
    let session = weighted(0.3, (1_u128..4, select(vec![1, 1, 1, 1, 0, 0, -1, 3])));
    let report =
        (session, any::<bool>(), vec(item(circuit()), 1..4)).prop_map(|(session, is_deciding, items)| {
            Operation::Report {
                session,
                is_deciding,
                items,
            }
        });
    let operation = prop_oneof![
        4 => register(),
        1 => circuit().prop_map(Operation::Unregister),
        3 => configure,
        16 => report,
        8 => (circuit(), permit(), of(1_u128..4)).prop_map(|(c, p, id)| Operation::Acquire(c, p, id)),
        2 => (circuit(), of(expiry()), text()).prop_map(|(c, expiry, reason)| Operation::Open(c, expiry, reason)),
        2 => (circuit(), text()).prop_map(|(c, reason)| Operation::Close(c, reason)),
        1 => (circuit(), text()).prop_map(|(c, reason)| Operation::Reset(c, reason)),
        6 => advance(),
        3 => Just(Operation::FireDue),
        6 => Just(Operation::FireNext),
        2 => Just(Operation::RememberDue),
        2 => any::<bool>().prop_map(|this_term| Operation::FireRemembered { this_term }),
        4 => control().prop_map(Operation::Control),
    ];
    (vec(register(), 1..4), vec(operation, 1..max_len)).prop_map(|(mut first, rest)| {
        first.extend(rest);
        first
    })
}

/// As [`all`], with offers and further registrations, so that the table is mostly full.
pub(crate) fn full_table(max_len: usize) -> impl Strategy<Value = Vec<Operation>> {
    let circuits = subsequence(&NAMES[..], 0..=NAMES.len()).prop_shuffle();
    let candidates =
        (circuits, select(vec!["", "crawler"]), 0_u32..3).prop_map(|(circuits, crowding, reserved)| {
            Operation::SetEvictionCandidates {
                circuits,
                crowding,
                reserved,
            }
        });
    let register = select(&NAMES[..]).prop_map(|circuit| {
        Operation::Register(Registration {
            circuit,
            policy: Policy::default(),
            metadata: None,
            if_exists: IfExists::Refuse,
            knows_added_options: true,
        })
    });
    let added = vec(prop_oneof![1 => candidates, 3 => register], max_len);
    (all(max_len), added).prop_map(|(operations, added)| {
        let pairs = operations.into_iter().zip(added);
        pairs.flat_map(<[Operation; 2]>::from).collect()
    })
}

fn revision() -> impl Strategy<Value = Option<u64>> {
    weighted(0.3, select(vec![0, 0, 0, 1]))
}

fn control() -> impl Strategy<Value = Control> {
    let mode = || {
        let duration = of(select(vec![100, 1000, 2000]));
        (select(&Mode::ALL[..]), duration).prop_map(|(mode, ms)| (mode, ms.filter(|_| mode != Mode::Normal)))
    };
    let set_mode =
        (circuit(), mode(), text()).prop_map(|(c, (mode, ms), reason)| Control::SetMode(c, mode, ms, reason));
    let configure = (policy(), vec(select(&PolicyOption::ALL[..9]), 0..3)).prop_map(|(set, mut clear)| {
        clear.retain(|option| !set.options().contains(option));
        BulkAction::Configure {
            set: Box::new(set),
            clear,
        }
    });
    let action = prop_oneof![
        of(expiry()).prop_map(|expiry| BulkAction::Open { expiry }),
        Just(BulkAction::Close),
        Just(BulkAction::Reset),
        mode().prop_map(|(mode, duration_ms)| BulkAction::SetMode { mode, duration_ms }),
        configure,
    ];
    let states = [StateName::Closed, StateName::Open, StateName::HalfOpen];
    let selected = (
        binding(),
        weighted(0.3, select(states.to_vec())),
        weighted(0.3, select(&Mode::ALL[..])),
    );
    let selected = selected.prop_map(|(binding, state, mode)| Selector {
        states: state.into_iter().collect(),
        modes: mode.into_iter().collect(),
        ..binding
    });
    // Few commands remove circuits: the other operations need them.
    let bulk = (1_u128..20, selected, action, text()).prop_map(|(id, selector, action, reason)| match id {
        17.. => (id, selector, BulkAction::Unregister { force: id == 19 }, reason),
        _ => (id, selector, action, reason),
    });
    let profile = || select(vec!["p", "q", "r"]);
    let put = (of(profile()), policy(), vec(binding(), 0..3), 0_u32..3).prop_map(
        |(base, policy, bindings, priority)| Profile {
            base: base.map(Name::from),
            policy,
            bindings,
            priority,
        },
    );
    prop_oneof![
        4 => set_mode,
        2 => bulk.prop_map(|(id, selector, action, reason)| Control::Bulk(id, selector, action, reason)),
        2 => (profile(), put, revision()).prop_map(|(name, put, revision)| Control::PutProfile(name, put, revision)),
        1 => (profile(), revision()).prop_map(|(name, revision)| Control::RemoveProfile(name, revision)),
    ]
}

fn binding() -> impl Strategy<Value = Selector> {
    (
        weighted(0.3, select(vec!["", "s", "*"])),
        weighted(0.3, select(vec!["a", "b*", "*"])),
        weighted(0.2, select(vec!["x", "a*"])),
    )
        .prop_map(|(scope, identifier, value)| Selector {
            scope: scope.map(Into::into),
            identifier: identifier.map(Into::into),
            metadata: value
                .map(|value| ("key".into(), value.into()))
                .into_iter()
                .collect(),
            ..Selector::default()
        })
}

/// Reports and manual commands for one circuit.
pub(crate) fn counting(max_len: usize) -> impl Strategy<Value = Vec<Operation>> {
    let policy = (1_u32..4, 1_u32..3, 1_u32..3).prop_map(|(attempts, successes, probes)| Policy {
        max_attempts: Some(attempts),
        half_open_successes: Some(successes),
        half_open_max_probes: Some(probes),
        expiry: Some(Expiry::Ms(1000)),
        ..Policy::default()
    });
    let lower = (1_u32..4).prop_map(|attempts| Operation::Configure {
        circuit: Some("a"),
        set: Policy {
            max_attempts: Some(attempts),
            ..Policy::default()
        },
        clear: Cleared::default(),
        global: GlobalOptions::default(),
        revision: None,
    });
    let report = item(Just("a")).prop_map(|item| Operation::Report {
        session: None,
        is_deciding: false,
        items: vec![item],
    });
    let operation = prop_oneof![
        10 => report,
        2 => Just(Operation::Close("a", None)),
        1 => lower,
        3 => permit().prop_map(|permit| Operation::Acquire("a", permit, None)),
        3 => Just(Operation::Advance(1000)),
        3 => Just(Operation::FireDue),
    ];
    (policy, vec(operation, 1..max_len)).prop_map(|(policy, rest)| {
        let mut all = vec![register_a(policy)];
        all.extend(rest);
        all
    })
}

/// Reports of several sessions for one circuit, whose policy has all kinds of rules.
pub(crate) fn rules(max_len: usize) -> impl Strategy<Value = Vec<Operation>> {
    let configure = policy().prop_map(|set| Operation::Configure {
        circuit: Some("a"),
        set,
        clear: Cleared::default(),
        global: GlobalOptions::default(),
        revision: None,
    });
    let session = of((1_u128..4).prop_map(|id| (id, 1)));
    let report = (session, item(Just("a"))).prop_map(|(session, item)| Operation::Report {
        session,
        is_deciding: false,
        items: vec![item],
    });
    let operation = prop_oneof![
        30 => report,
        1 => configure,
        1 => Just(Operation::Close("a", None)),
        1 => text().prop_map(|reason| Operation::Reset("a", reason)),
        1 => Just(Operation::Open("a", None, None)),
        2 => permit().prop_map(|permit| Operation::Acquire("a", permit, None)),
        4 => select(vec![30, 100, 400, 900, 1000, 2000, 5000]).prop_map(Operation::Advance),
        2 => Just(Operation::FireDue),
        3 => Just(Operation::FireNext),
    ];
    (policy(), vec(operation, 1..max_len)).prop_map(|(policy, rest)| {
        let mut all = vec![register_a(policy)];
        all.extend(rest);
        all
    })
}

fn register_a(policy: Policy) -> Operation {
    Operation::Register(Registration {
        circuit: "a",
        policy,
        metadata: None,
        if_exists: IfExists::Refuse,
        knows_added_options: true,
    })
}

fn item(circuit: impl Strategy<Value = &'static str>) -> impl Strategy<Value = Item> {
    let generation = prop_oneof![
        4 => Just(Generation::Unspecified),
        5 => Just(Generation::Relative(0)),
        1 => select(vec![-1, 1, 1000]).prop_map(Generation::Relative),
    ];
    let slow = select(vec![0, 0, 0, 1, 4]);
    let many = (vec(outcome(), 0..9), slow).prop_map(|(outcomes, slow)| (None, outcomes, slow));
    let probe = (permit(), outcome()).prop_map(|(permit, outcome)| (Some(permit), vec![outcome], 0));
    let slow_probe = permit().prop_map(|permit| (Some(permit), Vec::new(), 1));
    let calls = prop_oneof![12 => many, 7 => probe, 1 => slow_probe];
    let sample = (0_u64..5, 0_u64..4, 0_u64..3).prop_map(|(successes, failures, slow)| Sample {
        calls: successes + failures + slow,
        failures,
        slow,
    });
    let class = || weighted(0.9, select(CLASSES.to_vec()));
    let details = (
        prop_oneof![
            5 => Just(Vec::new()),
            3 => class().prop_map(|class| vec![class]),
            1 => vec(class(), 2),
        ],
        weighted(0.2, select(vec![0, 700, 100_000])),
        weighted(0.2, prop_oneof![Just(Sample::default()), sample]),
        weighted(0.15, samples()),
    );
    (
        circuit,
        generation,
        calls,
        details,
        select(vec![0, 0, 0, 5]),
        text(),
        text(),
    )
        .prop_map(
            |(
                circuit,
                generation,
                (permit, outcomes, slow),
                (classes, retry_after_ms, sample, samples),
                rejected,
                reason,
                metadata,
            )| Item {
                circuit,
                generation,
                permit,
                outcomes,
                samples,
                slow,
                classes,
                retry_after_ms,
                sample,
                rejected,
                reason,
                metadata,
            },
        )
}

fn samples() -> impl Strategy<Value = Vec<bool>> {
    vec(any::<bool>(), 1..4)
}

fn outcome() -> impl Strategy<Value = Outcome> {
    prop_oneof![5 => Just(Outcome::Failure), 3 => Just(Outcome::Success), 1 => Just(Outcome::Ignored)]
}

fn circuit() -> impl Strategy<Value = &'static str> {
    // Mostly the same circuit, so that it reaches all states.
    prop_oneof![6 => Just(NAMES[0]), 3 => select(&NAMES[..])]
}

fn permit() -> impl Strategy<Value = PermitId> {
    (1_u128..5).prop_map(PermitId)
}

fn text() -> impl Strategy<Value = Option<&'static str>> {
    weighted(0.3, select(vec!["x", "a timeout", "déjà vu"]))
}

fn if_exists() -> impl Strategy<Value = IfExists> {
    select(vec![IfExists::Refuse, IfExists::Keep, IfExists::Update])
}

fn advance() -> impl Strategy<Value = Operation> {
    // Close to the deadlines of the policies below, and to the end of sessions.
    select(vec![
        100, 400, 500, 900, 1000, 1000, 2000, 3000, 5000, 599_900, 600_000,
    ])
    .prop_map(Operation::Advance)
}

fn expiry() -> impl Strategy<Value = Expiry> {
    select(vec![
        Expiry::Ms(1000),
        Expiry::Ms(2000),
        Expiry::Ms(5000),
        Expiry::Never,
    ])
}

fn policy() -> impl Strategy<Value = Policy> {
    // The powers of these factors are exact, so that the order of multiplications has no effect.
    let backoff = (
        weighted(
            0.5,
            select(vec![ExpiryStrategy::Fixed, ExpiryStrategy::Progressive]),
        ),
        weighted(0.2, select(vec![500, 1500, 4000])),
        weighted(0.2, select(vec![2000, 8000, 30_000])),
        weighted(0.3, select(vec![1.0, 1.5, 2.0, 3.0])),
    );
    let probes = (
        weighted(0.3, 1_u32..4),
        weighted(0.3, 1_u32..4),
        weighted(0.4, select(vec![700, 3000])),
    );
    let attempts = weighted(0.6, prop_oneof![4 => 1_u32..4, 1 => Just(u32::MAX)]);
    let first = (attempts, weighted(0.5, expiry()), backoff, probes).prop_map(
        |(max_attempts, expiry, (strategy, initial, max, factor), (probes, successes, timeout))| Policy {
            max_attempts,
            expiry,
            expiry_strategy: strategy,
            initial_expiry_ms: initial,
            max_expiry_ms: max,
            backoff_factor: factor,
            half_open_max_probes: probes,
            half_open_successes: successes,
            probe_timeout_ms: timeout,
            ..Policy::default()
        },
    );
    (first, window_options(), other_options()).prop_map(|(first, window, other)| Policy {
        window: window.window,
        minimum_calls: window.minimum_calls,
        failure_rate_threshold: window.failure_rate_threshold,
        failure_count_threshold: window.failure_count_threshold,
        slow_call_duration_ms: window.slow_call_duration_ms,
        slow_call_rate_threshold: window.slow_call_rate_threshold,
        slow_as_failure: window.slow_as_failure,
        max_attempts: first.max_attempts,
        expiry: first.expiry,
        expiry_strategy: first.expiry_strategy,
        initial_expiry_ms: first.initial_expiry_ms,
        max_expiry_ms: first.max_expiry_ms,
        backoff_factor: first.backoff_factor,
        half_open_max_probes: first.half_open_max_probes,
        half_open_successes: first.half_open_successes,
        probe_timeout_ms: first.probe_timeout_ms,
        ..other
    })
}

/// The options of rules over a window. Thresholds are whole thousandths.
fn window_options() -> impl Strategy<Value = Policy> {
    let window = select(vec![
        Window::Ms(1000),
        Window::Ms(3000),
        Window::Calls(10),
        Window::Calls(25),
    ]);
    let rate = || select(vec![0.0, 0.1, 0.25, 0.3, 0.5, 0.7, 1.0]);
    (
        weighted(0.4, window),
        weighted(0.4, select(vec![1, 3, 8, 1000])),
        weighted(0.25, rate()),
        weighted(0.2, select(vec![0, 2, 5, 9])),
        weighted(0.6, select(vec![0, 100, 100])),
        weighted(0.6, rate().prop_filter("it cannot be off", |rate| *rate > 0.0)),
        weighted(0.2, any::<bool>()),
    )
        .prop_map(
            |(window, minimum_calls, failure_rate, failure_count, duration, slow_rate, slow_as_failure)| {
                Policy {
                    window,
                    minimum_calls,
                    failure_rate_threshold: failure_rate,
                    failure_count_threshold: failure_count,
                    slow_call_duration_ms: duration,
                    slow_call_rate_threshold: slow_rate,
                    slow_as_failure,
                    ..Policy::default()
                }
            },
        )
}

/// Rules that replace others at each level. `super::class_rules` tests those that merge.
fn replacing(rules: ClassRules) -> ClassRules {
    rules.stored(brama_core::FeatureLevel::THIRD, [])
}

fn other_options() -> impl Strategy<Value = Policy> {
    let rule = prop_oneof![
        4 => (1_u32..4).prop_map(ClassRule::MaxAttempts),
        1 => Just(ClassRule::MaxAttempts(u32::MAX)),
        3 => Just(ClassRule::Ignored),
    ];
    let classes = vec((select(RULES.to_vec()), rule), 0..4);
    let classes = classes.prop_map(|rules| {
        let named = rules.into_iter().map(|(class, rule)| (Name::from(class), rule));
        replacing(named.collect())
    });
    (
        weighted(0.3, 1_u32..4),
        weighted(0.3, classes),
        weighted(0.2, 1_u32..4),
        weighted(0.2, select(vec![0, 500, 2500])),
        weighted(0.2, select(vec![StateName::Open, StateName::Closed])),
        weighted(0.2, select(vec![0, 400, 5000])),
        // Their products with the lengths of open periods are exact.
        weighted(0.2, select(vec![0.0, 0.5, 1.0])),
        weighted(0.3, any::<bool>()),
    )
        .prop_map(
            |(min_reporters, classes, failures, timeout, timeout_to, ramp, jitter, honor)| Policy {
                min_reporters,
                classes,
                half_open_failures: failures,
                half_open_timeout_ms: timeout,
                half_open_timeout_to: timeout_to,
                ramp_duration_ms: ramp,
                expiry_jitter: jitter,
                honor_retry_after: honor,
                ..Policy::default()
            },
        )
}

fn global() -> impl Strategy<Value = GlobalOptions> {
    weighted(0.2, select(vec![3000, 8000])).prop_map(|inactive_threshold_ms| GlobalOptions {
        inactive_threshold_ms,
        cleanup_interval_ms: None,
        configured_inactive_threshold_ms: None,
    })
}
