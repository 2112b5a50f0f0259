//! Opens a watch, and reads its snapshot.

use std::sync::Arc;
use std::time::Duration;

use brama_core::command::query::CircuitStatus;
use brama_core::policy::EffectivePolicy;
use brama_core::{CircuitName, ClusterTime};
use brama_proto::v1::events_client::EventsClient;
use brama_proto::v1::watch_response::Message;
use brama_proto::{VOCABULARY, v1};
use tonic::{Code, Status, Streaming};

use super::removals;
use crate::base::wire::from_proto;
use crate::session::cache::CachedCircuit;
use crate::session::denied_scopes::{self, DeniedScopes};
use crate::transport::attempt_error::{AttemptError, Unavailable};
use crate::transport::pool::Pool;
use crate::transport::tls::Channel;

/// Names in one request. A client with more circuits watches all circuits of the cluster.
const MAX_NAMES: usize = brama_core::limits::MAX_REPORT_ITEMS;
/// A page of a snapshot with the longest texts is larger than tonic's default limit of 4 MiB.
const MAX_MESSAGE_BYTES: usize = 64 * 1024 * 1024;

/// Which watch to open.
pub(super) struct WatchRequest {
    pub(super) pool: Arc<Pool>,
    pub(super) node: usize,
    /// The time between pings.
    pub(super) ping: Duration,
    /// The longest time for all of it.
    pub(super) timeout: Duration,
    pub(super) circuits: Vec<Arc<CachedCircuit>>,
    /// What the client had received before.
    pub(super) position: Position,
}

/// A position in the event log of a cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Position {
    /// Empty before the first snapshot.
    pub(super) cluster_id: String,
    /// Empty before the first snapshot.
    pub(super) cursor: String,
}

pub(super) struct OpenWatch {
    pub(super) node: usize,
    pub(super) messages: Streaming<v1::WatchResponse>,
}

/// A watch that has sent its snapshot.
pub(super) struct OpenedWatch {
    pub(super) watch: OpenWatch,
    pub(super) requested: Vec<Arc<CachedCircuit>>,
    /// The scopes of requested circuits that the token does not include.
    pub(super) denied: DeniedScopes,
    pub(super) circuits: Vec<CircuitStatus>,
    pub(super) revision: u64,
    pub(super) position: Position,
    pub(super) time: ClusterTime,
    /// Events between the snapshot and the first progress message.
    pub(super) events: Vec<v1::Event>,
    /// Circuits that somebody has unregistered since the last watch.
    pub(super) unregistered: Vec<CircuitName>,
    pub(super) defaults: Option<Arc<EffectivePolicy>>,
    pub(super) may_upgrade: bool,
}

pub(super) async fn open_watch(request: WatchRequest) -> Result<OpenedWatch, Unavailable> {
    let timeout = request.timeout;
    tokio::time::timeout(timeout, open(request))
        .await
        .unwrap_or_else(|_| {
            Err(Unavailable::NotConnected(format!(
                "no snapshot within {timeout:?}"
            )))
        })
}

