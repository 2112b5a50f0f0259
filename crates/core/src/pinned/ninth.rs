//! Values that set each field which feature level 9 has added.

use super::*;
use crate::decision::{Action, Decision, ProbeOrder};
use crate::report::Outcome::{Failure, Success};

pub(super) fn circuits() -> Vec<Circuit> {
    let state = State::HalfOpen {
        opened_at: TIME,
        reason: None,
        successes: 0,
        probes: Box::new(Probes {
            overdue: vec![(PermitId(10), TIME), (PermitId(9), TIME)],
            ..Probes::default()
        }),
    };
    vec![Circuit {
        state,
        ..circuit::sample(0)
    }]
}

/// At its end, one circuit is open by a decision, and one waits for a decision. The entries of
/// [`eighth`] leave a grace period.
pub(super) fn batch(level: FeatureLevel) -> Batch {
    let register = |circuit| {
        Command::Register(Box::new(Register {
            name: name(None, circuit),
            policy: Policy::new().failure_count_threshold(2).window_per_client(true),
            metadata: Metadata::new(),
            if_exists: IfExists::Refuse,
            knows_added_options: true,
            caller: caller(),
            is_restricted: false,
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
        Command::Report(ReportBatch {
            session: Some(SessionStamp { id, sequence: 1 }),
            items: vec![item("open"), item("wait"), item("wait")],
            is_deciding: true,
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
    let decisions = vec![
        decision(
            1,
            Action::Suspend {
                client: 302,
                pause_ms: 500,
                rule: rule.clone(),
                reason: Some("why".into()),
            },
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
        clear: Vec::new(),
        global: GlobalOptions::default(),
        clear_added: vec![AddedOption::WindowPerClient],
        caller: caller(),
        if_revision: None,
        clear_configured_inactive_threshold: false,
        release: false,
    };
    Batch {
        time: TIME,
        random: 300,
        commands: vec![
            Command::RaiseFeatureLevel { level },
            register("open"),
            register("wait"),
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
    ] {
        assert!(state.contains(part), "{part} is missing: {state}");
    }
}
