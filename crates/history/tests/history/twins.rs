//! Twin circuits get the same traffic. A trial on one must say what the other did.
//!
//! `BRAMA_TWINS=1000..3000` chooses other seeds.

use std::collections::BTreeMap;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use brama_core::command::{ReportBatch, ReportItem, SetMode};
use brama_core::event::EventKind;
use brama_core::policy::{Expiry, Policy};
use brama_core::report::{CallResults, Outcome, ReportDetails, Sample};
use brama_core::status::mode::Mode;
use brama_core::status::state::StateName;
use brama_core::{ClusterTime, Command, FeatureLevel, Summary};
use brama_history::trial::{Opening, Verdict};
use brama_history::{CircuitMinute, Recorder, Slices};

use crate::cluster::{Cluster, name};
use crate::size::size;
use crate::traffic::{Report, any_policy, never_opens, pick, plain_policy, traffic};

const MINUTE_MS: u64 = 60_000;
/// Twins with a plain policy. As many have any policy.
const PLAIN: usize = 5;

#[derive(Debug, Default)]
struct Tally {
    twins: u32,
    opened: u32,
    /// Answers that have "may open", and no "opens".
    undecided: u32,
    /// Answers that have "may open" for some time.
    partly_undecided: u32,
}

#[test]
fn a_trial_says_what_a_twin_with_that_policy_did() {
    let seeds = std::env::var("BRAMA_TWINS").unwrap_or(size("10..20", "0..50").to_owned());
    let (first, end) = seeds.split_once("..").expect("a range");
    let (mut tallies, mut long_runs) = (BTreeMap::new(), 0);
    // A slow call limit below feature level 7, and a circuit that closes just before a sample.
    let rare = [111, 154];
    for seed in rare
        .into_iter()
        .chain(first.parse().unwrap()..end.parse().unwrap())
    {
        long_runs += compare(seed, &mut tallies);
    }
    assert!(long_runs > 0, "no unsampled failure has counted");
    for (kind, tally) in &tallies {
        println!("{kind}: {tally:?}");
        assert!((tally.twins / 3 + 1..tally.twins * 9 / 10).contains(&tally.opened));
    }
    for kind in ["closed, plain", "observed, plain"] {
        assert!(
            tallies[kind].partly_undecided * 5 <= tallies[kind].twins,
            "{kind}"
        );
    }
}

#[test]
fn a_restart_changes_no_slice_and_version_0_6_can_read_the_minutes() {
    for seed in 0..8 {
        let mut cluster = Cluster::new(100_000);
        let random = &mut SmallRng::seed_from_u64(seed);
        run(
            &mut cluster,
            &[("observed".to_owned(), any_policy(random))],
            seed % 4 == 2,
            random,
        );
        let (mut steady, mut restarted) = (Recorder::after(0), Recorder::after(0));
        for event in cluster.machine.events_after(0, usize::MAX).unwrap() {
            if event.details.is_some()
                && let Some(checkpoint) = restarted.checkpoint()
            {
                restarted = Recorder::resume(&checkpoint).unwrap();
            }
            let minute = steady.add(&event);
            assert_eq!(restarted.add(&event), minute, "seed {seed}");
            for circuit in minute.iter().flat_map(|minute| &minute.circuits) {
                assert!(
                    circuit.cell.is_empty() || postcard::from_bytes::<CircuitMinute>(&circuit.cell).is_ok()
                );
            }
        }
    }
}

