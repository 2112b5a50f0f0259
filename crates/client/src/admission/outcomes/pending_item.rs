//! A report item that is still being filled. See "Items" in docs/internals/protocol.md.

use brama_core::command::{PermitId, ReportItem};
use brama_core::limits::{MAX_CLASSES, MAX_OUTCOMES};
use brama_core::report::meaning::{Facts, Group, MAX_FACTS};
use brama_core::report::{CallResults, ClientErrors, Order, ReportDetails, Streams, Summary};
use brama_core::{CircuitName, Metadata, Name};

use super::recorded::Outcomes;
use crate::admission::outcomes::item_details::{joined_order, joined_streams};
use crate::outcome::secrets::Reason;

/// Outcomes of calls that were admitted in the same generation.
#[derive(Debug, Default)]
pub(in crate::admission) struct PendingItem {
    /// `None`: the client did not know the generation, so the cluster uses its current one.
    pub(in crate::admission) generation: Option<u64>,
    /// Set if the item has the outcome of a probe.
    pub(in crate::admission) permit: Option<PermitId>,
    /// Counts each call once. A slow call counts here as slow, and not as a success or a failure.
    pub(in crate::admission) calls: CallResults,
    /// As `calls`, but a slow call counts by its end. Without slow calls, it is not sent.
    pub(in crate::admission) results: CallResults,
    /// The sampled calls, which are unrelated to `sample`. `None`: the client does not sample.
    pub(in crate::admission) sampled: Option<Summary>,
    reason: Option<Reason>,
    /// The longest time to retry that the dependency has stated.
    retry_after_ms: Option<u64>,
    /// The failures, grouped by class and facts. The group of the newest failure comes last.
    facts: Vec<Group<Facts>>,
    /// The successes in `results` that were responses with a 4xx.
    client_errors: ClientErrors,
    streams: Streams,
    /// The failures that are client errors, and count as good calls for a rate.
    pub(in crate::admission) spared: u64,
}

impl PendingItem {
    pub(in crate::admission) fn new(
        generation: Option<u64>,
        permit: Option<PermitId>,
        outcomes: Outcomes,
    ) -> Self {
        let mut item = Self {
            generation,
            permit,
            ..Self::default()
        };
        item.add(outcomes, false);
        item
    }

    /// `keeps_order`: whether the item lists the order of its successes and failures.
    pub(in crate::admission) fn add(&mut self, outcomes: Outcomes, keeps_order: bool) {
        let has_failures = self.results.summary.failures > 0;
        // Until the first call that is not sampled, all calls have counted as sampled.
        if outcomes.is_unsampled {
            self.sampled.get_or_insert(self.results.summary);
        } else if let Some(sampled) = &mut self.sampled {
            *sampled = sampled.then(&outcomes.summary);
        }
        // `calls` has that call already as slow.
        if !outcomes.ends_slow_call {
            add(&mut self.calls, &outcomes, keeps_order);
        }
        // A slow call enters `results` at its end. But the end of a slow probe is never reported.
        if outcomes.summary.slow == 0 || self.permit.is_some() {
            add(&mut self.results, &outcomes, keeps_order);
        }
        self.streams = joined_streams(self.streams, outcomes.streams);
        self.spared += u64::from(outcomes.is_spared);
        if let Some(status) = outcomes.client_error {
            self.client_errors.add(status, outcomes.summary.successes);
        }
        if let Some(facts) = outcomes.facts {
            self.add_facts(Group {
                class: outcomes.class,
                failures: outcomes.summary.failures,
                shared: *facts,
            });
        }
        // The reason of a slow call does not replace that of a failure.
        if outcomes.reason.is_some() && (outcomes.summary.failures > 0 || !has_failures) {
            self.reason = outcomes.reason;
        }
        self.retry_after_ms = self.retry_after_ms.max(outcomes.retry_after_ms);
    }

    /// Appends a stale item to this stale one. The totals need no order. Classes and facts stay as
    /// far as they fit, because they show client errors.
    pub(in crate::admission) fn add_stale(&mut self, later: Self) {
        for (own, later) in [(&mut self.calls, later.calls), (&mut self.results, later.results)] {
            *own = CallResults {
                summary: own.summary.then(&later.summary),
                classes: std::mem::take(&mut own.classes),
                ..CallResults::default()
            };
            for (class, failures) in &later.classes {
                add_class(own, class, *failures);
            }
        }
        for group in later.facts {
            if group.class.is_none() || self.names(group.class.as_ref()) {
                self.add_facts(group);
            }
        }
        self.client_errors.merge(&later.client_errors);
        self.streams = joined_streams(self.streams, later.streams);
        self.reason = later.reason.or(self.reason.take());
        self.retry_after_ms = None;
    }

