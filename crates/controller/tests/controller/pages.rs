//! A pause, a restart, a snapshot or a new leader changes no page.

use brama_controller::Controller;
use brama_core::event::incident::Ending;
use brama_core::policy::Policy;

use crate::fleet::Fleet;
use crate::incident_detection::{ends, fleet, paged, play, with_sick};
use crate::throttling::answer;

const MINUTE_MS: u64 = 60_000;
/// The cleanup removes a healthy circuit within this time.
const DAY_MS: u64 = 26 * 60 * MINUTE_MS;

/// Random numbers that a seed repeats.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % end
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len() as u64) as usize]
    }
}

fn adaptive() -> Policy {
    Policy::new().adaptive(true)
}

fn fail_with(fleet: &mut Fleet, class: &'static str, ms: u64) {
    (fleet.class, fleet.facts) = (Some(class), None);
    fleet.run(ms, |_| false);
}

fn rules(fleet: &Fleet) -> Vec<&'static str> {
    let incidents = fleet.incidents();
    incidents.iter().map(|incident| incident.trigger.name()).collect()
}

/// Each way in which a controller loses its table.
const INTERRUPTIONS: [fn(&mut Fleet); 4] = [
    |fleet| fleet.pause(15 * MINUTE_MS, adaptive()),
    |fleet| fleet.pause(DAY_MS, adaptive()),
    |fleet| {
        fleet.pause(DAY_MS, adaptive());
        fleet.restart_from_snapshot();
    },
    Fleet::restart_from_snapshot,
];

#[test]
fn wrong_requests_page_after_each_interruption_and_again_after_a_silence() {
    for (number, interrupt) in INTERRUPTIONS.into_iter().enumerate() {
        let mut fleet = fleet(2, true, |_| "");
        for _ in 0..2 {
            interrupt(&mut fleet);
            fail_with(&mut fleet, "404", 65_000);
            assert_eq!(ends(&fleet).last(), Some(&None), "{number}");
            fleet.pass(100_000);
        }
        assert_eq!(ends(&fleet), [Some(Some(Ending::Silence)); 2], "{number}");
    }
}

#[test]
fn an_outage_after_each_interruption_needs_a_success() {
    for (number, interrupt) in INTERRUPTIONS.into_iter().enumerate() {
        let mut fleet = fleet(6, true, |_| "");
        interrupt(&mut fleet);
        fail_with(&mut fleet, "503", 30_000);
        fail_with(&mut fleet, "404", 90_000);
        assert_eq!(ends(&fleet), [None], "{number}");
    }
}

#[test]
fn a_single_process_pages_again_at_once_if_only_a_wrong_request_has_closed_its_circuit() {
    let mut fleet = fleet(1, true, |_| "");
    fleet.pause(15 * MINUTE_MS, adaptive());
    fail_with(&mut fleet, "503", 10_000);
    fail_with(&mut fleet, "404", 20_000);
    assert_eq!(rules(&fleet), ["max_attempts", "wrong_requests"]);
}

#[test]
fn a_look_up_that_mostly_misses_pages_after_no_interruption() {
    for (number, interrupt) in INTERRUPTIONS.into_iter().enumerate() {
        let mut fleet = Fleet::new(1, adaptive());
        for seconds in [20, 40, 30, 50, 10, 45, 25, 55, 35, 20, 40, 30] {
            fail_with(&mut fleet, "404", 1000 * seconds);
            fleet.call(1, true);
        }
        fleet.pass(1000);
        interrupt(&mut fleet);
        fail_with(&mut fleet, "404", 150_000);
        assert_eq!(ends(&fleet), [], "{number}");
    }
}

#[test]
fn the_short_runs_of_a_job_add_up_to_regular_successes() {
    let mut fleet = Fleet::new(1, adaptive());
    for _ in 0..3 {
        fleet.run(2000, |_| true);
        fleet.pause(DAY_MS, adaptive());
    }
    fail_with(&mut fleet, "404", 65_000);
    assert_eq!(ends(&fleet), [None]);
}

#[test]
fn a_healthy_circuit_stores_its_answers_only_a_few_times() {
    let mut fleet = Fleet::new(3, adaptive());
    fleet.class = Some("404");
    let mut dice = Dice(1);
    for _ in 0..3 {
        fleet.run(10 * MINUTE_MS, |_| dice.below(10) < 7);
        fleet.pause(15 * MINUTE_MS, adaptive());
    }
    assert!((1..=3).contains(&fleet.updates), "{}", fleet.updates);
    assert_eq!(fleet.actions, []);
}

#[test]
fn paused_victims_keep_their_page_through_a_restart_until_they_leave() {
    for adaptive in [false, true] {
        let mut fleet = paged(adaptive);
        play(&mut fleet, 300, |_| vec![1]);
        fleet.restart_from_snapshot();
        fleet.pass(DAY_MS);
        assert_eq!(ends(&fleet), [None], "{adaptive}");
        fleet.leave(&[101, 102, 103]);
        fleet.pass(5000);
        assert_eq!(ends(&fleet), [Some(Some(Ending::Silence))], "{adaptive}");
    }
}

