//! Each formula and the check, with made-up calls. `tests/simulated` tests them together.

use brama_core::controller::observation::{AdaptiveCalls, ReportedCalls};
use brama_core::report::{Load, Outcome};
use brama_core::{ClusterTime, Summary};

use super::check::{LimitStatus, Trial};
use super::demand::Demand;
use super::limit::{Formula, Limit, Usage};
use super::queue::Queue;
use super::refusals::Refusal;
use super::stop::StopCause;
use super::streak::Streaks;
use super::tally::{Cancelled, Tally, Yield};
use super::traffic::Traffic;
use super::waits::Waits;
use super::{Fleet, Reporter, after, stop};
use crate::Rule;
use crate::table::load::ClientLoad;

const CLIENTS: usize = 10;

#[derive(Clone, Copy, PartialEq)]
enum Call {
    /// A success of this time.
    Took(f64),
    /// A success of a client that states no times. `true`: it is slow.
    Untimed(bool),
    Refused,
    Throttled,
    TimedOut,
    Ignored,
    Rejected,
}
use Call::*;

/// Ten clients with a timeout of 1 s, which call in turn.
struct Bench {
    traffic: Traffic,
    streaks: Streaks,
    trial: Option<Trial>,
    waits: Waits,
    loads: [ClientLoad; CLIENTS],
    calls: usize,
    now: ClusterTime,
}

impl Bench {
    /// After 20 s with 40 of these calls a second.
    fn after(usual: Call) -> Self {
        let mut bench = Self {
            traffic: Traffic::default(),
            streaks: Streaks::default(),
            trial: None,
            waits: Waits::default(),
            loads: Default::default(),
            calls: 0,
            now: ClusterTime::from_micros(1_700_000_000_000_000),
        };
        bench.play(20.0, 40.0, &[usual]);
        bench
    }

    /// Repeats these calls for a time, at a rate.
    fn play(&mut self, time: f64, rate: f64, calls: &[Call]) {
        for _ in 0..(time * rate).round() as usize {
            self.now = after(self.now, 1.0 / rate);
            self.report(self.calls % CLIENTS, calls[self.calls % calls.len()], 1.0 / rate);
            self.calls += 1;
        }
    }

    fn report(&mut self, client: usize, call: Call, gap: f64) {
        let summary = match call {
            Took(_) => Summary::of(Outcome::Success),
            Untimed(is_slow) => Summary {
                slow: is_slow.into(),
                ..Summary::of(Outcome::Success)
            },
            Refused | Throttled | TimedOut => Summary::of(Outcome::Failure),
            Ignored => Summary::of(Outcome::Ignored),
            Rejected => Summary {
                rejected: 1,
                ..Summary::default()
            },
        };
        let success_us = if let Took(time) = call {
            (1e6 * time) as u64
        } else {
            0
        };
        let details = AdaptiveCalls {
            rate_limited: 0,
            retry_after_ms: 0,
            timed_out_after_ms: 0,
            load: (!matches!(call, Untimed(_))).then_some(Load {
                running: 0,
                success_us,
                timeout_ms: 1000,
            }),
            calls_per_sample: 1.0,
            timeouts: (call == TimedOut).into(),
            throttled: (call == Throttled).into(),
            slow_ms: 500,
        };
        let calls = ReportedCalls {
            client: Some(client as u128),
            // As the Go client reports them.
            is_late: call == Rejected,
            is_suspended: false,
            is_probe: false,
            summary,
            sampled: None,
            class: None,
            limit: 5,
            reason: None,
            success_status: None,
            failure_status: None,
            window: None,
            window_per_client: false,
            wrong: Default::default(),
            unanswered: None,
            streams: Default::default(),
            adaptive: Some(details),
        };
        let (load, new) = (&mut self.loads[client], Tally::of(&calls, &details, 0.0, gap));
        load.count(&calls, &details, Some(gap), self.traffic.latency);
        (self.traffic).count(
            &calls,
            &details,
            Some(Reporter {
                session: client as u128,
                working: CLIENTS,
                load,
                reported_at: None,
            }),
            CLIENTS,
            true,
            self.now,
        );
        self.streaks
            .count(&new, self.traffic.report_lag(CLIENTS), self.now);
        if let Some(trial) = &mut self.trial {
            trial.count(&new, &summary, self.now);
        }
    }

