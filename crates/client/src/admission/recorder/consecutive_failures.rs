//! Counts the consecutive failures of this client, and acts on them before the cluster can.
//!
//! A failure, or the success that ends a streak of failures, can change the cluster's decision, so
//! it asks for an urgent report. A streak that is long enough to open the circuit also begins a
//! hold, so that no more calls reach the dependency while that report is on its way. See "When to
//! report" and "Hold" in docs/internals/protocol.md.

use std::time::Instant;

use brama_core::Name;
use brama_core::report::Summary;

use crate::admission::failure_rule::Kind;
use crate::admission::gate::{Gate, OnUnreachable, Phase};
use crate::admission::hold::Hold;
use crate::admission::schedule::Urgency;
use crate::admission::ticket::Ticket;
use crate::outcome::secrets::Reason;

/// The consecutive failures of this client that one rule counts.
#[derive(Debug)]
pub(in crate::admission) struct Streak {
    /// The name of the rule. `None`: the general rule of the policy.
    class: Option<Name>,
    failures: u32,
    /// The failures that were not sampled. They are reported as sampled if they come in a burst.
    unsampled: u64,
    began: Instant,
}

impl Gate {
    /// Asks for an urgent report if this outcome begins, extends or ends consecutive failures.
    pub(super) fn follow_streak(&mut self, call: Ticket, kind: Kind) {
        // Calls from before a mode still count for the closed circuit underneath.
        let is_closed = self.phase == Phase::Closed || (self.phase == Phase::Open && self.view.has_mode);
        let is_counted = is_closed && self.view.counts_outcomes() && self.generation == call.generation;
        let reporting = self.reporting;
        let is_urgent = match kind {
            Kind::Failure if is_counted => {
                (self.has_failed, self.success_matters) = (true, true);
                reporting.failures
            }
            Kind::Success if is_counted && self.success_matters => {
                (self.reporting.next_success, self.success_matters) = (false, false);
                self.end_streaks();
                reporting.next_success || (reporting.failures && reporting.share.is_none())
            }
            Kind::Slow => is_counted && reporting.slow_calls,
            // The state of the circuit was not known: the cluster counts the failure.
            Kind::Failure => call.generation == 0,
            Kind::Success | Kind::Ignored => false,
        };
        if is_urgent {
            self.announce(Urgency::AtOnce);
        }
    }

    /// Adds a recorded failure of the current generation to its streak, which can begin a hold.
    pub(super) fn count_own_failure(
        &mut self,
        class: Option<&Name>,
        reason: Option<Reason>,
        is_unsampled: bool,
        now: Instant,
    ) {
        let rules = &self.view.rules;
        let limit = rules
            .class(class)
            .map_or(rules.hold_after, |rule| rule.hold_after);
        if limit == 0 {
            return;
        }
        let (class, streaks) = (rules.rule_name(class), &mut self.streaks);
        let index = streaks
            .iter()
            .position(|streak| streak.class == class)
            .unwrap_or_else(|| {
                streaks.push(Streak {
                    class,
                    failures: 0,
                    unsampled: 0,
                    began: now,
                });
                streaks.len() - 1
            });
        streaks[index].failures += 1;
        streaks[index].unsampled += u64::from(is_unsampled);
        if streaks[index].failures < limit {
            return;
        }
        let streak = streaks.swap_remove(index);
        // Failures within `burst_ms` each are unlikely to be chance, so they all count as sampled.
        let burst_ms = u128::from(self.reporting.burst_ms) * u128::from(limit);
        if streak.unsampled > 0 && now.saturating_duration_since(streak.began).as_millis() <= burst_ms {
            self.pending.mark_sampled(
                Some(self.view.generation),
                &Summary::of_failures(streak.unsampled),
            );
        }
        self.announce(Urgency::AtOnce);
        if self.settings.on_unreachable != OnUnreachable::Allow {
            let reason = reason.and_then(Reason::into_public);
            let reason = reason.unwrap_or_else(|| "the last calls of this client have failed".into());
            self.hold.get_or_insert(Hold {
                until: now + self.settings.acquire_timeout,
                reason,
                is_sent: false,
            });
            self.shadow_breaker.open(self.view.rules.offline, now);
        }
    }

    pub(in crate::admission) fn end_streaks(&mut self) {
        self.streaks.clear();
        self.has_failed = false;
    }
}
