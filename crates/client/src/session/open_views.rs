//! Opens the streams of views, and reads their first messages.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use brama_core::CircuitName;
use brama_core::limits::MAX_REPORT_ITEMS;
use brama_proto::v1;
use futures::StreamExt;
use futures::stream::{BoxStream, SelectAll};
use tonic::{Code, Status};

use crate::admission::Gate;
use crate::session::cache::CachedCircuit;
use crate::session::cache::client_state::ClientState;
use crate::transport::fleet;
use crate::transport::pool::Pool;
use crate::transport::tls::Channel;

/// The time between two requests for all views, for a client without a stream.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

type Messages = BoxStream<'static, Result<v1::SyncResponse, Status>>;

pub(super) type Tags = HashMap<CircuitName, String>;

pub(super) struct ViewRequest {
    pub(super) pool: Arc<Pool>,
    pub(super) client: Arc<ClientState>,
    pub(super) node: usize,
    /// The request for each stream, without its circuits.
    pub(super) request: v1::SyncRequest,
    pub(super) circuits: Vec<Arc<CachedCircuit>>,
    /// Views that the node need not send again.
    pub(super) tags: Tags,
    /// False: repeated requests replace the streams.
    pub(super) has_stream: bool,
    /// The longest time for all of it.
    pub(super) timeout: Duration,
}

/// One stream for each 1,000 circuits. Each ends with an error.
pub(super) struct ViewStreams {
    pub(super) node: usize,
    /// The number of circuits in all streams.
    pub(super) circuits: usize,
    pub(super) messages: SelectAll<Messages>,
    /// The views that the node believes the client to have.
    pub(super) tags: Tags,
}

/// The streams, and their messages up to the last of the first views.
pub(super) type Opened = (ViewStreams, Vec<v1::SyncResponse>);

/// `None`: try another node.
pub(super) async fn open_views(request: ViewRequest) -> Option<Opened> {
    let (pool, node) = (request.pool.clone(), request.node);
    let opened = tokio::time::timeout(request.timeout, open(request)).await;
    opened
        .unwrap_or_else(|_| Err(Status::deadline_exceeded("no views in time")))
        .unwrap_or_else(|status| {
            tracing::debug!(node = %pool.address(node), error = status.message(), "could not watch circuits");
            if status.code() == Code::Unimplemented {
                pool.on_low_level(&status);
            } else if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
                && pool.set_last_error(status.message())
            {
                tracing::warn!(
                    error = status.message(),
                    "the cluster does not let this client watch circuits"
                );
            }
            // The next connection reads the token again.
            pool.drop_connection(node);
            None
        })
}

/// `None`: the node has no quorum.
async fn open(mut views: ViewRequest) -> Result<Option<Opened>, Status> {
    let (node, circuits, has_stream) = (views.node, views.circuits, views.has_stream);
    // The connection of the reports: the streams are always read, so they never block it.
    let channel = views.pool.channel(node).await;
    let channel = channel.map_err(|error| Status::unavailable(&*error))?;
    // Without a stream, each answer has all views, because only they say how to report. A circuit
    // can have left the cache since its last view, and have returned without it.
    let watched = circuits
        .iter()
        .filter(|circuit| has_stream && circuit.read(Gate::is_watched));
    let tags: Tags = watched
        .filter_map(|circuit| views.tags.remove_entry(circuit.name()))
        .collect();
    let ended = || Status::unavailable("the stream ended");
    let (mut messages, mut first) = (SelectAll::new(), Vec::new());
    for circuits in circuits.chunks(MAX_REPORT_ITEMS) {
        let circuits = circuits.iter().map(|circuit| wanted(circuit, &tags)).collect();
        let request = v1::SyncRequest {
            circuits,
            ..views.request.clone()
        };
        let mut stream = if has_stream {
            fleet::client(channel.clone())
                .watch(request)
                .await?
                .into_inner()
                .boxed()
        } else {
            poll(channel.clone(), request)
        };
        let mut more = true;
        while more {
            let message = stream.next().await.ok_or_else(ended)??;
            if !message.has_quorum {
                views.client.view_needs.on_no_quorum();
                return Ok(None);
            }
            more = message.more;
            first.push(message);
        }
        messages.push(
            stream
                .chain(futures::stream::once(async move { Err(ended()) }))
                .boxed(),
        );
    }
    let streams = ViewStreams {
        node,
        circuits: circuits.len(),
        messages,
        tags,
    };
    Ok(Some((streams, first)))
}

/// The answers to `request` as a stream of views with heartbeats, for proxies that buffer.
fn poll(channel: Channel, request: v1::SyncRequest) -> Messages {
    let answers = futures::stream::iter(0_u64..).then(move |number| {
        let (mut client, request) = (fleet::client(channel.clone()), request.clone());
        async move {
            if number > 0 {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            let mut answer = client.sync(request).await?.into_inner();
            answer.pace.get_or_insert_default().heartbeat_ms = POLL_INTERVAL.as_millis() as u32;
            Ok(answer)
        }
    });
    answers.boxed()
}

/// Reads the views of at most 1,000 circuits once, with `Sync`. `None`: the node did not send them.
pub(super) async fn fetch_views(views: ViewRequest) -> Option<v1::SyncResponse> {
    let request = v1::SyncRequest {
        circuits: views
            .circuits
            .iter()
            .map(|circuit| circuit.read(Gate::wanted))
            .collect(),
        ..views.request
    };
    let fetch = async {
        let channel = views.pool.channel(views.node).await.ok()?;
        fleet::client(channel).sync(request).await.ok()
    };
    let response = tokio::time::timeout(views.timeout, fetch).await.ok()??;
    Some(response.into_inner()).filter(|response| response.has_quorum)
}

fn wanted(circuit: &CachedCircuit, tags: &Tags) -> v1::WantedCircuit {
    v1::WantedCircuit {
        // The view of a `Sync` does not say how a client with a stream reports.
        tag: tags.get(circuit.name()).cloned().unwrap_or_default(),
        ..circuit.read(Gate::wanted)
    }
}
