//! Bulk commands that are not done, and the results of the last ones.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::command::bulk::{Bulk, BulkStatus};
use crate::types::ids::{CircuitId, CircuitName};
use crate::types::time::ClusterTime;

/// Results that are kept for callers that wait for them.
const MAX_RESULTS: usize = 64;

/// Bulk commands, in the order in which they were applied. One is in progress at a time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct BulkQueue {
    /// The commands that are not done. The first one is in progress.
    pub(crate) pending: Vec<PendingBulk>,
    results: Vec<BulkStatus>,
}

/// A bulk command that is not done.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PendingBulk {
    pub(crate) command: Arc<Bulk>,
    pub(crate) started_at: ClusterTime,
    /// Circuits from this id on were registered after the command.
    pub(crate) end: CircuitId,
    /// The last name that was examined.
    pub(crate) position: Option<CircuitName>,
    pub(crate) status: BulkStatus,
}

impl BulkQueue {
    pub(crate) fn push(&mut self, command: PendingBulk) {
        self.pending.push(command);
    }

    /// Updates the command in progress. If it is done, the next one begins.
    pub(crate) fn update_first(&mut self, position: Option<CircuitName>, status: BulkStatus) {
        if status.is_done {
            self.pending.remove(0);
            self.results.push(status);
            if self.results.len() > MAX_RESULTS {
                self.results.remove(0);
            }
        } else if let Some(first) = self.pending.first_mut() {
            (first.position, first.status) = (position, status);
        }
    }

    pub(crate) fn status(&self, id: u128) -> Option<BulkStatus> {
        let pending = self.pending.iter().map(|pending| pending.status);
        let mut all = pending.chain(self.results.iter().copied());
        all.find(|status| status.id == id)
    }
}
