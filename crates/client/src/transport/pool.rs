//! Connections to the nodes, and the choice of a node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use brama_core::policy::EffectivePolicy;
use brama_proto::authorization::BearerToken;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tonic::transport::Endpoint;

use super::attempt_error::{AttemptError, Unavailable};
use super::channel::{Channel, Credentials};
use super::identify::{ConnectError, identify, with_causes};
use crate::error::Error;

/// The longest time to connect. It normally takes one round trip.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest time until a new connection has shown that it leads to a node. A busy node may need
/// it.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an endpoint is not used after another kind of server answered there.
const OTHER_SERVER_PAUSE: Duration = Duration::from_secs(10);
/// The time between pings, also on an idle connection. By default tonic sends none, and waits for a
/// dead node forever.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// An unanswered ping ends the connection after this time.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// One connection to each node, and the node to use first.
///
/// A connection is made when it is needed, and replaced when it breaks.
#[derive(Debug)]
pub(crate) struct Pool {
    nodes: Vec<Node>,
    preferred: AtomicUsize,
    /// What the last new connection has found.
    has_fleet_protocol: Arc<AtomicBool>,
    pub(crate) has_holds: Arc<AtomicBool>,
    /// See [`Pool::patience`].
    patience_ms: AtomicU32,
    /// After the loss of a node, reports that can wait do so until this time.
    pub(crate) reconnect_at: Mutex<Option<tokio::time::Instant>>,
    /// When a warning of a node was logged last.
    warned_at: Mutex<Option<Instant>>,
    credentials: Credentials,
}

#[derive(Debug)]
struct Node {
    endpoint: Endpoint,
    connection: Mutex<Option<Connection>>,
    /// Set while another kind of server answers at the endpoint.
    other_server: Mutex<Option<OtherServer>>,
}

/// What answered in place of a node, and when.
#[derive(Clone, Debug)]
struct OtherServer {
    at: Instant,
    message: Arc<str>,
}

/// A connection, or the attempt to make it. All requests that wait for it share it, so a dead node
/// delays them by one connect timeout together, not by one after the other.
type Connection = Shared<BoxFuture<'static, Result<NodeChannel, ConnectError>>>;

/// A connection that leads to a node.
#[derive(Clone, Debug)]
pub(crate) struct NodeChannel {
    pub(crate) channel: Channel,
    /// The cluster's default policy. `None` if the node could not read it.
    pub(crate) defaults: Option<Arc<EffectivePolicy>>,
    /// Whether the node can begin to serve `brama.v1.Fleet` without a restart.
    pub(crate) may_upgrade: bool,
}

impl Pool {
    /// `endpoints`: each `host:port` or `http://host:port`, or `https://` if connections are
    /// encrypted. They are tried in this order.
    pub(crate) fn new(endpoints: &[String], credentials: Credentials) -> Result<Self, Error> {
        let nodes = endpoints
            .iter()
            .map(|text| Node::new(text, &credentials))
            .collect::<Result<Vec<_>, _>>()?;
        if nodes.is_empty() {
            return Err(Error::InvalidEndpoint {
                endpoint: String::new(),
            });
        }

        Ok(Self {
            nodes,
            preferred: AtomicUsize::new(0),
            has_fleet_protocol: Arc::default(),
            has_holds: Arc::default(),
            patience_ms: AtomicU32::new(0),
            reconnect_at: Mutex::new(None),
            warned_at: Mutex::new(None),
            credentials,
        })
    }

