//! The commands that stream events: `events`, and `watch`, which prints the circuits first.
//!
//! If the node goes away, both commands reconnect to another one and resume after the cursor of the
//! last message, so that no event is lost or printed twice. If the cluster no longer keeps the next
//! event, `events` ends with an error, and `watch` prints the circuits again and continues.

use std::time::{Duration, SystemTime};

use brama_proto::rpc::Idempotency;
use brama_proto::v1::events_client::EventsClient;
use brama_proto::{VOCABULARY, v1};
use clap::Args;
use prost::Message as _;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Request, Streaming};

use crate::args::selector::{no_match, parse_standing_selector};
use crate::connection::{Connection, MAX_MESSAGE_BYTES, errors};
use crate::exit::{CommandError, CommandResult, ExitCode, eprint_line};
use crate::lookup::{hosts, names};
use crate::output::json::print_json;
use crate::output::{event_line, format, outln};

use v1::subscribe_request::From;
use v1::subscribe_response::Message as Subscribed;
use v1::watch_response::Message as Watched;

/// The pause before reconnecting, in case a node ends every stream at once.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// After this time without a quorum, a node is left for another one: it may miss events.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);
/// Attempts to read all circuits, if the connection is lost each time.
const MAX_SNAPSHOT_ATTEMPTS: u32 = 3;

