//! How long the steps of bulk commands take, also with selectors that are expensive to compare.

use anyhow::Context;
use brama_core::command::Due;
use brama_core::command::bulk::{Bulk, BulkAction};
use brama_core::policy::Policy;
use brama_core::selector::{Pattern, Selector};
use brama_core::status::mode::Mode;
use brama_core::{CircuitName, Command, Metadata};

use crate::timed::{Quantiles, TERM, TimedMachine, register};

pub(super) fn measure(names: &[CircuitName]) -> anyhow::Result<()> {
    let mut timed = TimedMachine::newest()?;
    let metadata = Metadata::from([("team", "payments".to_owned()), ("text", "a".repeat(1000) + "b")]);
    for name in names {
        timed.apply(vec![register(name, Policy::default(), metadata.clone())])?;
    }
    for (id, (what, selector, action)) in (1..).zip(commands()) {
        let bulk = Bulk {
            id,
            selector,
            action,
            reason: Some("maintenance".into()),
            caller: Default::default(),
            manual_only: false,
        };
        let mut steps = vec![timed.apply(vec![Command::Bulk(Box::new(bulk))])?];
        let status = loop {
            let status = timed.machine.bulk_status(id).context("the command is unknown")?;
            if status.is_done {
                break status;
            }
            let due = vec![Due::Bulk];
            steps.push(timed.apply(vec![Command::Fire { term: TERM, due }])?);
        };
        println!(
            "{what}: {} of {} changed in {} steps, {}",
            status.changed,
            status.matched,
            steps.len(),
            Quantiles::of(steps)
        );
    }
    Ok(())
}

/// Each command finds the circuits as the one before has left them.
fn commands() -> [(&'static str, Selector, BulkAction); 9] {
    let mode = |mode: Mode| BulkAction::SetMode {
        mode,
        duration_ms: None,
    };
    let configure = || BulkAction::Configure {
        set: Box::new(Policy::new().max_attempts(3)),
        clear: Vec::new(),
    };
    let all = Selector::default;
    let by_metadata = |key: &str, pattern: &str, conditions: usize| Selector {
        metadata: vec![(key.into(), Pattern::new(pattern)); conditions],
        ..all()
    };
    let by_name = Selector {
        identifier: Some(Pattern::new("*0*")),
        ..all()
    };
    // The pattern is found only at the end of the text.
    let slow = by_metadata("text", &format!("*{}b*", "a".repeat(250)), 8);
    [
        ("mode", all(), mode(Mode::ForcedOpen)),
        ("normal", by_name, mode(Mode::Normal)),
        ("open", all(), BulkAction::Open { expiry: None }),
        ("close", all(), BulkAction::Close),
        ("reset, no change", all(), BulkAction::Reset),
        ("configure", by_metadata("team", "pay*", 1), configure()),
        ("configure, no change", all(), configure()),
        ("no match", by_metadata("team", "ship*", 1), BulkAction::Close),
        ("no change, slow", slow, BulkAction::Close),
    ]
}
