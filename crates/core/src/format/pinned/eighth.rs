//! Log entries that set each field which feature level 8 has added: in commands and states.

use super::*;
use crate::report::{CallResults, Outcome};

/// Each entry has one command. The circuits are named after what they hold at the end.
pub(super) fn batches(level: FeatureLevel) -> Vec<Batch> {
    let register = |circuit, policy: Policy| {
        Command::Register(Box::new(Register {
            name: name(None, circuit),
            policy: policy.expiry(Expiry::Ms(1000)),
            metadata: Metadata::new(),
            if_exists: IfExists::Refuse,
            knows_added_options: true,
            caller: caller(),
            is_restricted: false,
            registrant: Default::default(),
        }))
    };
    let item = |circuit, outcome, calls| ReportItem {
        name: name(None, circuit),
        generation: None,
        permit: None,
        summary: Summary::of_all(std::iter::repeat_n(outcome, calls)),
        reason: Some("why".into()),
        metadata: Metadata::new(),
        details: None,
    };
    let successes = |circuit, calls| item(circuit, Outcome::Success, calls);
    let failures = |circuit, calls| item(circuit, Outcome::Failure, calls);
    let with = |details: ReportDetails, item| ReportItem {
        details: details.boxed(),
        ..item
    };
    let probe = |item| ReportItem {
        permit: Some(PermitId(9)),
        ..item
    };
    let mut sequences = [0; 3];
    let mut report = |client: usize, items| {
        sequences[client] += 1;
        Command::Report(ReportBatch {
            session: Some(SessionStamp {
                id: 300 + client as u128,
                sequence: sequences[client],
            }),
            items,
            is_deciding: true,
            client: None,
        })
    };
    let acquire = |circuit, session| Command::Acquire {
        name: name(None, circuit),
        permit: PermitId(9),
        session: Some(session),
    };
    let half_open = |id| Due::Expiry {
        circuit: CircuitId(id),
        generation: 2,
    };
    let of_class = ReportDetails {
        classes: vec![("timeout".into(), 1)],
        consecutive: Some(Summary::of_failures(1)),
        ..ReportDetails::default()
    };
    let with_results = ReportDetails {
        results: Some(Box::new(CallResults {
            summary: Summary::of_failures(3),
            ..CallResults::default()
        })),
        ..ReportDetails::default()
    };
    let weighted = ReportDetails {
        consecutive: Some(Summary::of_all([Outcome::Success; 4])),
        calls_per_pick: 25_000,
        ..ReportDetails::default()
    };
    let mut rejected = successes("doubts", 0);
    rejected.summary.rejected = 2;
    let classes = Policy::new().class("timeout", ClassRule::MaxAttempts(3));
    let classes = classes.stored(FeatureLevel::EIGHTH, []).into_owned();
    let rate = Policy::new().min_reporters(2).failure_rate_threshold(0.5);
    let commands = [
        (0, Command::RaiseFeatureLevel { level }),
        (0, register("doubts", Policy::new())),
        (0, register("grace", Policy::new())),
        (0, register("wait", classes)),
        (0, register("shares", rate)),
        (0, register("lifted", Policy::new())),
        (0, report(0, vec![failures("doubts", 5), failures("grace", 5)])),
        (0, report(0, vec![failures("lifted", 4)])),
        (0, report(1, vec![successes("lifted", 1)])),
        (0, report(0, vec![failures("lifted", 1)])),
        (
            1000,
            Command::Fire {
                term: 7,
                due: vec![half_open(0), half_open(1)],
            },
        ),
        (1000, acquire("doubts", 300)),
        (1000, acquire("grace", 301)),
        (
            1300,
            report(
                1,
                vec![rejected, probe(successes("grace", 1)), successes("wait", 4)],
            ),
        ),
        (1300, report(2, vec![successes("grace", 1), successes("wait", 4)])),
        (1300, report(2, vec![successes("wait", 4)])),
        (1300, report(0, vec![successes("lifted", 1)])),
        (
            1400,
            report(0, vec![probe(failures("doubts", 1)), failures("wait", 5)]),
        ),
        (1400, report(1, vec![with(of_class, failures("wait", 1))])),
        (1400, report(2, vec![with(with_results, failures("shares", 2))])),
        (1400, register("adaptive", Policy::new().adaptive(true))),
        (1400, report(0, vec![successes("adaptive", 100)])),
        (1500, report(1, vec![with(weighted, successes("adaptive", 100))])),
        (1600, report(0, vec![failures("adaptive", 4)])),
        (1600, report(1, vec![failures("adaptive", 4)])),
        (1600, report(2, vec![failures("adaptive", 4)])),
    ];
    let batch = |(ms, command)| Batch {
        time: TIME.plus_ms(ms),
        commands: vec![command],
        random: 300,
    };
    commands.map(batch).into()
}

#[test]
fn the_pinned_state_has_every_part() {
    let mut machine = Machine::new();
    for batch in batches(FeatureLevel::EIGHTH) {
        machine.apply(7, &batch);
    }
    let parts = [
        ("doubts", "before_opening: {300}"),
        ("doubts", "failed_probes: [300]"),
        ("doubts", "excused: [(300, Some("),
        ("grace", "is_long: true, has_success: true"),
        ("wait", "wait: Some("),
        ("wait", "recent_clients: [301]"),
        ("wait", "Caller { client: 302"),
        ("wait", "stopped: {300: Stop {"),
        ("lifted", "lifted: {300: Stop {"),
        ("wait", "runs: [(Some("),
        ("adaptive", "phase: Stopped { before: None, last: Some(Period {"),
        ("shares", "calls: Shares([Share {"),
        ("shares", "results: Shares([Share {"),
    ];
    let circuits = machine.freeze().circuits;
    for (circuit, part) in parts {
        let mut found = circuits.iter().map(|(_, found)| found);
        let state = &found
            .find(|found| found.name == name(None, circuit))
            .unwrap()
            .rule_state;
        assert!(
            format!("{state:?}").contains(part),
            "{circuit} lacks {part}: {state:?}"
        );
    }
}
