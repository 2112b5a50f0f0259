//! The commands of scripts for modes, selectors, bulk commands, profiles and limits.

use brama_core::access::{Credential, Rights, Role};
use brama_core::command::bulk::{Bulk, BulkAction};
use brama_core::command::query::ListQuery;
use brama_core::command::{CreateToken, PutProfile, RemoveProfile, RevokeToken, SetLimits, SetMode};
use brama_core::layers::profile::Profile;
use brama_core::limits::NewLimits;
use brama_core::policy::Origin;
use brama_core::selector::{Pattern, Selector};
use brama_core::status::condition::Condition;
use brama_core::status::mode::Mode;
use brama_core::{Command, Name};

use crate::golden::arguments::{Arguments, Result, state};
use crate::golden::run::Script;
use crate::golden::show;
use crate::support::name;

pub(crate) fn parse(command: &str, arguments: &mut Arguments<'_>) -> Result<Command> {
    Ok(match command {
        "mode" => {
            let circuit = name(arguments.required("the circuit")?);
            Command::SetMode(Box::new(SetMode {
                name: circuit,
                mode: mode(arguments.required("the mode")?)?,
                duration_ms: arguments.duration("for")?,
                reason: arguments.reason(),
                caller: arguments.caller(),
            }))
        }
        "bulk" => Command::Bulk(Box::new(bulk(arguments)?)),
        "profile" => {
            let name = Name::new(arguments.required("the profile")?);
            let has_binding = arguments.number("bindings")? != Some(0);
            let binding = has_binding.then(|| selector(arguments)).transpose()?;
            Command::PutProfile(Box::new(PutProfile {
                name,
                profile: Profile {
                    base: arguments.text("base").map(Name::new),
                    bindings: binding.into_iter().collect(),
                    priority: arguments.number("priority")?.unwrap_or(0),
                    policy: arguments.policy()?,
                },
                if_revision: arguments.number("if_revision")?,
                caller: arguments.caller(),
            }))
        }
        "remove_profile" => Command::RemoveProfile(Box::new(RemoveProfile {
            name: Name::new(arguments.required("the profile")?),
            if_revision: arguments.number("if_revision")?,
            caller: arguments.caller(),
        })),
        "set_limits" => Command::SetLimits(Box::new(SetLimits {
            limits: NewLimits {
                max_circuits: arguments.number("max_circuits")?,
                max_sessions: arguments.number("max_sessions")?,
                max_events: arguments.number("max_events")?,
                max_event_bytes: arguments.number("max_event_bytes")?,
            },
            caller: arguments.caller(),
        })),
        "create_token" => Command::CreateToken(Box::new(CreateToken {
            name: Name::new(arguments.required("the token")?),
            credential: Credential::Certificate,
            rights: rights(arguments)?,
            caller: arguments.caller(),
        })),
        "revoke_token" => Command::RevokeToken(Box::new(RevokeToken {
            name: Name::new(arguments.required("the token")?),
            caller: arguments.caller(),
        })),
        other => return Err(format!("unknown command {other}").into()),
    })
}

