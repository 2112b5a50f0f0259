//! Loads the memory that reports will read into the processor's caches. It changes nothing.
//!
//! A report reads about a dozen pieces of memory that are not in the caches, and each read gives
//! the address of the next. Applied one by one, reports mostly wait for memory. Prefetching does
//! one step for many reports, then the next step, so that the processor waits for many reads at
//! once. `brama-bench size apply` measures the cost of a report.

use std::hint::black_box;
use std::sync::Arc;

use super::Machine;
use crate::circuit::Circuit;
use crate::command::{Command, ReportBatch, ReportItem};
use crate::tables::name_index::hash;
use crate::types::ids::CircuitId;

/// Prefetching fewer items or commands costs more than it saves.
const MIN_ITEMS: usize = 4;
/// The memory of more items would not stay in the processor's caches until it is used.
pub(super) const MAX_ITEMS: usize = 64;

/// The likely circuit of each prefetched report item. Another command of the same log entry can
/// change which circuit has the name.
#[derive(Debug, Default)]
pub(super) struct LikelyIds {
    /// Empty if nothing was prefetched.
    ids: Vec<Option<CircuitId>>,
    used: usize,
}

impl LikelyIds {
    /// The ids of the next report. Call it for every report, also for those that are refused.
    pub(super) fn next(&mut self, items: usize) -> &[Option<CircuitId>] {
        let from = self.used.min(self.ids.len());
        self.used += items;
        &self.ids[from..self.used.min(self.ids.len())]
    }
}

/// Large batches are prefetched by themselves, small ones together with other commands.
pub(super) fn is_large(batch: &ReportBatch) -> bool {
    batch.items.len() >= MIN_ITEMS
}

impl Machine {
    /// Prefetches the items of all small reports among these commands.
    pub(super) fn prefetch_commands(&self, commands: &[Command]) -> LikelyIds {
        if commands.len() < MIN_ITEMS {
            return LikelyIds::default();
        }
        let small = commands.iter().filter_map(|command| match command {
            Command::Report(batch) if !is_large(batch) => Some(&batch.items),
            _ => None,
        });
        self.prefetch(small.flatten())
    }

    /// Prefetches at most [`MAX_ITEMS`] items of a large report.
    pub(super) fn prefetch_items(&self, items: &[ReportItem]) -> LikelyIds {
        self.prefetch(items.iter())
    }

    fn prefetch<'a>(&self, items: impl Iterator<Item = &'a ReportItem>) -> LikelyIds {
        let Some(index) = self.circuits.index() else {
            return LikelyIds::default();
        };
        // Each step must be a loop of its own: only independent reads overlap.
        let hashes: Vec<u64> = items.map(|item| hash(&item.name)).collect();
        let ids: Vec<_> = hashes.iter().map(|hash| index.first_with_hash(*hash)).collect();
        let known = ids.iter().flatten();
        let circuits: Vec<&Arc<Circuit>> = known.filter_map(|id| self.circuits.get(*id)).collect();
        black_box(
            circuits
                .iter()
                .map(|circuit| circuit.prefetch())
                .fold(0, u64::wrapping_add),
        );
        let rule_states = circuits.iter().filter_map(|circuit| circuit.rule_state.as_ref());
        let windows = rule_states.filter_map(|state| state.window.as_ref());
        black_box(windows.map(|window| window.prefetch()).fold(0, u64::wrapping_add));
        // Each report adds an event, which removes the oldest one.
        black_box(self.state.events.prefetch_oldest(ids.len()));
        LikelyIds { ids, used: 0 }
    }
}
