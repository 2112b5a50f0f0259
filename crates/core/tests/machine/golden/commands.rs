//! The commands of scripts.

use brama_core::command::eviction::EvictionCandidates;
use brama_core::command::query::ListQuery;
use brama_core::command::{
    Bootstrap, CircuitId, ClusterId, Configure, Due, IfExists, Register, Registrant, ReportBatch, ReportItem,
    SessionStamp,
};
use brama_core::event::EventSelector;
use brama_core::layers::{Field, Settings};
use brama_core::limits::Limits;
use brama_core::policy::Policy;
use brama_core::report::Outcome;
use brama_core::{CircuitName, Command, Summary};

use crate::golden::arguments::{Arguments, Result, duration, state};
use crate::golden::run::Script;
use crate::golden::{control, decisions, layers, show};
use crate::support::{TERM, outcomes};

/// Runs a command. `!` in the script expects an `Err`.
pub(crate) fn run(script: &mut Script, command: &str, arguments: &mut Arguments<'_>) -> Result<String> {
    match command {
        "at" => {
            script.ms = duration(arguments.required("the time")?)?;
            Ok(String::new())
        }
        "random" => {
            script.random = arguments.required("the number")?.parse()?;
            Ok(String::new())
        }
        "tick" => script.tick(),
        "next" => Ok(script
            .machine
            .next_due()
            .map_or("no timer".to_owned(), show::time)),
        "time" => Ok(show::time(script.machine.time())),
        "remember" => {
            script.remembered = script.machine.due(script.now(), usize::MAX);
            Ok(format!("{} due", script.remembered.len()))
        }
        "fire" => {
            let due = match arguments.next() {
                None => std::mem::take(&mut script.remembered),
                Some(what) => vec![due(what, arguments)?],
            };
            let term = arguments.number("term")?.unwrap_or(TERM);
            let events = script.apply(Command::Fire { term, due })?;
            Ok(if events.is_empty() {
                "nothing".to_owned()
            } else {
                events
            })
        }
        "status" | "policy" | "available" | "condition" | "list" | "events" | "count" => {
            query(script, command, arguments)
        }
        "select" | "preview" | "bulk_status" | "profiles" | "origin" => {
            control::query(script, command, arguments)
        }
        "warnings" => {
            let status = script.machine.status(&name(arguments.required("the circuit")?));
            Ok(format!("{:#?}", status.ok_or("not found")?.policy.warnings()))
        }
        "declare" | "entry" | "apply" | "layers" => layers::run(script, command, arguments),
        "decide" => decisions::run(script, arguments),
        "division" => decisions::divided(script, arguments),
        "admits" => decisions::admits(script, arguments),
        "incident" => decisions::incident(script, arguments),
        "offer" => candidates(script, arguments),
        "first_items" => {
            let circuit = script.machine.health(&name(arguments.required("the circuit")?));
            Ok(format!(
                "streams_break={}",
                circuit.ok_or("not found")?.streams_break()
            ))
        }
        "largest_service" => Ok(format!("{:?}", script.machine.largest_service())),
        "kept" => Ok(kept(script)),
        "resume" => match script.machine.resumption(script.now(), false) {
            Some(command) => script.apply(command),
            None => Ok("no stall".to_owned()),
        },
        "many" => many(script, arguments),
        "suspended" => suspended(script, arguments),
        "success" | "failure" | "ignored" | "report" | "summary" => {
            let mut batch = report(command, arguments)?;
            // `client=7`: the next batch in the session of a deciding client.
            if let Some(id) = arguments.number("client")? {
                let sequence = *script.sequences.entry(id).and_modify(|n| *n += 1).or_insert(1);
                (batch.session, batch.is_deciding) = (Some(SessionStamp { id, sequence }), true);
            }
            script.apply(Command::Report(batch))
        }
        _ => {
            let command = parse(command, arguments)?;
            script.apply(command)
        }
    }
}

