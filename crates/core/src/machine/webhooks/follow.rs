//! Decides which incidents a webhook's receiver gets. The aim is that the incidents that are open
//! at the receiver end up the same as those of the cluster.
//!
//! A webhook stores no set of incidents. A receiver must get the incident of a circuit if two
//! things are true: the incident has lasted for the minimum duration, and the circuit matches the
//! webhook or has matched it since then.
//!
//! From level 9 on, pagers get [outages](super::outage) instead, and no incident waits here.
//!
//! For example, at level 8 a webhook has a minimum of 60 s. An incident that begins at 10:00:00 is
//! *held*: it does not enter the backlog. At 10:01:00 the leader proposes a *scan*
//! ([`Step::Release`]), which reads all circuits and adds the start. If the incident has ended by
//! then, the receiver gets nothing.
//!
//! This module also repairs the receiver's list after a *gap* of lost changes. [`crate::webhook`]
//! has the other terms.

use std::sync::Arc;

use crate::circuit::Circuit;
use crate::event::Event;
use crate::feature_level::FeatureLevel;
use crate::tables::circuit_table::Circuits;
use crate::types::ids::{CircuitId, CircuitName};
use crate::types::metadata::Metadata;
use crate::types::time::ClusterTime;
use crate::webhook::progress::{Held, SCAN_INTERVAL_MS, Sweep};
use crate::webhook::{Change, Format, Step, Subject, Webhook, Webhooks};

/// The most circuits that a step of a sweep reads, and that it names.
const MAX_SWEEP_READS: usize = 2000;
const MAX_SWEEP_NAMES: usize = 20;

impl Webhook {
    /// When the leader must propose [`Step::Release`]. `None`: it is paused, or nothing waits.
    pub fn scan_at(&self) -> Option<ClusterTime> {
        if self.is_paused {
            return None;
        }
        let Some(oldest) = self.held.oldest else {
            return self.schedule.scan_at();
        };
        let earliest = self.held.released_until.unwrap_or_default();
        let start = oldest.max(earliest.plus_ms(SCAN_INTERVAL_MS));
        Some(start.plus_ms(self.settings.min_duration_ms))
    }

    /// Whether an incident that began at this time no longer waits for the minimum duration.
    fn has_lasted(&self, started_at: ClusterTime) -> bool {
        self.settings.min_duration_ms == 0 || Some(started_at) <= self.held.released_until
    }

    fn hold(&mut self, started_at: ClusterTime) {
        self.held.oldest = Some(self.held.oldest.unwrap_or(started_at).min(started_at));
    }

    /// The start of the incident or the outage of a circuit that the receiver must have as open.
    pub(crate) fn owed(&self, circuit: &Circuit, level: FeatureLevel) -> Option<Change> {
        if self.follows_outages(level) {
            let outage = circuit.outage(self.id).filter(|outage| outage.is_sent)?;
            return Some(outage.start(circuit));
        }
        self.has_incident_of(circuit).then(|| Change::start_of(circuit))?
    }

    /// Forgets the incidents that wait, when outages take their place.
    pub(crate) fn drop_held(&mut self) {
        self.held = Held::default();
    }

    pub(crate) fn has_incident_of(&self, circuit: &Circuit) -> bool {
        circuit.ongoing_incident().is_some_and(|ongoing| {
            self.has_lasted(ongoing.at_start.started_at)
                && (circuit.matches(&self.settings.selector) || ongoing.webhooks.contains(&self.id))
        })
    }

    /// Applies a step of the leader.
    pub(crate) fn advance(
        &mut self,
        step: &Step,
        circuits: &Circuits,
        now: ClusterTime,
        level: FeatureLevel,
    ) {
        match step {
            Step::Release if self.held.oldest.is_some() => self.scan_incidents(circuits, now, level),
            Step::Swept { next } if self.message.is_none() => {
                self.failing = None;
                self.sweep = self.sweep.zip(*next).map(|(sweep, next)| Sweep { next, ..sweep });
            }
            _ => self.deliver(step, now, level),
        }
    }

    /// Adds the starts of the incidents that have reached the minimum duration since the last
    /// call. The first call finds those that began before the webhook. O(n).
    pub(crate) fn scan_incidents(&mut self, circuits: &Circuits, now: ClusterTime, level: FeatureLevel) {
        let minimum = self.settings.min_duration_ms.saturating_mul(1000);
        let until = ClusterTime::from_micros(now.as_micros().saturating_sub(minimum));
        let before = self.held.released_until;
        self.held = Held {
            released_until: before.max(Some(until)),
            oldest: None,
        };
        let mut starts = Vec::new();
        for (_, circuit) in circuits.iter() {
            let Some(ongoing) = circuit.ongoing_incident() else {
                continue;
            };
            let started_at = ongoing.at_start.started_at;
            if Some(started_at) <= before || !circuit.matches(&self.settings.selector) {
                continue;
            }
            match started_at <= until {
                true => starts.extend(Change::start_of(circuit)),
                false => self.hold(started_at),
            }
        }
        starts.sort_by_key(|start| start.revision);
        for start in starts {
            self.push(start.into(), level);
        }
    }

