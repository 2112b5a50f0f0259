//! The decisions of a controller in scripts.

use brama_core::Command;
use brama_core::decision::{Action, Decision, ProbeOrder};
use brama_core::event::RuleKind;

use crate::golden::arguments::{Arguments, Result};
use crate::golden::run::Script;
use crate::support::{TERM, five_failures, name};

/// `decide a open period=1s`. The term and the generation are the current ones by default.
pub(crate) fn run(script: &mut Script, arguments: &mut Arguments<'_>) -> Result<String> {
    let circuit = name(arguments.required("the circuit")?);
    let status = script.machine.status(&circuit).ok_or("not found")?;
    let decisions = vec![Decision {
        circuit: script.machine.circuit_id(&circuit).ok_or("not found")?,
        generation: arguments.number("generation")?.unwrap_or(status.generation),
        action: action(arguments)?,
    }];
    let term = arguments.number("term")?.unwrap_or(TERM);
    let events = script.apply(Command::Decide { term, decisions })?;
    Ok(if events.is_empty() {
        "no event".to_owned()
    } else {
        events
    })
}

fn action(arguments: &mut Arguments<'_>) -> Result<Action> {
    let client = arguments.number("client")?.ok_or("client is missing");
    Ok(match arguments.required("the action")? {
        "suspend" => Action::Suspend {
            client: client?,
            pause_ms: arguments.duration("pause")?.ok_or("pause is missing")?,
            rule: five_failures(),
            reason: arguments.reason(),
        },
        "resume" => Action::Resume { client: client? },
        "dismiss" => Action::Dismiss {
            rule: RuleKind::MaxAttempts,
        },
        "open" => Action::Open {
            rule: None,
            period_ms: arguments.duration("period")?,
        },
        "order" => Action::OrderProbes(ProbeOrder {
            delays_ms: client.into_iter().zip(arguments.duration("delay")?).collect(),
            default_delay_ms: arguments.duration("default_delay")?.unwrap_or(0),
            spare_probes: arguments.number("spare_probes")?.unwrap_or(0),
            next_period_ms: arguments.duration("next_period")?,
        }),
        other => return Err(format!("unknown action {other}").into()),
    })
}