    /// Logs the warning in a response, unless one was logged in the last ten seconds.
    pub(crate) fn log_warning(&self, warning: &str) {
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= Duration::from_secs(10)) {
            *warned_at = Some(Instant::now());
            drop(warned_at);
            tracing::warn!(warning, "the cluster warns");
        }
    }

    /// The number of nodes.
    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// The node to use first.
    pub(crate) fn preferred(&self) -> usize {
        self.preferred.load(Ordering::Relaxed)
    }

    /// The node after `node`. It becomes the preferred one, unless another request has changed that
    /// already.
    pub(crate) fn advance(&self, node: usize) -> usize {
        let next = (node + 1) % self.nodes.len();
        let _ = self
            .preferred
            .compare_exchange(node, next, Ordering::Relaxed, Ordering::Relaxed);
        next
    }

    /// Prefers `node`, and drops the connections to the others.
    pub(crate) fn use_only(&self, node: usize) {
        self.preferred.store(node, Ordering::Relaxed);
        (0..self.len())
            .filter(|other| *other != node)
            .for_each(|other| self.drop_connection(other));
    }

    /// What each timeout gets in addition. If a large fleet gives up on a busy node, its new
    /// connections make all nodes busier.
    pub(crate) fn patience(&self) -> Duration {
        Duration::from_millis(self.patience_ms.load(Ordering::Relaxed).into())
    }

    /// Whether the node has a hundred clients or more. What all of them do at once can overload it.
    pub(crate) fn is_crowded(&self) -> bool {
        self.patience() >= Duration::from_millis(200)
    }

    pub(crate) fn set_patience_ms(&self, ms: u32) {
        self.patience_ms.store(ms, Ordering::Relaxed);
    }

    /// Whether the cluster serves `brama.v1.Fleet`. False before the first connection.
    pub(crate) fn has_fleet_protocol(&self) -> bool {
        self.has_fleet_protocol.load(Ordering::Relaxed)
    }

    /// The shared connection to `node`.
    ///
    /// # Errors
    /// The error of the connect attempt. Nothing was sent.
    pub(crate) async fn channel(&self, node: usize) -> Result<Channel, Arc<str>> {
        let node = &self.nodes[node];
        node.check_pause()?;
        let connection = node
            .connection
            .lock()
            .get_or_insert_with(|| connect(node.endpoint.clone(), self))
            .clone();
        let connected = connection.clone().await;
        if connected.is_err() {
            node.forget(&connection);
        }
        node.on_connected(connected).map(|connected| connected.channel)
    }

    /// Drops a broken connection, so that the next request makes a new one. A channel that
    /// reconnects by itself lets its callers wait one after the other.
    pub(crate) fn drop_connection(&self, node: usize) {
        self.nodes[node].connection.lock().take();
    }

    /// A new connection to `node` for a single stream. A stream that is read slowly fills the flow
    /// control window of its connection, and would block others.
    ///
    /// # Errors
    /// The error of the connect attempt. Nothing was sent.
    pub(crate) async fn dedicated_channel(&self, node: usize) -> Result<Channel, Arc<str>> {
        let node = &self.nodes[node];
        node.check_pause()?;
        node.on_connected(connect(node.endpoint.clone(), self).await)
            .map(|connected| connected.channel)
    }

    /// As [`Pool::dedicated_channel`], with a ping each `ping`, and the same time for its response:
    /// a dead node is noticed soon.
    ///
    /// # Errors
    /// As [`Pool::dedicated_channel`].
    pub(crate) async fn watch_channel(&self, node: usize, ping: Duration) -> Result<NodeChannel, Arc<str>> {
        let node = &self.nodes[node];
        node.check_pause()?;
        let endpoint = node.endpoint.clone();
        let endpoint = endpoint.http2_keep_alive_interval(ping).keep_alive_timeout(ping);
        node.on_connected(connect(endpoint, self).await)
    }

    /// Lets a request be retried if its token, `used`, was refused and the token file has changed.
    /// The retry needs a new connection, which reads the file.
    pub(crate) async fn check_token(&self, error: AttemptError, used: Option<&BearerToken>) -> AttemptError {
        match &error {
            AttemptError::Final(Error::Denied { message }) if self.credentials.has_replaced(used).await => {
                AttemptError::NotApplied(Unavailable::NotConnected(message.clone()))
            }
            _ => error,
        }
    }

    /// Drops all connections. Their tasks have ended with the runtime that they were made in.
    pub(crate) fn drop_all_connections(&self) {
        for node in 0..self.nodes.len() {
            self.drop_connection(node);
        }
    }

    /// Adds to an error that no node responded which endpoints do not lead to a node.
    pub(crate) fn explain(&self, mut error: Error) -> Error {
        if let Error::Unreachable { message, .. } = &mut error {
            for node in &self.nodes {
                let other_server = node.other_server.lock().clone();
                if let Some(OtherServer { message: more, .. }) = other_server
                    && !message.contains(&*more)
                {
                    message.push_str("; ");
                    message.push_str(&more);
                }
            }
        }
        error
    }

    /// The node's address, for messages.
    pub(crate) fn address(&self, node: usize) -> String {
        self.nodes[node].endpoint.uri().to_string()
    }
}

impl Node {
    fn new(text: &str, credentials: &Credentials) -> Result<Self, Error> {
        let invalid = || Error::InvalidEndpoint {
            endpoint: text.to_owned(),
        };
        // From a list such as `a:1, b:1`.
        let text = text.trim();
        let url = match text.strip_prefix("https://") {
            // The connection itself is encrypted, below HTTP.
            Some(address) if credentials.encrypts() => format!("http://{address}"),
            _ if text.contains("://") => text.to_owned(),
            _ => format!("http://{text}"),
        };
        let endpoint = Endpoint::from_shared(url).map_err(|_| invalid())?;
        if endpoint.uri().port_u16().is_none() || endpoint.uri().scheme_str() != Some("http") {
            return Err(invalid());
        }
        credentials.check(endpoint.uri())?;
        let endpoint = endpoint
            .tcp_nodelay(true)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        Ok(Self {
            endpoint,
            connection: Mutex::new(None),
            other_server: Mutex::new(None),
        })
    }