    fn fleet<'a>(&'a self, demand: &'a Demand) -> Fleet<'a> {
        Fleet {
            traffic: &self.traffic,
            demand,
            now: self.now,
        }
    }

    fn limit(&self, formula: Formula, rate: f64) -> Limit {
        Limit::for_overload(formula, rate, self.now)
    }

    /// Plays the calls with a step after each fifth of a second. Returns whether the last step
    /// finds the limit unused, and the capacity that it measures.
    fn step(&mut self, limit: &mut Limit, time: f64, rate: f64, calls: &[Call]) -> (Usage, Option<f64>) {
        let demand = Demand::equal(100.0, 0.0);
        let step = |_| {
            self.play(0.2, rate, calls);
            let mut capacity = None;
            (limit.step(&mut capacity, &self.fleet(&demand)), capacity)
        };
        (0..(5.0 * time) as usize).map(step).last().unwrap()
    }

    /// Begins a limit after 4 s of these calls.
    fn begin_check(&mut self, calls: &[Call]) -> Yield {
        self.streaks = Streaks::default();
        self.play(4.0, 40.0, calls);
        let baseline = self.streaks.of(Refusal::Throttled).unwrap().calls;
        self.trial = Some(Trial::new(
            Rule::Throttled,
            Some(baseline.free_yield()),
            Cancelled::new(1.0),
            self.now,
        ));
        baseline.free_yield()
    }

    /// The objection to a limit of this rate, with evidence of this time.
    fn objection(&mut self, rate: f64, evidence_at: ClusterTime) -> Option<Rule> {
        let (demand, is_falling) = (&Demand::equal(40.0, 0.0), evidence_at == self.now);
        let fleet = Fleet {
            traffic: &self.traffic,
            demand,
            now: self.now,
        };
        let status = LimitStatus {
            rate,
            evidence_at,
            is_falling,
        };
        let trial = self.trial.as_mut()?;
        let objection = trial.check(status, &fleet)?;
        self.waits.propose(trial, objection.ends_wait, self.now);
        if let Some(wait) = self.waits.proposed.take() {
            self.waits.insert(wait, self.now);
        }
        Some(objection.reason.rule)
    }

    /// Begins a limit without a baseline, for calls of which this share was not ignored.
    fn begin_queue(&mut self, counted_share: f64) {
        self.trial = Some(Trial::new(
            Rule::Queue,
            None,
            Cancelled::new(counted_share),
            self.now,
        ));
    }
}

#[test]
fn slow_calls_beside_quick_ones_show_no_queue() {
    let mut bench = Bench::after(Took(0.03));
    bench.play(5.0, 40.0, &[Took(0.9), Took(0.9), Took(0.03)]);
    assert!(bench.traffic.rise.is_none() && bench.traffic.latency < 0.04);
    // The quick calls have to wait too.
    bench.play(1.0, 40.0, &[Took(0.9), Took(0.9), Took(0.4)]);
    assert!(bench.traffic.rise.is_some() && bench.traffic.latency > 0.4);
}

#[test]
fn the_slow_calls_of_one_fan_out_show_no_queue() {
    let mut bench = Bench::after(Took(0.01));
    bench.now = after(bench.now, 3.0);
    bench.report(0, Took(0.01), 3.0);
    bench.now = after(bench.now, 0.8);
    (0..5).for_each(|_| bench.report(0, Took(0.8), 0.0));
    assert!(bench.traffic.rise.is_none());
}

#[test]
fn one_client_neither_shows_a_queue_nor_hides_it() {
    for (of_others, of_one) in [(0.1, 600.0), (0.6, 0.000_001)] {
        let mut bench = Bench::after(Took(of_others));
        for call in 0..200 {
            bench.now = after(bench.now, 0.025);
            let (client, took) = if call % 2 == 0 {
                (0, of_one)
            } else {
                (1 + call % 9, of_others)
            };
            bench.report(client, Took(took), 0.025);
        }
        assert!(
            (bench.traffic.latency - of_others).abs() < 0.01,
            "{}",
            bench.traffic.latency
        );
    }
}

