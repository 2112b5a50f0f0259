//! The nodes that a client knows, and whether its latest attempt on each has failed.
//!
//! Each address of an endpoint's name is a node. The list grows when a name has more addresses than
//! before. It never shrinks, so the number of a node stays valid.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use http::Uri;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::connection::Connection;
use super::identify::ConnectError;

/// How long an endpoint is not used after another kind of server answered there.
const OTHER_SERVER_PAUSE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Nodes {
    list: RwLock<Vec<Arc<Node>>>,
    are_down: watch::Sender<bool>,
    pub(super) last_error: Mutex<Option<Arc<str>>>,
}

#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) uri: Uri,
    /// Which of the addresses of the name this node has.
    pub(super) address_index: usize,
    pub(super) connection: Mutex<Option<Connection>>,
    /// Set while another kind of server answers at the address: since when, and what.
    other_server: Mutex<Option<(Instant, Arc<str>)>>,
    /// Whether the latest attempt to connect has failed before its timeout.
    is_down: AtomicBool,
    /// Whether that attempt has ended by its timeout.
    pub(super) has_timed_out: AtomicBool,
    /// When it last answered on a new connection.
    pub(super) connected_at: Mutex<Option<tokio::time::Instant>>,
}

impl Nodes {
    pub(super) fn new(endpoints: Vec<Uri>) -> Self {
        Self {
            list: RwLock::new(endpoints.into_iter().map(|uri| Node::new(uri, 0)).collect()),
            ..Self::default()
        }
    }

    pub(super) fn len(&self) -> usize {
        self.list.read().len()
    }

    pub(super) fn get(&self, node: usize) -> Arc<Node> {
        self.list.read()[node].clone()
    }

    /// The name of `uri` has this many addresses.
    pub(super) fn add_addresses(&self, uri: &Uri, addresses: usize) {
        let mut list = self.list.write();
        let counts = list
            .iter()
            .filter(|node| node.uri == *uri)
            .map(|node| node.address_index + 1);
        let known = counts.max().unwrap_or(0);
        list.extend((known..addresses).map(|address_index| Node::new(uri.clone(), address_index)));
    }

    pub(super) fn are_down(&self) -> bool {
        *self.are_down.borrow()
    }

    pub(super) async fn down(&self) {
        // The sender lives as long as `self`.
        let _ = self.are_down.subscribe().wait_for(|are_down| *are_down).await;
    }

    /// Remembers the end of an attempt to connect, and logs what is new.
    pub(super) fn on_attempt(&self, node: &Node, error: Option<&ConnectError>, is_extra: bool) {
        let other_server = error.filter(|error| error.is_other_server);
        let now = other_server.map(|error| (Instant::now(), error.message.clone()));
        let before = std::mem::replace(&mut *node.other_server.lock(), now);
        match error {
            Some(error) => *self.last_error.lock() = Some(error.message.clone()),
            None => *node.connected_at.lock() = Some(tokio::time::Instant::now()),
        }
        let is_down = error.is_some_and(|error| !error.is_timeout);
        node.has_timed_out
            .store(error.is_some() && !is_down, Ordering::Relaxed);
        if !(is_down && is_extra) {
            node.is_down.store(is_down, Ordering::Relaxed);
        }
        let has_changed = self.are_down.send_if_modified(|are_down| {
            let now = self
                .list
                .read()
                .iter()
                .all(|node| node.is_down.load(Ordering::Relaxed));
            std::mem::replace(are_down, now) != now
        });
        if let Some(error) = other_server.filter(|_| before.is_none()) {
            tracing::warn!("{}; the client tries other endpoints", error.message);
        } else if let Some(error) = error.filter(|_| has_changed && is_down) {
            tracing::warn!(error = &*error.message, "no node accepts a connection");
        }
    }
}

impl Node {
    fn new(uri: Uri, address_index: usize) -> Arc<Self> {
        Arc::new(Self {
            uri,
            address_index,
            ..Self::default()
        })
    }

    /// What answers in place of a node, if anything does.
    pub(super) fn other_server(&self) -> Option<Arc<str>> {
        self.other_server
            .lock()
            .as_ref()
            .map(|(_, message)| message.clone())
    }

    /// Fails while the address is not used, because another kind of server answered there.
    pub(super) fn check_pause(&self) -> Result<(), Arc<str>> {
        match &*self.other_server.lock() {
            Some((at, message)) if at.elapsed() < OTHER_SERVER_PAUSE => Err(message.clone()),
            _ => Ok(()),
        }
    }

    /// Drops the shared connection if it is this one.
    pub(super) fn forget(&self, connection: &Connection) {
        self.connection
            .lock()
            .take_if(|current| current.ptr_eq(connection));
    }
}
