//! Compares the machine with an [exact breaker](breaker), for bursts, silences and steady traffic
//! in any batches.

mod breaker;

use brama_core::command::ReportItem;
use brama_core::format::snapshot::Frozen;
use brama_core::policy::{Expiry, Policy, Window};
use brama_core::report::{CallResults, Order, ReportDetails, Sample};
use brama_core::{Machine, Summary};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use crate::size::size;
use crate::support::{Driver, START, item, register};
use breaker::{Call, Rule, first_within};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(64, 256)))]

    #[test]
    fn a_window_of_calls_opens_at_the_same_call_in_any_batches(
        calls in traffic(1000), rule in rule(), window in 2_usize..120, sizes in sizes(),
    ) {
        let opens_at = rule.opening_call(&calls, window);
        let mut driver = driver(rule, Window::Calls(window as u32));
        let mut sent = 0;
        for batch in batches(&calls, &sizes) {
            driver.report(ordered(batch));
            sent += batch.len();
            prop_assert_eq!(opened_ms(&driver).is_some(), opens_at.is_some_and(|at| at <= sent));
        }
        if let Some(at) = opens_at {
            let events = driver.machine.events_after(0, usize::MAX).unwrap();
            let decided = events.iter().find_map(|event| event.details.as_ref()?.rule.clone());
            prop_assert_eq!(decided.unwrap().calls, at.min(window) as u64);
        }
    }

    /// Only the oldest item is partly in the window. The error is at most a quarter of its calls.
    #[test]
    fn summaries_misplace_few_failures(calls in traffic(1000), window in 2_usize..120, sizes in sizes()) {
        let mut driver = driver(Rule::Failures(1000), Window::Calls(window as u32));
        let mut sent = 0;
        for batch in batches(&calls, &sizes) {
            driver.report(ReportItem { summary: counted(batch, false).0, ..item("a", "") });
            sent += batch.len();
            let last = &calls[sent.saturating_sub(window)..sent];
            let figures = driver.status("a").window.unwrap();
            prop_assert_eq!(figures.calls, last.len() as u64);
            let error = last.iter().filter(|call| call.fails).count().abs_diff(figures.failures as usize);
            prop_assert!(error <= sizes.iter().max().unwrap().div_ceil(4));
        }
    }

    /// Healthy traffic, perhaps a silence, and then an outage: a burst, or at the same pace.
    #[test]
    fn an_outage_opens_within_a_tenth_of_the_window_plus_the_wait(
        window_ms in select(&[1000_u64, 2500, 10_000, 60_000]),
        rule in rule(),
        (healthy, tenths_of_silence, is_burst) in (0_u64..300, select(&[0_u64, 0, 11, 35]), any::<bool>()),
        offset in 0_u64..6000,
        sizes in sizes(),
    ) {
        let (pace, wait) = (window_ms / 100, (window_ms / 10).min(1000));
        let outage = offset + healthy * pace + tenths_of_silence * window_ms / 10;
        let call = |ms, fails| Call { ms, fails, is_slow: fails };
        let before = (0..healthy).map(|n| call(offset + n * pace, false));
        let after = (0..1000).map(|n| call(outage + if is_burst { 0 } else { n * pace }, true));
        let calls: Vec<_> = before.chain(after).collect();
        let exact = rule.opening_ms(&calls, window_ms).unwrap();
        let opened = run(&calls, rule, window_ms, &sizes, wait / 2);
        prop_assert!(
            opened.is_some_and(|ms| ms.abs_diff(exact) <= window_ms / 10 + wait),
            "opened at {opened:?}, the exact breaker at {exact}"
        );
    }

    /// Any traffic. Near a threshold the last tenth of the window decides, so the machine must open
    /// if all exact windows of nine to ten tenths do for the whole wait, and only if one of them
    /// does.
    #[test]
    fn a_window_of_time_is_between_two_exact_ones(calls in traffic(2000), rule in rule(), sizes in sizes()) {
        let (window_ms, wait) = (2000, 200);
        let verdicts = |n: usize| {
            let calls = &calls[..n];
            let starts = first_within(calls, window_ms)..=first_within(calls, window_ms * 9 / 10);
            starts.map(move |start| rule.holds(&calls[start..], usize::MAX))
        };
        let until = |ms| calls.partition_point(|call| call.ms <= ms);
        let opened = run(&calls, rule, window_ms, &sizes, 0);
        if let Some(ms) = opened {
            let mut recent = (1..=until(ms)).filter(|n| calls[n - 1].ms + wait >= ms);
            prop_assert!(recent.any(|n| verdicts(n).any(|holds| holds)), "opened at {ms}");
        }
        let lasts = |first: &usize| (*first..=until(calls[first - 1].ms + wait)).all(|n| verdicts(n).all(|holds| holds));
        if let Some(n) = (1..=calls.len()).find(lasts) {
            prop_assert!(opened.is_some_and(|ms| ms <= calls[n - 1].ms + wait), "{opened:?}, call {n}");
        }
    }

    /// A slow call is reported 300 ms before it ends.
    #[test]
    fn a_limit_for_slow_calls_never_opens_a_circuit_later(
        calls in traffic(1000),
        rule in rule(),
        window in select(&[Window::Ms(1000), Window::Calls(5), Window::Calls(40)]),
        (max_attempts, slow_as_failure) in (select(&[4, 25, u32::MAX]), any::<bool>()),
    ) {
        let twin = |limit| {
            let mut driver = Driver::newest();
            driver.ok(register("a", Policy {
                max_attempts: Some(max_attempts),
                slow_call_duration_ms: Some(limit),
                slow_as_failure: Some(slow_as_failure),
                ..policy(rule, window)
            }));
            driver
        };
        let (mut without, mut with) = (twin(0), twin(100));
        let mut reports = Vec::new();
        for call in &calls {
            let ended = counted(&[*call], false);
            without.run(call.ms + 300 - without.ms);
            without.report(item_of(ended.clone(), ended.clone()));
            if call.is_slow {
                reports.push((call.ms, item_of(counted(&[*call], true), Default::default())));
                reports.push((call.ms + 300, item_of(Default::default(), ended)));
            } else {
                reports.push((call.ms + 300, ordered(&[*call])));
            }
        }
        reports.sort_by_key(|(ms, _)| *ms);
        for (ms, item) in reports {
            with.run(ms - with.ms);
            with.report(item);
        }
        with.run(5000);
        without.run(5000);
        prop_assert!(opened_ms(&with).unwrap_or(u64::MAX) <= opened_ms(&without).unwrap_or(u64::MAX));
        let status = with.status("a");
        prop_assert_eq!(status.totals.successes + status.totals.failures + status.slow_calls, calls.len() as u64);
        prop_assert_eq!(status.totals.failures + status.slow_failures, without.status("a").totals.failures);
    }
}