fn due(what: &str, arguments: &mut Arguments<'_>) -> Result<Due> {
    let circuit = CircuitId(arguments.number("circuit")?.unwrap_or(0));
    let generation = arguments.number("generation")?.unwrap_or(0);
    match what {
        "expiry" => Ok(Due::Expiry { circuit, generation }),
        "half_open" => Ok(Due::HalfOpen { circuit, generation }),
        "probe" => Ok(Due::Probe {
            circuit,
            generation,
            permit: arguments.permit()?.ok_or("permit is missing")?,
        }),
        "cleanup" => Ok(Due::Cleanup),
        "sessions" => Ok(Due::Sessions),
        "openings" => Ok(Due::Openings),
        "mode_end" => Ok(Due::ModeEnd { circuit }),
        "bulk" => Ok(Due::Bulk),
        other => Err(format!("unknown timer {other}").into()),
    }
}

/// `many 501 register`: registers `c-0` to `c-500` without output.
fn many(script: &mut Script, arguments: &mut Arguments<'_>) -> Result<String> {
    let n: u32 = arguments.required("how many")?.parse()?;
    for i in 0..n {
        script.apply(Command::Register(Box::new(Register::new(CircuitName::new(
            None,
            &format!("c-{i}"),
        )?))))?;
    }
    Ok(format!("{n} registered"))
}

/// `offer a b crowding=crawler reserved=1`: the leader has chosen these circuits now.
fn candidates(script: &mut Script, arguments: &mut Arguments<'_>) -> Result<String> {
    let mut candidates = EvictionCandidates {
        chosen_at: script.now(),
        crowding: arguments.text("crowding").map(Into::into).into_iter().collect(),
        reserved: arguments.number("reserved")?.unwrap_or(0),
        ..EvictionCandidates::default()
    };
    while let Some(circuit) = arguments.next() {
        let id = script.machine.circuit_id(&name(circuit));
        candidates.circuits.push_back(id.ok_or("not found")?);
    }
    script.apply(Command::SetEvictionCandidates(candidates.into()))
}

/// `kept`: the settings of removed circuits.
fn kept(script: &Script) -> String {
    let options = |policy: &Policy| {
        let settings = Settings::from(policy.clone());
        let set = Field::all().filter(|field| settings.value(*field).is_some());
        set.map(Field::name).collect::<Vec<_>>()
    };
    let lines = script.machine.kept_settings(None).map(|(name, kept)| {
        let metadata: Vec<_> = kept.metadata.iter().collect();
        format!(
            "{name} hand={:?} registered={:?} metadata={metadata:?}\n",
            options(&kept.hand),
            options(&kept.registered)
        )
    });
    Some(lines.collect::<String>())
        .filter(|text| !text.is_empty())
        .unwrap_or("none".to_owned())
}

/// `suspended a`: the suspended clients, and whether the circuit waits.
fn suspended(script: &Script, arguments: &mut Arguments<'_>) -> Result<String> {
    let (machine, circuit) = (&script.machine, name(arguments.required("the circuit")?));
    let mut lines = Vec::new();
    for client in machine.suspended_clients(&circuit, script.now()) {
        let told = machine.suspension(&circuit, &[client.session], script.now());
        lines.push(match told {
            Some(told) => show::suspension(&client, &told),
            None => format!("client {} is suspended, and no view says so", client.session),
        });
    }
    if lines.is_empty() {
        lines.push("no client is suspended".to_owned());
    }
    if let Some(since) = machine.waits_since(&circuit) {
        lines.push(format!("waits for other clients since {}", show::time(since)));
    }
    Ok(lines.join("\n"))
}

