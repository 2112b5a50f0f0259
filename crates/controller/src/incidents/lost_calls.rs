//! Opens an incident when suspended clients reject most calls of a service or of the fleet for a
//! minute, for example after a key was revoked.
//!
//! A client is *hit* if it rejects or fails calls while it is suspended, and those calls are
//! *lost*. A group counts calls only while at least two of its clients are hit, so a single broken
//! replica pages nobody. Neither a new session nor a pause between two bursts restarts the minute.
//!
//! | the incident resolves | as |
//! | --- | --- |
//! | when the hit clients succeed, or few calls are lost | a recovery |
//! | when they have exited, and new processes of their service succeed | a recovery |
//! | when they have exited | `silence` |

use brama_core::controller::decision::Action;
use brama_core::controller::memory::{ClientId, Loss};
use brama_core::controller::observation::ReportedCalls;
use brama_core::event::incident::Trigger;
use brama_core::{ClusterTime, Machine, Name};

use super::group::{Group, Report};
use crate::Rule;
use crate::evaluation::Evaluation;
use crate::table::Table;

/// The most services that one circuit measures. It bounds the memory.
const MAX_SERVICES: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct LostCalls {
    /// The groups with a hit client.
    groups: Vec<Group>,
}

impl LostCalls {
    pub(super) fn restored(loss: Loss) -> Self {
        Self {
            groups: vec![Group::restored(loss)],
        }
    }

    /// The group that has the incident, or else the one that will get it first.
    pub(super) fn to_store(&self) -> Option<Loss> {
        let groups = self
            .groups
            .iter()
            .filter(|group| group.has_incident() || group.losing_since().is_some());
        let first = groups.min_by_key(|group| {
            (
                !group.has_incident(),
                group.losing_since(),
                group.service.is_some(),
            )
        });
        first.map(Group::to_store)
    }

    /// An estimate of the memory of all groups, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + size_of::<Group>() * self.groups.capacity()
            + self.groups.iter().map(Group::heap_bytes).sum::<usize>()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Whether the circuit's incident is that of one of the groups.
    pub(crate) fn has_incident(&self) -> bool {
        self.groups.iter().any(Group::has_incident)
    }

    /// Counts a report that the table has seen. Returns whether the circuit must be evaluated.
    pub(crate) fn count(
        &mut self,
        calls: &ReportedCalls,
        table: &Table,
        machine: &Machine,
        at: ClusterTime,
    ) -> bool {
        let Some(session) = calls.client else { return false };
        let service = machine.service_of(session);
        let report = Report::new(machine.client_id(session), service, calls, table, at);
        if report.is_hit() {
            self.add_group(None);
            self.add_group(service.filter(|name| !name.is_empty()));
        }
        let mut is_due = false;
        for group in &mut self.groups {
            if group.service.is_none() || group.service.as_deref() == service {
                is_due |= group.count(&report, machine.stalls());
            }
        }
        is_due
    }

    /// Returns the group of a service, which is new if there was none. Beyond [`MAX_SERVICES`], it
    /// replaces the group with the lowest rank.
    fn add_group(&mut self, service: Option<&str>) -> &mut Group {
        let known = (self.groups.iter()).position(|group| group.service.as_deref() == service);
        let index = known.unwrap_or_else(|| {
            let least = (0..self.groups.len()).min_by_key(|index| self.groups[*index].retention_rank());
            if let Some(least) = least.filter(|_| self.groups.len() > MAX_SERVICES) {
                self.groups.remove(least);
            }
            self.groups.reserve_exact(1);
            self.groups.push(Group::new(service.map(Name::from)));
            self.groups.len() - 1
        });
        &mut self.groups[index]
    }

    /// The victims of the incident that have not reported for a while. They can have left.
    pub(crate) fn silent_victims(&self, now: ClusterTime) -> impl Iterator<Item = ClientId> {
        let groups = self.groups.iter().filter(|group| group.has_incident());
        groups.flat_map(move |group| group.silent_victims(now))
    }

    /// Forgets clients that have left.
    pub(crate) fn forget(&mut self, sessions: &[u128]) {
        for group in &mut self.groups {
            group.forget(sessions);
        }
    }

    /// Begins or ends the incident of the suspensions.
    pub(crate) fn evaluate(&mut self, evaluation: &mut Evaluation, machine: &Machine) {
        let own = (evaluation.circuit.incident)
            .filter(|incident| matches!(incident.trigger, Trigger::Suspension(_)));
        if let Some(incident) = own {
            return self
                .add_group(incident.service.as_deref())
                .evaluate_end(evaluation);
        }
        self.groups.retain(|group| group.is_measuring(evaluation));
        if !evaluation.is_free_of_incidents() || evaluation.circuit.suspended.is_empty() {
            return;
        }
        let affected = self
            .groups
            .iter()
            .filter_map(|group| Some((group, group.lasting_loss(evaluation)?)));
        if let Some((group, calls)) = affected.min_by_key(|(group, _)| group.service.is_some()) {
            let service = group.service.clone();
            let is_member = |id| service.is_none() || machine.service_of(id) == service.as_deref();
            let trigger = Trigger::Suspension(evaluation.suspended_fleet(is_member));
            let inputs = [
                ("lost_share", calls.lost / calls.all),
                ("rejected_share", calls.rejected / calls.all),
            ];
            evaluation.act(
                Action::BeginIncident {
                    trigger,
                    service,
                    status: None,
                },
                Rule::MostSuspended.with(inputs),
            );
        }
    }
}
