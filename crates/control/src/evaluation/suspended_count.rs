//! Counts the suspended clients. At feature level 11, it is an incident if most stay suspended.
//! Later levels measure the [lost calls](crate::harm).

use brama_core::controller::decision::Action;
use brama_core::event::incident::{SuspendedFleet, Trigger};

use crate::Rule;
use crate::evaluation::Evaluation;
use crate::table::client::Client;

/// How long the clients must stay suspended, in milliseconds.
const LASTING_MS: u64 = 60_000;
/// One sick replica pages nobody, even if it is the only one that calls.
const MIN_CLIENTS: usize = 2;
/// A client makes calls if it is present, or has reported within this many milliseconds.
const CALLING_MS: u64 = 30_000;
/// The time between two counts, in milliseconds. A client that leaves causes no report.
const COUNT_EVERY_MS: u64 = 2000;

impl Evaluation<'_> {
    /// Begins the incident at over half of the calling clients. It ends only at a third, so that
    /// clients that come and go do not make it flap.
    pub(crate) fn evaluate_lasting_suspension(&mut self) {
        let (circuit, now) = (self.circuit, self.now);
        let lasts =
            (circuit.incident).is_some_and(|incident| matches!(incident.trigger, Trigger::Suspension(_)));
        if !lasts && !self.may_begin_incident() {
            return;
        }
        self.has_come(now.plus_ms(COUNT_EVERY_MS));
        let makes_calls =
            |client: &Client| self.is_present(client) || now < client.reported_at.plus_ms(CALLING_MS);
        let (mut suspended, mut lasting) = (0, 0);
        for (id, own) in circuit.suspended {
            let (calls, is_present) = match self.table.clients.get(id) {
                Some(client) => (makes_calls(client), self.is_present(client)),
                None => (own.lasts(now), own.lasts(now) && self.table.is_partial()),
            };
            suspended += usize::from(calls);
            lasting += usize::from(is_present && own.since.plus_ms(LASTING_MS) <= now);
        }
        let others = self
            .clients()
            .filter(|(id, client)| !self.is_suspended(*id) && makes_calls(client));
        let calling = suspended + (others.count() as f64 * self.table.clients_per_row()) as usize;
        let inputs = [("suspended", suspended as f64), ("calling", calling as f64)];
        if lasts && (suspended < MIN_CLIENTS || 3 * suspended <= calling) {
            self.act(Action::EndSuspensionIncident, Rule::FewSuspended.with(inputs));
        } else if !lasts && lasting >= MIN_CLIENTS && 2 * lasting > calling {
            let fleet = SuspendedFleet {
                suspended: lasting as u32,
                calling: calling as u32,
            };
            self.act(
                Action::BeginSuspensionIncident(fleet),
                Rule::MostSuspended.with(inputs),
            );
        }
    }

    /// The present clients for which `is_member` holds, and how many of them are suspended.
    pub(crate) fn suspended_fleet(&self, is_member: impl Fn(u128) -> bool) -> SuspendedFleet {
        let is_present = |id| match self.table.clients.get(&id) {
            Some(client) => self.is_present(client),
            None => self.table.is_partial(),
        };
        let suspended = self
            .circuit
            .suspended
            .keys()
            .filter(|id| is_member(**id) && is_present(**id));
        let suspended = suspended.count().max(MIN_CLIENTS) as u32;
        let others = self
            .present()
            .filter(|(id, _)| is_member(*id) && !self.is_suspended(*id));
        SuspendedFleet {
            suspended,
            calling: suspended + (others.count() as f64 * self.table.clients_per_row()) as u32,
        }
    }

    fn may_begin_incident(&mut self) -> bool {
        let circuit = self.circuit;
        let is_free = circuit.describes_incidents && circuit.incident.is_none() && !circuit.has_mode;
        let first = circuit.suspended.values().map(|own| own.since).min();
        // A new table does not know the quiet clients yet.
        (first.zip(self.table.began_at))
            .filter(|_| is_free && circuit.suspended.len() >= MIN_CLIENTS)
            .is_some_and(|(first, known)| {
                self.has_come(first.plus_ms(LASTING_MS).max(known.plus_ms(CALLING_MS)))
            })
    }
}
