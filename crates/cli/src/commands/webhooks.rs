//! The commands of `brama webhook`, which manage the receivers of incidents.

use std::io::{BufRead as _, Read as _};
use std::time::Duration;

use brama_core::webhook::MAX_URL_BYTES;
use brama_proto::v1;
use clap::{Args, Subcommand, ValueEnum};

use crate::args::caller::{self, CallerArgs};
use crate::args::parse_milliseconds;
use crate::args::selector::{parse_standing_selector, visible};
use crate::connection::Connection;
use crate::exit::{CommandError, CommandResult, eprint_line};
use crate::output::{format, print_table};

const ROUTING_KEY_CHARACTERS: usize = 32;

#[derive(Subcommand, Debug)]
pub(crate) enum Webhook {
    /// Add a webhook, and print the secret that verifies its messages
    Add(Box<Add>),
    /// List all webhooks with the state of their deliveries, without URLs and secrets
    List(Connection),
    /// Send a test message (exit code 1: the receiver has not accepted it)
    Test(Test),
    /// Stop sending; changes wait in the backlog
    Pause(Change),
    /// Send again after a pause or a restore
    Resume(Resume),
    /// Remove a webhook with its backlog
    Remove(Change),
}

#[derive(Args, Debug)]
pub(crate) struct Add {
    /// Name of the webhook, which listings and logs show
    #[arg(value_name = "NAME")]
    name: String,
    /// Where to send messages; - reads the URL from standard input
    #[arg(value_name = "URL")]
    url: String,
    /// How to write messages
    #[arg(long, value_name = "FORMAT", default_value = "json")]
    format: Format,
    /// Only circuits that match, e.g. scope=shop,name=pay* or metadata.team=pay
    #[arg(long, value_name = "CONDITIONS", value_parser = parse_standing_selector, default_value = "all")]
    select: v1::Selector,
    /// Report an incident when it has lasted this long, and nothing of shorter ones, e.g. 30s
    #[arg(long, value_name = "DURATION", value_parser = parse_milliseconds)]
    min_duration: Option<u64>,
    /// Report the end of an incident when the circuit has had none for this long [default: 30s for
    /// pagerduty and with --min-duration]
    #[arg(long, value_name = "DURATION", value_parser = parse_milliseconds)]
    resolve_after: Option<u64>,
    /// Integration key of the PagerDuty service; - reads it from standard input, after the URL
    #[arg(long, value_name = "KEY", required_if_eq("format", "pagerduty"))]
    routing_key: Option<String>,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct Test {
    /// Name of the webhook
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct Change {
    /// Name of the webhook
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct Resume {
    /// Drop the changes that wait; the receiver gets a gap, and learns which incidents last
    #[arg(long)]
    drop_backlog: bool,
    #[command(flatten)]
    change: Change,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    /// JSON for programs, signed as in Standard Webhooks
    Json,
    /// A message for an incoming webhook of Slack
    Slack,
    /// Alerts for the Events API v2 of PagerDuty
    Pagerduty,
}

pub(crate) async fn run(command: Webhook) -> CommandResult {
    match command {
        Webhook::Add(args) => add(*args).await,
        Webhook::List(connection) => list(&connection).await,
        Webhook::Test(args) => test(args).await,
        Webhook::Pause(change) => {
            let (name, actor, origin) = (change.name, change.caller.actor(), caller::origin());
            let request = v1::PauseWebhookRequest { name, actor, origin };
            change
                .connection
                .print(&change.connection.call(request).await?, "paused")
        }
        Webhook::Resume(Resume { drop_backlog, change }) => {
            let request = v1::ResumeWebhookRequest {
                name: change.name,
                drop_backlog,
                actor: change.caller.actor(),
                origin: caller::origin(),
            };
            change
                .connection
                .print(&change.connection.call(request).await?, "resumed")
        }
        Webhook::Remove(Change {
            name,
            caller,
            connection,
        }) => {
            let (actor, origin) = (caller.actor(), caller::origin());
            let response = connection
                .call(v1::RemoveWebhookRequest { name, actor, origin })
                .await?;
            if response.open_incidents > 0 {
                eprint_line(&format!(
                    "warning: the receiver will not get the end of {}: resolve the alerts by hand, unless another \
                     webhook sends to it",
                    format::count(response.open_incidents, "open incident")
                ));
            }
            let text = if response.existed {
                "removed"
            } else {
                "there is no such webhook"
            };
            connection.print(&response, text)
        }
    }
}

async fn add(args: Add) -> CommandResult {
    let format = match args.format {
        Format::Json => v1::WebhookFormat::Json,
        Format::Slack => v1::WebhookFormat::Slack,
        Format::Pagerduty => v1::WebhookFormat::Pagerduty,
    };
    let request = v1::AddWebhookRequest {
        name: args.name.clone(),
        url: or_read(args.url, "URL")?,
        routing_key: args
            .routing_key
            .map(|key| or_read(key, "routing key"))
            .transpose()?,
        min_duration_ms: args.min_duration,
        resolve_after_ms: args.resolve_after,
        format: format.into(),
        selector: Some(args.select),
        actor: args.caller.actor(),
        origin: caller::origin(),
    };
    let is_odd_key = |key: &String| key.chars().count() != ROUTING_KEY_CHARACTERS;
    let has_odd_key = request.routing_key.as_ref().is_some_and(is_odd_key);
    let response = args.connection.call(request).await?;
    if has_odd_key {
        eprint_line(&format!(
            "warning: the keys of PagerDuty have {ROUTING_KEY_CHARACTERS} characters, and this one has not: \
             try it with `brama webhook test {}`",
            args.name
        ));
    }
    if !args.connection.json {
        eprint_line("added; its messages are signed with this secret, which is shown only now:");
    }
    args.connection.print(&response, &response.secret)
}

/// The argument, or for `-` the next line of standard input.
fn or_read(argument: String, what: &str) -> Result<String, CommandError> {
    if argument != "-" {
        return Ok(argument);
    }
    let mut line = String::new();
    std::io::stdin()
        .lock()
        .take(2 * MAX_URL_BYTES as u64)
        .read_line(&mut line)
        .map_err(|error| {
            CommandError::usage(format!("cannot read the {what} from standard input: {error}"))
        })?;
    Ok(line.trim().to_owned())
}

async fn list(connection: &Connection) -> CommandResult {
    let response = connection.call(v1::ListWebhooksRequest::default()).await?;
    if connection.json || response.webhooks.is_empty() {
        return connection.print(&response, "no webhooks");
    }
    let now = format::cluster_time(response.header.as_ref());
    let row = |webhook: &v1::Webhook| {
        let state = match &webhook.problem {
            Some(problem) if webhook.paused => format!("paused; last problem: {problem}"),
            None if webhook.paused => "paused".to_owned(),
            Some(problem) => format!(
                "failing since {}: {problem}",
                format::ago(webhook.failing_since.as_ref(), now)
            ),
            None => "ok".to_owned(),
        };
        let mut circuits = visible(&webhook.selector.clone().unwrap_or_default());
        if let Some(ms) = webhook.min_duration_ms {
            circuits += &format!(
                " (after {})",
                humantime::format_duration(Duration::from_millis(ms))
            );
        }
        [
            webhook.name.clone(),
            webhook
                .format()
                .as_str_name()
                .trim_start_matches("WEBHOOK_FORMAT_")
                .to_lowercase(),
            circuits,
            webhook.backlog.to_string(),
            webhook.missed.to_string(),
            format::ago(webhook.last_delivered_at.as_ref(), now),
            state,
        ]
    };
    let header = [
        "WEBHOOK",
        "FORMAT",
        "CIRCUITS",
        "BACKLOG",
        "MISSED",
        "DELIVERED",
        "STATE",
    ];
    print_table(header, response.webhooks.iter().map(row))
}

async fn test(args: Test) -> CommandResult {
    let response = args
        .connection
        .call(v1::TestWebhookRequest { name: args.name })
        .await?;
    if args.connection.json || response.delivered {
        args.connection.print(&response, "delivered")?;
    }
    match response.problem {
        Some(problem) => Err(CommandError::general(format!("not delivered: {problem}"))),
        None => Ok(()),
    }
}
