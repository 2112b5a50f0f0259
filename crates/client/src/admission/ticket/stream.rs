//! Decides how the items of a stream count.
//!
//! While streams work, the first item counts as the success, so that the cluster learns of the
//! dependency's health without waiting for the end. After a stream has broken, they are judged by
//! their end, because each first item would otherwise reset the consecutive failures. See
//! docs/guide/streams.md.

use std::time::{Duration, Instant};

use brama_core::report::Outcome;

use super::{HeldPermit, Slot, Ticket};
use crate::admission::gate::Gate;
use crate::admission::outcomes::recorded::Outcomes;
use crate::admission::siblings::ProbeEnd;
use crate::base::lost_time::Stalled;

/// The bounds of the time for which a stream must flow to show that the dependency has recovered.
const MIN_FLOW: Duration = Duration::from_secs(3);
const MAX_FLOW: Duration = Duration::from_secs(30);

/// How far a call has come as a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    NoItem,
    /// The first item arrived at this time. The stream counts once it has flowed for long enough.
    Flowing(Instant),
    /// The stream has had an item, and only its end will count.
    Uncounted,
    /// An item has counted as a success.
    Counted,
}

impl Ticket {
    /// Whether [`Gate::on_item`] can still change anything.
    pub(crate) fn needs_items(&self) -> bool {
        matches!(self.progress, Progress::NoItem | Progress::Flowing(_))
    }
}

impl Gate {
    /// Handles an item of a stream, and returns the call's new ticket.
    pub fn on_item(&mut self, mut call: Ticket, stalled: impl Fn() -> Stalled, now: Instant) -> Ticket {
        let flow = self.longest_break.unwrap_or_default().saturating_mul(2);
        match call.progress {
            Progress::NoItem => {
                call = self.stop_timing(call, &stalled, now);
                // The fast path has read no clock, but a break needs the age of its stream.
                call.admitted_at = call.admitted_at.or_else(|| now.checked_sub(stalled().span));
                if let Some(Slot::Returned(micros)) = call.slot {
                    self.load.on_success(Duration::from_micros(micros.into()));
                }
                // Only a slow call still has its number.
                let can_count = call.number.is_none() && !call.permit.counts_only_in_totals();
                call.progress = match can_count && call.tests_recovery {
                    true => Progress::Flowing(now),
                    false => Progress::Uncounted,
                };
                if !can_count || call.is_probe() || !self.judges_by_first_item() {
                    return call;
                }
            }
            Progress::Flowing(since) if now >= since + flow.clamp(MIN_FLOW, MAX_FLOW) => {
                self.longest_break = None;
            }
            _ => return call,
        }
        self.end_probe(call, ProbeEnd::Success, now);
        let mut success = Outcomes::from(Outcome::Success);
        success.streams.first_items = 1;
        self.record(call, success, now);
        // A probe has used its permit, and goes on as an ordinary call.
        match &mut call.permit {
            HeldPermit::OfflineBreaker { permit, .. } => *permit = None,
            permit => *permit = HeldPermit::None,
        }
        call.progress = Progress::Counted;
        call
    }

    pub(super) fn judges_by_first_item(&self) -> bool {
        self.longest_break.is_none()
            && match self.settings.is_standalone {
                true => !self.offline.has_rates(),
                false => self.reporting.first_items,
            }
    }

    /// Notes whether the result of a call shows that streams break, or that they work again.
    pub(super) fn follow_breaks(&mut self, call: Ticket, result: &mut Outcomes, now: Instant) {
        let is_current = match call.permit {
            HeldPermit::TotalsOnly | HeldPermit::OverdueSibling => return,
            HeldPermit::OfflineBreaker { generation, .. } => self.offline.is_current(generation),
            HeldPermit::None | HeldPermit::Cluster(_) => true,
        };
        if result.summary.successes > 0 {
            self.longest_break
                .take_if(|_| is_current && call.generation == self.generation);
        } else if call.progress != Progress::NoItem && !self.spares(result) {
            self.longest_break = self.longest_break.max(call.age(now));
            result.streams.broken = 1;
        }
    }
}

#[cfg(test)]
mod tests;
