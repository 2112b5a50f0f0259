//! The figures that people see: periods, the start of failures, and suspensions.

use brama_core::command::{ReportBatch, ReportItem};
use brama_core::policy::Policy;
use brama_core::report::Outcome::{Failure, Success};
use brama_core::types::stalls::Stalls;
use brama_core::{ClusterTime, Command, Summary};
use brama_history::{TENTH_MS, Timeline, minute_of, start_of};
use brama_proto::{convert, v1};
use proptest::prelude::*;

use crate::cluster::{Cluster, START, name};

fn second(number: u64) -> ClusterTime {
    START.plus_ms(1000 * number)
}

/// A circuit that opens only after so many failures in a row.
fn cluster(max_attempts: u32) -> Cluster {
    let mut cluster = Cluster::new(100_000);
    let policy = Policy {
        max_attempts: Some(max_attempts),
        ..Policy::default()
    };
    cluster.register("a", &policy);
    cluster
}

/// Reports 100 calls each second, of which `percent` fail.
fn call(cluster: &mut Cluster, seconds: u64, percent: usize) {
    for _ in 0..seconds {
        cluster.report(
            "a",
            &[vec![Failure; percent], vec![Success; 100 - percent]].concat(),
        );
        cluster.pass(1000);
    }
}

/// In seconds since the start.
fn failing_since(cluster: &Cluster) -> Option<u64> {
    let timeline = cluster.timeline_in_memory("a");
    let since = timeline.failing_since((START, cluster.now), &Stalls::default())?;
    Some(START.ms_until(since.time) / 1000)
}

#[test]
fn failures_keep_their_start_whatever_came_before() {
    let mut cluster = cluster(1000);
    call(&mut cluster, 100, 0);
    assert_eq!(failing_since(&cluster), None);
    call(&mut cluster, 10, 50);
    call(&mut cluster, 40, 0);
    call(&mut cluster, 1, 1);
    assert_eq!(failing_since(&cluster), Some(150), "it was healthy in between");
    call(&mut cluster, 115, 1);
    for step in 0..20 {
        call(&mut cluster, 15, 20 + step % 7);
        assert_eq!(failing_since(&cluster), Some(266), "step {step}");
    }
    call(&mut cluster, 35, 0);
    assert_eq!(failing_since(&cluster), None);
}