    /// Adds a change to the backlog, unless the receiver must not get it, or not yet.
    fn notify(&mut self, change: &Arc<Change>, circuit: &Circuit, level: FeatureLevel) {
        match change.incident() {
            None if self.settings.format == Format::PagerDuty => return,
            Some(_) if self.follows_outages(level) => return,
            Some(incident) if !self.has_lasted(incident.started_at) => match incident.ended_at {
                None => return self.hold(incident.started_at),
                Some(end) if end < incident.started_at.plus_ms(self.settings.min_duration_ms) => return,
                // It has lasted long enough, but it has ended before a scan found it.
                Some(_) => self.push(Change::start(circuit, incident.clone()).into(), level),
            },
            _ => {}
        }
        self.push(change.clone(), level);
    }

    /// See [`Machine::starts_after_gap`](crate::Machine::starts_after_gap).
    pub(crate) fn starts_after_gap(&self, circuits: &Circuits, level: FeatureLevel) -> Vec<Change> {
        let Some((message, gap)) = self
            .message
            .as_ref()
            .and_then(|message| Some((message, message.gap?)))
        else {
            return Vec::new();
        };
        let period = match gap.notice() {
            Some(_) => ClusterTime::ZERO..=message.sealed_at,
            None => gap.from..=gap.to,
        };
        let pending = self.pending_starts();
        let mut starts: Vec<_> = circuits
            .iter()
            .filter_map(|(_, circuit)| self.owed(circuit, level))
            .filter(|start| period.contains(&start.time) && !pending.contains(&start.revision))
            .collect();
        starts.sort_by_key(|start| start.revision);
        starts
    }

    /// See [`Machine::next_of_sweep`](crate::Machine::next_of_sweep).
    pub(crate) fn next_of_sweep(
        &self,
        circuits: &Circuits,
        level: FeatureLevel,
    ) -> Option<(Vec<CircuitName>, Step)> {
        let sweep = self.sweep.filter(|_| !self.is_paused)?;
        let (mut names, mut next) = (Vec::new(), sweep.next);
        for (id, circuit) in circuits.iter_from(sweep.next).take(MAX_SWEEP_READS) {
            if circuit.registered_at > sweep.until {
                return Some((names, Step::Swept { next: None }));
            }
            next = CircuitId(id.0.saturating_add(1));
            if circuit.matches(&self.settings.selector) && self.owed(circuit, level).is_none() {
                names.push(circuit.name.clone());
            }
            if names.len() == MAX_SWEEP_NAMES {
                break;
            }
        }
        (next != sweep.next).then_some((names, Step::Swept { next: Some(next) }))
    }
}

impl Webhooks {
    /// Adds the change that an event reports, if it reports one, to the webhooks of its circuit.
    /// `followers`: the ids of further webhooks that get the end of an incident.
    pub(crate) fn notify(
        &mut self,
        event: &Event,
        circuit: &Circuit,
        followers: &[u64],
        level: FeatureLevel,
    ) {
        let Some(details) = event.details.as_deref() else {
            return;
        };
        let selects = |webhook: &Webhook| {
            circuit.matches(&webhook.settings.selector)
                || (details.incident.is_some() && followers.contains(&webhook.id))
        };
        if !self.iter().any(selects) {
            return;
        }
        let subject = match (details.incident.as_deref(), details.mode) {
            (Some(incident), _) => Subject::Incident(incident.clone()),
            (None, Some(change)) => Subject::Mode(change),
            (None, None) => return,
        };
        let change = Arc::new(Change {
            revision: event.revision,
            time: event.time,
            name: circuit.name.clone(),
            metadata: circuit.metadata.clone(),
            mode: circuit.mode(),
            subject,
            reason: event.reason.clone(),
            actor: details.caller.actor.clone(),
            is_shortened: false,
        });
        for webhook in self.iter_mut().filter(|webhook| selects(webhook)) {
            webhook.notify(&change, circuit, level);
        }
    }

    /// Follows a change of the metadata of a circuit during its incident. A webhook that selects
    /// the circuit now gets the start. One that no longer does will still get the end.
    pub(crate) fn follow_metadata(&mut self, circuit: &mut Circuit, before: &Metadata, level: FeatureLevel) {
        let ongoing = circuit.ongoing_incident();
        let Some(ongoing) = ongoing.filter(|_| level.webhooks_follow_incidents()).cloned() else {
            return;
        };
        let mut followers = Vec::new();
        for webhook in self.iter_mut().filter(|webhook| !webhook.follows_outages(level)) {
            let selector = &webhook.settings.selector;
            let matched = selector.matches_name(&circuit.name) && selector.matches_metadata(before);
            let has_start = webhook.has_lasted(ongoing.at_start.started_at)
                && (matched || ongoing.webhooks.contains(&webhook.id));
            match (has_start, circuit.matches(selector), Change::start_of(circuit)) {
                (true, false, _) => followers.push(webhook.id),
                (false, true, Some(start)) => webhook.notify(&start.into(), circuit, level),
                _ => {}
            }
        }
        if followers != ongoing.webhooks {
            circuit.set_incident_webhooks(followers);
        }
    }
}
