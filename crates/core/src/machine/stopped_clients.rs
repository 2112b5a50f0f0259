//! Tells which clients the [rules for fleets](crate::circuit::fleet_rules) have stopped. A node
//! reads this to add a suspension to their views.

use std::cmp::Reverse;
use std::sync::Arc;

use super::Machine;
use crate::event::DecidingRule;
use crate::ids::CircuitName;
use crate::mode::Mode;
use crate::query::Availability;
use crate::rules::fleet::{Stop, Stops};
use crate::state::StateName;
use crate::time::ClusterTime;

/// The most sessions in a suspension for a reader whose session is not known.
const MAX_NAMED_SESSIONS: usize = 64;

/// A client that has stopped calling a closed circuit.
#[derive(Clone, Debug, PartialEq)]
pub struct StoppedClient {
    /// Its session.
    pub session: u128,
    /// The rule that its failures have met.
    pub rule: DecidingRule,
    /// When it was stopped.
    pub since: ClusterTime,
    /// When its current pause ends, which can be in the past. `None`: with a manual command.
    pub probe_at: Option<ClusterTime>,
}

/// What a view tells stopped clients.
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
}

impl Machine {
    /// The stopped clients of a circuit, ordered by session. A circuit with a mode has none.
    pub fn stopped_clients(&self, name: &CircuitName, now: ClusterTime) -> Vec<StoppedClient> {
        let stops = self.stops(name).into_iter().flat_map(Stops::iter);
        let stopped = |(session, stop): (u128, &Stop)| StoppedClient {
            session,
            rule: stop.rule.clone(),
            since: stop.since,
            probe_at: stop.probe_at,
        };
        stops.filter(|(_, stop)| stop.lasts(now)).map(stopped).collect()
    }

    /// Whether a circuit can have a [`Machine::suspension`]. O(1).
    pub fn has_stopped_clients(&self, name: &CircuitName) -> bool {
        self.stops(name).is_some_and(|stops| stops.len() > 0)
    }

    /// The suspension for the client with these sessions. Without any, it names the clients that
    /// were stopped last.
    pub fn suspension(&self, name: &CircuitName, sessions: &[u128], now: ClusterTime) -> Option<Suspension> {
        let stops = self.stops(name)?;
        let mut named: Vec<_> = match sessions {
            [] => stops.iter().collect(),
            _ => sessions
                .iter()
                .filter_map(|id| Some((*id, stops.get(*id)?)))
                .collect(),
        };
        named.retain(|(_, stop)| stop.lasts(now));
        // A client whose pause is over may have recovered. It must not get the pause of another.
        let is_paused = |(_, stop): &(u128, &Stop)| stop.is_paused(now);
        if named.iter().any(is_paused) {
            named.retain(is_paused);
        }
        named.sort_by_key(|(_, stop)| Reverse(stop.revision));
        named.truncate(MAX_NAMED_SESSIONS);
        let (_, newest) = named.first()?;
        Some(Suspension {
            generation: self.circuit(name)?.generation,
            revision: newest.revision,
            sessions: named.iter().map(|(session, _)| *session).collect(),
            ends_at: named.iter().filter_map(|(_, stop)| stop.probe_at).min(),
            pause_ms: newest.pause_ms,
            reason: newest.reason.clone(),
        })
    }

    /// Since when a closed circuit waits for the outcomes of other clients before it opens.
    pub fn waits_since(&self, name: &CircuitName) -> Option<ClusterTime> {
        let fleet = self.circuit(name)?.fleet()?;
        // No outcome can shorten a grace period.
        Some(fleet.wait.filter(|_| fleet.grace.is_none())?.began_at)
    }

    /// As [`Machine::available`], for the client with this session. A half-open circuit lets other
    /// clients probe before a doubtful one.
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

    fn stops(&self, name: &CircuitName) -> Option<&Stops> {
        let circuit = self
            .circuit(name)
            .filter(|circuit| circuit.mode() == Mode::Normal)?;
        Some(&circuit.fleet()?.stops)
    }
}
