//! The decisions of a controller in scripts.

use brama_core::controller::decision::{Action, Decision, ProbeOrder, Shed};
use brama_core::event::RuleKind;
use brama_core::event::incident::{Ending, SuspendedFleet, Trigger};
use brama_core::status::division::{Division, Portion, YieldCause, Yielding};
use brama_core::status::shedding::{ALL_CALLS, RunningLimit, Shedding, SheddingCause};
use brama_core::{ClusterTime, Command};

use crate::golden::arguments::{Arguments, Result};
use crate::golden::run::Script;
use crate::golden::show;
use crate::support::{TERM, five_failures, name};

/// `decide a open period=1s`. The term and the generation are the current ones by default.
pub(crate) fn run(script: &mut Script, arguments: &mut Arguments<'_>) -> Result<String> {
    let circuit = name(arguments.required("the circuit")?);
    let status = script.machine.status(&circuit).ok_or("not found")?;
    let decisions = vec![Decision {
        circuit: script.machine.circuit_id(&circuit).ok_or("not found")?,
        generation: arguments.number("generation")?.unwrap_or(status.generation),
        action: action(arguments, script.now())?,
    }];
    let term = arguments.number("term")?.unwrap_or(TERM);
    let events = script.apply(Command::Decide { term, decisions })?;
    Ok(if events.is_empty() {
        "no event".to_owned()
    } else {
        events
    })
}