/// The victims are gone after a restart, and the leader finds that out.
fn assert_ends_by_silence(mut fleet: Fleet, victims: &[u128]) {
    fleet.stall(5000);
    fleet.pass(25_000);
    assert_eq!(ends(&fleet), [None]);
    fleet.leave(victims);
    fleet.pass(10_000);
    assert_eq!(ends(&fleet), [Some(Some(Ending::Silence))]);
}

/// A node that starts applies its log again. Its controller then finds a memory that is newer than
/// the reports that it reads.
#[test]
fn reports_that_are_read_again_do_not_delay_the_end_of_a_page() {
    for (adaptive, seconds) in [(false, 1), (false, 6), (true, 1), (true, 6)] {
        let mut fleet = paged(adaptive);
        play(&mut fleet, seconds, |_| with_sick(101..104));
        fleet.controller = Controller::default();
        assert_ends_by_silence(fleet, &[101, 102, 103]);
    }
}

#[test]
fn victims_that_return_after_a_restart_and_still_fail_keep_their_page() {
    let mut fleet = paged(false);
    fleet.controller = Controller::default();
    fleet.stall(5000);
    play(&mut fleet, 200, |_| with_sick(101..104));
    assert_eq!(ends(&fleet), [None]);
}

#[test]
fn reports_that_a_controller_has_missed_are_no_pause_of_the_clients() {
    let (mut fleet, mut slow) = (paged(false), Controller::default());
    slow.follow(&fleet.machine);
    let position = fleet.machine.observations().end();
    while fleet.machine.observations().is_complete_since(position + 4000) {
        play(&mut fleet, 10, |_| with_sick(101..110));
    }
    fleet.controller = slow;
    assert_ends_by_silence(fleet, &Vec::from_iter(101..110));
}

#[test]
fn victims_that_succeed_in_new_sessions_end_their_page() {
    let mut fleet = paged(true);
    fleet.pause(15 * MINUTE_MS, adaptive());
    fleet.clients = 101..104;
    fleet.run(10_000, |_| true);
    assert_eq!(ends(&fleet), [Some(None)]);
}

/// What a generated fleet does for a while.
#[derive(Clone, Copy, Debug)]
enum Phase {
    Healthy,
    WrongRequests,
    Outage,
    Throttled,
    SickWorkers,
}

/// Plays the phases of a seed, each of which ends with a recovery or a silence. With
/// `is_disturbed`, the cluster restarts within the phases, and the silences are long.
fn generated_incidents(seed: u64, is_disturbed: bool) -> Vec<(&'static str, Option<Option<Ending>>)> {
    let mut dice = Dice(seed);
    let mut fleet = fleet(dice.pick(&[2, 3, 6]), true, |_| "");
    for round in 0..4 {
        let all = [
            Phase::Healthy,
            Phase::WrongRequests,
            Phase::Outage,
            Phase::Throttled,
            Phase::SickWorkers,
        ];
        let phase = dice.pick(&all);
        // Both sides of the minute that an incident for harm needs.
        let seconds = dice.pick(&[30, 100, 100]);
        let restart_at = dice.below(seconds);
        let workers = 100 + 10 * round..103 + 10 * round;
        for second in 0..seconds {
            if is_disturbed && second == restart_at {
                fleet.restart_from_snapshot();
            }
            match phase {
                Phase::Healthy => fleet.run(1000, |_| true),
                Phase::WrongRequests => fail_with(&mut fleet, "404", 1000),
                Phase::Outage => fail_with(&mut fleet, "503", 1000),
                Phase::Throttled => {
                    answer(&mut fleet, "429", 2);
                    fleet.run(1000, |_| false);
                }
                Phase::SickWorkers => {
                    (fleet.class, fleet.facts) = (None, None);
                    play(&mut fleet, 1, |_| with_sick(workers.clone()));
                }
            }
        }
        let (is_silent, restarts) = (dice.below(2) == 0, dice.below(2) == 0);
        let long_pause_ms = dice.pick(&[15 * MINUTE_MS, DAY_MS]);
        if is_silent {
            fleet.pass(2000);
            if is_disturbed && restarts {
                fleet.restart_from_snapshot();
            }
            match is_disturbed {
                true => fleet.pause(long_pause_ms, adaptive()),
                false => fleet.pass(3 * MINUTE_MS),
            }
        }
        for _ in 0..160 {
            fleet.run(250, |_| true);
            workers.clone().for_each(|worker| _ = fleet.call(worker, true));
        }
    }
    rules(&fleet).into_iter().zip(ends(&fleet)).collect()
}

#[test]
fn with_and_without_restarts_and_long_pauses_the_same_incidents_begin_and_end() {
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..40 {
        let [plain, disturbed] = [false, true].map(|is_disturbed| generated_incidents(seed, is_disturbed));
        assert_eq!(plain, disturbed, "seed {seed}");
        seen.extend(plain.iter().map(|incident| format!("{incident:?}")));
    }
    assert!(seen.len() >= 5, "{seen:?}");
}
