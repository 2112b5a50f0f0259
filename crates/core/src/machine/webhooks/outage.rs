//! Joins the incidents of a flapping circuit into one outage, so that a pager rings once.
//!
//! An outage begins with an incident, and ends when the circuit has been without an incident for
//! the webhook's `resolve_after`. The receiver gets it as one incident, with the id and the start
//! of the first. It gets the start when the circuit is impaired and the outage has the minimum
//! duration. So the time without an incident at the end never makes an outage long enough.
//!
//! Circuits store their outages, so that the size of a webhook does not grow with the circuits.
//!
//! For example, a circuit is open from 0 to 10 s and from 25 to 40 s, and `resolve_after` is 30 s.
//! Without a minimum duration, the receiver gets one start at 0 s, and one end at 70 s. No event
//! happens at 70 s, so the leader then proposes a *scan* of the circuits. [`crate::webhook`] has
//! the other terms.

use std::sync::Arc;

use crate::circuit::Circuit;
use crate::event::incident::{Incident, OngoingIncident};
use crate::event::{Event, EventKind};
use crate::feature_level::FeatureLevel;
use crate::status::mode::Mode;
use crate::types::ids::CircuitId;
use crate::types::time::ClusterTime;
use crate::webhook::progress::{Outage, Schedule};
use crate::webhook::{Change, Format, Subject, Webhook, Webhooks};

impl Change {
    /// The start of the incident that a circuit has, for a receiver that gets it late.
    pub(crate) fn start_of(circuit: &Circuit) -> Option<Self> {
        Some(Self::start(circuit, circuit.incident()?))
    }

    /// The start of an incident of a circuit. Only its event has its actor.
    pub(crate) fn start(circuit: &Circuit, incident: Incident) -> Self {
        Self {
            revision: incident.id,
            time: incident.started_at,
            name: circuit.name.clone(),
            metadata: circuit.metadata.clone(),
            mode: circuit.mode(),
            reason: incident.reason.clone(),
            subject: Subject::Incident(Incident {
                ended_at: None,
                ended_as: None,
                ..incident
            }),
            actor: None,
            is_shortened: false,
        }
    }
}

impl Outage {
    /// The start of the outage, with the current counts.
    pub(crate) fn start(&self, circuit: &Circuit) -> Change {
        Change::start(circuit, circuit.counted(&self.first))
    }

    /// The end of the outage, if its last incident has ended with this event.
    fn end(&self, circuit: &Circuit, event: &Event) -> Change {
        let last = event
            .details
            .as_ref()
            .and_then(|details| details.incident.as_deref());
        Change {
            revision: event.revision,
            time: event.time,
            subject: Subject::Incident(Incident {
                ended_at: Some(event.time),
                ended_as: last.and_then(|last| last.ended_as),
                limit_effect: last.and_then(|last| last.limit_effect.clone()),
                ..circuit.counted(&self.first)
            }),
            reason: event.reason.clone(),
            actor: actor_of(event),
            ..self.start(circuit)
        }
    }
}

fn actor_of(event: &Event) -> Option<Arc<str>> {
    event.details.as_ref()?.caller.actor.clone()
}

impl Webhook {
    /// Whether its receiver gets outages instead of incidents.
    pub(crate) fn follows_outages(&self, level: FeatureLevel) -> bool {
        self.settings.resolves_after_ms(level).is_some()
    }

    /// Returns the outage of a circuit after an event, and adds what the receiver must get.
    fn follow_outage(
        &mut self,
        before: Option<Outage>,
        circuit: &Circuit,
        event: &Event,
        level: FeatureLevel,
    ) -> Option<Outage> {
        let (now, calm_ms) = (event.time, self.settings.resolves_after_ms(level)?);
        let before = before.and_then(|outage| self.resolve_if_calm(outage, calm_ms, now, level));
        let is_sent = before.as_ref().is_some_and(|outage| outage.is_sent);
        if !is_sent && !circuit.matches(&self.settings.selector) {
            return None;
        }
        let incident = circuit.ongoing_incident().filter(|_| !self.is_muted(circuit));
        let ends_mode = self.settings.format == Format::PagerDuty && event.kind == EventKind::ModeChanged;
        let begin = |incident: &Arc<OngoingIncident>| {
            self.new_outage(
                incident,
                if ends_mode {
                    now
                } else {
                    incident.at_start.started_at
                },
            )
        };
        let mut outage = before.or_else(|| incident.map(begin))?;
        let long_at = outage.began_at.plus_ms(self.settings.min_duration_ms);
        if !outage.is_sent && long_at <= now && (incident.is_some() || outage.end.is_none()) {
            let mut start = outage.start(circuit);
            start.actor = actor_of(event).filter(|_| event.revision == start.revision);
            self.push(start.into(), level);
            outage.is_sent = true;
        }
        outage.end = match incident {
            Some(_) => None,
            None => (outage.end.clone()).or_else(|| Some(outage.end(circuit, event).into())),
        };
        let is_removed = event.name.is_some() && event.new_state.is_none();
        let outage = self.resolve_if_calm(outage, if is_removed { 0 } else { calm_ms }, now, level)?;
        let due_at = match &outage.end {
            Some(end) => Some(end.time.plus_ms(calm_ms)),
            None => (!outage.is_sent).then_some(long_at),
        };
        self.schedule.due_at = self.schedule.due_at.into_iter().chain(due_at).min();
        Some(outage)
    }

