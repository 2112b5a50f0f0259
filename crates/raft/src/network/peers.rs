//! Connections to other nodes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};

use brama_core::command::ClusterId;
use brama_proto::internal::history_client::HistoryClient;
use brama_proto::internal::peer_client::PeerClient;

use super::credentials::PeerCredentials;
use super::peer_log::PeerLog;
use crate::environment::Environment;
use crate::types::Member;

/// Largest message between nodes. A full append request is much smaller.
pub(crate) const MAX_PEER_MESSAGE_BYTES: usize = 256 * 1024 * 1024;

/// TCP and TLS need two round trips. The kernel would repeat a lost SYN only after a second.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(900);

/// An unreachable node costs its leader ten connection attempts a second, and is found within this
/// time when it is back.
pub(crate) const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// Each kind of traffic has its own connection, because HTTP/2 shares one flow-control window among
/// all streams of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ChannelKind {
    /// Log entries.
    Append,
    /// Heartbeats and votes.
    Heartbeat,
    /// Snapshots.
    Snapshot,
    /// Commands and reads that a follower forwards.
    Forward,
    /// Copies of history.
    History,
}

/// The address, the kind, and the node that must answer there if nodes prove who they are.
type ChannelKey = (String, ChannelKind, Option<u64>);

/// A client of one node on one channel. It identifies this node with each request.
pub(crate) type Client = PeerClient<InterceptedService<Channel, PeerCredentials>>;

/// A client for the history of one node. It identifies this node with each request.
pub(crate) type PeerHistoryClient = HistoryClient<InterceptedService<Channel, PeerCredentials>>;

/// Open connections, by address and kind. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Peers {
    me: u64,
    environment: Arc<dyn Environment>,
    cluster: Arc<Mutex<Option<ClusterId>>>,
    channels: Arc<Mutex<HashMap<ChannelKey, Channel>>>,
    /// Addresses of members that differ from the membership: see `membership::peer_discovery`.
    routes: Arc<Mutex<HashMap<u64, String>>>,
    pub(crate) log: PeerLog,
}

impl Peers {
    pub(crate) fn new(me: u64, cluster: Option<ClusterId>, environment: Arc<dyn Environment>) -> Self {
        Self {
            me,
            environment,
            cluster: Arc::new(Mutex::new(cluster)),
            channels: Arc::default(),
            routes: Arc::default(),
            log: PeerLog::default(),
        }
    }

    /// This node's id.
    pub(crate) fn me(&self) -> u64 {
        self.me
    }

    /// The cluster that this node belongs to.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        *self.cluster.lock()
    }

    pub(crate) fn set_cluster(&self, cluster: ClusterId) {
        *self.cluster.lock() = Some(cluster);
    }

    /// Uses `address` for this member from now on, whatever the membership says.
    pub(crate) fn route(&self, id: u64, address: &str) {
        self.routes.lock().insert(id, address.to_owned());
    }

    /// Uses the addresses in the membership again.
    pub(crate) fn forget_routes(&self) {
        self.routes.lock().clear();
    }

    /// A client of `member`. It connects with the first request, and again after the connection was
    /// lost.
    ///
    /// # Errors
    /// When the address is invalid.
    pub(crate) fn client(
        &self,
        id: u64,
        member: &Member,
        kind: ChannelKind,
    ) -> Result<Client, tonic::transport::Error> {
        let channel = self.channel(self.key(id, member, kind))?;
        Ok(
            PeerClient::with_interceptor(channel, self.credentials(id, member))
                .max_decoding_message_size(MAX_PEER_MESSAGE_BYTES)
                .max_encoding_message_size(MAX_PEER_MESSAGE_BYTES),
        )
    }

    /// A client for the history of `member`.
    ///
    /// # Errors
    /// When the address is invalid.
    pub(crate) fn history(
        &self,
        id: u64,
        member: &Member,
    ) -> Result<PeerHistoryClient, tonic::transport::Error> {
        let channel = self.channel(self.key(id, member, ChannelKind::History))?;
        let client = HistoryClient::with_interceptor(channel, self.credentials(id, member));
        Ok(client.max_decoding_message_size(MAX_PEER_MESSAGE_BYTES))
    }

    fn credentials(&self, to: u64, member: &Member) -> PeerCredentials {
        PeerCredentials {
            from: self.me,
            to,
            incarnation: member.incarnation,
            cluster: self.cluster.clone(),
        }
    }

    /// A client of the unknown node at `address`, for `Hello` only.
    ///
    /// # Errors
    /// When the address is invalid.
    pub(crate) fn unverified_client(
        &self,
        address: &str,
    ) -> Result<PeerClient<Channel>, tonic::transport::Error> {
        let key = (address.to_owned(), ChannelKind::Forward, None);
        Ok(PeerClient::new(self.channel(key)?))
    }

    /// The next client of this kind gets a new connection. The old one closes when its streams end.
    pub(crate) fn forget_channel(&self, id: u64, member: &Member, kind: ChannelKind) {
        let key = self.key(id, member, kind);
        self.channels.lock().remove(&key);
    }

    fn key(&self, id: u64, member: &Member, kind: ChannelKind) -> ChannelKey {
        let route = self.routes.lock().get(&id).cloned();
        let address = route.unwrap_or_else(|| member.peer_address.clone());
        (
            address,
            kind,
            self.environment.authenticates_nodes().then_some(id),
        )
    }

    fn channel(&self, key: ChannelKey) -> Result<Channel, tonic::transport::Error> {
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(&key) {
            return Ok(channel.clone());
        }
        let (address, _, node) = &key;
        // Without keepalive, a connection to a node that vanished would block its requests for
        // minutes.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            .tcp_keepalive(Some(Duration::from_secs(10)))
            .http2_keep_alive_interval(Duration::from_secs(2))
            .keep_alive_timeout(Duration::from_secs(3))
            .keep_alive_while_idle(true)
            .initial_stream_window_size(4 * 1024 * 1024)
            .initial_connection_window_size(8 * 1024 * 1024);
        let channel = match node {
            Some(node) => self.environment.connect_to(*node, endpoint),
            None => self.environment.connect(endpoint),
        };
        channels.insert(key, channel.clone());
        Ok(channel)
    }
}
