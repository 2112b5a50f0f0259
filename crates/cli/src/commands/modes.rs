//! `brama mode`: decides about the calls through circuits, apart from their states.

use brama_proto::v1;
use clap::Args;
use v1::bulk_request::Action;

use super::bulk::BulkArgs;
use crate::args::caller::{CallerArgs, origin};
use crate::args::{ModeName, parse_milliseconds, parse_mode, require_field};
use crate::connection::Connection;
use crate::exit::{CommandError, CommandResult};
use crate::lookup::names;
use crate::output::json::print_json;
use crate::output::{format, print_circuit};

#[derive(Args, Debug)]
#[command(
    override_usage = "brama mode [OPTIONS] <NAME> <MODE>\n       brama mode [OPTIONS] --select <CONDITIONS> <MODE>"
)]
pub(crate) struct SetMode {
    /// Name of the circuit; left out with --select
    #[arg(value_name = "NAME")]
    first: Option<String>,
    /// The new mode
    #[arg(value_name = "MODE")]
    second: Option<ModeName>,
    /// Scope of the circuit, if it has one
    #[arg(long, value_name = "SCOPE", conflicts_with = "select")]
    scope: Option<String>,
    /// How long the mode lasts, e.g. 2h; by default, until another command
    #[arg(long = "for", value_name = "TIME", value_parser = parse_milliseconds)]
    duration: Option<u64>,
    /// Reason, for the event and the status of the circuit
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    bulk: BulkArgs,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) async fn set_mode(args: SetMode) -> CommandResult {
    let (first, second) = (args.first, args.second.map(ModeName::to_proto));
    if let Some(selection) = args.bulk.selection()? {
        let mode = match (first, second) {
            (Some(word), None) => parse_mode(&word)
                .map_err(|expected| CommandError::usage(format!("{word} is no mode: {expected}")))?,
            (Some(_), Some(_)) => {
                return Err(CommandError::usage("a command has either a NAME or --select"));
            }
            (None, _) => return Err(missing()),
        };
        let action = Action::SetMode(v1::BulkSetMode {
            mode: mode.into(),
            duration_ms: args.duration,
        });
        return selection
            .change(&args.connection, action, args.reason, args.caller)
            .await;
    }
    let (Some(identifier), Some(mode)) = (first, second) else {
        return Err(missing());
    };
    let scope = args.scope;
    let request = v1::SetModeRequest {
        name: Some(names::resolve(&args.connection, v1::CircuitName { scope, identifier }).await?),
        mode: mode.into(),
        duration_ms: args.duration,
        reason: args.reason,
        actor: args.caller.actor(),
        origin: origin(),
    };
    let response = args.connection.call(request).await?;
    if args.connection.json {
        return print_json(&response);
    }
    let circuit = require_field(response.circuit.as_ref(), "circuit")?;
    let prefix = format!("{}: ", format::circuit_name(circuit.name.as_ref()));
    print_circuit(&prefix, circuit, response.header.as_ref())
}

fn missing() -> CommandError {
    CommandError::usage("a circuit and a mode are required, such as `brama mode payment_api forced_open`")
        .with_hint("modes are normal, forced_open, forced_closed and metrics_only. `brama status NAME` shows the current one")
}