    /// Whether the circuit pages nobody because it has a mode: an operator has decided about its
    /// calls already.
    fn is_muted(&self, circuit: &Circuit) -> bool {
        self.settings.format == Format::PagerDuty && circuit.mode() != Mode::Normal
    }

    fn new_outage(&self, incident: &Arc<OngoingIncident>, began_at: ClusterTime) -> Outage {
        Outage {
            webhook: self.id,
            first: incident.clone(),
            began_at,
            is_sent: false,
            end: None,
        }
    }

    /// Ends an outage whose circuit has had no incident for `calm_ms`. Otherwise returns it.
    fn resolve_if_calm(
        &mut self,
        outage: Outage,
        calm_ms: u64,
        now: ClusterTime,
        level: FeatureLevel,
    ) -> Option<Outage> {
        let Some(end) = outage.end.as_ref().filter(|end| end.time.plus_ms(calm_ms) <= now) else {
            return Some(outage);
        };
        if outage.is_sent {
            self.push(end.clone(), level);
        }
        None
    }
}

impl Webhooks {
    /// The outages that a circuit has after an event of its own, or at the time of a blank one.
    /// Adds their starts and ends to the backlogs.
    pub(crate) fn follow_outages(
        &mut self,
        circuit: &Circuit,
        event: &Event,
        level: FeatureLevel,
    ) -> Vec<Outage> {
        let may_begin =
            circuit.ongoing_incident().is_some() && self.iter().any(|webhook| webhook.follows_outages(level));
        if !may_begin && circuit.outages().is_empty() {
            return Vec::new();
        }
        let follow = |webhook: &mut Webhook| {
            let before = circuit.outage(webhook.id).cloned();
            webhook.follow_outage(before, circuit, event, level)
        };
        self.iter_mut().filter_map(follow).collect()
    }

    /// Resets the schedules at the start of a scan. [`Webhooks::follow_outages`] then sees all
    /// circuits, and so finds what is due next.
    pub(crate) fn begin_scan(&mut self, now: ClusterTime, level: FeatureLevel) {
        for webhook in self.iter_mut().filter(|webhook| webhook.follows_outages(level)) {
            webhook.schedule = Schedule {
                due_at: None,
                released_at: now,
                continues_at: None,
            };
        }
    }

    /// The first circuit that the current scan has not examined. `None`: no scan lasts.
    pub(crate) fn scan_continues_at(&self) -> Option<CircuitId> {
        self.iter().find_map(|webhook| webhook.schedule.continues_at)
    }

    /// Sets [`Webhooks::scan_continues_at`].
    pub(crate) fn continue_scan_at(&mut self, next: Option<CircuitId>, level: FeatureLevel) {
        for webhook in self.iter_mut().filter(|webhook| webhook.follows_outages(level)) {
            webhook.schedule.continues_at = next;
        }
    }

    /// The outages of a circuit when the cluster reaches level 9: the incidents that receivers
    /// have got before. An alert underneath a mode ends, so that the next one is critical.
    pub(crate) fn sent_outages(
        &mut self,
        circuit: &Circuit,
        blank: &Event,
        level: FeatureLevel,
    ) -> Vec<Outage> {
        let Some(incident) = circuit.ongoing_incident() else {
            return Vec::new();
        };
        let convert = |webhook: &mut Webhook| {
            if !webhook.follows_outages(level) || !webhook.has_incident_of(circuit) {
                return None;
            }
            let outage = Outage {
                is_sent: true,
                ..webhook.new_outage(incident, incident.at_start.started_at)
            };
            if webhook.is_muted(circuit) {
                webhook.push(outage.end(circuit, blank).into(), level);
                return None;
            }
            Some(outage)
        };
        self.iter_mut().filter_map(convert).collect()
    }
}