fn action(arguments: &mut Arguments<'_>, now: ClusterTime) -> Result<Action> {
    let client = arguments.number("client")?.ok_or("client is missing");
    Ok(match arguments.required("the action")? {
        "suspend" => Action::Suspend {
            with_service: false,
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
        "shed" => Action::Shed {
            shed: shed(arguments, now)?,
            lease_ms: arguments.duration("lease")?.unwrap_or(20_000),
        },
        "end_shedding" => Action::EndShedding,
        "begin_incident" => Action::BeginSuspensionIncident(SuspendedFleet {
            suspended: 2,
            calling: 3,
        }),
        "end_incident" => Action::EndSuspensionIncident,
        "wrong_requests" => Action::BeginIncident {
            trigger: Trigger::WrongRequests { count: 600 },
            service: None,
            status: None,
        },
        "silence" => Action::EndIncident(Some(Ending::Silence)),
        "end_throttling" => Action::EndThrottling,
        "confirm_recovery" => Action::ConfirmRecovery,
        other => return Err(format!("unknown action {other}").into()),
    })
}

/// `share=0.5`. `capacity=30` makes it an overload, `running=2` adds a limit, and `stop=true` makes
/// it a stop. `throttled=true retry_in=40s` is that of a rate limit.
fn shed(arguments: &mut Arguments<'_>, now: ClusterTime) -> Result<Shed> {
    let share: f64 = arguments.number("share")?.ok_or("share is missing")?;
    let (running, capacity) = (arguments.number("running")?, arguments.number("capacity")?);
    let limit = RunningLimit {
        running: running.unwrap_or_default(),
        rate: arguments.number("rate")?.unwrap_or(0.0),
        share: arguments.number("checked")?.unwrap_or(1.0),
        max_call_ms: arguments.duration("max_call")?.unwrap_or(2000),
        total: 10.0,
    };
    Ok(Shed {
        client_rate: arguments.number("client_rate")?.unwrap_or(0.0),
        wait: None,
        needs_success: arguments.number("needs_success")?.unwrap_or(false),
        division: division(arguments, limit)?.map(Into::into),
        retry_at: arguments.duration("retry_in")?.map(|ms| now.plus_ms(ms)),
        shedding: Shedding {
            share_ppm: (share * f64::from(ALL_CALLS)) as u32,
            cause: match arguments.number("throttled")? {
                Some(true) => SheddingCause::Throttling,
                _ => capacity.map_or(SheddingCause::Outage, |_| SheddingCause::Overload),
            },
            since: ClusterTime::ZERO,
            capacity,
        },
        limit: running.map(|_| limit),
        rate: 30.0,
        is_stopped: arguments.number("stop")?.unwrap_or(false),
    })
}

/// `background="a, b"` and `crowding=c` name the services that yield. `spared=2` is a client of the
/// latter. They may run `yielding=0.25` calls, and a hundredth of their calls passes.
fn division(arguments: &mut Arguments<'_>, limit: RunningLimit) -> Result<Option<Division>> {
    let (running, spared) = (
        arguments.number("yielding")?.unwrap_or(0.25),
        arguments.number("spared")?,
    );
    let portion = |running, share_ppm, client_rate| Portion {
        limit: RunningLimit { running, ..limit },
        share_ppm,
        client_rate,
    };
    let sides = YieldCause::ALL.into_iter().filter_map(|cause| {
        Some(Yielding {
            cause,
            services: arguments
                .text(cause.name())?
                .split_terminator(", ")
                .map(Into::into)
                .collect(),
            spared: Vec::from_iter(spared.filter(|_| cause == YieldCause::Crowding)),
            portion: portion(running, ALL_CALLS / 100, 0.5),
        })
    });
    let division = Division {
        yielding: sides.collect(),
        others: portion(4.0, ALL_CALLS / 10 * 9, 5.0),
    };
    Ok((!division.yielding.is_empty()).then_some(division))
}

/// `division a`: the limit and the time to retry of each side.
pub(crate) fn divided(script: &Script, arguments: &mut Arguments<'_>) -> Result<String> {
    let circuit = script
        .machine
        .health(&name(arguments.required("the circuit")?))
        .ok_or("not found")?;
    let Some(division) = circuit.division() else {
        return Ok("no division".to_owned());
    };
    let sides = (division.yielding.iter()).map(|side| {
        format!(
            "{} {:?} spared={:?}",
            side.cause.name(),
            side.services,
            side.spared
        )
    });
    let lines = sides
        .chain(["others".to_owned()])
        .zip(division.portions())
        .enumerate()
        .map(|(position, (side, portion))| {
            let rejection = circuit.rejection_under(Some(position), script.machine.time());
            let cause = rejection
                .as_ref()
                .map_or("none", |rejection| rejection.cause.name());
            let advice = rejection.map(|rejection| (rejection.retry_after_ms, rejection.backlog));
            format!(
                "{side}: running={} advice={advice:?} cause={cause}",
                portion.limit.running
            )
        });
    Ok(Vec::from_iter(lines).join("\n"))
}

/// `admits a`: what the circuit admits, and its incident.
pub(crate) fn admits(script: &Script, arguments: &mut Arguments<'_>) -> Result<String> {
    let circuit = name(arguments.required("the circuit")?);
    let status = script.machine.status(&circuit).ok_or("not found")?;
    let mut text = match status.shedding {
        Some(shedding) => format!("share={} since={}", shedding.share(), show::time(shedding.since)),
        None => "no shedding".to_owned(),
    };
    if let Some(limit) = status.limit {
        let RunningLimit {
            running,
            rate,
            share,
            max_call_ms,
            total: _,
        } = limit;
        text += &format!(" running={running} rate={rate} checked={share} max_call={max_call_ms}ms");
    }
    let id = script.machine.circuit_id(&circuit).ok_or("not found")?;
    if let Some((shed, ends_at)) = script.machine.controlled(id).and_then(|circuit| circuit.shed) {
        text += &format!(" stop={} lease_until={}", shed.is_stopped, show::time(*ends_at));
    }
    Ok(match status.incident {
        Some(incident) => format!(
            "{text}, incident #{} with {} failures",
            incident.id, incident.failures
        ),
        None => text + ", no incident",
    })
}

/// `incident a`: why the circuit has its incident.
pub(crate) fn incident(script: &Script, arguments: &mut Arguments<'_>) -> Result<String> {
    let status = script.machine.status(&name(arguments.required("the circuit")?));
    let Some(incident) = status.ok_or("not found")?.incident else {
        return Ok("no incident".to_owned());
    };
    let cause = match &incident.trigger {
        Trigger::Shedding(shedding) => shedding.cause.name(),
        other => other.name(),
    };
    Ok(format!(
        "incident #{}: {cause} reason={:?}",
        incident.id, incident.reason
    ))
}
