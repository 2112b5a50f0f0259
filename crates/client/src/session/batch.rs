//! The items of one report, and the callers that wait for its reply.

use std::sync::Arc;

use brama_core::command::reply::ItemReply;
use brama_core::limits::MAX_REPORT_ITEMS;
use tokio::sync::oneshot;

use crate::session::cache::CachedCircuit;
use crate::session::item::Item;
use crate::types::error::Error;

/// Bytes of the items in one batch. This is half of what a request may have, because the size of an
/// item is an estimate.
const MAX_BATCH_BYTES: usize = 512 * 1024;

#[derive(Default)]
pub(super) struct Batch {
    pub(super) items: Vec<Item>,
    /// The origin of each item.
    pub(super) origins: Vec<Origin>,
    pub(super) flushes: Vec<oneshot::Sender<()>>,
    /// Whether the node may delay the batch for a moment.
    pub(super) can_wait: bool,
    bytes: usize,
}

/// Where an item comes from, and gets its reply.
pub(super) enum Origin {
    Caller(ReplySender),
    Circuit(Arc<CachedCircuit>),
}

pub(super) type ReplySender = oneshot::Sender<Result<ItemReply, Error>>;

impl Batch {
    pub(super) fn has_capacity(&self) -> bool {
        self.items.len() < MAX_REPORT_ITEMS && self.bytes < MAX_BATCH_BYTES
    }

    pub(super) fn add(&mut self, item: Item, origin: Origin) {
        self.bytes += item.cost_bytes();
        if let Origin::Circuit(circuit) = &origin {
            // The request names the circuit a second time.
            let name = circuit.name();
            self.bytes += name.identifier.len() + name.scope.as_ref().map_or(0, |scope| scope.len());
        }
        #[cfg(feature = "metrics")]
        {
            crate::base::metrics::add_outcomes(&item.0);
            if let Origin::Circuit(circuit) = &origin {
                circuit.shown.export();
            }
        }
        self.push(item, origin);
    }

    /// Adds an item that was in a batch before.
    pub(super) fn push(&mut self, item: Item, origin: Origin) {
        self.items.push(item);
        self.origins.push(origin);
    }

    /// The cached circuits of the items. Those of a circuit follow each other, so it comes once.
    pub(super) fn circuits(&self) -> Vec<Arc<CachedCircuit>> {
        let circuits = self.origins.iter().filter_map(|origin| match origin {
            Origin::Circuit(circuit) => Some(circuit.clone()),
            Origin::Caller(_) => None,
        });
        let mut circuits: Vec<_> = circuits.collect();
        circuits.dedup_by(|a, b| Arc::ptr_eq(a, b));
        circuits
    }

    pub(super) fn outcomes(&self) -> u64 {
        self.items.iter().map(Item::outcomes).sum()
    }
}
