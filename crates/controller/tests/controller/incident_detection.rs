//! The incidents of lost calls and of client errors.

use brama_core::controller::decision::Action;
use brama_core::event::incident::{Ending, Trigger};
use brama_core::policy::Policy;
use brama_core::report::meaning::Facts;

use crate::fleet::Fleet;

/// A fleet whose clients have succeeded for 40 s.
pub(crate) fn fleet(clients: u128, adaptive: bool, service_of: fn(u128) -> &'static str) -> Fleet {
    let mut fleet = Fleet::new(clients, Policy::new().adaptive(adaptive));
    fleet.service_of = service_of;
    fleet.run(40_000, |_| true);
    fleet
}

/// Runs for `seconds`. `plan` gets the number of each quarter of a second, and returns the clients
/// that call then. Those below 100 succeed.
pub(crate) fn play(fleet: &mut Fleet, seconds: u64, plan: impl Fn(u64) -> Vec<u128>) {
    for step in 0..4 * seconds {
        fleet.pass(250);
        for client in plan(step) {
            fleet.call(client, client < 100);
        }
    }
}

pub(crate) fn with_sick(clients: impl IntoIterator<Item = u128>) -> Vec<u128> {
    clients.into_iter().chain([1]).collect()
}

/// How each incident has ended. `None`: it lasts.
pub(crate) fn ends(fleet: &Fleet) -> Vec<Option<Option<Ending>>> {
    let incidents = fleet.incidents().into_iter();
    incidents
        .map(|incident| incident.ended_at.map(|_| incident.ended_as))
        .collect()
}

/// A fleet with an incident of three sick clients.
pub(crate) fn paged(adaptive: bool) -> Fleet {
    let mut fleet = fleet(1, adaptive, |_| "");
    play(&mut fleet, 75, |_| with_sick(101..104));
    assert_eq!(ends(&fleet), [None]);
    fleet
}

#[test]
fn replaced_workers_and_bursts_page_once() {
    let plans: [fn(u64) -> Vec<u128>; 3] = [
        |step| with_sick((100..103).map(|sick| sick + u128::from(3 * (step / 200)))),
        |step| with_sick((100..103).filter(|_| step % 240 < 40)),
        |step| {
            with_sick(100..103)
                .into_iter()
                .filter(|_| step % 240 < 40)
                .collect()
        },
    ];
    for (number, plan) in plans.into_iter().enumerate() {
        for adaptive in [false, true] {
            let mut fleet = fleet(1, adaptive, |_| "");
            play(&mut fleet, 55, plan);
            assert_eq!(ends(&fleet), [], "{number} {adaptive}");
            play(&mut fleet, 5, |step| plan(step + 220));
            play(&mut fleet, 300, |step| plan(step + 240));
            assert_eq!(ends(&fleet), [None], "{number} {adaptive}");
        }
    }
}

#[test]
fn workers_that_start_slowly_page_too() {
    for (gap, adaptive) in (0..=14).flat_map(|gap| [(gap, false), (gap, true)]) {
        let mut fleet = fleet(1, adaptive, |_| "");
        play(&mut fleet, 100, |step| {
            let workers = (100..103).map(|sick| sick + u128::from(3 * (step / 140)));
            with_sick(workers.filter(|_| step % 140 >= 4 * gap))
        });
        assert_eq!(ends(&fleet), [None], "{gap} s, {adaptive}");
    }
}

#[test]
fn a_small_service_pages_beside_a_busy_one() {
    for adaptive in [false, true] {
        let mut fleet = fleet(9, adaptive, |client| if client < 100 { "web" } else { "billing" });
        play(&mut fleet, 75, |_| (1..10).chain(100..102).collect());
        let incident = fleet.status().incident.unwrap();
        assert_eq!(incident.service.as_deref(), Some("billing"));
        assert!(
            matches!(incident.trigger, Trigger::Suspension(own) if (own.suspended, own.calling) == (2, 2))
        );
    }
}

#[test]
fn few_lost_calls_one_busy_replica_and_its_successors_page_nobody() {
    let plans: [fn(u64) -> Vec<u128>; 3] = [
        |step| (100..102).filter(|_| step % 16 == 0).chain([1, 1]).collect(),
        |_| with_sick([100; 9]),
        |step| with_sick([100 + u128::from(step / 80); 9]),
    ];
    for (number, plan) in plans.into_iter().enumerate() {
        for adaptive in [false, true] {
            let mut fleet = fleet(1, adaptive, |_| "shop");
            play(&mut fleet, 300, plan);
            assert_eq!(ends(&fleet), [], "{number} {adaptive}");
        }
    }
}

#[test]
fn two_short_suspensions_with_a_recovery_between_them_page_nobody() {
    let mut fleet = fleet(4, true, |_| "");
    for _ in 0..3 {
        fleet.run(40_000, |client| client > 3);
        fleet.run(10_000, |_| true);
    }
    assert_eq!(ends(&fleet), []);
}

#[test]
fn a_pause_or_a_stall_ends_nothing() {
    for adaptive in [false, true] {
        let mut fleet = paged(adaptive);
        play(&mut fleet, 400, |step| {
            with_sick((101..104).filter(|_| step % 320 >= 280))
        });
        fleet.stall(95_000);
        play(&mut fleet, 900, |_| vec![1]);
        assert_eq!(ends(&fleet), [None], "{adaptive}");
        assert_eq!(fleet.controller.silent_clients(fleet.now)[0].1.len(), 3);
    }
}

