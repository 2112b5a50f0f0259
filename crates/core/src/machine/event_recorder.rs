//! Appends events to the event log.

use std::sync::Arc;

use super::apply_counters::ApplyCounters;
use super::digest::Digest;
use crate::circuit::Circuit;
use crate::event::event_log::EventLog;
use crate::event::{Event, EventKind};
use crate::feature_level::FeatureLevel;
use crate::limits::Limits;
use crate::status::condition::Condition;
use crate::tables::cluster_state::ClusterState;
use crate::tables::session_table::SessionTable;
use crate::types::caller::ClientName;
use crate::types::metadata::Metadata;
use crate::types::time::ClusterTime;
use crate::webhook::Webhooks;

/// Appends events to the event log, and updates everything that depends on them: the counters, the
/// state hash, and the revision of the circuit.
pub(super) struct EventRecorder<'a> {
    log: &'a mut EventLog,
    webhooks: &'a mut Webhooks,
    sessions: &'a SessionTable,
    pub(super) level: FeatureLevel,
    limits: Limits,
    time: ClusterTime,
    counters: &'a mut ApplyCounters,
    pub(super) digest: &'a mut Digest,
    /// The condition that subscribers have for the circuit that changes.
    pub(super) told: Condition,
    /// The generation of that circuit before the change.
    pub(super) generation: u64,
}

impl<'a> EventRecorder<'a> {
    pub(super) fn new(
        state: &'a mut ClusterState,
        counters: &'a mut ApplyCounters,
        digest: &'a mut Digest,
    ) -> Self {
        Self {
            limits: state.limits(),
            time: state.time,
            log: &mut state.events,
            webhooks: &mut state.webhooks,
            sessions: &state.sessions,
            level: state.feature_level,
            counters,
            digest,
            told: Condition::Healthy,
            generation: 0,
        }
    }

    /// Records a transition, the removal of a circuit, or a change of its mode: what incidents and
    /// webhooks follow. `failures`: see [`Circuit::follow_incident`].
    pub(super) fn record_change(&mut self, event: Event, circuit: &mut Circuit, failures: u64) {
        if circuit.end_of_closed_incident().is_some() {
            self.end_closed_incident_before(&event, circuit);
        }
        // A removal stays the last event of its circuit, and a new circuit begins healthy.
        if event.new_state.is_none() && circuit.ongoing_incident().is_none() && event.condition().is_none() {
            self.finish(circuit, Condition::Healthy);
        }
        let (mut event, followers) = (self.next(event), circuit.incident_webhooks());
        if self.level.has_incidents()
            && event.kind != EventKind::ModeChanged
            && let Some(incident) = circuit.follow_incident(&event, failures, self.level)
        {
            event.details.get_or_insert_default().incident = Some(Box::new(incident));
        }
        if event.kind.is_added()
            && self.level.records_conditions()
            && circuit.shedding().is_some()
            && event.condition().is_some()
        {
            event.details.get_or_insert_default().condition = Some(Condition::of(circuit.signs()));
        }
        self.told = event.condition().unwrap_or(self.told);
        self.publish(event, circuit, &followers);
    }

    /// Gives an event the revision and the time that it gets if it is recorded next.
    pub(super) fn next(&self, event: Event) -> Event {
        Event {
            revision: self.log.revision() + 1,
            time: self.time,
            ..event
        }
    }

    /// Records an event, and adds it to the webhooks. `followers`: see [`Webhooks::notify`].
    pub(super) fn publish(&mut self, event: Event, circuit: &mut Circuit, followers: &[u64]) {
        self.follow_outages(circuit, &event);
        self.webhooks.notify(&event, circuit, followers, self.level);
        self.record(event, Some(circuit));
    }

    /// Replaces the metadata of a registered circuit, by which webhooks select it.
    pub(super) fn set_metadata(&mut self, circuit: &mut Circuit, metadata: &Metadata) {
        let before = std::mem::replace(&mut circuit.metadata, metadata.clone().into());
        self.webhooks.follow_metadata(circuit, &before, self.level);
        self.follow_outages(circuit, &self.blank());
    }

    fn follow_outages(&mut self, circuit: &mut Circuit, event: &Event) {
        let outages = self.webhooks.follow_outages(circuit, event, self.level);
        if outages != circuit.outages() {
            circuit.set_outages(outages);
        }
    }

    /// An event that has only the time and the newest revision.
    pub(super) fn blank(&self) -> Event {
        Event {
            revision: self.log.revision(),
            time: self.time,
            ..Event::default()
        }
    }

    /// The clients with these sessions, as far as they have stated who they are.
    pub(super) fn clients(&self, sessions: &[u128]) -> Vec<(u128, Arc<ClientName>)> {
        let named = |id: &u128| {
            let name = ClientName {
                instance: None,
                ..self.sessions.get(id)?.client.as_deref()?.clone()
            };
            Some((*id, Arc::new(name)))
        };
        sessions.iter().filter_map(named).collect()
    }

    /// Appends an event with the next revision and the time of the log entry. `circuit` is the
    /// registered circuit of the event.
    pub(super) fn record(&mut self, mut event: Event, circuit: Option<&mut Circuit>) {
        event.revision = self.log.revision() + 1;
        event.time = self.time;
        event.set_legacy_kind(self.level);
        if let Some(circuit) = circuit {
            circuit.revision = event.revision;
        }
        self.counters.count_event(&event);
        self.digest.event(&event);
        self.log.push(event, &self.limits);
    }
}
