//! The command `brama cluster limits`.

use brama_proto::v1;
use clap::Args;

use crate::args::caller::{CallerArgs, origin};
use crate::args::require_field;
use crate::connection::Connection;
use crate::exit::CommandResult;
use crate::output::json::print_json;
use crate::output::{outln, print_field};

#[derive(Args, Debug)]
pub(crate) struct Limits {
    /// New limit of registered circuits
    #[arg(long, value_name = "N")]
    max_circuits: Option<u64>,
    /// New limit of sessions of clients
    #[arg(long, value_name = "N")]
    max_sessions: Option<u64>,
    /// New limit of the events that are kept for subscribers
    #[arg(long, value_name = "N")]
    max_events: Option<u64>,
    /// New limit of the bytes of these events
    #[arg(long, value_name = "BYTES")]
    max_event_bytes: Option<u64>,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    connection: Connection,
}

pub(super) async fn run(args: Limits) -> CommandResult {
    let change = v1::SetLimitsRequest {
        max_circuits: args.max_circuits,
        max_sessions: args.max_sessions,
        max_events: args.max_events,
        max_event_bytes: args.max_event_bytes,
        ..Default::default()
    };
    let is_change = change != v1::SetLimitsRequest::default();
    if is_change {
        let request = v1::SetLimitsRequest {
            actor: args.caller.actor(),
            origin: origin(),
            ..change
        };
        args.connection.call(request).await?;
    }
    let read = args.connection.call(v1::GetConfigRequest::default()).await;
    let response = read.map_err(|error| match is_change {
        true => error.with_hint("the limits were changed, but reading them again has failed"),
        false => error,
    })?;
    let limits = require_field(response.limits.as_ref(), "limits")?;
    if args.connection.json {
        return print_json(limits);
    }
    print(limits)
}

pub(super) fn print(limits: &v1::Limits) -> CommandResult {
    outln!("limits of the cluster:")?;
    print_field("max_circuits", &limits.max_circuits.to_string())?;
    print_field("max_sessions", &limits.max_sessions.to_string())?;
    print_field("max_events", &limits.max_events.to_string())?;
    print_field("max_event_bytes", &limits.max_event_bytes.to_string())
}
