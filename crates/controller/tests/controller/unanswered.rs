//! Calls without an answer: the status tells of them, and only signs of harm page.

use brama_core::event::incident::Ending;
use brama_core::policy::Policy;
use brama_core::report::Summary;
use brama_core::status::condition::Condition;

use crate::fleet::Fleet;

fn fleets() -> [Fleet; 2] {
    [false, true].map(|adaptive| Fleet::established(3, Policy::new().adaptive(adaptive)))
}

/// Each client reports once a second. `calls`: its running, cancelled and rejected calls.
fn wait(fleet: &mut Fleet, seconds: std::ops::Range<u32>, calls: fn(u32) -> (u32, u32, u64)) {
    for second in seconds {
        fleet.pass(1000);
        let (running, cancelled, rejected) = calls(second);
        for client in fleet.clients.clone() {
            fleet.report_unanswered(client, running, cancelled);
            if rejected > 0 {
                let summary = Summary {
                    rejected,
                    ..Summary::default()
                };
                fleet.report(client, None, summary);
            }
        }
    }
}

fn condition(fleet: &Fleet) -> Condition {
    (fleet.machine.health(&fleet.name).unwrap()).condition(fleet.now, false)
}

fn rules(fleet: &Fleet) -> Vec<&'static str> {
    fleet.incidents().iter().map(|each| each.trigger.name()).collect()
}

const PILE: fn(u32) -> (u32, u32, u64) = |second| (second, 0, 0);
const THROTTLE: fn(u32) -> (u32, u32, u64) = |second| (1, second, 4);

#[test]
fn a_hang_is_failing_at_once_and_pages_after_a_minute() {
    for (mut fleet, calls) in fleets().into_iter().zip([PILE, THROTTLE]) {
        wait(&mut fleet, 1..5, calls);
        assert_eq!(condition(&fleet), Condition::Failing);
        wait(&mut fleet, 5..60, calls);
        assert!(rules(&fleet).is_empty());
        assert!(fleet.status().unanswered.unwrap().calls.total() > 150);
        wait(&mut fleet, 60..64, calls);
        let incident = fleet.status().incident.unwrap();
        assert!(incident.reason.unwrap().contains("brama mode NAME forced_closed"));
        assert!(fleet.call(1, true));
        assert_eq!(condition(&fleet), Condition::Healthy);
        assert_eq!(rules(&fleet), ["unanswered"]);
        assert_eq!(fleet.incidents()[0].ended_as, None);
    }
}

#[test]
fn polls_and_users_who_leave_page_nobody() {
    let loads: [fn(u32) -> _; 4] = [
        |_| (1, 0, 0),
        |s| (1, s, 0),
        |_| (8, 0, 0),
        |s| (s.min(40), 5 * s, 0),
    ];
    for calls in loads {
        for mut fleet in fleets() {
            wait(&mut fleet, 1..300, calls);
            assert_eq!((condition(&fleet), rules(&fleet)), (Condition::Failing, vec![]));
            fleet.pass(32_000);
            assert_eq!(condition(&fleet), Condition::Healthy);
        }
    }
}

#[test]
fn a_circuit_without_regular_successes_is_failing_and_does_not_page() {
    let mut fleet = Fleet::new(3, Policy::new());
    wait(&mut fleet, 1..200, THROTTLE);
    assert_eq!((condition(&fleet), rules(&fleet)), (Condition::Failing, vec![]));
}

#[test]
fn a_gap_that_repeats_becomes_usual() {
    let mut fleet = Fleet::established(3, Policy::new());
    let conditions = [10, 10, 10, 32].map(|seconds| {
        wait(&mut fleet, 0..seconds, |_| (2, 0, 0));
        let condition = condition(&fleet);
        fleet.call(1, true);
        condition
    });
    use Condition::{Failing, Healthy};
    assert_eq!(conditions, [Failing, Failing, Healthy, Failing]);
}

#[test]
fn a_restart_neither_delays_the_page_nor_ends_it() {
    let mut fleet = Fleet::established(3, Policy::new());
    wait(&mut fleet, 1..40, THROTTLE);
    fleet.restart_from_snapshot();
    wait(&mut fleet, 40..70, THROTTLE);
    fleet.restart_from_snapshot();
    wait(&mut fleet, 70..120, THROTTLE);
    assert!(fleet.status().incident.is_some());
    fleet.restart_from_snapshot();
    fleet.pass(40_000);
    let ends: Vec<_> = fleet.incidents().iter().map(|each| each.ended_as).collect();
    assert_eq!(
        (ends, condition(&fleet)),
        (vec![Some(Ending::Silence)], Condition::Healthy)
    );
}
