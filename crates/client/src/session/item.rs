//! Outcomes to report, and how items are merged.

use std::sync::Arc;
use std::time::Duration;

use brama_core::command::{PermitId, ReportItem};
use brama_core::limits::{
    MAX_METADATA_ENTRIES, MAX_METADATA_KEY_BYTES, MAX_METADATA_VALUE_BYTES, MAX_REASON_BYTES,
};
use brama_core::report::meaning::Facts;
use brama_core::report::{Order, Outcome, Summary};
use brama_core::types::text::cut;
use brama_core::{CircuitName, Name, Refusal, check_reason};
use brama_proto::convert::class_name;

use crate::admission::outcomes::item_details;
use crate::outcome::secrets::fitting_reason;

/// Outcomes of one circuit, in order.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct Item(pub(crate) ReportItem);

impl Item {
    /// The outcomes in `summary`.
    pub fn new(name: CircuitName, summary: Summary) -> Self {
        Self(ReportItem::new(name, summary))
    }

    /// An item with one outcome.
    pub fn of(name: CircuitName, outcome: Outcome) -> Self {
        Self::new(name, Summary::of(outcome))
    }

    /// The generation in which the calls were admitted. If the circuit has changed its state since,
    /// the outcomes are added to the totals only. Without a generation they always count.
    pub fn at(mut self, generation: u64) -> Self {
        self.0.generation = Some(generation);
        self
    }

    /// The permit of the call. Such an item has one outcome.
    pub fn with_permit(mut self, permit: PermitId) -> Self {
        self.0.permit = Some(permit);
        self
    }

    /// The reason of the last failure, cut at 1 KiB.
    pub fn because(mut self, reason: impl Into<Arc<str>>) -> Self {
        let reason = reason.into();
        let fits = reason.len() <= MAX_REASON_BYTES;
        self.0.reason = Some(if fits { reason } else { fitting_reason(&reason) });
        self
    }

    /// The class of all failures, such as `timeout` or `503`: at most 64 bytes. Longer names are
    /// cut, and control characters are removed. The policy of the circuit can have a rule for it.
    pub fn class(mut self, class: impl AsRef<str>) -> Self {
        let failures = self.0.summary.failures;
        let class = class_name(class.as_ref()).filter(|_| failures > 0);
        let details = self.0.details.get_or_insert_default();
        details.classes = class.map(|class| (class, failures)).into_iter().collect();
        self
    }

    /// The time after which the dependency asks to try again. If the policy has
    /// `honor_retry_after`, a failure opens the circuit at once for this time.
    pub fn retry_after(mut self, after: Duration) -> Self {
        let ms = u64::try_from(after.as_millis()).unwrap_or(u64::MAX);
        self.0.details.get_or_insert_default().retry_after_ms = Some(ms);
        self
    }

    /// Adds an entry to the event's metadata; it replaces the circuit's entry with the same key.
    ///
    /// The limits of the circuit's metadata apply. A value that is too long is cut, and an entry
    /// that exceeds another limit is left out. The outcome counts in any case.
    pub fn with_metadata(mut self, key: impl AsRef<str>, value: impl AsRef<str>) -> Self {
        let metadata = &mut self.0.metadata;
        let (key, value) = (key.as_ref(), cut(value.as_ref(), MAX_METADATA_VALUE_BYTES));
        let has_capacity = metadata.len() < MAX_METADATA_ENTRIES || metadata.get(key).is_some();
        if (1..=MAX_METADATA_KEY_BYTES).contains(&key.len()) && has_capacity {
            metadata.insert(key, value);
        }
        self
    }

    /// Checks what the cluster would refuse the whole batch for.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        self.0.name.validate()?;
        self.0.summary.validate()?;
        check_reason(self.0.reason.as_deref())?;
        if let Some(details) = &self.0.details {
            details.validate(&self.0.summary)?;
        }
        self.0.metadata.validate()
    }

    /// The number of outcomes, for the client's statistics.
    pub(crate) fn outcomes(&self) -> u64 {
        self.0.summary.calls()
            + self
                .0
                .details
                .as_ref()
                .map_or(0, |details| details.streams.completed)
    }

    /// An upper estimate of the item's bytes in a request.
    pub(crate) fn cost_bytes(&self) -> usize {
        let item = &self.0;
        let name = item.name.identifier.len() + item.name.scope.as_ref().map_or(0, |scope| scope.len());
        let metadata: usize = item
            .metadata
            .iter()
            .map(|(key, value)| key.len() + value.len() + 16)
            .sum();
        let details = item.details.as_ref().map_or(0, |details| {
            let bytes = |classes: &[(Name, u64)], order: &Order| {
                64 + classes.iter().map(|(class, _)| class.len() + 16).sum::<usize>()
                    + 5 * order.encoded().len()
            };
            let results = details.results.as_ref();
            details
                .facts
                .iter()
                .map(|group| 96 + facts_bytes(&group.shared))
                .sum::<usize>()
                + bytes(&details.classes, &details.order)
                + 24 * details.client_errors.iter().count()
                + results.map_or(0, |results| 64 + bytes(&results.classes, &results.order))
        });
        200 + name + metadata + details + item.reason.as_ref().map_or(0, |reason| reason.len())
    }
}

