//! The part of the state machine in the option `adaptive`. It stores what the controller admits,
//! and ends that with its lease. While deciding clients report, `max_attempts` opens nothing here.

use super::rule_input::RuleInput;
use super::rules::RuleEffect;
use super::{Circuit, Rules};
use crate::decision::Shed;
use crate::event::EventSubkind;
use crate::limits::{MAX_LEASE_MS, SESSION_IDLE_MS};
use crate::shedding::{ALL_CALLS, RunningLimit, Shedding};

/// For this long after a success, in milliseconds, a `retry_after` means a quota and no outage.
const QUOTA_MS: u64 = 2000;

/// A change of the shedding that has an event.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SheddingChange {
    pub(crate) subkind: EventSubkind,
    pub(crate) shedding: Shedding,
}

impl Circuit {
    fn shed(&self) -> Option<&Shed> {
        self.controlled()?.shed.as_deref().map(|(shed, _)| shed)
    }

    /// Also underneath a mode.
    pub(crate) fn shedding(&self) -> Option<Shedding> {
        self.shed()
            .map(|shed| shed.shedding)
            .or_else(|| self.shedding_8())
    }

    /// Also underneath a mode.
    pub(crate) fn running_limit(&self) -> Option<RunningLimit> {
        self.shed()?.limit
    }

    /// Sets [`Rules::adapts`].
    pub(super) fn adapted<'a>(&self, rules: Rules<'a>) -> Rules<'a> {
        let reported_at = self.controlled().and_then(|fleet| fleet.adaptive_at);
        let is_used = reported_at.is_some_and(|at| rules.now < at.plus_ms(SESSION_IDLE_MS));
        Rules {
            adapts: rules.policy.adaptive && is_used,
            ..rules
        }
    }

    /// Follows any item, also a late one. Returns the end of the shedding if the policy is no
    /// longer adaptive.
    pub(super) fn follow_adaptive(
        &mut self,
        input: &RuleInput<'_>,
        rules: Rules<'_>,
    ) -> Option<SheddingChange> {
        let Some(fleet) = self.controlled_mut() else {
            return self.count_demand(input, rules);
        };
        if !rules.policy.adaptive {
            fleet.adaptive_at = None;
            return self.take_shed();
        }
        if input.reporter.decides {
            fleet.adaptive_at = Some(rules.now);
        }
        None
    }

    /// Whether a `retry_after` is left to the controller, because other calls succeed.
    pub(super) fn has_quota(&self, input: &RuleInput<'_>, rules: Rules<'_>) -> bool {
        rules.adapts
            && self
                .controlled()
                .is_some_and(|fleet| fleet.has_others(input.reporter, rules.now))
            && self
                .last_success_at
                .get()
                .is_some_and(|at| rules.now < at.plus_ms(QUOTA_MS))
    }

    /// Applies [`Action::Shed`](crate::decision::Action::Shed). Most changes have no event.
    pub(super) fn set_shed(
        &mut self,
        shed: Shed,
        lease_ms: u64,
        rules: Rules<'_>,
        effect: &mut Option<Box<RuleEffect>>,
    ) {
        let (before, mut shed) = (self.shed().copied(), shed.bounded());
        let Some(fleet) = self.controlled_mut().filter(|_| rules.policy.adaptive) else {
            return self.end_shedding(effect);
        };
        shed.shedding.since = before.map_or(rules.now, |before| before.shedding.since);
        fleet.shed = Some(Box::new((shed, rules.now.plus_ms(lease_ms.min(MAX_LEASE_MS)))));
        let stops = shed.is_stopped && !before.is_some_and(|before| before.is_stopped);
        if stops {
            fleet.suspended.clear();
            self.generation += 1;
        }
        let subkind = match before {
            None => EventSubkind::SheddingStarted,
            Some(before) if stops || before.shedding.cause != shed.shedding.cause => {
                EventSubkind::SheddingChanged
            }
            Some(_) => return,
        };
        let effect = effect.get_or_insert_default();
        effect.shedding = Some(SheddingChange {
            subkind,
            shedding: shed.shedding,
        });
        effect.reason.clone_from(&self.last_reason);
    }

    /// Applies [`Action::EndShedding`](crate::decision::Action::EndShedding).
    pub(super) fn end_shedding(&mut self, effect: &mut Option<Box<RuleEffect>>) {
        if let Some(ended) = self.take_shed() {
            effect.get_or_insert_default().shedding = Some(ended);
        }
    }

    fn take_shed(&mut self) -> Option<SheddingChange> {
        let (shed, _) = *self.controlled_mut()?.shed.take()?;
        Some(SheddingChange {
            subkind: EventSubkind::SheddingEnded,
            shedding: Shedding {
                share_ppm: ALL_CALLS,
                ..shed.shedding
            },
        })
    }

    /// Ends a shedding that no decision has renewed.
    pub(super) fn end_lease(&mut self, rules: Rules<'_>, effect: &mut Option<Box<RuleEffect>>) {
        let shed = self.controlled().and_then(|fleet| fleet.shed.as_deref());
        if shed.is_some_and(|(_, ends_at)| *ends_at <= rules.now) {
            self.end_shedding(effect);
        }
    }
}
