//! Connections to the nodes, and the choice of a node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use brama_proto::authorization::BearerToken;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::address;
use super::attempt_error::{AttemptError, Unavailable};
use super::connection::Attempt;
use super::nodes::Nodes;
use super::tls::{Channel, Credentials};
use crate::types::error::Error;

/// One connection to each node, and the node to use first.
///
/// A connection is made when it is needed, and replaced when it breaks.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    /// Empty for a standalone client.
    nodes: Arc<Nodes>,
    /// The addresses of each name are rotated by this number, so that clients spread over them.
    pub(crate) rotation: usize,
    preferred: AtomicUsize,
    moved: Notify,
    /// What the last new connection has found.
    pub(crate) has_holds: Arc<AtomicBool>,
    extra_time_ms: AtomicU32,
    /// After the loss of a node, reports that can wait do so until this time.
    pub(crate) reconnect_at: Mutex<Option<tokio::time::Instant>>,
    /// When a warning of a node was logged last.
    warned_at: Mutex<Option<Instant>>,
    credentials: Credentials,
}

impl Pool {
    /// `endpoints`: each `host:port` or `http://host:port`, or `https://` if connections are
    /// encrypted. They are tried in this order.
    pub(crate) fn new(endpoints: &[String], credentials: Credentials) -> Result<Self, Error> {
        let endpoints = endpoints
            .iter()
            .map(|text| address::parse(text, &credentials))
            .collect::<Result<Vec<_>, _>>()?;
        if endpoints.is_empty() {
            return Err(Error::InvalidEndpoint {
                endpoint: String::new(),
            });
        }
        Ok(Self {
            nodes: Arc::new(Nodes::new(endpoints)),
            credentials,
            ..Self::default()
        })
    }

    pub(crate) fn is_standalone(&self) -> bool {
        self.len() == 0
    }

    /// Fails for a standalone client.
    pub(crate) fn check_cluster(&self) -> Result<(), Error> {
        if !self.is_standalone() {
            return Ok(());
        }
        Err(Error::Unreachable {
            endpoints: 0,
            waited: Duration::ZERO,
            message: "this request needs a cluster, and the client is standalone".to_owned(),
        })
    }

    /// Whether the latest attempt on every node has failed, and not by a timeout.
    pub(crate) fn is_down(&self) -> bool {
        self.nodes.are_down()
    }

    pub(crate) async fn down(&self) {
        self.nodes.down().await;
    }

    /// Waits until [`Pool::is_down`] also after one more attempt on every node.
    pub(crate) async fn stays_down(&self) {
        loop {
            self.down().await;
            futures::future::join_all((0..self.len()).map(|node| self.channel(node))).await;
            if self.is_down() {
                return;
            }
        }
    }

    /// See [`Client::last_error`](crate::Client::last_error).
    pub(crate) fn last_error(&self) -> Option<Arc<str>> {
        self.nodes.last_error.lock().clone()
    }

    /// Returns whether the last error was another one.
    pub(crate) fn set_last_error(&self, error: &str) -> bool {
        let before = self.nodes.last_error.lock().replace(error.into());
        before.as_deref() != Some(error)
    }

    /// A node does not serve `brama.v1.Fleet`, because the feature level of its cluster is too low.
    /// Its message says what to do.
    pub(crate) fn on_low_level(&self, status: &tonic::Status) {
        if self.set_last_error(status.message()) {
            tracing::warn!(
                error = status.message(),
                "the cluster does not serve this client, which decides alone"
            );
        }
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

    /// Prefers `node`, also for the requests that still wait for a connection to another one.
    pub(crate) fn move_to(&self, node: usize) {
        self.preferred.store(node, Ordering::Relaxed);
        self.moved.notify_waiters();
    }

    /// As [`Pool::channel`]. If the client [moves](Pool::move_to) meanwhile, `node` follows.
    pub(super) async fn moving_channel(&self, node: &mut usize) -> Result<Channel, Arc<str>> {
        loop {
            tokio::select! {
                biased;
                channel = self.channel(*node) => return channel,
                () = self.moved.notified() => *node = self.preferred(),
            }
        }
    }

    /// When `node` last answered on a new connection.
    pub(crate) fn connected_at(&self, node: usize) -> Option<tokio::time::Instant> {
        *self.nodes.get(node).connected_at.lock()
    }

    /// What each timeout gets in addition. If a large fleet gives up on a busy node, its new
    /// connections make all nodes busier.
    pub(crate) fn extra_time(&self) -> Duration {
        Duration::from_millis(self.extra_time_ms.load(Ordering::Relaxed).into())
    }

    /// Whether the node has a hundred clients or more. What all of them do at once can overload it.
    pub(crate) fn is_node_busy(&self) -> bool {
        self.extra_time() >= Duration::from_millis(200)
    }

    pub(crate) fn set_extra_time_ms(&self, ms: u32) {
        self.extra_time_ms.store(ms, Ordering::Relaxed);
    }

    /// The shared connection to `node`.
    ///
    /// # Errors
    /// The error of the connect attempt. Nothing was sent.
    pub(crate) async fn channel(&self, node: usize) -> Result<Channel, Arc<str>> {
        let (number, node) = (node, self.nodes.get(node));
        node.check_pause()?;
        let begin = || self.attempt(number, false).begin(&node);
        let connection = node.connection.lock().get_or_insert_with(begin).clone();
        match connection.clone().await {
            Ok(channel) => Ok(channel),
            Err(error) => {
                node.forget(&connection);
                Err(error.message)
            }
        }
    }

    fn attempt(&self, node: usize, is_extra: bool) -> Attempt {
        Attempt {
            nodes: Arc::downgrade(&self.nodes),
            node,
            credentials: self.credentials.clone(),
            rotation: self.rotation,
            extra_time: self.extra_time(),
            is_extra,
            has_holds: self.has_holds.clone(),
        }
    }

    /// Drops a broken connection, so that the next request makes a new one. A channel that
    /// reconnects by itself lets its callers wait one after the other.
    pub(crate) fn drop_connection(&self, node: usize) {
        self.nodes.get(node).connection.lock().take();
    }

    /// A new connection to `node` for a single stream. A stream that is read slowly fills the flow
    /// control window of its connection, and would block others.
    ///
    /// # Errors
    /// The error of the connect attempt. Nothing was sent.
    pub(crate) async fn dedicated_channel(&self, node: usize) -> Result<Channel, Arc<str>> {
        let (number, node) = (node, self.nodes.get(node));
        node.check_pause()?;
        let connected = self.attempt(number, true).begin(&node).await;
        connected.map_err(|error| error.message)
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

    /// Adds to an error that no node responded which endpoints do not lead to a node.
    pub(crate) fn explain(&self, mut error: Error) -> Error {
        if let Error::Unreachable { message, .. } = &mut error {
            for node in 0..self.len() {
                if let Some(more) = self.nodes.get(node).other_server()
                    && !message.contains(&*more)
                {
                    message.push_str("; ");
                    message.push_str(&more);
                }
            }
        }
        error
    }

    pub(crate) fn address(&self, node: usize) -> String {
        self.nodes.get(node).uri.to_string()
    }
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
