//! A subscriber: writes the events of a node to a file, and sends the important ones to the runner.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use brama_client::{Client, ClientEvent, Event, EventKind, Events, From, SheddingCause, Subscription};
use futures::StreamExt;
use tokio::fs::File;
use tokio::io::{AsyncWriteExt, BufWriter};

use crate::messages::{CircuitEvent, Shedding, send, stdin_closed};

const FLUSH_INTERVAL: Duration = Duration::from_millis(100);

/// `brama-demo subscriber`
#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// The node to subscribe to. If it dies, the subscriber waits for it, and resumes
    #[arg(long)]
    endpoint: String,
    /// The file for the events
    #[arg(long)]
    log: PathBuf,
}

/// Runs until standard input is closed.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let client = Client::builder()
        .standalone(false)
        .endpoints([args.endpoint])
        .timeout(Duration::from_secs(60))
        .connect_lazy()?;
    let events = client.subscribe(Subscription::new().from(From::Oldest)).await?;
    let file = File::create(&args.log)
        .await
        .with_context(|| format!("cannot write {}", args.log.display()))?;
    let mut log = BufWriter::new(file);
    let result = tokio::select! {
        result = write_events(events, &mut log) => result,
        () = stdin_closed() => Ok(()),
    };
    log.flush().await?;
    result
}

async fn write_events(mut events: Events, log: &mut BufWriter<File>) -> anyhow::Result<()> {
    loop {
        match tokio::time::timeout(FLUSH_INTERVAL, events.next()).await {
            Err(_) => log.flush().await?,
            Ok(None) => return Ok(()),
            Ok(Some(Ok(ClientEvent::Event { event, .. }))) => {
                // Every field is written, so that equal files mean equal events.
                log.write_all(format!("{} {event:?}\n", event.revision).as_bytes())
                    .await?;
                if !event.is_report() {
                    log.flush().await?;
                    send(&to_message(&event));
                }
            }
            Ok(Some(Ok(_))) => {}
            Ok(Some(Err(error))) => return Err(error.into()),
        }
    }
}

fn to_message(event: &Event) -> CircuitEvent {
    let suspects = event.details.iter().flat_map(|details| &details.suspect_clients);
    CircuitEvent {
        revision: event.revision,
        time: event.time.as_micros(),
        name: event.type_name().to_owned(),
        expires_at: event.expires_at.map(brama_client::ClusterTime::as_micros),
        suspects: suspects.map(|(_, client)| client.host.to_string()).collect(),
        shedding: shedding_after(event),
    }
}

fn shedding_after(event: &Event) -> Option<Shedding> {
    match event.kind {
        EventKind::SheddingStarted | EventKind::SheddingChanged => {
            Some(match event.details.as_ref()?.shedding.as_ref()?.cause {
                SheddingCause::Outage => Shedding::Stop,
                _ => Shedding::Limit,
            })
        }
        EventKind::SheddingEnded => Some(Shedding::Ended),
        _ => None,
    }
}