    /// Whether [`PendingItem::add_stale`] would keep all classes and facts of `later`.
    pub(in crate::admission) fn keeps_details_of(&self, later: &Self) -> bool {
        let classes = later.results.classes.iter();
        let new_classes = classes.filter(|(class, _)| !self.names(Some(class))).count();
        let is_new = |group: &&Group<Facts>| self.group_of(group.class.as_ref(), &group.shared).is_none();
        self.results.classes.len() + new_classes <= MAX_CLASSES
            && self.facts.len() + later.facts.iter().filter(is_new).count() <= MAX_FACTS
    }

    /// Moves the group of these failures to the end. A new group is dropped if the list is full.
    fn add_facts(&mut self, mut group: Group<Facts>) {
        if let Some(at) = self.group_of(group.class.as_ref(), &group.shared) {
            group.failures += self.facts.remove(at).failures;
        }
        if self.facts.len() < MAX_FACTS {
            self.facts.push(group);
        }
    }

    fn names(&self, class: Option<&Name>) -> bool {
        self.results.classes.iter().any(|(known, _)| Some(known) == class)
    }

    /// Whether all counts stay within the cluster's bound if these outcomes are added.
    pub(in crate::admission) fn has_capacity(&self, added: &Summary) -> bool {
        [&self.calls, &self.results].into_iter().all(|own| {
            let sum = own.summary.then(added);
            let counts = [sum.failures, sum.successes, sum.ignored, sum.rejected, sum.slow];
            counts.into_iter().all(|count| count <= MAX_OUTCOMES)
        })
    }

    pub(in crate::admission) fn can_name(&self, class: Option<&Name>) -> bool {
        self.results.classes.len() < MAX_CLASSES || self.names(class)
    }

    /// Whether the item has no entry left for the facts of these outcomes.
    pub(in crate::admission) fn would_lose_facts(&self, outcomes: &Outcomes) -> bool {
        let is_new = |facts| self.group_of(outcomes.class.as_ref(), facts).is_none();
        self.facts.len() >= MAX_FACTS && outcomes.facts.as_deref().is_some_and(is_new)
    }

    /// Failures belong to one group even if their durations or their times to retry differ.
    fn group_of(&self, class: Option<&Name>, facts: &Facts) -> Option<usize> {
        let flags = |facts: &Facts| {
            (
                facts.status,
                facts.number,
                facts.timeout,
                facts.network,
                facts.fatal,
                facts.retry_after_ms.is_some(),
            )
        };
        self.facts.iter().position(|group| {
            group.class.as_ref() == class
                && flags(&group.shared) == flags(facts)
                && group.shared.codes == facts.codes
                && group.shared.sqlstate == facts.sqlstate
                && group.shared.types == facts.types
                && group.shared.members == facts.members
        })
    }

    /// The number of outcomes, for the client's statistics.
    pub(in crate::admission) fn outcomes(&self) -> u64 {
        self.calls.summary.calls() + self.streams.completed
    }

    /// No outcome may be added to an item with a sample.
    pub(in crate::admission) fn has_sample(&self) -> bool {
        self.calls.sample.is_some() || self.results.sample.is_some()
    }

    pub(in crate::admission) fn into_item(self, name: &CircuitName) -> ReportItem {
        let details = ReportDetails {
            results: (self.results != self.calls).then(|| Box::new(self.results)),
            sample: self.calls.sample,
            classes: self.calls.classes,
            order: self.calls.order,
            retry_after_ms: self.retry_after_ms,
            // The message names the sampled calls after the rule that counts them.
            consecutive: self.sampled,
            facts: self.facts,
            client_errors: self.client_errors,
            streams: self.streams,
            ..ReportDetails::default()
        };
        ReportItem {
            name: name.clone(),
            generation: self.generation,
            permit: self.permit,
            summary: self.calls.summary,
            // Only the cleaned form leaves the process.
            reason: self.reason.and_then(Reason::into_public),
            metadata: Metadata::new(),
            details: details.boxed(),
        }
    }
}

fn add(calls: &mut CallResults, outcomes: &Outcomes, keeps_order: bool) {
    let order = std::mem::take(&mut calls.order);
    if keeps_order {
        // It stays empty if the summary shows the order, or if the list would be too long.
        calls.order = joined_order((order, &calls.summary), (Order::default(), &outcomes.summary));
    }
    calls.summary = calls.summary.then(&outcomes.summary);
    if let Some(class) = &outcomes.class {
        add_class(calls, class, outcomes.summary.failures);
    }
}

/// If the list of classes is full, the failures count without a class.
fn add_class(calls: &mut CallResults, class: &Name, failures: u64) {
    if let Some((_, sum)) = calls.classes.iter_mut().find(|(known, _)| known == class) {
        *sum += failures;
    } else if calls.classes.len() < MAX_CLASSES {
        calls.classes.push((class.clone(), failures));
    }
}
