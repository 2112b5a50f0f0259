//! Knows which nodes have an open connection on which they have sent entries or heartbeats.

use std::collections::BTreeMap;

use tokio::sync::watch;

/// The number of such connections of each node that has one. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct InboundConnections(watch::Sender<BTreeMap<u64, usize>>);

impl InboundConnections {
    /// Counts a connection of `node` until the result is dropped.
    pub(crate) fn count(&self, node: u64) -> CountedConnection {
        self.0.send_modify(|open| *open.entry(node).or_default() += 1);
        CountedConnection {
            connections: self.clone(),
            node,
        }
    }

    pub(crate) fn is_connected(&self, node: u64) -> bool {
        self.0.borrow().contains_key(&node)
    }

    /// Returns when `node` has a connection.
    pub(crate) async fn connected(&self, node: u64) {
        let _ = self.0.subscribe().wait_for(|open| open.contains_key(&node)).await;
    }

    /// Returns when `node` has no connection.
    pub(crate) async fn disconnected(&self, node: u64) {
        let _ = self
            .0
            .subscribe()
            .wait_for(|open| !open.contains_key(&node))
            .await;
    }
}

/// Lives as long as its connection.
#[derive(Debug)]
pub(crate) struct CountedConnection {
    connections: InboundConnections,
    node: u64,
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.connections
            .0
            .send_modify(|open| match open.get_mut(&self.node) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(open.remove(&self.node)),
            });
    }
}
