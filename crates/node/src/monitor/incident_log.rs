//! Logs the start and the end of each incident, while this node is the leader.

use brama_core::Machine;
use brama_core::event::Event;
use brama_core::event::incident::Incident;
use brama_proto::{convert, v1};
use brama_raft::Replica;

use super::traffic::CHUNK;

/// The most lines of one call of [`IncidentLog::follow`]. One more line counts the others.
const MAX_LINES: usize = 50;

#[derive(Debug, Default)]
pub(super) struct IncidentLog {
    /// The last event that it has read or skipped. `None`: the node is recovering its state.
    revision: Option<u64>,
}

impl IncidentLog {
    /// Logs the incidents of the events since the last call. Blocks for some milliseconds.
    pub(super) fn follow(&mut self, replica: &Replica) {
        let newest = replica.read(Machine::revision);
        let last = std::mem::replace(&mut self.revision, replica.is_recovered().then_some(newest));
        let Some(last) = last.filter(|_| replica.leadership().borrow().term.is_some()) else {
            return;
        };
        let (mut found, mut skipped) = (Vec::new(), 0_u64);
        for after in (last..newest).step_by(CHUNK) {
            let end = newest.min(after + CHUNK as u64);
            replica.read(|machine| {
                let events = machine.kept_events_after(after);
                let events = events.take_while(|event| event.revision <= end);
                for event in events.filter(|event| incident_of(event).is_some()) {
                    match found.len() < MAX_LINES {
                        true => found.push(event.clone()),
                        false => skipped += 1,
                    }
                }
            });
        }
        found.iter().for_each(log);
        if skipped > 0 {
            tracing::warn!(
                skipped,
                "more incidents have begun or ended: `brama incidents` lists them"
            );
        }
    }
}

fn incident_of(event: &Event) -> Option<&Incident> {
    event.details.as_ref()?.incident.as_deref()
}

fn log(event: &Event) {
    let (Some(incident), Some(name)) = (incident_of(event), &event.name) else {
        return;
    };
    let (circuit, id) = (convert::escaped(name), incident.id);
    match incident.ended_at {
        None => tracing::warn!(
            circuit,
            id,
            trigger = convert::cause_text(incident),
            reason = incident.reason.as_deref(),
            code = incident.code.as_deref(),
            "an incident has begun"
        ),
        Some(end) => tracing::info!(
            circuit,
            id,
            seconds = end.since(incident.started_at).as_secs(),
            failures = incident.failures,
            rejected = incident.rejected,
            ended_as = v1::Incident::from(incident).ended_as,
            "an incident has ended"
        ),
    }
}