#[test]
fn the_formula_of_a_queue_follows_the_answers_and_keeps_half_of_the_timeout() {
    let mut bench = Bench::after(Took(0.1));
    let mut limit = bench.limit(Formula::Queue(Queue::empty(&bench.traffic)), 40.0);
    let step = bench.step(&mut limit, 3.0, 20.0, &[Took(0.75)]);
    assert!(matches!(step, (Usage::Needed, Some(capacity)) if (capacity - 20.0).abs() < 2.0));
    assert!((17.0..23.0).contains(&limit.rate), "{}", limit.rate);
    // Little's law: running calls = rate * latency.
    let running = limit.admitted(&bench.fleet(&Demand::equal(100.0, 0.0))).limit;
    assert!((running.total - 0.5 * limit.rate).abs() < 0.01, "{running:?}");
    assert!(matches!(
        bench.step(&mut limit, 8.0, 100.0, &[Took(0.1)]),
        (Usage::Unused, None)
    ));
}

#[test]
fn the_formula_of_a_queue_drains_while_most_calls_time_out() {
    let mut bench = Bench::after(Took(0.1));
    let mut limit = bench.limit(Formula::Queue(Queue::empty(&bench.traffic)), 20.0);
    for took in [0.25, 0.6, 0.9] {
        bench.step(&mut limit, 0.4, 20.0, &[Took(took)]);
    }
    assert!(!limit.is_draining());
    bench.step(&mut limit, 0.6, 40.0, &[TimedOut]);
    assert!(limit.is_draining());
    bench.step(&mut limit, 1.0, 20.0, &[Took(0.1)]);
    assert!(!limit.is_draining());
}

#[test]
fn the_formula_of_refusals_falls_to_the_accepted_rate_and_grows_without_refusals() {
    for (refusal, refused) in [(Refusal::Throttled, Throttled), (Refusal::Failures, Refused)] {
        let mut bench = Bench::after(Took(0.1));
        let mut limit = bench.limit(Formula::Refusals(refusal), 100.0);
        bench.step(&mut limit, 4.0, 100.0, &[Took(0.1), refused]);
        assert!((45.0..55.0).contains(&limit.rate), "{refusal:?}: {}", limit.rate);
        assert!(matches!(
            bench.step(&mut limit, 12.0, 100.0, &[Took(0.1)]),
            (Usage::Unused, None)
        ));
    }
}

#[test]
fn the_formula_of_refusals_lowers_the_rate_once_while_a_quota_blocks_all_calls() {
    let mut bench = Bench::after(Took(0.1));
    let mut limit = bench.limit(Formula::Refusals(Refusal::Throttled), 100.0);
    bench.step(&mut limit, 2.0, 100.0, &[Throttled]);
    assert!(limit.is_draining());
    assert_eq!(limit.rate, 85.0);
}

#[test]
fn the_ramp_stays_below_slow_answers_and_rises_slowly() {
    let mut bench = Bench::after(Untimed(false));
    let mut limit = bench.limit(Formula::Ramp, 60.0);
    bench.step(&mut limit, 2.0, 40.0, &[Untimed(true)]);
    assert!((28.0..32.0).contains(&limit.rate), "{}", limit.rate);
    bench.step(&mut limit, 5.0, 40.0, &[Untimed(false)]);
    assert!((40.0..48.0).contains(&limit.rate), "{}", limit.rate);
}

#[test]
fn a_stop_has_a_capacity_only_after_a_queue() {
    let demand = Demand::equal(40.0, 0.0);
    let mut dead = Bench::after(Took(0.1));
    dead.play(0.5, 40.0, &[Refused]);
    assert_eq!(stop::cause(None, &dead.fleet(&demand)), StopCause::Refuses);

    let mut full = Bench::after(Took(0.1));
    for took in [0.2, 0.35, 0.5, 0.7, 0.9] {
        full.play(0.4, 20.0, &[Took(took)]);
    }
    full.play(0.5, 40.0, &[TimedOut]);
    let cause = stop::cause(None, &full.fleet(&demand));
    assert!(
        matches!(cause, StopCause::Overload { capacity } if (capacity - 20.0).abs() < 2.0),
        "{cause:?}"
    );
}

