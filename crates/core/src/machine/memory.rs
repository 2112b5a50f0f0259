//! Stores the [memory](crate::controller::memory) of the controller, and returns it.

use super::Machine;
use crate::circuit::Circuit;
use crate::controller::memory::{ClientId, Memory};
use crate::types::ids::CircuitId;
use crate::types::time::ClusterTime;

impl Machine {
    /// What the controller has stored of a circuit, also before the cleanup last removed it.
    pub fn memory(&self, id: CircuitId) -> Memory {
        (self.circuits.get(id)).map_or_else(Memory::default, |circuit| self.memory_of(circuit))
    }

    pub(super) fn memory_of(&self, circuit: &Circuit) -> Memory {
        match circuit.controlled().map(|fleet| &fleet.memory) {
            Some(own) if *own != Memory::default() => own.clone(),
            _ => Memory {
                answers: self.state.answers.get(&circuit.name).unwrap_or_default(),
                trouble: None,
            },
        }
    }

    /// The client with this session, with its instance if that is known.
    pub fn client_id(&self, session: u128) -> ClientId {
        let name = (self.state.sessions.get(&session)).and_then(|known| known.client.as_ref());
        ClientId {
            session,
            instance: name.and_then(|name| name.instance),
        }
    }

    /// The time of the last report of a circuit with a success that was no client error.
    pub fn last_success_at(&self, id: CircuitId) -> Option<ClusterTime> {
        self.circuits.get(id)?.last_served_at()
    }

    /// The circuits whose incident or unanswered calls a controller must follow even if nobody
    /// calls them. O(n).
    pub fn controlled_incidents(&self) -> impl Iterator<Item = CircuitId> {
        let circuits = self.circuits.iter();
        circuits
            .filter(|(_, circuit)| {
                (circuit.controlled())
                    .is_some_and(|fleet| circuit.ongoing_incident().is_some() || fleet.no_answers.is_some())
            })
            .map(|(id, _)| id)
    }

    pub(super) fn remember(&mut self, id: CircuitId, memory: &Memory) {
        // `Machine::change` would make the controller examine all clients.
        let name = self.circuits.change(id, |circuit| {
            circuit.controlled_mut()?.memory = memory.clone();
            Some(circuit.name.clone())
        });
        if let Some(name) = name.flatten() {
            self.state.answers.remove(&name);
            self.changed.push(id);
        }
    }

    /// Keeps the usual answers of a circuit that the cleanup is about to remove.
    pub(super) fn keep_answers(&mut self, id: CircuitId) {
        let Some(circuit) = self.circuits.get(id) else {
            return;
        };
        let answers = self.memory_of(circuit).answers;
        if answers.successes > 0 {
            (self.state.answers).insert(&circuit.name, (answers, self.state.time));
        }
    }
}
