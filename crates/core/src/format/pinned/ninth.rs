//! Values that set each field which feature level 9 has added.

use super::*;
use crate::command::ClientName;
use crate::controller::decision::{Action, Decision, LimitWait, ProbeOrder, Shed};
use crate::layers::deployment::ReleaseChoice;
use crate::report::Outcome::{Failure, Success};
use crate::report::meaning::{Finding, Group, Meaning};
use crate::report::{FailureTimes, Load};
use crate::status::shedding::{RunningLimit, Shedding, SheddingCause};

pub(super) fn circuits() -> Vec<Circuit> {
    let state = State::HalfOpen {
        opened_at: TIME,
        reason: None,
        successes: 0,
        probes: Box::new(Probes {
            overdue: vec![(PermitId(10), TIME), (PermitId(9), TIME)],
            returned: [PermitId(12), PermitId(11)].into(),
            ..Probes::default()
        }),
    };
    vec![Circuit {
        state,
        ..circuit::sample(0)
    }]
}

/// At its end, one circuit is open by a decision, one waits for a decision, and one has a limit.
/// The entries of [`eighth`] leave a grace period.
pub(super) fn batch(level: FeatureLevel) -> Batch {
    let register = |circuit| {
        Command::Register(Box::new(Register {
            name: name(None, circuit),
            policy: Policy::new()
                .failure_count_threshold(2)
                .window_per_client(true)
                .adaptive(circuit == "shed"),
            metadata: Metadata::new(),
            if_exists: IfExists::Refuse,
            knows_added_options: true,
            caller: caller(),
            is_restricted: false,
            registrant: Default::default(),
        }))
    };
    let report = |id, outcome| {
        let item = |circuit| ReportItem {
            name: name(None, circuit),
            generation: None,
            permit: None,
            summary: Summary::of_all([outcome; 2]),
            reason: None,
            metadata: Metadata::new(),
            details: None,
        };
        let load = Load {
            running: 3,
            success_us: 20_000,
            timeout_ms: 1000,
        };
        let with_load = ReportItem {
            summary: Summary::of(Success),
            details: ReportDetails {
                load: Some(load),
                client_errors: Default::default(),
                unanswered: None,
                streams: Default::default(),
                times: match level.has_failure_times() {
                    true => FailureTimes {
                        timed_out_after_ms: 700,
                        throttled_for_ms: Some(45_000),
                    },
                    false => FailureTimes::default(),
                },
                findings: Vec::from_iter(level.has_meanings().then(|| Group {
                    class: Some("400".into()),
                    failures: 2,
                    shared: Finding {
                        meaning: Meaning::Throttled,
                        code: Some("SlowDown".into()),
                    },
                })),
                ..ReportDetails::default()
            }
            .boxed(),
            ..item("shed")
        };
        Command::Report(ReportBatch {
            session: Some(SessionStamp { id, sequence: 1 }),
            items: vec![item("open"), item("wait"), item("wait"), with_load],
            is_deciding: true,
            client: Some(Arc::new(ClientName {
                instance: None,
                service: "shop".into(),
                host: "web-1".into(),
            })),
        })
    };
    let rule = DecidingRule {
        kind: RuleKind::MaxAttempts,
        class: None,
        figure: 6.0,
        threshold: 5.0,
        calls: 0,
    };
    let decision = |generation, action| Decision {
        circuit: CircuitId(0),
        generation,
        action,
    };
    let order = ProbeOrder {
        delays_ms: [(302, 400)].into(),
        default_delay_ms: 200,
        spare_probes: 2,
        next_period_ms: Some(1250),
    };
    let shed = Shed {
        shedding: Shedding {
            share_ppm: 450_000,
            cause: match level.follows_throttling() {
                true => SheddingCause::Throttling,
                false => SheddingCause::Overload,
            },
            since: TIME,
            capacity: Some(300),
        },
        limit: Some(RunningLimit {
            running: 2.5,
            rate: 40.0,
            share: 0.5,
            max_call_ms: 2000,
            total: 12.0,
        }),
        rate: 310.0,
        is_stopped: true,
        client_rate: if level.has_shed_details() { 31.0 } else { 0.0 },
        needs_success: level.has_incidents_while_closed(),
        division: None,
        retry_at: level.follows_throttling().then_some(TIME),
        wait: level.has_shed_details().then_some(LimitWait {
            sign: 2,
            seconds: 240,
            successes: 9000,
            share_ppm: 500_000,
        }),
    };
    let of_adaptive = |action| Decision {
        circuit: CircuitId(2),
        ..decision(1, action)
    };
    let decisions = vec![
        of_adaptive(Action::EndShedding),
        of_adaptive(Action::Shed {
            shed,
            lease_ms: 20_000,
        }),
        decision(
            1,
            Action::Suspend {
                client: 302,
                pause_ms: 500,
                with_service: false,
                rule: rule.clone(),
                reason: Some("why".into()),
            },
        ),
        decision(
            1,
            Action::FollowRelease(ReleaseChoice {
                newest_start: TIME,
                release: 1,
                ended: vec![300],
            }),
        ),
        decision(1, Action::Resume { client: 301 }),
        decision(
            1,
            Action::Dismiss {
                rule: RuleKind::FailureCount,
            },
        ),
        decision(
            1,
            Action::Open {
                rule: Some(rule),
                period_ms: Some(1000),
            },
        ),
        decision(2, Action::OrderProbes(order)),
    ];
    let clear = Configure {
        name: Some(name(None, "open")),
        set: Policy::new(),
        global: GlobalOptions::default(),
        clear: vec![PolicyOption::WindowPerClient],
        caller: caller(),
        if_revision: None,
        release: false,
        manual_only: true,
        reason: None,
    };
    Batch {
        time: TIME,
        random: 300,
        commands: vec![
            Command::RaiseFeatureLevel { level },
            register("open"),
            register("wait"),
            register("shed"),
            report(300, Success),
            report(301, Success),
            report(302, Failure),
            Command::Decide { term: 7, decisions },
            Command::Configure(Box::new(clear)),
        ],
    }
}