async fn open(request: WatchRequest) -> Result<OpenedWatch, Unavailable> {
    let WatchRequest {
        pool,
        node,
        ping,
        timeout,
        circuits: requested,
        position: before,
    } = request;
    let connected = pool.watch_channel(node, ping).await;
    let connected = connected.map_err(|message| Unavailable::NotConnected(message.to_string()))?;
    if pool.has_fleet_protocol() {
        return Err(Unavailable::NotServing(
            "the cluster has a newer protocol".to_owned(),
        ));
    }
    let mut client =
        EventsClient::new(connected.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let mut denied = DeniedScopes::default();
    let mut allowed = requested.clone();
    let mut started = start(&mut client, names(&allowed)).await;
    if is_denied(&started) {
        denied = denied_scopes::ask(connected.channel, &requested).await;
        allowed.retain(|circuit| !denied.contains(circuit.name()));
        started = start(&mut client, names(&allowed)).await;
    }
    if is_denied(&started) {
        // Without names, the node sends all circuits that the token includes.
        started = start(&mut client, Vec::new()).await;
    }
    let mut messages = started.map_err(unavailable)?;
    let (mut circuits, mut events, mut synced) = (Vec::new(), Vec::new(), None);
    let invalid = |error: crate::types::error::Error| Unavailable::NotServing(error.to_string());
    while let Some(response) = messages.message().await.map_err(unavailable)? {
        match response.message {
            Some(Message::Snapshot(part)) => {
                for circuit in part.circuits {
                    circuits.push(from_proto::circuit(circuit).map_err(invalid)?);
                }
            }
            Some(Message::Synced(message)) => {
                let (got, expected) = (circuits.len() as u64, message.circuits);
                if got != expected {
                    return Err(Unavailable::NotServing(format!(
                        "the snapshot has {got} circuits instead of {expected}"
                    )));
                }
                synced = Some(message);
            }
            Some(Message::Event(event)) => events.push(event),
            // Nodes send it right after the snapshot.
            Some(Message::Progress(progress)) => {
                let Some(synced) = synced else { continue };
                if !progress.has_quorum {
                    return Err(Unavailable::NoLeader("the node has no quorum".to_owned()));
                }
                let time = from_proto::progress_time(&progress).map_err(invalid)?;
                let removed = if before.cluster_id.is_empty() || before.cluster_id == synced.cluster_id {
                    removed_circuits(&allowed, &circuits, synced.revision)
                } else {
                    // This cluster never had them.
                    Vec::new()
                };
                let unregistered = removals::find_unregistered(
                    &mut client,
                    &removed,
                    before.cursor,
                    synced.revision,
                    timeout / 2,
                )
                .await?;
                return Ok(OpenedWatch {
                    watch: OpenWatch { node, messages },
                    requested,
                    denied,
                    circuits,
                    revision: synced.revision,
                    position: Position {
                        cluster_id: synced.cluster_id,
                        cursor: response.cursor,
                    },
                    time,
                    events,
                    unregistered,
                    defaults: connected.defaults,
                    may_upgrade: connected.may_upgrade,
                });
            }
            None => {}
        }
    }
    Err(Unavailable::NotServing(
        "the stream ended before the snapshot was complete".to_owned(),
    ))
}

type Started = Result<Streaming<v1::WatchResponse>, Status>;

async fn start(client: &mut EventsClient<Channel>, names: Vec<v1::CircuitName>) -> Started {
    let request = v1::WatchRequest {
        names,
        snapshot_only: false,
        changes_only: true,
        vocabulary: VOCABULARY,
        selector: None,
    };
    Ok(client.watch(request).await?.into_inner())
}

fn is_denied(started: &Started) -> bool {
    matches!(started, Err(status) if status.code() == Code::PermissionDenied)
}

/// The circuits that the client has registered, and that the cluster had and does not have any
/// more.
fn removed_circuits(
    requested: &[Arc<CachedCircuit>],
    snapshot: &[CircuitStatus],
    revision: u64,
) -> Vec<Arc<CachedCircuit>> {
    let present: hashbrown::HashSet<&CircuitName, rustc_hash::FxBuildHasher> =
        snapshot.iter().map(|status| &status.name).collect();
    let removed = requested.iter().filter(|circuit| {
        !present.contains(circuit.name()) && circuit.read(|gate| gate.is_missing_at(revision))
    });
    removed.cloned().collect()
}

/// The names for a request. Empty, which stands for all circuits, if there are too many.
pub(super) fn names(circuits: &[Arc<CachedCircuit>]) -> Vec<v1::CircuitName> {
    if circuits.len() > MAX_NAMES {
        return Vec::new();
    }
    circuits.iter().map(|circuit| circuit.name().into()).collect()
}

/// Another node is tried after any error.
pub(super) fn unavailable(status: Status) -> Unavailable {
    match AttemptError::from(status) {
        AttemptError::NotApplied(unavailable) => unavailable,
        AttemptError::Unknown(message) => Unavailable::NotConnected(message),
        AttemptError::Final(error) => Unavailable::NotServing(error.to_string()),
    }
}