#[test]
fn the_largest_windows_fit_into_a_snapshot() {
    let mut driver = driver(Rule::Failures(1_000_000), Window::Calls(100_000));
    for n in 0..100_010 {
        let call = Call {
            ms: 0,
            fails: true,
            is_slow: n == 0,
        };
        let mut item = ordered(&[call]);
        item.details.get_or_insert_default().sample = Some(item.summary.sample());
        driver.report(item);
    }
    let mut bytes = Vec::new();
    driver.machine.freeze().write_to(&mut bytes).unwrap();
    let restored = Machine::thaw(Frozen::read_from(&mut bytes.as_slice()).unwrap());
    assert_eq!(
        restored.status(&crate::support::name("a")),
        Some(driver.status("a"))
    );
    assert_eq!(driver.status("a").window.unwrap().failures, 100_000);
}

/// A step for each call would take hours.
#[test]
fn the_length_of_a_run_costs_no_time() {
    let mut driver = driver(Rule::Failures(100_000), Window::Calls(100_000));
    let summary = Summary::of_calls(&Sample {
        calls: 1_000_000_000,
        failures: 99_999,
        slow: 0,
    });
    for _ in 0..10_000 {
        driver.report(ReportItem {
            summary,
            ..item("a", "")
        });
    }
    assert_eq!(opened_ms(&driver), None);
    driver.outcomes("a", "F");
    assert_eq!(opened_ms(&driver), Some(0));
}

fn rule() -> impl Strategy<Value = Rule> {
    (0..3, 5_usize..=90, 1_usize..40).prop_map(|(kind, percent, minimum)| match kind {
        0 => Rule::Failures(minimum),
        1 => Rule::FailureRate { percent, minimum },
        _ => Rule::SlowRate { percent, minimum },
    })
}