    /// Fails while the endpoint is not used, because another kind of server answered there.
    fn check_pause(&self) -> Result<(), Arc<str>> {
        match &*self.other_server.lock() {
            Some(other) if other.at.elapsed() < OTHER_SERVER_PAUSE => Err(other.message.clone()),
            _ => Ok(()),
        }
    }

    /// Remembers whether a node answered, and logs if that is new.
    fn on_connected(&self, connected: Result<NodeChannel, ConnectError>) -> Result<NodeChannel, Arc<str>> {
        let mut other_server = self.other_server.lock();
        let error = match connected {
            Ok(connected) => {
                *other_server = None;
                return Ok(connected);
            }
            Err(error) => error,
        };
        if error.is_other_server {
            if other_server.is_none() {
                tracing::warn!("{}; the client tries other endpoints", error.message);
            }
            *other_server = Some(OtherServer {
                at: Instant::now(),
                message: error.message.clone(),
            });
        }
        Err(error.message)
    }

    fn forget(&self, connection: &Connection) {
        let mut current = self.connection.lock();
        if current.as_ref().is_some_and(|current| current.ptr_eq(connection)) {
            current.take();
        }
    }
}

fn connect(endpoint: Endpoint, pool: &Pool) -> Connection {
    let (credentials, has_fleet_protocol) = (pool.credentials.clone(), pool.has_fleet_protocol.clone());
    let has_holds = pool.has_holds.clone();
    let patience = pool.patience();
    let [connect_timeout, identify_timeout] = [CONNECT_TIMEOUT, IDENTIFY_TIMEOUT].map(|time| time + patience);
    let endpoint = endpoint.connect_timeout(connect_timeout);
    async move {
        let address = endpoint.uri();
        // tonic's timeout covers the TCP connection only.
        let channel = match tokio::time::timeout(connect_timeout, credentials.connect(&endpoint)).await {
            Ok(Ok(channel)) => channel,
            Ok(Err(error)) => {
                return Err(ConnectError::unreachable(format!(
                    "{address}: {}",
                    with_causes(&*error)
                )));
            }
            Err(_) => {
                let message = format!("{address}: connect timeout after {connect_timeout:?}");
                return Err(ConnectError::unreachable(message));
            }
        };
        match tokio::time::timeout(identify_timeout, identify(channel.clone(), patience)).await {
            Ok(Ok(cluster)) => {
                if let Some(cluster) = &cluster {
                    has_holds.store(cluster.has_holds, Ordering::Relaxed);
                    has_fleet_protocol.store(cluster.has_fleet_protocol == Some(true), Ordering::Relaxed);
                }
                Ok(NodeChannel {
                    channel,
                    may_upgrade: cluster.as_ref().is_none_or(|it| it.has_fleet_protocol.is_some()),
                    defaults: cluster.map(|cluster| cluster.defaults),
                })
            }
            Ok(Err(error)) if error.is_other_server => Err(ConnectError {
                message: Arc::from(format!(
                    "{address} is not the client port of a Brama node, but perhaps its peer port or \
                     another server ({})",
                    error.message
                )),
                ..error
            }),
            Ok(Err(error)) => {
                let refusal = tokio::time::timeout(CONNECT_TIMEOUT, credentials.refusal(address)).await;
                let message = refusal.ok().flatten().map_or(error.message, Arc::from);
                Err(ConnectError::unreachable(format!("{address}: {message}")))
            }
            Err(_) => Err(ConnectError::unreachable(format!(
                "{address} accepts connections, but does not respond within {identify_timeout:?}"
            ))),
        }
    }
    .boxed()
    .shared()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(endpoints: &[String]) -> Result<Pool, Error> {
        Pool::new(endpoints, Credentials::default())
    }

    #[test]
    fn invalid_addresses_are_refused() {
        for good in ["127.0.0.1:7401", "http://brama-1:7401", "[::1]:7401", " a:1"] {
            assert!(pool(&[good.to_owned()]).is_ok(), "{good}");
        }
        for bad in ["", "127.0.0.1", "https://x:1", "a b:1", "host:99999"] {
            assert!(pool(&[bad.to_owned()]).is_err(), "{bad}");
        }
        assert!(pool(&[]).is_err());
        let tls = pool(&["https://x:1".to_owned()]).unwrap_err();
        assert!(tls.to_string().contains("no TLS"), "{tls}");
    }

    #[test]
    fn requests_that_fail_together_change_the_preferred_node_once() {
        let three: Vec<String> = (1..=3).map(|n| format!("127.0.0.1:{n}")).collect();
        let pool = pool(&three).unwrap();
        assert_eq!([pool.advance(0), pool.advance(1)], [1, 2]);
        assert_eq!(pool.preferred(), 2);
        assert_eq!(pool.advance(2), 0);
        assert_eq!(pool.advance(2), 0);
        assert_eq!(pool.preferred(), 0);
    }
}
