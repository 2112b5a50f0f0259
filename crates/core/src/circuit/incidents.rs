//! Begins and ends the incidents of a circuit.
//!
//! An incident begins when a closed circuit opens or starts to shed calls, and it lasts through
//! failed probes until all calls pass again.

use std::sync::Arc;

use super::Circuit;
use crate::event::incident::{BEFORE_INCIDENT_MS, Ending, Incident, LimitEffect, OngoingIncident, Trigger};
use crate::event::{Cause, Event, EventKind, RuleKind};
use crate::feature_level::FeatureLevel;
use crate::status::shedding::{Shedding, SheddingCause};
use crate::status::state::StateName;
use crate::types::ids::Name;
use crate::types::time::ClusterTime;
use crate::webhook::Outage;

/// After a limit, all calls pass for this many milliseconds before its incident ends. Without a
/// report in that time, no call has shown a recovery.
const SILENT_LIMIT_MS: u64 = 15_000;

impl Circuit {
    /// The incident that lasts, as it is stored.
    pub(crate) fn ongoing_incident(&self) -> Option<&Arc<OngoingIncident>> {
        self.controls.as_ref()?.incident.as_ref()
    }

    /// The kind of the event that ends its incident, if that is one of a closed circuit that
    /// sheds nothing.
    pub(crate) fn end_of_closed_incident(&self) -> Option<EventKind> {
        match self.ongoing_incident()?.at_start.trigger {
            Trigger::Suspension(_) => Some(EventKind::SuspensionEnded),
            Trigger::WrongRequests { .. } => Some(EventKind::WrongRequestsEnded),
            Trigger::Unanswered { .. } => Some(EventKind::UnansweredEnded),
            _ => None,
        }
    }

    /// Whether its incident is that of a rate limit: a shedding with that cause, or an opening for
    /// a `Retry-After`.
    pub(crate) fn is_throttled(&self) -> bool {
        match self.shedding() {
            Some(shedding) => shedding.cause == SheddingCause::Throttling,
            None => self.was_opened_for_stated_time(),
        }
    }

    fn was_opened_for_stated_time(&self) -> bool {
        let rule = (self.ongoing_incident()).and_then(|ongoing| ongoing.at_start.trigger.rule());
        rule.is_some_and(|rule| rule.kind == RuleKind::RetryAfter)
    }

    /// Whether a limit or a rate limit ends with this event only because nobody calls.
    fn ends_by_silence(&self, event: &Event, level: FeatureLevel) -> bool {
        let shedding = event
            .details
            .as_ref()
            .and_then(|details| details.shedding.as_deref());
        let is_old = |at: ClusterTime| at.plus_ms(SILENT_LIMIT_MS) <= event.time;
        let was_limited = shedding.is_some_and(|shedding| shedding.capacity.is_some());
        let was_throttled = match shedding {
            Some(shedding) => shedding.cause == SheddingCause::Throttling,
            None => self.was_opened_for_stated_time() && event.cause == Cause::Expiry,
        };
        // A caller of the plain API can end it with a success, while the clients are silent.
        let ends_throttling =
            level.ends_throttling() && was_throttled && self.last_success_at.get().is_none_or(is_old);
        let reported_at = self.controlled().and_then(|fleet| fleet.adaptive_at);
        level.has_incidents_while_closed()
            && (was_limited || ends_throttling)
            && reported_at.is_some_and(is_old)
    }

    /// Sets [`Incident::limit_effect`], if an incident lasts.
    pub(super) fn set_limit_effect(&mut self, effect: LimitEffect) {
        self.change_controls(|controls| {
            if let Some(ongoing) = &mut controls.incident {
                Arc::make_mut(ongoing).at_start.limit_effect = Some(Box::new(effect));
            }
        });
    }

    pub(crate) fn incident_webhooks(&self) -> Vec<u64> {
        (self.ongoing_incident()).map_or_else(Vec::new, |ongoing| ongoing.webhooks.clone())
    }

    pub(crate) fn set_incident_webhooks(&mut self, webhooks: Vec<u64>) {
        self.change_controls(|controls| {
            if let Some(ongoing) = &mut controls.incident {
                Arc::make_mut(ongoing).webhooks = webhooks;
            }
        });
    }

    /// The incident that lasts, with its current counts.
    pub(crate) fn incident(&self) -> Option<Incident> {
        Some(self.counted(self.ongoing_incident()?))
    }

    /// An incident, with the calls from its start until now.
    pub(crate) fn counted(&self, ongoing: &OngoingIncident) -> Incident {
        let failures = self.failed_calls().saturating_sub(ongoing.failures_before);
        Incident {
            failures: failures.saturating_add(ongoing.at_start.failures),
            rejected: self.totals.rejected.saturating_sub(ongoing.rejected_before),
            ..ongoing.at_start.clone()
        }
    }

    /// At most one for each webhook.
    pub(crate) fn outages(&self) -> &[Outage] {
        self.controls.as_ref().map_or(&[], |controls| &controls.outages)
    }

