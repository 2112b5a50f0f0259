//! Watches: a snapshot of circuits, followed by their events.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use brama_core::command::query::CircuitStatus;
use brama_core::event::Event;
use brama_proto::rpc::Idempotency;
use brama_proto::v1::events_client::EventsClient;
use brama_proto::v1::watch_response::Message;
use brama_proto::{VOCABULARY, v1};
use futures::stream::{BoxStream, Stream, StreamExt};
use tokio::time::Instant;
use tonic::Response;

use crate::base::wire::{from_proto, selection};
use crate::events::subscribe::{ClientEvent, Events, From, Subscription};
use crate::transport::pool::Pool;
use crate::transport::retry;
use crate::types::cursor::Cursor;
use crate::types::error::Error;

const RESTART_PAUSE: Duration = Duration::from_millis(500);

/// An item of a watch.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum WatchItem {
    /// All watched circuits that are registered, at one revision. This is the first item. It comes
    /// again, and replaces everything before, if events were missed because the cluster no longer
    /// keeps them, or if another cluster runs at the same addresses.
    Snapshot {
        /// Sorted by scope and identifier. Circuits without a scope come first.
        circuits: Vec<CircuitStatus>,
        /// The revision of the last event that is included.
        revision: u64,
    },
    /// An event after the snapshot, in order.
    Event(Box<Event>),
}

/// The stream of a watch. It continues on other nodes when its node fails, and ends only after an
/// error.
pub struct Watch {
    stream: BoxStream<'static, Result<WatchItem, Error>>,
}

impl Watch {
    pub(crate) async fn open(
        pool: Arc<Pool>,
        timeout: Duration,
        selection: Subscription,
    ) -> Result<Self, Error> {
        let reader = WatchReader {
            pool,
            timeout,
            selection,
        };
        let (first, events) = reader.start().await?;
        let rest = futures::stream::try_unfold((reader, events), |(reader, mut events)| async move {
            let item = reader.next(&mut events).await?;
            Ok(item.map(|item| (item, (reader, events))))
        });
        let stream = futures::stream::iter([Ok(first)]).chain(rest).boxed();
        Ok(Self { stream })
    }
}

impl Stream for Watch {
    type Item = Result<WatchItem, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.stream.poll_next_unpin(context)
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}

struct WatchReader {
    pool: Arc<Pool>,
    timeout: Duration,
    /// The circuits.
    selection: Subscription,
}

impl WatchReader {
    async fn next(&self, events: &mut Events) -> Result<Option<WatchItem>, Error> {
        while let Some(event) = events.next().await {
            match event {
                Ok(ClientEvent::Event { event, .. }) => return Ok(Some(WatchItem::Event(event))),
                Ok(ClientEvent::Progress { .. }) => {}
                Err(error) if needs_snapshot(&error) => {
                    let snapshot;
                    (snapshot, *events) = self.restart().await?;
                    return Ok(Some(snapshot));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Starts again, also if the cluster is away for long.
    async fn restart(&self) -> Result<(WatchItem, Events), Error> {
        loop {
            match self.start().await {
                // The request was already retried until the timeout.
                Err(error) if error.is_temporary() || needs_snapshot(&error) => {
                    tracing::debug!(%error, "could not read the snapshot of a watch; retrying");
                    tokio::time::sleep(RESTART_PAUSE).await;
                }
                result => return result,
            }
        }
    }

    /// Reads the snapshot, and subscribes to the events after it.
    async fn start(&self) -> Result<(WatchItem, Events), Error> {
        let (names, selector) = self.selection.watched();
        let request = v1::WatchRequest {
            names,
            snapshot_only: true,
            changes_only: false,
            vocabulary: VOCABULARY,
            selector: selector.map(selection::to_lasting_proto).transpose()?,
        };
        let deadline = Instant::now() + self.timeout;
        let (circuits, synced, cursor) = retry::call(
            &self.pool,
            Idempotency::ReadOnly,
            deadline,
            request,
            |channel, request| async move {
                let mut stream = EventsClient::new(channel).watch(request).await?.into_inner();
                let mut circuits = Vec::new();
                while let Some(response) = stream.message().await? {
                    match response.message {
                        Some(Message::Snapshot(part)) => circuits.extend(part.circuits),
                        Some(Message::Synced(synced)) => {
                            return Ok(Response::new((circuits, synced, response.cursor)));
                        }
                        _ => {}
                    }
                }
                Err(tonic::Status::unavailable(
                    "the stream ended before the snapshot was complete",
                ))
            },
        )
        .await?;
        if circuits.len() as u64 != synced.circuits {
            let (got, expected) = (circuits.len(), synced.circuits);
            return Err(Error::protocol(format!(
                "the snapshot has {got} circuits instead of {expected}"
            )));
        }
        let circuits = from_proto::circuits(circuits)?;
        let subscription = self.selection.clone().from(From::After(Cursor::from(cursor)));
        let events = Events::open(self.pool.clone(), self.timeout, subscription).await?;
        let revision = synced.revision;
        Ok((WatchItem::Snapshot { circuits, revision }, events))
    }
}

/// Whether the events after the last one cannot be read: the watch is too far behind, or another
/// cluster runs at the same addresses.
fn needs_snapshot(error: &Error) -> bool {
    matches!(error, Error::EventsCompacted { .. } | Error::CursorForeign { .. })
}