/// Phases, each after a pause and with its own pace and shares of failed and slow calls.
fn traffic(window_ms: u64) -> impl Strategy<Value = Vec<Call>> {
    let share = || select(&[0_u8, 0, 1, 10, 50, 100]);
    let phase = (
        prop_oneof![Just(0), 0..3 * window_ms],
        select(&[0_u64, 1, 15, 90]),
        share(),
        share(),
        vec((0_u8..100, 0_u8..100), 1..90),
    );
    vec(phase, 1..6).prop_map(|phases| {
        let (mut ms, mut calls) = (0, Vec::new());
        for (pause, pace, failing, slow, draws) in phases {
            ms += pause;
            for (first, second) in draws {
                ms += pace;
                calls.push(Call {
                    ms,
                    fails: first < failing,
                    is_slow: second < slow,
                });
            }
        }
        calls
    })
}

/// The numbers of calls in consecutive batches.
fn sizes() -> impl Strategy<Value = Vec<usize>> {
    vec(prop_oneof![1_usize..8, 1_usize..300], 1..5)
}

fn batches<'a>(mut calls: &'a [Call], sizes: &[usize]) -> impl Iterator<Item = &'a [Call]> {
    sizes.iter().cycle().map_while(move |size| {
        calls
            .split_off(..calls.len().min(*size))
            .filter(|batch| !batch.is_empty())
    })
}

/// Reports each batch at the time of its last call, and no call more than `delay_ms` late. Returns
/// when the circuit opens.
fn run(calls: &[Call], rule: Rule, window_ms: u64, sizes: &[usize], delay_ms: u64) -> Option<u64> {
    let mut driver = driver(rule, Window::Ms(window_ms));
    let together = |a: &Call, b: &Call| a.ms / (delay_ms + 1) == b.ms / (delay_ms + 1);
    for batch in batches(calls, sizes).flat_map(|batch| batch.chunk_by(together)) {
        driver.run(batch[batch.len() - 1].ms - driver.ms);
        driver.report(ordered(batch));
    }
    driver.run(3 * window_ms);
    opened_ms(&driver)
}

fn policy(rule: Rule, window: Window) -> Policy {
    let mut policy = Policy {
        max_attempts: Some(u32::MAX),
        expiry: Some(Expiry::Never),
        window: Some(window),
        ..Policy::default()
    };
    match rule {
        Rule::Failures(count) => policy.failure_count_threshold = Some(count as u32),
        Rule::FailureRate { percent, minimum } => {
            policy.failure_rate_threshold = Some(percent as f64 / 100.0);
            policy.minimum_calls = Some(minimum as u32);
        }
        Rule::SlowRate { percent, minimum } => {
            policy.slow_call_duration_ms = Some(100);
            policy.slow_call_rate_threshold = Some(percent as f64 / 100.0);
            policy.minimum_calls = Some(minimum as u32);
        }
    }
    policy
}

fn driver(rule: Rule, window: Window) -> Driver {
    let mut driver = Driver::newest();
    driver.ok(register("a", policy(rule, window)));
    driver
}

fn opened_ms(driver: &Driver) -> Option<u64> {
    driver.status("a").opened_at.map(|at| START.ms_until(at))
}

/// `has_limit`: a slow call counts as that instead of by its result.
fn counted(calls: &[Call], has_limit: bool) -> (Summary, Order) {
    let one = |call: &Call| {
        let is_slow = has_limit && call.is_slow;
        Sample {
            calls: 1,
            failures: (call.fails && !is_slow).into(),
            slow: is_slow.into(),
        }
    };
    let summary = calls.iter().fold(Summary::default(), |sum, call| {
        sum.then(&Summary::of_calls(&one(call)))
    });
    (summary, calls.iter().map(one).collect())
}

fn ordered(calls: &[Call]) -> ReportItem {
    item_of(counted(calls, true), counted(calls, false))
}

fn item_of(calls: (Summary, Order), results: (Summary, Order)) -> ReportItem {
    let results = (results != calls).then(|| {
        Box::new(CallResults {
            summary: results.0,
            order: results.1,
            ..CallResults::default()
        })
    });
    let details = ReportDetails {
        order: calls.1,
        results,
        ..ReportDetails::default()
    };
    ReportItem {
        summary: calls.0,
        details: details.boxed(),
        ..item("a", "")
    }
}
