//! Closes the connection that has been idle for longest when a new one arrives at a full node.
//!
//! A connection with a request, a stream or an unwritten response is never chosen. The chosen one
//! [closes gracefully](super::graceful), because its client can still be reading a response.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use crate::connection::idle::Exchanges;

/// The time between two searches that find nothing. A search reads all connections.
const SEARCH_INTERVAL: Duration = Duration::from_millis(50);

/// The connections within the limit.
#[derive(Default)]
pub(crate) struct IdleConnections {
    all: Vec<Weak<Exchanges>>,
    /// The idle ones at the last search, with the start of that time. The longest idle one is last.
    found: Vec<(Instant, Weak<Exchanges>)>,
    searched_at: Option<Instant>,
}

impl IdleConnections {
    pub(crate) fn add(&mut self, connection: &Arc<Exchanges>) {
        if self.all.len() == self.all.capacity() {
            self.all.retain(|each| each.strong_count() > 0);
            self.all.reserve(self.all.len());
        }
        self.all.push(Arc::downgrade(connection));
    }

    /// Asks the connection that has been idle for longest to close. Returns whether there is one.
    pub(crate) fn close_longest(&mut self) -> bool {
        self.close_found() || (self.search() && self.close_found())
    }

    fn close_found(&mut self) -> bool {
        while let Some((since, connection)) = self.found.pop() {
            if let Some(connection) = connection
                .upgrade()
                .filter(|each| each.idle_since() == Some(since))
            {
                connection.ask_to_close();
                return true;
            }
        }
        false
    }

    /// Returns whether it has searched.
    fn search(&mut self) -> bool {
        if self.searched_at.is_some_and(|at| at.elapsed() < SEARCH_INTERVAL) {
            return false;
        }
        self.searched_at = Some(Instant::now());
        let idle = |each: &Weak<Exchanges>| Some((each.upgrade()?.idle_since()?, each.clone()));
        self.found = self.all.iter().filter_map(idle).collect();
        self.found
            .sort_unstable_by_key(|(since, _)| std::cmp::Reverse(*since));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_longest_idle_connection_closes_first_and_no_busy_one() {
        let mut idle = IdleConnections::default();
        let [streaming, regular, older, newer] = [(); 4].map(|()| Arc::new(Exchanges::new()));
        let _stream = streaming.begin();
        for (connection, requests) in [(&streaming, 0), (&regular, 9), (&older, 1), (&newer, 1)] {
            idle.add(connection);
            (0..requests).for_each(|_| drop(connection.begin()));
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert!(!idle.close_longest(), "their next requests can be on the way");
        tokio::time::sleep(Duration::from_secs(1)).await;
        for next in [older, newer] {
            assert!(idle.close_longest() && next.is_asked_to_close());
        }
        assert!(!idle.close_longest());
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(idle.close_longest() && regular.is_asked_to_close());
        assert!(!streaming.is_asked_to_close());
    }
}
