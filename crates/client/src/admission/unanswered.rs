//! Tracks calls that the program cancels before the dependency answers.
//!
//! They do not count as failures, but they can be the only sign of a hang. So they feed the
//! [throttle](super::throttle), and the cluster gets their number for the circuit's status. See
//! "Cancelled calls" in docs/internals/protocol.md.

use std::time::{Duration, Instant};

use brama_core::circuit::StateName;
use brama_core::command::ReportItem;
use brama_core::report::{Summary, Unanswered};

use super::decide::Inside;
use super::gate::{Gate, OnUnreachable};
use super::outcomes::STALE_GENERATION;
use super::throttle::{MIN_WAIT, Throttle};
use super::ticket::Ticket;
use crate::base::lost_time::{Stalled, TICK};
use crate::types::call_error::{Rejection, RejectionCause};

/// The wait of a call on the fast path is known to a [`TICK`]. From this length on, that is enough.
const MIN_UNTIMED_WAIT: Duration = Duration::from_secs(2);
/// Regular reports closer together than this, as by a flush, say nothing about a lack of answers.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Calls that still run are reported again after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(10);
/// They are forgotten if nothing changes for this long, because a program can leak a permit.
const FORGET_AFTER: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct UnansweredCalls {
    pub(super) throttle: Throttle,
    /// It is negative if a call of the fast path has ended before the gate has got its admission.
    running: i64,
    cancelled: u32,
    /// Whether a call was answered since the last check.
    has_answer: bool,
    /// The time of the last check, and whether it has found unanswered calls.
    checked: Option<(Instant, bool)>,
    /// What was last reported, with the times of its first and of its last report.
    reported: Option<(Unanswered, Instant, Instant)>,
}

impl UnansweredCalls {
    /// Counts admitted calls, or with a negative number those that no longer wait.
    pub(super) fn add_running(&mut self, calls: i64) {
        self.running += calls;
    }

    pub(super) fn on_answer(&mut self) {
        (self.throttle, self.cancelled) = (Throttle::default(), 0);
        (self.has_answer, self.reported) = (true, None);
    }

    /// What a regular report must say. `None`: calls get answers, or the cluster knows all.
    fn check(&mut self, now: Instant) -> Option<Unanswered> {
        if self.checked.is_some_and(|(at, _)| now < at + MIN_CHECK_INTERVAL) {
            return None;
        }
        self.running = self.running.max(0);
        let calls = Unanswered {
            running: self.running.try_into().unwrap_or(u32::MAX),
            cancelled: self.cancelled,
        };
        let had_calls = self
            .checked
            .replace((now, calls.total() > 0))
            .is_some_and(|(_, had)| had);
        if std::mem::take(&mut self.has_answer) || !had_calls || calls.total() == 0 {
            return None;
        }
        let first_at = match self.reported {
            Some((last, first_at, _)) if last == calls && now >= first_at + FORGET_AFTER => {
                (self.running, self.cancelled) = (0, 0);
                return None;
            }
            Some((last, _, at)) if last == calls && (calls.running == 0 || now < at + REPEAT_AFTER) => {
                return None;
            }
            Some((last, first_at, _)) if last == calls => first_at,
            _ => now,
        };
        self.reported = Some((calls, first_at, now));
        Some(calls)
    }
}

impl Gate {
    /// Counts the calls that the [fast path](Gate::fast_path) has admitted.
    pub(crate) fn add_admitted(&mut self, calls: u64) {
        self.unanswered.add_running(calls.cast_signed());
    }

    /// Follows a call that its caller has cancelled, and that is no timeout.
    pub(super) fn on_cancel(&mut self, call: Ticket, stalled: impl Fn() -> Stalled, now: Instant) {
        let (age, unanswered) = (call.age(now), &mut self.unanswered);
        let wait = age.unwrap_or_else(|| stalled().span.saturating_sub(TICK / 2));
        if wait >= MIN_WAIT {
            unanswered.cancelled = unanswered.cancelled.saturating_add(1);
        }
        match age {
            // With a `drop_limit`, the program has said which cancellations matter.
            _ if wait < MIN_WAIT || self.settings.drop_limit.is_some() => unanswered.throttle.on_other_end(),
            None if wait < MIN_UNTIMED_WAIT => unanswered.throttle.on_untimed_cancel(),
            _ => unanswered.throttle.on_cancel(wait, now),
        }
    }

    /// Whether the throttle can reject calls.
    pub(super) fn throttles(&self) -> bool {
        self.unanswered.throttle.is_on() && self.settings.on_unreachable != OnUnreachable::Allow
    }

    /// Applies the throttle to a call of a closed circuit without a mode. `None`: the call passes.
    pub(super) fn reject_by_throttle(&mut self, inside: Inside, now: Instant) -> Option<Rejection> {
        if inside != Inside::Nothing || self.settings.on_unreachable == OnUnreachable::Allow {
            return None;
        }
        Some(Rejection {
            state: StateName::Closed,
            reason: None,
            retry_after: Some(self.unanswered.throttle.admit(now).err()?),
            opened_at: None,
            generation: self.generation,
            cause: RejectionCause::Unanswered,
            shedding_cause: None,
            message: None,
        })
    }

    /// The item of a regular report that tells of unanswered calls, if one is due.
    pub(super) fn take_unanswered_item(&mut self, now: Instant) -> Option<ReportItem> {
        let calls = self.unanswered.check(now)?;
        let mut item = ReportItem {
            generation: Some(STALE_GENERATION),
            ..ReportItem::new(self.name.clone(), Summary::default())
        };
        item.details.get_or_insert_default().unanswered = Some(calls);
        Some(item)
    }
}