#[test]
fn clients_that_leave_end_it_by_silence_unless_their_successors_work() {
    for (successors, ending) in [(vec![1], Some(Ending::Silence)), (vec![1, 2, 3, 4], None)] {
        let mut fleet = paged(true);
        play(&mut fleet, 20, |_| successors.clone());
        fleet.leave(&[101, 102, 103]);
        play(&mut fleet, 15, |_| successors.clone());
        assert_eq!(ends(&fleet), [Some(ending)]);
        assert_eq!(fleet.controller.silent_clients(fleet.now), []);
    }
}

#[test]
fn a_new_process_of_another_service_replaces_no_victim() {
    for (successor, ending) in [(2, Some(Ending::Silence)), (50, None)] {
        let mut fleet = fleet(1, true, |client| if client < 50 { "web" } else { "billing" });
        play(&mut fleet, 75, |_| with_sick(101..104));
        fleet.leave(&[101, 102, 103]);
        play(&mut fleet, 40, |_| vec![1, successor]);
        assert_eq!(ends(&fleet), [Some(ending)]);
    }
}

fn wrong_requests(class: &'static str) -> Fleet {
    let mut fleet = fleet(4, true, |_| "");
    fleet.class = Some(class);
    fleet
}

#[test]
fn only_wrong_requests_page_after_a_minute_until_a_success() {
    for class in ["400", "404"] {
        let mut fleet = wrong_requests(class);
        for round in 0..2 {
            fleet.run(58_000, |_| false);
            assert_eq!(fleet.status().incident, None);
            fleet.run(5000, |_| false);
            assert_eq!(fleet.status().incident.unwrap().trigger.name(), "wrong_requests");
            fleet.run(60_000, |_| false);
            fleet.run(1000, |_| true);
            assert_eq!(ends(&fleet), vec![Some(None); round + 1]);
        }
        assert_eq!(fleet.status().totals.rejected, 0);
    }
}

#[test]
fn their_incident_outlasts_a_restart_and_ends_by_silence() {
    let mut fleet = wrong_requests("404");
    fleet.run(70_000, |_| false);
    fleet.restart();
    fleet.stall(40_000);
    fleet.run(60_000, |_| false);
    assert_eq!(ends(&fleet), [None]);
    fleet.pass(31_000);
    assert_eq!(ends(&fleet), [Some(Some(Ending::Silence))]);
}

#[test]
fn usual_wrong_requests_page_nobody() {
    let mut always = Fleet::new(4, Policy::new().adaptive(true));
    always.class = Some("404");
    always.run(200_000, |_| false);

    let mut batch = wrong_requests("422");
    batch.run(30_000, |_| false);
    batch.pass(500_000);
    batch.run(10_000, |_| false);

    let mut one_replica = wrong_requests("400");
    one_replica.run(200_000, |client| client > 1);

    let mut rare_hits = Fleet::new(1, Policy::new().adaptive(true));
    rare_hits.class = Some("404");
    for seconds in [20, 40, 30, 50, 10, 45, 25, 55, 35, 20, 40, 30, 150] {
        rare_hits.run(1000 * seconds, |_| false);
        rare_hits.call(1, true);
    }

    let mut empty_queue = wrong_requests("NoResultFound");
    empty_queue.facts = Some(Facts {
        types: vec!["sqlalchemy.exc.NoResultFound".into()],
        ..Facts::default()
    });
    empty_queue.run(200_000, |_| false);
    assert!(empty_queue.status().wrong_requests > 0);

    for (number, fleet) in [always, batch, one_replica, rare_hits, empty_queue]
        .iter()
        .enumerate()
    {
        assert_eq!(ends(fleet), [], "{number}");
    }
}

#[test]
fn an_outage_that_turns_into_wrong_requests_is_no_recovery() {
    for (has_succeeded, end) in [(true, None), (false, Some(None))] {
        let mut fleet = Fleet::new(6, Policy::new().adaptive(true));
        fleet.run(if has_succeeded { 10_000 } else { 250 }, |_| true);
        fleet.class = Some("503");
        fleet.run(20_000, |_| false);
        fleet.class = Some("404");
        fleet.run(90_000, |_| false);
        assert_eq!(ends(&fleet), [end]);
        assert!(fleet.call(1, true));
        fleet.run(10_000, |_| true);
        assert_eq!(ends(&fleet), [Some(None)]);
    }
}

#[test]
fn routine_answers_end_an_outage() {
    for silence_ms in [0, 60_000] {
        let mut fleet = Fleet::established(6, Policy::new().adaptive(true));
        fleet.class = Some("503");
        fleet.run(20_000, |_| false);
        fleet.pass(silence_ms);
        assert_eq!(ends(&fleet), [None]);

        fleet.class = Some("NoResultFound");
        fleet.facts = Some(Facts {
            types: vec!["sqlalchemy.exc.NoResultFound".into()],
            ..Facts::default()
        });
        fleet.run(30_000, |_| false);
        assert_eq!(ends(&fleet), [Some(None)], "{silence_ms}");
        assert!(fleet.actions.contains(&Action::ConfirmRecovery), "{silence_ms}");
    }
}
