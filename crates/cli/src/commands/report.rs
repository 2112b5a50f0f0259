//! The commands that report outcomes of calls.

use brama_core::Summary;
use brama_core::report::Order;
use brama_proto::v1;
use clap::Args;

use crate::args::{
    NameArg, PermitId, parse_key_value, parse_milliseconds, parse_permit, require_field, shell_args,
};
use crate::connection::Connection;
use crate::exit::{CommandError, CommandResult, ExitCode};
use crate::lookup::names;
use crate::output::json::print_json;
use crate::output::{format, outln};

/// Options of all commands that report outcomes.
#[derive(Args, Debug)]
pub(crate) struct ReportOptions {
    /// Generation of the circuit when the calls were admitted, as printed by acquire or status. If
    /// the circuit has changed its state since, the report is added to the totals only
    #[arg(long, value_name = "N")]
    generation: Option<u64>,
    /// Permit of the call, as printed by acquire
    #[arg(long, value_name = "HEX", value_parser = parse_permit)]
    permit: Option<PermitId>,
    /// Metadata for the event, in addition to that of the circuit; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    metadata: Vec<(String, String)>,
}

impl ReportOptions {
    fn permit_id(&self) -> Vec<u8> {
        self.permit.clone().map_or_default(|PermitId(bytes)| bytes)
    }
}

/// Options of the commands that report failures.
#[derive(Args, Debug)]
pub(crate) struct FailureOptions {
    /// Error class of the failures, e.g. timeout or 503; the policy can have a rule for it
    #[arg(long, value_name = "CLASS")]
    class: Option<String>,
    /// The time after which the called service asked to try again
    #[arg(long, value_name = "TIME", value_parser = parse_milliseconds)]
    retry_after: Option<u64>,
}

#[derive(Args, Debug)]
pub(crate) struct Report {
    #[command(flatten)]
    name: NameArg,
    /// Number of successful calls; they count as earlier than the failures
    #[arg(long, value_name = "N", default_value_t = 0)]
    success: u64,
    /// Number of failed calls, in a row
    #[arg(long, value_name = "N", default_value_t = 0)]
    failure: u64,
    /// Number of slow calls, which are reported instead of their results; they count as the last
    /// calls
    #[arg(long, value_name = "N", default_value_t = 0)]
    slow: u64,
    /// Number of calls that are none of these
    #[arg(long, value_name = "N", default_value_t = 0)]
    ignored: u64,
    /// Number of calls that were not made because the circuit rejected them
    #[arg(long, value_name = "N", default_value_t = 0)]
    rejected: u64,
    /// Reason of the last failure
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    failure_options: FailureOptions,
    #[command(flatten)]
    options: ReportOptions,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct Success {
    #[command(flatten)]
    name: NameArg,
    /// The call took longer than slow_call_duration
    #[arg(long)]
    slow: bool,
    #[command(flatten)]
    options: ReportOptions,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct Failure {
    #[command(flatten)]
    name: NameArg,
    /// The call took longer than slow_call_duration
    #[arg(long)]
    slow: bool,
    /// Reason of the failure
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    failure_options: FailureOptions,
    #[command(flatten)]
    options: ReportOptions,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) async fn report(args: Report) -> CommandResult {
    let summary = summarize(&args);
    if summary == Summary::default() {
        return Err(CommandError::usage(
            "nothing to report: add --success, --failure, --slow, --ignored or --rejected",
        ));
    }
    let failure_options = args.failure_options;
    let class = failure_options.class.filter(|_| summary.failures > 0);
    let order: Order = [summary.sample()]
        .into_iter()
        .filter(|calls| calls.slow > 0)
        .collect();
    let name = names::resolve(&args.connection, args.name.name()).await?;
    let item = v1::ReportItem {
        name: Some(name.clone()),
        generation: args.options.generation,
        summary: Some((&summary).into()),
        permit_id: args.options.permit_id(),
        reason: args.reason,
        metadata: args.options.metadata.into_iter().collect(),
        classes: class.into_iter().map(|class| (class, summary.failures)).collect(),
        retry_after_ms: failure_options.retry_after,
        order: order.encoded().to_vec(),
        ..Default::default()
    };
    let request = v1::ReportRequest {
        items: vec![item],
        ..Default::default()
    };
    let response = args.connection.call(request).await?;
    if args.connection.json {
        print_json(&response)?;
    }
    let item = require_field(response.items.first(), "result")?;
    print_result(
        &args.connection,
        &name,
        item.result(),
        item.state(),
        item.failure_count,
    )
}

/// Counts the successes as if they came before the failures.
fn summarize(args: &Report) -> Summary {
    let successes = Summary {
        successes: args.success,
        leading_successes: args.success,
        ..Default::default()
    };
    let failures = Summary {
        failures: args.failure,
        leading_failures: args.failure,
        longest_failures: args.failure,
        trailing_failures: args.failure,
        ..Default::default()
    };
    let others = Summary {
        ignored: args.ignored,
        rejected: args.rejected,
        slow: args.slow,
        ..Default::default()
    };
    successes.then(&failures).then(&others)
}

pub(crate) async fn success(args: Success) -> CommandResult {
    let name = names::resolve(&args.connection, args.name.name()).await?;
    let request = v1::SuccessRequest {
        name: Some(name.clone()),
        generation: args.options.generation,
        permit_id: args.options.permit_id(),
        metadata: args.options.metadata.into_iter().collect(),
        session: None,
        slow: args.slow,
    };
    let response = args.connection.call(request).await?;
    print_outcome(&args.connection, &name, &response)
}

pub(crate) async fn failure(args: Failure) -> CommandResult {
    let name = names::resolve(&args.connection, args.name.name()).await?;
    let request = v1::FailureRequest {
        name: Some(name.clone()),
        generation: args.options.generation,
        permit_id: args.options.permit_id(),
        reason: args.reason,
        metadata: args.options.metadata.into_iter().collect(),
        session: None,
        slow: args.slow,
        class: args.failure_options.class,
        retry_after_ms: args.failure_options.retry_after,
    };
    let response = args.connection.call(request).await?;
    print_outcome(&args.connection, &name, &response)
}

fn print_outcome(
    connection: &Connection,
    name: &v1::CircuitName,
    response: &v1::OutcomeResponse,
) -> CommandResult {
    if connection.json {
        print_json(response)?;
    }
    print_result(
        connection,
        name,
        response.result(),
        response.state(),
        response.failure_count,
    )
}

fn print_result(
    connection: &Connection,
    name: &v1::CircuitName,
    result: v1::ItemResult,
    state: v1::State,
    failures: u32,
) -> CommandResult {
    if result == v1::ItemResult::NotFound {
        let text = format!("no circuit is registered as {}", format::circuit_name(Some(name)));
        return Err(CommandError::new(ExitCode::NotFound, text)
            .with_hint(format!("`brama register {}` creates it", shell_args(name))));
    }
    if connection.json {
        return Ok(());
    }
    let late = if result == v1::ItemResult::Late {
        "late report, added to the totals only: "
    } else {
        ""
    };
    let name = format::circuit_name(Some(name));
    outln!(
        "{name}: {late}{}, {} in a row",
        format::state(state),
        format::count(u64::from(failures), "failure")
    )
}
