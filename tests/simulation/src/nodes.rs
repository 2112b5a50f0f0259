//! Compares the nodes during a run.

use std::collections::BTreeMap;

use brama_core::Machine;
use brama_core::event::event_log::KeptEvent;

use crate::{Broken, Ms};

/// An event, with the time at which a node first showed it.
#[derive(Clone, Debug)]
pub struct SeenEvent {
    /// When a node first showed it.
    pub at: Ms,
    /// The event.
    pub event: KeptEvent,
}

/// The hashes, leaders and events of all nodes until now.
#[derive(Debug, Default)]
pub struct Nodes {
    /// By log index: the rolling hash after it, and the node that reported it first.
    hashes: BTreeMap<u64, (u64, u64)>,
    /// By term: the leader.
    leaders: BTreeMap<u64, u64>,
    /// By revision.
    events: BTreeMap<u64, SeenEvent>,
    cursors: BTreeMap<u64, u64>,
    compacted: u64,
}

impl Nodes {
    /// Checks the rolling hash of a node that has applied the log up to `index`.
    ///
    /// # Errors
    /// If another node had a different hash at this index.
    pub fn hash(&mut self, node: u64, index: u64, hash: u64) -> Result<(), Broken> {
        let (first, by) = *self.hashes.entry(index).or_insert((hash, node));
        if first == hash {
            return Ok(());
        }
        let what = format!(
            "after log index {index}, node {node} has hash {hash:016x}, but node {by} had {first:016x}"
        );
        Err(Broken::new("G1", what))
    }

    /// Checks a node that leads in a term.
    ///
    /// # Errors
    /// If another node leads or led in this term.
    pub fn leader(&mut self, node: u64, term: u64) -> Result<(), Broken> {
        let first = *self.leaders.entry(term).or_insert(node);
        if first == node {
            return Ok(());
        }
        let what = format!("nodes {node} and {first} both lead in term {term}");
        Err(Broken::new("one leader a term", what))
    }

    /// Reads all events after the cursor of this reader from the state of a node. Returns the
    /// events that no node has shown before.
    ///
    /// # Errors
    /// If there is a gap, or if an event differs from an earlier one with the same revision.
    pub fn read(&mut self, reader: u64, at: Ms, machine: &Machine) -> Result<Vec<KeptEvent>, Broken> {
        let mut cursor = self.cursors.get(&reader).copied().unwrap_or(0);
        let mut new = Vec::new();
        let events = match machine.events_after(cursor, usize::MAX) {
            Ok(events) => events,
            Err(compacted) => {
                if compacted.oldest <= cursor + 1 {
                    let what = format!(
                        "a reader with cursor {cursor} was refused as compacted, although the log begins at {}",
                        compacted.oldest
                    );
                    return Err(Broken::new("G7", what));
                }
                self.compacted += 1;
                cursor = compacted.oldest - 1;
                let rest = machine.events_after(cursor, usize::MAX);
                rest.map_err(|error| Broken::new("G7", format!("after its own oldest event: {error}")))?
            }
        };
        for event in events {
            if event.revision != cursor + 1 {
                let what = format!("revision {} follows revision {cursor}", event.revision);
                return Err(Broken::new("G7", what));
            }
            cursor += 1;
            match self.events.get(&cursor) {
                None => {
                    new.push(event.clone());
                    self.events.insert(cursor, SeenEvent { at, event });
                }
                Some(seen) if *seen.event == *event => {}
                Some(seen) => {
                    let what = format!("revision {cursor} was {:?}, but is {event:?} now", seen.event);
                    return Err(Broken::new("G1", what));
                }
            }
        }
        self.cursors.insert(reader, cursor);
        Ok(new)
    }

    /// Adds an event as if a node had shown it.
    #[cfg(test)]
    pub(crate) fn show(&mut self, at: Ms, event: brama_core::event::Event) {
        let event = KeptEvent::from(event);
        self.events.insert(event.revision, SeenEvent { at, event });
    }

    /// All events until now, by revision.
    pub fn events(&self) -> &BTreeMap<u64, SeenEvent> {
        &self.events
    }

    /// How often a reader was refused because its events were compacted.
    pub fn compacted(&self) -> u64 {
        self.compacted
    }

    /// The newest term with a leader.
    pub fn newest_term(&self) -> u64 {
        self.leaders.keys().next_back().copied().unwrap_or(0)
    }

    /// The number of terms with a leader.
    pub fn terms(&self) -> usize {
        self.leaders.len()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may panic")]
mod tests {
    use brama_core::command::Register;
    use brama_core::format::codec;
    use brama_core::{CircuitName, ClusterTime, Command, FeatureLevel};

    use super::*;

    fn machine(names: &[&str]) -> Machine {
        let mut machine = Machine::new();
        for name in names {
            let register = Register::new(CircuitName::new(None, name).unwrap());
            let level = FeatureLevel::NEWEST;
            let mut batch = codec::BatchBuilder::new(level);
            let command = codec::encode_command(level, &Command::Register(Box::new(register)));
            batch.push(&command).unwrap();
            machine
                .apply_entry(1, &batch.finish(ClusterTime::from_micros(1), 0))
                .unwrap();
        }
        machine
    }

    #[test]
    fn two_hashes_at_one_index_are_refused() {
        let mut nodes = Nodes::default();
        nodes.hash(1, 5, 77).unwrap();
        nodes.hash(2, 5, 77).unwrap();
        assert_eq!(nodes.hash(3, 5, 78).unwrap_err().guarantee, "G1");
    }

    #[test]
    fn two_leaders_of_one_term_are_refused() {
        let mut nodes = Nodes::default();
        nodes.leader(1, 5).unwrap();
        nodes.leader(2, 6).unwrap();
        nodes.leader(1, 5).unwrap();
        assert!(nodes.leader(2, 5).is_err());
    }

    #[test]
    fn another_event_at_a_revision_is_refused() {
        let mut nodes = Nodes::default();
        assert_eq!(nodes.read(1, 0, &machine(&["a", "b"])).unwrap().len(), 2);
        assert_eq!(nodes.read(2, 0, &machine(&["a", "b", "c"])).unwrap().len(), 1);
        assert_eq!(
            nodes.read(3, 0, &machine(&["a", "x"])).unwrap_err().guarantee,
            "G1"
        );
    }
}