pub(super) fn machine(level: FeatureLevel) -> Machine {
    let mut machine = Machine::new();
    let answers = machine.apply(7, &batch(level));
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
    machine
}

#[test]
fn the_pinned_state_has_every_part() {
    let mut of_eighth = Machine::new();
    for batch in eighth::batches(FeatureLevel::NINTH) {
        of_eighth.apply(7, &batch);
    }
    let mut state = String::new();
    for machine in [machine(FeatureLevel::NINTH), of_eighth] {
        for (_, circuit) in machine.freeze().circuits.iter() {
            writeln!(state, "{:?}", circuit.controlled()).unwrap();
        }
    }
    for part in [
        "has_repeated: true",
        "302: Suspended {",
        "window_rule: Some(",
        "grace: Some(",
        " period_ms: Some(1000)",
        "probe_order: Some(",
        "adaptive_at: Some(",
        "limit: Some(",
    ] {
        assert!(state.contains(part), "{part} is missing: {state}");
    }
}

/// The format of level 8 has no place for them.
#[test]
fn a_report_at_level_8_loses_its_load_and_its_client_and_is_not_refused() {
    let mut commands = batch(FeatureLevel::NINTH).commands.into_iter();
    let Some(Command::Report(mut report)) = commands.find(|command| matches!(command, Command::Report(_)))
    else {
        panic!("the batch has a report");
    };
    let with_load = Command::Report(report.clone());
    assert_eq!(with_load.check_level(FeatureLevel::EIGHTH), Ok(()));
    let details = report.items.last_mut().unwrap().details.as_mut();
    assert!(details.unwrap().load.take().is_some() && report.client.take().is_some());
    assert_eq!(
        encode_command(FeatureLevel::EIGHTH, &with_load),
        encode_command(FeatureLevel::EIGHTH, &Command::Report(report))
    );
}