/// Commands that only read.
fn query(script: &Script, command: &str, arguments: &mut Arguments<'_>) -> Result<String> {
    let machine = &script.machine;
    match command {
        "status" => Ok(match machine.status(&name(arguments.required("the circuit")?)) {
            Some(status) => show::status(&status),
            None => "not found".to_owned(),
        }),
        "policy" => match arguments.next() {
            Some(circuit) => Ok(match machine.circuit_config(&name(circuit)) {
                Some((_, policy)) => show::policy(&policy),
                None => "not found".to_owned(),
            }),
            None => {
                let (_, policy, global) = machine.global_config();
                Ok(format!(
                    "{}\n  inactive_threshold={} cleanup_interval={}",
                    show::policy(&policy),
                    show::duration(global.inactive_threshold()),
                    show::duration(global.cleanup_interval()),
                ))
            }
        },
        "available" => {
            let circuit = name(arguments.required("the circuit")?);
            Ok(
                match machine.available_to(&circuit, arguments.number("client")?, script.now()) {
                    Some(availability) => show::availability(&availability),
                    None => "not found".to_owned(),
                },
            )
        }
        "list" => {
            let query = ListQuery {
                scope: arguments.text("scope").map(str::to_owned),
                states: arguments
                    .text("state")
                    .map(state)
                    .transpose()?
                    .into_iter()
                    .collect(),
                identifier_prefix: arguments.text("prefix").unwrap_or_default().to_owned(),
                after: arguments.text("after").map(name),
                limit: arguments.number("limit")?.unwrap_or(usize::MAX),
                ..ListQuery::default()
            };
            let found = machine.list(&query);
            let names: Vec<_> = found.iter().map(|circuit| circuit.name.to_string()).collect();
            Ok(if names.is_empty() {
                "none".to_owned()
            } else {
                names.join("\n")
            })
        }
        "condition" => {
            let circuit = name(arguments.required("the circuit")?);
            let health = machine.health(&circuit).ok_or("not found")?;
            let condition = health.condition(script.now(), false).name();
            let exempt: Vec<_> = health.exempt_clients().collect();
            Ok(format!(
                "{condition}, exempt: {exempt:?}, {:?}",
                health.rejection(script.now())
            ))
        }
        "events" => {
            let after = arguments
                .number("after")?
                .unwrap_or(machine.oldest_revision() - 1);
            let max = arguments.number("max")?.unwrap_or(usize::MAX);
            let named = arguments
                .text("named")
                .map(|name| EventSelector::parse(name).ok_or("unknown event name"));
            let named = named.transpose()?;
            let events = machine.events_after(after, max)?;
            let lines: Vec<_> = events
                .iter()
                .filter(|event| named.is_none_or(|named| named.selects(event)))
                .map(|event| match (named, event.condition()) {
                    (Some(EventSelector::ConditionChange), Some(condition)) => {
                        format!("#{} {}: {}", event.revision, event.type_name(), condition.name())
                    }
                    _ => show::event(event),
                })
                .collect();
            Ok(if lines.is_empty() {
                "none".to_owned()
            } else {
                lines.join("\n")
            })
        }
        _ => Ok(format!(
            "circuits={} sessions={} revision={} oldest={}",
            machine.circuit_count(),
            machine.session_count(),
            machine.revision(),
            machine.oldest_revision()
        )),
    }
}

pub(crate) fn parse(command: &str, arguments: &mut Arguments<'_>) -> Result<Command> {
    Ok(match command {
        "bootstrap" => bootstrap(arguments)?,
        "register" => Command::Register(Box::new(Register {
            name: name(arguments.required("the circuit")?),
            policy: arguments.policy()?,
            metadata: arguments.metadata()?,
            if_exists: match arguments.text("if_exists") {
                None => IfExists::Refuse,
                Some("keep") => IfExists::Keep,
                Some("update") => IfExists::Update,
                Some(other) => return Err(format!("if_exists={other}").into()),
            },
            knows_added_options: arguments.number("vocabulary")?.unwrap_or(3) >= 3,
            is_restricted: arguments.text("role") == Some("report"),
            registrant: match arguments.text("by") {
                Some("operator") => Registrant::Operator,
                Some("cluster") => Registrant::Cluster,
                _ => Registrant::Program,
            },
            caller: arguments.caller(),
        })),
        "configure" => {
            let clear = arguments.clear()?;
            Command::Configure(Box::new(Configure {
                name: arguments.next().map(name),
                set: arguments.policy()?,
                clear,
                global: arguments.global()?,
                caller: arguments.caller(),
                if_revision: arguments.number("if_revision")?,
                release: arguments.number("release")?.unwrap_or(false),
                manual_only: arguments.number("manual_only")?.unwrap_or(false),
                reason: None,
            }))
        }
        "batch" => batch(arguments)?,
        "acquire" => Command::Acquire {
            name: name(arguments.required("the circuit")?),
            permit: arguments.permit()?.ok_or("permit is missing")?,
            session: arguments.number("client")?,
        },
        "open" => Command::Open {
            name: name(arguments.required("the circuit")?),
            expiry: arguments.expiry("expiry")?,
            reason: arguments.reason(),
            caller: arguments.caller(),
        },
        "close" | "reset" | "unregister" => {
            let name = name(arguments.required("the circuit")?);
            let reason = arguments.reason();
            let caller = arguments.caller();
            match command {
                "close" => Command::Close { name, reason, caller },
                "reset" => Command::Reset { name, reason, caller },
                _ => Command::Unregister { name, reason, caller },
            }
        }
        "raise_feature_level" => Command::RaiseFeatureLevel {
            level: arguments.feature_level()?,
        },
        other => control::parse(other, arguments)?,
    })
}

