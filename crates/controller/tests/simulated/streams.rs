//! The streams of a small fleet, as in `scripts/bench streams`.

use brama_controller::Rule;
use brama_outages::local::Local;
use brama_outages::streams::{Served, Trouble, Users, median};

const SEEDS: std::ops::Range<u64> = 2001..2006;
const MIXED: Users = Users {
    old_clients: 2,
    ..Users::USUAL
};

fn runs_of(trouble: Trouble, users: Users) -> Vec<Served> {
    SEEDS.map(|seed| trouble.with_brama(users, seed)).collect()
}

fn runs(trouble: Trouble) -> Vec<Served> {
    runs_of(trouble, Users::USUAL)
}

/// The median of a figure with a breaker in each process.
fn of_breakers(trouble: Trouble, users: Users, figure: fn(&Served) -> f64) -> f64 {
    median(SEEDS.map(|seed| figure(&trouble.with_local(Local::Consecutive, users, seed))))
}

#[track_caller]
fn at_most(runs: &[Served], figure: fn(&Served) -> f64, bound: f64) {
    let figures: Vec<_> = runs.iter().map(figure).collect();
    assert!(
        median(figures.clone()) <= bound,
        "the median of {figures:.1?} is above {bound}"
    );
}

/// The number of runs with a decision by this rule.
fn with_rule(runs: &[Served], rule: Rule) -> usize {
    runs.iter()
        .filter(|run| run.journal.rules.contains_key(&rule))
        .count()
}

#[test]
fn older_streams_do_not_delay_a_stop() {
    let runs = runs(Trouble::Refused);
    at_most(&runs, |run| run.first_rejection, 3.0);
    at_most(&runs, |run| run.sent, 50.0);
    at_most(&runs, |run| run.return_time, 5.0);
}

/// The return waits for the end of a stream, so it varies too much for five runs.
#[test]
fn breaking_streams_stop_the_fleet_instead_of_suspending_its_processes() {
    let run = |seed| Trouble::Breaking.with_brama(Users::USUAL, seed);
    let runs: Vec<_> = (3001..3016).map(run).collect();
    at_most(&runs, |run| run.failed, 59.0);
    at_most(&runs, |run| run.return_time, 5.0);
    assert_eq!(with_rule(&runs, Rule::NothingSucceeds), runs.len());
    // By chance, the first breaks can all be those of one process.
    assert!(with_rule(&runs, Rule::SickClient) <= 1);
}

#[test]
fn a_busy_fleet_does_not_get_used_to_breaking_streams() {
    let users = Users {
        processes: 12,
        rate: 20.0,
        ..Users::USUAL
    };
    let (trouble, figure) = (Trouble::Breaking, |run: &Served| run.failed);
    let of_breakers = of_breakers(trouble, users, figure);
    at_most(&runs_of(trouble, users), figure, of_breakers);
}

#[test]
fn streams_that_fall_silent_stop_the_fleet_after_one_timeout() {
    let (trouble, figure) = (Trouble::Stalling, |run: &Served| run.first_rejection);
    at_most(&runs(trouble), figure, of_breakers(trouble, Users::USUAL, figure));
}

#[test]
fn a_silent_dependency_gets_at_most_a_third_of_the_calls() {
    let runs = runs(Trouble::Silent);
    at_most(&runs, |run| run.sent / (run.sent + run.rejected), 1.0 / 3.0);
    at_most(&runs, |run| run.return_time, 5.0);
}

#[test]
fn a_queue_before_the_first_item_stays_short() {
    let runs = runs(Trouble::Queue);
    at_most(&runs, |run| run.wait, 5.0);
    at_most(&runs, |run| run.return_time, 5.0);
}

#[test]
fn a_named_job_yields_under_a_small_quota_and_is_not_starved() {
    let runs = runs(Trouble::Job);
    at_most(&runs, |run| run.failed + run.rejected, 60.0);
    // The users leave 960 calls of the quota.
    assert!(runs.iter().all(|run| run.of_job > 480.0));
}

#[test]
fn a_limit_begins_soon_if_half_of_few_calls_get_a_429() {
    let runs = runs(Trouble::Quota);
    at_most(&runs, Served::first_incident, 20.0);
    assert_eq!(with_rule(&runs, Rule::Throttled), runs.len());
}

#[test]
fn a_dependency_that_works_loses_no_call() {
    use Trouble::{Cut, HalfRefused, Longer, RareQuota, StrayBreaks};
    for trouble in [Longer, RareQuota, StrayBreaks, HalfRefused, Cut] {
        for run in runs(trouble) {
            assert_eq!((run.rejected, run.journal.pages()), (0.0, 0), "{trouble:?}");
        }
    }
}

#[test]
fn one_process_whose_streams_break_is_suspended_and_stops_no_other() {
    let runs = runs(Trouble::SickProcess);
    assert_eq!(
        [Rule::SickClient, Rule::NothingSucceeds].map(|rule| with_rule(&runs, rule)),
        [runs.len(), 0]
    );
}

#[test]
fn clients_that_report_only_the_end_of_a_stream_share_the_circuit() {
    assert!(
        runs_of(Trouble::Longer, MIXED)
            .iter()
            .all(|run| run.rejected == 0.0)
    );
    let runs = runs_of(Trouble::Refused, MIXED);
    assert_eq!(with_rule(&runs, Rule::NothingSucceeds), runs.len());
    at_most(&runs, |run| run.return_time, 5.0);
}
