//! Tells which clients are suspended, and which may probe. A node reads this for their views.
//!
//! [`crate::circuit::fleet`] explains suspensions.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::Machine;
use crate::circuit::Circuit;
use crate::circuit::fleet::FleetState;
use crate::circuit::fleet::suspended::Suspended;
use crate::command::query::Availability;
use crate::event::DecidingRule;
use crate::status::mode::Mode;
use crate::status::state::StateName;
use crate::types::ids::{CircuitName, Name};
use crate::types::time::ClusterTime;

/// The most sessions in a suspension for a reader whose session is not known.
const MAX_NAMED_SESSIONS: usize = 64;

/// A client that rejects its calls of a circuit, because its failures are its own.
#[derive(Clone, Debug, PartialEq)]
pub struct SuspendedClient {
    /// The session of the client.
    pub session: u128,
    /// The rule that its failures have met.
    pub rule: DecidingRule,
    /// When it was suspended.
    pub since: ClusterTime,
    /// When its current pause ends, which can be in the past. `None`: with a manual command.
    pub probe_at: Option<ClusterTime>,
}

/// What a view tells suspended clients.
#[derive(Clone, Debug, PartialEq)]
pub struct Suspension {
    /// The generation of the circuit. Another one ends the suspension.
    pub generation: u64,
    /// The revision of the event that began the newest pause.
    pub revision: u64,
    /// The sessions of the clients.
    pub sessions: Vec<u128>,
    /// When the first pause ends, which can be in the past. `None`: with a manual command.
    pub ends_at: Option<ClusterTime>,
    /// The length of the newest pause, in milliseconds.
    pub pause_ms: u64,
    /// The reason of the failure that began the newest pause.
    pub reason: Option<Arc<str>>,
    /// Set if the whole service of the client fails, while another one succeeds.
    pub failing_service: Option<Name>,
}

impl Machine {
    /// The suspended clients of a circuit, ordered by session. A circuit with a mode has none.
    pub fn suspended_clients(&self, name: &CircuitName, now: ClusterTime) -> Vec<SuspendedClient> {
        let all = self
            .obeyed_fleet(name)
            .into_iter()
            .flat_map(FleetState::suspended);
        let suspended = |(session, own): (u128, &Suspended)| SuspendedClient {
            session,
            rule: own.rule.clone(),
            since: own.since,
            probe_at: own.probe_at,
        };
        all.filter(|(_, own)| own.lasts(now)).map(suspended).collect()
    }

    /// Whether a circuit can have a [`Machine::suspension`]. O(1).
    pub fn has_suspended_clients(&self, name: &CircuitName) -> bool {
        self.obeyed_fleet(name)
            .is_some_and(|fleet| fleet.suspended_count() > 0)
    }

    /// The suspension for the client with these sessions. Without any, it names the clients that
    /// were suspended last.
    pub fn suspension(&self, name: &CircuitName, sessions: &[u128], now: ClusterTime) -> Option<Suspension> {
        let is_closed = self.circuit(name)?.state_name() == StateName::Closed;
        let fleet = self.obeyed_fleet(name).filter(|_| is_closed)?;
        let mut named: Vec<_> = match sessions {
            [] => fleet.suspended().collect(),
            _ => sessions
                .iter()
                .filter_map(|id| Some((*id, fleet.suspension(*id)?)))
                .collect(),
        };
        named.retain(|(_, own)| own.lasts(now));
        // A client whose pause is over may have recovered. It must not get the pause of another.
        let is_paused = |(_, own): &(u128, &Suspended)| own.is_paused(now);
        if named.iter().any(is_paused) {
            named.retain(is_paused);
        }
        named.sort_by_key(|(_, own)| Reverse(own.revision));
        named.truncate(MAX_NAMED_SESSIONS);
        let (session, newest) = named.first()?;
        // Without a session, the reader can be a client of any service.
        let is_service = newest.with_service && !sessions.is_empty();
        Some(Suspension {
            generation: self.circuit(name)?.generation,
            revision: newest.revision,
            sessions: named.iter().map(|(session, _)| *session).collect(),
            ends_at: named.iter().filter_map(|(_, own)| own.probe_at).min(),
            pause_ms: newest.pause_ms,
            reason: newest.reason.clone(),
            failing_service: self.service_of(*session).filter(|_| is_service).map(Name::from),
        })
    }

    /// The services whose clients are suspended because they all fail, ordered by name.
    pub(super) fn failing_services(&self, circuit: &Circuit) -> Vec<Name> {
        let is_obeyed = circuit.mode() == Mode::Normal && circuit.state_name() == StateName::Closed;
        let fleet = circuit.controlled().filter(|_| is_obeyed);
        let services: BTreeSet<_> = (fleet.into_iter().flat_map(|fleet| &fleet.suspended))
            .filter(|(_, own)| own.with_service && own.lasts(self.state.time))
            .filter_map(|(session, _)| self.service_of(*session))
            .collect();
        services.into_iter().map(Name::from).collect()
    }

    /// Since when a closed circuit waits for the outcomes of other clients before it opens.
    pub fn waits_since(&self, name: &CircuitName) -> Option<ClusterTime> {
        let fleet = self.circuit(name)?.fleet()?;
        // No outcome can shorten a grace period.
        fleet.wait_began_at().filter(|_| !fleet.has_grace())
    }

    /// As [`Machine::available`], for the client with this session. A half-open circuit lets
    /// healthy clients probe first.
    pub fn available_to(
        &self,
        name: &CircuitName,
        session: Option<u128>,
        now: ClusterTime,
    ) -> Option<Availability> {
        let mut availability = self.available(name, now)?;
        if availability.state == StateName::HalfOpen
            && let Some(until) = session.and_then(|session| self.circuit(name)?.barred_until(session, now))
        {
            availability.available = false;
            availability.retry_after_ms = until.map(|until| now.ms_until(until));
        }
        Some(availability)
    }

    fn obeyed_fleet(&self, name: &CircuitName) -> Option<&FleetState> {
        let circuit = self
            .circuit(name)
            .filter(|circuit| circuit.mode() == Mode::Normal)?;
        circuit.fleet()
    }
}