fn bootstrap(arguments: &mut Arguments<'_>) -> Result<Command> {
    let built_in = Limits::default();
    Ok(Command::Bootstrap(Box::new(Bootstrap {
        first_token: None,
        cluster_id: ClusterId(arguments.number("cluster")?.unwrap_or(1)),
        defaults: arguments.policy()?,
        global_defaults: arguments.global()?,
        limits: Limits {
            max_circuits: arguments.number("max_circuits")?.unwrap_or(built_in.max_circuits),
            max_sessions: arguments.number("max_sessions")?.unwrap_or(built_in.max_sessions),
            max_events: arguments.number("max_events")?.unwrap_or(built_in.max_events),
            max_event_bytes: arguments
                .number("max_event_bytes")?
                .unwrap_or(built_in.max_event_bytes),
        },
        feature_level: arguments.feature_level()?,
    })))
}

/// A report of one item: `success a`, `failure a n=2`, `report a outcomes=SFFS`, or the numbers of
/// a summary: `summary a failures=2 ...`. Each can have slow calls: `slow=1`.
fn report(command: &str, arguments: &mut Arguments<'_>) -> Result<ReportBatch> {
    let name = name(arguments.required("the circuit")?);
    let n = arguments.number("n")?.unwrap_or(1);
    let one = |outcome| Summary::of_all(std::iter::repeat_n(outcome, n));
    let mut summary = match command {
        "success" => one(Outcome::Success),
        "failure" => one(Outcome::Failure),
        "ignored" => one(Outcome::Ignored),
        "report" => Summary::of_all(outcomes(arguments.text("outcomes").unwrap_or_default())),
        _ => {
            let mut number = |key| arguments.number(key).map(Option::unwrap_or_default);
            Summary {
                failures: number("failures")?,
                successes: number("successes")?,
                leading_failures: number("leading_failures")?,
                longest_failures: number("longest_failures")?,
                trailing_failures: number("trailing_failures")?,
                leading_successes: number("leading_successes")?,
                ignored: number("ignored")?,
                rejected: 0,
                slow: 0,
            }
        }
    };
    summary.rejected = arguments.number("rejected")?.unwrap_or(0);
    summary.slow = arguments.number("slow")?.unwrap_or(0);
    let item = ReportItem {
        name,
        generation: arguments.number("generation")?,
        permit: arguments.permit()?,
        summary,
        reason: arguments.reason(),
        metadata: arguments.metadata()?,
        details: arguments.details()?,
    };
    Ok(ReportBatch {
        session: session(arguments)?,
        items: vec![item],
        ..ReportBatch::default()
    })
}

/// `batch a=SFF b=S session=1 sequence=2`: items without a generation, in order.
fn batch(arguments: &mut Arguments<'_>) -> Result<Command> {
    let session = session(arguments)?;
    let mut items = Vec::new();
    while let Some((circuit, text)) = arguments.0.next_key() {
        items.push(ReportItem::new(name(circuit), Summary::of_all(outcomes(text))));
    }
    Ok(Command::Report(ReportBatch {
        session,
        items,
        ..ReportBatch::default()
    }))
}

fn session(arguments: &mut Arguments<'_>) -> Result<Option<SessionStamp>> {
    let sequence = arguments.number("sequence")?.unwrap_or(1);
    let id: Option<u128> = arguments.number("session")?;
    Ok(id.map(|id| SessionStamp { id, sequence }))
}

/// Parses `identifier` or `scope/identifier`. Does not check the name: that is up to the machine.
fn name(text: &str) -> CircuitName {
    let (scope, identifier) = match text.split_once('/') {
        Some((scope, identifier)) => (Some(scope), identifier),
        None => (None, text),
    };
    CircuitName {
        scope: scope.map(Into::into),
        identifier: identifier.into(),
    }
}