#[test]
fn the_check_keeps_a_limit_that_only_replaces_refusals() {
    let mut bench = Bench::after(Took(0.1));
    bench.begin_check(&[Took(0.1), Throttled]);
    for _ in 0..60 {
        bench.play(1.0, 40.0, &[Took(0.1), Rejected]);
        assert_eq!(bench.objection(20.0, bench.now), None);
    }
}

#[test]
fn neither_the_check_nor_the_formula_counts_the_refusals_of_the_earlier_load() {
    let mut bench = Bench::after(Took(0.1));
    bench.begin_check(&[Took(0.1), Throttled]);
    let mut limit = bench.limit(Formula::Refusals(Refusal::Throttled), 20.0);
    bench.step(
        &mut limit,
        0.9,
        80.0,
        &[Took(0.1), Rejected, Throttled, Throttled, Rejected, Rejected],
    );
    assert_eq!((limit.rate, bench.objection(20.0, bench.now)), (20.0, None));
}

#[test]
fn the_check_ends_a_limit_that_costs_successes_and_each_next_try_waits_longer() {
    let mut bench = Bench::after(Took(0.1));
    for wait in [120.0, 240.0] {
        let free = bench.begin_check(&[Took(0.1), Throttled]);
        bench.play(2.5, 40.0, &[Took(0.1), Rejected, Throttled, Rejected]);
        assert_eq!(bench.objection(20.0, bench.now), Some(Rule::CostsSuccesses));
        let allows = |rule, free, time| bench.waits.allows(rule, free, after(bench.now, time));
        assert!(!allows(Rule::Throttled, free, wait - 1.0) && allows(Rule::Throttled, free, wait));
        // Other signs of load need not wait, and neither does a fleet that fares as badly anyway.
        assert!(allows(Rule::Queue, free, 0.0));
        assert!(allows(
            Rule::Throttled,
            Yield {
                rate: 10.0,
                share: 0.25
            },
            0.0
        ));
        bench.now = after(bench.now, wait);
    }
}

#[test]
fn the_check_ends_a_limit_whose_successes_fall_with_its_rate() {
    let mut bench = Bench::after(Took(0.9));
    bench.begin_queue(1.0);
    let objections = [40.0, 30.0, 20.0].map(|rate| {
        bench.play(1.0, rate, &[Took(0.9)]);
        bench.objection(rate, bench.now)
    });
    assert_eq!(objections, [None, None, Some(Rule::CostsSuccesses)]);
}

#[test]
fn the_burst_of_a_quota_is_not_what_a_falling_limit_must_keep() {
    let objection_at = |last_rate| {
        let mut bench = Bench::after(Took(0.1));
        bench.begin_queue(1.0);
        bench.play(10.0, 20.0, &[Took(0.1), Took(0.1), Took(0.1), Throttled]);
        bench.play(0.5, 40.0, &[Took(0.1)]);
        assert_eq!(bench.objection(40.0, bench.now), None);
        bench.play(4.0, last_rate, &[Took(0.1), Took(0.1), Took(0.1), Throttled]);
        bench.objection(last_rate, bench.now)
    };
    assert_eq!(objection_at(20.0), None);
    assert_eq!(objection_at(6.0), Some(Rule::CostsSuccesses));
}

#[test]
fn the_wait_after_a_burst_ends_also_if_callers_repeat_their_calls_less_often() {
    let mut bench = Bench::after(Took(0.1));
    let burst = bench.begin_check(&[Took(0.1), Throttled, Throttled]);
    let mut calls = [Rejected; 30];
    calls[0] = Took(0.1);
    bench.play(4.0, 150.0, &calls);
    assert_eq!(bench.objection(5.0, bench.now), Some(Rule::CostsSuccesses));
    let sustained = Yield {
        rate: 0.6 * burst.rate,
        share: 1.2 * burst.share,
    };
    let allows = |free| bench.waits.allows(Rule::Throttled, free, bench.now);
    assert!(allows(sustained) && !allows(burst));
}