/// Returns the result of [`run`].
fn compare(seed: u64, tallies: &mut BTreeMap<String, Tally>) -> u32 {
    let random = &mut SmallRng::seed_from_u64(seed);
    let level = if seed % 8 == 7 {
        FeatureLevel::SIXTH
    } else {
        FeatureLevel::NEWEST
    };
    let mut cluster = Cluster::at_level(1_000_000, level);
    // With these seeds, clients sample a third of the calls for consecutive failures.
    let has_samples = seed % 4 == 2;
    let has_slow_limit = level == FeatureLevel::NEWEST && random.random_bool(0.3);
    let closed = Policy {
        slow_call_duration_ms: has_slow_limit.then_some(1000),
        minimum_calls: Some(100_000),
        ..never_opens()
    };
    let recorded = [
        ("closed", closed),
        ("observed", plain_policy(random)),
        ("opening", any_policy(random)),
    ];
    let recorded = recorded.map(|(circuit, policy)| (circuit.to_owned(), policy));
    let twins: Vec<_> = (0..2 * PLAIN)
        .map(|i| {
            (
                format!("twin {i}"),
                if i < PLAIN {
                    plain_policy(random)
                } else {
                    any_policy(random)
                },
            )
        })
        .collect();
    let long_runs = run(
        &mut cluster,
        &[&recorded[..], &twins].concat(),
        has_samples,
        random,
    );
    let opened: Vec<_> = twins.iter().map(|(twin, _)| openings(&cluster, twin)).collect();

    for (circuit, _) in &recorded {
        let timeline = cluster.timeline_in_memory(circuit);
        let mut old = timeline.clone();
        let outcomes = old
            .minutes
            .iter_mut()
            .flat_map(|(_, minute)| &mut minute.outcomes);
        outcomes.for_each(|outcomes| outcomes.slices = Slices::default());
        // Version 0.6 got neither results of slow calls nor sampled calls.
        let has_slow = old
            .minutes
            .iter()
            .flat_map(|(_, minute)| &minute.outcomes)
            .any(|outcomes| outcomes.summary.slow > 0);
        let old =
            (!has_samples && (!has_slow || level < FeatureLevel::NEWEST)).then_some((", of format 6", old));
        for (version, timeline) in [("", timeline)].into_iter().chain(old) {
            for (i, ((_, policy), opened)) in twins.iter().zip(&opened).enumerate() {
                let answer = cluster.try_policy(circuit, policy, &timeline);
                assert_eq!(answer.cut_at, None, "seed {seed}");
                if let Err(wrong) = check(&answer.openings, opened) {
                    panic!(
                        "seed {seed}, twin {i} of {circuit}{version}: {wrong}\n{policy:?}\nopened: {opened:?}\n{answer:?}"
                    );
                }
                let has = |verdict| answer.openings.iter().any(|opening| opening.verdict == verdict);
                let kind = if i < PLAIN { "plain" } else { "any" };
                let tally: &mut Tally = tallies.entry(format!("{circuit}, {kind}{version}")).or_default();
                tally.twins += 1;
                tally.opened += u32::from(!opened.is_empty());
                tally.undecided += u32::from(has(Verdict::MayOpen) && !has(Verdict::Opens));
                tally.partly_undecided += u32::from(has(Verdict::MayOpen));
            }
        }
    }
    long_runs
}

fn check(answer: &[Opening], opened: &[ClusterTime]) -> Result<(), String> {
    let is_near = |said: &Opening, at: &ClusterTime| {
        said.at <= at.plus_ms(MINUTE_MS) && *at <= said.until.plus_ms(MINUTE_MS)
    };
    // Each "opens" needs an opening of its own.
    let mut unused = opened.iter();
    for said in answer {
        let is_right = match said.verdict {
            Verdict::Opens => unused.any(|at| is_near(said, at)),
            Verdict::StaysClosed => !opened.iter().any(|at| is_near(said, at)),
            Verdict::MayOpen => true,
        };
        if !is_right {
            return Err(format!("{said:?} is wrong"));
        }
    }
    let missed = opened
        .iter()
        .find(|at| !answer.iter().any(|said| is_near(said, at)));
    missed.map_or(Ok(()), |at| Err(format!("the opening at {at:?} is missing")))
}

fn openings(cluster: &Cluster, circuit: &str) -> Vec<ClusterTime> {
    let events = cluster.machine.events_after(0, usize::MAX).unwrap();
    let opened = events
        .iter()
        .filter(|event| event.kind == EventKind::CircuitOpened && event.name == Some(name(circuit)));
    opened.map(|event| event.time).collect()
}