#[test]
fn failures_soon_after_an_incident_do_not_include_it() {
    let mut cluster = cluster(50);
    call(&mut cluster, 20, 30);
    call(&mut cluster, 60, 100);
    call(&mut cluster, 6, 0);
    assert_eq!(failing_since(&cluster), None);
    for _ in 0..5 {
        call(&mut cluster, 10, 20);
        assert_eq!(failing_since(&cluster), Some(86));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn tenths_have_the_calls_of_their_time_and_add_up_to_the_minutes(
        reports in prop::collection::vec((0..9000_u64, 0..40_usize, 0..3_usize, 0..9_u64), 1..60),
    ) {
        let mut cluster = cluster(1000);
        let mut expected = std::collections::BTreeMap::new();
        for (pause_ms, successes, failures, rejected) in reports {
            cluster.pass(pause_ms);
            let outcomes = [vec![Failure; failures], vec![Success; successes + 1]].concat();
            let summary = Summary { rejected, ..Summary::of_all(outcomes) };
            cluster.apply(Command::Report(ReportBatch {
                items: vec![ReportItem::new(name("a"), summary)],
                ..ReportBatch::default()
            }));
            let sum: &mut [u64; 2] = expected.entry(START.ms_until(cluster.now) / TENTH_MS).or_default();
            *sum = [sum[0] + summary.successes, sum[1] + summary.failures];
        }
        let timeline = cluster.timeline_in_memory("a");
        let ms = |period: &v1::HistoryPeriod| START.ms_until(convert::cluster_time(&period.from.unwrap()));
        let tenths = timeline.tenths();
        let with_calls = tenths.iter().filter(|tenth| tenth.successes + tenth.failures > 0);
        let found = with_calls.map(|tenth| (ms(tenth) / TENTH_MS, [tenth.successes, tenth.failures]));
        prop_assert_eq!(found.collect::<Vec<_>>(), Vec::from_iter(expected));
        for minute in timeline.periods(1) {
            let parts = tenths.iter().filter(|tenth| ms(tenth) / 60_000 == ms(&minute) / 60_000);
            prop_assert_eq!(parts.map(|tenth| tenth.rejected).sum::<u64>(), minute.rejected);
        }
    }
}

/// The event that begins a pause of a client.
fn pause(client: u8, at: u64, pause_ms: u64) -> v1::Event {
    v1::Event {
        name: Some((&name("a")).into()),
        r#type: v1::EventType::ReporterSuspect.into(),
        new_state: v1::State::Closed.into(),
        time: Some(convert::timestamp(second(at))),
        expires_at: Some(convert::timestamp(second(at).plus_ms(pause_ms))),
        suspects: vec![vec![client]],
        ..Default::default()
    }
}

/// The client, the first and the last second of each suspension.
fn suspensions(timeline: &Timeline) -> Vec<(u8, u64, u64)> {
    let seconds = |time| START.ms_until(time) / 1000;
    let all = timeline.suspensions(second(3600)).into_iter();
    all.map(|each| (each.client.session[0], seconds(each.from), seconds(each.to)))
        .collect()
}

#[test]
fn renewals_every_23_seconds_are_one_suspension_up_to_the_last_failed_probe() {
    let mut cluster = cluster(1000);
    call(&mut cluster, 1575, 3);
    call(&mut cluster, 60, 0);
    let renewals = (1..=68).map(|step| pause(1, 23 * step, 1000));
    let timeline = Timeline {
        events: [pause(1, 0, 500)].into_iter().chain(renewals).collect(),
        ..cluster.timeline_in_memory("a")
    };
    // Few failures are recorded only with their tenth of a minute.
    assert_eq!(suspensions(&timeline), [(1, 0, 1577)]);
}

#[test]
fn a_minute_without_room_for_more_pauses_ends_no_suspension() {
    let mut cluster = cluster(1000);
    // The next whole minute.
    let first = START.ms_until(start_of(minute_of(START) + 1)) / 1000;
    call(&mut cluster, first + 48, 3);
    call(&mut cluster, 60, 0);
    let mut events = vec![pause(1, first, 500), pause(2, first, 500)];
    events.extend((1..20).map(|step| pause(1, first + step, 1000)));
    let mut timeline = Timeline {
        events,
        ..cluster.timeline_in_memory("a")
    };
    let ends = |timeline: &Timeline| {
        let all = suspensions(timeline).into_iter();
        all.map(|(client, _, to)| (client, to - first))
            .collect::<Vec<_>>()
    };
    assert_eq!(ends(&timeline), [(1, 20), (2, 0)]);
    for (_, minute) in &mut timeline.minutes {
        minute.events_left_out = 1;
    }
    assert_eq!(ends(&timeline), [(1, 47), (2, 0)]);
    timeline.events.push(pause(1, first + 80, 1000));
    assert_eq!(ends(&timeline), [(1, 81), (2, 0)]);
}

#[test]
fn a_return_before_the_first_renewal_is_at_the_last_failed_probe() {
    let mut cluster = cluster(1000);
    call(&mut cluster, 72, 3);
    call(&mut cluster, 60, 0);
    let timeline = Timeline {
        events: (0..60).map(|at| pause(1, at, 1000)).collect(),
        ..cluster.timeline_in_memory("a")
    };
    assert_eq!(suspensions(&timeline), [(1, 0, 71)]);
}

#[test]
fn a_return_another_client_and_an_opening_keep_suspensions_apart() {
    let opened = v1::Event {
        r#type: v1::EventType::CircuitOpened.into(),
        new_state: v1::State::Open.into(),
        ..pause(0, 110, 0)
    };
    let events = vec![
        pause(1, 0, 500),
        pause(1, 1, 2000),
        pause(2, 2, 500),
        pause(1, 20, 500),
        pause(1, 100, 60_000),
        opened,
    ];
    let timeline = Timeline {
        events,
        ..Timeline::default()
    };
    assert_eq!(
        suspensions(&timeline),
        [(1, 0, 3), (2, 2, 2), (1, 20, 20), (1, 100, 110)]
    );
}
