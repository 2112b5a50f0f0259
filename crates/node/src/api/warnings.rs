//! Warnings for requests that take effect, but not as their sender expects.
//!
//! Each goes into the response. The node also logs it, because not every caller does.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use brama_core::{CircuitName, ClusterTime};
use brama_proto::v1;

use super::Api;

/// The shortest time between two lines of one kind in the log.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

const SESSION_OVERFLOW: &str = "the cluster's table of sessions is full, so reports of new sessions count \
    at least once, and a retry counts again; an admin can raise the limit max_sessions";

/// The comparisons of policies that a node remembers. A forgotten one is only made again.
const COMPARISONS: usize = 1 << 17;

/// Keeps warnings from being repeated too often. Cheap to clone.
#[derive(Clone)]
pub(super) struct Warnings {
    /// When each kind was logged last.
    logged_at: Arc<[Mutex<Option<Instant>>; 2]>,
    /// Hashes of a client, a circuit and a minute, each at the position that it determines.
    compared: Arc<[AtomicU32]>,
}

impl Default for Warnings {
    fn default() -> Self {
        Self {
            logged_at: Arc::default(),
            compared: (0..COMPARISONS).map(|_| AtomicU32::new(0)).collect(),
        }
    }
}

#[derive(Clone, Copy)]
enum Kind {
    SessionOverflow,
    Policy,
}

impl Warnings {
    /// Whether to compare the policy in a report of this client: once a minute, because clients
    /// repeat their registrations in each report.
    pub(super) fn compares(&self, instance: &str, name: &CircuitName, now: ClusterTime) -> bool {
        let mut hasher = DefaultHasher::new();
        (instance, name, now.as_micros() / 60_000_000).hash(&mut hasher);
        let hash = hasher.finish();
        let mark = (hash >> 32) as u32 | 1;
        self.compared[hash as usize % COMPARISONS].swap(mark, Relaxed) != mark
    }

    fn log(&self, kind: Kind, warning: String) -> String {
        let mut logged_at = self.logged_at[kind as usize].lock();
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            drop(logged_at);
            tracing::warn!("{warning}");
        }
        warning
    }
}

impl Api {
    /// The warning for a batch of this session that was just applied.
    pub(super) fn session_warning(&self, session: Option<u128>) -> Option<String> {
        session.filter(|id| self.replica.read(|machine| machine.overflows_sessions(*id)))?;
        Some(
            self.warnings
                .log(Kind::SessionOverflow, SESSION_OVERFLOW.to_owned()),
        )
    }

    /// The warning for the parts of registrations that the node has ignored. Each is a phrase.
    pub(super) fn policy_warning(&self, ignored: &[String]) -> Option<String> {
        if ignored.is_empty() {
            return None;
        }
        // The phrases contain the text of a client.
        let parts = ignored.join("; ").replace(char::is_control, "\u{fffd}");
        Some(
            self.warnings
                .log(Kind::Policy, format!("ignored in a registration: {parts}")),
        )
    }
}

pub(super) fn session_id(session: Option<&v1::Session>) -> Option<u128> {
    session?.id[..].try_into().ok().map(u128::from_be_bytes)
}