/// Commands that only read.
pub(crate) fn query(script: &Script, command: &str, arguments: &mut Arguments<'_>) -> Result<String> {
    let machine = &script.machine;
    let lines: Vec<String> = match command {
        "select" => {
            let found = machine.list(&ListQuery {
                selector: selector(arguments)?,
                limit: usize::MAX,
                ..ListQuery::default()
            });
            found.iter().map(|circuit| circuit.name.to_string()).collect()
        }
        // What the same bulk command would change. In parts, if `limit` is set.
        "preview" => {
            let limit = arguments.number("limit")?.unwrap_or(usize::MAX);
            let bulk = bulk(arguments)?;
            let (mut lines, mut after) = (Vec::new(), None);
            loop {
                let part = machine.preview(&bulk, after.as_ref(), limit);
                lines.extend(part.circuits.iter().map(|circuit| circuit.name.to_string()));
                lines.push(format!("{} matched, {} refused", part.matched, part.refused));
                after = part.next;
                if after.is_none() {
                    break lines;
                }
            }
        }
        "bulk_status" => {
            let status = machine.bulk_status(arguments.required("the id")?.parse()?);
            vec![status.map_or("unknown".to_owned(), |status| show::bulk(&status))]
        }
        "profiles" => machine.profiles().iter().map(show::profile).collect(),
        "origin" => {
            let circuit = machine.status(&name(arguments.required("the circuit")?));
            let policy = circuit.ok_or("not found")?.policy;
            let option = arguments.required("the option")?;
            let origin = match policy.origin(option).ok_or("unknown option")? {
                Origin::Profile(profile) => format!("profile {profile}"),
                other => format!("{other:?}"),
            };
            vec![format!("{origin}, revision={}", policy.revision)]
        }
        other => return Err(format!("unknown query {other}").into()),
    };
    Ok(if lines.is_empty() {
        "none".to_owned()
    } else {
        lines.join("\n")
    })
}

/// `bulk open scope=shop`. The default id is 1.
fn bulk(arguments: &mut Arguments<'_>) -> Result<Bulk> {
    let action = match arguments.required("the action")? {
        "open" => BulkAction::Open {
            expiry: arguments.expiry("expiry")?,
        },
        "close" => BulkAction::Close,
        "reset" => BulkAction::Reset,
        "unregister" => BulkAction::Unregister {
            force: arguments.number("force")?.unwrap_or(false),
        },
        "mode" => BulkAction::SetMode {
            mode: mode(arguments.required("the mode")?)?,
            duration_ms: arguments.duration("for")?,
        },
        "configure" => {
            let clear = arguments.clear()?;
            BulkAction::Configure {
                set: Box::new(arguments.policy()?),
                clear,
            }
        }
        other => return Err(format!("unknown action {other}").into()),
    };
    Ok(Bulk {
        id: arguments.number("id")?.unwrap_or(1),
        selector: selector(arguments)?,
        action,
        reason: arguments.reason(),
        caller: arguments.caller(),
        manual_only: false,
    })
}

/// `scope=shop name="pay-*" metadata="team:pay" state=open in_mode=forced_open condition=down
/// idle=1h`.
pub(crate) fn selector(arguments: &mut Arguments<'_>) -> Result<Selector> {
    let metadata = arguments.metadata()?;
    let condition = |(key, value): (&str, &str)| (Name::new(key), Pattern::new(value));
    Ok(Selector {
        scope: arguments.text("scope").map(Pattern::new),
        identifier: arguments.text("name").map(Pattern::new),
        metadata: metadata.iter().map(condition).collect(),
        states: arguments
            .text("state")
            .map(state)
            .transpose()?
            .into_iter()
            .collect(),
        modes: arguments
            .text("in_mode")
            .map(mode)
            .transpose()?
            .into_iter()
            .collect(),
        conditions: (arguments
            .text("condition")
            .map(|name| Condition::named(name).ok_or("no condition")))
        .transpose()?
        .into_iter()
        .collect(),
        idle_ms: arguments.duration("idle")?.unwrap_or(0),
        removable: arguments.number("removable")?.unwrap_or(false),
    })
}

/// `role=operate scopes="shop,mail-*" max_circuits=2`. The default role is `report`.
fn rights(arguments: &mut Arguments<'_>) -> Result<Rights> {
    let role = arguments.text("role").unwrap_or("report");
    let scopes = arguments
        .text("scopes")
        .into_iter()
        .flat_map(|scopes| scopes.split(','));
    Ok(Rights {
        role: Role::ALL
            .into_iter()
            .find(|each| each.name() == role)
            .ok_or("unknown role")?,
        scopes: scopes.map(Pattern::new).collect(),
        max_circuits: arguments.number("max_circuits")?,
        max_streams: arguments.number("max_streams")?,
        ..Rights::ALL
    })
}

fn mode(name: &str) -> Result<Mode> {
    Mode::parse(name).ok_or_else(|| format!("unknown mode {name}").into())
}