#[derive(Args, Debug)]
pub(crate) struct Events {
    /// Where to start: now, oldest, or after a cursor that --json or --cursors printed
    #[arg(long, value_name = "WHERE", default_value = "now")]
    from: String,
    /// Only events of the circuit with this name; may be repeated
    #[arg(long = "name", value_name = "NAME")]
    names: Vec<String>,
    /// Scope of the circuits in --name, by default each --scope
    #[arg(long, value_name = "SCOPE", requires = "names")]
    name_scope: Option<String>,
    /// Only events of circuits with this scope, or "" for circuits without one; may be repeated
    #[arg(long = "scope", value_name = "SCOPE")]
    scopes: Vec<String>,
    /// Only events of this type, e.g. circuit_opened; may be repeated. condition_change selects
    /// those with which a fleet starts and stops rejecting calls, and they name the new condition
    #[arg(long = "event", value_name = "EVENT", value_delimiter = ',')]
    events: Vec<String>,
    /// Only events for which this CEL expression is true, e.g. 'event.condition == "down"'
    #[arg(long, value_name = "CEL", default_value = "")]
    filter: String,
    /// Only events of circuits that match, e.g. scope=shop,name=pay*,metadata.team=pay
    #[arg(long, value_name = "CONDITIONS", value_parser = parse_event_selector)]
    select: Option<v1::Selector>,
    /// Exit after this number of events
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Print the cursor after each event
    #[arg(long)]
    cursors: bool,
    /// With --json: also print progress messages
    #[arg(long, requires = "json")]
    progress: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct Watch {
    /// Only these circuits; they need not exist yet
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Scope of the circuits in NAME
    #[arg(long, value_name = "SCOPE", requires = "names")]
    scope: Option<String>,
    /// Instead of NAME: all circuits that match, e.g. scope=shop,name=pay*,metadata.team=pay
    #[arg(long, value_name = "CONDITIONS", conflicts_with = "names", value_parser = parse_event_selector)]
    select: Option<v1::Selector>,
    /// Exit after printing the circuits
    #[arg(long)]
    snapshot_only: bool,
    /// Exit after this number of events
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    #[command(flatten)]
    connection: Connection,
}

/// Parses a selector for events, which do not have the mode of their circuit.
fn parse_event_selector(text: &str) -> Result<v1::Selector, String> {
    let selector = parse_standing_selector(text)?;
    if selector.modes.is_empty() {
        return Ok(selector);
    }
    Err(
        "events do not have the mode of their circuit; `brama list --select` finds circuits by mode"
            .to_owned(),
    )
}

pub(crate) async fn events(args: Events) -> CommandResult {
    let scopes: Vec<_> = if args.name_scope.is_some() || args.scopes.is_empty() {
        vec![args.name_scope]
    } else {
        let scopes = args.scopes.iter();
        scopes
            .map(|scope| (!scope.is_empty()).then(|| scope.clone()))
            .collect()
    };
    let names = args.names.iter().flat_map(|identifier| {
        scopes.iter().map(|scope| v1::CircuitName {
            scope: scope.clone(),
            identifier: identifier.clone(),
        })
    });
    let request = v1::SubscribeRequest {
        names: followed(&args.connection, names).await?,
        scopes: args.scopes,
        events: args.events,
        filter: args.filter,
        from: match args.from.as_str() {
            "now" => None,
            "oldest" => Some(From::Oldest(true)),
            cursor => Some(From::After(cursor.to_owned())),
        },
        vocabulary: VOCABULARY,
        selector: args.select,
    };
    let mut printer = Printer {
        json: args.connection.json,
        events_follow: true,
        cursors: args.cursors,
        progress: args.progress,
        remaining: args.count,
    };
    print_events(&args.connection, request, &mut printer, false).await
}

pub(crate) async fn watch(args: Watch) -> CommandResult {
    let name = |identifier| v1::CircuitName {
        scope: args.scope.clone(),
        identifier,
    };
    let names = followed(&args.connection, args.names.into_iter().map(name)).await?;
    let request = v1::WatchRequest {
        names: names.clone(),
        // Events come from a subscription, which can resume on another node.
        snapshot_only: true,
        changes_only: false,
        vocabulary: VOCABULARY,
        selector: args.select.clone(),
    };
    let mut printer = Printer {
        json: args.connection.json,
        events_follow: !args.snapshot_only,
        cursors: false,
        progress: false,
        remaining: args.count,
    };
    let mut reconnect = false;
    loop {
        let (circuits, synced) = read_circuits(&args.connection, &request, reconnect).await?;
        printer.circuits(&circuits, &synced)?;
        if args.snapshot_only {
            return match &args.select {
                Some(selector) if circuits.0.is_empty() => Err(no_match(selector)),
                _ => Ok(()),
            };
        }
        reconnect = true;
        let events = v1::SubscribeRequest {
            names: names.clone(),
            from: Some(From::After(synced.cursor)),
            vocabulary: VOCABULARY,
            selector: args.select.clone(),
            ..Default::default()
        };
        match print_events(&args.connection, events, &mut printer, reconnect).await {
            Err(error) if error.code == ExitCode::Compacted => {
                eprint_line(
                    "warning: this watch fell behind and missed events; it continues with the current state of the circuits",
                );
            }
            result => return result,
        }
    }
}

async fn followed(
    connection: &Connection,
    typed: impl Iterator<Item = v1::CircuitName>,
) -> Result<Vec<v1::CircuitName>, CommandError> {
    let mut found = Vec::new();
    for name in typed {
        found.push(names::to_follow(connection, name).await?);
    }
    Ok(found)
}

/// Prints the events of a subscription. `reconnect`: see [`Connection::open_stream`].
async fn print_events(
    connection: &Connection,
    mut request: v1::SubscribeRequest,
    printer: &mut Printer,
    mut reconnect: bool,
) -> CommandResult {
    loop {
        let open = async |channel| {
            EventsClient::new(channel)
                .max_decoding_message_size(MAX_MESSAGE_BYTES)
                .subscribe(Request::new(request.clone()))
                .await
        };
        let (first, mut stream) = connection.open_stream(reconnect, open).await?;
        reconnect = true;
        let mut without_quorum_since = None;
        let mut message = Some(first);
        while let Some(next) = message {
            request.from = Some(From::After(next.cursor.clone()));
            let hosts = match &next.message {
                Some(Subscribed::Event(event)) if !printer.json => hosts::hosts_of(connection, event).await,
                _ => Vec::new(),
            };
            if printer.message(&next, &hosts)? {
                return Ok(());
            }
            without_quorum_since = match &next.message {
                Some(Subscribed::Progress(progress)) if progress.has_quorum => None,
                Some(Subscribed::Progress(_)) => without_quorum_since.or(Some(Instant::now())),
                _ => without_quorum_since,
            };
            message = match without_quorum_since {
                Some(since) if connection.endpoints.len() > 1 => {
                    let next = timeout_at(since + QUORUM_TIMEOUT, next_message(&mut stream)).await;
                    next.unwrap_or(Ok(None))?
                }
                _ => next_message(&mut stream).await?,
            };
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

/// The next message; `None` if the stream can be resumed on another node.
async fn next_message<M>(stream: &mut Streaming<M>) -> Result<Option<M>, CommandError> {
    match stream.message().await {
        Ok(message) => Ok(message),
        Err(status) if errors::is_connection_error(&status) => Ok(None),
        Err(status) => Err(errors::to_command_error(&status, Idempotency::ReadOnly)),
    }
}

/// The circuits of a watch. None is printed before all have arrived, because a lost connection
/// begins anew. Until then they stay encoded, which takes a fraction of the memory.
#[derive(Default)]
struct Circuits(Vec<Vec<u8>>);

impl Circuits {
    fn add(&mut self, part: &v1::WatchSnapshot) {
        self.0
            .extend(part.circuits.iter().map(v1::Circuit::encode_to_vec));
    }

    fn iter(&self) -> impl Iterator<Item = Result<v1::Circuit, CommandError>> {
        let internal = |error| CommandError::general(format!("internal error: {error}"));
        self.0
            .iter()
            .map(move |bytes| v1::Circuit::decode(&bytes[..]).map_err(internal))
    }
}

/// Reads all circuits, and the message after the last one. Starts again if the connection is lost.
/// `reconnect`: see [`Connection::open_stream`].
async fn read_circuits(
    connection: &Connection,
    request: &v1::WatchRequest,
    mut reconnect: bool,
) -> Result<(Circuits, v1::WatchResponse), CommandError> {
    for _ in 0..MAX_SNAPSHOT_ATTEMPTS {
        let open = async |channel| {
            EventsClient::new(channel)
                .max_decoding_message_size(MAX_MESSAGE_BYTES)
                .watch(Request::new(request.clone()))
                .await
        };
        let (first, mut stream) = connection.open_stream(reconnect, open).await?;
        reconnect = true;
        let mut circuits = Circuits::default();
        let mut message = Some(first);
        while let Some(next) = message {
            match next.message {
                Some(Watched::Snapshot(part)) => circuits.add(&part),
                Some(Watched::Synced(_)) => return Ok((circuits, next)),
                _ => {}
            }
            let next = timeout(connection.timeout, next_message(&mut stream)).await;
            message = next.unwrap_or(Ok(None))?;
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
    let text = "the connection was lost several times before all circuits were received";
    Err(CommandError::new(ExitCode::Unavailable, text)
        .with_hint("--timeout allows more time for each part of the response"))
}

struct Printer {
    json: bool,
    /// Whether events are printed after the circuits.
    events_follow: bool,
    cursors: bool,
    progress: bool,
    /// Events until the command ends; `None`: it does not end.
    remaining: Option<u64>,
}

impl Printer {
    fn circuits(&self, circuits: &Circuits, synced: &v1::WatchResponse) -> CommandResult {
        let cluster_time = match &synced.message {
            Some(Watched::Synced(synced)) => synced.time.as_ref(),
            _ => None,
        };
        let now = cluster_time.map_or_else(SystemTime::now, format::system_time);
        for circuit in circuits.iter() {
            let circuit = circuit?;
            if self.json {
                let part = v1::WatchSnapshot {
                    circuits: vec![circuit],
                };
                let message = v1::WatchResponse {
                    cursor: String::new(),
                    message: Some(Watched::Snapshot(part)),
                };
                print_json(&message)?;
            } else {
                let time = circuit
                    .changed_at
                    .as_ref()
                    .map(format::event_time)
                    .unwrap_or_default();
                let name = format::pad(&format::circuit_name(circuit.name.as_ref()), 24);
                let state = format::circuit_state(&circuit, now);
                outln!("{time}  {name}  {state}")?;
            }
        }
        if self.json {
            return print_json(synced);
        }
        if self.events_follow {
            let circuits = format::count(circuits.0.len() as u64, "circuit");
            outln!("-- {circuits}; new events:")?;
        }
        Ok(())
    }

    /// Prints a message of a subscription. Returns true after the last event. `hosts`: the
    /// hosts that its event suspends.
    fn message(&mut self, message: &v1::SubscribeResponse, hosts: &[String]) -> Result<bool, CommandError> {
        match &message.message {
            Some(Subscribed::Event(event)) => {
                if self.json {
                    print_json(message)?;
                } else {
                    self.event(event, &message.cursor, hosts)?;
                }
                Ok(self.is_last())
            }
            Some(Subscribed::Progress(_)) if self.progress => print_json(message).map(|()| false),
            _ => Ok(false),
        }
    }

    fn event(&self, event: &v1::Event, cursor: &str, hosts: &[String]) -> CommandResult {
        outln!("{}", event_line::with_hosts(event, hosts))?;
        if self.cursors {
            outln!("    --from {cursor}")?;
        }
        Ok(())
    }

    /// Counts an event. Returns true if it is the last one.
    fn is_last(&mut self) -> bool {
        match &mut self.remaining {
            Some(remaining) => {
                *remaining = remaining.saturating_sub(1);
                *remaining == 0
            }
            None => false,
        }
    }
}
