//! Finds out why a circuit has disappeared while the connection was broken.
//!
//! If somebody has unregistered the circuit, the client must not register it again. If the cluster
//! has removed it because it was idle, the client must. A snapshot does not say which of the two
//! has happened, so the client looks in the event log.

use std::sync::Arc;
use std::time::Duration;

use brama_core::CircuitName;
use brama_core::event::EventKind;
use brama_proto::v1::events_client::EventsClient;
use brama_proto::v1::subscribe_request::From;
use brama_proto::v1::subscribe_response::Message;
use brama_proto::{VOCABULARY, v1};
use tokio::time::Instant;
use tonic::Status;

use super::open_watch::{names, unavailable};
use crate::base::wire::from_proto;
use crate::session::cache::CachedCircuit;
use crate::transport::attempt_error::{AttemptError, Unavailable};
use crate::transport::tls::Channel;
use crate::types::error::Error;

/// Nodes send the events in the log at once, but progress only every few seconds. So when each
/// circuit has an event, this silence means that there are no more.
const SILENCE: Duration = Duration::from_millis(200);

/// The circuits of `removed` that were unregistered, by the last event of each one after `cursor`
/// and up to `revision`. A circuit without an event counts as not unregistered: the log no longer
/// has it.
pub(super) async fn find_unregistered(
    client: &mut EventsClient<Channel>,
    removed: &[Arc<CachedCircuit>],
    cursor: String,
    revision: u64,
    timeout: Duration,
) -> Result<Vec<CircuitName>, Unavailable> {
    if removed.is_empty() {
        return Ok(Vec::new());
    }
    let mut found = Found::default();
    let deadline = Instant::now() + timeout;
    let mut from = if cursor.is_empty() {
        From::Oldest(true)
    } else {
        From::After(cursor)
    };
    loop {
        let request = v1::SubscribeRequest {
            names: names(removed),
            events: [EventKind::ConnectionUnregistered, EventKind::ConnectionRemoved]
                .map(|kind| kind.name().to_owned())
                .into(),
            from: Some(from),
            vocabulary: VOCABULARY,
            ..Default::default()
        };
        let reading = found.read(client, request, removed, revision);
        match tokio::time::timeout_at(deadline, reading).await {
            Ok(Ok(())) | Err(_) => break,
            Ok(Err(status)) => match AttemptError::from(status.clone()) {
                AttemptError::Final(Error::EventsCompacted { .. }) => from = From::Oldest(true),
                AttemptError::Final(error) => {
                    tracing::debug!(%error, "could not read why circuits were removed");
                    break;
                }
                _ => return Err(unavailable(status)),
            },
        }
    }
    Ok(found.unregistered())
}

/// The last event of each circuit: whether it was unregistered.
#[derive(Default)]
struct Found(hashbrown::HashMap<CircuitName, bool, rustc_hash::FxBuildHasher>);

impl Found {
    async fn read(
        &mut self,
        client: &mut EventsClient<Channel>,
        request: v1::SubscribeRequest,
        removed: &[Arc<CachedCircuit>],
        revision: u64,
    ) -> Result<(), Status> {
        let mut messages = client.subscribe(request).await?.into_inner();
        loop {
            let has_all = removed.iter().all(|circuit| self.0.contains_key(circuit.name()));
            let message = if has_all {
                match tokio::time::timeout(SILENCE, messages.message()).await {
                    Ok(message) => message?,
                    Err(_) => return Ok(()),
                }
            } else {
                messages.message().await?
            };
            match message.and_then(|response| response.message) {
                Some(Message::Event(event)) => {
                    if let Ok(event) = from_proto::event(event)
                        && let Some(name) = event.name
                    {
                        self.0
                            .insert(name, event.kind == EventKind::ConnectionUnregistered);
                    }
                }
                Some(Message::Progress(progress)) if progress.revision < revision => {}
                _ => return Ok(()),
            }
        }
    }

    fn unregistered(self) -> Vec<CircuitName> {
        let unregistered = self.0.into_iter().filter(|(_, is_unregistered)| *is_unregistered);
        unregistered.map(|(name, _)| name).collect()
    }
}
