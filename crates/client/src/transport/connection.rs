//! Makes a connection, and checks that it leads to a node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use http::Uri;
use tonic::transport::Endpoint;

use super::address;
use super::identify::{ConnectError, identify};
use super::nodes::{Node, Nodes};
use super::tls::{BoxError, Channel, Credentials};
use crate::outcome::reason;

/// The longest time to connect. It normally takes one round trip.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest time until a new connection has shown that it leads to a node. A busy node may need
/// it.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);
/// A node that was too slow gets this much more time in the next attempt. So the client leaves a
/// node that hangs soon, and still reaches one that is far away.
const SECOND_CHANCE: Duration = Duration::from_millis(1200);
/// The time between pings, also on an idle connection. By default tonic sends none, and waits for a
/// dead node forever.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// An unanswered ping ends the connection after this time.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Proxies add headers of up to 64 KiB. HTTP/2 counts 32 more bytes for each.
const MAX_HEADER_BYTES: u32 = 80 * 1024;

/// A connection, or the attempt to make it. All requests that wait for it share it, so a dead node
/// delays them by one connect timeout together, not by one after the other.
pub(super) type Connection = Shared<BoxFuture<'static, Result<Channel, ConnectError>>>;

/// One attempt to connect, before it begins.
pub(super) struct Attempt {
    /// Weak, because a node keeps its attempt.
    pub(super) nodes: Weak<Nodes>,
    pub(super) node: usize,
    pub(super) credentials: Credentials,
    /// By how many positions the addresses of a name are rotated.
    pub(super) rotation: usize,
    /// What each timeout gets in addition.
    pub(super) extra_time: Duration,
    /// Whether the connection is for a subscription. A node that refuses it may still serve calls.
    pub(super) is_extra: bool,
    /// The attempt stores what the node says here.
    pub(super) has_holds: Arc<AtomicBool>,
}

impl Attempt {
    pub(super) fn begin(mut self, node: &Node) -> Connection {
        if node.has_timed_out.load(Ordering::Relaxed) {
            self.extra_time += SECOND_CHANCE;
        }
        let (uri, address_index) = (node.uri.clone(), node.address_index);
        let attempt = async move {
            let result = self.connect(&uri, address_index).await;
            if let Some(nodes) = self.nodes.upgrade() {
                nodes.on_attempt(&nodes.get(self.node), result.as_ref().err(), self.is_extra);
            }
            result
        };
        attempt.boxed().shared()
    }

    async fn connect(&self, uri: &Uri, address_index: usize) -> Result<Channel, ConnectError> {
        let [connect_timeout, identify_timeout] =
            [CONNECT_TIMEOUT, IDENTIFY_TIMEOUT].map(|time| time + self.extra_time);
        let dialed = tokio::time::timeout(connect_timeout, self.dial(uri, address_index)).await;
        let (channel, address) = dialed
            .map_err(|_| ConnectError::timeout(format!("{uri}: connect timeout after {connect_timeout:?}")))?
            .map_err(|error| ConnectError::unreachable(format!("{uri}: {}", reason::of_error(&*error))))?;
        match tokio::time::timeout(identify_timeout, identify(channel.clone(), self.extra_time)).await {
            Ok(Ok(has_holds)) => {
                if let Some(has_holds) = has_holds {
                    self.has_holds.store(has_holds, Ordering::Relaxed);
                }
                Ok(channel)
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
                let refusal = tokio::time::timeout(CONNECT_TIMEOUT, self.credentials.refusal(uri)).await;
                let reason = refusal.ok().flatten().map_or(error.message, Arc::from);
                Err(ConnectError {
                    message: format!("{address}: {reason}").into(),
                    ..error
                })
            }
            Err(_) => Err(ConnectError::timeout(format!(
                "{address} accepts connections, but does not respond within {identify_timeout:?}"
            ))),
        }
    }

    /// Connects to the address that the name has at `address_index` now. Also describes that
    /// address.
    async fn dial(&self, uri: &Uri, address_index: usize) -> Result<(Channel, String), BoxError> {
        let addresses = address::resolve(uri, self.rotation).await?;
        let address = addresses
            .iter()
            .cycle()
            .nth(address_index)
            .ok_or("the name has no address")?;
        if let Some(nodes) = self.nodes.upgrade() {
            nodes.add_addresses(uri, addresses.len());
        }
        let endpoint = |target: Uri| {
            Endpoint::from(target)
                .origin(uri.clone())
                .tcp_nodelay(true)
                .http2_max_header_list_size(MAX_HEADER_BYTES)
                .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
                .keep_alive_timeout(KEEPALIVE_TIMEOUT)
                .keep_alive_while_idle(true)
        };
        let target = format!("http://{address}").parse()?;
        let channel = self.credentials.connect(uri, target, endpoint).await?;
        let description = match addresses.len() {
            1 => uri.to_string(),
            _ => format!("{uri} ({})", address.ip()),
        };
        Ok((channel, description))
    }
}
