//! A circuit remembers the policies that processes have declared, and the leader chooses one.

use brama_core::command::Declare;
use brama_core::controller::decision::{Action, Decision};
use brama_core::layers::deployment::{MAX_RELEASES, Process, ReleaseChoice, Rollout};
use brama_core::policy::Policy;
use brama_core::{Command, FeatureLevel};

use crate::support::{Driver, TERM, name, register};

/// A process that started `age_s` ago registers, as through a node.
fn start(driver: &mut Driver, instance: &str, age_s: u64, max_attempts: u32) {
    let policy = Policy::new().max_attempts(max_attempts);
    let process = Process {
        claim: Default::default(),
        service: "shop".into(),
        instance: instance.into(),
        started_at: brama_core::ClusterTime::from_micros(driver.now().as_micros() - age_s * 1_000_000),
    };
    let is_needed = driver
        .machine
        .needs_declaration(&name("pay"), &policy, &process, driver.now());
    if is_needed && let Command::Register(register) = register("pay", policy) {
        let register = *register;
        driver.ok(Command::Declare(Box::new(Declare { register, process })));
    }
    driver.advance(1);
}

fn rollout(driver: &Driver) -> Rollout {
    driver.machine.rollouts().remove(0)
}

/// For each release: its `max_attempts`, its listed processes, and whether it can have more.
fn releases(driver: &Driver) -> Vec<(u32, usize, bool)> {
    let releases = rollout(driver).releases.into_iter();
    releases
        .map(|release| {
            (
                release.policy.max_attempts.unwrap(),
                release.instances.len(),
                release.has_unlisted,
            )
        })
        .collect()
}

fn choose(driver: &mut Driver, rollout: &Rollout, release: u64, ended: &[u64]) {
    let choice = ReleaseChoice {
        newest_start: rollout.newest.started_at,
        release,
        ended: ended.to_vec(),
    };
    let decisions = vec![Decision {
        circuit: rollout.circuit,
        generation: rollout.generation,
        action: Action::FollowRelease(choice),
    }];
    driver.ok(Command::Decide {
        term: TERM,
        decisions,
    });
}

fn max_attempts(driver: &Driver) -> u32 {
    driver.status("pay").policy.max_attempts
}

#[test]
fn a_release_returns_with_an_audited_event_unless_a_newer_process_has_declared() {
    let mut driver = Driver::newest();
    start(&mut driver, "web", 60, 50);
    start(&mut driver, "cron-1", 0, 3);
    let outdated = rollout(&driver);
    start(&mut driver, "cron-2", 0, 3);
    choose(&mut driver, &outdated, 0, &[]);
    assert_eq!(
        (max_attempts(&driver), releases(&driver)),
        (3, vec![(50, 1, false), (3, 2, false)])
    );

    let (current, revision) = (rollout(&driver), driver.machine.revision());
    choose(&mut driver, &current, 0, &[]);
    assert_eq!(
        (max_attempts(&driver), releases(&driver)),
        (50, vec![(3, 2, false), (50, 1, false)])
    );
    assert_eq!(driver.machine.audited_after(revision, 9).len(), 1);
    let current = rollout(&driver);
    choose(&mut driver, &current, 0, &[0, 1]);
    assert_eq!((max_attempts(&driver), driver.machine.rollouts()), (50, vec![]));
}

/// A job has declared 3, and the leader has returned to the 50 of the processes that run.
fn after_a_job(level: FeatureLevel) -> Driver {
    let mut driver = Driver::new();
    driver.ok(Command::RaiseFeatureLevel { level });
    start(&mut driver, "web", 600, 50);
    start(&mut driver, "cron", 0, 3);
    let current = rollout(&driver);
    choose(&mut driver, &current, 0, &[]);
    driver
}

#[test]
fn a_release_that_has_lost_applies_only_for_a_process_that_has_settled() {
    for (level, instance, age_s, declared, expected) in [
        (FeatureLevel::TENTH, "cron-2", 0, 3, 50),
        (FeatureLevel::TENTH, "cron-2", 59, 3, 50),
        (FeatureLevel::TENTH, "cron-2", 60, 3, 3),
        (FeatureLevel::TENTH, "", 0, 3, 3),
        (FeatureLevel::TENTH, "next-release", 0, 7, 7),
        (FeatureLevel::NINTH, "cron-2", 0, 3, 3),
    ] {
        let mut driver = after_a_job(level);
        start(&mut driver, instance, age_s, declared);
        assert_eq!(max_attempts(&driver), expected, "{level} {instance} {age_s}");
    }
}

#[test]
fn a_frequent_job_stays_lost_until_the_leader_chooses_its_release() {
    let mut driver = after_a_job(FeatureLevel::NEWEST);
    (0..1100).for_each(|run| start(&mut driver, &format!("cron-{run}"), 0, 3));
    assert_eq!(releases(&driver), [(3, 1024, false), (50, 1, false)]);

    let current = rollout(&driver);
    choose(&mut driver, &current, 1, &[]);
    assert_eq!(max_attempts(&driver), 3);
    assert!(rollout(&driver).releases.iter().all(|release| !release.has_lost));
}

#[test]
fn a_single_release_lists_a_sample_and_a_rollout_every_process() {
    let mut driver = Driver::newest();
    (0..100).for_each(|replica| start(&mut driver, &format!("old-{replica}"), 60, 50));
    (0..100).for_each(|replica| start(&mut driver, &format!("new-{replica}"), 0, 3));
    start(&mut driver, "older", 90, 7);
    start(&mut driver, "", 90, 8);
    let found = releases(&driver);
    assert!(found[0].1 <= 17 && found[0].2, "{found:?}");
    assert_eq!(found[1..], [(7, 1, false), (8, 0, true), (3, 100, false)]);
    (10..30).for_each(|attempts| start(&mut driver, &format!("job-{attempts}"), 0, attempts));
    assert_eq!(
        (max_attempts(&driver), releases(&driver).len()),
        (29, MAX_RELEASES)
    );
}

#[test]
fn a_policy_of_level_8_can_have_any_processes() {
    let mut driver = Driver::new();
    for (level, instance, attempts) in [
        (FeatureLevel::EIGHTH, "web", 50),
        (FeatureLevel::NINTH, "cron", 3),
    ] {
        driver.ok(Command::RaiseFeatureLevel { level });
        start(&mut driver, instance, 0, attempts);
    }
    assert_eq!(releases(&driver), [(50, 0, true), (3, 1, false)]);
}