    /// The outage for the webhook with this id.
    pub(crate) fn outage(&self, webhook: u64) -> Option<&Outage> {
        self.outages().iter().find(|outage| outage.webhook == webhook)
    }

    pub(crate) fn set_outages(&mut self, outages: Vec<Outage>) {
        self.change_controls(|controls| controls.outages = outages);
    }

    /// The failed calls since the circuit was registered, slow or not.
    pub(crate) fn failed_calls(&self) -> u64 {
        let slow = self.rule_state.as_ref().map_or(0, |state| state.slow_failures);
        self.totals.failures.saturating_add(slow)
    }

    /// The code of the last failure, if that can have caused an incident that begins at `now`.
    fn recent_code(&self, now: ClusterTime) -> Option<Name> {
        let is_recent = self.last_failure_at.get()?.plus_ms(BEFORE_INCIDENT_MS) >= now;
        self.last_finding()?.code.clone().filter(|_| is_recent)
    }

    /// Returns the incident that begins or ends with the event of a transition, of shedding, or of
    /// the removal.
    /// `failures`: those of the report that caused the event, with the run that they continue.
    pub(crate) fn follow_incident(
        &mut self,
        event: &Event,
        failures: u64,
        level: FeatureLevel,
    ) -> Option<Incident> {
        let details = event.details.as_deref();
        let shadow = details.and_then(|details| details.shadow);
        let new_state = shadow.map_or(event.new_state, |shadow| Some(shadow.new_state));
        let shedding = details.and_then(|details| details.shedding.as_deref());
        let is_impaired = match event.kind {
            EventKind::SheddingStarted | EventKind::SheddingChanged => true,
            _ if new_state == Some(StateName::HalfOpen) => return None,
            _ => new_state == Some(StateName::Open),
        };
        match (self.ongoing_incident(), is_impaired) {
            (Some(_), false) if self.end_of_closed_incident().is_none() => {
                let silence = self.ends_by_silence(event, level).then_some(Ending::Silence);
                self.end_incident(event.time, Ending::of(event, level).or(silence))
            }
            (None, true) => {
                let trigger = match (details.and_then(|details| details.rule.as_deref()), shedding) {
                    (Some(rule), _) => Trigger::Rule(rule.clone()),
                    (None, Some(shedding)) => Trigger::Shedding(*shedding),
                    (None, None) if event.cause == Cause::Manual => Trigger::Manual,
                    (None, None) => Trigger::Unknown,
                };
                let failures = failures.max(trigger.failures());
                Some(self.begin_incident(event, trigger, None, failures))
            }
            (Some(_), true) if level.names_later_outages() => {
                let outage = shedding.filter(|shedding| shedding.cause == SheddingCause::Outage)?;
                self.name_outage(*outage, event);
                None
            }
            _ => None,
        }
    }

    /// Makes an outage the cause of an incident that began as an overload or with a rate limit. It
    /// keeps its id and its start, so no pager rings again.
    fn name_outage(&mut self, outage: Shedding, event: &Event) {
        let code = self.recent_code(event.time);
        self.change_controls(|controls| {
            let for_webhooks = controls.outages.iter_mut().map(|outage| &mut outage.first);
            for ongoing in controls.incident.iter_mut().chain(for_webhooks) {
                if matches!(ongoing.at_start.trigger, Trigger::Shedding(first) if first.cause != outage.cause)
                {
                    let incident = &mut Arc::make_mut(ongoing).at_start;
                    incident.trigger = Trigger::Shedding(outage);
                    incident.reason.clone_from(&event.reason);
                    incident.code.clone_from(&code);
                }
            }
        });
    }

    /// Begins an incident with this event. `failures`: those that have caused it.
    pub(crate) fn begin_incident(
        &mut self,
        event: &Event,
        trigger: Trigger,
        service: Option<Name>,
        failures: u64,
    ) -> Incident {
        let incident = Incident {
            id: event.revision,
            started_at: event.time,
            ended_at: None,
            reason: event.reason.clone(),
            // A rate can count slow calls as failures.
            failures: failures.min(self.failed_calls()),
            rejected: 0,
            ended_as: None,
            limit_effect: None,
            service,
            code: self
                .recent_code(event.time)
                .filter(|_| trigger != Trigger::Manual),
            trigger,
        };
        let ongoing = Arc::new(OngoingIncident {
            at_start: incident.clone(),
            failures_before: self.failed_calls(),
            rejected_before: self.totals.rejected,
            webhooks: Vec::new(),
        });
        self.change_controls(|controls| controls.incident = Some(ongoing));
        incident
    }

    pub(crate) fn end_incident(&mut self, at: ClusterTime, ended_as: Option<Ending>) -> Option<Incident> {
        let incident = self.incident()?;
        self.change_controls(|controls| controls.incident = None);
        Some(Incident {
            ended_at: Some(at),
            ended_as,
            ..incident
        })
    }
}
