//! The commands `available` and `acquire`: may a call be made now?

use std::time::Duration;

use brama_core::status::condition::Condition;
use brama_proto::{convert, v1};
use clap::Args;

use crate::args::{NameArg, parse_consistency, shell_args_with};
use crate::connection::Connection;
use crate::exit::{CommandError, CommandResult, ExitCode};
use crate::lookup::names;
use crate::output::json::print_json;
use crate::output::{format, outln};
use crate::unicode;

#[derive(Args, Debug)]
pub(crate) struct Available {
    #[command(flatten)]
    name: NameArg,
    /// How up to date the response must be: local (default), linearizable, or at-least=REVISION
    #[arg(long, value_name = "LEVEL", value_parser = parse_consistency)]
    consistency: Option<v1::Consistency>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct Acquire {
    #[command(flatten)]
    name: NameArg,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) async fn available(args: Available) -> CommandResult {
    let read = async |name| {
        let request = v1::AvailableRequest {
            name: Some(name),
            consistency: args.consistency,
        };
        args.connection.call(request).await
    };
    let (_, response) = names::look_up(&args.connection, args.name.name(), read).await?;
    if args.connection.json {
        print_json(&response)?;
    } else {
        let condition = convert::condition_named(response.condition);
        let state = match (response.state(), condition) {
            (v1::State::Closed, Some(Condition::Down)) => Condition::Down.name(),
            (state, _) => format::state(state),
        };
        let mut text = match response.available {
            true if state == Condition::Down.name() => {
                "available: down, a call may test the dependency".to_owned()
            }
            true => format!("available: {state}"),
            false => describe_rejection(
                "not available",
                state,
                response.retry_after_ms,
                response.reason.as_deref(),
            ),
        };
        if let Some(condition) = condition {
            text += &format!("\ncondition: {}", condition.name());
        }
        outln!("{text}")?;
    }
    exit_code(response.available)
}

pub(crate) async fn acquire(args: Acquire) -> CommandResult {
    // The client chooses the id, so that a retry does not take a second permit.
    let permit: [u8; 16] = rand::random();
    let name = names::resolve(&args.connection, args.name.name()).await?;
    let request = v1::AcquireRequest {
        name: Some(name.clone()),
        permit_id: permit.to_vec(),
    };
    let response = args.connection.call(request).await?;
    if args.connection.json {
        print_json(&response)?;
    } else {
        let (state, reason) = (response.state(), response.reason.as_deref());
        if !response.admitted {
            let line = describe_rejection("rejected", format::state(state), response.retry_after_ms, reason);
            outln!("{line}")?;
        } else if response.permit_id.is_empty() {
            outln!(
                "admitted: {}, generation {}",
                format::state(state),
                response.generation
            )?;
        } else {
            let permit = hex::encode(&response.permit_id);
            let now = format::cluster_time(response.header.as_ref());
            let validity = response
                .permit_expires_at
                .map(|at| format::duration(format::remaining(&at, now)));
            let validity = validity.map_or_else(String::new, |time| format!(" within {time}"));
            outln!("admitted as a probe; report the result{validity}:")?;
            let options = format!(" --generation {} --permit {permit}", response.generation);
            outln!("  brama success {}", shell_args_with(&name, &options))?;
        }
    }
    exit_code(response.admitted)
}

fn exit_code(is_allowed: bool) -> CommandResult {
    is_allowed
        .then_some(())
        .ok_or(CommandError::silent(ExitCode::Rejected))
}

/// For example "rejected: open, retry in 6.8s (connection refused)".
fn describe_rejection(
    result: &str,
    state: &str,
    retry_after_ms: Option<u64>,
    reason: Option<&str>,
) -> String {
    let retry = match retry_after_ms {
        Some(ms) => format!(", retry in {}", format::duration(Duration::from_millis(ms))),
        None => " until closed manually".to_owned(),
    };
    let reason = reason.map_or_else(String::new, |reason| {
        format!(" ({})", unicode::escape_text(reason))
    });
    format!("{result}: {state}{retry}{reason}")
}