/// Returns the number of items whose unsampled failures have continued a long run.
fn run(
    cluster: &mut Cluster,
    circuits: &[(String, Policy)],
    has_samples: bool,
    random: &mut SmallRng,
) -> u32 {
    cluster.pass(random.random_range(0..MINUTE_MS));
    cluster.timer_delay_ms = pick(random, &[0, 3, 200]);
    for (circuit, policy) in circuits {
        cluster.register(circuit, policy);
    }
    cluster.apply(Command::SetMode(Box::new(SetMode {
        name: name("observed"),
        mode: pick(random, &[Mode::MetricsOnly, Mode::ForcedClosed]),
        duration_ms: None,
        reason: None,
        caller: Default::default(),
    })));
    let (has_operator, has_order) = (random.random_bool(0.15), random.random());
    let (reports_early, has_late) = (random.random_bool(0.25), random.random_bool(0.3));
    let (mut earlier_calls, mut long_runs) = (0, 0);
    for report in traffic(random) {
        earlier_calls += report.calls.len();
        cluster.pass(report.after_ms);
        if has_operator && random.random_bool(0.01) {
            operate(cluster, circuits, random);
        }
        for (circuit, policy) in circuits {
            let mut calls = report.calls.as_slice();
            while !calls.is_empty() {
                let status = cluster.machine.status(&name(circuit)).unwrap();
                let admitted = match status.state {
                    StateName::Open => break,
                    StateName::HalfOpen => 1,
                    StateName::Closed
                        if status.ramp_ends_at.is_some_and(|end| end > cluster.now) && random.random() =>
                    {
                        break;
                    }
                    StateName::Closed => calls.len(),
                };
                let admitted = calls.split_off(..admitted).unwrap();
                let mut items = vec![item(
                    circuit,
                    policy,
                    &report,
                    admitted,
                    has_order && !reports_early,
                )];
                if has_samples && status.state == StateName::Closed {
                    // All circuits get the same samples.
                    let numbered = (earlier_calls - admitted.len()..).zip(admitted);
                    let sampled = numbered.filter(|(number, _)| number % 3 == 0);
                    let sampled = Summary::of_all(sampled.map(|(_, (outcome, _))| *outcome));
                    items[0].details.get_or_insert_default().consecutive = Some(sampled);
                    let mut extended = items.clone();
                    cluster.machine.extend_certain_runs(&mut extended);
                    long_runs += u32::from(extended != items);
                }
                if circuit == "opening" && has_late && random.random_bool(0.05) {
                    items[0].generation = Some(status.generation - 1);
                } else if reports_early && status.state == StateName::Closed {
                    let sample = take_sample(&mut items[0]);
                    items.push(sample);
                }
                cluster.apply(Command::Report(ReportBatch {
                    items,
                    ..ReportBatch::default()
                }));
            }
        }
    }
    cluster.pass(5000);
    long_runs
}

/// Opens all circuits by hand, and may end that early.
fn operate(cluster: &mut Cluster, circuits: &[(String, Policy)], random: &mut SmallRng) {
    for command in ["open", pick(random, &["close", "reset", "wait"])] {
        for (circuit, _) in circuits {
            let (name, reason, caller) = (name(circuit), None, Default::default());
            cluster.apply(match command {
                "open" => Command::Open {
                    name,
                    expiry: Some(Expiry::Ms(9000)),
                    reason,
                    caller,
                },
                "close" => Command::Close { name, reason, caller },
                "reset" => Command::Reset { name, reason, caller },
                _ => return,
            });
        }
        cluster.pass(700);
    }
}

/// Moves what an item adds to the rates into a second one, as clients do that report early.
fn take_sample(item: &mut ReportItem) -> ReportItem {
    let details = item.details.get_or_insert_default();
    details.sample = Some(Sample::default());
    let results = details.results.as_mut().map(|results| {
        results.sample = Some(Sample::default());
        Box::new(CallResults {
            sample: Some(results.summary.sample()),
            ..CallResults::default()
        })
    });
    let details = ReportDetails {
        sample: Some(item.summary.sample()),
        results,
        ..ReportDetails::default()
    };
    ReportItem {
        summary: Summary::default(),
        details: Some(Box::new(details)),
        ..item.clone()
    }
}

/// What a client with this policy reports.
fn item(
    circuit: &str,
    policy: &Policy,
    report: &Report,
    calls: &[(Outcome, u64)],
    has_order: bool,
) -> ReportItem {
    let with_limit = |limit: Option<u64>| {
        let each = calls
            .iter()
            .map(|(outcome, ms)| match limit.is_some_and(|limit| *ms > limit) {
                true => Summary {
                    slow: 1,
                    ..Summary::default()
                },
                false => Summary::of(*outcome),
            });
        let summary = each.clone().fold(Summary::default(), |all, call| all.then(&call));
        let class = report.class.filter(|_| summary.failures > 0);
        CallResults {
            summary,
            sample: None,
            classes: class
                .map(|class| (class.into(), summary.failures))
                .into_iter()
                .collect(),
            order: each.filter(|_| has_order).map(|call| call.sample()).collect(),
        }
    };
    let CallResults {
        summary,
        sample,
        classes,
        order,
    } = with_limit(policy.slow_call_duration_ms);
    let has_failure = calls.iter().any(|(outcome, _)| *outcome == Outcome::Failure);
    let details = ReportDetails {
        unanswered: None,
        streams: Default::default(),
        sample,
        classes,
        order,
        retry_after_ms: report.retry_after_ms.filter(|_| has_failure),
        results: (summary.slow > 0).then(|| Box::new(with_limit(None))),
        consecutive: None,
        shares_events: false,
        calls_per_pick: 0,
        load: None,
        facts: Vec::new(),
        offline: None,
        findings: Vec::new(),
        times: Default::default(),
        client_errors: Default::default(),
    };
    ReportItem {
        name: name(circuit),
        generation: None,
        permit: None,
        summary,
        reason: None,
        metadata: Default::default(),
        details: Some(Box::new(details)),
    }
}
