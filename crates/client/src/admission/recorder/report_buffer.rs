//! Keeps the outcomes of a circuit until the next report takes them.
//!
//! The cluster needs outcomes in their order, but the position of a success after a success does
//! not matter. Such outcomes only raise a [counter](Counted), which is cheap, and join the queue of
//! items before the next outcome whose position does matter. See "Items" in
//! docs/internals/protocol.md.

use std::time::Instant;

use brama_core::command::ReportItem;
use brama_core::report::{Streams, Summary};
use brama_proto::view::calls_per_pick;

use super::rate_sample::ReportKind;
use crate::admission::failure_rule::FailureRule;
use crate::admission::gate::{Gate, Phase};
use crate::admission::outcomes::recorded::Outcomes;
use crate::admission::schedule::Urgency;

/// Outcomes of the current generation that are in no item yet.
#[derive(Debug, Default)]
pub(in crate::admission) struct Counted {
    pub(super) successes: u64,
    pub(super) ignored: u64,
    pub(in crate::admission) rejected: u64,
    pub(in crate::admission) streams: Streams,
    /// A serial number for the counted successes. It decides which of them are sampled.
    pub(super) number: u64,
    /// The calls since the last regular report, if the view has `every_calls`.
    calls: u32,
}

impl Gate {
    pub(super) fn append(
        &mut self,
        generation: Option<u64>,
        outcomes: Outcomes,
        rule: Option<FailureRule>,
        now: Instant,
    ) {
        if outcomes.is_spared {
            self.rate_alarm.add(generation, &of_successes(1), now);
        } else if rule != Some(FailureRule::Ignored) {
            self.rate_alarm.add(generation, &outcomes.summary, now);
        }
        self.pending.append(generation, outcomes, rule, &mut self.effects);
    }

    pub(super) fn append_unordered(&mut self, generation: Option<u64>, mut outcomes: Outcomes, now: Instant) {
        outcomes.is_unsampled = self.reporting.share.is_some();
        self.append(generation, outcomes, None, now);
    }

    /// Asks for a report after `every_calls` calls. The cluster needs a window of calls in time,
    /// and one large report of one client would fill it.
    pub(super) fn count_in_window(&mut self) {
        if self.reporting.every_calls > 0 {
            self.counted.calls = self.counted.calls.saturating_add(1);
            if self.counted.calls == self.reporting.every_calls {
                self.announce(Urgency::Early);
            }
        }
    }

    /// Moves the counted outcomes into an item. Returns whether any item waits.
    pub(crate) fn collect(&mut self, now: Instant) -> bool {
        let counted = &mut self.counted;
        let summary = Summary {
            ignored: std::mem::take(&mut counted.ignored),
            rejected: std::mem::take(&mut counted.rejected),
            ..of_successes(std::mem::take(&mut counted.successes))
        };
        let streams = std::mem::take(&mut counted.streams);
        if summary != Summary::default() || streams.completed > 0 {
            let outcomes = Outcomes {
                streams,
                ..summary.into()
            };
            self.append_unordered(self.reported_generation(), outcomes, now);
        }
        !self.pending.items.is_empty()
    }

    /// Passes the waiting items to `take`, which returns whether the batch has room for another.
    /// Returns false if items are left for the next batch.
    pub fn take_items(
        &mut self,
        kind: ReportKind,
        mut take: impl FnMut(ReportItem) -> bool,
        now: Instant,
    ) -> bool {
        self.collect(now);
        let mut is_regular = kind == ReportKind::Regular;
        if self.reporting.rates {
            // Rates count only regular reports. So an early one becomes regular if the cluster
            // needs the rate now.
            let is_full = (1..=self.counted.calls).contains(&self.reporting.every_calls);
            let is_due = std::mem::take(&mut self.rate_alarm.is_due) || is_full;
            let kind = if is_due { ReportKind::Regular } else { kind };
            if kind == ReportKind::Regular {
                self.counted.calls = 0;
            }
            self.pending
                .add_samples(kind, self.reported_generation(), &self.view);
        }
        // `calls_per_pick` tells the cluster for how many calls each sampled call stands.
        let load = self.reporting.load.then(|| self.load.report(now));
        let share = self.reporting.share.unwrap_or(1.0).min(self.max_share);
        while let Some(item) = self.pending.items.pop_front() {
            let mut item = item.into_item(&self.name);
            if load.is_some() {
                let details = item.details.get_or_insert_default();
                (details.load, details.calls_per_pick) = (load, calls_per_pick(share));
            }
            if !take(item) {
                if !self.pending.items.is_empty() {
                    return false;
                }
                // The next regular report can tell of unanswered calls.
                is_regular = false;
            }
        }
        if is_regular && let Some(item) = self.take_unanswered_item(now) {
            take(item);
        }
        // All outcomes are in this batch, so its answer ends a hold and the wait for a probe.
        self.hold.iter_mut().for_each(|hold| hold.is_sent = true);
        self.probes.on_sent();
        true
    }

    /// Handles the answer to the last batch, after its views. That can end a hold.
    pub fn on_batch_done(&mut self) {
        self.effects.wakes |= self.probes.on_answered();
        if self.hold.take_if(|hold| hold.is_sent).is_some() {
            self.effects.wakes = true;
            // If the answer was late, the offline breaker has decided meanwhile.
            if !self.offline.is_suspended && self.phase == Phase::Closed {
                self.offline.drop_breaker();
                self.obeyed_state = self.view.state;
            }
        }
    }

    /// Drops the items that wait, and counts their outcomes as lost.
    pub(crate) fn drop_items(&mut self) {
        let items = self.pending.items.drain(..);
        self.effects.dropped += items.map(|item| item.outcomes()).sum::<u64>();
    }
}

pub(super) fn of_successes(successes: u64) -> Summary {
    Summary {
        successes,
        leading_successes: successes,
        ..Summary::default()
    }
}