/// An upper estimate of the bytes of facts in a request.
fn facts_bytes(facts: &Facts) -> usize {
    let names: usize = facts
        .codes
        .iter()
        .chain(&facts.types)
        .map(|name| name.len() + 4)
        .sum();
    64 + names + facts.members.iter().map(facts_bytes).sum::<usize>()
}

/// Merges items without changing their effect. Also returns, for each given item, the index of the
/// item that it was merged into.
///
/// Only the order of items of the same circuit matters. So an item is merged into the last one of
/// its circuit if they differ only in outcomes and reason, and the same rule of the policy judges
/// their failures. An item with a permit is never merged.
pub(crate) fn merge(items: Vec<Item>) -> (Vec<ReportItem>, Vec<usize>) {
    let mut merged: Vec<ReportItem> = Vec::new();
    let mut last = std::collections::HashMap::<CircuitName, usize>::new();
    let mut merged_into = Vec::with_capacity(items.len());
    for Item(item) in items {
        let index = match last.get(&item.name) {
            Some(&index) if can_merge(&merged[index], &item) => {
                let into = &mut merged[index];
                into.details = item_details::joined(into, &item).unwrap_or_default();
                into.summary = into.summary.then(&item.summary);
                if item.reason.is_some() {
                    into.reason = item.reason;
                }
                index
            }
            _ => {
                last.insert(item.name.clone(), merged.len());
                merged.push(item);
                merged.len() - 1
            }
        };
        merged_into.push(index);
    }
    (merged, merged_into)
}

fn can_merge(earlier: &ReportItem, later: &ReportItem) -> bool {
    earlier.permit.is_none()
        && later.permit.is_none()
        && earlier.generation == later.generation
        && earlier.metadata == later.metadata
        && item_details::joined(earlier, later).is_some()
        // The merged summary must still be valid.
        && earlier.summary.then(&later.summary).validate().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(name: &str, outcome: Outcome) -> Item {
        Item::of(CircuitName::new(None, name).unwrap(), outcome)
    }

    #[test]
    fn outcomes_of_one_circuit_are_merged() {
        use Outcome::{Failure, Success};
        let (merged, merged_into) = merge(vec![
            item("a", Failure).because("first"),
            item("b", Success),
            item("a", Failure).because("second"),
            item("a", Success),
        ]);
        assert_eq!(merged_into, [0, 1, 0, 0]);
        assert_eq!(merged[0].summary, Summary::of_all([Failure, Failure, Success]));
        assert_eq!(merged[0].reason.as_deref(), Some("second"));
        assert_eq!(merged[1].summary, Summary::of(Success));
    }

    #[test]
    fn items_with_other_generations_permits_or_metadata_are_not_merged() {
        use Outcome::Failure;
        let (merged, merged_into) = merge(vec![
            item("a", Failure).at(1),
            item("a", Failure).at(2),
            item("a", Failure).at(1),
            item("a", Failure).at(1).with_permit(PermitId(7)),
            item("a", Failure).at(1),
            item("a", Failure).at(1).with_metadata("k", "v"),
        ]);
        // The third item is not merged into the first: that would change its order with the second.
        assert_eq!(merged_into, [0, 1, 2, 3, 4, 5]);
        assert_eq!(merged.iter().map(|item| item.summary.failures).sum::<u64>(), 6);
    }

    #[test]
    fn a_long_reason_is_cut_between_characters() {
        let reason = "ż".repeat(1000);
        let fitting = fitting_reason(&reason);
        assert_eq!(fitting.len(), 1024);
        assert!(fitting.chars().all(|c| c == 'ż'));
        assert_eq!(&*fitting_reason("short"), "short");
    }
}