#[test]
fn ignored_and_rejected_calls_are_no_evidence() {
    for (calls, time) in [
        ([Ignored, Rejected], 1.0),
        ([Took(0.1), Rejected], 20.0),
        ([Rejected; 2], 20.0),
    ] {
        let mut bench = Bench::after(Took(0.1));
        let began_at = bench.now;
        bench.begin_queue(1.0);
        bench.play(time - 0.2, 40.0, &calls);
        assert_eq!(bench.objection(20.0, began_at), None);
        bench.play(0.4, 40.0, &calls);
        assert_eq!(bench.objection(20.0, began_at), Some(Rule::NoEvidence));
    }
}

#[test]
fn ignored_calls_end_a_limit_only_if_the_others_fall_below_three_tenths_of_their_share() {
    // The counted share before, and the failures among 20 calls under the limit.
    for (before, failures, ends) in [
        (1.0, 7, false),
        (1.0, 5, true),
        (0.6, 12, false),
        (0.6, 4, false),
        (0.6, 3, true),
    ] {
        let mut bench = Bench::after(Took(0.1));
        bench.begin_queue(before);
        let calls: Vec<_> = (0..20)
            .map(|call| {
                if call * failures % 20 < failures {
                    TimedOut
                } else {
                    Ignored
                }
            })
            .collect();
        bench.play(15.0, 40.0, &calls);
        assert_eq!(
            bench.objection(20.0, bench.now).is_some(),
            ends,
            "{before}, {failures}"
        );
    }
}

#[test]
fn only_a_limit_that_cancels_its_calls_is_remembered_and_only_for_two_minutes() {
    for (admitted, cancels) in [(Ignored, true), (Took(0.1), false)] {
        let mut bench = Bench::after(Took(0.1));
        let began_at = bench.now;
        bench.begin_queue(1.0);
        bench.play(21.0, 40.0, &[admitted, Rejected]);
        assert_eq!(bench.objection(20.0, began_at), Some(Rule::NoEvidence));
        let is_remembered = |time| bench.waits.cancelled(0.1, after(bench.now, time)).are_many();
        assert_eq!([119.0, 121.0].map(is_remembered), [cancels, false]);
    }
}

#[test]
fn fewer_than_five_ignored_calls_are_chance() {
    let mut bench = Bench::after(Took(0.1));
    bench.begin_queue(1.0);
    let objections = [4.0, 1.0].map(|time| {
        bench.play(time, 1.0, &[Ignored]);
        bench.objection(20.0, bench.now)
    });
    assert_eq!(objections, [None, Some(Rule::NoEvidence)]);
}

#[test]
fn the_wait_after_a_limit_without_outcomes_ends_if_the_fleet_fares_no_better() {
    let mut bench = Bench::after(Took(0.1));
    bench.begin_queue(1.0);
    bench.play(3.0, 40.0, &[Took(0.5), Rejected]);
    bench.play(2.0, 40.0, &[Ignored, Rejected]);
    assert_eq!(bench.objection(20.0, bench.now), Some(Rule::NoEvidence));
    let allows = |rate| {
        bench.waits.allows(
            Rule::Queue,
            Yield {
                rate,
                share: rate / 40.0,
            },
            bench.now,
        )
    };
    assert!(allows(8.0) && !allows(12.0));
}

#[test]
fn a_limit_may_lose_a_tenth_of_the_successes_but_not_a_fifth() {
    for (successes, objection) in [(18, None), (16, Some(Rule::CostsSuccesses))] {
        let mut bench = Bench::after(Took(0.1));
        bench.begin_check(&[Took(0.1), Throttled]);
        bench.play(
            60.0,
            40.0,
            &[vec![Took(0.1); successes], vec![Rejected; 40 - successes]].concat(),
        );
        assert_eq!(bench.objection(20.0, bench.now), objection);
    }
}
